//! A partition that has records in the log but no state.

use super::parts::Around;
use super::values::{message, request};
use super::world::World;
use std::sync::atomic::Ordering;
use tidemill_core::partition::Partition;
use tidemill_core::record::Record;
use tidemill_store::Capabilities;
use tidemill_store::{Log, Sequence};

/// Also returns the partition of the session `c`.
fn without_an_owner() -> (World, Partition) {
    let world = World::unstarted(Around::default());
    world.log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    let partition = world.partition_of("c");
    (world, partition)
}

async fn with_a_record() -> (World, Partition) {
    let (world, partition) = without_an_owner();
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

async fn append_unrouted(world: &World, partition: Partition) {
    let build = |place| Record { mark: true, ..world.record(message("a", "early"), place) }.encode();
    world.append_built(partition, build).await.unwrap();
}

#[tokio::test]
async fn only_a_routed_record_proves_a_state() {
    for has_routed in [false, true] {
        let (world, partition) = without_an_owner();
        append_unrouted(&world, partition).await;
        if has_routed {
            world.try_append(partition, message("a", "routed")).await.unwrap();
        }
        world.around.now_ms.store(u64::MAX / 2, Ordering::SeqCst);

        assert_eq!(is_served(&world).await, !has_routed);
    }
}

#[tokio::test]
async fn the_owner_appends_a_proof_if_a_queue_needs_an_unrouted_record() {
    let (world, partition) = without_an_owner();
    world.start(1).await;
    world.subscriber("c", "a").await;

    append_unrouted(&world, partition).await;

    world.until(|| world.metrics.records_read.get() == 2).await;
    assert_eq!(world.log.bounds(partition).await.unwrap().end, 2);
}
