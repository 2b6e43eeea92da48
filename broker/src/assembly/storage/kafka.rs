//! Opens the store in Kafka.

use super::{Storage, StorageError};
use crate::config_file::Environment;
use futures::FutureExt;
use std::sync::Arc;
use tidemill_contract::config::{Config, Coordination, Kafka};
use tidemill_contract::names::{Topics, default_topic_prefix};
use tidemill_core::format::OlderFormat;
use tidemill_kafka::{TopicCreation, TopicsError};
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_store::logs::Logs;
use tidemill_store::retained::RetainedStorage;
use tidemill_store_kafka::{KafkaSettings, KafkaStorage};

const LOG_TARGET: &str = "tidemill_broker::assembly::storage";

pub(super) async fn open(
    config: &Config,
    kafka: &Kafka,
    environment: &Environment,
    older_format: OlderFormat,
    directory: DataDirectory,
) -> Result<Storage, StorageError> {
    let storage = connect(config, kafka, environment, older_format).await?;
    if let Some(reason) = storage.failed().now_or_never() {
        return Err(StorageError::Format(reason));
    }
    let retained = RetainedStorage::Shared(storage.retained());
    let topic_prefix = Some(topic_prefix(config, kafka, environment));
    if config.coordination == Coordination::Local {
        storage.set_only_writer();
    }
    let kafka = Some(Arc::clone(&storage));
    Ok(Storage { topic_prefix, kafka, ..Storage::new(storage, retained, directory).await? })
}

async fn connect(
    config: &Config,
    kafka: &Kafka,
    environment: &Environment,
    older_format: OlderFormat,
) -> Result<Arc<KafkaStorage>, StorageError> {
    let topics = Topics::new(topic_prefix(config, kafka, environment));
    let member = config.member.as_deref();
    let settings = KafkaSettings::new(kafka, member, topics, config.maximum_packet_bytes())?;
    let settings = KafkaSettings { older_format, ..settings };
    if kafka.replication_factor == 1 {
        tracing::warn!(
            target: LOG_TARGET,
            "kafka.replicationFactor is 1: acknowledged data does not survive the loss of a Kafka broker"
        );
    }
    if kafka.sends_secrets_openly() {
        tracing::warn!(target: LOG_TARGET, "kafka.sasl: the password or token is sent over an unencrypted connection");
    }
    tracing::info!(target: LOG_TARGET, bootstrap_servers = kafka.bootstrap_servers, "connecting to Kafka");
    let creation = if kafka.create_topics { TopicCreation::Create } else { TopicCreation::Check };
    match KafkaStorage::connect(settings.clone(), creation).await {
        Err(error @ TopicsError::Unavailable { .. }) => {
            // Fails if the clients cannot be made, because a password cannot be read, say. Then nothing is served.
            let storage = KafkaStorage::start(settings, creation)?;
            tracing::warn!(
                target: LOG_TARGET,
                %error,
                "starting without Kafka: operations that need storage block until it is available; other \
                 traffic is served"
            );
            Ok(storage)
        }
        connected => Ok(connected?),
    }
}

/// `<namespace>.<cluster>` in Kubernetes, `<cluster>` without it.
pub(crate) fn topic_prefix(config: &Config, kafka: &Kafka, environment: &Environment) -> String {
    let namespace = config.membership.namespace.as_ref().or(environment.namespace.as_ref());
    match (&kafka.topic_prefix, namespace) {
        (Some(prefix), _) => prefix.clone(),
        (None, Some(namespace)) if config.coordination == Coordination::Kubernetes => {
            default_topic_prefix(namespace, &config.cluster.0)
        }
        (None, _) => config.cluster.0.clone(),
    }
}
