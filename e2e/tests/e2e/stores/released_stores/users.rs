//! Stored users, a tenant, the kept messages of a bridge, and the last event of a connected client.

use super::expect_listed;
use super::remote_broker::RemoteBroker;
use crate::client::{Client, connect};
use crate::http::{request, request_with};
use crate::message::publish_of;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use tidemill_core::packet::{Connect, PublishPacket, QoS, Version};
use tidemill_e2e::broker::{Broker, READY_LIMIT};
use tidemill_e2e::wait::until_true;
use tidemill_testkit::released::scenario::{message, session};
use tidemill_testkit::released::write::{Released, STORED};

const PASSWORD: &str = "password of the fixture";
const KEPT: &str = "/v1/bridges/remote/dead-letters";
/// The requests whose responses the fixture contains, with the name and the length of their list.
const LISTS: [(&str, &str, usize); 2] =
    [("/v1/users", "users", 4), ("/v1/bridges/remote/dead-letters?prefix=dead/", "messages", 1)];
/// The file with the `connected` event of the client `pump-1`.
const EVENT: &str = "connected.json";

pub(super) fn config(remote: &RemoteBroker) -> Value {
    let mqtt = json!({"url": format!("mqtt://127.0.0.1:{}", remote.port), "clientId": "site"});
    json!({
        "auth": {"storedUsers": true},
        "clientEvents": true,
        "sessions": {"queue": {"ageSecs": u32::MAX}},
        "tenants": [{"name": "shop"}],
        "bridges": [{"name": "remote", "mqtt": mqtt, "out": [{"filter": "out/#", "topic": "${topic}"}]}],
    })
}

/// The tenant has one more user. One route is held, and the other fails for topics with two levels.
pub(super) fn released_config(remote: &RemoteBroker) -> Value {
    let mut config = config(remote);
    config["tenants"][0]["users"] = json!(["removed"]);
    config["bridges"][0]["out"] = json!([
        {"filter": "out/waiting", "topic": "${topic}", "held": true},
        {"filter": "out/#", "topic": "${level:3}"},
    ]);
    config
}

/// Runs the scenario and kills the broker.
pub(super) async fn write(broker: Released, remote: &RemoteBroker, fixture: &Path) {
    let (mqtt, admin) = (broker.mqtt, broker.admin);
    create_users(admin).await;

    let mut till = log_in(mqtt, "shop/till", session(Version::V5, "till")).await.0;
    till.subscribe(&[("orders/#", QoS::AtLeastOnce)]).await;
    till.leave().await;
    log_in(mqtt, "shop/till", connect(Version::V5, "office")).await.0.publish_whole(order(), 1).await;

    let mut monitor = log_in(mqtt, "monitor", session(Version::V5, "monitor")).await.0;
    monitor.subscribe(&[("$events/clients/pump-1/#", QoS::AtLeastOnce)]).await;
    let mut pump = log_in(mqtt, "pump", connect(Version::V5, "pump-1")).await.0;
    std::fs::write(fixture.join(EVENT), next_event(&mut monitor).await.to_string()).unwrap();
    monitor.leave().await;

    for topic in ["out/sent/first", "out/dead", "out/waiting", "out/sent/last"] {
        pump.publish_whole(message(topic, topic, QoS::AtLeastOnce), 1).await;
    }
    remote.messages_through("out/sent/last").await;
    tokio::time::sleep(STORED).await;
    assert_eq!(request(admin, "GET", KEPT).await.json()["messages"].as_array().unwrap().len(), 2);
    for (path, list, _) in LISTS {
        std::fs::write(fixture.join(format!("{list}.json")), request(admin, "GET", path).await.body).unwrap();
    }
    broker.kill().await;
}

async fn create_users(admin: SocketAddr) {
    let allow = |action: &str, topic: &str| json!([{"allow": [action], "topics": [topic]}]);
    for (name, rules) in [
        ("pump", allow("publish", "out/#")),
        ("monitor", allow("subscribe", "$events/#")),
        ("shop/till", Value::Null),
        ("removed", Value::Null),
        ("deleted", Value::Null),
    ] {
        let user = json!({"name": name, "password": PASSWORD, "rules": rules});
        let response = request_with(admin, "POST", "/v1/users", &user.to_string()).await;
        assert_eq!(response.status, 201, "{response:?}");
    }
    let response = request(admin, "DELETE", "/v1/users/deleted").await;
    assert_eq!(response.status, 200, "{response:?}");
}

