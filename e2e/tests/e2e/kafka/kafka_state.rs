//! The state in Kafka when Kafka stands still for a while, and when it has grown long. Tests that disturb Kafka start their own.

mod journal;
mod migration;

use crate::kafka::log_kafka::storage;
use bytes::Bytes;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::config::KafkaProducer;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::kafka::{KafkaCluster, Settings};
use tidemill_store::state::{CommitOutcome, OpenedGroup, State, StateWrite, StateWriter};
use tidemill_store_kafka::KafkaStorage;
use tokio::time::timeout;

const GROUP: PartitionGroup = PartitionGroup(1);
/// Longer than all commits that a test makes should take.
const PATIENCE: Duration = Duration::from_secs(120);

async fn connect(kafka: &KafkaCluster) -> Arc<KafkaStorage> {
    storage::connect(&storage::settings_of(&kafka.config("frozen").unwrap())).await
}

async fn open(storage: &KafkaStorage) -> OpenedGroup {
    storage.open(GROUP, vec![Partition(1), Partition(5)]).await.unwrap()
}

fn number(number: u32) -> Vec<StateWrite> {
    let write = |partition| StateWrite {
        partition: Partition(partition),
        key: Bytes::from_static(b"number"),
        value: Some(Bytes::from(number.to_string())),
    };
    vec![write(1), write(5)]
}

/// Repeats a commit until it is known what became of it, as an owner does.
async fn settle(writer: &mut dyn StateWriter, writes: Vec<StateWrite>) -> CommitOutcome {
    let settled = async {
        loop {
            match writer.commit(writes.clone().into()).await {
                CommitOutcome::Unknown => {}
                outcome @ (CommitOutcome::Committed | CommitOutcome::Fenced) => return outcome,
            }
        }
    };
    timeout(PATIENCE, settled).await.expect("kafka takes commits again")
}

/// Kafka takes the leaders away from a broker that is silent for 9 s, and aborts transactions that are open for too long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_keeps_its_group_when_kafka_was_frozen() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let storage = connect(&kafka).await;
    let mut opened = open(&storage).await;
    assert_eq!(settle(&mut *opened.writer, number(1)).await, CommitOutcome::Committed);

    kafka.freeze(1).unwrap();
    let (outcome, thawed) = tokio::join!(settle(&mut *opened.writer, number(2)), async {
        tokio::time::sleep(Duration::from_secs(12)).await;
        kafka.thaw(1)
    });

    thawed.unwrap();
    assert_eq!(outcome, CommitOutcome::Committed);
    assert_eq!(settle(&mut *opened.writer, number(3)).await, CommitOutcome::Committed);
    let values: Vec<_> = open(&storage).await.entries.into_iter().map(|entry| entry.value).collect();
    assert_eq!(values, ["3", "3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prepared_group_is_opened_from_the_changes_since_its_last_read() {
    let storage = storage::connect(&journal::settings(KafkaProducer::default())).await;
    let mut former = open(&storage).await;
    let write = |key: u32| StateWrite {
        partition: Partition(1),
        key: key.to_string().into(),
        value: Some("v".into()),
    };
    assert_eq!(settle(&mut *former.writer, (0..5_000).map(write).collect()).await, CommitOutcome::Committed);
    let mut prepared = storage.prepare(GROUP, vec![Partition(1), Partition(5)]).await.unwrap().unwrap();
    // Kafka shows a transaction to readers shortly after its commit.
    let read_all = async {
        let mut values = 0;
        while values < 5_000 {
            values += prepared.read().await.unwrap().iter().filter(|change| change.value.is_some()).count();
        }
    };
    timeout(PATIENCE, read_all).await.unwrap();
    assert_eq!(settle(&mut *former.writer, number(1)).await, CommitOutcome::Committed);

    let (mut changes, mut opened) = prepared.open().await.unwrap();

    changes.retain(|change| change.value.is_some());
    assert_eq!(changes, number(1));
    assert_eq!(settle(&mut *former.writer, number(2)).await, CommitOutcome::Fenced);
    assert_eq!(settle(&mut *opened.writer, number(3)).await, CommitOutcome::Committed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_opens_however_many_records_kafka_has_not_compacted() {
    const KEYS: u32 = 50_000;
    let records = if is_soak() { 20_000_000 } else { 500_000 };
    let properties = vec!["log.cleaner.enable=false".to_owned()];
    let kafka = KafkaCluster::start(Settings { properties, ..Settings::default() }).await.unwrap();
    let storage = connect(&kafka).await;
    let mut former = open(&storage).await;
    let rounds = records / KEYS;
    // About as long as a cursor.
    let value = |round: u32| Bytes::from(format!("{round:40}"));
    for round in 1..=rounds {
        let value = Some(value(round));
        let write = |key: u32| StateWrite {
            partition: Partition(if key.is_multiple_of(2) { 1 } else { 5 }),
            key: Bytes::from(format!("session-{key}")),
            value: value.clone(),
        };
        assert_eq!(
            settle(&mut *former.writer, (0..KEYS).map(write).collect()).await,
            CommitOutcome::Committed
        );
    }

    let started = Instant::now();
    let entries = open(&storage).await.entries;

    println!("figure: {records} records loaded in {:.1} s", started.elapsed().as_secs_f64());
    assert_eq!(entries.len(), KEYS as usize);
    assert!(entries.iter().all(|entry| entry.value == value(rounds)));
}
