//! A state topic of another storage format.

use super::journal::{client, settings, values};
use super::{PATIENCE, open, settle};
use futures::FutureExt;
use rdkafka::Message;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use std::sync::Arc;
use tidemill_contract::config::KafkaProducer;
use tidemill_core::format::OlderFormat;
use tidemill_core::partition::Partition;
use tidemill_core::state::key::StateKey;
use tidemill_core::transfer::IMPORT_MARKER;
use tidemill_e2e::kafka::read_to_end;
use tidemill_store::conformance::{Handles, start_append};
use tidemill_store::logs::Logs;
use tidemill_store::state::{CommitOutcome, State, StateWrite};
use tidemill_store_kafka::{KafkaSettings, KafkaStorage};

const REJECT: OlderFormat = OlderFormat::Reject { remedy: "the remedy" };
const FORMAT_KEY: &[u8] = b"\x02\x00format";

async fn connect(settings: &KafkaSettings, older_format: OlderFormat) -> Arc<KafkaStorage> {
    crate::kafka::log_kafka::storage::connect(&KafkaSettings { older_format, ..settings.clone() }).await
}

async fn rejection(settings: &KafkaSettings, older_format: OlderFormat) -> Option<String> {
    connect(settings, older_format).await.failed().now_or_never()
}

/// Begins a transaction of partition group 0 with one record.
fn write(settings: &KafkaSettings, key: &[u8], format: Option<u16>) -> BaseProducer {
    let id = settings.topics.transactional_id(0);
    let producer: BaseProducer = client(settings).set("transactional.id", id).create().unwrap();
    let stamp = format.map(|format| format!("1 0 {format} {} ", settings.partitioning.partition_count()));
    let headers = OwnedHeaders::new().insert(Header { key: "tidemill.stamp", value: stamp.as_ref() });
    let topic = settings.topics.state();
    producer.init_transactions(PATIENCE).unwrap();
    producer.begin_transaction().unwrap();
    producer.send(BaseRecord::to(&topic).partition(1).key(key).payload("old").headers(headers)).unwrap();
    producer.flush(PATIENCE).unwrap();
    producer
}

/// Only partition 1 has a state. It has no stamp without a `format`.
async fn store_of(format: Option<u16>) -> KafkaSettings {
    let settings = settings(KafkaProducer::Native);
    connect(&settings, OlderFormat::Keep).await;
    let key = StateKey::Owner { partition: Partition(1) }.encode();
    write(&settings, &key, format).commit_transaction(PATIENCE).unwrap();
    settings
}

/// The committed records of all partitions: their keys, and whether they have a value.
async fn records(settings: &KafkaSettings) -> Vec<(Vec<u8>, bool)> {
    let (servers, count) = (&settings.client.bootstrap_servers, settings.partitioning.partition_count());
    let records = read_to_end(servers, &settings.topics.state(), count.into(), "read_committed").await;
    records.unwrap().iter().map(|one| (one.key().unwrap().to_vec(), one.payload().is_some())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_or_newer_format_fails_the_storage_without_a_write() {
    for (format, older, expected) in [
        (None, REJECT, "format 1, and this release writes format 4; the remedy"),
        (Some(3), REJECT, "format 3, and this release writes format 4; the remedy"),
        (Some(5), OlderFormat::Migrate, "format 5, and this release supports up to 4: run a newer release"),
    ] {
        let settings = store_of(format).await;

        let reason = rejection(&settings, older).await.unwrap();

        assert!(reason.ends_with(expected), "{reason}");
        assert_eq!(records(&settings).await.len(), 1);
    }
    assert_eq!(rejection(&settings(KafkaProducer::Native), REJECT).await, None, "an empty store");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_writes_only_tombstones() {
    let settings = store_of(Some(3)).await;
    let storage = connect(&settings, OlderFormat::Keep).await;
    let mut opened = open(&storage).await;

    let probe = StateWrite { partition: Partition(1), key: IMPORT_MARKER, value: None };
    assert_eq!(settle(&mut *opened.writer, vec![probe]).await, CommitOutcome::Committed);

    assert_eq!((values(&opened), storage.storage_format()), (vec!["old"], 3));
    assert_eq!(records(&settings).await.iter().filter(|(_, has_value)| *has_value).count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_migration_is_repeated_and_marks_all_partitions_before_any_append() {
    let settings = store_of(Some(3)).await;
    let _killed_before_its_commit = write(&settings, FORMAT_KEY, Some(4));
    assert!(rejection(&settings, REJECT).await.is_some());

    // It is not identified, so it migrates only when it opens a partition group.
    let storage = connect(&settings, OlderFormat::Migrate).await;
    let log = Handles::of(Arc::clone(&storage)).await.log;
    let appended = start_append(&*log, Partition(0), "0");
    assert!(rejection(&settings, REJECT).await.is_some());
    assert_eq!(log.bounds(Partition(0)).await.unwrap().end, 0);
    assert_eq!(values(&open(&storage).await), ["old"]);
    assert_eq!(appended.await, Ok(Ok(0)));

    // No owner has committed, as after a kill.
    let restarted = connect(&settings, REJECT).await;
    assert_eq!(values(&open(&restarted).await), ["old"]);
    let marked = records(&settings).await.iter().filter(|(key, _)| key == FORMAT_KEY).count();
    assert_eq!(marked, usize::from(settings.partitioning.partition_count()));
}
