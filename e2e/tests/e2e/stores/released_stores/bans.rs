//! One ban of each kind, and a deleted ban.

use super::expect_listed;
use crate::http::{request, request_with};
use crate::processes::processes_bans::expect_banned;
use serde_json::json;
use std::net::SocketAddr;
use std::path::Path;
use tidemill_e2e::broker::{Broker, free_port};
use tidemill_e2e::raw_client::RawClient;

/// The file with the released broker's response to `GET /v1/bans`.
const LISTED: &str = "listed-bans.json";

pub(super) async fn write(admin: SocketAddr, fixture: &Path) {
    for (kind, value) in
        [("clientId", "banned"), ("clientId", "unbanned"), ("user", "jürgen"), ("address", "192.0.2.0/24")]
    {
        let ban = json!({"kind": kind, "value": value, "duration": "36500d", "reason": "reconnect loop"});
        let response = request_with(admin, "POST", "/v1/bans", &ban.to_string()).await;
        assert_eq!(response.status, 201, "{response:?}");
    }
    assert_eq!(request(admin, "DELETE", "/v1/bans?kind=clientId&value=unbanned").await.status, 200);
    std::fs::write(fixture.join(LISTED), request(admin, "GET", "/v1/bans").await.body).unwrap();
}

pub(super) async fn find(broker: &Broker, fixture: &Path) {
    expect_banned(broker.mqtt(), "banned").await;
    RawClient::connect(broker.mqtt(), 5, "unbanned", true).await.unwrap();

    let current = request(broker.admin().address(), "GET", "/v1/bans").await.json();
    expect_listed(&fixture.join(LISTED), &current, "bans", 3);
}

/// Starts a broker whose database is unavailable. It must enforce the cache `bans.json`.
pub(super) async fn find_in_cache(fixture: &Path) {
    let closed = format!("127.0.0.1:{}", free_port().unwrap());
    let config = json!({"postgres": {"address": closed, "database": "postgres", "username": "tidemill"}});
    let broker = Broker::spawn(fixture, serde_json::from_value(config).unwrap(), &[]).unwrap();
    expect_banned(broker.mqtt(), "banned").await;
}
