//! QoS 2 in both directions.

use super::message;
use super::{at, clean, payload, publish, session, subscriber, until_each_counted, until_end, until_length};
use crate::worlds::cluster::Cluster;
use crate::worlds::tenants::{also, once};
use tidemill_core::packet::{AckKind, Connect, QoS, Version};
use tidemill_testkit::qos2::{PUBREC, PUBREL};

#[derive(Clone, Copy, PartialEq)]
enum FirstHost {
    LivesAndAppendsLate,
    DiesAndAppendsLate,
    DiesAfterItsAppend,
}

/// The publisher, whose session is in `group`, gets no PUBREC from broker 2 and repeats at broker 1.
async fn repeated_elsewhere(first_host: FirstHost, group: u16) {
    let cluster = Cluster::start("").await;
    let mut receivers = Vec::new();
    for (node, connect) in [(0, clean(0, "live")), (1, clean(1, "live")), (0, session(1, "queued"))] {
        receivers.push(subscriber(&cluster, node, connect, "t").await);
    }
    drop(subscriber(&cluster, 0, session(0, "away"), "t").await);
    let log = &cluster.nodes[2].log;
    if first_host == FirstHost::DiesAfterItsAppend {
        log.die_after_commit()
    } else {
        log.hold_appends()
    }
    let mut first = at(&cluster, 2, session(group, "publisher")).await;
    first.send(message("once", QoS::ExactlyOnce, false)).await;
    until_each_counted(&cluster, 2, "tidemill_log_appends_total").await;
    if first_host != FirstHost::LivesAndAppendsLate {
        cluster.expire(2, 0).await;
    }

    let mut second = at(&cluster, 1, session(group, "publisher")).await;
    publish(&mut second, message("once", QoS::ExactlyOnce, false)).await;
    log.release_appends();
    // The first attempt, the fence, and the second attempt if the first was late.
    let records = if first_host == FirstHost::DiesAfterItsAppend { 2 } else { 3 };
    until_length(&**log, 0, records).await;
    until_length(&**log, 1, records).await;
    publish(&mut second, message("end", QoS::ExactlyOnce, false)).await;

    // Its next owner reads the log itself, and must know the fence.
    cluster.give(0, 1).await;
    receivers.push(at(&cluster, 0, session(0, "away")).await);
    for receiver in &mut receivers {
        assert_eq!(until_end(receiver).await, ["once"]);
    }
}

async fn a_repeat_at_another_broker_comes_once_although_the_log_is_slow_and_nobody_dies() {
    repeated_elsewhere(FirstHost::LivesAndAppendsLate, 0).await;
}

async fn a_repeat_comes_once_whether_the_dead_host_has_appended_or_does_so_later_and_whoever_was_the_owner() {
    for first_host in [FirstHost::DiesAfterItsAppend, FirstHost::DiesAndAppendsLate] {
        repeated_elsewhere(first_host, 0).await;
        repeated_elsewhere(first_host, 2).await;
    }
}

async fn a_publish_goes_on_while_the_group_of_its_publisher_moves_twice() {
    let cluster = Cluster::start("").await;
    let mut receiver = subscriber(&cluster, 1, session(1, "queued"), "t").await;
    let mut publisher = at(&cluster, 2, session(0, "publisher")).await;
    once(|| cluster.nodes[2].log.hold_appends()).await;
    publisher.send(message("once", QoS::ExactlyOnce, false)).await;
    until_each_counted(&cluster, 2, "tidemill_log_appends_total").await;

    cluster.give(0, 1).await;
    once(|| cluster.nodes[2].log.release_appends()).await;
    assert_eq!(publisher.receive().await.first_byte, 0x50);
    cluster.take(0).await;
    publisher.ack(AckKind::PubRel, 1).await;
    cluster.give(0, 0).await;

    assert_eq!(publisher.receive().await.first_byte, 0x70);
    publish(&mut publisher, message("end", QoS::ExactlyOnce, false)).await;
    assert_eq!(until_end(&mut receiver).await, ["once"]);
}

