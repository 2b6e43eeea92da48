//! Routes, retained messages and loops.

use super::*;
use crate::kafka::kafka_bridges::fixture::numbers;
use tidemill_e2e::relay::{LinkState, Relay};

#[tokio::test]
async fn messages_are_mapped_in_both_directions_with_mosquitto_and_tidemill() {
    for version in ["3.1.1", "5"] {
        let ((_site, mosquitto), tidemill) = (mosquitto("").await, Fixture::start(&[]).await);
        for remote in [&mosquitto.endpoint, tidemill.broker.mqtt()] {
            let mut bridge = bridge(remote.port, version);
            bridge["out"][0]["topic"] = "site/${topic}".into();
            bridge["in"][0]["topic"] = "cmd/${rest}".into();
            let local = start(&bridge).await;
            let (mut here, mut there) = subscribers(&local, remote).await;
            for (qos, retain) in [(0, false), (1, true), (2, false)] {
                here.publish("up/a", &[qos], qos, retain).await.unwrap();
                there.publish("down/b", &[qos], qos, retain).await.unwrap();
                for (client, topic) in [(&mut there, "site/up/a"), (&mut here, "cmd/b")] {
                    let got = client.next_delivery().await.unwrap();
                    assert_eq!(
                        (&*got.topic, got.payload, got.qos, got.retain),
                        (topic, vec![qos], qos.min(1), retain)
                    );
                }
            }
            for metric in ["sent_total", "received_total"] {
                local.wait_for_metric(NAME, metric, |count| count == 3.0).await;
            }
        }
    }
}

#[tokio::test]
async fn reconnects_cause_no_echo_and_repeat_no_retained_messages() {
    tokio::join!(Box::pin(reconnect_ten_times("3.1.1")), Box::pin(reconnect_ten_times("5")));
}

async fn reconnect_ten_times(version: &str) {
    let ((_site, remote), mut local) = (mosquitto("").await, Fixture::start(&[]).await);
    let relay = Relay::open(remote.endpoint.address()).await.unwrap();
    let (mut here, mut there) =
        (subscriber(local.broker.mqtt(), "t/#").await, subscriber(&remote.endpoint, "t/#").await);
    retain(&mut here, "t/local", "1").await;
    retain(&mut there, "t/remote", "2").await;
    let mut bridge = bridge(relay.address.port(), version);
    (bridge["out"], bridge["in"]) = (json!([route("#")]), json!([route("#")]));
    local.set_bridges(&[bridge]);
    assert_eq!(next(&mut there).await, "t/local 1 retained");
    assert_eq!(next(&mut here).await, "t/remote 2 retained");
    local.wait_for_metric(NAME, "received_total", |count| count == 1.0).await;

    // An echo or a repeated message would arrive before the next number.
    for (round, number) in numbers(12).into_iter().enumerate() {
        local.wait_until_running(NAME).await;
        there.publish("t/in", number.as_bytes(), 0, false).await.unwrap();
        assert_eq!(next(&mut here).await, format!("t/in {number}"));
        send(&mut here, "t/out", &number).await;
        assert_eq!(next(&mut there).await, format!("t/out {number}"));
        // A reconnect before the PUBACK would repeat the message. The restart in round 0 resets the counter.
        let sent = if round == 0 { 2 } else { round };
        local.wait_for_metric(NAME, "sent_total", |count| count == sent as f64).await;
        if round == 0 {
            drop(here);
            local.broker.terminate_and_restart().await.unwrap();
            here = subscriber(local.broker.mqtt(), "t/in").await;
            continue;
        }
        let connections = || local.broker.log().unwrap().matches("bridge connected").count();
        let before = connections();
        if version == "5" {
            relay.set(LinkState::Closed);
            local.wait_for(NAME, |status| status.tasks[0].error.is_some()).await;
            relay.set(LinkState::HEALTHY);
        } else {
            RawClient::connect(&remote.endpoint, 4, CLIENT_ID, false).await.unwrap();
        }
        local.wait_for(NAME, |_| connections() > before).await;
    }
    local.wait_for_metric(NAME, "received_total", |count| count == 11.0).await;
    wait_for_error(&local, if version == "5" { "closed" } else { "may be in use elsewhere" }).await;
}

