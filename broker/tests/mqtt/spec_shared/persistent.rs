//! Members with persistent sessions remain members while they are away.

use super::world::{
    VERSIONS, dropped, lose, member, member_with, narrow, number, numbers, publish, publish_at_2, session,
    take, take_all,
};
use crate::client::{Client, connect};
use crate::steps::{ClientSteps, Endpoint, entry};
use crate::worlds::tenants::also;
use crate::worlds::{World, in_all_worlds};
use tidemill_core::packet::{AckKind, QoS, Version};
use tidemill_core::session::outbound::UNSTORED_IDS_FROM;

async fn a_persistent_member_gets_messages_like_any_other() {
    for version in VERSIONS {
        let broker = World::start().await;
        let mut one = member_with(&broker, session(version, "one"), "$share/g/t", QoS::AtLeastOnce).await;
        let mut two = member(&broker, version, "two", "$share/g/t").await;
        let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;

        publish(&mut publisher, "t", 0..4).await;

        assert_eq!(take_all(&mut one, 2).await, [0, 2]);
        assert_eq!(take_all(&mut two, 2).await, [1, 3]);
        one.ping().await;
    }
}

async fn while_all_are_away_messages_above_qos_0_wait_for_the_first_that_connects() {
    for version in VERSIONS {
        let broker = World::start().await;
        let one = member_with(&broker, session(version, "one"), "$share/g/t", QoS::AtLeastOnce).await;
        lose(&broker, one, "one").await;
        let mut publisher = Client::connect(broker.address(), Version::V5, "p").await;
        publish(&mut publisher, "t", 0..3).await;
        publisher.publish("t", &[9], None).await;
        publisher.ping().await;

        let (mut one, connack) = Client::connect_with(broker.address(), session(version, "one")).await;

        assert_eq!(connack.body[0], 1, "session present");
        assert_eq!(take_all(&mut one, 3).await, [0, 1, 2]);
        publish(&mut publisher, "t", [3]).await;
        assert_eq!(take(&mut one).await, 3, "it is a member again without subscribing");
        assert!(numbers(&mut one).await.is_empty());
    }
}

async fn a_new_member_takes_what_waits_for_those_that_are_away() {
    let broker = World::start().await;
    let one = member_with(&broker, session(Version::V5, "one"), "$share/g/t", QoS::AtLeastOnce).await;
    lose(&broker, one, "one").await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;
    publish(&mut publisher, "t", 0..3).await;

    let mut new = member(&broker, Version::V3_1_1, "new", "$share/g/t").await;

    assert_eq!(take_all(&mut new, 3).await, [0, 1, 2]);
    let (mut one, _) = Client::connect_with(broker.address(), session(Version::V5, "one")).await;
    assert!(numbers(&mut one).await.is_empty());
}

async fn what_the_last_member_had_not_acknowledged_waits_if_its_session_stays() {
    for version in VERSIONS {
        let broker = World::start().await;
        let mut last = member_with(&broker, session(version, "last"), "$share/g/t", QoS::AtLeastOnce).await;
        let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;
        publish(&mut publisher, "t", 0..3).await;
        assert_eq!(take(&mut last).await, 0);
        assert_eq!(numbers(&mut last).await, [1, 2]);
        lose(&broker, last, "last").await;
        publish(&mut publisher, "t", [3]).await;

        let (mut last, _) = Client::connect_with(broker.address(), session(version, "last")).await;

        assert_eq!(take_all(&mut last, 3).await, [1, 2, 3]);
        assert!(numbers(&mut last).await.is_empty());
        assert_eq!(dropped(&broker, "no_shared_member").await, 0);
    }
}

async fn an_unacknowledged_message_goes_to_a_connected_member_not_back_to_the_persistent_one() {
    for version in VERSIONS {
        let broker = World::start().await;
        let mut away = member_with(&broker, session(version, "away"), "$share/g/t", QoS::AtLeastOnce).await;
        let mut there = member(&broker, version, "there", "$share/g/t").await;
        let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;
        publish(&mut publisher, "t", 0..2).await;
        assert_eq!(numbers(&mut away).await, [0]);
        assert_eq!(take(&mut there).await, 1);

        lose(&broker, away, "away").await;

        assert_eq!(take(&mut there).await, 0);
        let (mut away, _) = Client::connect_with(broker.address(), session(version, "away")).await;
        assert!(numbers(&mut away).await.is_empty());
    }
}

