//! SUBSCRIBE, UNSUBSCRIBE and what they deliver, over real sockets.

use crate::broker::Broker;
use crate::client::{Client, connect, options};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint, entry};
use crate::worlds::tenants::{also, mapped, mapped_topic, once, per_run, session_id};
use crate::worlds::{World, in_all_worlds};
use bytes::Bytes;
use std::sync::Arc;
use tidemill_core::attach::{Deliver, Delivery, QueueId, ReceiverId, SessionNumber};
use tidemill_core::member::OwnerEpoch;
use tidemill_core::message::Message;
use tidemill_core::packet::{Connect, QoS, SubscriptionOptions, Version};
use tidemill_core::partition::{Partition, QueueKind};

async fn every_filter_has_a_reason_code_of_its_own() {
    let broker = World::start_with("limits: {subscriptions: 5}\n").await;
    let deep = "a/".repeat(128);
    let filters = [
        ("a", QoS::AtMostOnce),
        ("b/#", QoS::AtLeastOnce),
        ("c", QoS::ExactlyOnce),
        ("$share/g/d", QoS::AtLeastOnce),
        (&deep, QoS::AtMostOnce),
        ("a", QoS::AtLeastOnce),
        ("e", QoS::AtMostOnce),
        ("f", QoS::AtMostOnce),
    ];

    let mut v5 = Client::connect(broker.address(), Version::V5, "v5").await;
    assert_eq!(v5.subscribe(&filters).await.body, [0, 1, 0, 0, 1, 2, 1, 0x8F, 1, 0, 0x97]);
    let mut v3 = Client::connect(broker.address(), Version::V3_1_1, "v3").await;
    assert_eq!(v3.subscribe(&filters).await.body, [0, 1, 0, 1, 2, 1, 0x80, 1, 0, 0x80]);

    let unsuback = v5.unsubscribe(&["a", "nothing", "$share/h/d", "a"]).await;
    assert_eq!(unsuback.body, [0, 1, 0, 0, 0x11, 0x11, 0x11]);
    assert_eq!(v5.subscribe(&[("f", QoS::AtMostOnce)]).await.body, [0, 1, 0, 0], "there is room again");
}

async fn overlapping_subscriptions_bring_one_copy_at_the_highest_qos_with_all_identifiers() {
    let broker = World::start().await;
    let mut client = Client::connect(broker.address(), Version::V5, "c").await;
    client.subscribe_with(vec![entry("a/#", options(QoS::AtMostOnce))], Some(7)).await;
    client.subscribe_with(vec![entry("a/+", options(QoS::AtLeastOnce))], Some(3)).await;
    client.subscribe_with(vec![entry("a/b", options(QoS::AtMostOnce))], Some(9)).await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;

    publisher.publish("a/b", b"x", Some(1)).await;

    let received = client.receive().await;
    assert_eq!(received.first_byte, 0x32);
    assert_eq!(received.body, [0, 3, b'a', b'/', b'b', 0, 1, 6, 0x0B, 3, 0x0B, 7, 0x0B, 9, b'x']);
    client.puback(1).await;
    assert_eq!(client.ping().await, [], "one copy only");
}

async fn no_local_keeps_a_clients_own_messages_from_it() {
    let broker = World::start().await;
    let mut client = Client::connect(broker.address(), Version::V5, "c").await;
    let no_local = SubscriptionOptions { no_local: true, ..options(QoS::AtMostOnce) };
    client.subscribe_with(vec![entry("t", no_local)], None).await;
    let mut other = Client::connect(broker.address(), Version::V3_1_1, "o").await;

    client.publish("t", b"own", None).await;
    assert_eq!(client.ping().await, []);
    other.publish("t", b"other", None).await;

    assert!(client.receive().await.body.ends_with(b"other"));
}

async fn wildcards_at_the_first_level_do_not_match_dollar_topics_and_sys_is_not_writable() {
    let broker = World::start().await;
    let mut client = Client::connect(broker.address(), Version::V5, "c").await;
    client.subscribe(&[("#", QoS::AtMostOnce), ("+/x", QoS::AtMostOnce), ("$own/#", QoS::AtMostOnce)]).await;

    client.publish("$own/x", b"1", None).await;
    client.publish("$other/x", b"2", None).await;
    assert!(client.receive().await.body.ends_with(b"1"));
    assert_eq!(client.ping().await, []);

    client.publish("$SYS/x", b"3", Some(5)).await;
    let puback = client.receive().await;
    assert_eq!((puback.first_byte, &puback.body[..3]), (0x40, &[0, 5, 0x90][..]));
    client.subscribe(&[("$SYS/x", QoS::AtMostOnce)]).await;
    client.publish("$SYS/x", b"4", None).await;
    assert_eq!(client.ping().await, []);
}

