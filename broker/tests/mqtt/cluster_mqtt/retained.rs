//! Retained messages, and wills among them.

use super::message;
use super::{at, clean, payload, publish, session, subscriber, until_counted, until_end, until_length};
use crate::client::{self, Client, will};
use crate::worlds::cluster::Cluster;
use tidemill_core::message::Message;
use tidemill_core::packet::{Connect, Packet, PublishPacket, QoS, Will};
use tidemill_core::partition::Partition;
use tidemill_core::record::{Origin, Record};
use tidemill_core::topic::TopicName;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::{Log, ReadEvent, Sequence};
use tidemill_testkit::network::Wire;

/// What a new subscriber at this broker gets.
async fn value_at(cluster: &Cluster, node: usize) -> String {
    payload(&subscriber(cluster, node, clean(1, "new"), "t").await.receive().await)
}

async fn set(client: &mut Client, value: &str) {
    publish(client, message(value, QoS::AtLeastOnce, true)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_subscribes_while_an_update_waits_for_the_log_gets_it_and_then_what_followed_it() {
    let cluster = Cluster::start("").await;
    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
    set(&mut publisher, "old").await;
    cluster.nodes[0].retained.hold_appends();
    publisher.send(message("new", QoS::AtMostOnce, true)).await;
    publisher.send(message("end", QoS::AtMostOnce, false)).await;
    publisher.ping().await;

    let mut receiver = subscriber(&cluster, 1, clean(1, "receiver"), "t").await;
    assert_eq!(payload(&receiver.receive().await), "old");
    cluster.nodes[0].retained.release_appends();

    assert_eq!(until_end(&mut receiver).await, ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_cannot_read_the_log_answers_subscribe_and_sends_no_old_value() {
    let cluster = Cluster::start("").await;
    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
    set(&mut publisher, "old").await;
    assert_eq!(value_at(&cluster, 1).await, "old");
    cluster.nodes[1].retained.make_unreadable();
    set(&mut publisher, "new").await;

    let mut receiver = subscriber(&cluster, 1, clean(1, "receiver"), "t").await;
    assert_eq!(receiver.ping().await, []);
    cluster.nodes[1].retained.make_readable();

    assert_eq!(payload(&receiver.receive().await), "new");
}

#[tokio::test(flavor = "multi_thread")]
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
        ..Message::clearing(TopicName::parse("t").unwrap(), unix_ms())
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

#[tokio::test(flavor = "multi_thread")]
async fn a_late_append_of_a_dead_broker_replaces_the_newer_value_neither_in_memory_nor_for_compaction() {
    let cluster = Cluster::start("").await;
    let log = &*cluster.nodes[2].retained;
    log.hold_appends();
    let mut first = at(&cluster, 2, clean(0, "first")).await;
    first.send(message("on", QoS::AtLeastOnce, true)).await;
    first.ping().await;
    cluster.expire(2, 0).await;
    until_length(log, 0, 2).await;
    set(&mut at(&cluster, 0, clean(0, "second")).await, "off").await;

    log.release_appends();
    // Two fences, both values, and one more.
    until_length(log, 0, 5).await;

    assert_eq!([value_at(&cluster, 0).await, value_at(&cluster, 1).await], ["off", "off"]);
    let Ok(ReadEvent::Records(mut records)) = log.reader(Partition(0), 4).next().await else {
        panic!("no record")
    };
    assert_eq!(Record::decode(records.pop().unwrap().bytes).unwrap().message.payload, "off");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_repeat_of_a_retained_qos_2_message_does_not_replace_a_newer_value() {
    let cluster = Cluster::start("").await;
    cluster.nodes[2].retained.die_after_commit();
    let mut first = at(&cluster, 2, session(0, "lamp")).await;
    first.send(message("on", QoS::ExactlyOnce, true)).await;
    until_length(&*cluster.nodes[0].retained, 0, 1).await;
    cluster.expire(2, 0).await;
    set(&mut at(&cluster, 0, clean(0, "switch")).await, "off").await;

    publish(&mut at(&cluster, 1, session(0, "lamp")).await, message("on", QoS::ExactlyOnce, true)).await;

    assert_eq!(value_at(&cluster, 0).await, "off");
}

fn device(group: u16) -> Connect {
    let will = Will { payload: "offline".into(), retain: true, ..*will("t", 0).unwrap() };
    Connect { will: Some(Box::new(will)), ..clean(group, "device") }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_that_has_moved_away_from_a_broker_without_links_stays_online() {
    let cluster = Cluster::start("").await;
    let first = at(&cluster, 2, device(0)).await;
    cluster.nodes[2].proxy.set(Wire::Cut);

    let mut second = at(&cluster, 1, device(0)).await;
    set(&mut second, "online").await;
    drop(first);
    cluster.nodes[2].proxy.set(Wire::Open);
    crate::worlds::settle_pings((0..3).map(|node| cluster.address(node)).collect());
    second.ping().await;

    assert_eq!(value_at(&cluster, 2).await, "online");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_will_whose_owner_dies_while_it_is_appended_comes_once_and_before_the_next_connection() {
    let cluster = Cluster::start("").await;
    let mut watcher = subscriber(&cluster, 0, clean(0, "watcher"), "t").await;
    cluster.nodes[2].retained.hold_appends();
    drop(at(&cluster, 1, device(2)).await);
    until_counted(&cluster, 2, "tidemill_retained_stores_total").await;
    cluster.expire(2, 0).await;

    let mut second = at(&cluster, 0, Connect { clean_start: false, ..device(2) }).await;
    set(&mut second, "end").await;

    assert_eq!(until_end(&mut watcher).await, ["offline"]);
}

#[tokio::test(flavor = "multi_thread")]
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

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_waits_for_the_log_beyond_its_connection_does_not_replace_the_will() {
    let cluster = Cluster::start("").await;
    let mut watcher = subscriber(&cluster, 0, clean(0, "watcher"), "t").await;
    let mut device = at(&cluster, 2, device(0)).await;
    cluster.nodes[2].retained.hold_appends();
    device.send(message("online", QoS::AtLeastOnce, true)).await;
    device.finish().await;
    assert_eq!(payload(&watcher.receive().await), "offline");

    cluster.nodes[2].retained.release_appends();

    for node in 0..3 {
        assert_eq!(value_at(&cluster, node).await, "offline");
    }
    set(&mut at(&cluster, 2, clean(0, "switch")).await, "end").await;
    assert_eq!(payload(&watcher.receive().await), "end");
}
