//! Enhanced authentication, and the renewal of a token.

use super::services::{Service, token};
use super::site::{Folder, Site, lasting, login, user, users};
use crate::client::{Client, connect, publish, will};
use crate::steps::Endpoint;
use serde_json::{Value, json};
use tidemill_core::packet::{Auth, Connect, Packet, ReasonCode, Version};

const AUTH: u8 = 0xF0;

async fn start(jwt: &str, rest: &str) -> (Service, Site) {
    let issuer = Service::issuer().await;
    let config = format!(
        "auth: {{passwordFiles: users, jwt: {{jwksUrl: '{}', anyAudience: true, methods: JWT, {jwt}}}}}\nacl: {{otherwise: allow}}\n{rest}",
        issuer.url
    );
    (issuer, Folder::with(&[("users", &users(&["bert"]))]).serve(&config).await)
}

fn enhanced(id: &str, claims: &Value) -> Connect {
    Connect {
        authentication_method: Some("JWT".into()),
        authentication_data: Some(token(1, claims).into()),
        ..connect(Version::V5, id)
    }
}

fn renewal(key: u8, claims: &Value) -> Auth {
    Auth {
        reason: ReasonCode::REAUTHENTICATE,
        method: Some("JWT".into()),
        data: Some(token(key, claims).into()),
    }
}

async fn renew(client: &mut Client, claims: &Value) {
    client.send(Packet::Auth(renewal(1, claims).into())).await;
    let response = client.receive().await;
    assert_eq!((response.first_byte, &response.body[..]), (AUTH, &b"\0\x06\x15\0\x03JWT"[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_token_with_a_configured_method_is_accepted() {
    let (_issuer, site) = start("", "").await;
    let valid = enhanced("c", &json!({"sub": "anna"}));
    let (_, connack) = Client::connect_with(site.addresses[0], valid.clone()).await;
    assert!(connack.body[1] == 0 && connack.body.windows(6).any(|bytes| bytes == b"\x15\0\x03JWT"));
    assert_eq!(site.answer(Connect { authentication_method: Some("SCRAM".into()), ..valid }).await, 0x8C);
    assert_eq!(
        site.answer(Connect { authentication_method: Some("JWT".into()), ..user("bert") }).await,
        0x86
    );

    let mut plain = site.enter(login("anna", &token(1, &json!({})))).await;
    plain.send(Packet::Auth(renewal(1, &json!({})).into())).await;
    assert_eq!(plain.disconnect_reason().await, 0x82);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_renewal_replaces_the_expiry_time() {
    let (_issuer, site) = start("", "").await;
    let soon = json!({"exp": std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 8});
    let mut extended = site.enter(enhanced("extended", &soon)).await;
    renew(&mut extended, &json!({"exp": u32::MAX})).await;
    let mut shortened = site.enter(enhanced("shortened", &json!({}))).await;
    renew(&mut shortened, &soon).await;
    assert_eq!([shortened.disconnect_reason().await, extended.put("t").await], [0x87, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn fewer_permissions_apply_to_publishes_subscriptions_and_the_will() {
    let (_issuer, site) = start("", "").await;
    let allowing = |topics: &[&str]| json!({"sub": "anna", "acl": {"all": topics}});
    let mut anna =
        site.enter(Connect { will: will("will", 0), ..lasting(enhanced("c", &allowing(&["#"]))) }).await;
    let mut bert = site.enter(user("bert")).await;
    assert_eq!([anna.ask_for("down/#").await, bert.ask_for("will").await, anna.put("up").await], [1, 1, 0]);

    renew(&mut anna, &allowing(&["down/open", "will"])).await;
    assert_eq!(
        [anna.put("up").await, bert.put("down/closed").await, bert.put("down/open").await],
        [0x87, 0, 0]
    );
    assert_eq!(anna.next_topic().await, "down/open");

    anna.send(Packet::Auth(renewal(1, &allowing(&["up"])).into())).await;
    assert_eq!(anna.disconnect_reason().await, 0x87);
    // A clean start waits until the previous will is published.
    site.enter(enhanced("c", &allowing(&["up"]))).await;
    assert_eq!(bert.ping().await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_invalid_renewal_closes_the_connection() {
    let tenants = "tenants: [{name: a, queue: {ageSecs: 60}}, {name: b, queue: {ageSecs: 60}}]";
    let (_issuer, site) = start("tenantClaim: org", tenants).await;
    let own = json!({"sub": "anna", "org": "a"});
    for (auth, code) in [
        (renewal(1, &json!({"sub": "bert", "org": "a"})), 0x87),
        (renewal(1, &json!({"sub": "anna", "org": "b"})), 0x87),
        (renewal(1, &json!({"sub": "anna", "org": "a", "exp": 1})), 0x87),
        (renewal(2, &own), 0x87),
        (Auth { data: None, ..renewal(1, &own) }, 0x87),
        (Auth { method: Some("other".into()), ..renewal(1, &own) }, 0x82),
        (Auth { reason: ReasonCode::CONTINUE_AUTHENTICATION, ..renewal(1, &own) }, 0x82),
    ] {
        let mut client = site.enter(enhanced("c", &own)).await;
        renew(&mut client, &own).await;
        site.until_shown("/v1/clients", "$t/a/c").await;
        client.send(Packet::Auth(auth.clone().into())).await;
        assert_eq!(client.disconnect_reason().await, code, "{auth:?}");
    }
    assert_eq!(site.answer(enhanced("c", &json!({"sub": "anna"}))).await, 0x86);
    assert_eq!(site.answer(enhanced("c", &json!({"sub": "anna", "org": "unknown"}))).await, 0x87);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_client_stays_connected_while_the_issuer_is_unavailable() {
    let (issuer, site) = start("", "").await;
    let mut client = site.enter(enhanced("c", &json!({}))).await;
    issuer.says(500, Value::Null);
    renew(&mut client, &json!({})).await;
    client.send(Packet::Auth(renewal(2, &json!({})).into())).await;
    site.until_shown("/v1/status", "HTTP status 500").await;
    assert_eq!(client.put("t").await, 0);
    issuer.publishes_key(2);
    assert_eq!(client.receive().await.first_byte, AUTH);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_throttled_client_can_renew_its_token() {
    let (_issuer, site) =
        start("", "tenants: [{name: a, isolated: false, quotas: {publishesPerSecond: 1}}]").await;
    let claims = json!({"sub": "a/anna"});
    let mut client = site.enter(enhanced("c", &claims)).await;
    client.send_together((0..1_000).map(|_| Packet::Publish(publish("t", b"x", None)))).await;
    renew(&mut client, &claims).await;
}
