//! Retained messages, and wills among them.

use super::message;
use super::{at, clean, payload, publish, session, subscriber, until_each_counted, until_end, until_length};
use crate::client::{self, Client, will};
use crate::worlds::cluster::Cluster;
use crate::worlds::tenants::{self, also, mapped_topic, once};
use tidemill_core::message::Message;
use tidemill_core::packet::{Connect, Packet, PublishPacket, QoS, Will};
use tidemill_core::partition::Partition;
use tidemill_core::record::{Origin, Record};
use tidemill_runtime::clock::unix_ms;
use tidemill_store::{Capabilities, Log, ReadEvent, Sequence};
use tidemill_testkit::relay::LinkState;

/// What a new subscriber at this broker gets.
async fn value_at(cluster: &Cluster, node: usize) -> String {
    payload(&subscriber(cluster, node, clean(1, "new"), "t").await.receive().await)
}

/// The length of the retained log after the start. Each broker can have appended the records of the tenants.
async fn initial_length(cluster: &Cluster) -> u64 {
    let Some(tenant) = tenants::name() else { return 0 };
    // This request waits for the broker's earlier writes of these records.
    let path = format!("/v1/tenants/{tenant}/release");
    for node in cluster.nodes.iter() {
        assert_eq!(crate::http::request(node.running.admin_address(), "POST", &path).await.status, 204);
    }
    cluster.nodes[0].retained.bounds(Partition(0)).await.unwrap().end
}

async fn set(client: &mut Client, value: &str) {
    publish(client, message(value, QoS::AtLeastOnce, true)).await;
}

async fn who_subscribes_while_an_update_waits_for_the_log_gets_it_and_then_what_followed_it() {
    let cluster = Cluster::start("").await;
    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
    set(&mut publisher, "old").await;
    once(|| cluster.nodes[0].retained.hold_appends()).await;
    publisher.send(message("new", QoS::AtMostOnce, true)).await;
    publisher.send(message("end", QoS::AtMostOnce, false)).await;
    publisher.ping().await;

    let mut receiver = subscriber(&cluster, 1, clean(1, "receiver"), "t").await;
    assert_eq!(payload(&receiver.receive().await), "old");
    once(|| cluster.nodes[0].retained.release_appends()).await;

    assert_eq!(until_end(&mut receiver).await, ["new"]);
}

async fn a_broker_that_cannot_read_the_log_answers_subscribe_and_sends_no_old_value() {
    let cluster = Cluster::start("").await;
    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
    set(&mut publisher, "old").await;
    assert_eq!(value_at(&cluster, 1).await, "old");
    once(|| cluster.nodes[1].retained.make_unreadable()).await;
    set(&mut publisher, "new").await;

    let mut receiver = subscriber(&cluster, 1, clean(1, "receiver"), "t").await;
    assert_eq!(receiver.ping().await, []);
    once(|| cluster.nodes[1].retained.make_readable()).await;

    assert_eq!(payload(&receiver.receive().await), "new");
}

/// Broker 0 acknowledges "new". Broker 1 then reaches only a previous leader, which has "old" and cannot commit. Returns
/// the function that ends its outdated responses.
async fn leave_broker_1_with_a_previous_leader(cluster: &Cluster) -> impl FnOnce() + use<> {
    let log = &cluster.nodes[1].retained;
    log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    let mut publisher = at(cluster, 0, clean(0, "publisher")).await;
    set(&mut publisher, "old").await;
    let router = &cluster.nodes[1].running.data_path().router;
    router.catch_up_retained().await;
    let end = log.bounds(Partition(0)).await.unwrap().end;
    log.make_unreadable();
    set(&mut publisher, "new").await;
    cluster.nodes.iter().for_each(|node| node.retained.hold_appends());
    let reach_leader = log.hide_from(Partition(0), end);
    log.make_readable();
    reach_leader
}