async fn after_unsubscribe_nothing_comes_and_the_route_is_withdrawn() {
    let broker = Broker::start().await;
    let mut client = Client::connect(broker.address(), Version::V3_1_1, "c").await;
    client.subscribe(&[("a/+", QoS::AtMostOnce), ("a/b", QoS::AtMostOnce)]).await;
    client.publish("a/b", b"1", None).await;
    assert_eq!(client.ping().await.len(), 1);

    client.unsubscribe(&["a/+", "a/b"]).await;
    client.publish("a/b", b"2", None).await;

    assert_eq!(client.ping().await, []);
    assert_eq!(once(|| broker.data_path.router.announced_live()).await, []);
}

async fn the_clients_receive_maximum_bounds_what_is_in_flight() {
    let broker = World::start().await;
    let mut subscriber = broker.reader(connect(Version::V5, "s").with_receive_maximum(2), "t").await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;

    for number in 1..=4_u8 {
        publisher.publish_acked("t", &[number], u16::from(number)).await;
    }
    let received = subscriber.ping().await;
    assert_eq!(received.len(), 2);
    subscriber.puback(2).await;
    let third = subscriber.receive().await;
    assert_eq!(third.body, [0, 1, b't', 0, 3, 0, 3]);
    subscriber.puback(1).await;
    subscriber.puback(3).await;
    assert_eq!(subscriber.receive().await.body.last(), Some(&4));
}

fn delivery(offset: u64, redelivery: bool) -> Delivery {
    let payload = Bytes::from(format!("{offset}"));
    let message = Message::new(mapped_topic("q"), payload, QoS::AtLeastOnce, "p".into(), 0);
    let identifiers = Vec::new();
    Delivery {
        offset,
        qos: QoS::AtLeastOnce,
        retain: false,
        redelivery,
        identifiers,
        packet_id: None,
        message: Arc::new(message),
    }
}

async fn a_persistent_session_gets_its_queue_once_reports_what_is_done_and_takes_only_qos_0_live() {
    let broker = Broker::start().await;
    let mut client = broker.enter(connect(Version::V3_1_1, "session").persistent(600)).await;
    let suback = client.subscribe(&[("q", QoS::AtLeastOnce), ("z", QoS::AtMostOnce)]).await;
    assert_eq!(suback.body, [0, 1, 1, 0]);
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;
    publisher.publish_acked("q", b"by the queue only", 1).await;
    publisher.publish("q", b"live", None).await;
    assert_eq!(client.receive().await.message(), ("q".into(), None, b"live".to_vec()));

    let id = session_id("session");
    let connection = broker.owner.connection_of("session").unwrap();
    let deliver = |deliveries| Deliver {
        others: Vec::new(),
        queue: QueueId {
            kind: QueueKind::Session,
            name: id.as_str().into(),
            number: SessionNumber::new(OwnerEpoch(1), connection.counter),
        },
        partition: Partition(0),
        receiver: ReceiverId { client_id: id.as_str().into(), connection },
        deliveries,
    };
    let registry = &broker.data_path.registry;
    registry.deliver(deliver(vec![delivery(10, true), delivery(12, false)]));
    registry.deliver(deliver(vec![delivery(10, true)]));

    let first = client.receive().await;
    assert_eq!((first.first_byte, first.message().2), (0x32, b"10".to_vec()), "a new packet id, so no DUP");
    let second = client.receive().await;
    assert_eq!((second.first_byte, second.message().2), (0x32, b"12".to_vec()));
    client.puback(second.message().1.unwrap()).await;
    assert_eq!(client.ping().await, [], "what is in flight is not sent again");
    assert_eq!(broker.owner.acked_offsets(), [12]);

    let partition = broker.data_path.partitioning.partition_of(QueueKind::Session, &id);
    let group = broker.data_path.partitioning.group_of(partition);
    let attachments = registry.attachments(group);
    let attachment = attachments.iter().find(|attachment| attachment.request.client_id == id).unwrap();
    assert_eq!((&attachment.in_flight[..], &attachment.done[..]), (&[10][..], &[12][..]));
    registry.deliver(deliver(vec![delivery(12, true)]));
    assert_eq!(client.ping().await, [], "what is done is not sent again");
    assert_eq!(broker.owner.acked_offsets(), [12, 12], "but reported again");
}

