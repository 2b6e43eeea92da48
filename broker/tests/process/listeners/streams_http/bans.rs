//! Bans of users and of proxied addresses, on MQTT and HTTP listeners.

use super::{Folder, HI, PASSWORD, Site, USERS, basic, start, user, users};
use crate::http::{Answer, request_with};
use crate::steps::Endpoint;
use serde_json::json;

const ANONYMOUS: &str = "auth: {anonymous: true}";

async fn ban(site: &Site, kind: &str, value: &str) -> Answer {
    let body = json!({"kind": kind, "value": value, "duration": "1h", "reason": "internal note"});
    request_with(site.admin, "POST", "/v1/bans", &body.to_string()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_user_ban_applies_to_mqtt_and_http_and_survives_sigkill() {
    let site = start(Folder::with(&[("users", &users(&["eve", "bob"]))]), "protocol: http", USERS).await;
    let (eve, mut idle, mut waiting) = (basic("eve", PASSWORD), site.web(), site.web());
    assert_eq!([&mut idle, &mut waiting].map(|wire| wire.post("messages", &eve, HI).status), [200; 2]);
    waiting.begin_post("receive", &eve, r#"{"last": "latest", "wait": "50s"}"#);
    let mut client = site.enter(user("eve")).await;

    assert_eq!(ban(&site, "user", "eve").await.status, 201);

    assert_eq!(client.disconnect_reason().await, 0x98);
    for reply in [waiting.reply(), idle.post("messages", &eve, HI), site.web().post("messages", &eve, HI)] {
        assert_eq!((reply.status, &reply.json["detail"]), (403, &json!("the client is banned")));
    }
    let site = start(site.kill().await, "protocol: http", USERS).await;
    assert_eq!([site.answer(user("eve")).await, site.answer(user("bob")).await], [0x8A, 0]);
    assert!(site.line_with("client refused").await.contains("by token: internal note"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_address_ban_matches_the_client_behind_a_proxy() {
    let site = start(
        Folder::with(&[]),
        "protocol: mqtt, proxyProtocol: true, trustedProxies: [127.0.0.1]",
        ANONYMOUS,
    )
    .await;
    assert_eq!(ban(&site, "address", "192.0.2.0/25").await.status, 201);

    for (addresses, code) in [
        ("TCP4 192.0.2.1 127.0.0.1", 0x8A),
        ("TCP6 ::ffff:192.0.2.1 ::1", 0x8A),
        ("TCP4 192.0.2.200 127.0.0.1", 0),
    ] {
        let header = format!("PROXY {addresses} 1000 1883\r\n");
        assert_eq!(site.web().after(header.as_bytes()).connect(user("c")), Some(code), "{addresses}");
    }
    let site = start(site.stop().await, "protocol: http, trustedProxies: [127.0.0.1]", ANONYMOUS).await;
    let status = |address| site.web().post("messages", &format!("x-forwarded-for: {address}\r\n"), HI).status;
    assert_eq!(["192.0.2.1", "192.0.2.200"].map(status), [403, 200]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn allow_rollback_disables_nothing_on_a_new_store() {
    let site = Folder::with(&[]).serve_with_env("", &[("TIDEMILL_ALLOW_ROLLBACK", "true")]).await;

    let response = ban(&site, "clientId", "pump").await;

    assert!(response.status < 300, "{response:?}");
    let status = crate::http::request(site.admin, "GET", "/v1/status").await.json();
    assert_eq!(status["storageFormat"], serde_json::json!({"active": 4, "supported": 4, "waitingFor": []}));
    let metrics = crate::http::request(site.admin, "GET", "/metrics").await;
    assert!(metrics.body.contains("\ntidemill_storage_format 4\n"), "{metrics:?}");
}
