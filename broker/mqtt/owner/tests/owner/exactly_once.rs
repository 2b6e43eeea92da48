//! QoS 2 of persistent sessions when host and owner die together.

use super::values::{id, message, payloads, request, within};
use super::world::{Client, World};
use tidemill_core::attach::{ConnectionEpoch, Detach, OwnerError};
use tidemill_core::message::Message;
use tidemill_core::packet::{PacketId, QoS};
use tidemill_core::record::Record;
use tidemill_core::session::delivery::Source;
use tidemill_core::session::exactly_once::OWNER_IDS_FROM;
use tidemill_core::session::in_flight::{InFlight, PublishStage, SentFromQueue};
use tidemill_core::session::outbound::Outbound;
use tidemill_core::state::key::StateKey;
use tidemill_core::state::value::SessionOut;
use tidemill_store::Capabilities;

fn granted(client: &Client) -> InFlight {
    client.grant.in_flight.as_deref().cloned().unwrap_or_default()
}

/// What the owner has stored of QoS 2 publishes: packet id, unique id, and the partitions that have it.
fn stored(in_flight: &InFlight) -> Vec<(u16, u128, u64)> {
    in_flight
        .incoming
        .iter()
        .map(|(id, publish)| (id.get(), publish.unique_id, publish.found.partitions))
        .collect()
}

fn exactly_once(topic: &str, payload: &str) -> Message {
    Message { qos: QoS::ExactlyOnce, ..message(topic, payload) }
}

impl World {
    async fn publish_exactly_once(&self, payloads: &[&str]) {
        for payload in payloads {
            self.publish(exactly_once("t", payload)).await;
        }
    }

