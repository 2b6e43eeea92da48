//! Old records move to the backlog log.

use super::values::{message, numbers, offsets, payloads, record, request, windowed, within};
use super::world::World;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_core::attach::AttachRequest;
use tidemill_core::message::Message;
use tidemill_core::packet::PublishProperties;
use tidemill_core::partition::{Offset, Partition, QueueKind};
use tidemill_core::queue::limits::DropReason;
use tidemill_core::state::key::StateKey;
use tidemill_core::state::value::Parked;
use tidemill_core::topic::TopicName;
use tidemill_owner::parts::QueueRules;
use tidemill_store::conformance::read_to_end;
use tidemill_store::logs::{Logs, StreamName};
use tidemill_store::memory::MemoryLog;
use tidemill_store::{Capabilities, Log};

const AGE_MS: u64 = 80;

/// The session `c` is offline, and subscribes to `a`. Another session of its partition is offline, and subscribes to `b`.
async fn two_sessions() -> (World, String, Partition) {
    let world =
        World::with_rules(QueueRules { park_after: Duration::from_millis(AGE_MS), ..QueueRules::default() })
            .await;
    let partition = world.partition_of("c");
    let other =
        (0..).map(|number| format!("other{number}")).find(|id| world.partition_of(id) == partition).unwrap();
    world.away("c", "a").await;
    world.away(&other, "b").await;
    (world, other, partition)
}

fn backlog_log(world: &World) -> Arc<MemoryLog> {
    world.log.stream(StreamName::backlog(), 2).unwrap()
}

async fn backlog_bytes(world: &World, partition: Partition) -> usize {
    let log = backlog_log(world);
    let mut reader = log.reader(partition, log.bounds(partition).await.unwrap().start);
    read_to_end(&mut *reader).await.0.iter().map(|piece| piece.bytes.len()).sum()
}

/// Commits until `is_so`. An owner would otherwise wait 600 ms for each commit.
async fn commit_until(world: &World, is_so: impl AsyncFn() -> bool) {
    within(async {
        while !is_so().await {
            world.stored().await;
        }
    })
    .await;
}

/// Makes the messages old, and waits until the message log has lost `offset`.
async fn move_up_to(world: &World, offset: Offset) {
    world.around.now_ms.fetch_add(AGE_MS, Ordering::SeqCst);
    commit_until(world, async || world.log_start(world.partition_of("c")).await > offset).await;
}

async fn publish_to_b(world: &World, count: usize) -> Offset {
    let mut last = 0;
    for _ in 0..count {
        last = world.publish_text("b", &"x".repeat(10_000)).await[0].1;
    }
    last
}

#[tokio::test]
async fn an_offline_session_keeps_only_its_own_messages_and_gets_them_from_the_next_owner() {
    let (world, other, partition) = two_sessions().await;
    let client = world.attach(request(&other)).await.unwrap();
    let mut last = 0;
    for number in 0..3 {
        world.publish_numbers(number..number + 1).await;
        last = publish_to_b(&world, 10).await;
    }
    world.receive_all(&client, 30).await;
    world.stored().await;

    move_up_to(&world, last).await;

    assert_eq!(world.metrics.parked_messages.get(), 3);
    assert!(backlog_bytes(&world, partition).await < 1_000);
    let topic = TopicName::parse("a").unwrap();
    let found = world.owner.inspect(partition, QueueKind::Session, "c", &topic, 0).await.unwrap().unwrap();
    assert_eq!(found.last.unwrap().0.payload, "2");
    let world = world.crash(2).await;
    world.publish_numbers(3..5).await;
    let client = world.attach(request("c")).await.unwrap();
    assert_eq!(payloads(&world.receive_all(&client, 5).await), numbers(0..5));
    commit_until(&world, async || backlog_bytes(&world, partition).await == 0).await;
    assert_eq!(world.metrics.records_lost.get(), 0);
    assert!(!world.keys().await.iter().any(|key| matches!(key, StateKey::Moved { .. })));
}

#[tokio::test]
async fn a_message_stays_in_the_message_log_until_it_is_old() {
    let (world, _, partition) = two_sessions().await;
    let old = world.publish_numbers(0..1).await[0];
    let young = world.publish(Message { publish_time_ms: 1, ..message("a", "1") }).await[0].1;

    move_up_to(&world, old).await;

    assert!(world.log_start(partition).await <= young);
    assert_eq!(world.metrics.parked_messages.get(), 1);
    move_up_to(&world, young).await;
}

