//! The start of a broker whose database is unavailable or misconfigured.

use crate::client::Client;
use crate::http::request;
use crate::process::{PATIENCE, Process, command};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use tidemill_core::packet::{QoS, Version};
use tidemill_testkit::wait;
use tokio::net::{TcpListener, TcpSocket};

/// Returns the process, the MQTT address and the admin address.
async fn start(data: &Path, section: &str) -> (Process, SocketAddr, SocketAddr) {
    let process = Process::spawn(data, &["--set", section, "--set", "sessions.queue.ageSecs=60"]);
    let (listeners, admin) = process.addresses().await;
    (process, listeners[0], admin)
}

async fn status_when(admin: SocketAddr, is_reached: impl Fn(&Value) -> bool) -> Value {
    let check = || async {
        let status = request(admin, "GET", "/v1/status").await.json();
        anyhow::ensure!(is_reached(&status), "{status}");
        Ok(Some(status))
    };
    wait::expect("the status", PATIENCE, 50, check).await
}

#[tokio::test]
async fn a_broker_serves_clean_sessions_while_its_database_is_unreachable() {
    // The port is reserved, and rejects connections.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = closed.local_addr().unwrap();
    let stores = [
        ("valkey", "address"),
        ("postgres", "database: d, username: u, address"),
        ("hbase", "bootstrapServers"),
    ];
    let runs = stores.map(|(kind, keys)| async move {
        let data = tempfile::tempdir().unwrap();
        let (_process, mqtt, admin) = start(data.path(), &format!("{kind}={{{keys}: '{address}'}}")).await;

        let status = status_when(admin, |status| status["ready"] == true).await;

        assert_eq!(status["store"]["kind"], kind);
        assert_eq!(status["store"]["state"], "Unreachable");
        assert_eq!(status["storageFormat"]["active"], status["storageFormat"]["supported"]);
        let mut client = Client::connect(mqtt, Version::V3_1_1, "clean").await;
        client.subscribe(&[("t", QoS::AtMostOnce)]).await;
        client.publish("t", b"hello", None).await;
        assert_eq!(client.receive().await.message(), ("t".to_owned(), None, b"hello".to_vec()));
        status_when(admin, |status| status["troubles"].to_string().contains("banned clients may connect"))
            .await;
    });
    futures::future::join_all(runs).await;
}

#[tokio::test]
async fn a_missing_password_file_fails_check_config_and_prevents_readiness() {
    let (data, server) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (config, password) = (data.path().join("config.yaml"), data.path().join("password"));
    let address = server.local_addr().unwrap();
    let section = format!(
        "{{address: '{address}', database: d, username: u, passwordFile: {password:?}, minReplicas: 0}}"
    );
    std::fs::write(&config, format!("postgres: {section}")).unwrap();
    let check = async || {
        let output = command(&["check-config", config.to_str().unwrap()]).output().await.unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };

    let (is_valid, errors) = check().await;
    assert!(!is_valid && errors.contains("postgres.passwordFile"), "{errors}");

    let (_process, _, admin) = start(data.path(), &format!("postgres={section}")).await;
    let status =
        status_when(admin, |status| status["troubles"].to_string().contains("postgres.passwordFile")).await;
    assert_eq!(status["store"]["state"], "Refused");
    assert_eq!(status["waitingFor"][0], "a usable store (see store.reason in GET /v1/status)");
    assert_eq!(request(admin, "GET", "/readyz").await.status, 503);

    std::fs::write(&password, "secret\n").unwrap();
    let (is_valid, warnings) = check().await;
    assert!(is_valid && warnings.contains("postgres.minReplicas is 0"), "{warnings}");
}