    /// Appends as a router does that publishes under a stored unique id.
    async fn append_known(&self, message: Message, unique_id: u128) {
        for partition in self.routes.partitions(&message.topic) {
            let unique_id = Some(unique_id);
            let build = |place| Record { unique_id, ..self.record(message.clone(), place) }.encode();
            self.append_built(partition, build).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_delivery_goes_out_with_a_packet_id_that_is_stored_and_keeps_it_over_a_crash() {
    let world = World::new().await;
    let client = world.subscriber_with(request("c"), "t", QoS::ExactlyOnce).await;
    world.publish_exactly_once(&["1", "2"]).await;
    let first = world.deliveries(&client, 2).await;
    let ids: Vec<_> = first.iter().map(|delivery| delivery.packet_id).collect();
    assert_eq!(ids, [Some(id(OWNER_IDS_FROM)), Some(id(OWNER_IDS_FROM + 1))]);

    let (world, client) = world.crash_and_resume(2, "c").await;

    let sent = first.iter().map(|delivery| SentFromQueue {
        offset: delivery.offset,
        packet_id: delivery.packet_id.unwrap(),
        qos: QoS::ExactlyOnce,
    });
    assert_eq!(granted(&client).outgoing.queue, sent.collect::<Vec<_>>());
    let again = world.deliveries(&client, 2).await;
    assert_eq!(again.iter().map(|delivery| delivery.packet_id).collect::<Vec<_>>(), ids);
}

#[tokio::test]
async fn pubrel_is_asked_for_when_pubrec_is_stored_and_again_after_a_crash_until_pubcomp() {
    let world = World::new().await;
    let client = world.subscriber_with(request("c"), "t", QoS::ExactlyOnce).await;
    world.publish_exactly_once(&["1", "2", "3"]).await;
    let offsets: Vec<_> = world.deliveries(&client, 3).await.iter().map(|one| one.offset).collect();
    let ids = [0, 1, 2].map(|number| id(OWNER_IDS_FROM + number));

    world.step(&client, vec![offsets[1], offsets[0]], Vec::new());
    let released = |world: &World, connection: ConnectionEpoch| world.hosts.released("c", connection);
    world.until(|| released(&world, client.grant.connection).len() == 2).await;
    assert_eq!(released(&world, client.grant.connection), [ids[1], ids[0]], "in the order of PUBREC");
    world.step(&client, Vec::new(), vec![ids[1]]);
    world.stored().await;
    let (world, client) = world.crash_and_resume(2, "c").await;

    assert_eq!(granted(&client).outgoing.released, [ids[0]], "and the other one is complete");
    let again = world.deliveries(&client, 1).await;
    assert_eq!(again.iter().map(|one| one.offset).collect::<Vec<_>>(), [offsets[2]]);
    // A completed exchange leaves nothing in the state.
    world.step(&client, vec![offsets[2]], vec![ids[0]]);
    world.until(|| !released(&world, client.grant.connection).is_empty()).await;
    world.step(&client, Vec::new(), vec![ids[2]]);
    world.stored().await;
    let world = world.crash(3).await;
    let in_flight = granted(&world.attach(request("c")).await.unwrap());
    assert!(in_flight.outgoing.released.is_empty() && in_flight.outgoing.queue.is_empty());
}

#[tokio::test]
async fn a_late_pubcomp_of_a_previous_connection_ends_no_exchange() {
    let world = World::new().await;
    let previous = world.subscriber_with(request("c"), "t", QoS::ExactlyOnce).await;
    let client = world.attach(request("c")).await.unwrap();
    world.publish(exactly_once("t", "1")).await;
    let delivery = world.deliveries(&client, 1).await.remove(0);
    let ids = vec![delivery.packet_id.unwrap()];
    world.step(&client, vec![delivery.offset], Vec::new());
    world.until(|| world.hosts.released("c", client.grant.connection) == ids).await;

    world.step(&previous, Vec::new(), ids.clone());

    assert_eq!(granted(&world.attach(request("c")).await.unwrap()).outgoing.released, ids);
}

#[tokio::test]
async fn a_publish_that_was_under_way_is_looked_for_in_the_log_and_keeps_its_id_if_it_is_nowhere() {
    let world = World::new().await;
    world.log.set_capabilities(Capabilities::EXCLUSIVE);
    world.subscriber_with(request("receiver"), "t", QoS::ExactlyOnce).await;
    let publisher = world.attach(request("p")).await.unwrap();
    world.store_exactly_once(&publisher, &[(1, 11), (2, 22), (3, 33)], &[], &[]).await.unwrap();
    world.append_known(exactly_once("t", "1"), 11).await;
    world.append_known(exactly_once("t", "3"), 33).await;
    world.store_exactly_once(&publisher, &[], &[], &[3]).await.unwrap();

    let (world, publisher) = world.crash_and_resume(2, "p").await;

    // The repeat goes only to the partitions that do not have the record, of which there may be several.
    let known = granted(&publisher);
    let found = 1 << world.partition_of("receiver").0;
    assert_eq!(stored(&known), [(1, 11, found), (2, 22, 0)], "a stream may have the second");
    assert!(known.received.is_empty(), "nobody knows whether it was in all that it is for");
    world.store_exactly_once(&publisher, &[], &[], &[1, 2]).await.unwrap();
    let (_world, publisher) = world.crash_and_resume(3, "p").await;
    assert!(granted(&publisher).received.is_empty() && granted(&publisher).incoming.is_empty());
}

#[tokio::test]
async fn an_append_of_the_previous_process_that_reaches_a_shared_log_after_the_search_is_ignored() {
    let world = World::new().await;
    world.subscriber_with(request("receiver"), "t", QoS::ExactlyOnce).await;
    let publisher = world.attach(request("p")).await.unwrap();
    world.store_exactly_once(&publisher, &[(1, 11), (2, 22)], &[], &[]).await.unwrap();
    world.append_known(exactly_once("t", "in time"), 11).await;

    let (world, receiver) = world.crash_and_resume(2, "receiver").await;
    let searched = async {
        loop {
            let known = granted(&world.attach(request("p")).await.unwrap());
            if known.incoming.values().all(|publish| publish.stage != PublishStage::Abandoned) {
                return known;
            }
        }
    };
    let known = within(searched).await;
    world.append_known(exactly_once("t", "late"), 22).await;
    world.publish_exactly_once(&["end"]).await;

    assert_eq!(stored(&known), [(1, 11, 1 << world.partition_of("receiver").0), (2, 22, 0)]);
    assert_eq!(payloads(&world.deliveries(&receiver, 2).await), ["in time", "end"]);
}

#[tokio::test]
async fn what_the_host_knows_of_a_publish_holds_over_a_reconnect_and_a_crash() {
    let world = World::new().await;
    let publisher = world.attach(request("p")).await.unwrap();
    world.store_exactly_once(&publisher, &[(1, 11), (2, 22)], &[], &[]).await.unwrap();
    world.report_in_flight(&publisher, InFlight { received: vec![id(2)], ..InFlight::default() });

    let publisher = world.attach(request("p")).await.unwrap();
    assert_eq!(granted(&publisher).received, [id(2)]);
    assert_eq!(stored(&granted(&publisher)), [(1, 11, 0), (2, 22, 0)]);
    world.stored().await;
    let (_world, publisher) = world.crash_and_resume(2, "p").await;
    assert_eq!(granted(&publisher).received, [id(2)], "of the other one nothing is in the log");
    assert_eq!(stored(&granted(&publisher)), [(1, 11, 0), (2, 22, 0)]);
}

/// The records may already be trimmed, so only the state shows that the message was published.
#[tokio::test]
async fn a_publish_whose_host_said_that_it_is_in_the_log_is_known_after_a_crash_whatever_the_log_has() {
    let world = World::new().await;
    let publisher = world.attach(request("p")).await.unwrap();
    world.store_exactly_once(&publisher, &[(1, 11)], &[], &[]).await.unwrap();

    world.store_exactly_once(&publisher, &[], &[1], &[]).await.unwrap();

    let (world, publisher) = world.crash_and_resume(2, "p").await;
    assert_eq!(granted(&publisher).received, [id(1)], "its repeat is not published");
    world.store_exactly_once(&publisher, &[], &[], &[1]).await.unwrap();
    let (_world, publisher) = world.crash_and_resume(3, "p").await;
    assert_eq!(granted(&publisher).received, []);
    assert_eq!(stored(&granted(&publisher)), [], "PUBREL ends it");
}

#[tokio::test]
async fn exchanges_end_with_their_session_and_only_the_present_connection_has_a_word() {
    let world = World::new().await;
    let client = world.subscriber_with(request("c"), "t", QoS::ExactlyOnce).await;
    world.publish(exactly_once("t", "1")).await;
    world.deliveries(&client, 1).await;
    world.store_exactly_once(&client, &[(1, 11)], &[], &[]).await.unwrap();

    let anew = tidemill_core::attach::AttachRequest { clean_start: true, ..request("c") };
    let anew = world.attach(anew).await.unwrap();

    assert_eq!(granted(&anew), InFlight::default());
    assert_eq!(world.store_exactly_once(&client, &[(1, 11)], &[], &[]).await, Err(OwnerError::TakenOver));
    world.stored().await;
    let kinds = [5_u8, 6];
    let left = world.state().await.into_iter().filter(|entry| kinds.contains(&entry.key[1])).count();
    assert_eq!(left, 0, "no key of an exchange is left");
}

/// The cursor of a session may be stored later than the packet ids of the messages that were handed out.
#[tokio::test]
async fn an_offset_that_only_an_exchange_names_is_known_too() {
    let world = World::new().await;
    let client = world.subscriber("c", "a").await;
    let before = world.publish_text("a", "before").await;
    world.deliveries(&client, 1).await;
    world.stop().await;
    let (partition, offset) = (before[0].0, before[0].1 + 1_000);
    let session = world.queue(&client);
    let out = SessionOut { queue: session.clone(), partition, offset, released: false };
    let packet_id = PacketId::new(40_000).unwrap();
    world.overwrite(partition, StateKey::SessionOut { session, packet_id }, out.encode()).await;
    world.log.set_capabilities(Capabilities::EXCLUSIVE);
    // This loses no record, but lets the log open although it ends below a known offset.
    world.log.lose_from(partition, before[0].1 + 1);

    let world = world.successor();
    world.start(5).await;
    world.attach(request("c")).await.unwrap();

    let after = world.publish_text("a", "after").await;
    assert!(after[0].1 > offset, "{after:?} comes after {offset}");
}

#[tokio::test]
async fn a_reconnect_keeps_the_order_of_pubrels_if_the_report_of_a_pubrec_was_lost() {
    let world = World::new().await;
    let client = world.subscriber_with(request("c"), "t", QoS::ExactlyOnce).await;
    world.publish_exactly_once(&["1", "2"]).await;
    let deliveries = world.deliveries(&client, 2).await;
    let mut host = Outbound::resume(std::num::NonZeroU16::MAX, granted(&client).outgoing);
    for one in &deliveries {
        host.admit(one.qos, one.packet_id, Source::Queue(one.offset), || unreachable!("it is sent at once"));
        host.handle_pubrec(one.packet_id.unwrap(), false).unwrap();
    }
    world.step(&client, vec![deliveries[1].offset], Vec::new());

    let in_flight = Some(Box::new(InFlight { outgoing: host.take_in_flight(), ..InFlight::default() }));
    world.report(Detach { in_flight, ..Detach::unbegun(client.id.clone(), client.grant.connection) });

    let outgoing = granted(&world.attach(request("c")).await.unwrap()).outgoing;
    assert_eq!(
        (outgoing.released, outgoing.queue),
        (vec![id(OWNER_IDS_FROM), id(OWNER_IDS_FROM + 1)], vec![])
    );
}
