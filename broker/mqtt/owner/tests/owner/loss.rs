//! Queues continue after lost records, duplicates, and records of other programs.

use super::values::{message, numbers, options, payloads, request, subscription, windowed, within};
use super::world::{Client, World};
use bytes::Bytes;
use std::time::Duration;
use tidemill_core::attach::OwnerError;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::partition::Partition;
use tidemill_core::queue::limits::DropReason;
use tidemill_owner::refused::Acceptance;
use tidemill_store::Capabilities;
use tidemill_store::memory::Offsets;
use tidemill_store::{Log, Sequence};

impl World {
    async fn append(&self, partition: Partition, bytes: Bytes) {
        self.append_built(partition, |_| bytes.clone()).await.unwrap();
    }
}

/// On a log like that of Kafka.
async fn world() -> World {
    let world = World::new().await;
    world.log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    world
}

async fn comes_back(world: &World, client_id: &str) -> Client {
    world.attach(windowed(client_id, u16::MAX)).await.unwrap()
}

/// Accepts what a partition has lost, and waits until it is served.
async fn accept(world: &World, partition: Partition) {
    let served = async {
        while world.owner.accept_loss(partition).await != Ok(Acceptance::NothingLost) {
            tokio::task::yield_now().await;
        }
    };
    within(served).await;
}

#[tokio::test]
async fn a_store_that_never_reuses_offsets_is_not_searched_when_it_ends_too_early() {
    let world = World::new().await;
    let client = world.subscriber("c", "a").await;
    let partition = world.partition_of("c");
    let offsets = world.publish_numbers(0..3).await;
    // The state then refers to the end of the log.
    world.subscribe(&client, vec![subscription("b", options(QoS::AtLeastOnce))]).await.unwrap();
    world.stop().await;
    world.log.lose_from(partition, offsets[1]);

    let world = world.crash(2).await;

    world.until(|| world.metrics.partitions_refused.get() == 1).await;
    assert_eq!(world.log.bounds(partition).await.unwrap().end, offsets[1], "no filler was appended");
}

#[tokio::test]
async fn a_log_that_lost_its_end_is_refused_until_that_is_accepted_and_what_came_since_is_delivered() {
    let mut world = world().await;
    let client = world.subscriber("c", "a").await;
    let partition = world.partition_of("c");
    world.publish_numbers(0..20).await;
    let deliveries = world.deliveries(&client, 20).await;
    world.ack(&client, deliveries[..5].iter().map(|delivery| delivery.offset).collect());
    world.stored().await;
    world.stop().await;
    world.log.lose_from(partition, deliveries[10].offset);
    world.log.age(partition, Duration::from_secs(60));
    world.publish_text("a", "unnoticed").await;

    for epoch in 5..7 {
        world = world.successor();
        world.start(epoch).await;
        assert_eq!(world.attach(request("c")).await.err(), Some(OwnerError::Unavailable));
        assert_eq!(world.metrics.partitions_refused.get(), 1);
        world.publish_text("a", "meanwhile").await;
    }
    assert_eq!(world.owner.refused_partitions().await[0].partition, partition);
    accept(&world, partition).await;

    let client = comes_back(&world, "c").await;
    world.publish_text("a", "after").await;
    let again = payloads(&world.deliveries(&client, 9).await);
    assert_eq!(again, ["5", "6", "7", "8", "9", "unnoticed", "meanwhile", "meanwhile", "after"]);
    assert_eq!(world.metrics.records_lost.get(), 10);
    assert_eq!(world.owner.accept_loss(partition).await, Ok(Acceptance::NothingLost));
}

