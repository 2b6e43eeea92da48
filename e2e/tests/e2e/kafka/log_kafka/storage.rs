//! Opens the Kafka store without a broker.

use bytes::Bytes;
use std::sync::Arc;
use tidemill_contract::config::Kafka;
use tidemill_contract::names::Topics;
use tidemill_core::partition::{Offset, Partition};
use tidemill_e2e::kafka::single_replica;
use tidemill_kafka::{ClientSettings, TopicCreation};
use tidemill_store::{Log, Sequence};
use tidemill_store_kafka::{KafkaSettings, KafkaStorage};

/// The settings of a broker with this `kafka` section.
pub(crate) fn settings_of(section: &Kafka) -> KafkaSettings {
    KafkaSettings::new(section, None, Topics::new(section.topic_prefix.clone().unwrap()), 1 << 20).unwrap()
}

/// One replica of six partitions in three partition groups, with the default client.
pub(crate) fn small_settings(servers: String, prefix: &str) -> KafkaSettings {
    KafkaSettings {
        client: ClientSettings::plaintext(&servers),
        ..settings_of(&single_replica(servers, prefix, 6, Some(3)))
    }
}

/// Creates the missing topics.
pub(crate) async fn connect(settings: &KafkaSettings) -> Arc<KafkaStorage> {
    KafkaStorage::connect(settings.clone(), TopicCreation::Create).await.unwrap()
}

/// Appends one record, and waits for its commit.
pub(crate) async fn append(
    log: &dyn Log,
    partition: Partition,
    mut build: impl FnMut(Sequence) -> Bytes + Send,
) -> Offset {
    let (respond, response) = tokio::sync::oneshot::channel();
    log.append(partition, &mut build, Box::new(move |result| drop(respond.send(result))));
    response.await.expect("every append gets a response").expect("the append is committed")
}
