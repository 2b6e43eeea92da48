//! The appender for a topic that belongs to a user.

use super::Appender;
use super::queue::Content;
use super::settings::ProducerSettings;
use super::stalls::StallTimeouts;
use crate::metrics::KafkaMetrics;
use rdkafka::error::KafkaResult;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::config::Compression;
use tidemill_core::partition::Partition;
use tidemill_kafka::{ClientSettings, ExternalRecord, SHARED_REQUEST_BYTES_MAX};
use tidemill_store::AppendDone;

/// The lowest `message.max.bytes` that librdkafka accepts.
const MESSAGE_BYTES_MIN: usize = 1_000;
/// The default of Kafka's `socket.request.max.bytes`.
const REQUEST_BYTES_MAX: usize = 100 << 20;

/// Writes records at least once, and in order for each partition. The Kafka client starts with the first record.
pub struct TopicWriter(Appender);

impl TopicWriter {
    /// Only a batch of one record can exceed `batch_bytes_max` before compression.
    ///
    /// # Errors
    ///
    /// If its thread cannot be started.
    pub fn start(
        client: ClientSettings,
        role: &str,
        topic: &str,
        partitions: u16,
        batch_bytes_max: usize,
    ) -> KafkaResult<Self> {
        // Kafka applies `max.message.bytes` after compression.
        let record_bytes_max =
            if client.compression == Compression::None { batch_bytes_max } else { REQUEST_BYTES_MAX };
        let settings = ProducerSettings {
            client: client.with_batch_bytes(batch_bytes_max.clamp(1, SHARED_REQUEST_BYTES_MAX)),
            role: role.to_owned(),
            partitions,
            message_bytes_max: record_bytes_max.max(MESSAGE_BYTES_MIN),
            record_bytes_max,
            min_in_sync_replicas: 1,
            is_external: true,
        };
        let shared = Appender::share(settings, topic.to_owned(), KafkaMetrics::new());
        Appender::pump(shared, None, StallTimeouts::DEFAULT).inspect(Appender::release).map(Self)
    }

    /// Never blocks, and calls `done` on another thread. `Refused` means that the record can never be written.
    pub fn write(&self, partition: Partition, record: Arc<dyn ExternalRecord>, done: AppendDone) {
        self.0.shared.append(partition, |_| Content::External(record), done);
    }

    /// The cause of the last failure of a producer, if it occurred after `since`.
    #[must_use]
    pub fn failure_after(&self, since: Instant) -> Option<String> {
        self.0
            .shared
            .diagnosis
            .lock()
            .failure
            .clone()
            .filter(|(time, _)| *time >= since)
            .map(|(_, reason)| reason)
    }

    /// Waits up to `limit` for Kafka. The remaining records then fail with `Closed`, in the order of each partition.
    pub async fn close(self, limit: Duration) {
        self.0.close();
        drop(tokio::time::timeout(limit, self.0.closings().wait_for(|closed| *closed)).await);
        // Dropping the appender joins its thread.
        drop(tokio::task::spawn_blocking(move || drop(self)).await);
    }
}