#[tokio::test]
async fn unacknowledged_messages_move_while_their_client_receives_and_come_first_after_a_failover() {
    let (world, ..) = two_sessions().await;
    let last = *world.publish_numbers(0..50).await.last().unwrap();
    let client = world.attach(windowed("c", 3)).await.unwrap();
    world.ack(&client, vec![world.deliveries(&client, 3).await[1].offset]);
    world.deliveries(&client, 4).await;

    move_up_to(&world, last).await;

    world.ack(&client, vec![world.deliveries(&client, 4).await[2].offset]);
    assert_eq!(payloads(&world.deliveries(&client, 5).await), numbers(0..5));
    world.stored().await;
    let (world, client) = world.crash_and_resume(2, "c").await;
    let received = world.receive_all(&client, 48).await;
    assert_eq!(payloads(&received), [numbers(0..1), numbers(3..50)].concat());
    assert_eq!(received.iter().take_while(|delivery| delivery.redelivery).count(), 3);
}

#[tokio::test]
async fn a_previous_owner_that_appends_late_changes_nothing() {
    let (world, _, partition) = two_sessions().await;
    let last = *world.publish_numbers(0..5).await.last().unwrap();
    let (before, previous) = (world.log_start(partition).await, backlog_log(&world));
    previous.hold_appends();
    world.around.now_ms.store(AGE_MS, Ordering::SeqCst);
    world.until(|| !previous.troubles().is_empty()).await;
    assert_eq!(world.log_start(partition).await, before);

    let world = world.crash(2).await;
    move_up_to(&world, last).await;
    let bytes = backlog_bytes(&world, partition).await;
    previous.release_appends();
    commit_until(&world, async || backlog_bytes(&world, partition).await > bytes).await;
    move_up_to(&world, world.publish_numbers(5..6).await[0]).await;

    let (world, client) = world.crash_and_resume(3, "c").await;
    assert_eq!(payloads(&world.receive_all(&client, 6).await), numbers(0..6));
}

#[tokio::test]
async fn a_deleted_backlog_leaves_the_backlog_log_although_an_older_message_remains() {
    let (world, other, partition) = two_sessions().await;
    world.publish_numbers(0..1).await;
    move_up_to(&world, publish_to_b(&world, 20).await).await;
    assert!(backlog_bytes(&world, partition).await > 200_000);

    world.attach(AttachRequest { clean_start: true, ..request(&other) }).await.unwrap();

    commit_until(&world, async || backlog_bytes(&world, partition).await < 1_000).await;
    let (world, client) = world.crash_and_resume(2, "c").await;
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["0"]);
}

#[tokio::test]
async fn a_deleted_backlog_frees_its_space_while_a_move_waits_for_the_store() {
    let (world, other, partition) = two_sessions().await;
    move_up_to(&world, publish_to_b(&world, 20).await).await;
    let log = backlog_log(&world);
    log.hold_appends();
    world.publish_numbers(0..1).await;
    world.until(|| !log.troubles().is_empty()).await;

    world.attach(AttachRequest { clean_start: true, ..request(&other) }).await.unwrap();

    commit_until(&world, async || backlog_bytes(&world, partition).await == 0).await;
    log.release_appends();
    commit_until(&world, async || world.metrics.parked_messages.get() == 21).await;
    world.stored().await;
    let (world, client) = world.crash_and_resume(2, "c").await;
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["0"]);
}

#[tokio::test]
async fn the_records_before_a_corrupt_one_are_moved() {
    let (world, _, partition) = two_sessions().await;
    world.log.set_capabilities(Capabilities::EXCLUSIVE);
    let offsets = world.publish_numbers(0..3).await;
    commit_until(&world, async || world.metrics.records_read.get() == 3).await;
    world.log.damage(partition, offsets[2]);

    move_up_to(&world, offsets[1]).await;

    assert_eq!(world.metrics.parked_messages.get(), 2);
}

#[tokio::test]
async fn a_successor_that_has_prepared_migrates_the_parked_messages_of_format_3() {
    let former = World::new().await;
    let (client, partition) = (former.subscriber("c", "a").await, former.partition_of("c"));
    let offset = former.publish_numbers(0..1).await[0];
    former.receive_all(&client, 1).await;
    commit_until(&former, async || former.log_start(partition).await > offset).await;
    former.stop().await;
    let parked = Parked { since_ms: 0, record: record(message("a", "parked")).encode() };
    former
        .overwrite(partition, StateKey::Parked { queue: former.queue(&client), offset }, parked.encode())
        .await;
    let next = former.successor();
    super::handover::prepare(&next).await;

    next.start(2).await;

    let client = next.attach(request("c")).await.unwrap();
    assert_eq!(payloads(&next.deliveries(&client, 1).await), ["parked"]);
    assert!(!next.keys().await.iter().any(|key| matches!(key, StateKey::Parked { .. })));
}

