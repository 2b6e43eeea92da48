//! Credentials, and brokers that are unavailable or old.

use super::{Running, Site, exit_code, expect};
use axum::Json;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::routing::get;
use rustix::process::Signal;
use serde_json::json;
use tidemill_e2e::broker::free_port;
use tidemill_e2e::certificates::Authority;
use tokio::net::TcpListener;

#[tokio::test]
async fn a_token_or_a_certificate_grants_access_and_stays_out_of_the_report() {
    let files = tempfile::tempdir().unwrap();
    let (admin, reader) = (files.path().join("admin"), files.path().join("reader"));
    std::fs::write(&admin, "PLANTED-admin-token\n").unwrap();
    std::fs::write(&reader, "PLANTED-reader-token").unwrap();
    let authority = Authority::create(files.path()).unwrap();
    let (server, client) = (authority.member("127.0.0.1").unwrap(), authority.member("anna").unwrap());
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let tls = json!({"address": address, "caFile": server.ca_file, "adminCommonNames": ["anna"], "certificateFile": server.certificate_file, "keyFile": server.key_file});
    let login =
        json!({"url": format!("http://{address}/PLANTED-path"), "headers": {"x-key": "PLANTED-header"}});
    let site = Site::start(json!({"admin": {"tokenFile": admin, "readOnlyTokenFile": reader, "tls": tls}, "auth": {"http": {"login": login}}})).await;

    site.expect("status", 4, "--token-file").await;
    site.expect("status --token-file absent", 2, "absent").await;
    expect(site.cli("status").env("TIDEMILL_TOKEN", "PLANTED-reader-token"), 0, "healthy").await;
    expect(site.cli("pub a b").env("TIDEMILL_TOKEN_FILE", &reader), 4, "read-only").await;
    expect(site.cli("pub a PLANTED-payload --retain --token-file").arg(&admin), 0, "Published").await;

    let mut secure = site.cli(&format!("status --url https://{address}"));
    expect(&mut secure, 4, "--ca-file").await;
    expect(secure.arg("--ca-file").arg(client.ca_file), 4, "--cert-file").await;
    expect(secure.arg("--cert-file").arg(client.certificate_file), 2, "--key-file").await;
    expect(secure.arg("--key-file").arg(client.key_file), 0, "healthy").await;

    site.expect("report -f report.tgz", 4, "--token-file").await;
    expect(site.cli("report -f report.tgz --token-file").arg(&reader), 0, "Wrote report.tgz").await;
    site.expect("report -f report.tgz", 2, "Choose a new file").await;
    let report = site.unpack("report.tgz").await;
    assert!(
        report.contains("x-key") && report.contains("cluster/findings.json") && !report.contains("PLANTED"),
        "{report}"
    );
}

#[tokio::test]
async fn the_user_of_a_broker_with_authentication_needs_no_option() {
    let mut site = Site::start(json!({"auth": {"storedUsers": true}})).await;
    let token = std::fs::read_to_string(site.directory.path().join("data/admin.token")).unwrap();
    let (token, port) = (token.trim(), site.broker.admin().port);

    expect(site.cli("status").current_dir("/"), 0, "healthy").await;
    site.expect("token", 0, token).await;
    site.expect(
        &format!("console --url localhost:{port}"),
        0,
        &format!("http://127.0.0.1:{port}/#/?token={token}"),
    )
    .await;
    expect(site.cli("status").env("TIDEMILL_TOKEN", "another-token"), 4, "invalid token").await;

    // Another program has a different port while the broker runs, and then takes the port of the broker.
    let echo = async |headers: HeaderMap| {
        let detail = format!("received {:?}", headers.get("authorization"));
        (StatusCode::UNAUTHORIZED, Json(json!({"title": "unauthorized", "status": 401, "detail": detail})))
    };
    for other in [free_port().unwrap(), port] {
        if other == port {
            site.broker.kill().await.unwrap();
        }
        let listener = TcpListener::bind(("127.0.0.1", other)).await.unwrap();
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(echo)).into_future());
        site.expect(&format!("status --url 127.0.0.1:{other}"), 4, "received None").await;
        site.expect(&format!("token --url 127.0.0.1:{other}"), 5, "found no admin.token").await;
    }
}

#[tokio::test]
async fn a_frozen_or_stopped_broker_is_reported_with_a_remedy() {
    let mut site = Site::start(json!({})).await;
    site.expect("console", 0, &format!("http://127.0.0.1:{}/", site.broker.admin().port)).await;
    let mut tail = Running::start(site.cli("sub #")).await;
    site.broker.signal(Signal::STOP).unwrap();
    site.expect("status --timeout 100ms", 3, "increase --timeout").await;
    site.broker.kill().await.unwrap();
    assert_eq!(exit_code(&mut tail.child).await, Some(3));
    site.expect("status", 3, "Check that the broker is running").await;
    site.expect("completion bash", 0, "_tidemill()").await;
}

#[tokio::test]
async fn an_old_broker_and_an_incomplete_result_have_their_own_exit_codes() {
    let site = Site::start(json!({})).await;
    let partial = json!({"clients": [], "missing": [{"broker": "b-1", "reason": "is unreachable"}]});
    let unknown = async |uri: Uri| {
        let detail = format!("path {} not found", uri.path());
        (StatusCode::NOT_FOUND, Json(json!({"title": "not found", "status": 404, "detail": detail})))
    };
    let routes = axum::Router::new()
        .route("/v1/status", get(Json(site.broker.status().await.unwrap())))
        .route("/v1/clients", get(Json(partial)))
        .fallback(unknown);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, routes).into_future());
    site.expect(&format!("status --url {url}"), 6, "overview is unavailable").await;
    site.expect(&format!("why a b --url {url}"), 7, "too old").await;
    site.expect(&format!("clients --url {url}"), 8, "b-1 is unreachable").await;
}
