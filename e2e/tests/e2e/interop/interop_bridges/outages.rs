//! Outages of the network and of both brokers.

use super::*;
use crate::client::publish;
use crate::kafka::kafka_bridges::fixture::{LIMIT, numbers, send_packet};
use std::collections::BTreeSet;
use tidemill_core::packet::{PublishPacket, PublishProperties};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::relay::{LinkState, Relay};

#[tokio::test]
async fn a_frozen_link_and_a_crash_lose_nothing_and_update_the_state_topic() {
    let (_site, remote) = mosquitto("").await;
    let relay = Relay::open(remote.endpoint.address()).await.unwrap();
    let mut bridge = bridge(relay.address.port(), "5");
    (bridge["mqtt"]["keepAlive"], bridge["mqtt"]["stateTopic"]) = ("3s".into(), "state".into());
    let mut local = start(&bridge).await;
    let (mut state, mut there) =
        (subscriber(&remote.endpoint, "state").await, subscriber(&remote.endpoint, "up").await);
    assert_eq!(next(&mut state).await, "state 1 retained");

    relay.set(LinkState::Cut);
    wait_for_error(&local, "timed out").await;
    relay.set(LinkState::Closed);
    assert_eq!(next(&mut state).await, "state 0 retained");
    let properties = PublishProperties { message_expiry_secs: Some(1), ..PublishProperties::default() };
    let expiring =
        PublishPacket { properties: Some(Box::new(properties)), ..publish("up", b"expired", Some(1)) };
    send_packet(&mut local.client("expiring").await, expiring).await;
    let mut here = subscriber(local.broker.mqtt(), "down").await;
    for number in numbers(150) {
        send(&mut here, "up", &number).await;
        send(&mut there, "down", &number).await;
    }
    local.broker.kill_and_restart().await.unwrap();
    let mut here = subscriber(local.broker.mqtt(), "down").await;
    local.wait_for(NAME, |status| status.backlog == 151 && status.backlog_age_ms > 1_000).await;

    relay.set(LinkState::HEALTHY);
    for number in numbers(150) {
        assert_eq!(next(&mut there).await, format!("up {number}"));
        assert_eq!(next(&mut here).await, format!("down {number}"));
    }
    local.wait_for_metric(NAME, "expired_total", |count| count == 1.0).await;
    assert_eq!(next(&mut state).await, "state 1 retained");
    drop(here);
    local.broker.terminate().await.unwrap();
    assert_eq!(next(&mut state).await, "state 0 retained");
}

#[tokio::test]
async fn a_remote_broker_without_the_session_gets_the_subscriptions_and_retained_messages_again() {
    let (site, mut remote) = mosquitto("").await;
    let port = remote.endpoint.port;
    let local = start(&bridge(port, "3.1.1")).await;
    let mut here = subscriber(local.broker.mqtt(), "down").await;
    retain(&mut here, "up", "1").await;
    local.wait_for_metric(NAME, "sent_total", |count| count >= 1.0).await;

    remote.child.kill().await.unwrap();
    wait_for_error(&local, "cannot connect").await;
    let remote = site.serve(&mut site.command(&format!("mosquitto -c {port}.conf")), port).await.unwrap();
    let mut there = subscriber(&remote.endpoint, "up").await;
    assert_eq!(next(&mut there).await, "up 1 retained");
    send(&mut there, "down", "2").await;
    assert_eq!(next(&mut here).await, "down 2");
}

#[tokio::test]
async fn an_old_buffered_value_does_not_replace_the_current_retained_message() {
    let (_site, remote) = mosquitto("").await;
    let local = Fixture::start(&[bridge(free_port().unwrap(), "5")]).await;
    let (mut here, mut there) = subscribers(&local, &remote.endpoint).await;
    retain(&mut here, "up", "old").await;
    let port = free_port().unwrap();
    let mut paused = bridge(port, "5");
    paused["out"][0]["paused"] = true.into();
    local.set_bridges(&[paused]);
    wait_for_error(&local, &port.to_string()).await;
    retain(&mut here, "up", "new").await;

    local.set_bridges(&[bridge(remote.endpoint.port, "5")]);
    assert_eq!([next(&mut there).await, next(&mut there).await], ["up old retained", "up new retained"]);
}

#[tokio::test]
async fn the_status_reports_inbound_messages_that_wait_for_another_bridge() {
    let (_site, remote) = mosquitto("").await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let kafka = json!({"bootstrapServers": silent.local_addr().unwrap()});
    let blocked = json!({"name": "blocked", "kafka": kafka, "out": [{"filter": "down", "topic": "down"}]});
    let local = Fixture::start(&[bridge(remote.endpoint.port, "5"), blocked]).await;
    local.wait_until_running(NAME).await;

    send(&mut subscriber(&remote.endpoint, "up").await, "down", "1").await;
    wait_for_error(&local, "inbound messages are waiting").await;
}

#[tokio::test]
async fn retained_values_of_qos_0_converge_in_both_directions_after_an_outage() {
    for (version, inbound) in [("5", "in/#"), ("3.1.1", "#")] {
        let (_site, remote) = mosquitto("").await;
        let relay = Relay::open(remote.endpoint.address()).await.unwrap();
        let mut bridge = bridge(relay.address.port(), version);
        bridge["in"] = json!([route(inbound)]);
        (bridge["in"][0]["qos"], bridge["out"][0]["qos"]) = (0.into(), 0.into());
        let local = start(&bridge).await;
        let (mut here, mut there) = subscribers(&local, &remote.endpoint).await;
        for topic in ["in/a", "in/door", "in/z"] {
            retain(&mut there, topic, "closed").await;
            assert_eq!(next(&mut here).await, format!("{topic} closed retained"));
        }
        retain(&mut here, "up", "closed").await;
        local.wait_for_metric(NAME, "sent_total", |count| count >= 1.0).await;

        relay.set(LinkState::Cut);
        retain(&mut there, "in/door", "open").await;
        retain(&mut here, "up", "open").await;
        relay.set(LinkState::Closed);
        wait_for_error(&local, "").await;
        relay.set(LinkState::HEALTHY);

        assert_eq!(next(&mut here).await, "in/door open retained");
        while next(&mut there).await != "up open retained" {}
        send(&mut there, "in/last", "1").await;
        assert_eq!(next(&mut here).await, "in/last 1");
    }
}

#[tokio::test]
async fn retained_values_converge_beyond_the_queue_limit_of_mosquitto() {
    const TOPICS: usize = 2_500;
    let converge = async |version| {
        let (_site, remote) = mosquitto("").await;
        let relay = Relay::open(remote.endpoint.address()).await.unwrap();
        relay.set(LinkState::Closed);
        let local = Fixture::start(&[bridge(relay.address.port(), version)]).await;
        let (mut here, mut there) =
            (subscriber(local.broker.mqtt(), "#").await, subscriber(&remote.endpoint, "up").await);
        here.set_patience(2 * LIMIT);
        for value in ["closed", "open"] {
            relay.set(LinkState::Closed);
            let mut missing = BTreeSet::new();
            for number in 0..TOPICS {
                retain(&mut there, &format!("down/{number}"), value).await;
                missing.insert(format!("down/{number} {value} retained"));
            }
            relay.set(LinkState::HEALTHY);
            while !missing.is_empty() {
                missing.remove(&next(&mut here).await);
            }
            send(&mut there, "down/live", "1").await;
            while next(&mut here).await != "down/live 1" {}
        }
    };
    tokio::join!(Box::pin(converge("5")), Box::pin(converge("3.1.1")));
}
