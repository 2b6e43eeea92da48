//! The state journal.

use super::{PATIENCE, number, open, settle};
use crate::kafka::log_kafka::storage::{connect, settings_of};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_contract::config::{Kafka, KafkaProducer};
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_e2e::kafka::{
    ApiKey, CutPoint, KafkaCluster, Listener, Protocol, Settings, client_config, read_to_end, single_replica,
};
use tidemill_e2e::processes::unique;
use tidemill_e2e::wait::until;
use tidemill_store::state::{CommitOutcome, OpenedGroup, State};
use tidemill_store_kafka::{KafkaSettings, KafkaStorage};

const PRODUCERS: [KafkaProducer; 2] = [KafkaProducer::Native, KafkaProducer::Librdkafka];

fn settings_at(servers: String, producer: KafkaProducer) -> KafkaSettings {
    settings_of(&Kafka { producer, ..single_replica(servers, &unique("e2e.journal"), 8, None) })
}

pub(super) fn settings(producer: KafkaProducer) -> KafkaSettings {
    settings_at(tidemill_e2e::environment::kafka().unwrap(), producer)
}

async fn commit(opened: &mut OpenedGroup, value: u32) {
    assert_eq!(settle(&mut *opened.writer, number(value)).await, CommitOutcome::Committed);
}

/// Opens the group, and commits 1 as a checkpoint and 2 as a journal record.
async fn start(settings: &KafkaSettings) -> (Arc<KafkaStorage>, OpenedGroup) {
    let storage = connect(settings).await;
    let mut opened = open(&storage).await;
    commit(&mut opened, 1).await;
    // On a slow machine, the start of the producer can exceed the timeout of a journal record.
    for _ in 0..20 {
        commit(&mut opened, 2).await;
    }
    (storage, opened)
}

pub(super) fn values(opened: &OpenedGroup) -> Vec<&str> {
    opened.entries.iter().map(|entry| str::from_utf8(&entry.value).unwrap()).collect()
}

pub(super) fn client(settings: &KafkaSettings) -> ClientConfig {
    client_config(&settings.client.bootstrap_servers)
}

/// Counts the journal records that have no tombstone.
async fn journal_records(settings: &KafkaSettings) -> usize {
    let (servers, topic) = (&settings.client.bootstrap_servers, settings.topics.state());
    let records = read_to_end(servers, &topic, 2, "read_uncommitted").await.unwrap();
    let of_group = records.iter().filter(|record| record.partition() == 1);
    let latest: BTreeMap<_, _> = of_group.map(|record| (record.key().unwrap(), record.payload())).collect();
    latest.iter().filter(|(key, value)| key.starts_with(b"\0J") && value.is_some()).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_owner_loads_checkpoint_and_journal_and_deletes_the_journal() {
    for settings in PRODUCERS.map(settings) {
        let (storage, mut previous) = start(&settings).await;
        let records = journal_records(&settings).await;
        commit(&mut previous, 3).await;
        assert_eq!(journal_records(&settings).await, records + 1);

        let mut opened = open(&*connect(&settings).await).await;

        assert_eq!(values(&opened), ["3", "3"]);
        assert_eq!(settle(&mut *opened.writer, number(4)[..1].to_vec()).await, CommitOutcome::Committed);
        assert!(!opened.writer.has_lost_state());
        assert_eq!(journal_records(&settings).await, 0);
        assert_eq!(values(&open(&storage).await), ["4", "3"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_journal_is_loaded_after_an_increase_of_the_partition_groups() {
    let (storage, mut previous) = start(&settings(KafkaProducer::Native)).await;
    commit(&mut previous, 3).await;

    for (partition, write) in [1, 5].into_iter().zip(number(4)) {
        let open = || storage.open(PartitionGroup(partition), vec![Partition(partition)]);
        let mut opened = open().await.unwrap();

        assert_eq!(values(&opened), ["3"]);
        assert_eq!(settle(&mut *opened.writer, vec![write]).await, CommitOutcome::Committed);
        assert!(!opened.writer.has_lost_state());
        assert_eq!(values(&open().await.unwrap()), ["4"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_checkpoint_is_reported_as_a_loss() {
    let settings = settings(KafkaProducer::Native);
    let (storage, _) = start(&settings).await;
    let (producer, topic) = (client(&settings).create::<BaseProducer>().unwrap(), settings.topics.state());
    producer.send(BaseRecord::<_, ()>::to(&topic).partition(5).key("\x02\0checkpoint")).unwrap();
    producer.flush(PATIENCE).unwrap();

    let mut opened = open(&storage).await;
    commit(&mut opened, 3).await;

    assert!(opened.writer.has_lost_state());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_response_and_a_late_record_of_a_frozen_owner_change_no_confirmed_state() {
    const OWNER: Listener = Listener { name: "OWNER", protocol: Protocol::Plaintext };
    let kafka =
        KafkaCluster::start(Settings { listeners: vec![OWNER], ..Settings::default() }).await.unwrap();
    for producer in PRODUCERS {
        let mut settings = settings_at(kafka.bootstrap_servers_of(OWNER), producer);
        let (storage, mut owner) = start(&settings).await;
        settings.client.bootstrap_servers = kafka.bootstrap_servers();
        let other = connect(&settings).await;

        // The response is missing until the record has timed out and the checkpoint has failed.
        let cut = kafka.cut_at(OWNER, 1, CutPoint::After(ApiKey::Produce)).unwrap();
        tokio::join!(commit(&mut owner, 3), async {
            cut.await.unwrap();
            let has_failed = async || {
                let issues = tidemill_store::logs::Logs::troubles(&*storage);
                Ok(issues.iter().any(|issue| issue.reason.contains("partition group state")).then_some(()))
            };
            until("a failed checkpoint", PATIENCE, has_failed).await.unwrap();
            kafka.heal(OWNER, 1).unwrap();
        });
        commit(&mut owner, 4).await;

        // The record reaches Kafka after the claim of a successor, which then fails before its first checkpoint.
        let cut = kafka.cut_at(OWNER, 1, CutPoint::Before(ApiKey::Produce)).unwrap();
        let (outcome, ()) = tokio::join!(settle(&mut *owner.writer, number(5)), async {
            cut.await.unwrap();
            assert_eq!(values(&open(&other).await), ["4", "4"]);
            kafka.heal(OWNER, 1).unwrap();
        });

        assert_eq!(outcome, CommitOutcome::Fenced);
        assert_eq!(values(&open(&other).await), ["4", "4"]);
    }
}
