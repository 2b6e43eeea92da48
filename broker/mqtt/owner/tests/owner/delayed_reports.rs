//! Reports of PUBACKs that wait for the owner's next commit. The clock is paused, so `sleep` only advances it.

use super::parts::Around;
use super::values::{payloads, request, windowed};
use super::world::{Client, GROUP, World};
use std::time::Duration;
use tidemill_cluster_api::OwnerSide;
use tidemill_core::attach::{DeliveriesDone, OwnerNotice};
use tidemill_core::packet::QoS;
use tokio::time::{Instant, pause, sleep};

/// Lets all runnable tasks finish their work.
const STEP: Duration = Duration::from_millis(1);

/// An idle owner, and a session with three messages and a window of one. Each handled report causes one delivery.
async fn idle() -> (World, Client) {
    let trim_interval = Duration::from_secs(3_600);
    let world = World::unstarted(Around { since: Some(Instant::now()), trim_interval, ..Around::default() });
    world.start(1).await;
    let client = world.subscriber_with(windowed("c", 1), "a", QoS::AtLeastOnce).await;
    world.publish_texts(&["1", "2", "3"]).await;
    world.deliveries(&client, 1).await;
    pause();
    sleep(Duration::from_secs(10)).await;
    (world, client)
}

/// Acknowledges the latest delivery with a report that may wait.
async fn ack_later(world: &World, client: &Client) {
    let offset = world.hosts.delivered(&client.id, client.grant.connection).last().unwrap().offset;
    let acked = world.acked(client, DeliveriesDone { finished: vec![offset], ..DeliveriesDone::default() });
    world.owner.tell_later(GROUP, OwnerNotice::Acked(acked));
    sleep(STEP).await;
}

/// The report of the second message is waiting.
async fn with_waiting_report() -> (World, Client) {
    let (world, client) = idle().await;
    ack_later(&world, &client).await;
    assert_eq!(world.delivered_count(&client), 2, "an idle owner handles the report immediately");
    ack_later(&world, &client).await;
    assert_eq!(world.delivered_count(&client), 2, "the report waits while a commit is scheduled");
    (world, client)
}

#[tokio::test]
async fn a_delayed_report_is_stored_within_a_second_without_further_traffic() {
    let (world, client) = with_waiting_report().await;

    sleep(Duration::from_secs(1)).await;

    assert_eq!(world.delivered_count(&client), 3);
    let (world, client) = world.crash_and_resume(2, "c").await;
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["3"]);
}

#[tokio::test]
async fn an_urgent_report_flushes_a_delayed_report() {
    let (world, client) = with_waiting_report().await;

    world.ack(&client, Vec::new());
    sleep(STEP).await;

    assert_eq!(world.delivered_count(&client), 3);
}

#[tokio::test]
async fn a_delayed_report_applies_before_a_later_detach() {
    let (world, client) = with_waiting_report().await;

    world.detach(&client).await;

    let client = world.attach(request("c")).await.unwrap();
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["3"]);
}
