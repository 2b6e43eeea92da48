//! The guarantees of streams, on one broker and on three.

mod history;
mod waiting;

use crate::client::Client;
use crate::steps::Endpoint;
use crate::worlds::cluster::Cluster;
use crate::worlds::tenants::{also, mapped, mapped_filter, mapped_topic};
use crate::worlds::{World, until};
use std::sync::Arc;
use std::time::Duration;
use tidemill_broker::assembly::Running;
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, Version};
use tidemill_core::partition::Partition;
use tidemill_core::stream::receipt::Verdict;
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_server::router::{Publisher, RouteCache};
use tidemill_server::stream_service::{Consumer, Outgoing, Receive, Received, StreamError, WAIT_MAX};
use tidemill_store::Capabilities;
use tidemill_store::logs::StreamName;
use tidemill_store::memory::MemoryLog;
use tidemill_streams::capture::Capture;
use tidemill_streams::capture::Intake;
use tidemill_streams::service::Streams;

// Stream names are broker-wide, and a stream belongs to one tenant.
also!(in_one_tenant, both_worlds:
    a_publish_at_any_qos_is_captured_once_by_each_stream,
    each_kind_of_last_reads_on_from_its_place_across_the_seam,
    a_repeat_gets_the_timestamp_of_the_first,
    waiting_clients_of_a_consumer_get_each_message_once,
    a_key_waits_for_the_end_of_its_message,
    a_message_that_fails_too_often_is_a_dead_letter_once,
);

fn chat(more: &str) -> String {
    format!("streams:\n- {{name: chat, filters: [t, 't/#'], {more}}}\n")
}

fn of(running: &Running) -> &Streams {
    &running.data_path().streams
}

/// The first and the last broker.
fn ends(world: &World) -> (&Streams, &Streams) {
    (of(world.all()[0]), of(world.all().last().unwrap()))
}

fn outgoing(topic: &str, payload: impl ToString) -> Outgoing {
    let message = Message {
        payload: payload.to_string().into(),
        qos: QoS::AtLeastOnce,
        retain: false,
        ..Message::clearing(mapped_topic(topic), 0)
    };
    Outgoing { message: Arc::new(message), unique_id: None }
}

/// Repeats it with the same ids if the owner is slow.
async fn send(streams: &Streams, mut messages: Vec<Outgoing>) -> Vec<Timestamp> {
    static IDS: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(100);
    for one in &mut messages {
        one.unique_id.get_or_insert(IDS.fetch_add(1, std::sync::atomic::Ordering::Relaxed).into());
    }
    for _ in 0..10 {
        if let Some(timestamps) = streams.send("chat", messages.clone()).await.unwrap() {
            return timestamps;
        }
    }
    panic!("no owner tells the timestamps")
}

fn reading(last: &str, max: usize) -> Receive {
    Receive {
        consumer: None,
        last: Some(last.into()),
        max,
        bytes_max: usize::MAX,
        wait: WAIT_MAX,
        filter: None,
    }
}

fn taking(max: usize) -> Receive {
    Receive {
        consumer: Some(Consumer {
            name: "c".into(),
            visibility_timeout: Some(Duration::from_secs(3_600)),
            is_alone: false,
        }),
        ..reading("", max)
    }
}

fn at_once(request: Receive) -> Receive {
    Receive { wait: Duration::ZERO, ..request }
}

fn payloads(received: &Received) -> Vec<&str> {
    received.messages.iter().map(|one| str::from_utf8(&one.message.payload).unwrap()).collect()
}

/// All that is there, in answers of 7.
async fn read(streams: &Streams, last: &str, filter: &str) -> Vec<Timestamp> {
    let (mut last, mut all) = (last.to_owned(), Vec::new());
    loop {
        let received = streams
            .receive("chat", Receive { filter: Some(mapped_filter(filter)), ..at_once(reading(&last, 7)) })
            .await
            .unwrap();
        all.extend(received.messages.iter().map(|one| one.timestamp));
        if !received.has_more {
            return all;
        }
        last = received.last;
    }
}

async fn settle(streams: &Streams, name: &str, received: &Received, verdict: Verdict) {
    assert_eq!(
        streams.settle(name, "c", received.messages.iter().map(|one| (one.id, verdict)).collect()).await,
        Ok(Vec::new())
    );
}