#[tokio::test]
async fn a_log_that_loses_its_end_under_its_owner_is_refused_and_connections_come_back_when_that_is_accepted()
{
    let world = world().await;
    let client = world.subscriber("c", "a").await;
    let partition = world.partition_of("c");
    let offsets = world.publish_numbers(0..20).await;
    world.deliveries(&client, 20).await;

    world.log.lose_from(partition, offsets[10]);
    world.publish_text("a", "unnoticed").await;
    world.until(|| world.metrics.partitions_refused.get() == 1).await;
    world.publish_text("a", "meanwhile").await;
    assert_eq!(world.owner.accept_loss(partition).await, Ok(Acceptance::Begun));
    world.until(|| !world.hosts.taken_over().is_empty()).await;
    // Its host has not closed it yet.
    world.ack(&client, offsets[10..].to_vec());
    world.detach(&client).await;
    accept(&world, partition).await;

    let client = comes_back(&world, "c").await;
    let again = payloads(&world.deliveries(&client, 12).await);
    assert_eq!(again, [numbers(0..10), vec!["unnoticed".to_owned(), "meanwhile".to_owned()]].concat());
    assert_eq!(world.metrics.records_lost.get(), 10);
}

#[tokio::test]
async fn a_log_that_was_cut_off_and_has_grown_beyond_its_reader_is_noticed_by_what_is_missing() {
    let world = world().await;
    world.away("c", "a").await;
    let partition = world.partition_of("c");
    let offsets = world.publish_numbers(0..20).await;
    world.until(|| world.metrics.records_read.get() == 20).await;
    let end = world.log.bounds(partition).await.unwrap().end;

    // In one step for the reader.
    world.log.make_unreadable();
    world.log.lose_from(partition, offsets[10]);
    let mut new = 1;
    while world.publish_text("a", "new").await[0].1 < end {
        new += 1;
    }
    world.log.make_readable();
    world.until(|| world.metrics.partitions_refused.get() == 1).await;
    accept(&world, partition).await;

    let client = comes_back(&world, "c").await;
    let expected = [numbers(0..10), vec!["new".to_owned(); new]].concat();
    assert_eq!(payloads(&world.deliveries(&client, expected.len()).await), expected);
}

#[tokio::test]
async fn a_truncation_is_found_when_a_new_broker_has_refilled_the_log_during_a_failover_or_an_outage() {
    for has_owner in [false, true] {
        let world = World::with_offsets(Offsets::Contiguous).await;
        world.log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
        let (client, partition) = (world.subscriber("c", "a").await, world.partition_of("c"));
        let offsets = world.publish_numbers(0..20).await;
        world.deliveries(&client, 20).await;
        world.ack(&client, offsets.clone());
        world.detach(&client).await;
        world.stored().await;
        if has_owner {
            world.log.make_unreadable();
        } else {
            world.stop().await;
        }

        world.log.lose_from(partition, offsets[10]);
        world.log.age(partition, Duration::from_secs(60));
        // The truncation has woken the reader, whose read now fails.
        tokio::task::yield_now().await;
        for sequence in 0..12 {
            let record = world.record(message("a", "new"), Sequence { producer: 9, sequence });
            world.append(partition, record.encode()).await;
        }
        if has_owner {
            world.log.make_readable()
        } else {
            world.start(2).await
        }

        world.until(|| world.metrics.partitions_refused.get() == 1).await;
        accept(&world, partition).await;
        let client = comes_back(&world, "c").await;
        assert_eq!(payloads(&world.deliveries(&client, 12).await), ["new"; 12]);
    }
}

#[tokio::test]
async fn a_log_that_was_made_again_is_read_from_its_beginning_by_every_session() {
    let world = world().await;
    world.away("idle", "a").await;
    world.away("waiting", "a").await;
    world.publish_numbers(0..10).await;
    // It has received everything, and knows only offsets that the new log will have later.
    let idle = comes_back(&world, "idle").await;
    let offsets = world.deliveries(&idle, 10).await.iter().map(|delivery| delivery.offset).collect();
    world.ack(&idle, offsets);
    world.away("late", "a").await;
    world.detach(&idle).await;
    world.stored().await;
    world.stop().await;
    world.partitioning.partitions().for_each(|partition| world.log.lose_from(partition, 0));

    world.publish_text("a", "new").await;
    world.start(2).await;
    world.until(|| world.metrics.partitions_refused.get() > 0).await;
    for partition in world.partitioning.partitions() {
        accept(&world, partition).await;
    }

    // What was set back is stored.
    let world = world.crash(3).await;
    world.publish_text("a", "later").await;
    for client_id in ["idle", "waiting", "late"] {
        let client = comes_back(&world, client_id).await;
        assert_eq!(payloads(&world.deliveries(&client, 2).await), ["new", "later"], "{client_id}");
    }
}

