//! Queue limits, overflow policies, and messages that are never acknowledged.

use super::values::{message, numbers, payloads, request, windowed};
use super::world::World;
use std::sync::atomic::Ordering;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::partition::Offset;
use tidemill_core::queue::limits::{DropReason, QueueLimits, QueuePolicy};
use tidemill_core::state::key::StateKey;
use tidemill_owner::parts::QueueRules;

fn rules(limits: QueueLimits) -> QueueRules {
    QueueRules { limits, ..QueueRules::default() }
}

/// Waits until the log of the client's partition is trimmed above `offset`.
async fn lets_go_of(world: &World, offset: Offset) {
    for _ in 0..1_000 {
        world.stored().await;
        if world.log_start(world.partition_of("c")).await > offset {
            return;
        }
    }
    panic!("the log is not let go of up to {offset}");
}

#[tokio::test]
async fn of_a_full_queue_the_oldest_messages_go_and_the_log_below_them_whatever_happens_to_the_owner() {
    let world = World::with_rules(rules(QueueLimits { messages: 10, ..QueueLimits::NONE })).await;
    world.away("c", "a").await;
    world.publish_numbers(0..100).await;
    world.until(|| world.metrics.dropped(DropReason::Messages) == 90).await;
    let start = world.log_start(world.partition_of("c")).await;
    world.stored().await;

    let world = world.crash(2).await;
    world.publish_numbers(100..105).await;
    world.until(|| world.metrics.dropped(DropReason::Messages) >= 5).await;
    let client = world.attach(request("c")).await.unwrap();

    assert_eq!(payloads(&world.deliveries(&client, 10).await), numbers(95..105));
    world.ack(&client, world.deliveries(&client, 10).await.iter().map(|one| one.offset).collect());
    world.publish_numbers(105..106).await;
    assert_eq!(payloads(&world.deliveries(&client, 11).await), numbers(95..106));
    lets_go_of(&world, start + 90).await;
}

#[tokio::test]
async fn a_full_queue_that_drops_what_comes_goes_on_in_order_when_it_has_drained() {
    let limits = QueueLimits { messages: 10, policy: QueuePolicy::DropNewest, ..QueueLimits::NONE };
    let world = World::with_rules(rules(limits)).await;
    world.away("c", "a").await;
    world.publish_numbers(0..15).await;
    world.until(|| world.metrics.dropped(DropReason::Messages) == 5).await;
    world.stored().await;

    let world = world.crash(2).await;
    world.publish_numbers(15..16).await;
    world.until(|| world.metrics.dropped(DropReason::Messages) > 0).await;
    let client = world.attach(request("c")).await.unwrap();
    assert_eq!(payloads(&world.deliveries(&client, 10).await), numbers(0..10));
    world.publish_numbers(16..18).await;

    let expected = [numbers(0..10), numbers(16..18)].concat();
    assert_eq!(payloads(&world.deliveries(&client, 12).await), expected);
}

fn property<'a>(message: &'a Message, name: &str) -> &'a str {
    let properties = message.properties.as_ref().unwrap();
    properties.user_properties.iter().find(|(key, _)| key == name).map(|(_, value)| &**value).unwrap()
}

#[tokio::test]
async fn what_a_full_queue_gives_up_is_published_as_dead_letters_in_order_before_the_queue_lets_go_of_it() {
    let limits = QueueLimits { messages: 10, policy: QueuePolicy::DeadLetter, ..QueueLimits::NONE };
    let world = World::with_rules(rules(limits)).await;
    world.away("c", "a").await;
    world.dead.is_away.store(true, Ordering::SeqCst);
    world.publish_numbers(0..300).await;
    world.until(|| world.metrics.dropped(DropReason::Messages) == 290).await;
    world.stored().await;

    let world = world.crash(2).await;
    world.until(|| world.metrics.dead_letters.get() == 290).await;

    let published = world.dead.published.lock().clone();
    let texts: Vec<_> =
        published.iter().map(|one| String::from_utf8(one.payload.to_vec()).unwrap()).collect();
    assert_eq!(texts, numbers(0..290));
    assert_eq!(published[0].topic.as_str(), "$dead/c");
    assert_eq!(property(&published[0], "dead-letter-reason"), "messages");
    assert_eq!(property(&published[0], "dead-letter-topic"), "a");
    assert_eq!(property(&published[0], "dead-letter-session"), "c");
    let client = world.attach(request("c")).await.unwrap();
    assert_eq!(payloads(&world.deliveries(&client, 10).await), numbers(290..300));
}

