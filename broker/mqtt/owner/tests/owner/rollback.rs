//! The message log and the state are rolled back together while clients stay connected.

use super::change::{attachment, told};
use super::parts::host;
use super::values::{clean, message, payloads, request, within};
use super::world::{Client, GROUP, World};
use tidemill_core::attach::group::{GroupMember, HostMembers};
use tidemill_core::attach::{Attachment, HostAttachments, OwnerError, ReceiverId};
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::shared::strategy::Strategy;
use tidemill_core::topic::SharedFilter;
use tidemill_store::Capabilities;
use tidemill_store::memory::Offsets;

/// A connected session whose state is stored.
async fn subscribed() -> (World, Client) {
    let world = World::with_offsets(Offsets::Contiguous).await;
    world.log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    let client = world.subscriber("c", "a").await;
    (world, client)
}

/// A new owner that has not started, and a record that is newer than the stored state.
async fn before_failover() -> (World, Client, (Partition, Offset)) {
    let (world, client) = subscribed().await;
    let record = world.publish_text("a", "stored").await[0];
    world.deliveries(&client, 1).await;
    world.ack(&client, vec![record.1]);
    world.stop().await;
    let offset = world.try_append(record.0, message("a", "old")).await.unwrap();
    let next = world.successor();
    (next, client, (record.0, offset))
}

fn session_report(client: &Client, done: Vec<Offset>, in_flight: Vec<Offset>) -> HostAttachments {
    let attached = attachment(request(&client.id), client.grant.session, client.grant.connection);
    told(vec![Attachment { done, in_flight, ..attached }])
}

fn member_report(client: &Client, done: Vec<Offset>) -> HostAttachments {
    let member = GroupMember {
        target: SharedFilter::parse(&"$share/g/a".into()).unwrap(),
        receiver: ReceiverId { client_id: client.id.clone(), connection: client.grant.connection },
        host: host(1),
        version: 1,
        window: 10,
        strategy: Strategy::RoundRobin,
        keeps_secs: Some(60),
        in_flight: Vec::new(),
        done,
    };
    HostAttachments {
        members: HostMembers { listed: vec![member], version: 1 },
        ..HostAttachments::default()
    }
}

/// Starts the owner, and delivers `report` before the state is loaded. Returns whether the connection continues.
async fn reattach_while_loading(world: &World, report: HostAttachments) -> bool {
    world.log.make_unreadable();
    world.start(2).await;
    let load = async {
        world.until(|| world.metrics.attached.get() == 1).await;
        world.log.make_readable();
    };
    tokio::join!(world.reattach(host(1), report), load).0.unwrap()[0].is_ok()
}

async fn wait_until_fenced(world: &World) {
    within(world.around.fenced.subscribe().wait_for(|fenced| fenced == &[GROUP])).await.unwrap();
}

fn assert_closed(world: &World, client: &Client) {
    assert_eq!(world.hosts.taken_over(), [(client.id.clone(), client.grant.connection)]);
}

async fn assert_receives_new_message(world: &World) {
    world.publish_text("a", "new").await;
    let client = world.attach(request("c")).await.unwrap();
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["new"]);
}

#[tokio::test]
async fn an_owner_that_lost_its_state_closes_only_persistent_connections() {
    let (world, client) = subscribed().await;
    world.attach(clean("clean")).await.unwrap();

    world.log.report_lost_state();
    world.publish_text("a", "causes a commit").await;

    wait_until_fenced(&world).await;
    assert_closed(&world, &client);
}

#[tokio::test]
async fn an_owner_that_detects_lost_state_during_a_handover_closes_connections() {
    let (world, client) = subscribed().await;

    world.log.report_lost_state();
    world.stop().await;

    assert_closed(&world, &client);
}

#[tokio::test]
async fn an_owner_that_stops_with_a_truncated_log_closes_connections() {
    let (world, client) = subscribed().await;
    let (partition, offset) = world.publish_text("a", "lost").await[0];
    world.deliveries(&client, 1).await;
    world.log.lose_from(partition, offset);
    world.until(|| world.metrics.partitions_refused.get() == 1).await;

    world.stop().await;

    assert_closed(&world, &client);
}

#[tokio::test]
async fn an_owner_that_is_fenced_by_another_owner_closes_no_connection() {
    let (world, _) = subscribed().await;

    world.state().await;
    assert!(world.attach(request("causes a commit")).await.is_err());

    wait_until_fenced(&world).await;
    assert_eq!(world.hosts.taken_over(), []);
}

#[tokio::test]
async fn a_new_owner_closes_connections_with_lost_offsets_before_it_serves_the_queues() {
    let (world, client, (partition, offset)) = before_failover().await;
    world.log.lose_from(partition, offset);
    world.hosts.closes.send_replace(false);
    let close = async {
        world.until(|| !world.hosts.taken_over().is_empty()).await;
        world.report_detach(&client);
        world.hosts.closes.send_replace(true);
    };

    let report = session_report(&client, vec![offset], Vec::new());
    let (continues, ()) = tokio::join!(reattach_while_loading(&world, report), close);

    assert!(!continues);
    assert_closed(&world, &client);
    assert_receives_new_message(&world).await;
}

#[tokio::test]
async fn a_new_owner_rejects_a_late_report_with_a_lost_offset() {
    let reports: [fn(&Client, Vec<Offset>) -> HostAttachments; 3] = [
        |client, done| session_report(client, done, Vec::new()),
        |client, in_flight| session_report(client, Vec::new(), in_flight),
        member_report,
    ];
    for report in reports {
        let (world, client, (partition, offset)) = before_failover().await;
        world.log.lose_from(partition, offset);
        world.start(2).await;
        world.stored().await;

        let reply = world.reattach(host(1), report(&client, vec![offset])).await;

        assert_eq!(reply, Err(OwnerError::Unavailable));
        assert_closed(&world, &client);
        assert_receives_new_message(&world).await;
    }
}

#[tokio::test]
async fn a_failover_without_a_loss_keeps_connections_that_are_ahead_of_the_state() {
    let (world, client, (_, offset)) = before_failover().await;
    let report = session_report(&client, vec![offset], Vec::new());
    assert!(reattach_while_loading(&world, report.clone()).await);
    let connection = world.reattach(host(1), report).await.unwrap()[0].unwrap();

    let newer = world.publish_text("a", "new").await[0].1;
    world
        .until(|| world.hosts.delivered("c", connection).iter().any(|delivery| delivery.offset == newer))
        .await;
    let reply = world.reattach(host(1), session_report(&client, vec![offset], vec![newer])).await;

    assert_eq!(reply, Ok(vec![Ok(connection)]));
    assert_eq!(world.hosts.taken_over(), []);
}
