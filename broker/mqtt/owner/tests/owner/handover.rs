//! The next owner reads the state before the present owner stops.

use super::values::{payloads, request, within};
use super::world::{GROUP, World};
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::attach::AttachRequest;
use tidemill_core::partition::PartitionGroup;

pub(crate) async fn prepare(next: &World) {
    within(Arc::clone(&next.owner).prepare(GROUP)).await;
}

#[tokio::test]
async fn the_next_owner_has_everything_that_changed_after_it_prepared() {
    let former = World::new().await;
    let (kept, replaced) = (former.subscriber("kept", "a").await, former.subscriber("replaced", "b").await);
    former.publish_text("a", "done").await;
    let next = former.successor();
    prepare(&next).await;
    former.ack(&kept, vec![former.deliveries(&kept, 1).await[0].offset]);
    former.publish_text("a", "open").await;
    former.deliveries(&kept, 2).await;
    former.detach(&replaced).await;
    let replacement =
        former.attach(AttachRequest { clean_start: true, ..request("replaced") }).await.unwrap();
    former.subscriber("late", "c").await;

    former.stop().await;
    next.start(2).await;

    let kept = next.attach(request("kept")).await.unwrap();
    assert_eq!(next.metrics.hand_over.prepared.get(), 1);
    assert_eq!(payloads(&next.deliveries(&kept, 1).await), ["open"]);
    let resumed = next.attach(request("replaced")).await.unwrap().grant;
    assert_eq!((resumed.session, resumed.subscriptions.len()), (replacement.grant.session, 0));
    assert_eq!(next.attach(request("late")).await.unwrap().grant.subscriptions.len(), 1);
    let mut filters = next.routes.filters();
    filters.sort();
    assert_eq!(filters, ["a", "c"]);
}

#[tokio::test]
async fn a_prepared_broker_serves_nothing_and_does_not_disturb_the_owner() {
    let former = World::new().await;
    let client = former.subscriber("c", "a").await;
    let next = former.successor();

    prepare(&next).await;

    assert!(next.attach(request("c")).await.is_err());
    former.subscriber("d", "b").await;
    former.publish_text("a", "still here").await;
    assert_eq!(payloads(&former.deliveries(&client, 1).await), ["still here"]);
    assert_eq!(former.metrics.fenced.get(), 0);
}

#[tokio::test]
async fn a_group_is_loaded_in_full_after_its_preparation_failed() {
    let former = World::new().await;
    former.subscriber("c", "a").await;
    let next = former.successor();
    next.log.make_unreadable();
    prepare(&next).await;
    next.log.make_readable();

    former.stop().await;
    next.start(2).await;

    assert!(next.attach(request("c")).await.unwrap().grant.session_present);
    assert_eq!(next.metrics.hand_over.prepared.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_preparation_expires_if_no_handover_follows() {
    let former = World::new().await;
    former.subscriber("c", "a").await;
    let next = former.successor();
    prepare(&next).await;
    former.stop().await;

    tokio::time::sleep(Duration::from_secs(61)).await;
    next.start(2).await;

    assert!(next.attach(request("c")).await.unwrap().grant.session_present);
    assert_eq!(next.metrics.hand_over.prepared.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_owner_serves_and_can_stop_while_its_successor_does_not_respond() {
    let world = World::new().await;

    let mut ended = world.ask_successor().await;

    world.subscriber("c", "a").await;
    world.stop().await;
    assert_eq!(ended.try_recv(), Err(tokio::sync::oneshot::error::TryRecvError::Empty));
    assert!(within(ended).await.is_err(), "the wait has a time limit");
}

#[tokio::test]
async fn a_request_to_prepare_an_unknown_or_running_group_changes_nothing() {
    let world = World::new().await;

    within(Arc::clone(&world.owner).prepare(PartitionGroup(9))).await;
    prepare(&world).await;

    world.subscriber("c", "a").await;
    assert_eq!(world.owner.started_groups(), [GROUP]);
}