#[tokio::test]
async fn a_deleted_page_does_not_affect_the_other_pages_of_its_block() {
    let (world, other, partition) = two_sessions().await;
    world.log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    let last = publish_to_b(&world, 5).await;
    commit_until(&world, async || world.metrics.records_read.get() == 5).await;
    move_up_to(&world, last).await;
    let log = backlog_log(&world);
    let (pieces, _) = read_to_end(&mut *log.reader(partition, 0)).await;
    log.trim(partition, pieces[1].offset).await.unwrap();

    let (world, client) = world.crash_and_resume(2, &other).await;

    assert_eq!(world.deliveries(&client, 2).await[1].offset, last);
    assert_eq!(world.metrics.records_lost.get(), 3);
}

#[tokio::test]
async fn an_offline_session_drops_its_first_messages_when_they_have_expired() {
    let (world, ..) = two_sessions().await;
    let mut last = 0;
    for (payload, secs) in [("0", 1), ("1", 1), ("2", 60), ("3", 1)] {
        let properties =
            PublishProperties { message_expiry_secs: Some(secs), ..PublishProperties::default() };
        last = world
            .publish(Message { properties: Some(Box::new(properties)), ..message("a", payload) })
            .await[0]
            .1;
    }
    commit_until(&world, async || world.metrics.records_read.get() == 4).await;
    world.around.now_ms.store(2_000, Ordering::SeqCst);

    move_up_to(&world, last).await;

    assert_eq!(world.metrics.dropped(DropReason::Expired), 2);
    world.publish_numbers(4..5).await;
    let (world, client) = world.crash_and_resume(2, "c").await;
    assert_eq!(payloads(&world.deliveries(&client, 2).await), ["2", "4"]);
    assert_eq!((world.metrics.dropped(DropReason::Expired), world.metrics.records_lost.get()), (1, 0));
}

#[tokio::test]
async fn a_deleted_block_is_counted_as_lost_and_the_queue_continues() {
    let (world, _, partition) = two_sessions().await;
    world.log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    move_up_to(&world, *world.publish_numbers(0..3).await.last().unwrap()).await;
    let log = backlog_log(&world);
    log.trim(partition, log.end_offset(partition).await.unwrap()).await.unwrap();
    world.publish_numbers(3..4).await;
    world.around.now_ms.store(0, Ordering::SeqCst);

    let (world, client) = world.crash_and_resume(2, "c").await;

    let received = world.deliveries(&client, 1).await;
    assert_eq!(payloads(&received), ["3"]);
    world.ack(&client, offsets(&received));
    world.until(|| world.metrics.records_lost.get() == 3).await;
}

#[tokio::test]
async fn a_previous_leader_without_the_block_causes_no_loss() {
    let (world, _, partition) = two_sessions().await;
    world.log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    move_up_to(&world, world.publish_numbers(0..1).await[0]).await;
    let world = world.crash(2).await;
    let log = backlog_log(&world);
    let (pieces, _) = read_to_end(&mut *log.reader(partition, 0)).await;
    let end_fault = log.hide_from(partition, pieces[0].offset);
    log.hold_appends();

    let client = world.attach(request("c")).await.unwrap();

    // Only an append shows the end at the current leader.
    world.until(|| world.metrics.records_lost.get() > 0 || !log.troubles().is_empty()).await;
    assert_eq!(world.metrics.records_lost.get(), 0);
    log.release_appends();
    end_fault();
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["0"]);
}

#[tokio::test]
async fn a_corrupt_page_stops_its_queue_on_a_store_that_nobody_else_changes() {
    let (world, _, partition) = two_sessions().await;
    world.log.set_capabilities(Capabilities::EXCLUSIVE);
    move_up_to(&world, world.publish_numbers(0..1).await[0]).await;
    let log = backlog_log(&world);
    let (pieces, _) = read_to_end(&mut *log.reader(partition, 0)).await;
    log.damage(partition, pieces[0].offset);

    let (world, client) = world.crash_and_resume(2, "c").await;

    world.until(|| world.metrics.queues_stopped.get() == 1).await;
    assert_eq!((world.delivered_count(&client), world.metrics.records_lost.get()), (0, 0));
}
