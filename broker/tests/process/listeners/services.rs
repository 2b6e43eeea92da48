//! Tokens with their issuer, and a service that knows users and rights.

mod compatibility;

use super::site::{Folder, Site, lasting, login, user, users};
use crate::client::{Received, will};
use crate::steps::{ClientSteps, Endpoint};
use axum::extract::Request;
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use std::sync::Arc;
use tidemill_core::packet::{Connect, Version};

const HANGS: u16 = 599;

/// Gives every request the same answer, and keeps the requests.
pub(crate) struct Service {
    pub(crate) url: String,
    answer: Arc<Mutex<(u16, Value)>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Service {
    pub(crate) async fn start() -> Self {
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        let service =
            Self { url, answer: Arc::new(Mutex::new((500, Value::Null))), requests: Arc::default() };
        let (answer, requests) = (Arc::clone(&service.answer), Arc::clone(&service.requests));
        let routes = axum::Router::new().fallback(|request: Request| async move {
            let (head, body) = request.into_parts();
            let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            requests.lock().push(format!(
                "{} {:?} {}",
                head.uri,
                head.headers.get("x-key"),
                str::from_utf8(&body).unwrap()
            ));
            let (status, body) = answer.lock().clone();
            if status == HANGS {
                std::future::pending::<()>().await;
            }
            assert!(head.headers["user-agent"].as_bytes().starts_with(b"tidemill/"));
            let location = body["location"].as_str().unwrap_or("/moved").to_owned();
            (StatusCode::from_u16(status).unwrap(), [("location", location)], body.to_string())
        });
        tokio::spawn(axum::serve(socket, routes).into_future());
        service
    }

    /// An issuer that publishes key 1.
    pub(crate) async fn issuer() -> Self {
        let issuer = Self::start().await;
        issuer.publishes_key(1);
        issuer
    }

    /// Starts a broker that accepts the tokens of this issuer.
    pub(crate) async fn trusting_broker(&self) -> Site {
        Site::start(&format!("auth: {{jwt: {{jwksUrl: '{}', anyAudience: true}}}}", self.url)).await
    }

    pub(crate) fn says(&self, status: u16, body: Value) {
        *self.answer.lock() = (status, body);
    }

    pub(crate) fn publishes_key(&self, seed: u8) {
        let x = URL_SAFE_NO_PAD.encode(key(seed).public_key());
        self.says(200, json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]}));
    }
}

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