#[tokio::test]
async fn the_packet_id_of_a_lost_message_is_released_before_another_message_gets_it() {
    // One record is lost, and the next one takes its place.
    let world = World::with_offsets(Offsets::Contiguous).await;
    world.log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    let client = world.attach(request("c")).await.unwrap();
    let partition = world.partition_of("c");
    world.subscribe(&client, vec![subscription("a", options(QoS::ExactlyOnce))]).await.unwrap();
    let at_qos_2 = |text| Message { qos: QoS::ExactlyOnce, ..message("a", text) };
    world.publish(at_qos_2("kept")).await;
    let lost = world.publish(at_qos_2("lost")).await[0].1;
    let sent: Vec<_> = world.deliveries(&client, 2).await.iter().map(|one| one.packet_id.unwrap()).collect();

    world.log.lose_from(partition, lost);
    world.until(|| world.metrics.partitions_refused.get() == 1).await;
    world.publish(at_qos_2("new")).await;
    accept(&world, partition).await;
    world.detach(&client).await;

    let world = world.crash(2).await;
    let client = comes_back(&world, "c").await;
    let in_flight = client.grant.in_flight.clone().unwrap().outgoing;
    assert_eq!(in_flight.released, [sent[1]]);
    assert_eq!(in_flight.queue.iter().map(|one| one.packet_id).collect::<Vec<_>>(), [sent[0]]);
    let deliveries = world.deliveries(&client, 2).await;
    assert_eq!(payloads(&deliveries), ["kept", "new"]);
    assert!(deliveries[1].packet_id.is_some_and(|packet_id| !sent.contains(&packet_id)));
    world.step(&client, Vec::new(), vec![sent[1]]);
    world.stored().await;
    world.detach(&client).await;
    let client = comes_back(&world, "c").await;
    assert!(client.grant.in_flight.unwrap().outgoing.released.is_empty());
}

#[tokio::test]
async fn the_index_of_lost_records_hides_no_new_one() {
    let world = World::with_blocks_of(8).await;
    world.log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    world.away("c", "a").await;
    let partition = world.partition_of("c");
    let offsets = world.publish_numbers(0..60).await;
    world.until(|| world.metrics.records_read.get() == 60).await;
    world.stored().await;

    world.log.lose_from(partition, offsets[10]);
    for _ in 0..30 {
        world.publish_text("a", "new").await;
    }
    world.until(|| world.metrics.partitions_refused.get() == 1).await;
    accept(&world, partition).await;
    world.stored().await;

    let world = world.crash(2).await;
    let client = comes_back(&world, "c").await;
    let expected = [numbers(0..10), vec!["new".to_owned(); 30]].concat();
    assert_eq!(payloads(&world.deliveries(&client, 40).await), expected);
}

#[tokio::test]
async fn an_owner_that_dies_while_a_loss_is_accepted_leaves_the_rest_to_the_next_one() {
    for steps in [0, 5, 50, 500] {
        let world = world().await;
        world.away("c", "a").await;
        let partition = world.partition_of("c");
        let offsets = world.publish_numbers(0..20).await;
        world.until(|| world.metrics.records_read.get() == 20).await;
        world.stored().await;
        world.log.lose_from(partition, offsets[10]);
        world.publish_text("a", "new").await;
        world.until(|| world.metrics.partitions_refused.get() == 1).await;

        assert_eq!(world.owner.accept_loss(partition).await, Ok(Acceptance::Begun));
        for _ in 0..steps {
            tokio::task::yield_now().await;
        }
        let world = world.crash(2).await;
        accept(&world, partition).await;

        let client = comes_back(&world, "c").await;
        let expected = [numbers(0..10), vec!["new".to_owned()]].concat();
        assert_eq!(payloads(&world.deliveries(&client, 11).await), expected, "after {steps} steps");
    }
}

