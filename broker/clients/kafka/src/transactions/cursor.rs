//! Transactions that store a cursor together with their records. The cursor is the metadata of a consumer offset.

use super::TransactionalProducer;
use crate::bridge_consumer::take_group_denial;
use crate::consumer::start;
use crate::external::{ExternalRecord, INVALID_BATCH, Timestamps, to_base_record};
use crate::producer::durable;
use crate::{ClientSettings, SHARED_REQUEST_BYTES_MAX};
use rdkafka::consumer::{Consumer as _, ConsumerGroupMetadata};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::Producer as _;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::time::Duration;

/// The caller checks the size of each record.
const MESSAGE_BYTES_MAX: usize = 100 << 20;
const BATCH_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Clone)]
pub struct CursorSettings {
    pub client: ClientSettings,
    /// The transactional ID.
    pub id: String,
    /// The consumer group of the cursor.
    pub group: String,
    pub cursor_topic: String,
    /// The lowest `max.message.bytes` of the topics.
    pub batch_bytes_max: usize,
    /// The time limit of each request.
    pub timeout: Duration,
}

/// After any of these errors, a new producer must read the cursor.
#[derive(Debug, thiserror::Error)]
pub enum TransactionError {
    /// Kafka permanently rejects at least one record.
    #[error("{0}")]
    InvalidRecord(RDKafkaErrorCode),
    #[error("Kafka rejected a timestamp; check the clocks")]
    InvalidTimestamp,
    /// The transaction may or may not be committed.
    #[error("{0}")]
    Failed(String),
}

/// All methods block.
pub struct CursorProducer {
    producer: TransactionalProducer,
    group: ConsumerGroupMetadata,
    settings: CursorSettings,
}

impl CursorProducer {
    /// Fences earlier producers with the same ID. Returns the producer and the last committed cursor.
    ///
    /// # Errors
    ///
    /// [`TransactionError::Failed`] with the cause.
    pub fn start(settings: &CursorSettings) -> Result<(Self, Option<String>), TransactionError> {
        Self::try_start(settings).map_err(|error| settings.explain(&error))
    }

    fn try_start(settings: &CursorSettings) -> KafkaResult<(Self, Option<String>)> {
        let CursorSettings { client, id, group, cursor_topic, batch_bytes_max, timeout } = settings;
        let mut config = client.config("bridge-cursor");
        config
            .set("group.id", group)
            .set("enable.auto.commit", "false")
            .enforce("isolation.level", "read_committed");
        let consumer = start(config, client.context())?;
        let mut config = durable(client, "bridge-transactions", MESSAGE_BYTES_MAX);
        config
            .set("socket.timeout.ms", timeout.as_millis().to_string())
            .enforce("linger.ms", "5")
            .set("batch.size", (*batch_bytes_max).clamp(1, BATCH_BYTES_MAX).to_string())
            // A transaction waits this long if Kafka has not completed the previous one.
            .set("retry.backoff.ms", "5");
        let producer = TransactionalProducer::create(client, config, id)?;
        producer.connect_to_leader(cursor_topic, 0);
        producer.fence(*timeout)?;
        // Only now can no earlier producer change the cursor.
        let mut query = TopicPartitionList::new();
        query.add_partition(cursor_topic, 0);
        let committed = consumer
            .committed_offsets(query, *timeout)
            .map_err(|error| take_group_denial(&consumer).unwrap_or(error))?;
        let missing = || KafkaError::OffsetFetch(RDKafkaErrorCode::UnknownPartition);
        let entry = committed.find_partition(cursor_topic, 0).ok_or_else(missing)?;
        entry.error()?;
        let cursor = matches!(entry.offset(), Offset::Offset(_)).then(|| entry.metadata().to_owned());
        let group = consumer.group_metadata().ok_or_else(missing)?;
        Ok((Self { producer, group, settings: settings.clone() }, cursor))
    }

    /// Commits the records, each with its topic and partition, together with `cursor`.
    ///
    /// # Errors
    ///
    /// See [`TransactionError`].
    pub fn commit<'a>(
        &self,
        records: impl Iterator<Item = (&'a str, u16, &'a dyn ExternalRecord)>,
        timestamps: Timestamps,
        cursor: &str,
    ) -> Result<(), TransactionError> {
        let client = &self.producer.producer;
        let commit = || {
            self.producer.rebootstrap_if_needed();
            client.begin_transaction()?;
            self.send(records, timestamps)?;
            let mut offsets = TopicPartitionList::new();
            let mut entry = offsets.add_partition(&self.settings.cursor_topic, 0);
            entry.set_offset(Offset::Offset(0))?;
            entry.set_metadata(cursor);
            client.send_offsets_to_transaction(&offsets, &self.group, self.settings.timeout)?;
            self.producer.flush(self.settings.timeout)?;
            self.producer.commit(self.settings.timeout)
        };
        commit().map_err(|error| {
            // The delivery reports have the cause.
            drop(self.producer.flush(Duration::from_millis(200)));
            match client.context().failure.lock().take() {
                Some((RDKafkaErrorCode::InvalidTimestamp, _)) => TransactionError::InvalidTimestamp,
                Some((code, _)) if INVALID_BATCH.contains(&code) => TransactionError::InvalidRecord(code),
                Some((code, topic)) => {
                    self.settings.explain(&format!("{error}; Kafka topic {topic}: {code}"))
                }
                None => self.settings.explain(&error),
            }
        })
    }

    /// Waits for Kafka before a partition gets a second batch. See [`crate::UNCONFIRMED_RECORDS_MAX`].
    fn send<'a>(
        &self,
        records: impl Iterator<Item = (&'a str, u16, &'a dyn ExternalRecord)>,
        timestamps: Timestamps,
    ) -> KafkaResult<()> {
        // Waiting after each small batch would limit the throughput.
        let bytes_max = self.settings.batch_bytes_max.clamp(SHARED_REQUEST_BYTES_MAX, BATCH_BYTES_MAX);
        let mut queued = BTreeMap::new();
        for (topic, partition, record) in records {
            let bytes = queued.entry((partition, topic)).or_insert(0);
            *bytes += record.bytes();
            if *bytes > bytes_max {
                self.producer.flush(self.settings.timeout)?;
                queued = [((partition, topic), record.bytes())].into();
            }
            let timestamp = timestamps.of(record);
            self.producer.send(
                to_base_record(topic, partition.into(), record, timestamp, ()),
                self.settings.timeout,
            )?;
        }
        Ok(())
    }
}

impl CursorSettings {
    fn explain(&self, error: &impl ToString) -> TransactionError {
        let (Self { id, group, cursor_topic, .. }, reason) = (self, error.to_string());
        if !reason.to_lowercase().contains("authorization failed") {
            return TransactionError::Failed(reason);
        }
        TransactionError::Failed(format!(
            "{reason}; the Kafka user needs Write on the topics and on the transactional ID {id}, and Read on the \
             group {group} and on topic {cursor_topic}"
        ))
    }
}
