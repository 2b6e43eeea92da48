//! The admin port, and what the broker tells of its secrets.

use super::authority::Authority;
use super::services::{Service, token};
use super::site::{Folder, PASSWORD, Site, login, user, users};
use super::tls::{ALL_FOUR, folder};
use super::wire::Wire;
use crate::steps::Endpoint;
use tidemill_core::packet::Connect;

const TOKEN: &str = "hush-admin-0123456789";

fn ask(site: &Site, request: &str, headers: &str) -> String {
    let request = format!("{request} HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n");
    Wire::to(([127, 0, 0, 1], site.admin.port()).into()).after(request.as_bytes()).rest()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn on_loopback_the_api_answers_only_to_its_own_names_and_to_no_web_page() {
    let site = Site::start("").await;
    for (request, headers, status) in [
        ("GET /v1/status", "host: localhost:8080", "200"),
        ("GET /v1/status", "host: [::1]:8080", "200"),
        ("GET /metrics", "host: broker.example", "200"),
        ("GET /v1/status", "host: 127.0.0.1.example", "403"),
        ("POST /v1/partitions/accept-loss", "host: 127.0.0.1\r\norigin: https://page.example", "403"),
    ] {
        let answer = ask(&site, request, headers);
        assert!(
            answer[9..].starts_with(status) && answer.contains("x-content-type-options: nosniff"),
            "{answer}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn beyond_loopback_the_api_needs_the_token_of_this_moment() {
    let site = Folder::with(&[("token", &format!("{TOKEN}\n"))])
        .serve("admin: {address: '0.0.0.0:0', tokenFile: token}")
        .await;
    let status = |path, token| {
        ask(&site, &format!("GET {path}"), &format!("host: b\r\nauthorization: Bearer {token}"))[9..12]
            .to_owned()
    };

    assert_eq!([TOKEN, &TOKEN[..20], ""].map(|token| status("/v1/status", token)), ["200", "401", "401"]);
    assert_eq!(status("/metrics", ""), "200");
    site.replace("token", &"x".repeat(20)).await;
    assert_eq!(status("/v1/status", TOKEN), "401");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_secret_is_in_the_log_in_errors_in_metrics_or_in_the_config_that_is_shown() {
    let (folder, service) = (folder(&Authority::new()), Service::start().await);
    folder.write("token", TOKEN);
    let own = std::fs::read_to_string(folder.path("own")).unwrap();
    let key = own.lines().skip_while(|line| !line.contains("PRIVATE")).nth(2).unwrap();
    let call = format!("{{url: '{}/hush?k=hush', method: get, headers: {{x-a: hush}}}}", service.url);
    let auth = format!(
        "passwordFiles: users, jwt: {{secretFile: token}}, http: {{login: {call}, headerFiles: {{x-key: token}}}}"
    );
    let site = folder
        .serve_logging(
            &format!("{ALL_FOUR}auth: {{{auth}}}\nadmin: {{address: '127.0.0.1:0', tokenFile: token}}"),
            "trace",
        )
        .await;
    let (jwt, hash) = (token(1, &serde_json::json!({})), users(&["anna"]));

    for connect in
        [user("anna"), login("anna", "hush"), login("bert", "hush"), login("bert", &jwt), login(&jwt, "")]
    {
        site.answer(Connect { client_id: "c".into(), ..connect }).await;
    }
    site.folder.write("own", &own[..own.len() - 40]);
    site.replace("users", "anna:hush").await;

    let shown = ["/v1/config", "/v1/status", "/metrics"]
        .map(|path| ask(&site, &format!("GET {path}"), &format!("authorization: Bearer {TOKEN}")));
    assert!(shown[0].contains("passwordFiles"), "{}", shown[0]);
    let told = shown.concat() + &site.hang_up().await + &site.folder.run("check-config config", "").await.1;
    for secret in ["hush", PASSWORD, &jwt[30..60], &hash[40..70], key] {
        assert_eq!(told.lines().find(|line| line.contains(secret)), None);
    }
}