async fn a_publish_at_any_qos_is_captured_once_by_each_stream() {
    let world = World::start_with(&(chat("") + "- {name: all, filters: ['#']}")).await;
    let (near, far) = ends(&world);
    let mut client = Client::connect(world.address(), Version::V3_1_1, "publisher").await;

    client.send(super::message("0", QoS::AtMostOnce, false)).await;
    super::publish(&mut client, super::message("1", QoS::AtLeastOnce, true)).await;
    super::publish(&mut client, super::message("2", QoS::ExactlyOnce, false)).await;
    client.subscribe(&[("t/sent", QoS::AtMostOnce)]).await;
    send(near, vec![outgoing("t/sent", 3)]).await;

    assert_eq!(super::payload(&client.receive().await), "3");
    for name in ["chat", "all"] {
        far.receive(name, reading("latest", 0)).await.unwrap();
        assert_eq!(payloads(&far.receive(name, reading("", 9)).await.unwrap()), ["0", "1", "2", "3"]);
    }
}

async fn each_kind_of_last_reads_on_from_its_place_across_the_seam() {
    let folder = tempfile::tempdir().unwrap();
    let world = World::start_with(&chat(&format!(
        "hotBytes: 1048576, archive: {{url: 'file://{}'}}",
        folder.path().display()
    )))
    .await;
    let sent = send(
        ends(&world).0,
        (0..30).map(|number| outgoing(&format!("t/{}", number % 2), "x".repeat(50_000))).collect(),
    )
    .await;
    until(|| world.counted("tidemill_stream_segments_written_total") > 0).await;
    // This commit has the segment, too.
    ends(&world).0.receive("chat", taking(0)).await.unwrap();
    let world = if world.is_cluster() { world } else { world.restart().await };

    assert_eq!(read(ends(&world).1, &sent[27].to_string(), "#").await, sent[28..]);
    assert_eq!(world.counted("tidemill_stream_archive_reads_total"), 0);
    for streams in world.all().into_iter().map(of) {
        assert_eq!(read(streams, "earliest", "#").await, sent);
        assert_eq!(read(streams, &sent[3].to_string(), "#").await, sent[4..]);
        assert_eq!(
            read(streams, "2020-01-01T01:00:00+01:00", "t/0").await,
            sent.iter().copied().step_by(2).collect::<Vec<_>>()
        );
        assert_eq!(read(streams, "latest", "#").await, []);
    }
    assert!(world.counted("tidemill_stream_archive_reads_total") > 0);
}

async fn a_repeat_gets_the_timestamp_of_the_first() {
    let world = World::start_with(&chat("partitions: 3, key: none")).await;
    let (near, far) = ends(&world);
    let with_ids =
        |ids: &[u128]| ids.iter().map(|id| Outgoing { unique_id: Some(*id), ..outgoing("t", id) }).collect();

    let first = send(near, with_ids(&[1, 2])).await;
    let second = send(far, with_ids(&[2, 3, 3])).await;

    assert_eq!((second[0], second[1]), (first[1], second[2]));
    assert_eq!(read(far, "", "#").await.len(), 3);
}

async fn waiting_clients_of_a_consumer_get_each_message_once() {
    let world = World::start_with(&chat("partitions: 3, key: none, deliveries: 1")).await;
    let clients =
        world.all().into_iter().cycle().take(9).map(|running| of(running).receive("chat", taking(1)));

    let (answers, mut sent) = tokio::join!(
        futures::future::try_join_all(clients),
        send(ends(&world).0, (0..9).map(|number| outgoing("t", number)).collect())
    );

    let mut got: Vec<_> =
        answers.unwrap().iter().flat_map(|answer| &answer.messages).map(|one| one.timestamp).collect();
    got.sort();
    sent.sort();
    assert_eq!(got, sent);
}

