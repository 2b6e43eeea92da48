//! Appends the journal records of all partition groups through one producer, so that they share requests.

use super::journal::Record;
use crate::KafkaSettings;
use crate::producer::Appender;
use rdkafka::error::KafkaResult;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::Duration;
use tidemill_core::partition::Partition;
use tidemill_store::AppendDone;

/// After this time without a response, the owner commits with a checkpoint.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct JournalWriter {
    appender: Appender,
    /// For each partition. The producer retries without a limit, so it gets one record of a partition at a time.
    is_in_flight: Arc<[AtomicBool]>,
}

impl JournalWriter {
    /// The producer starts with the first record.
    pub(super) fn start(settings: &KafkaSettings) -> KafkaResult<Self> {
        let is_in_flight = settings.partitioning.partitions().map(|_| AtomicBool::new(false)).collect();
        Ok(Self { appender: Appender::for_journal(settings)?, is_in_flight })
    }

    /// Calls `meanwhile` before it waits for Kafka.
    ///
    /// Returns the offset of the record's only copy. After `None`, Kafka can store the record at any time. Blocks.
    pub(super) fn append(
        &self,
        partition: Partition,
        record: Record,
        meanwhile: impl FnOnce(),
    ) -> Option<i64> {
        let index = usize::from(partition.0);
        if self.is_in_flight.get(index)?.swap(true, Ordering::AcqRel) {
            return None;
        }
        let (is_in_flight, (respond, response)) = (Arc::clone(&self.is_in_flight), sync_channel(1));
        let done: AppendDone = Box::new(move |result| {
            is_in_flight[index].store(false, Ordering::Release);
            drop(respond.send(result));
        });
        self.appender.append_to_journal(partition, record.key, record.value, done);
        meanwhile();
        response.recv_timeout(RESPONSE_TIMEOUT).ok()?.ok()?.try_into().ok()
    }

    /// Replaces the producer, which reads certificates and passwords again.
    pub(super) fn renew(&self) {
        self.appender.renew();
    }
}
