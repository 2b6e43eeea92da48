//! The contract of the log and the state, as Kafka fulfils it. Needs a Kafka broker at `$TIDEMILL_E2E_KAFKA`
//! (`host:port`), where each test creates its own topics.

pub(super) mod storage;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rdkafka::admin::AdminOptions;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tidemill_contract::config::KafkaProducer;
use tidemill_contract::names::Topics;
use tidemill_contract::topics::Alteration;
use tidemill_core::partition::{Partition, PartitionGroup, Partitioning};
use tidemill_core::queue::queue_index::Block;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kafka::{admin_client, client_config};
use tidemill_e2e::processes::unique;
use tidemill_kafka::{Admin, TopicCreation, TopicsError, watermark_probe, watermarks};
use tidemill_store::conformance::{Handles, Store};
use tidemill_store::logs::{Logs, StreamName};
use tidemill_store::queue_index::IndexWrite;
use tidemill_store::state::{Commit, CommitOutcome, StateWrite};
use tidemill_store::{Log, LogReader, ReadError, ReadEvent};
use tidemill_store_kafka::{KafkaSettings, KafkaStorage};
use tidemill_testkit::wait;

/// A prefix that no other test and no other run uses.
fn new_prefix() -> String {
    unique(&format!("e2e.log.{}", UNIX_EPOCH.elapsed().unwrap().as_millis()))
}

fn settings(prefix: &str) -> KafkaSettings {
    storage::small_settings(kafka().unwrap(), prefix)
}

struct Kafka {
    settings: KafkaSettings,
    brokers: Mutex<Vec<Arc<KafkaStorage>>>,
}

impl Kafka {
    fn new() -> Self {
        Self::with(|_| {})
    }

    fn with(change: impl FnOnce(&mut KafkaSettings)) -> Self {
        let mut settings = settings(&new_prefix());
        settings.client.producer = tidemill_e2e::environment::producer().unwrap();
        change(&mut settings);
        Self { settings, brokers: Mutex::default() }
    }
}

impl Store for Kafka {
    fn partitioning(&self) -> Partitioning {
        self.settings.partitioning
    }

    fn open(&self) -> BoxFuture<'_, Handles> {
        Box::pin(async {
            let connected = KafkaStorage::connect(self.settings.clone(), TopicCreation::Create).await;
            let storage = connected.expect("kafka can be used");
            self.brokers.lock().push(Arc::clone(&storage));
            Handles::of(storage).await
        })
    }

    fn restart(&self) -> BoxFuture<'_, Handles> {
        Box::pin(async {
            let brokers = std::mem::take(&mut *self.brokers.lock());
            for broker in brokers {
                broker.close().await;
            }
            self.open().await
        })
    }
}

tidemill_store::log_conformance!(Kafka::new());
tidemill_store::index_conformance!(Kafka::new());

/// The tests that depend on the producer. `make soak` runs the whole suite with librdkafka.
mod with_librdkafka {
    use super::{Kafka, KafkaProducer};

    tidemill_store::log_conformance!(@tests Kafka::with(|settings| settings.client.producer = KafkaProducer::Librdkafka);
        append: many_threads_interleave_without_loss
        append: what_was_appended_is_read_back_equal
        append: sequence_numbers_have_no_gaps_per_producer_and_partition
        append: after_a_flood_the_log_is_relieved
        append: a_closed_log_commits_what_it_took_and_answers_closed
        logs: streams_have_their_own_partitions_and_are_read_side_by_side
    );
}

mod librdkafka_journal {
    use super::*;

    tidemill_store::log_conformance!(@tests Kafka::with(|settings| settings.client.producer = KafkaProducer::Librdkafka);
        owner: open_loads_the_last_values_only_and_no_deleted_key
        owner: a_commit_is_all_or_nothing
        owner: a_zombie_owner_is_refused_and_its_writes_never_appear
        owner: an_open_while_another_owner_commits_misses_nothing
        owner: an_unknown_outcome_can_be_repeated
        owner: committed_state_survives_a_restart
        prepare: a_prepared_open_fences_and_misses_no_change
        prepare: a_prepared_open_includes_the_commits_of_an_owner_in_between
    );
}