async fn what_waits_for_absent_members_is_bounded_and_the_oldest_give_way() {
    let broker = World::start_with("sessions: {queue: {messages: 3}}\n").await;
    member_with(&broker, session(Version::V5, "one"), "$share/g/t", QoS::AtLeastOnce)
        .await
        .disconnect()
        .await;
    broker.until_gone("one").await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;

    publish(&mut publisher, "t", 0..5).await;

    publisher.ping().await;
    let (mut one, _) = Client::connect_with(broker.address(), session(Version::V5, "one")).await;
    assert_eq!(take_all(&mut one, 3).await, [2, 3, 4]);
}

/// One broker only: in a cluster each group keeps its messages for 30 s.
async fn an_absent_member_at_qos_0_lets_nothing_wait() {
    let broker = World::start().await;
    let one = member_with(&broker, session(Version::V5, "one"), "$share/g/t", QoS::AtMostOnce).await;
    lose(&broker, one, "one").await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;
    publish(&mut publisher, "t", 0..3).await;

    let (mut one, _) = Client::connect_with(broker.address(), session(Version::V5, "one")).await;

    assert!(numbers(&mut one).await.is_empty());
    publisher.publish("t", &[3], None).await;
    assert_eq!(number(&one.receive().await), 3);
}

async fn a_takeover_takes_the_place_of_the_former_connection() {
    for version in VERSIONS {
        let broker = World::start().await;
        let mut former = member_with(&broker, session(version, "one"), "$share/g/t", QoS::AtLeastOnce).await;
        let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;
        publish(&mut publisher, "t", 0..2).await;
        assert_eq!(numbers(&mut former).await, [0, 1]);

        let (mut one, _) = Client::connect_with(broker.address(), session(version, "one")).await;

        assert_eq!(take_all(&mut one, 2).await, [0, 1]);
        publish(&mut publisher, "t", 2..4).await;
        assert_eq!(take_all(&mut one, 2).await, [2, 3]);
        assert!(numbers(&mut one).await.is_empty());
    }
}

async fn a_persistent_member_and_its_plain_subscription_do_not_disturb_each_other() {
    let broker = World::start().await;
    let (mut one, _) = Client::connect_with(broker.address(), session(Version::V5, "one")).await;
    let at_1 = crate::client::options(QoS::AtLeastOnce);
    one.subscribe_with(vec![entry("$share/g/t", at_1), entry("t", at_1)], None).await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;

    publish(&mut publisher, "t", [1]).await;

    assert_eq!(take_all(&mut one, 2).await, [1, 1]);
    assert!(numbers(&mut one).await.is_empty());
    one.unsubscribe(&["$share/g/t"]).await;
    publisher.publish("t", &[2], None).await;
    publisher.ping().await;
    publish(&mut publisher, "t", [3]).await;
    assert_eq!(numbers(&mut one).await, [2, 3], "the plain one is left");
}

// Section 4.8.2 and MQTT-4.4.0-1: the member completes what it has begun, under the packet ids that it knows.
/// One broker only: a cluster grants groups QoS 1 at most.
async fn qos_2_that_was_sent_stays_with_the_persistent_session_and_what_was_not_goes_to_another() {
    for version in VERSIONS {
        let broker = World::start_with("limits: {inFlight: 2}\n").await;
        let away = narrow(session(version, "away"), 2);
        let mut away = member_with(&broker, away, "$share/g/t", QoS::ExactlyOnce).await;
        let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;
        publish_at_2(&mut publisher, "t", 0..4).await;
        assert_eq!([number(&away.receive().await), number(&away.receive().await)], [0, 1]);
        assert_eq!(away.ping().await, [], "two are sent, two wait");
        let (first, second) = (UNSTORED_IDS_FROM, UNSTORED_IDS_FROM + 1);
        away.ack(AckKind::PubRec, first).await;
        assert_eq!(away.receive().await.first_byte, 0x62, "PUBREL");
        let mut heir = member_with(&broker, connect(version, "heir"), "$share/g/t", QoS::ExactlyOnce).await;

        lose(&broker, away, "away").await;

        assert_eq!(numbers(&mut heir).await, [2, 3]);
        let (mut away, _) = Client::connect_with(broker.address(), session(version, "away")).await;
        let again = [away.receive().await, away.receive().await];
        assert_eq!(again.iter().map(|one| one.first_byte).collect::<Vec<_>>(), [0x62, 0x3C], "PUBREL, DUP");
        assert_eq!(
            (&again[0].body[..2], again[1].message().1, number(&again[1])),
            (&first.to_be_bytes()[..], Some(second), 1)
        );
        away.ack(AckKind::PubComp, first).await;
        away.ack(AckKind::PubRec, second).await;
        away.ack(AckKind::PubComp, second).await;
        assert_eq!(away.ping().await.len(), 1, "PUBREL of the second");
        assert_eq!(dropped(&broker, "shared_member_lost").await, 0);
    }
}

