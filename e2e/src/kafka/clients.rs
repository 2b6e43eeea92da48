//! The clients that tests and brokers use to reach a Kafka.

use crate::broker::READY_LIMIT;
use crate::processes::unique;
use anyhow::Result;
use rdkafka::admin::AdminClient;
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::error::KafkaError;
use rdkafka::message::OwnedMessage;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::collections::BTreeSet;
use tidemill_contract::config::Kafka;

/// The `kafka` section of a broker that creates the topics `<prefix>.*` with one replica.
#[must_use]
pub fn single_replica(servers: String, prefix: &str, partitions: u16, groups: Option<u16>) -> Kafka {
    Kafka {
        topic_prefix: Some(prefix.to_owned()),
        partitions,
        partition_groups: groups,
        replication_factor: 1,
        min_in_sync_replicas: 1,
        create_topics: true,
        ..Kafka::at(servers)
    }
}

#[must_use]
pub fn client_config(servers: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", servers);
    config
}

#[must_use]
pub fn admin_client(servers: &str) -> AdminClient<DefaultClientContext> {
    client_config(servers).create().expect("the config is valid")
}

/// Reads the first `partitions` partitions up to their current end, with this `isolation.level`.
///
/// # Errors
///
/// When Kafka returns an error or does not respond.
pub async fn read_to_end(
    servers: &str,
    topic: &str,
    partitions: i32,
    isolation: &str,
) -> Result<Vec<OwnedMessage>> {
    let mut config = client_config(servers);
    config.set("group.id", unique("readers")).set("enable.auto.commit", "false");
    config.set("isolation.level", isolation).set("auto.offset.reset", "earliest");
    config.set("enable.partition.eof", "true").set("fetch.wait.max.ms", "100");
    let (consumer, mut assignment) = (config.create::<StreamConsumer>()?, TopicPartitionList::new());
    for partition in 0..partitions {
        assignment.add_partition_offset(topic, partition, Offset::Beginning)?;
    }
    consumer.assign(&assignment)?;
    let (mut unfinished, mut records) = (BTreeSet::from_iter(0..partitions), Vec::new());
    while !unfinished.is_empty() {
        match tokio::time::timeout(READY_LIMIT, consumer.recv()).await? {
            Err(KafkaError::PartitionEOF(partition)) => unfinished.retain(|other| *other != partition),
            message => records.push(message?.detach()),
        }
    }
    Ok(records)
}