#[tokio::test]
async fn a_route_change_updates_the_subscriptions_and_sends_only_new_retained_messages() {
    let (_site, remote) = mosquitto("").await;
    let mut there = subscriber(&remote.endpoint, "#").await;
    let mut bridge = bridge(remote.endpoint.port, "3.1.1");
    bridge["in"] = json!([route("down/#"), route("paused"), route("removed")]);
    let local = start(&bridge).await;
    let mut here = subscriber(local.broker.mqtt(), "#").await;
    retain(&mut here, "new/out", "1").await;
    retain(&mut there, "new/in", "2").await;
    retain(&mut there, "down/a", "3").await;
    assert_eq!(next(&mut here).await, "down/a 3 retained");
    retain(&mut here, "up/a", "old").await;
    assert_eq!(next(&mut there).await, "up/a old retained");
    local.wait_for_metric(NAME, "sent_total", |count| count == 1.0).await;

    bridge["out"] = json!([route("up/#"), route("new/out")]);
    bridge["in"][1]["paused"] = true.into();
    bridge["in"][2] = route("new/in");
    local.set_bridges(&[bridge]);
    assert_eq!(next(&mut there).await, "new/out 1 retained");
    assert_eq!(next(&mut here).await, "new/in 2 retained");
    for topic in ["paused", "removed", "down/a"] {
        send(&mut there, topic, "4").await;
    }
    assert_eq!(next(&mut here).await, "down/a 4");
    send(&mut here, "up/a", "5").await;
    assert_eq!(next(&mut there).await, "up/a 5");
    local.wait_for_metric(NAME, "unrouted_total", |count| count == 0.0).await;
}

#[tokio::test]
async fn a_loop_between_two_tidemills_ends_in_a_dead_letter() {
    let brokers = [Fixture::start(&[]).await, Fixture::start(&[]).await];
    for (from, to) in brokers.iter().zip(brokers.iter().rev()) {
        let mut bridge = bridge(to.broker.mqtt().port, "5");
        (bridge["out"], bridge["in"]) = (json!([route("#")]), json!([]));
        from.set_bridges(&[bridge]);
    }
    for broker in &brokers {
        broker.wait_until_running(NAME).await;
    }
    let mut client = subscriber(brokers[0].broker.mqtt(), "$dead/#").await;
    send(&mut client, "t", "1").await;
    assert_eq!(next(&mut client).await, "$dead/bridge/hub 1");
    wait_for_dead_letter(&brokers[0], "t", "tidemill-hops").await;
    for broker in &brokers {
        broker.wait_until_running(NAME).await;
        broker.wait_for_metric(NAME, "sent_total", |count| count == 4.0).await;
    }
}

#[tokio::test]
async fn oversized_messages_become_dead_letters_without_a_reconnect() {
    for (is_inbound, settings) in [(true, ""), (false, "max_packet_size 1000")] {
        let (_site, remote) = mosquitto(settings).await;
        let config = json!({"limits": {"maximumPacketBytes": 200_000}, "bridges": [bridge(remote.endpoint.port, "5")]});
        let local = Fixture::with_config(config).await;
        local.wait_until_running(NAME).await;
        let (here, there) = subscribers(&local, &remote.endpoint).await;
        let (mut from, mut to, topic, bytes) =
            if is_inbound { (there, here, "down", 900_000) } else { (here, there, "up", 2_000) };
        send(&mut from, topic, &"x".repeat(bytes)).await;
        send(&mut from, topic, "small").await;
        assert_eq!(next(&mut to).await, format!("{topic} small"));
        wait_for_dead_letter(&local, topic, "bytes").await;
        assert_eq!(local.broker.log().unwrap().matches("bridge connected").count(), 1);
    }
}

#[tokio::test]
async fn the_current_route_sends_the_backlog_of_a_replaced_route_with_a_wrong_topic() {
    let (_site, remote) = mosquitto("").await;
    let mut right = bridge(remote.endpoint.port, "5");
    right["keptBytes"] = 5_000.into();
    let mut wrong = right.clone();
    wrong["out"][0] = json!({"filter": "+/#", "topic": "up/${payload.missing}"});
    let (local, mut there) = (start(&wrong).await, subscriber(&remote.endpoint, "up/#").await);
    send(&mut subscriber(local.broker.mqtt(), "unused").await, "up/a", "1").await;
    local.wait_for(NAME, |status| json!(status).to_string().contains("has failed for every message")).await;

    local.set_bridges(&[right]);
    assert_eq!(next(&mut there).await, "up/a 1");
}