async fn what_a_declared_group_has_no_room_for_becomes_a_dead_letter() {
    let yaml = "sessions: {queue: {messages: 2, policy: deadLetter}}\nsharedSubscriptions: {groups: [{name: g, strategy: sticky}]}\n";
    let broker = World::start_with(yaml).await;
    let mut undertaker = member(&broker, Version::V3_1_1, "undertaker", "$dead/#").await;
    member(&broker, Version::V5, "one", "$share/g/t").await.disconnect().await;
    broker.until_gone("one").await;

    publish(&mut Client::connect(broker.address(), Version::V3_1_1, "p").await, "t", 0..3).await;

    let (topic, _, payload) = undertaker.receive().await.message();
    assert_eq!((topic.as_str(), payload), ("$dead/$share%2Fg%2Ft", vec![0]));
    assert_eq!(take_all(&mut member(&broker, Version::V5, "two", "$share/g/t").await, 2).await, [1, 2]);
}

/// One broker only: a cluster grants no QoS 2.
async fn a_member_at_qos_2_gets_no_second_copy_from_the_queue() {
    let broker = World::start().await;
    let mut one = member_with(&broker, session(Version::V5, "one"), "$share/g/t", QoS::ExactlyOnce).await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;

    publish_at_2(&mut publisher, "t", [0]).await;
    publish(&mut publisher, "t", [1]).await;

    assert_eq!(one.receive().await.first_byte, 0x34);
    assert_eq!(take(&mut one).await, 1);
}

/// One broker only: in a cluster the group has other brokers.
async fn the_queue_of_a_group_outlives_the_broker() {
    let broker = World::start().await;
    let mut one = member_with(&broker, session(Version::V5, "one"), "$share/g/t", QoS::AtLeastOnce).await;
    let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;
    publish(&mut publisher, "t", 0..2).await;
    publish_at_2(&mut publisher, "t", [2]).await;
    assert_eq!(take(&mut one).await, 0);
    one.ping().await;
    drop(one);

    let broker = broker.restart().await;

    let (mut one, _) = Client::connect_with(broker.address(), session(Version::V5, "one")).await;
    publish(&mut Client::connect(broker.address(), Version::V3_1_1, "p").await, "t", [3]).await;
    assert_eq!(numbers(&mut one).await, [1, 2, 3]);
}

in_all_worlds!(
    what_a_declared_group_has_no_room_for_becomes_a_dead_letter,
    a_persistent_member_gets_messages_like_any_other,
    while_all_are_away_messages_above_qos_0_wait_for_the_first_that_connects,
    a_new_member_takes_what_waits_for_those_that_are_away,
    what_the_last_member_had_not_acknowledged_waits_if_its_session_stays,
    an_unacknowledged_message_goes_to_a_connected_member_not_back_to_the_persistent_one,
    what_waits_for_absent_members_is_bounded_and_the_oldest_give_way,
    a_takeover_takes_the_place_of_the_former_connection,
    a_persistent_member_and_its_plain_subscription_do_not_disturb_each_other,
);

also!(in_two_tenants, "current_thread":
    an_absent_member_at_qos_0_lets_nothing_wait,
    qos_2_that_was_sent_stays_with_the_persistent_session_and_what_was_not_goes_to_another,
    a_member_at_qos_2_gets_no_second_copy_from_the_queue,
    the_queue_of_a_group_outlives_the_broker,
);
