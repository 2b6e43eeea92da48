//! Which shared subscriptions are allowed, and how the others are answered.

use super::world::{VERSIONS, member, numbers, publish};
use crate::client::{Client, options};
use crate::steps::{Endpoint, subscribe_packet};
use crate::worlds::{World, in_all_worlds};
use tidemill_core::packet::{QoS, SubscriptionOptions, Version};

// MQTT-4.8.2-1, MQTT-4.8.2-2.
async fn a_share_without_name_or_filter_or_with_a_wildcard_in_its_name_is_refused_with_0x8f() {
    let broker = World::start().await;
    for filter in [
        "$share/g",
        "$share/",
        "$share//t",
        "$share/g/",
        "$share/g+/t",
        "$share/#/t",
        "$queue/",
        "$share/g/a#",
    ] {
        let mut client = Client::connect(broker.address(), Version::V5, "c").await;

        client.send(subscribe_packet(1, filter, options(QoS::AtMostOnce))).await;

        let disconnect = client.receive().await;
        assert_eq!((disconnect.first_byte, disconnect.body.first()), (0xE0, Some(&0x8F)), "{filter}");
    }
}

// MQTT-3.8.3-4.
async fn no_local_on_a_shared_subscription_is_a_protocol_error() {
    let broker = World::start().await;
    for filter in ["$share/g/t", "$queue/t"] {
        let mut client = Client::connect(broker.address(), Version::V5, "c").await;
        let no_local = SubscriptionOptions { no_local: true, ..options(QoS::AtMostOnce) };

        client.send(subscribe_packet(1, filter, no_local)).await;

        let disconnect = client.receive().await;
        assert_eq!((disconnect.first_byte, disconnect.body.first()), (0xE0, Some(&0x82)), "{filter}");
    }
}

async fn queue_is_an_alias_of_the_group_named_queue() {
    for version in VERSIONS {
        let broker = World::start().await;
        let mut one = member(&broker, version, "one", "$queue/a/+").await;
        let mut two = member(&broker, version, "two", "$share/$queue/a/+").await;
        let mut publisher = Client::connect(broker.address(), Version::V3_1_1, "p").await;

        publish(&mut publisher, "a/b", 1..=4).await;

        assert_eq!((numbers(&mut one).await, numbers(&mut two).await), (vec![1, 3], vec![2, 4]));
        one.unsubscribe(&["$share/$queue/a/+"]).await;
        // UNSUBACK does not wait until the owner knows that the member has left.
        one.ping().await;
        publish(&mut publisher, "a/b", 5..=6).await;
        assert_eq!((numbers(&mut one).await, numbers(&mut two).await), (vec![], vec![5, 6]));
    }
}

async fn a_member_that_has_unsubscribed_gets_nothing_and_every_entry_has_its_answer() {
    let broker = World::start().await;
    let mut client = member(&broker, Version::V5, "c", "$share/g/t").await;
    assert_eq!(client.subscribe(&[("t", QoS::AtMostOnce)]).await.body.last(), Some(&0));

    let unsuback = client.unsubscribe(&["$share/h/t", "$share/g/t", "$share/g/t", "t"]).await;
    client.publish("t", &[1], Some(1)).await;

    assert_eq!(unsuback.body, [0, 1, 0, 0x11, 0, 0x11, 0]);
    // No matching subscribers, unless the queue of the group is still there.
    assert_eq!(client.receive().await.body.get(2), (!broker.is_cluster()).then_some(&0x10));
    assert_eq!(client.ping().await, []);
}

async fn shared_subscriptions_count_toward_the_limit() {
    let broker = World::start_with("limits: {subscriptions: 2}\n").await;
    let mut client = Client::connect(broker.address(), Version::V5, "c").await;
    let asked = ["t", "$share/g/t", "$share/h/t", "$share/g/t"].map(|filter| (filter, QoS::AtMostOnce));

    assert_eq!(client.subscribe(&asked).await.body[3..], [0, 0, 0x97, 0]);
    client.unsubscribe(&["$share/g/t"]).await;
    assert_eq!(client.subscribe(&[("$share/h/t", QoS::AtMostOnce)]).await.body[3..], [0]);
}

// MQTT-3.2.2-20: Shared Subscription Available.

in_all_worlds!(
    a_share_without_name_or_filter_or_with_a_wildcard_in_its_name_is_refused_with_0x8f,
    no_local_on_a_shared_subscription_is_a_protocol_error,
    queue_is_an_alias_of_the_group_named_queue,
    a_member_that_has_unsubscribed_gets_nothing_and_every_entry_has_its_answer,
    shared_subscriptions_count_toward_the_limit,
);
