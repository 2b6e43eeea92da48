//! The faults of one client affect only that client.

use crate::broker::Broker;
use crate::client::{Client, connect};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint, metric_in};
use crate::worlds::tenants::{also, once, runs};
use std::sync::atomic::Ordering;
use tidemill_core::packet::{QoS, Version};
use tidemill_core::partition::Partition;
use tidemill_store::AppendError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const KIB: usize = 1_024;

async fn get(broker: &Broker, path: &str) -> String {
    let mut socket = tokio::net::TcpStream::connect(broker.running.admin_address()).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.unwrap();
    answer
}

async fn a_stalled_qos_0_subscriber_loses_messages_and_nobody_else_does() {
    let broker = Broker::start_with("limits: {mailboxMessages: 100, mailboxBytes: 262144}\n").await;
    let mut stalled = Client::connect(broker.address(), Version::V3_1_1, "stalled").await;
    let mut reader = Client::connect(broker.address(), Version::V3_1_1, "reader").await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "publisher").await;
    for client in [&mut stalled, &mut reader] {
        client.subscribe(&[("t", QoS::AtMostOnce)]).await;
    }

    // Far more than the socket buffers and the mailbox hold together.
    for number in 0..2_000_u32 {
        let mut payload = vec![0; 16 * KIB];
        payload[..4].copy_from_slice(&number.to_be_bytes());
        publisher.publish("t", &payload, None).await;
        assert_eq!(reader.receive().await.message().2, payload);
    }

    let metrics = get(&broker, "/metrics").await;
    let dropped = metric_in(&metrics, "tidemill_messages_dropped_total{reason=\"mailbox_full\"}");
    assert!(dropped > 0);
    let received = stalled.ping().await;
    assert_eq!(u64::try_from(received.len()).unwrap() + dropped, 2_000);
    let numbers: Vec<_> = received.iter().map(|packet| packet.message().2[..4].to_vec()).collect();
    assert!(numbers.is_sorted(), "what arrives is in order");
}

/// The limit applies to what a client does not accept, not to the size of a single read from a publisher.
async fn a_burst_beyond_the_bound_reaches_every_client_that_takes_it() {
    const BURST: u16 = 5_000;
    let broker = Broker::start_with("limits: {mailboxMessages: 50, publisherDelayMs: 0}\n").await;
    let mut plain = broker.subscriber(Version::V3_1_1, "plain", "t", QoS::AtMostOnce).await;
    let mut member = broker.subscriber(Version::V3_1_1, "member", "$share/g/t", QoS::AtMostOnce).await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "publisher").await;
    let publish = |number: u16| [&[0x30, 5, 0, 1, b't'][..], &number.to_be_bytes()].concat();

    publisher.send_raw(&(0..BURST).flat_map(publish).collect::<Vec<_>>()).await;

    for client in [&mut plain, &mut member] {
        for number in 0..BURST {
            assert_eq!(client.receive().await.message().2, number.to_be_bytes());
        }
    }
}

async fn a_stalled_qos_1_subscriber_is_closed_and_the_publisher_goes_on() {
    let broker = Broker::start_with("limits: {mailboxMessages: 50, publisherDelayMs: 0}\n").await;
    let mut stalled = broker.reader(connect(Version::V5, "stalled").with_receive_maximum(1), "t").await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "publisher").await;

    for id in 1..=100_u16 {
        publisher.publish_acked("t", b"x", id).await;
    }

    assert_eq!(stalled.receive().await.first_byte, 0x32);
    assert_eq!(stalled.disconnect_reason().await, 0x97);
}

async fn a_refused_append_closes_its_publisher_with_0x97_and_never_acknowledges() {
    let broker = Broker::start().await;
    broker.route_to(0, "d");
    once(|| broker.log.is_holding.store(true, Ordering::SeqCst)).await;
    let mut publisher = Client::connect(broker.address(), Version::V5, "publisher").await;
    let mut other = Client::connect(broker.address(), Version::V3_1_1, "other").await;
    publisher.publish("d", b"x", Some(1)).await;
    publisher.ping().await;

    once(|| {
        broker.log.fail_waiting(&AppendError::Refused { partition: 0, bytes: 1, reason: "too large".into() })
    })
    .await;

    assert_eq!(publisher.disconnect_reason().await, 0x97);
    assert_eq!(other.ping().await, []);
}

async fn a_client_above_the_receive_maximum_waits() {
    let broker = Broker::start_with("limits: {receiveMaximum: 2}\n").await;
    broker.route_to(0, "d");
    once(|| broker.log.is_holding.store(true, Ordering::SeqCst)).await;
    let mut v5 = Client::connect(broker.address(), Version::V5, "v5").await;
    let mut v3 = Client::connect(broker.address(), Version::V3_1_1, "v3").await;

    for id in 1..=5 {
        v5.publish("d", b"x", Some(id)).await;
        v3.publish("d", b"x", Some(id)).await;
    }
    broker.until(|broker| broker.log.waiting_count() == 4 * runs()).await;

    once(|| broker.log.is_holding.store(false, Ordering::SeqCst)).await;
    once(|| broker.log.commit_waiting(false)).await;
    for mut client in [v5, v3] {
        for id in 1..=5 {
            let puback = client.receive().await;
            assert_eq!((puback.first_byte, puback.body[1]), (0x40, id));
        }
    }
}

