//! Exactly once although the broker dies: the binary with its embedded log is killed and started again.

use crate::process::Process;
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use rustix::process::Signal;
use std::net::SocketAddr;
use tidemill_core::packet::{AckKind, QoS, Version};
use tidemill_core::session::exactly_once::OWNER_IDS_FROM;
use tidemill_testkit::client::{Client, connect};
use tidemill_testkit::qos2::{BOTH, PUBREC, PUBREL, delivered, delivered_again};

async fn attach(address: SocketAddr, version: Version, client_id: &str, is_present: bool) -> Client {
    address.attach(connect(version, client_id).persistent(600), is_present).await
}

#[tokio::test]
async fn every_step_of_an_exchange_goes_on_where_it_stood_when_the_broker_was_killed() {
    for version in BOTH {
        let data = tempfile::tempdir().unwrap();
        let (broker, address) = Process::start(data.path()).await;
        let mut subscriber = attach(address, version, "subscriber", false).await;
        subscriber.subscribe(&[("t", QoS::ExactlyOnce)]).await;
        let mut publisher = attach(address, version, "publisher", false).await;
        let (first, second, third) = (OWNER_IDS_FROM, OWNER_IDS_FROM + 1, OWNER_IDS_FROM + 2);
        for (number, id) in [(1, first), (2, second), (3, third)] {
            publisher.publish_exactly_once("t", &number.to_string(), number).await;
            assert_eq!(publisher.receive_ack().await, (PUBREC, number, 0));
            assert_eq!(subscriber.receive_message().await, delivered(2, id, &number.to_string()));
        }
        // In each direction, one exchange is complete, one half complete, and one has just begun.
        publisher.pubrel(1).await;
        for id in [first, second] {
            subscriber.pubrec(id).await;
        }
        subscriber.ack(AckKind::PubComp, first).await;
        assert_eq!(subscriber.ping().await, []);

        broker.end(Signal::KILL).await;
        let (broker, address) = Process::start(data.path()).await;

        let mut subscriber = attach(address, version, "subscriber", true).await;
        let mut packets = Vec::new();
        // If the completion was not stored, PUBREL arrives again.
        while packets.last() != Some(&(PUBREL, second, 0)) {
            packets.push(subscriber.receive_ack().await);
        }
        assert!(packets.len() == 1 || packets == [(PUBREL, first, 0), (PUBREL, second, 0)], "{packets:?}");
        assert_eq!(subscriber.receive_message().await, delivered_again(2, third, "3"));
        for (_, id, _) in packets {
            subscriber.ack(AckKind::PubComp, id).await;
        }
        let mut publisher = attach(address, version, "publisher", true).await;
        publisher.repeat_exactly_once("t", "2", 2).await;
        assert_eq!(publisher.receive_ack().await, (PUBREC, 2, 0));
        for id in [2, 3] {
            publisher.pubrel(id).await;
        }
        // The packet id is free, so this is a new message.
        publisher.publish_exactly_once("t", "4", 1).await;
        assert_eq!(publisher.receive_ack().await, (PUBREC, 1, 0));
        let next = subscriber.receive_message().await;
        assert_eq!((next.dup, next.text.as_str()), (false, "4"), "nothing came twice");
        assert_eq!(subscriber.ping().await, []);
        broker.end(Signal::KILL).await;
    }
}

#[tokio::test]
async fn incomplete_exchanges_do_not_discard_a_new_message_after_a_restore() {
    let data = tempfile::tempdir().unwrap();
    let (broker, address) = Process::start(data.path()).await;
    let mut subscriber = attach(address, Version::V5, "subscriber", false).await;
    subscriber.subscribe(&[("t", QoS::ExactlyOnce)]).await;
    subscriber.leave().await;
    let mut publisher = attach(address, Version::V5, "publisher", false).await;
    for (payload, id) in [("1", 1), ("2", 2)] {
        publisher.publish_exactly_once("t", payload, id).await;
        publisher.expect_ack(PUBREC, id).await;
    }
    broker.end(Signal::KILL).await;
    // A broker cannot distinguish this start from the restore of a snapshot.
    let (broker, address) = Process::start(data.path()).await;

    // The publisher has completed exchange 1 since the backup. It retries exchange 2 without the DUP flag.
    let mut publisher = attach(address, Version::V5, "publisher", true).await;
    for (payload, id) in [("2", 2), ("new", 1), ("end", 3)] {
        publisher.complete_exactly_once("t", payload, id).await;
    }

    let mut subscriber = attach(address, Version::V5, "subscriber", true).await;
    for payload in ["1", "2", "new", "end"] {
        assert_ne!(
            subscriber.hold(payload).await,
            Some(OWNER_IDS_FROM),
            "the subscriber can still hold this ID"
        );
    }
    broker.end(Signal::KILL).await;
}
