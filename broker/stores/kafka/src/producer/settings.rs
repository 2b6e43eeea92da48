//! The settings of the producers of one topic.

use crate::KafkaSettings;
use tidemill_kafka::ClientSettings;

pub(super) struct ProducerSettings {
    pub(super) client: ClientSettings,
    /// The last part of `client.id`.
    pub(super) role: String,
    pub(super) partitions: u16,
    pub(super) message_bytes_max: usize,
    pub(super) record_bytes_max: usize,
    pub(super) min_in_sync_replicas: i16,
    /// The topic belongs to a user, so Kafka may reject any record because of its content.
    pub(super) is_external: bool,
}

impl ProducerSettings {
    pub(super) fn of_log(settings: &KafkaSettings) -> Self {
        Self {
            client: settings.client.clone(),
            role: "log".to_owned(),
            partitions: settings.partitioning.partition_count(),
            message_bytes_max: settings.message_bytes_max(),
            record_bytes_max: settings.record_bytes_max(),
            min_in_sync_replicas: settings.min_in_sync_replicas,
            is_external: false,
        }
    }
}