pub(super) async fn find(broker: &Broker, remote: &RemoteBroker, fixture: &Path) {
    let (mqtt, admin) = (broker.mqtt().address(), broker.admin().address());
    for (path, list, length) in LISTS {
        let current = request(admin, "GET", path).await.json();
        expect_listed(&fixture.join(format!("{list}.json")), &current, list, length);
    }

    let (mut pump, connack) = log_in(mqtt, "pump", connect(Version::V5, "pump-2")).await;
    assert_eq!((connack, pump.put("denied").await), ([0, 0], 0x87));
    assert_eq!(log_in(mqtt, "deleted", connect(Version::V5, "deleted")).await.1, [0, 0x86]);

    find_tenant(mqtt).await;
    find_event(mqtt, fixture).await;
    find_kept_messages(admin, remote).await;
}

async fn find_tenant(mqtt: SocketAddr) {
    // Only the stored tenant lists this user.
    assert_eq!(log_in(mqtt, "removed", connect(Version::V5, "removed")).await.1, [0, 0x88]);

    let (mut till, connack) = log_in(mqtt, "shop/till", session(Version::V5, "till")).await;
    assert_eq!(connack, [1, 0]);
    let mut office = log_in(mqtt, "shop/till", connect(Version::V5, "office")).await.0;
    office.subscribe(&[("orders/#", QoS::AtLeastOnce)]).await;
    for (client, retain) in [(&mut till, false), (&mut office, true)] {
        let found = publish_of(&client.receive().await, Version::V5);
        assert_eq!(PublishPacket { packet_id: None, ..found }, PublishPacket { retain, ..order() });
    }
}

/// The broker reports the end of the connection that the released broker has stored.
async fn find_event(mqtt: SocketAddr, fixture: &Path) {
    let connected: Value = serde_json::from_slice(&std::fs::read(fixture.join(EVENT)).unwrap()).unwrap();
    let mut monitor = log_in(mqtt, "monitor", session(Version::V5, "monitor")).await.0;

    let event = next_event(&mut monitor).await;

    assert_eq!([&event["event"], &event["reason"]], ["disconnected", "broker_lost"]);
    for field in ["clientId", "username", "address", "connection"] {
        assert_eq!(event[field], connected[field], "{field}");
    }
}

/// The routes are corrected, so the bridge sends the waiting message, and the dead letter after a resend.
async fn find_kept_messages(admin: SocketAddr, remote: &RemoteBroker) {
    remote.messages_through("out/waiting").await;
    assert_eq!(request(admin, "POST", &format!("{KEPT}/resend")).await.json()["changed"], 1);

    let found = remote.messages_through("out/dead").await;
    assert_eq!(found.iter().map(|one| &one.payload).collect::<Vec<_>>(), ["out/waiting", "out/dead"]);
    let is_empty = async || Ok(request(admin, "GET", KEPT).await.json()["messages"] == json!([]));
    until_true("no kept message", READY_LIMIT, is_empty).await.unwrap();
}

fn order() -> PublishPacket {
    PublishPacket { retain: true, ..message("orders/1", "paid", QoS::AtLeastOnce) }
}

/// Returns the client, and the flags and the reason code of its CONNACK.
async fn log_in(mqtt: SocketAddr, user: &str, connect: Connect) -> (Client, [u8; 2]) {
    let connect = Connect { user_name: Some(user.into()), password: Some(PASSWORD.into()), ..connect };
    let (client, connack) = Client::connect_with(mqtt, connect).await;
    (client, [connack.body[0], connack.body[1]])
}

async fn next_event(monitor: &mut Client) -> Value {
    let event = publish_of(&monitor.receive().await, Version::V5);
    monitor.puback(event.packet_id.unwrap().get()).await;
    serde_json::from_slice(&event.payload).unwrap()
}