async fn a_key_waits_for_the_end_of_its_message() {
    let world = World::start_with(&chat("")).await;
    let (near, far) = ends(&world);
    send(near, vec![outgoing("t/a", "a1"), outgoing("t/a", "a2"), outgoing("t/b", "b1")]).await;
    let first = near.receive("chat", taking(1)).await.unwrap();
    let second = far.receive("chat", taking(9)).await.unwrap();
    assert_eq!((payloads(&first), payloads(&second), second.is_blocked), (vec!["a1"], vec!["b1"], true));

    let (third, ()) =
        tokio::join!(far.receive("chat", taking(9)), settle(near, "chat", &first, Verdict::Ack));

    assert_eq!(payloads(&third.unwrap()), ["a2"]);
}

async fn a_message_that_fails_too_often_is_a_dead_letter_once() {
    let world = World::start_with(
        &(chat("maxAttempts: 2") + "- {name: dead, filters: ['$dead/stream/#'], maxAttempts: 2}"),
    )
    .await;
    let (near, far) = ends(&world);
    let sent = send(near, vec![outgoing("t", "bad")]).await;

    for name in ["chat", "dead"] {
        for attempt in [1, 2] {
            let received = far.receive(name, taking(9)).await.unwrap();
            assert_eq!((payloads(&received), received.messages[0].id.attempt), (vec!["bad"], attempt));
            settle(near, name, &received, Verdict::Retry { delay_ms: 0 }).await;
        }
        assert!(far.receive(name, at_once(taking(9))).await.unwrap().messages.is_empty());
    }

    let [letter] = &far.receive("dead", at_once(reading("", 9))).await.unwrap().messages[..] else {
        panic!("not one")
    };
    let said: Vec<_> = letter
        .message
        .properties
        .iter()
        .flat_map(|all| &all.user_properties)
        .map(|(_, value)| &**value)
        .collect();
    assert_eq!(letter.message.topic.as_str(), mapped("$dead/stream/chat/c"));
    assert_eq!(said, ["maxAttempts", "t", &sent[0].to_string(), "2"]);
    assert_eq!(world.counted("tidemill_stream_dropped_total{stream=\"dead\"}"), 1);
}

async fn give_all(cluster: &Cluster, node: usize) {
    for group in 0..3 {
        cluster.give(group, node).await;
    }
}

async fn timestamps_and_acknowledgements_move_with_their_group() {
    let cluster = Cluster::start(&chat("")).await;
    let streams = of(&cluster.nodes[0].running);
    let sent = send(streams, (0..3).map(|number| outgoing("t", number)).collect()).await;

    for node in 0..3 {
        give_all(&cluster, node).await;

        let received = streams.receive("chat", taking(1)).await.unwrap();
        assert_eq!(payloads(&received), [node.to_string()]);
        settle(streams, "chat", &received, Verdict::Ack).await;
        assert_eq!(read(streams, "", "#").await, sent);
    }
}

async fn a_puback_waits_for_the_commit_of_the_stream() {
    let cluster = Cluster::start(&chat("")).await;
    let log = cluster.nodes[0].log.stream(StreamName::parse("chat").unwrap(), 1).unwrap();
    let mut client = Client::connect(cluster.address(0), Version::V3_1_1, "publisher").await;
    log.hold_appends();

    client.send(super::message("held", QoS::AtLeastOnce, false)).await;
    assert!(client.ping().await.is_empty());
    log.release_appends();

    assert_eq!(client.receive().await.first_byte, 0x40);
}

async fn damage_is_passed_only_by_who_says_so() {
    let cluster = Cluster::start(&chat("")).await;
    let streams = of(&cluster.nodes[0].running);
    send(streams, vec![outgoing("t", "damaged")]).await;
    streams.receive("chat", taking(0)).await.unwrap();
    cluster.nodes[1].log.stream(StreamName::parse("chat").unwrap(), 1).unwrap().damage(Partition(0), 0);
    give_all(&cluster, 1).await;
    send(streams, vec![outgoing("t", "whole")]).await;

    for request in [reading("", 9), taking(9)] {
        let Err(StreamError::Damaged { last, .. }) = streams.receive("chat", request.clone()).await else {
            panic!("no damage")
        };
        assert_eq!(
            payloads(&streams.receive("chat", Receive { last: Some(last), ..request }).await.unwrap()),
            ["whole"]
        );
    }
}

