//! EMQX-compatible services, OpenID Connect discovery and the LDAP config.

use super::super::authority::Authority;
use super::super::site::{Folder, Site, login, user};
use super::super::tls;
use super::{Service, token};
use crate::client::will;
use crate::steps::Endpoint;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::hmac;
use serde_json::{Value, json};
use tidemill_core::packet::Connect;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_4xx_response_denies_even_if_the_acl_allows_otherwise() {
    let service = Service::start().await;
    let config = format!("auth: {{http: {{rights: {{url: '{}'}}}}}}\nacl: {{otherwise: allow}}", service.url);
    let site = Site::start(&config).await;
    let mut anna = site.enter(user("anna")).await;
    let responses = [400, 401, 403, 404].map(|status| (status, json!({"result": "allow"})));

    for (status, body) in responses.into_iter().chain([(200, json!({}))]) {
        service.says(status, body);
        let topic = status.to_string();
        assert_eq!([anna.put(&topic).await, anna.ask_for(&topic).await], [0x87; 2]);
        assert_eq!(site.answer(Connect { will: will("w", 0), ..user("bert") }).await, 0x87);
    }
    site.line_with("HTTP status 400 and no result").await;
    service.says(200, json!({"result": "ignore"}));
    assert_eq!(anna.ask_for("t").await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unknown_user_is_not_an_outage_and_an_unsent_request_is_logged() {
    let service = Service::start().await;
    let site = Site::start(&format!("auth: {{http: {{login: {{url: '{}/%c'}}}}}}", service.url)).await;
    service.says(404, Value::Null);

    assert_eq!([site.answer(user("anna")).await, site.answer(user("../x")).await], [0x86, 0x87]);

    site.line_with("auth.http.login was not called").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_authorization_request_has_the_placeholders_of_emqx() {
    let (service, authority) = (Service::start().await, Authority::new());
    let url = service.url.clone() + "/?${access},${proto_name},${mountpoint},${cert_common_name},${peerport}";
    let config = tls::listener("caFile: ca") + &format!("auth: {{http: {{rights: {{url: '{url}'}}}}}}");
    let site = tls::folder(&authority).serve(&config).await;
    service.says(204, Value::Null);
    let client = authority.client(&rustls::version::TLS13, Some(&authority.issue("pump")));

    tls::enter(&site, &client, "c").unwrap().after(b"\x82\x07\0\x01\0\0\x01t\0").receive().unwrap();

    let request = service.requests.lock()[0].clone();
    let (port, _) = request.strip_prefix("/?1,MQTT,,pump,").expect(&request).split_once(' ').unwrap();
    assert!(![0, site.addresses[0].port()].contains(&port.parse().unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn keys_are_discovered_through_a_redirect_and_withdrawn_on_sighup() {
    let (moved, discovery, jwks) = tokio::join!(Service::start(), Service::start(), Service::start());
    moved.says(301, json!({"location": discovery.url}));
    discovery.says(200, json!({"issuer": "tenant", "jwks_uri": jwks.url}));
    jwks.publishes_key(1);
    let site = moved.trusting_broker().await;
    let issued_by = |issuer: &str| site.answer(login("anna", &token(1, &json!({"iss": issuer}))));
    assert_eq!([issued_by("tenant").await, issued_by("tenant/").await], [0, 0x86]);
    assert!(site.line_with("the token claim iss").await.contains("tenant/"));

    jwks.says(200, json!({"keys": []}));
    site.hang_up().await;
    site.until_shown("/v1/status", "publishes no supported signing key").await;
    assert_eq!(issued_by("tenant").await, 0x86);

    let other_host = jwks.url.replace("127.0.0.1", "localhost");
    for (target, cause) in [(&other_host, "on another host"), (&moved.url, "too many redirects")] {
        moved.says(302, json!({"location": target}));
        assert_eq!(issued_by("tenant").await, 0x88);
        assert!(site.line_with(cause).await.contains(target.as_str()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_issuer_can_change_its_name_and_keep_its_keys() {
    let (discovery, jwks) = tokio::join!(Service::start(), Service::start());
    discovery.says(200, json!({"issuer": "old", "jwks_uri": jwks.url}));
    jwks.publishes_key(1);
    let site = discovery.trusting_broker().await;
    let issued_by = |issuer: &str| site.answer(login("anna", &token(1, &json!({"iss": issuer}))));
    assert_eq!(issued_by("old").await, 0);

    discovery.says(200, json!({"issuer": "new", "jwks_uri": jwks.url}));

    assert_eq!([issued_by("new").await, issued_by("old").await], [0, 0x86]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_base64_secret_is_decoded() {
    let secret = [0xfb; 32];
    let encoded = STANDARD.encode(secret);
    let site =
        Folder::with(&[("s", &encoded)]).serve("auth: {jwt: {secretFile: s, secretBase64: true}}").await;
    let signed = [r#"{"alg":"HS256"}"#, "{}"].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");

    for (key, code) in [(&secret[..], 0), (encoded.as_bytes(), 0x86)] {
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), signed.as_bytes());
        let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature));
        assert_eq!(site.answer(login("anna", &token)).await, code);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_invalid_ldap_config_is_rejected_with_its_key() {
    for (keys, cause) in [
        ("", "exactly one of userDn and baseDn"),
        ("userDn: uid=%u", "auth.ldap.userDn: must be a DN"),
        ("baseDn: o=a, bindDn: cn=b", "bindPasswordFile"),
        ("baseDn: o=a, bindDn: cn=b, bindPasswordFile: empty", "the secret is empty"),
        ("baseDn: o=a, filter: (person)", "auth.ldap.filter"),
        ("baseDn: o=a, connections: 0", "auth.ldap.connections"),
    ] {
        let config = format!("auth: {{ldap: {{url: 'ldap://ldap.example', startTls: false, {keys}}}}}");
        let (status, output) =
            Folder::with(&[("config", &config), ("empty", "\n")]).run("check-config config", "").await;
        assert!(status == 1 && output.contains(cause), "{keys}: {output}");
    }
}