#[tokio::test]
async fn what_somebody_else_has_deleted_is_counted_and_the_queues_go_on_behind_it() {
    let world = world().await;
    world.away("c", "a").await;
    let partition = world.partition_of("c");
    let offsets = world.publish_numbers(0..20).await;
    world.until(|| world.metrics.records_read.get() == 20).await;
    world.stop().await;
    world.log.trim(partition, offsets[10]).await.unwrap();
    world.start(2).await;

    let client = comes_back(&world, "c").await;

    assert_eq!(payloads(&world.deliveries(&client, 10).await), numbers(10..20));
    assert_eq!(world.metrics.partitions_refused.get(), 0);
    assert_eq!(world.metrics.dropped(DropReason::Lost), 10);
}

#[tokio::test]
async fn what_is_deleted_while_the_owner_serves_is_lost_and_the_rest_comes() {
    let world = world().await;
    world.away("c", "a").await;
    let offsets = world.publish_numbers(0..1_500).await;
    world.until(|| world.metrics.records_read.get() == 1_500).await;
    world.log.trim(world.partition_of("c"), offsets[100]).await.unwrap();

    let client = comes_back(&world, "c").await;

    assert_eq!(payloads(&world.deliveries(&client, 1_400).await), numbers(100..1_500));
    assert!(world.metrics.dropped(DropReason::Lost) > 0);
}

#[tokio::test]
async fn a_record_of_another_program_is_passed_over_by_every_queue() {
    let world = world().await;
    let client = world.subscriber("here", "a").await;
    world.away("away", "a").await;

    world.publish_numbers(0..2).await;
    for partition in world.partitioning.partitions() {
        world.append(partition, Bytes::from_static(b"a line of text")).await;
        world.append(partition, Bytes::new()).await;
    }
    world.publish_text("a", "2").await;

    assert_eq!(payloads(&world.deliveries(&client, 3).await), numbers(0..3));
    world.until(|| world.metrics.records_unreadable.get() == 4).await;
    world.stored().await;
    let world = world.crash(2).await;
    let client = comes_back(&world, "away").await;
    assert_eq!(payloads(&world.deliveries(&client, 3).await), numbers(0..3));
    assert_eq!((world.metrics.partitions_refused.get(), world.metrics.queues_stopped.get()), (0, 0));
}

#[tokio::test]
async fn a_record_of_a_newer_release_waits_for_a_broker_that_reads_it_or_for_somebody_who_gives_it_up() {
    let world = world().await;
    world.away("c", "a").await;
    let partition = world.partition_of("c");
    world.append(partition, Bytes::from_static(&[3, 1, 1, 1])).await;
    world.publish_text("a", "behind").await;
    world.until(|| world.metrics.partitions_refused.get() == 1).await;

    assert_eq!(world.owner.accept_loss(partition).await, Ok(Acceptance::Begun));
    world.until(|| world.metrics.partitions_refused.get() == 0).await;

    let client = comes_back(&world, "c").await;
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["behind"]);
}

#[tokio::test]
async fn a_record_that_a_replaced_producer_appends_again_is_delivered_once() {
    let world = world().await;
    let client = world.subscriber("here", "a").await;
    world.away("away", "a").await;

    for sequence in [0, 1, 2, 1, 2, 3, 0] {
        let record = world.record(message("a", &sequence.to_string()), Sequence { producer: 9, sequence });
        for partition in world.partitioning.partitions() {
            world.append(partition, record.encode()).await;
        }
    }
    world.publish_text("a", "4").await;

    assert_eq!(payloads(&world.deliveries(&client, 5).await), numbers(0..5));
    assert_eq!(world.metrics.sequence_faults.get(), 0);
    world.stored().await;
    let world = world.crash(2).await;
    let client = comes_back(&world, "away").await;
    world.publish_text("a", "5").await;
    assert_eq!(payloads(&world.deliveries(&client, 6).await), numbers(0..6));
}
