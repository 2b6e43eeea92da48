//! A partition that has records in the log but no state.

use super::values::{message, request};
use super::world::World;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_core::partition::{Partition, Partitioning, QueueKind};
use tidemill_store::Capabilities;
use tidemill_store::memory::{MemoryLog, Offsets};
use tidemill_store::{Log, Sequence};

/// No owner yet, and one record in the partition of the session `c`.
async fn with_a_record() -> (World, Partition) {
    let log = MemoryLog::new(Partitioning::new(2, 1).unwrap(), Offsets::Contiguous);
    log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    let world = World::on(Arc::new(log), Arc::default(), Arc::default());
    let partition = world.partitioning.partition_of(QueueKind::Session, "c");
    world.try_append(partition, message("a", "early")).await.unwrap();
    (world, partition)
}

async fn is_served(world: &World) -> bool {
    world.start(1).await;
    world.attach(request("c")).await.is_ok()
}

#[tokio::test]
async fn what_brokers_of_a_new_cluster_append_before_the_first_owner_is_no_alarm() {
    let (world, _) = with_a_record().await;

    assert!(is_served(&world).await);
}

#[tokio::test]
async fn a_log_that_was_trimmed_has_had_a_state() {
    let (world, partition) = with_a_record().await;
    world.log.trim(partition, 1).await.unwrap();

    assert!(!is_served(&world).await);
}

#[tokio::test]
async fn a_log_with_an_old_record_has_had_a_state() {
    let (world, _) = with_a_record().await;
    world.around.now_ms.store(u64::MAX / 2, Ordering::SeqCst);

    assert!(!is_served(&world).await);
}

#[tokio::test]
async fn a_log_with_a_record_of_a_former_broker_is_refused_until_the_loss_is_accepted() {
    let (world, partition) = with_a_record().await;
    let record = world.record(message("a", "early"), Sequence { producer: 1, sequence: 0 });
    world.around.dead.lock().push(record.origin.member);
    assert!(!is_served(&world).await);

    world.owner.accept_loss(partition).await.unwrap();
    world.until(|| world.metrics.partitions_refused.get() == 0).await;

    let client = world.subscriber("c", "a").await;
    world.publish_text("a", "after").await;
    assert_eq!(super::values::payloads(&world.deliveries(&client, 1).await), ["after"]);
}