async fn a_pubrec_and_a_pubcomp_that_no_owner_has_heard_reach_the_next_one() {
    let cluster = Cluster::start("").await;
    let mut receiver = subscriber(&cluster, 2, session(0, "queued"), "t").await;
    let mut publisher = at(&cluster, 1, clean(1, "publisher")).await;
    publish(&mut publisher, message("once", QoS::ExactlyOnce, false)).await;
    let id = receiver.receive().await.message().1.unwrap();

    cluster.take(0).await;
    receiver.ack(AckKind::PubRec, id).await;
    assert_eq!(receiver.ping().await, []);
    cluster.give(0, 1).await;
    assert_eq!(receiver.receive().await.first_byte, 0x62);
    cluster.take(0).await;
    receiver.ack(AckKind::PubComp, id).await;
    assert_eq!(receiver.ping().await, []);
    cluster.give(0, 0).await;

    publish(&mut publisher, message("end", QoS::ExactlyOnce, false)).await;
    assert_eq!(payload(&receiver.receive().await), "end");
    let mut resumed = at(&cluster, 1, session(0, "queued")).await;
    assert_eq!(payload(&resumed.receive().await), "end", "no PUBREL comes first");
}

async fn the_retry_of_a_delivered_publish_is_acknowledged_with_success() {
    let cluster = Cluster::start("").await;
    let mut receiver = subscriber(&cluster, 0, session(0, "queued"), "t").await;
    let publisher =
        || Connect { version: Version::V5, session_expiry_secs: Some(60), ..session(0, "publisher") };
    let mut first = at(&cluster, 2, publisher()).await;
    cluster.nodes[2].log.die_after_commit();
    first.publish_exactly_once("t", "once", 1).await;
    receiver.hold("once").await;
    receiver.vanish().await;
    cluster.expire(2, 0).await;

    let mut second = at(&cluster, 1, publisher()).await;
    second.repeat_exactly_once("t", "once", 1).await;

    assert_eq!(second.receive_ack().await, (PUBREC, 1, 0));
}

async fn the_packet_id_of_a_retained_message_is_released_after_its_host_fails() {
    // In group 2, the owner fails with the host.
    for group in [0, 2] {
        let cluster = Cluster::start("").await;
        let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
        publish(&mut publisher, message("value", QoS::ExactlyOnce, true)).await;
        let mut first = subscriber(&cluster, 2, session(group, "reader"), "t").await;
        let packet_id = first.receive().await.message().1.unwrap();

        cluster.expire(2, 0).await;

        let mut second = at(&cluster, 1, session(group, "reader")).await;
        assert_eq!(second.receive_ack().await, (PUBREL, packet_id, 0));
        second.ack(AckKind::PubComp, packet_id).await;
        assert_eq!(second.ping_once().await, []);
        let mut third = at(&cluster, 0, session(group, "reader")).await;
        assert_eq!(third.ping_once().await, [], "the ID is deleted");
    }
}

async fn a_retained_message_without_pubrec_is_sent_again_after_a_handover_and_a_reconnect() {
    let cluster = Cluster::start("").await;
    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
    publish(&mut publisher, message("value", QoS::ExactlyOnce, true)).await;
    let mut first = subscriber(&cluster, 2, session(0, "reader"), "t").await;
    let sent = first.receive().await.message();

    cluster.take(0).await;
    cluster.give(0, 1).await;

    publish(&mut publisher, message("end", QoS::AtLeastOnce, false)).await;
    let next = first.receive().await;
    assert_eq!(next.first_byte, 0x32, "no PUBREL precedes the PUBREC");
    let mut second = at(&cluster, 1, session(0, "reader")).await;
    let again = second.receive().await;
    assert_eq!((again.first_byte, again.message()), (0x3D, sent));
}

also!(in_two_tenants, "multi_thread":
    a_publish_goes_on_while_the_group_of_its_publisher_moves_twice,
    a_pubrec_and_a_pubcomp_that_no_owner_has_heard_reach_the_next_one,
    the_packet_id_of_a_retained_message_is_released_after_its_host_fails,
    a_retained_message_without_pubrec_is_sent_again_after_a_handover_and_a_reconnect,
);
// These tests count the records of a partition, or fail a broker at its first commit.
also!(in_one_tenant, "multi_thread":
    a_repeat_at_another_broker_comes_once_although_the_log_is_slow_and_nobody_dies,
    a_repeat_comes_once_whether_the_dead_host_has_appended_or_does_so_later_and_whoever_was_the_owner,
    the_retry_of_a_delivered_publish_is_acknowledged_with_success,
);
