//! A new owner has loaded a queue before the host of its connected client reattaches.

use super::change::{attachment, told};
use super::parts::host;
use super::values::{numbers, payloads, request};
use super::world::{Client, World};
use std::ops::Range;
use tidemill_cluster_api::flow::Pacer;
use tidemill_core::flow::{Allowance, Level};
use tidemill_core::queue::backlog::Tally;
use tidemill_core::queue::limits::{DropReason, QueueLimits, QueuePolicy};
use tidemill_owner::parts::QueueRules;
use tokio::time::{Duration, pause, resume, timeout};

const POLICIES: [QueuePolicy; 3] =
    [QueuePolicy::DropOldest, QueuePolicy::DropNewest, QueuePolicy::DeadLetter];

/// The client has a window of 100 messages and a queue limit of 50.
async fn connected(policy: QueuePolicy) -> (World, Client) {
    let limits = QueueLimits { messages: 50, policy, ..QueueLimits::NONE };
    let world = World::with_rules(QueueRules { limits, ..QueueRules::default() }).await;
    world.around.flow.set_delay_ms(600_000);
    let client = world.subscriber("c", "a").await;
    (world, client)
}

/// Only the new owner reads the messages in `unread`.
async fn fail_over(world: World, unread: Range<u32>) -> World {
    world.stored().await;
    world.log.make_unreadable();
    world.publish_numbers(unread).await;
    world.around.awaited.lock().push(host(1).id);
    world.crash(2).await
}

/// Pauses the clock, which then advances only while the owner has no work. Fails before the owner's wait for the host ends.
async fn until_before_timeout(world: &World, is_so: impl Fn() -> bool) {
    pause();
    timeout(Duration::from_secs(1), world.until(is_so)).await.unwrap();
}

async fn reattach_at_limit_and_receive(world: &World, mut client: Client, count: u32) {
    until_before_timeout(world, || world.metrics.queues_near_limit.get() == 1).await;
    let attached = attachment(request("c"), client.grant.session, client.grant.connection);
    client.grant.connection = world.reattach(host(1), told(vec![attached])).await.unwrap()[0].unwrap();
    resume();
    assert_eq!(world.metrics.dropped(DropReason::Messages), 0);

    assert_eq!(payloads(&world.receive_all(&client, count as usize).await), numbers(0..count));
}

#[tokio::test]
async fn a_connected_queue_keeps_a_burst_during_a_failover() {
    for policy in POLICIES {
        let (world, client) = connected(policy).await;

        let world = fail_over(world, 0..400).await;

        reattach_at_limit_and_receive(&world, client, 400).await;
    }
}

#[tokio::test]
async fn a_connected_queue_keeps_a_backlog_above_its_limit_after_a_failover() {
    for policy in POLICIES {
        let (world, client) = connected(policy).await;
        world.publish_numbers(0..400).await;
        world.until(|| world.metrics.records_read.get() >= 400).await;

        let world = fail_over(world, 400..410).await;

        reattach_at_limit_and_receive(&world, client, 410).await;
    }
}

#[tokio::test]
async fn the_normal_limit_applies_if_the_host_never_reattaches() {
    let (world, _) = connected(QueuePolicy::DropOldest).await;

    let world = fail_over(world, 0..400).await;

    world.until(|| world.metrics.dropped(DropReason::Messages) == 350).await;
}

#[tokio::test]
async fn an_owner_without_a_full_queue_reads_before_the_host_reattaches() {
    let (world, _) = connected(QueuePolicy::DropOldest).await;

    let world = fail_over(world, 0..10).await;

    until_before_timeout(&world, || world.metrics.records_read.get() >= 10).await;
}

#[tokio::test]
async fn a_client_that_used_up_its_delay_time_has_it_again_when_its_group_returns() {
    let (world, _) = connected(QueuePolicy::DropOldest).await;
    world.around.flow.set_delay_ms(1);
    while world.metrics.dropped(DropReason::Messages) == 0 {
        world.publish_text("a", "unread").await;
    }
    world.around.flow.set_delay_ms(600_000);

    let world = world.crash(2).await;

    let level = Level { backlog: Tally::default(), limits: Tally { messages: 50, bytes: u64::MAX } };
    assert!(Pacer::new(&world.around.flow, "c", Allowance::new(level)).has_time_left());
}