async fn a_stream_that_is_made_again_is_empty_and_refuses_old_tokens() {
    let world = World::start_with(&chat("")).await;
    let (streams, _) = ends(&world);
    send(streams, vec![outgoing("t", "old")]).await;
    let (definition, old) =
        (streams.definition("chat").unwrap(), streams.receive("chat", reading("", 9)).await.unwrap().last);

    let (waited, deleted) = tokio::join!(streams.receive("chat", reading(&old, 9)), streams.delete("chat"));
    assert_eq!((waited.err(), deleted), (Some(StreamError::Unknown { stream: "chat".into() }), Ok(())));
    assert_eq!(streams.define(definition).await, Ok(true));
    let sent = send(streams, vec![outgoing("t", "new")]).await;

    let world = world.restart().await;
    assert_eq!(read(ends(&world).0, "latest", "#").await, []);
    assert_eq!(read(ends(&world).0, "", "#").await, sent);
    assert!(
        ends(&world)
            .0
            .receive("chat", reading(&old, 9))
            .await
            .unwrap_err()
            .to_string()
            .contains("a deleted stream")
    );
}

async fn a_log_that_was_cut_off_and_has_grown_again_continues_when_the_loss_is_accepted() {
    let cluster = Cluster::start(&chat("")).await;
    let streams = of(&cluster.nodes[0].running);
    let sent = send(streams, vec![outgoing("t", "kept"), outgoing("t", "lost"), outgoing("t", "lost")]).await;
    streams.receive("chat", taking(0)).await.unwrap();
    let mut client = Client::connect(cluster.address(0), Version::V3_1_1, "publisher").await;
    for group in 0..3 {
        cluster.take(group).await;
    }
    truncatable_log(&cluster, 0).lose_from(Partition(0), 1);
    for payload in ["b", "c", "d"] {
        super::publish(&mut client, super::message(payload, QoS::AtLeastOnce, false)).await;
    }

    give_all(&cluster, 1).await;

    let troubles = &cluster.nodes[1].running.data_path().troubles;
    until(|| troubles.all().iter().any(|trouble| trouble.reason.contains("truncated"))).await;
    let (router, topic) = (&cluster.nodes[0].running.data_path().router, mapped_topic("t"));
    let intake = || router.sinks_of::<Capture>(&topic, &mut RouteCache::new(Publisher::Other))[0].intake();
    until(|| intake() == Intake::Full).await;
    assert_eq!(payloads(&streams.receive("chat", reading("", 9)).await.unwrap()), ["kept"]);

    assert_eq!(streams.accept_loss("chat").await, Ok(true));

    until(|| intake() == Intake::Open).await;
    let newest = send(streams, vec![outgoing("t", "e")]).await;
    let all = read(streams, "", "#").await;
    assert_eq!((all.len(), all[0], all[4]), (5, sent[0], newest[0]));
    give_all(&cluster, 2).await;
    assert_eq!(read(streams, "", "#").await, all);
    assert_eq!(read(streams, &sent[2].to_string(), "#").await, all[1..]);
    let received = streams.receive("chat", at_once(taking(9))).await.unwrap();
    assert_eq!(payloads(&received), ["kept", "b", "c", "d", "e"]);
    assert!(received.missed_until_ms.is_some());
}

async fn a_log_that_is_truncated_twice_while_it_is_read_continues_each_time() {
    let cluster = Cluster::start(&chat("")).await;
    let (streams, troubles) = (of(&cluster.nodes[1].running), &cluster.nodes[1].running.data_path().troubles);
    let log = truncatable_log(&cluster, 1);
    let (router, topic) = (&cluster.nodes[1].running.data_path().router, mapped_topic("t"));
    let intake = || router.sinks_of::<Capture>(&topic, &mut RouteCache::new(Publisher::Other))[0].intake();
    give_all(&cluster, 1).await;
    let sent = send(streams, (0..4).map(|number| outgoing("t", number)).collect()).await;

    for kept in [3, 1] {
        log.lose_from(Partition(0), kept as u64);
        until(|| troubles.all().iter().any(|trouble| trouble.reason.contains("truncated"))).await;
        until(|| intake() == Intake::Full).await;
        assert_eq!(streams.accept_loss("chat").await, Ok(true));
        until(|| intake() == Intake::Open).await;

        let new = send(streams, vec![outgoing("t", "new")]).await;
        assert_eq!(read(streams, "", "#").await, [&sent[..kept], &new].concat());
    }
}