async fn what_needs_a_congested_log_waits_for_it_and_everything_else_goes_on() {
    let broker = Broker::start().await;
    broker.route_to(0, "d");
    let mut publisher = Client::connect(broker.address(), Version::V5, "publisher").await;
    let mut other = Client::connect(broker.address(), Version::V3_1_1, "other").await;
    other.subscribe(&[("t", QoS::AtMostOnce), ("d", QoS::AtMostOnce)]).await;
    once(|| broker.log.set_congested(true)).await;

    publisher.publish("d", b"held", Some(1)).await;
    publisher.publish("t", b"behind it", Some(2)).await;
    other.publish("t", b"free", Some(1)).await;
    let mut received = [other.receive().await, other.receive().await];
    received.sort_by_key(|packet| packet.first_byte);
    assert_eq!(received[0].message().2, b"free");
    assert_eq!(received[1].first_byte, 0x40);
    assert_eq!(other.ping().await, []);
    once(|| broker.log.set_congested(false)).await;

    assert_eq!(other.receive().await.message().2, b"held");
    assert_eq!(other.receive().await.message().2, b"behind it", "a publisher's order is kept");
    for _ in 0..2 {
        assert_eq!(publisher.receive().await.first_byte, 0x40);
    }
}

async fn many_connections_come_and_go_and_the_limit_holds() {
    let broker = Broker::start_with("limits: {connections: 150}\n").await;
    for round in 0..3 {
        let mut clients = Vec::new();
        for number in 0..150 {
            let id = format!("c-{round}-{number}");
            clients.push(broker.subscriber(Version::V3_1_1, &id, "all", QoS::AtMostOnce).await);
        }
        let mut beyond = Client::open(broker.address(), Version::V3_1_1).await;
        assert_eq!(beyond.receive_or_end().await, None, "beyond the limit");
        clients[0].publish("all", b"x", None).await;
        for client in &mut clients {
            assert_eq!(client.receive().await.message().2, b"x");
        }
        drop(clients);
        broker.until(|broker| broker.data_path.metrics.connections() == 0).await;
        broker.until(|broker| broker.running.connection_count() == 0).await;
    }
    assert_eq!(broker.data_path.router.announced_live(), []);
}

#[tokio::test]
async fn the_admin_port_tells_health_readiness_metrics_and_status() {
    let broker = Broker::start().await;
    let _client = Client::connect(broker.address(), Version::V3_1_1, "c").await;

    assert!(get(&broker, "/healthz").await.starts_with("HTTP/1.1 200"));
    assert!(get(&broker, "/readyz").await.starts_with("HTTP/1.1 200"));
    assert_eq!(metric_in(&get(&broker, "/metrics").await, "tidemill_connections "), 1);
    let status = get(&broker, "/v1/status").await;
    assert!(status.contains("\"connections\":1") && status.contains("\"ready\":true"), "{status}");
    let missing = get(&broker, "/v1/nothing").await;
    assert!(missing.starts_with("HTTP/1.1 404"), "{missing}");
    assert!(missing.contains("application/problem+json") && missing.contains("\"status\":404"), "{missing}");

    broker.data_path.router.forget_partition_routes(Partition(1));
    assert!(get(&broker, "/readyz").await.starts_with("HTTP/1.1 200"), "what was ready stays ready");
}

#[tokio::test]
async fn a_broker_that_was_not_ready_yet_names_the_routes_that_it_waits_for() {
    let broker = Broker::start().await;
    broker.data_path.router.forget_partition_routes(Partition(1));

    let waiting = get(&broker, "/readyz").await;

    assert!(waiting.starts_with("HTTP/1.1 503") && waiting.contains("routes of 1 partitions"), "{waiting}");
}

also!(in_two_tenants, "current_thread":
    a_burst_beyond_the_bound_reaches_every_client_that_takes_it,
    a_stalled_qos_1_subscriber_is_closed_and_the_publisher_goes_on,
    a_refused_append_closes_its_publisher_with_0x97_and_never_acknowledges,
    a_client_above_the_receive_maximum_waits,
    what_needs_a_congested_log_waits_for_it_and_everything_else_goes_on,
);
// These tests depend on a broker-wide counter or limit.
also!(in_one_tenant, "current_thread":
    a_stalled_qos_0_subscriber_loses_messages_and_nobody_else_does,
    many_connections_come_and_go_and_the_limit_holds,
);