pub(crate) fn token(seed: u8, claims: &Value) -> String {
    let signed =
        [&json!({"alg": "EdDSA"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key(seed).sign(signed.as_bytes())))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_issuer_is_followed_through_outages_and_new_keys() {
    let issuer = Service::start().await;
    let site = issuer.trusting_broker().await;
    let signed_by = |seed| site.answer(login("anna", &token(seed, &json!({}))));
    assert_eq!(signed_by(1).await, 0x88);
    site.until_shown("/v1/status", "auth.jwt.jwksUrl: the server returned HTTP status 500").await;

    issuer.publishes_key(1);
    assert_eq!(signed_by(1).await, 0);
    issuer.says(200, json!("maintenance"));
    assert_eq!([signed_by(2).await, signed_by(1).await], [0x88, 0]);
    issuer.publishes_key(2);
    assert_eq!([signed_by(2).await, signed_by(1).await], [0, 0x86]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_token_brings_its_rights_and_closes_its_connection_when_it_ends() {
    let issuer = Service::issuer().await;
    let site = issuer.trusting_broker().await;
    let holder = |claims| site.enter(login("root", &token(1, &claims)));

    let mut anna = holder(json!({"sub": "anna", "acl": {"pub": ["up/${username}"]}})).await;
    assert_eq!(
        [anna.put("up/anna").await, anna.put("up/root").await, anna.ask_for("up/anna").await],
        [0, 0x87, 0x87]
    );
    let soon = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 6;
    assert_eq!(holder(json!({"sub": "anna", "exp": soon})).await.disconnect_reason().await, 0x87);
    site.line_with("has expired").await;
    let _nameless = holder(json!({})).await;
    assert_eq!(
        site.answer(login("root", &token(1, &json!({"sub": "root"})))).await,
        0x87,
        "its session is not free"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_login_service_gets_the_template_and_is_used_again_after_it_failed_or_hung() {
    let service = Service::start().await;
    let call = format!(
        "{{url: '{}/in/${{clientid}}', body: {{u: '${{username}}', p: '${{password}}'}}}}",
        service.url
    );
    let config = format!("auth: {{http: {{login: {call}, headerFiles: {{x-key: key}}, timeoutSecs: 4}}}}");
    let site = Folder::with(&[("key", "sesame\n")]).serve(&config).await;
    for (status, result, code) in [
        (500, "allow", 0x88),
        (200, "deny", 0x87),
        (200, "ignore", 0x86),
        (401, "", 0x86),
        (200, "perhaps", 0x88),
        (HANGS, "", 0x88),
        (204, "", 0),
    ] {
        service.says(status, json!({"result": result}));
        assert_eq!(site.answer(login("a/b?\"", "${username}")).await, code, "{status} {result}");
    }
    assert_eq!(
        service.requests.lock()[0],
        r#"/in/a%2Fb%3F%22 Some("sesame") {"p":"${username}","u":"a/b?\""}"#
    );

    service.says(
        200,
        json!({"result": "allow", "acl": [{"permission": "allow", "action": "pub", "topic": "up"}]}),
    );
    let mut anna = site.enter(user("anna")).await;
    assert_eq!(
        [anna.put("up").await, anna.put("down").await, site.answer(user("..")).await],
        [0, 0x87, 0x87]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_login_request_uses_no_proxy_follows_no_redirect_and_limits_the_response() {
    let (service, proxy) = (Service::start().await, Service::start().await);
    let config = format!("auth: {{http: {{login: {{url: '{}'}}}}}}", service.url);
    let variables = [("TIDEMILL_LOG", "info"), ("HTTP_PROXY", proxy.url.as_str()), ("NO_PROXY", "")];
    let site = Folder::with(&[]).serve_with_env(&config, &variables).await;

    service.says(307, Value::Null);
    assert_eq!(site.answer(user("anna")).await, 0x88);
    assert_eq!([service.requests.lock().len(), proxy.requests.lock().len()], [1, 0]);

    service.says(200, json!({"result": "allow", "padding": " ".repeat(1 << 20)}));
    assert_eq!(site.answer(user("anna")).await, 0x88);
    service.says(200, json!({"result": "allow"}));
    assert_eq!(site.answer(user("anna")).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rights_service_is_asked_once_for_a_topic_and_again_for_a_resumed_session() {
    let service = Service::start().await;
    let call = format!("{{url: '{}', method: get, body: {{q: '${{action}} ${{topic}}'}}}}", service.url);
    let site = Site::start(&format!("auth: {{http: {{rights: {call}}}}}")).await;
    let (mut anna, mut bert) = (site.enter(lasting(user("anna"))).await, site.enter(user("bert")).await);

    service.says(204, Value::Null);
    assert_eq!([anna.ask_for("t/#").await, bert.put("t/a").await], [1, 0]);
    assert_eq!(anna.next_topic().await, "t/a");
    anna.vanish().await;
    service.says(200, json!({"result": "deny"}));
    assert_eq!([bert.put("t/a").await, bert.put("t/b").await, bert.ask_for("t/#").await], [0, 0x87, 0x87]);
    assert_eq!(service.requests.lock()[1..3], ["/?q=publish+t%2Fa None ", "/?q=publish+t%2Fb None "]);

    let mut anna = site.enter(lasting(user("anna"))).await;
    site.until_counted("messages_dropped_total{reason=\"not_authorized\"}", 1).await;
    service.says(429, Value::Null);
    assert_eq!(anna.ask_for("u").await, 0x80);
    anna.publish("u", b"x", Some(1)).await;
    assert_eq!([anna.disconnect_reason().await, site.answer(lasting(user("anna"))).await], [0x89, 0x88]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_dead_letter_needs_the_answer_of_the_service_about_its_original_topic() {
    let service = Service::start().await;
    let call = format!("{{url: '{}', method: get, body: {{q: '${{action}} ${{topic}}'}}}}", service.url);
    let rules = "rules: [{allow: all, clientIds: [root, away]}, {allow: all, topics: ['$dead/#', end]}]";
    let queue = "sessions: {queue: {messages: 1, policy: deadLetter}}";
    let config = format!("auth: {{http: {{rights: {call}}}}}\nacl: {{files: rules}}\n{queue}");
    let site = Folder::with(&[("rules", rules)]).serve(&config).await;
    let (mut root, mut away) = (site.enter(user("root")).await, site.enter(lasting(user("away"))).await);
    let (mut clean, mut eve) = (site.enter(user("clean")).await, site.enter(lasting(user("eve"))).await);
    away.ask_for("t/#").await;
    away.disconnect().await;
    assert_eq!([clean.ask_for("$dead/away").await, eve.ask_for("$dead/away").await], [1, 1]);
    let origin = |letter: Received| {
        let text = String::from_utf8_lossy(&letter.body).into_owned();
        ["t/secret", "t/open", "t/later"].into_iter().find(|topic| text.contains(topic))
    };

    // Each publish turns the previous message into a dead letter.
    service.says(200, json!({"result": "deny"}));
    root.put("t/secret").await;
    root.put("t/open").await;
    site.until_counted("messages_dropped_total{reason=\"not_authorized\"}", 2).await;
    service.says(204, Value::Null);
    root.put("t/later").await;
    assert_eq!(origin(clean.receive().await), Some("t/open"));
    let letter = eve.receive().await;
    eve.puback(letter.message().1.unwrap()).await;
    assert_eq!(origin(letter), Some("t/open"));
    assert_eq!(service.requests.lock()[0], "/?q=subscribe+t%2Fsecret None ");

    eve.ping().await;
    service.says(404, Value::Null);
    root.put("t/last").await;
    assert_eq!([clean.disconnect_reason().await, eve.disconnect_reason().await], [0x89; 2]);
    service.says(204, Value::Null);
    assert_eq!(origin(site.enter(lasting(user("eve"))).await.receive().await), Some("t/later"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_will_whose_rule_was_removed_does_not_count_as_allowed_by_the_service() {
    let service = Service::start().await;
    let config = format!("auth: {{http: {{rights: {{url: '{}'}}}}}}\nacl: {{files: rules}}", service.url);
    let site = Folder::with(&[("rules", "rules: [{allow: all, topics: t/rule}]")]).serve(&config).await;
    service.says(204, Value::Null);
    let mut watcher = site.reader(user("watcher"), "t/#").await;
    let by_rule = site.enter(Connect { will: will("t/rule", 0), ..user("a") }).await;
    let by_service = site.enter(Connect { will: will("t/service", 0), ..user("b") }).await;

    service.says(200, json!({"result": "deny"}));
    site.replace("rules", "rules: [{allow: all, topics: other}]").await;
    by_rule.vanish().await;
    // The owner publishes a will before it accepts the next connection of the client.
    site.enter(user("a")).await;
    by_service.vanish().await;

    assert_eq!(watcher.next_topic().await, "t/service");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_public_key_is_rejected_as_an_hmac_secret() {
    let jwks =
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key(1).public_key())}]});
    let folder =
        Folder::with(&[("secret", &jwks.to_string()), ("config", "auth: {jwt: {secretFile: secret}}")]);

    let (status, output) = folder.run("check-config config", "").await;

    assert!(status != 0 && output.contains("auth.jwt.keysFile"), "{output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_an_explicit_denial_discards_acknowledged_messages() {
    let service = Service::start().await;
    let site = Site::start(&format!("auth: {{http: {{rights: {{url: '{}'}}}}}}", service.url)).await;
    service.says(204, Value::Null);
    site.reader(lasting(user("anna")), "t").await.vanish().await;
    site.enter(user("bert")).await.put("t").await;

    for status in [401, 404, 200] {
        service.says(status, json!({}));
        assert_eq!(site.answer(lasting(user("anna"))).await, 0x88);
        site.until_shown("/v1/status", &format!("HTTP status {status} and no result")).await;
        let mut old = site.enter(Connect { version: Version::V3_1_1, ..user("old") }).await;
        old.publish("t", b"x", Some(1)).await;
        assert_eq!(old.receive_or_end().await, None);
    }

    service.says(204, Value::Null);
    assert_eq!(site.enter(lasting(user("anna"))).await.receive().await.message().0, "t");
    service.says(403, Value::Null);
    let _anna = site.enter(lasting(user("anna"))).await;
    site.until_counted("messages_dropped_total{reason=\"not_authorized\"}", 1).await;
    site.until_counted("troubles{affected=\"access\"}", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_delayed_will_is_discarded_after_its_user_or_its_rule_was_removed() {
    let service = Service::start().await;
    service.says(204, Value::Null);
    let config = format!(
        "auth: {{passwordFiles: users, http: {{rights: {{url: '{}'}}}}}}\nacl: {{files: rules}}",
        service.url
    );
    let names = ["removed", "rule", "service", "root"];
    let files = [("users", &*users(&names)), ("rules", "rules: [{allow: all, topics: rule}]")];
    let site = Folder::with(&files).serve(&config).await;
    for name in &names[..3] {
        site.enter(Connect { will: will(name, 500), ..lasting(user(name)) }).await.vanish().await;
    }
    let folder = site.stop().await;
    folder.write("users", &users(&names[1..]));
    folder.write("rules", "rules: []");
    let site = folder.serve(&config).await;
    let mut root = site.reader(user("root"), "#").await;

    // A clean start ends the delay.
    site.enter(Connect { client_id: "removed".into(), ..user("root") }).await;
    site.enter(user("rule")).await;
    site.enter(user("service")).await;

    assert_eq!(root.next_topic().await, "service");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_ban_discards_a_stored_will_that_a_token_has_allowed() {
    let issuer = Service::issuer().await;
    let config =
        format!("auth: {{jwt: {{jwksUrl: '{}', anyAudience: true}}}}\nacl: {{files: rules}}", issuer.url);
    let site = Folder::with(&[("rules", "rules: []")]).serve(&config).await;
    for name in ["allowed", "by-user", "by-address"] {
        let connect = lasting(login(name, &token(1, &json!({"sub": name, "acl": {"pub": [name]}}))));
        let mut will = will(name, 500);
        will.as_mut().unwrap().retain = true;
        site.enter(Connect { will, ..connect }).await.vanish().await;
    }
    let site = site.stop().await.serve(&config).await;
    site.until_counted("owner_sessions", 3).await;

    // Deleting a session ends the delay.
    site.status("DELETE", "/v1/sessions/allowed", "").await;
    site.until_shown("/v1/retained", "allowed").await;
    for (name, kind, value) in [("by-user", "user", "by-user"), ("by-address", "address", "127.0.0.1")] {
        let ban = json!({"kind": kind, "value": value, "duration": "1h"});
        assert_eq!(site.status("POST", "/v1/bans", &ban.to_string()).await, 201);
        site.status("DELETE", &format!("/v1/sessions/{name}"), "").await;

        site.until_shown(&format!("/v1/events?client={name}"), "the client is banned").await;
        assert_eq!(site.status("GET", &format!("/v1/retained/{name}"), "").await, 404);
    }
}