#[tokio::test]
async fn two_brokers_that_create_the_topics_at_once_both_succeed() {
    let prefix = new_prefix();

    let (one, other) = tokio::join!(
        KafkaStorage::connect(settings(&prefix), TopicCreation::Create),
        KafkaStorage::connect(settings(&prefix), TopicCreation::Create)
    );

    assert!(one.is_ok() && other.is_ok());
    assert!(KafkaStorage::connect(settings(&prefix), TopicCreation::Check).await.is_ok());
}

async fn problems(settings: KafkaSettings) -> Vec<String> {
    match KafkaStorage::connect(settings, TopicCreation::Check).await {
        Err(TopicsError::Refused { problems, .. }) => problems,
        Err(other) => panic!("{other}"),
        Ok(_) => Vec::new(),
    }
}

#[tokio::test]
async fn topics_that_do_not_fit_are_refused_in_plain_words() {
    let prefix = new_prefix();
    let missing = problems(settings(&prefix)).await;
    assert_eq!(missing[0], format!("{prefix}.log does not exist"));
    assert_eq!(missing.len(), 4);
    KafkaStorage::connect(settings(&prefix), TopicCreation::Create).await.unwrap();

    let partitioning = Partitioning::new(8, 2).unwrap();
    let other_partitions = problems(KafkaSettings { partitioning, ..settings(&prefix) }).await;
    let more_replicas = problems(KafkaSettings { replication_factor: 3, ..settings(&prefix) }).await;
    let stricter = problems(KafkaSettings { min_in_sync_replicas: 2, ..settings(&prefix) }).await;
    let larger = problems(KafkaSettings { maximum_packet_bytes: 2 << 20, ..settings(&prefix) }).await;

    assert_eq!(
        other_partitions[0],
        format!("{prefix}.log has 6 partitions instead of 8, and the partition count cannot be changed")
    );
    assert_eq!(more_replicas[0], format!("{prefix}.log has 1 replicas, fewer than 3"));
    assert_eq!(stricter[0], format!("{prefix}.log has min.insync.replicas=1, less than 2"));
    assert_eq!(
        larger[0],
        format!(
            "{prefix}.log has max.message.bytes=1114112, less than the 2162688 required for the largest packet"
        )
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_readers_than_consumers_take_turns_also_while_some_are_not_asked() {
    const READERS: usize = 40;
    let partition = Partition(2);
    let log = Handles::of(storage::connect(&settings(&new_prefix())).await).await.log;
    for number in 0..10_u8 {
        append(&*log, partition, number).await;
    }

    let mut readers: Vec<_> = (0..READERS).map(|_| log.reader(partition, 0)).collect();
    for reader in &mut readers {
        assert_eq!(read(&mut **reader, 10).await, (0..10).collect::<Vec<_>>());
    }
    for number in 10..20_u8 {
        append(&*log, partition, number).await;
    }

    for reader in &mut readers {
        assert_eq!(read(&mut **reader, 10).await, (10..20).collect::<Vec<_>>());
    }
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    wait::expect(what, Duration::from_secs(120), 50, || async { Ok(holds().await.then_some(())) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_waits_for_its_topic_tells_what_is_done_to_it_and_leaves_it_to_whoever_made_it() {
    let (settings, name) = (settings(&new_prefix()), StreamName::parse("chat.7").unwrap());
    let topic = [settings.topics.stream("chat.7")];
    let admin = Admin::connect(&settings.client, "test", Duration::from_secs(60)).unwrap();
    let maker = KafkaStorage::connect(settings.clone(), TopicCreation::Create).await.unwrap();
    let storage = KafkaStorage::connect(settings, TopicCreation::Check).await.unwrap();
    let told = async |what: &str| {
        let names_it = |reason: &str| reason.starts_with("stream chat.7: ") && reason.contains(what);
        until(what, async || storage.troubles().iter().any(|trouble| names_it(&trouble.reason))).await;
    };

    let log = Arc::clone(&storage).open_stream(name.clone(), 2).await.unwrap();
    let make_topic = async {
        assert!(matches!(log.bounds(Partition(1)).await, Err(ReadError::Unavailable { .. })));
        told("does not exist").await;
        Arc::clone(&maker).open_stream(name.clone(), 2).await.unwrap()
    };
    let ((), made) = tokio::join!(append(&*log, Partition(1), 7), make_topic);
    append(&*made, Partition(1), 8).await;
    assert_eq!(read(&mut *log.reader(Partition(1), 0), 2).await, [7, 8]);

    let settings = [("message.timestamp.type", "CreateTime".to_owned())].into();
    admin.alter(&[Alteration { topic: topic[0].clone(), settings, reasons: Vec::new() }]).await.unwrap();
    told("message.timestamp.type=CreateTime").await;

    Arc::clone(&storage).delete_stream(name.clone()).await.unwrap();
    assert_eq!(admin.describe(&topic).await.unwrap()[&topic[0]].partitions, 2);
    maker.delete_stream(name).await.unwrap();
    until("the topic is gone", async || admin.topic_ids(&topic).await.unwrap().is_empty()).await;
}

async fn append(log: &dyn Log, partition: Partition, number: u8) {
    storage::append(log, partition, |_| Bytes::copy_from_slice(&[number])).await;
}

async fn read(reader: &mut dyn LogReader, count: usize) -> Vec<u8> {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        if let ReadEvent::Records(records) = reader.next().await.expect("the log can be read") {
            numbers.extend(records.iter().map(|record| record.bytes[0]));
        }
    }
    numbers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_index_is_trimmed_with_the_log() {
    let (partition, settings) = (Partition(0), settings(&new_prefix()));
    let Handles { log, state, .. } = Handles::of(storage::connect(&settings).await).await;
    let mut opened = state.open(PartitionGroup(0), vec![partition, Partition(3)]).await.unwrap();
    // Two of them are read at a time.
    let bytes = Bytes::from(vec![1; 600 << 10]);
    let block = |first| Block { first, end: first + 1, bytes: bytes.clone() };
    let index = (0..6).map(|first| IndexWrite::Block { partition, block: block(first) }).collect();
    assert_eq!(opened.writer.commit(Commit { writes: Vec::new(), index }).await, CommitOutcome::Committed);
    for number in 0..6 {
        append(&*log, partition, number).await;
    }

    log.trim(partition, 5).await.unwrap();

    let probe = watermark_probe(&settings.client, 1 << 20).unwrap();
    assert_eq!(watermarks(&probe, &settings.topics.index(), 0).unwrap().0, 4);
    let left = state.index().unwrap().blocks(partition, 0).await.unwrap();
    assert_eq!(left, [block(4), block(5)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_is_stored_although_somebody_deleted_the_topic_of_the_index() {
    let (partition, settings) = (Partition(0), settings(&new_prefix()));
    let Handles { state, .. } = Handles::of(storage::connect(&settings).await).await;
    let mut opened = state.open(PartitionGroup(0), vec![partition, Partition(3)]).await.unwrap();
    let commit = |first| {
        let block = Block { first, end: first + 1, bytes: Bytes::from_static(b"b") };
        let value = Some(Bytes::from(first.to_string()));
        let write = StateWrite { partition, key: Bytes::from_static(b"k"), value };
        Commit { writes: vec![write], index: vec![IndexWrite::Block { partition, block }] }
    };
    assert_eq!(opened.writer.commit(commit(0)).await, CommitOutcome::Committed);

    let client = admin_client(&kafka().unwrap());
    let deleted = client.delete_topics(&[&settings.topics.index()], &AdminOptions::new()).await.unwrap();
    assert_eq!(deleted, [Ok(settings.topics.index())]);
    for first in 1..5 {
        assert_eq!(opened.writer.commit(commit(first)).await, CommitOutcome::Committed);
    }

    let opened = state.open(PartitionGroup(0), vec![partition, Partition(3)]).await.unwrap();
    assert_eq!(opened.entries[0].value, "4");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_former_owner_left_open_is_aborted_and_never_loaded() {
    let group = PartitionGroup(1);
    let prefix = new_prefix();
    let state = Handles::of(storage::connect(&settings(&prefix)).await).await.state;
    let mut former = state.open(group, vec![Partition(1), Partition(4)]).await.unwrap();
    let write = |value| StateWrite {
        partition: Partition(1),
        key: Bytes::from_static(b"k"),
        value: Some(Bytes::from_static(value)),
    };
    assert_eq!(former.writer.commit(vec![write(b"committed")].into()).await, CommitOutcome::Committed);
    let zombie = begin_transaction(&prefix, group, b"left open");

    let opened = state.open(group, vec![Partition(1), Partition(4)]).await.unwrap();

    assert_eq!(opened.entries.len(), 1);
    assert_eq!(opened.entries[0].value, "committed");
    assert!(zombie.commit_transaction(Duration::from_secs(10)).is_err(), "it was fenced");
    assert_eq!(former.writer.commit(vec![write(b"fenced")].into()).await, CommitOutcome::Fenced);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_that_was_fenced_goes_on_if_nobody_has_opened_its_group() {
    let group = PartitionGroup(1);
    let prefix = new_prefix();
    let state = Handles::of(storage::connect(&settings(&prefix)).await).await.state;
    let mut opened = state.open(group, vec![Partition(1), Partition(4)]).await.unwrap();
    let value = Some(Bytes::from_static(b"of the owner"));
    let write = StateWrite { partition: Partition(1), key: Bytes::from_static(b"k"), value };

    // Kafka fences the producer of a transaction that took too long in the same way.
    let zombie = begin_transaction(&prefix, group, b"left open");
    assert_eq!(opened.writer.commit(vec![write].into()).await, CommitOutcome::Committed);

    assert!(zombie.commit_transaction(Duration::from_secs(10)).is_err(), "it was fenced");
    let opened = state.open(group, vec![Partition(1), Partition(4)]).await.unwrap();
    assert_eq!(opened.entries[0].value, "of the owner");
}

/// A former owner that has written to the state, but not committed.
fn begin_transaction(prefix: &str, group: PartitionGroup, value: &[u8]) -> BaseProducer {
    let topics = Topics::new(prefix);
    let producer: BaseProducer = client_config(&kafka().unwrap())
        .set("transactional.id", topics.transactional_id(group.0))
        .create()
        .expect("the client can be configured");
    producer.init_transactions(Duration::from_secs(30)).expect("kafka answers");
    producer.begin_transaction().expect("a transaction can begin");
    let topic = topics.state();
    producer.send(BaseRecord::to(&topic).partition(1).key("k").payload(value)).expect("the client takes it");
    producer.flush(Duration::from_secs(30)).expect("kafka takes it");
    producer
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_gets_a_committed_record_at_once_with_the_offset_and_time_that_kafka_stored() {
    let (kafka, partition) = (Kafka::new(), Partition(1));
    let log = kafka.open().await.log;
    let mut follower = log.follower(partition, 0);
    storage::append(&*log, partition, |_| "direct".into()).await;

    let direct = futures::FutureExt::now_or_never(follower.next()).expect("the record needs no fetch");

    assert_eq!(direct.unwrap(), log.reader(partition, 0).next().await.unwrap());
}