async fn a_corrupt_record_that_no_owner_has_read_is_skipped_when_the_loss_is_accepted() {
    let cluster = Cluster::start(&chat("")).await;
    let (streams, troubles) = (of(&cluster.nodes[0].running), &cluster.nodes[1].running.data_path().troubles);
    let mut client = Client::connect(cluster.address(0), Version::V3_1_1, "publisher").await;
    for group in 0..3 {
        cluster.take(group).await;
    }
    for payload in ["a", "corrupt", "b"] {
        super::publish(&mut client, super::message(payload, QoS::AtLeastOnce, false)).await;
    }
    cluster.nodes[1].log.stream(StreamName::parse("chat").unwrap(), 1).unwrap().damage(Partition(0), 1);
    give_all(&cluster, 1).await;
    until(|| troubles.all().iter().any(|trouble| trouble.reason.contains("accept-loss"))).await;

    assert_eq!(streams.accept_loss("chat").await, Ok(true));

    streams.receive("chat", reading("latest", 0)).await.unwrap();
    give_all(&cluster, 2).await;
    let received = streams.receive("chat", at_once(reading("", 9))).await.unwrap();
    assert_eq!((payloads(&received), received.missed_until_ms.is_some()), (vec!["a", "b"], true));
}

async fn a_truncation_is_found_when_the_log_has_grown_beyond_its_reader() {
    let cluster = Cluster::start(&chat("")).await;
    let streams = of(&cluster.nodes[1].running);
    let log = truncatable_log(&cluster, 1);
    give_all(&cluster, 1).await;
    send(streams, vec![outgoing("t", "kept"), outgoing("t", "lost")]).await;

    // On this runtime, the owner does not run between the truncation and the appends.
    log.lose_from(Partition(0), 1);
    streams.send("chat", ["a", "b", "c"].map(|word| outgoing("t", word)).into()).await.unwrap();

    until(|| !streams.log_losses().is_empty()).await;
    assert_eq!(streams.accept_loss("chat").await, Ok(true));
    streams.receive("chat", reading("latest", 0)).await.unwrap();
    assert_eq!(payloads(&streams.receive("chat", reading("", 9)).await.unwrap()), ["kept", "a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_resumes_when_a_previous_leader_no_longer_hides_the_end_of_its_log() {
    let cluster = Cluster::start(&chat("")).await;
    let streams = of(&cluster.nodes[1].running);
    let log = truncatable_log(&cluster, 1);
    give_all(&cluster, 1).await;
    send(streams, vec![outgoing("t", "a"), outgoing("t", "b")]).await;
    let show = log.hide_from(Partition(0), 1);
    until(|| !streams.log_losses().is_empty()).await;

    show();

    until(|| streams.log_losses().is_empty()).await;
    let received = streams.receive("chat", reading("", 9)).await.unwrap();
    assert_eq!((payloads(&received), received.missed_until_ms), (vec!["a", "b"], None));
}

/// The log of the stream `chat` at one broker. It behaves like a Kafka topic from now on.
fn truncatable_log(cluster: &Cluster, node: usize) -> Arc<MemoryLog> {
    let log = cluster.nodes[node].log.stream(StreamName::parse("chat").unwrap(), 1).unwrap();
    log.set_capabilities(Capabilities::EXTERNALLY_MANAGED);
    log
}

also!(in_one_tenant, "current_thread": a_truncation_is_found_when_the_log_has_grown_beyond_its_reader);
also!(in_one_tenant, "multi_thread":
    timestamps_and_acknowledgements_move_with_their_group,
    a_puback_waits_for_the_commit_of_the_stream,
    damage_is_passed_only_by_who_says_so,
    a_stream_that_is_made_again_is_empty_and_refuses_old_tokens,
    a_log_that_was_cut_off_and_has_grown_again_continues_when_the_loss_is_accepted,
    a_log_that_is_truncated_twice_while_it_is_read_continues_each_time,
    a_corrupt_record_that_no_owner_has_read_is_skipped_when_the_loss_is_accepted,
);
