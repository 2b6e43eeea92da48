//! A new owner has loaded a queue before the host of its connected client reattaches.

use super::change::{attachment, told};
use super::parts::host;
use super::values::{numbers, payloads, request};
use super::world::{Client, World};
use std::ops::Range;
use std::sync::atomic::Ordering;
use tidemill_cluster_api::flow::Pacer;
use tidemill_core::attach::{AttachRequest, Detach, SessionLifetime};
use tidemill_core::flow::{Allowance, Level};
use tidemill_core::queue::backlog::Tally;
use tidemill_core::queue::limits::{DropReason, QueueLimits, QueuePolicy};
use tidemill_owner::parts::QueueRules;
use tokio::time::{Duration, pause, resume, sleep};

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

async fn reattach_at_limit_and_receive(world: &World, mut client: Client, count: u32) {
    world.until(|| world.metrics.queues_near_limit.get() == 1).await;
    let attached = attachment(request("c"), client.grant.session, client.grant.connection);
    client.grant.connection = world.reattach(host(1), told(vec![attached])).await.unwrap()[0].unwrap();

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
async fn a_queue_keeps_a_burst_that_arrives_after_the_owner_has_stopped_waiting_for_the_host() {
    let (world, client) = connected(QueuePolicy::DropOldest).await;
    let world = fail_over(world, 0..200).await;
    pause();
    sleep(Duration::from_secs(3)).await;
    resume();

    world.publish_numbers(200..400).await;
    world.until(|| world.metrics.records_read.get() >= 400).await;

    reattach_at_limit_and_receive(&world, client, 400).await;
}

#[tokio::test]
async fn a_session_does_not_expire_while_its_host_has_not_reported() {
    let world = World::new().await;
    let request = AttachRequest { lifetime: SessionLifetime::Persistent { expiry_secs: 1 }, ..request("c") };
    let client = world.attach(request.clone()).await.unwrap();
    let world = fail_over(world, 0..0).await;
    world.attach(super::values::request("after the wait for the host")).await.unwrap();

    world.around.now_ms.fetch_add(5_000, Ordering::SeqCst);
    pause();
    sleep(Duration::from_secs(5)).await;
    resume();

    let attached = attachment(request, client.grant.session, client.grant.connection);
    assert!(world.reattach(host(1), told(vec![attached])).await.unwrap()[0].is_ok());
}

#[tokio::test]
async fn a_queue_keeps_its_backlog_while_its_client_reconnects() {
    for policy in POLICIES {
        let (world, client) = connected(policy).await;
        world.publish_numbers(0..350).await;

        world.report(Detach::unbegun(client.id.clone(), client.grant.connection));
        world.stored().await;
        world.publish_numbers(350..400).await;
        world.until(|| world.metrics.records_read.get() >= 400).await;

        let client = world.attach(request("c")).await.unwrap();
        assert_eq!(payloads(&world.receive_all(&client, 400).await), numbers(0..400));
    }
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
