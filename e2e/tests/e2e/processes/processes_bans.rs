//! Bans survive a crash of all brokers, also without the cache file.

use serde_json::json;
use tidemill_e2e::broker::{Broker, READY_LIMIT, request, request_json};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::{until, until_ok, until_true};

pub(crate) async fn ban(admin: &Endpoint, client_id: &str) {
    let body = json!({"kind": "clientId", "value": client_id, "duration": "1h"}).to_string();
    let (status, change) = request_json(admin, "POST", "/v1/bans", &body).await.unwrap();
    assert_eq!(status, 201, "{change}");
}

/// Connects until the broker responds with Banned (0x8A). No earlier attempt may succeed.
pub(crate) async fn expect_banned(mqtt: &Endpoint, client_id: &str) {
    let attempt = || async {
        let error = RawClient::connect(mqtt, 5, client_id, true).await.err().expect("the client is rejected");
        if error.to_string().contains(r"\x8a") { Ok(Some(())) } else { Err(error) }
    };
    until("CONNACK 0x8A", READY_LIMIT, attempt).await.unwrap();
}

pub(crate) async fn wait_for_cache(broker: &Broker) {
    let path = broker.config_file().with_file_name("data/bans.json");
    until_true("the ban cache", READY_LIMIT, async || Ok(path.exists())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ban_applies_to_the_first_connection_after_all_brokers_were_killed() {
    let mut cluster = Processes::start(&unique("bans"), 3).await.unwrap();
    cluster.wait_for_owners().await.unwrap();
    let first = &cluster.brokers[0];
    let (mut pump, _) = RawClient::connect(cluster.brokers[2].mqtt(), 5, "pump", true).await.unwrap();
    ban(first.admin(), "valve").await;
    let deleted = request(cluster.brokers[1].admin(), "DELETE", "/v1/bans?kind=clientId&value=valve").await;
    assert_eq!(deleted.unwrap().0, 200);
    ban(first.admin(), "pump").await;
    let disconnect = pump.next_delivery().await.unwrap_err().to_string();
    assert!(disconnect.contains(r"\x98"), "{disconnect}");

    for broker in &mut cluster.brokers {
        wait_for_cache(broker).await;
        broker.kill().await.unwrap();
        std::fs::remove_file(broker.config_file().with_file_name("data/bans.json")).unwrap();
    }
    cluster.brokers.iter_mut().for_each(|broker| broker.relaunch().unwrap());

    futures::future::join_all(cluster.brokers.iter().map(|broker| expect_banned(broker.mqtt(), "pump")))
        .await;
    let connect = async || RawClient::connect(cluster.brokers[0].mqtt(), 5, "valve", true).await;
    until_ok("a connection after the deletion of its ban", READY_LIMIT, connect).await.unwrap();
}