#[tokio::test(flavor = "multi_thread")]
async fn a_previous_leader_cannot_hide_a_value_that_a_peer_has_acknowledged() {
    let cluster = Cluster::start("").await;
    let reach_leader = leave_broker_1_with_a_previous_leader(&cluster).await;

    let mut receiver = subscriber(&cluster, 1, clean(1, "receiver"), "t").await;
    assert_eq!(receiver.ping().await, []);
    reach_leader();

    assert_eq!(payload(&receiver.receive().await), "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_previous_leader_cannot_hide_a_value_that_a_failed_peer_has_acknowledged() {
    let cluster = Cluster::start("").await;
    let reach_leader = leave_broker_1_with_a_previous_leader(&cluster).await;
    cluster.expire(0, 2).await;

    let mut receiver = subscriber(&cluster, 1, clean(1, "receiver"), "t").await;
    assert_eq!(receiver.ping().await, []);
    reach_leader();
    cluster.nodes[1].retained.release_appends();

    assert_eq!(payload(&receiver.receive().await), "new");
}

async fn a_retained_value_is_omitted_if_the_queue_has_delivered_a_newer_one() {
    let cluster = Cluster::start("").await;
    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
    let end =
        PublishPacket { retain: true, qos: QoS::AtLeastOnce, ..client::publish("marker", b"end", Some(1)) };
    publish(&mut publisher, Packet::Publish(end)).await;
    set(&mut publisher, "old").await;
    assert_eq!(value_at(&cluster, 1).await, "old");
    cluster.nodes[1].retained.make_unreadable();
    let mut receiver = subscriber(&cluster, 1, session(2, "receiver"), "t").await;
    receiver.subscribe(&[("marker", QoS::AtLeastOnce)]).await;

    // The copy must stay behind the queue, so this update goes to the partition only.
    let newer = Message {
        retain: true,
        qos: QoS::AtLeastOnce,
        payload: "new".into(),
        ..Message::clearing(mapped_topic("t"), unix_ms())
    };
    let own = &cluster.nodes[0].running.data_path().own;
    let build = &mut |place: Sequence| {
        let origin = Origin { producer: 99, ..place.origin(own) };
        Record { origin, ..Record::outside_log(newer.clone().into()) }.encode()
    };
    let other_writer = cluster.nodes[0].log.another_broker();
    other_writer.append(Partition(2), build, Box::new(drop));
    assert_eq!(payload(&receiver.receive().await), "new");
    cluster.nodes[1].retained.make_readable();

    assert_eq!(until_end(&mut receiver).await, [""; 0]);
}

async fn a_late_append_of_a_dead_broker_replaces_the_newer_value_neither_in_memory_nor_for_compaction() {
    let cluster = Cluster::start("").await;
    let start = initial_length(&cluster).await;
    let log = &*cluster.nodes[2].retained;
    log.hold_appends();
    let mut first = at(&cluster, 2, clean(0, "first")).await;
    first.send(message("on", QoS::AtLeastOnce, true)).await;
    first.ping().await;
    cluster.expire(2, 0).await;
    until_length(log, 0, start + 2).await;
    set(&mut at(&cluster, 0, clean(0, "second")).await, "off").await;

    log.release_appends();
    // Two fences, both values, and one more.
    until_length(log, 0, start + 5).await;

    assert_eq!([value_at(&cluster, 0).await, value_at(&cluster, 1).await], ["off", "off"]);
    let Ok(ReadEvent::Records(mut records)) = log.reader(Partition(0), start + 4).next().await else {
        panic!("no record")
    };
    assert_eq!(Record::decode(records.pop().unwrap().bytes).unwrap().message.payload, "off");
}

async fn the_repeat_of_a_retained_qos_2_message_does_not_replace_a_newer_value() {
    let cluster = Cluster::start("").await;
    let start = initial_length(&cluster).await;
    cluster.nodes[2].retained.die_after_commit();
    let mut first = at(&cluster, 2, session(0, "lamp")).await;
    first.send(message("on", QoS::ExactlyOnce, true)).await;
    until_length(&*cluster.nodes[0].retained, 0, start + 1).await;
    cluster.expire(2, 0).await;
    set(&mut at(&cluster, 0, clean(0, "switch")).await, "off").await;

    publish(&mut at(&cluster, 1, session(0, "lamp")).await, message("on", QoS::ExactlyOnce, true)).await;

    assert_eq!(value_at(&cluster, 0).await, "off");
}

fn device(group: u16) -> Connect {
    let will = Will { payload: "offline".into(), retain: true, ..*will("t", 0).unwrap() };
    Connect { will: Some(Box::new(will)), ..clean(group, "device") }
}

async fn a_device_that_has_moved_away_from_a_broker_without_links_stays_online() {
    let cluster = Cluster::start("").await;
    let first = at(&cluster, 2, device(0)).await;
    once(|| cluster.nodes[2].proxy.set(LinkState::Closed)).await;

    let mut second = at(&cluster, 1, device(0)).await;
    set(&mut second, "online").await;
    drop(first);
    once(|| cluster.nodes[2].proxy.set(LinkState::HEALTHY)).await;
    once(|| crate::worlds::settle_pings((0..3).map(|node| cluster.address(node)).collect())).await;
    second.ping().await;

    assert_eq!(value_at(&cluster, 2).await, "online");
}

async fn a_will_whose_owner_dies_while_it_is_appended_comes_once_and_before_the_next_connection() {
    let cluster = Cluster::start("").await;
    let mut watcher = subscriber(&cluster, 0, clean(0, "watcher"), "t").await;
    once(|| cluster.nodes[2].retained.hold_appends()).await;
    drop(at(&cluster, 1, device(2)).await);
    until_each_counted(&cluster, 2, "tidemill_retained_stores_total").await;
    cluster.expire(2, 0).await;

    let mut second = at(&cluster, 0, Connect { clean_start: false, ..device(2) }).await;
    set(&mut second, "end").await;

    assert_eq!(until_end(&mut watcher).await, ["offline"]);
}

async fn the_will_of_a_connection_that_ends_while_its_group_has_no_owner_is_published_by_the_next() {
    let cluster = Cluster::start("").await;
    let mut watcher = subscriber(&cluster, 0, clean(0, "watcher"), "t").await;
    let mut device = at(&cluster, 1, device(2)).await;
    cluster.take(2).await;
    device.finish().await;
    assert_eq!(device.receive_or_end().await, None);

    cluster.give(2, 0).await;

    assert_eq!(payload(&watcher.receive().await), "offline");
}

async fn a_value_that_waits_for_the_log_beyond_its_connection_does_not_replace_the_will() {
    let cluster = Cluster::start("").await;
    let mut watcher = subscriber(&cluster, 0, clean(0, "watcher"), "t").await;
    let mut device = at(&cluster, 2, device(0)).await;
    once(|| cluster.nodes[2].retained.hold_appends()).await;
    device.send(message("online", QoS::AtLeastOnce, true)).await;
    device.finish().await;
    assert_eq!(payload(&watcher.receive().await), "offline");

    once(|| cluster.nodes[2].retained.release_appends()).await;

    for node in 0..3 {
        assert_eq!(value_at(&cluster, node).await, "offline");
    }
    set(&mut at(&cluster, 2, clean(0, "switch")).await, "end").await;
    assert_eq!(payload(&watcher.receive().await), "end");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_waits_for_an_abandoned_retained_message_is_not_routed() {
    let cluster = Cluster::start("").await;
    let mut watcher = subscriber(&cluster, 0, clean(0, "watcher"), "t").await;
    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
    cluster.nodes[0].retained.hold_appends();
    publisher.send(message("retained", QoS::AtLeastOnce, true)).await;
    publisher.send(Packet::Publish(client::publish("t", b"later", Some(2)))).await;
    publisher.ping().await;

    cluster.nodes[0].retained.fail_producer();
    assert_eq!(publisher.receive_or_end().await, None);

    cluster.nodes[0].retained.release_appends();
    set(&mut at(&cluster, 0, clean(0, "other")).await, "end").await;
    assert_eq!(until_end(&mut watcher).await, [""; 0]);
}

also!(in_two_tenants, "multi_thread":
    who_subscribes_while_an_update_waits_for_the_log_gets_it_and_then_what_followed_it,
    a_broker_that_cannot_read_the_log_answers_subscribe_and_sends_no_old_value,
    a_device_that_has_moved_away_from_a_broker_without_links_stays_online,
    a_will_whose_owner_dies_while_it_is_appended_comes_once_and_before_the_next_connection,
    the_will_of_a_connection_that_ends_while_its_group_has_no_owner_is_published_by_the_next,
    a_value_that_waits_for_the_log_beyond_its_connection_does_not_replace_the_will,
);
// These tests inject or count records, or fail a broker at its first commit.
also!(in_one_tenant, "multi_thread":
    a_retained_value_is_omitted_if_the_queue_has_delivered_a_newer_one,
    a_late_append_of_a_dead_broker_replaces_the_newer_value_neither_in_memory_nor_for_compaction,
    the_repeat_of_a_retained_qos_2_message_does_not_replace_a_newer_value,
);
