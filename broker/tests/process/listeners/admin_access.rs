//! The roles, the origin checks and the audit log of the admin API.

use super::authority::Authority;
use super::services::{Service, token};
use super::site::{Folder, Site};
use super::streams_http::CHAT;
use super::wire::Wire;
use rustls::version::TLS13;
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt;

const FILES: &[(&str, &str)] =
    &[("admin", "secret-admin-0123456789"), ("reader", "secret-reader-0123456789")];
const ADMIN: &str = "host: b\r\nauthorization: Bearer secret-admin-0123456789";
const READER: &str = "host: localhost\r\nauthorization: Bearer secret-reader-0123456789";
/// A change that responds with 404 if the caller may make it.
const CHANGE: &str = "DELETE /v1/retained/none";

async fn start_with_tokens() -> Site {
    let admin = "admin: {address: '127.0.0.1:0', tokenFile: admin, readOnlyTokenFile: reader}";
    Folder::with(FILES).serve(&format!("{CHAT}{admin}")).await
}

fn send(wire: Wire, request: &str, headers: &str, body: &str) -> Wire {
    let common =
        format!("connection: close\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    wire.after(format!("{request} HTTP/1.1\r\n{headers}\r\n{common}\r\n\r\n{body}").as_bytes())
}

/// Reads only the status line, because a tail does not end.
fn status(wire: Wire, request: &str, headers: &str) -> u16 {
    let line = send(wire, request, headers, "").take(12).unwrap();
    str::from_utf8(&line[9..]).unwrap().parse().unwrap()
}

fn get(wire: Wire, path: &str, headers: &str) -> Value {
    let response = send(wire, &format!("GET {path}"), headers, "").rest();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// Two adjacent free ports below the ephemeral range.
/// A UDP socket on the first port reserves them until this process ends, also against other test runs.
fn free_addresses() -> [SocketAddr; 2] {
    let bind = |port| TcpListener::bind(("127.0.0.1", port)).ok()?.local_addr().ok();
    let reserve = |port: u16| {
        std::mem::forget(UdpSocket::bind(("127.0.0.1", port)).ok()?);
        Some([bind(port)?, bind(port + 1)?])
    };
    (9_400..9_900).step_by(2).find_map(reserve).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_operation_checks_the_token_the_role_and_the_origin() {
    let site = start_with_tokens().await;
    let wire = || Wire::to(site.admin);
    assert_eq!(get(wire(), "/v1/caller", READER), json!({"name": "read-only-token", "role": "readOnly"}));
    assert_eq!(get(wire(), "/v1/caller", ADMIN), json!({"name": "token", "role": "admin"}));

    let mut changes = 0;
    for (path, operations) in get(wire(), "/v1/openapi.json", READER)["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let request = format!("{} {}", method.to_uppercase(), path.replace(['{', '}'], ""));
            let is_read = method == "get" || operation["operationId"] == "history";
            let is_allowed = |headers: &str| ![401, 403].contains(&status(wire(), &request, headers));
            let cross_site = format!("{ADMIN}\r\norigin: https://page.example");
            let allowed = ["host: localhost", &cross_site, READER, ADMIN].map(is_allowed);
            assert_eq!(allowed, [false, false, is_read, true], "{request}");
            if !is_read {
                let line = site.line_with(&format!(r#""operation":{}"#, operation["operationId"])).await;
                assert!(line.contains(r#""author":"token""#), "{line}");
                changes += 1;
            }
        }
    }
    assert!(changes >= 15, "{changes}");
    for proxy in [
        "origin: https://b",
        "origin: https://proxy\r\nsec-fetch-site: same-origin",
        "origin: http://proxy\r\nx-tidemill-request: 1",
    ] {
        assert_eq!(status(wire(), CHANGE, &format!("{ADMIN}\r\n{proxy}")), 404, "{proxy}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_only_a_read_only_token_the_next_port_has_the_admin_role() {
    let [main, local] = free_addresses();
    let site =
        Folder::with(FILES).serve(&format!("admin: {{address: '{main}', readOnlyTokenFile: reader}}")).await;

    assert_eq!(
        ["host: localhost", READER].map(|headers| status(Wire::to(main), CHANGE, headers)),
        [401, 403]
    );
    for (headers, expected) in [
        ("host: localhost", 404),
        (READER, 403),
        ("host: localhost:5\r\norigin: http://localhost:5\r\nsec-fetch-site: same-origin", 404),
        ("host: localhost:5\r\norigin: http://localhost:6", 403),
        ("host: localhost:5\r\norigin: null", 403),
        ("host: localhost:5\r\nsec-fetch-site: same-site", 403),
        ("host: page.example\r\norigin: http://page.example\r\nsec-fetch-site: same-origin", 403),
    ] {
        assert_eq!(status(Wire::to(local), CHANGE, headers), expected, "{headers}");
    }
    assert!(site.line_with("web console").await.contains(&format!("http://{local}/")));
    for address in [main, local] {
        let page = send(Wire::to(address), "GET /", "host: localhost", "").rest();
        assert!(page.starts_with("HTTP/1.1 200") && page.contains("script-src 'self'"), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_mqtt_authentication_no_port_serves_the_api_without_a_login() {
    let [main, local] = free_addresses();
    let everywhere = format!("0.0.0.0:{}", main.port());
    // The statuses of a change without and with the generated token.
    for (admin, ports) in [
        (format!("address: '{main}'"), vec![(main, [401, 404])]),
        (format!("address: '{everywhere}'"), vec![(local, [401, 404])]),
        (
            format!("address: '{main}', readOnlyTokenFile: reader"),
            vec![(main, [401, 404]), (local, [401, 404])],
        ),
        (format!("address: '{main}', anonymous: true"), vec![(main, [404, 404])]),
    ] {
        let site =
            Folder::with(FILES).serve(&format!("auth: {{storedUsers: true}}\nadmin: {{{admin}}}")).await;
        let token = fs::read_to_string(site.folder.path("tidemill-data/admin.token")).unwrap_or_default();
        let login = format!("host: localhost\r\nauthorization: Bearer {}", token.trim());
        for (port, expected) in ports {
            let statuses = ["host: localhost", &login].map(|headers| status(Wire::to(port), CHANGE, headers));
            assert_eq!(statuses, expected, "{admin}");
            for open in ["GET /healthz", "GET /readyz", "GET /metrics", "GET /", "GET /console/main.js"] {
                assert_eq!(status(Wire::to(port), open, "host: localhost"), 200, "{admin} {open}");
            }
        }
        if admin.contains(&everywhere) {
            assert_eq!(status(Wire::to(main), "GET /v1/status", &login), 404);
        }
        assert!(token.is_empty() || !site.hang_up().await.contains(token.trim()));
        site.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_generated_token_is_private_and_stays_until_it_is_deleted_or_exposed() {
    const CONFIG: &str = "acl: {otherwise: deny}";
    let site = Site::start(CONFIG).await;
    let path = site.folder.path("tidemill-data/admin.token");
    let read = || {
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        format!("host: b\r\nauthorization: Bearer {}", fs::read_to_string(&path).unwrap().trim())
    };
    let first = read();

    // The effect of `fsGroup` on Kubernetes.
    let folder = site.stop().await;
    fs::set_permissions(&path, Permissions::from_mode(0o660)).unwrap();
    let site = folder.serve(CONFIG).await;
    assert_eq!(read(), first);

    let assert_replaced = |site: &Site, previous: String| {
        assert_eq!([previous, read()].map(|login| status(Wire::to(site.admin), CHANGE, &login)), [401, 404]);
    };
    fs::remove_file(&path).unwrap();
    site.hang_up().await;
    assert_replaced(&site, first);

    let (second, folder) = (read(), site.stop().await);
    fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
    assert_replaced(&folder.serve(CONFIG).await, second);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_certificates_of_an_expired_ca_are_rejected() {
    let (expired, valid, [address, _]) = (Authority::until(2_001), Authority::new(), free_addresses());
    let tls = format!(
        "{{address: '{address}', caFile: ca, certificateFile: own, keyFile: own, adminCommonNames: [ann]}}"
    );
    let folder = Folder::with(&[("ca", &(expired.pem() + &valid.pem())), ("own", &valid.issue("localhost"))]);
    let _site = folder.serve(&format!("admin: {{address: '127.0.0.1:0', tls: {tls}}}")).await;

    let is_answered = |ca: &Authority| {
        let wire = Wire::to(address).tls(&valid.client(&TLS13, Some(&ca.issue("ann"))));
        send(wire, "GET /v1/caller", "host: b", "").take(12).is_some()
    };
    assert_eq!([&expired, &valid].map(is_answered), [false, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_proxy_can_send_the_jwt_in_the_configured_header() {
    let issuer = Service::issuer().await;
    let config = format!(
        "admin: {{address: '127.0.0.1:0', tokenFile: admin, jwt: {{jwksUrl: '{}', claims: {{aud: console}},
  header: Cf-Access-Jwt-Assertion, roleClaim: role, roles: {{readOnly: support}}}}}}",
        issuer.url
    );
    let site = Folder::with(FILES).serve(&config).await;
    let [valid, forged] = [1, 2]
        .map(|key| token(key, &json!({"aud": "console", "exp": u32::MAX, "sub": "ann", "role": "support"})));

    for (headers, caller) in [
        (format!("host: b\r\ncf-access-jwt-assertion: {valid}"), json!("jwt:ann")),
        (
            format!("host: b\r\ncf-access-jwt-assertion: Bearer {valid}\r\nauthorization: Bearer a"),
            json!("jwt:ann"),
        ),
        (format!("host: b\r\nauthorization: Bearer {valid}"), json!("jwt:ann")),
        (format!("{ADMIN}\r\ncf-access-jwt-assertion: {valid}"), json!("token")),
        (format!("host: b\r\ncf-access-jwt-assertion: {forged}"), Value::Null),
        (format!("host: b\r\ncf-access-jwt-assertion: {valid}\r\nsec-fetch-site: cross-site"), Value::Null),
    ] {
        assert_eq!(get(Wire::to(site.admin), "/v1/caller", &headers)["name"], caller, "{headers}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_listed_certificates_have_the_admin_role() {
    let (ca, [address, _]) = (Authority::new(), free_addresses());
    let tls = format!(
        "{{address: '{address}', caFile: ca, certificateFile: own, keyFile: own, adminCommonNames: [ann]}}"
    );
    let folder = Folder::with(&[("ca", &ca.pem()), ("own", &ca.issue("localhost"))]);
    let _site = folder.serve(&format!("admin: {{address: '127.0.0.1:0', tls: {tls}}}")).await;
    let wire = |name| Wire::to(address).tls(&ca.client(&TLS13, Some(&ca.issue(name))));

    assert_eq!(
        get(wire("bob"), "/v1/caller", "host: b"),
        json!({"name": "certificate:bob", "role": "readOnly"})
    );
    assert_eq!(["ann", "bob"].map(|name| status(wire(name), CHANGE, "host: b")), [404, 403]);
    let from = |origin| status(wire("ann"), CHANGE, &format!("host: b\r\norigin: {origin}"));
    assert_eq!(["https://b", "http://b", "https://page.example"].map(from), [404, 403, 403]);
    assert_eq!(status(wire("bob"), "GET /", "host: b"), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_audit_log_escapes_text_omits_secrets_and_limits_stream_calls() {
    let site = start_with_tokens().await;
    let post = |path, body: Value| {
        send(Wire::to(site.admin), &format!("POST {path}"), ADMIN, &body.to_string()).rest()
    };
    for _ in 0..100 {
        post("/v1/streams/none/messages", json!({"topic": "chat/a", "payload": "secret-payload"}));
    }
    post(
        "/v1/bans?token=secret-query",
        json!({"kind": "clientId", "value": "a\n\u{1b}[2J", "duration": "1h"}),
    );
    post("/v1/traces", json!({"client": "traced", "payloads": true}));
    post("/v1/publish", json!({"topic": "published", "payloadText": "secret-payload"}));
    assert_eq!(status(Wire::to(site.admin), "GET /v1/tail?filter=tailed", READER), 200);
    assert_eq!(status(Wire::to(site.admin), CHANGE, READER), 403);

    let line: Value = serde_json::from_str(&site.line_with("createBan").await).unwrap();
    let expected = json!({
        "message": "admin request", "author": "token", "address": "127.0.0.1", "operation": "createBan",
        "path": "/v1/bans", "object": r#"clientId "a\n\u{1b}[2J" for 1h"#, "result": "201",
    });
    assert_eq!(line["fields"], expected);
    let log = site.hang_up().await;
    for text in ["traced", "published", "tailed", "rejected"] {
        assert!(log.lines().any(|line| line.contains(text) && line.contains(r#""author":"#)), "{text}");
    }
    assert!(!log.contains("secret-"));
    assert!((1..100).contains(&log.matches(r#""operation":"send""#).count()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_jwt_needs_the_audience_and_a_role_and_names_the_person() {
    let (issuer, [address, _]) = (Service::start().await, free_addresses());
    let config = |claims| {
        format!(
            "auth: {{jwt: {{jwksUrl: '{0}', claims: {{aud: mqtt}}}}}}
admin: {{address: '{address}', jwt: {{jwksUrl: '{0}', claims: {{{claims}}}, userClaim: email,
  roleClaim: realm.roles, roles: {{admin: ops, readOnly: [support]}}}}}}",
            issuer.url
        )
    };
    for claims in ["", "aud: [console, mqtt]", "aud: '${clientid}'"] {
        let (code, output) =
            Folder::with(&[("config", &config(claims))]).run("check-config config", "").await;
        assert!(code != 0 && output.contains("admin.jwt.claims"), "{output}");
    }
    let open = Folder::with(&[("config", &config("aud: console").replace("aud: mqtt", ""))]);
    assert!(open.run("check-config config", "").await.1.contains("auth.jwt.claims.aud"));
    let site = Site::start(&config("aud: console")).await;
    let with = |key, claim: &str, value| {
        let mut claims = json!({"aud": "console", "exp": u32::MAX, "email": "ann@x", "realm": {"roles": ["support", "ops"]}});
        claims[claim] = value;
        format!("host: b\r\nauthorization: Bearer {}", token(key, &claims))
    };
    let (valid, wire) = (with(1, "acl", json!("unrelated")), || Wire::to(site.admin));
    assert_eq!(status(wire(), CHANGE, &valid), 503);
    issuer.publishes_key(1);
    for (headers, expected) in [
        (valid.clone(), [200, 404]),
        (format!("{valid}\r\nsec-fetch-site: cross-site"), [403, 403]),
        (with(1, "realm", json!({"roles": "support"})), [200, 403]),
        (with(1, "realm", json!({"roles": ["ops-2"]})), [403, 403]),
        (with(1, "aud", json!("mqtt")), [401, 401]),
        (with(1, "exp", json!(1)), [401, 401]),
        (with(1, "exp", Value::Null), [401, 401]),
        (with(1, "email", Value::Null), [401, 401]),
        (with(2, "sub", json!("7")), [401, 401]),
        ("host: localhost".to_owned(), [401, 401]),
    ] {
        assert_eq!(
            ["GET /v1/status", CHANGE].map(|request| status(wire(), request, &headers)),
            expected,
            "{headers}"
        );
    }
    assert!(site.line_with("clearRetained").await.contains(r#""author":"jwt:ann@x""#));

    let expiring = with(1, "exp", json!(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 6));
    let tail = send(wire(), "GET /v1/tail?filter=t", &expiring, "").rest();
    assert!(tail.starts_with("HTTP/1.1 200") && tail.contains("the token has expired"), "{tail}");
    assert!(!site.hang_up().await.contains("eyJ"));
}