async fn of_several_entries_with_one_filter_the_last_counts_and_each_has_its_reason() {
    let too_deep = "a/".repeat(128);
    for is_persistent in [false, true] {
        let broker = Broker::start().await;
        let request = Connect { clean_start: !is_persistent, ..connect(Version::V3_1_1, "c") };
        let mut client = broker.enter(request).await;

        let suback = client
            .subscribe(&[
                ("a", QoS::AtLeastOnce),
                ("b", QoS::AtMostOnce),
                ("a", QoS::AtMostOnce),
                (&too_deep, QoS::AtMostOnce),
                ("b", QoS::AtLeastOnce),
            ])
            .await;

        assert_eq!(suback.body[2..], [1, 0, 0, 0x80, 1]);
        assert_eq!(per_run(|| broker.data_path.router.announced_live().len()).await, 2);
        if is_persistent {
            assert_eq!(broker.owner.filters_of("c"), ["a", "b"].map(mapped));
        }
        client.publish("a", b"m", None).await;
        assert_eq!(client.receive().await.message(), ("a".into(), None, b"m".to_vec()));
    }
}

in_all_worlds!(
    every_filter_has_a_reason_code_of_its_own,
    overlapping_subscriptions_bring_one_copy_at_the_highest_qos_with_all_identifiers,
    no_local_keeps_a_clients_own_messages_from_it,
    wildcards_at_the_first_level_do_not_match_dollar_topics_and_sys_is_not_writable,
    the_clients_receive_maximum_bounds_what_is_in_flight,
);

async fn a_subscription_change_without_an_owner_closes_the_connection() {
    let subscribe = &b"\x82\x07\0\x01\0\0\x01t\x01"[..];
    let (join, unsubscribe) = (b"\x82\x10\0\x01\0\0\x0a$share/g/t\x01", b"\xa2\x06\0\x01\0\0\x01t");
    for packet in [subscribe, join, unsubscribe] {
        let broker = crate::broker::Broker::start().await;
        let mut persistent = crate::client::connect(Version::V5, "c");
        persistent.session_expiry_secs = Some(60);
        let (mut client, _) = Client::connect_with(broker.address(), persistent).await;
        once(|| *broker.owner.refusal.lock() = Some(tidemill_core::attach::OwnerError::Unavailable)).await;

        client.send_raw(packet).await;

        assert_eq!(client.disconnect_reason().await, 0x80, "{packet:?}");
    }
}

#[tokio::test]
async fn a_disconnect_that_waits_behind_a_failed_subscription_change_discards_the_will() {
    let broker = crate::broker::Broker::start().await;
    let mut persistent = crate::client::connect(Version::V5, "c").with_will("will", 0);
    persistent.session_expiry_secs = Some(60);
    let (mut client, _) = Client::connect_with(broker.address(), persistent).await;
    *broker.owner.refusal.lock() = Some(tidemill_core::attach::OwnerError::Unavailable);

    let (subscribe, publish) = (&b"\x82\x07\0\x01\0\0\x01t\x01"[..], b"\x30\x04\0\x01t\0");
    client.send_raw(&[subscribe, publish, b"\xe0\0"].concat()).await;

    assert_eq!(client.disconnect_reason().await, 0x80);
    assert_eq!(broker.owner.wills(), [tidemill_core::attach::WillOutcome::Over]);
}

also!(in_two_tenants, "current_thread":
    after_unsubscribe_nothing_comes_and_the_route_is_withdrawn,
    of_several_entries_with_one_filter_the_last_counts_and_each_has_its_reason,
    a_subscription_change_without_an_owner_closes_the_connection,
);
// This test injects deliveries and checks all acknowledged offsets.
also!(in_one_tenant, "current_thread":
    a_persistent_session_gets_its_queue_once_reports_what_is_done_and_takes_only_qos_0_live,
);
