//! Answers appends from the reports of a producer.

use super::queue::Content;
use super::signals::Cause;
use super::{Lane, Shared};
use parking_lot::Mutex;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tidemill_core::partition::Partition;
use tidemill_kafka::{INVALID_BATCH, RecordReports, Report, Statistics, missing_right};
use tidemill_store::{AppendError, StoredRecord};

pub(super) struct Reports {
    /// The number of the producer.
    pub(super) number: u32,
    pub(super) batch_bytes: usize,
    pub(super) shared: Arc<Shared>,
}

impl Reports {
    /// Handles a report of the native producer.
    pub(super) fn handle(&self, report: Report) {
        match report {
            Report::Stored { partition, ids, first_offset, append_time_ms } => {
                self.complete(partition.into(), &ids, first_offset, append_time_ms);
            }
            Report::Rejected { partition, id, reason } => self.reject(Partition(partition), id, reason),
            Report::Delayed { reason } => {
                let reason = missing_right(&reason, "Write", &self.shared.topic).unwrap_or(reason);
                self.shared.diagnosis.lock().failure = Some((Instant::now(), reason));
            }
            Report::Responded(requests) => self.shared.metrics.count(&requests),
            Report::Failed => self.failed("the producer thread has ended"),
        }
    }

    /// Completes the appends of a stored batch, and takes each lock once.
    fn complete(&self, partition: i32, ids: &[u64], first_offset: Option<i64>, append_time_ms: Option<u64>) {
        let Some((partition, lane)) = self.lane(partition) else { return };
        let first_offset =
            first_offset.filter(|first| *first >= 0 && first.checked_add(ids.len() as i64).is_some());
        let mut stored = Vec::with_capacity(ids.len());
        let mut lane = lane.lock();
        for (delta, &id) in (0..).zip(ids) {
            let is_exact = first_offset.is_some() && !lane.queue.is_resent(id);
            let offset = lane.queue.locate(first_offset.map_or(-1, |first| first + delta));
            stored.extend(lane.queue.take(id).map(|append| (append, offset, is_exact)));
        }
        if lane.client_number == self.number {
            lane.queue.end_probe();
        }
        if stored.is_empty() {
            return;
        }
        self.shared.send_queued(partition, &mut lane);
        drop(lane);
        if let Some(direct) = self.shared.direct.get() {
            let append_time_ms = first_offset.and(append_time_ms);
            let records = stored.iter().filter_map(|&(ref append, offset, _)| {
                let Content::Log { key: None, record } = &append.content else { return None };
                Some(append_time_ms.map(|append_time_ms| StoredRecord {
                    offset,
                    bytes: record.clone(),
                    append_time_ms,
                }))
            });
            direct.committed(partition, records);
        }
        self.shared
            .congestion
            .remove(stored.len(), stored.iter().map(|(append, ..)| append.content.bytes()).sum());
        for (append, offset, is_exact) in stored {
            (append.done)(if !is_exact && matches!(append.content, Content::Journal { .. }) {
                Err(AppendError::ProducerFailed {
                    reason: "the record has no single known offset".to_owned(),
                })
            } else {
                Ok(offset)
            });
        }
    }

    fn reject(&self, partition: Partition, sequence: u64, reason: String) {
        let mut lane = self.shared.lanes[usize::from(partition.0)].lock();
        if lane.client_number != self.number {
            return;
        }
        let Some(append) = lane.queue.take(sequence) else { return };
        self.shared.send_queued(partition, &mut lane);
        drop(lane);
        let bytes = append.content.bytes();
        let reason = if self.shared.settings.is_external { reason } else { self.lower_size_limit(bytes) };
        self.shared.answer(append, Err(AppendError::Refused { partition: partition.0, bytes, reason }));
    }

    /// Later records of this size are rejected before they get a sequence number. Returns the reason.
    fn lower_size_limit(&self, bytes: usize) -> String {
        self.shared.record_bytes_max.fetch_min(bytes - 1, Ordering::Relaxed);
        format!("the record exceeds max.message.bytes of topic {}", self.shared.topic)
    }

    fn lane(&self, partition: i32) -> Option<(Partition, &Mutex<Lane>)> {
        let partition = Partition(u16::try_from(partition).ok()?);
        Some((partition, self.shared.lanes.get(usize::from(partition.0))?))
    }

    /// Kafka rejects a whole batch because of one invalid record. The next producer sends the records of that batch
    /// one at a time, and only a record that Kafka rejects alone is refused.
    fn handle_invalid_batch(
        &self,
        partition: Partition,
        lane: &Mutex<Lane>,
        sequence: u64,
        code: RDKafkaErrorCode,
    ) {
        let mut lane = lane.lock();
        if lane.client_number != self.number {
            return;
        }
        lane.client = None;
        let invalid = lane.queue.take_if_sent_alone(sequence);
        drop(lane);
        let reason =
            format!("each record that Kafka rejects delays the topic ({code}); see the dead letters");
        self.shared.diagnosis.lock().failure = Some((Instant::now(), reason));
        self.shared.signals.replace(self.number, Cause::InvalidRecord);
        if let Some(append) = invalid {
            let error = AppendError::Refused {
                partition: partition.0,
                bytes: append.content.bytes(),
                reason: code.to_string(),
            };
            self.shared.answer(append, Err(error));
        }
    }
}

impl RecordReports for Reports {
    fn stored(&self, partition: i32, id: usize, offset: i64, append_time_ms: Option<u64>) {
        self.complete(partition, &[id as u64], Some(offset), append_time_ms);
    }

    fn given_up(&self, partition: i32, id: usize, error: &KafkaError) {
        let Some((partition, lane)) = self.lane(partition) else { return };
        let code = error.rdkafka_error_code();
        if let Some(code) =
            code.filter(|code| self.shared.settings.is_external && INVALID_BATCH.contains(code))
        {
            return self.handle_invalid_batch(partition, lane, id as u64, code);
        }
        if code == Some(RDKafkaErrorCode::InvalidTimestamp) {
            self.shared.lanes.iter().for_each(|lane| lane.lock().timestamps.rejected());
        }
        let mut lane = lane.lock();
        let is_too_large = code == Some(RDKafkaErrorCode::MessageSizeTooLarge);
        if is_too_large {
            self.shared.allows_large_batches.store(false, Ordering::Relaxed);
        }
        // A smaller record may only have shared a request that was too large.
        let refused = lane.queue.bytes(id as u64).filter(|bytes| is_too_large && *bytes > self.batch_bytes);
        if let Some(bytes) = refused
            && let Some(append) = lane.queue.take(id as u64)
        {
            drop(lane);
            let reason = self.lower_size_limit(bytes);
            self.shared.answer(append, Err(AppendError::Refused { partition: partition.0, bytes, reason }));
            return;
        }
        if lane.client.as_ref().is_some_and(|client| client.number == self.number) {
            lane.client = None;
        }
        drop(lane);
        self.failed(&error.to_string());
    }

    fn failed(&self, reason: &str) {
        let missing = missing_right(reason, "Write", &self.shared.topic);
        self.shared.signals.fail(self.number, missing.as_deref().unwrap_or(reason));
    }

    fn look(&self, statistics: &Statistics<'_>) {
        let requests = statistics.requests();
        self.shared.metrics.count(&requests);
        self.shared.pipeline.note_connections(requests.connections);
        let mut diagnosis = self.shared.diagnosis.lock();
        if !diagnosis.stalls.is_empty() && !self.shared.signals.is_retired(self.number) {
            diagnosis.leaderless = statistics.leaderless();
        }
    }
}