#[tokio::test]
async fn a_dead_letter_that_could_not_be_published_is_published_again() {
    let limits = QueueLimits { messages: 1, policy: QueuePolicy::DeadLetter, ..QueueLimits::NONE };
    let world = World::with_rules(rules(limits)).await;
    world.away("c", "a").await;
    world.dead.is_away.store(true, Ordering::SeqCst);
    world.publish_numbers(0..3).await;
    world.until(|| world.metrics.dropped(DropReason::Messages) == 2).await;

    world.dead.is_away.store(false, Ordering::SeqCst);
    world.until(|| world.metrics.dead_letters.get() == 2).await;

    assert_eq!(world.dead.published.lock().len(), 2);
}

#[tokio::test]
async fn a_message_that_has_waited_too_long_is_dropped_whether_or_not_it_is_read() {
    let limits = QueueLimits { age_ms: Some(5_000), ..QueueLimits::NONE };
    let world = World::with_rules(rules(limits)).await;
    world.away("c", "a").await;
    world.publish_numbers(0..20).await;
    let late = Message { publish_time_ms: 4_000, ..message("a", "late") };
    world.publish(late).await;

    world.around.now_ms.store(6_000, Ordering::SeqCst);
    let client = world.attach(request("c")).await.unwrap();

    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["late"]);
    world.until(|| world.metrics.dropped(DropReason::Age) == 20).await;
    world.detach(&client).await;
    world.publish_numbers(20..21).await;
    world.until(|| world.metrics.dropped(DropReason::Age) == 21).await;
}

#[tokio::test]
async fn a_message_that_came_too_often_is_dropped_and_the_others_come() {
    let limits = QueueLimits { deliveries_max: Some(2), ..QueueLimits::NONE };
    let world = World::with_rules(rules(limits)).await;
    world.away("c", "a").await;
    world.publish_numbers(0..2).await;
    let one_at_a_time = || windowed("c", 1);
    for _ in 0..2 {
        let client = world.attach(one_at_a_time()).await.unwrap();
        assert_eq!(payloads(&world.deliveries(&client, 1).await), ["0"]);
        world.detach(&client).await;
    }

    let client = world.attach(one_at_a_time()).await.unwrap();

    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["1"]);
    assert_eq!(world.metrics.dropped(DropReason::MaxDeliveries), 1);
}

#[tokio::test]
async fn the_exchange_of_a_qos_2_message_that_came_too_often_is_over() {
    let limits = QueueLimits { deliveries_max: Some(1), ..QueueLimits::NONE };
    let world = World::with_rules(rules(limits)).await;
    let client = world.subscriber_with(request("c"), "a", QoS::ExactlyOnce).await;
    world.publish(Message { qos: QoS::ExactlyOnce, ..message("a", "x") }).await;
    assert_eq!(world.deliveries(&client, 1).await[0].qos, QoS::ExactlyOnce);
    world.detach(&client).await;

    world.attach(request("c")).await.unwrap();
    world.until(|| world.metrics.dropped(DropReason::MaxDeliveries) == 1).await;
    world.stored().await;

    assert!(!world.keys().await.iter().any(|key| matches!(key, StateKey::SessionOut { .. })));
}

#[tokio::test]
async fn more_messages_than_there_are_packet_ids_wait_for_one_session_and_come_in_order() {
    const COUNT: u32 = 70_000;
    const WINDOW: u16 = 16_384;
    let world = World::new().await;
    world.away("c", "a").await;
    world.publish_numbers(0..COUNT).await;

    let client = world.attach(windowed("c", WINDOW)).await.unwrap();
    let mut received = Vec::new();
    while received.len() < COUNT as usize {
        let expected = (received.len() + usize::from(WINDOW)).min(COUNT as usize);
        let deliveries = world.deliveries(&client, expected).await.split_off(received.len());
        world.ack(&client, deliveries.iter().map(|one| one.offset).collect());
        received.extend(payloads(&deliveries));
    }

    assert_eq!(received, numbers(0..COUNT));
}
