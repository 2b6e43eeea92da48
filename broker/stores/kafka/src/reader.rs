//! Reads one partition of a topic. An out-of-range offset causes an error that includes the partition's bounds. The
//! reader never resets its offset automatically.

use super::reader_slots::{Assignment, ReaderSlot};
use super::source::Source;
use bytes::Bytes;
use futures::future::BoxFuture;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_core::partition::{Offset, Partition};
use tidemill_kafka::missing_right;
use tidemill_runtime::health::{Affected, HealthIssue};
use tidemill_runtime::tick::sleep_aligned;
use tidemill_store::{
    Bounds, LogReader, READ_BYTES_MAX, READ_RECORDS_MAX, ReadError, ReadEvent, StoredRecord,
};
use tracing::warn;

/// The size of a gap from which on a seek costs less than reading the gap. A seek discards what was fetched in advance.
const JUMP_BYTES: u64 = 1 << 20;
/// The assumed size of a record before one was read.
const FIRST_RECORD_BYTES: u64 = 1_024;
/// The maximum number of records that one poll skips.
const SKIPPED_MAX: usize = 8 * READ_RECORDS_MAX;
/// The delay before a lagging reader queries the end offset again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The upper limit of `overdue_limit`. Each replacement of the consumer doubles that value until the reader has caught
/// up, so that a slow fetch is not restarted forever.
const OVERDUE_LIMIT_MAX: u32 = 32;
/// After this many consecutive checksum errors, the corruption is attributed to Kafka and not to the network.
const CORRUPT_RESPONSES_MAX: u32 = 5;

pub(super) struct KafkaReader {
    source: Arc<Source>,
    partition: Partition,
    /// Behind the last record that was yielded.
    position: Offset,
    slot: Arc<ReaderSlot>,
    /// The end was yielded, and no record since.
    end_yielded: bool,
    /// All records below this offset were fetched. Transactions of other programs end with offsets that have no record.
    fetched_to: Offset,
    /// The number of consecutive overdue checks that are tolerated before the consumer is replaced.
    overdue_limit: u32,
    /// Checksum errors since the last record.
    corrupt_responses: u32,
    /// The status says that the partition cannot be read.
    is_troubled: bool,
    /// The number and the total size of the records that were yielded.
    yielded: (u64, u64),
    /// See [`Self::at_end`].
    skips_bounds: bool,
}

/// What the queue had.
enum Polled {
    Records(Vec<StoredRecord>),
    End,
    Failed(KafkaError),
    Nothing,
    /// Many records below the position; there may be more.
    Skipped,
    /// Records that are needed were passed over by an earlier read.
    Beyond,
}

/// Detects a consumer that does not fetch available records.
#[derive(Default)]
struct StallDetector {
    next: Offset,
    /// Consecutive checks that found unfetched records and no progress.
    overdue: u32,
    /// When the first of them was.
    late_since: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
enum FetchProgress {
    /// All records were fetched.
    CaughtUp,
    /// A fetch may be in flight.
    Lagging,
    /// The consumer has not fetched the available records since this time.
    Stalled(Instant),
}

impl KafkaReader {
    pub(super) fn new(source: Arc<Source>, partition: Partition, position: Offset) -> Self {
        let slot = source.slots.add(partition);
        Self {
            source,
            partition,
            position,
            slot,
            end_yielded: false,
            fetched_to: 0,
            overdue_limit: 1,
            corrupt_responses: 0,
            is_troubled: false,
            yielded: (1, FIRST_RECORD_BYTES),
            skips_bounds: false,
        }
    }

    /// For a position that was the end of the partition. The reader starts without requesting the bounds, so it waits
    /// while Kafka is unavailable.
    pub(super) fn at_end(mut self) -> Self {
        (self.skips_bounds, self.end_yielded) = (true, true);
        self
    }

    async fn read(&mut self, wanted: &[Offset]) -> Result<ReadEvent, ReadError> {
        let read = self.read_on(wanted).await;
        match &read {
            Ok(_) => self.end_trouble(),
            Err(ReadError::Unavailable { reason, .. }) => self.report_trouble(Instant::now(), reason.clone()),
            // Whoever reads decides about the partition, or ends.
            Err(ReadError::OutOfRange { .. } | ReadError::Damaged { .. } | ReadError::Closed) => {}
        }
        read
    }

    fn report_trouble(&mut self, since: Instant, reason: String) {
        self.is_troubled = true;
        let affected = Affected::Partition(self.partition);
        self.source.troubles.report(HealthIssue { affected, since, reason });
    }

    fn end_trouble(&mut self) {
        if std::mem::take(&mut self.is_troubled) {
            self.source.troubles.end(Affected::Partition(self.partition));
        }
    }

    /// Reads the records at the offsets `wanted` and those near them, or all if none is named.
    async fn read_on(&mut self, wanted: &[Offset]) -> Result<ReadEvent, ReadError> {
        let source = Arc::clone(&self.source);
        let slot = Arc::clone(&self.slot);
        let _guard = source.slots.begin_read(&slot);
        let mut closed = source.closed();
        let jump_min = (JUMP_BYTES / (self.yielded.1 / self.yielded.0).max(1)).max(1);
        let from = wanted.first().copied().filter(|first| *first >= self.position + jump_min);
        let from = from.unwrap_or(self.position);
        let mut detector = StallDetector::default();
        loop {
            // An error means that the log is gone.
            if *closed.borrow() || closed.has_changed().is_err() {
                slot.leave();
                return Err(ReadError::Closed);
            }
            let looked = slot.with(|assignment| {
                let polled = poll(assignment, from, wanted, jump_min);
                (polled, assignment.next, assignment.end, Arc::clone(assignment.attachment.wake()))
            });
            let Some((polled, next, known_end, wake)) = looked else {
                self.acquire(from).await?;
                continue;
            };
            if matches!(polled, Polled::End) {
                self.fetched_to = known_end;
            }
            match polled {
                Polled::Records(records) => {
                    self.position = records.last().map_or(self.position, |last| last.offset + 1);
                    (self.end_yielded, self.corrupt_responses) = (false, 0);
                    self.yielded.0 += records.len() as u64;
                    self.yielded.1 += records.iter().map(|record| record.bytes.len() as u64).sum::<u64>();
                    return Ok(ReadEvent::Records(records));
                }
                Polled::Failed(error) => {
                    // The next read takes a slot again and so goes back to what did not come.
                    slot.leave();
                    return Err(self.explain(next, &error).await);
                }
                Polled::Beyond => {
                    slot.leave();
                    continue;
                }
                Polled::End if !self.end_yielded => return Ok(self.yield_end(next)),
                Polled::Nothing if next == known_end && !self.end_yielded => return Ok(self.yield_end(next)),
                Polled::End => {
                    // Fetching works again after a failure, whether or not there is a record.
                    self.end_trouble();
                    continue;
                }
                Polled::Skipped => {
                    tokio::task::yield_now().await;
                    continue;
                }
                Polled::Nothing => {}
            }
            // A reader of another topic may have retired the consumer.
            slot.leave_if_retired();
            detector.advance_to(next.max(self.fetched_to));
            tokio::select! {
                () = wake.notified() => {}
                _ = closed.wait_for(|closed| *closed) => {}
                end = self.query_end(&detector) => self.check_progress(&mut detector, end),
            }
        }
    }

    fn yield_end(&mut self, end: Offset) -> ReadEvent {
        self.end_yielded = true;
        ReadEvent::End(end)
    }

    async fn acquire(&mut self, from: Offset) -> Result<(), ReadError> {
        if std::mem::take(&mut self.skips_bounds) {
            return self.source.slots.acquire(&self.slot, self.partition, from, from).await;
        }
        let Bounds { start, end } = self.source.bounds(self.partition).await?;
        // What is wanted beyond the end does not exist; then the end is reached from the position.
        let from = if from > end { self.position } else { from };
        self.check_range(from, start, end)?;
        self.source.slots.acquire(&self.slot, self.partition, from, end).await
    }

    fn check_range(&self, from: Offset, start: Offset, end: Offset) -> Result<(), ReadError> {
        if (start..=end).contains(&from) {
            return Ok(());
        }
        Err(ReadError::OutOfRange { partition: self.partition.0, offset: from, start, end })
    }

    /// What an error of Kafka's client means for the reader.
    async fn explain(&mut self, next: Offset, error: &KafkaError) -> ReadError {
        let partition = self.partition.0;
        match self.source.bounds(self.partition).await {
            Ok(Bounds { start, end }) => {
                if let Err(error) = self.check_range(next, start, end) {
                    return error;
                }
            }
            Err(error) => return error,
        }
        if error.rdkafka_error_code() == Some(RDKafkaErrorCode::BadMessage) {
            self.corrupt_responses += 1;
            if self.corrupt_responses >= CORRUPT_RESPONSES_MAX {
                let reason =
                    format!("Kafka returned data with a checksum mismatch {} times", self.corrupt_responses);
                return ReadError::Damaged { partition, offset: next, reason };
            }
        }
        let reason = error.to_string();
        let missing = missing_right(&reason, "Read", self.source.topic());
        ReadError::Unavailable { partition, reason: missing.unwrap_or(reason) }
    }

    /// Waits, and then queries the end offset. The reader also polls its queue afterwards, because a lost wake-up would
    /// otherwise leave a record undelivered.
    async fn query_end(&self, detector: &StallDetector) -> Option<Offset> {
        if detector.overdue == 0 {
            sleep_aligned(self.source.end_query_interval()).await;
        } else {
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
        let _turn = self.source.end_queries.acquire().await;
        self.source.end_offset(self.partition).await.ok()
    }

    /// Replaces a stalled consumer. librdkafka can silently stop fetching a partition that briefly has no leader
    /// (confluentinc/librdkafka#5430).
    fn check_progress(&mut self, detector: &mut StallDetector, end: Option<Offset>) {
        let Some(end) = end else {
            // Another health issue reports that Kafka is unavailable.
            detector.overdue = 0;
            return;
        };
        let since = match detector.check_progress(Instant::now(), end, self.overdue_limit) {
            FetchProgress::CaughtUp => {
                self.overdue_limit = 1;
                return self.end_trouble();
            }
            FetchProgress::Lagging => return,
            FetchProgress::Stalled(since) => since,
        };
        let (topic, partition, next) = (self.source.topic(), self.partition.0, detector.next);
        warn!(topic, partition, next, end, "Kafka consumer stalled; recreating it");
        self.source.metrics().consumers_replaced.inc();
        self.overdue_limit = (2 * self.overdue_limit).min(OVERDUE_LIMIT_MAX);
        self.source.slots.replace_consumer(&self.slot);
        self.report_trouble(since, format!("cannot fetch records from Kafka starting at offset {next}"));
    }
}

impl Drop for KafkaReader {
    fn drop(&mut self) {
        self.end_trouble();
    }
}

impl StallDetector {
    /// The reader waits for the record at `next`.
    fn advance_to(&mut self, next: Offset) {
        if next != self.next {
            *self = Self { next, ..Self::default() };
        }
    }

    /// Compares the position with the end offset. Reports a stall after more than `overdue_limit` overdue checks.
    fn check_progress(&mut self, now: Instant, end: Offset, overdue_limit: u32) -> FetchProgress {
        if end <= self.next {
            (self.overdue, self.late_since) = (0, None);
            return FetchProgress::CaughtUp;
        }
        let since = *self.late_since.get_or_insert(now);
        self.overdue += 1;
        if self.overdue <= overdue_limit {
            return FetchProgress::Lagging;
        }
        self.overdue = 0;
        FetchProgress::Stalled(since)
    }
}

/// Takes as many records from the queue as fit into one event, from `from` on. It seeks over gaps of `jump_min` offsets in
/// `wanted`. Records in shorter gaps are fetched anyway, so the caller gets them too. An error that follows the records is
/// returned by the next call.
fn poll(assignment: &mut Assignment, from: Offset, wanted: &[Offset], jump_min: Offset) -> Polled {
    if let Some(error) = assignment.failure.take() {
        return Polled::Failed(error);
    }
    if assignment.next > from {
        return Polled::Beyond;
    }
    let mut records: Vec<StoredRecord> = Vec::new();
    let (mut bytes, mut passed, mut has_others) = (0, 0, false);
    while records.len() < READ_RECORDS_MAX && bytes < READ_BYTES_MAX && passed < SKIPPED_MAX {
        let left = &wanted[wanted.partition_point(|offset| *offset < assignment.next)..];
        let is_found = !records.is_empty();
        match left.first() {
            None if is_found && !wanted.is_empty() && !has_others => break,
            Some(next) if *next >= assignment.next + jump_min && *next <= assignment.end => {
                if is_found {
                    break;
                }
                if let Err(error) = assignment.attachment.seek(*next) {
                    return Polled::Failed(error);
                }
                assignment.next = *next;
            }
            None | Some(_) => {}
        }
        let Some(event) = assignment.attachment.queue().and_then(|queue| queue.poll(Duration::ZERO)) else {
            break;
        };
        match event {
            Ok(message) => {
                let offset = Offset::try_from(message.offset()).unwrap_or_default();
                // Records below were fetched for an earlier position.
                let is_new = offset >= assignment.next;
                assignment.next = assignment.next.max(offset + 1);
                if is_new && offset >= from {
                    has_others |= left.first() != Some(&offset);
                    let record = stored(offset, &message);
                    bytes += record.bytes.len();
                    records.push(record);
                } else {
                    passed += 1;
                }
            }
            Err(KafkaError::PartitionEOF(_)) if !is_found => return Polled::End,
            Err(KafkaError::PartitionEOF(_)) => {
                assignment.end = assignment.next;
                break;
            }
            Err(error) if !is_found => return Polled::Failed(error),
            Err(error) => {
                assignment.failure = Some(error);
                break;
            }
        }
    }
    match records.is_empty() {
        false => Polled::Records(records),
        true if passed == SKIPPED_MAX => Polled::Skipped,
        true => Polled::Nothing,
    }
}

fn stored(offset: Offset, message: &BorrowedMessage<'_>) -> StoredRecord {
    let append_time_ms = message.timestamp().to_millis().and_then(|time| u64::try_from(time).ok());
    let bytes = message
        .payload()
        .map(Bytes::copy_from_slice)
        .or_else(|| super::retained::of_deletion(message))
        .unwrap_or_default();
    StoredRecord { offset, bytes, append_time_ms: append_time_ms.unwrap_or_default() }
}

impl LogReader for KafkaReader {
    fn next(&mut self) -> BoxFuture<'_, Result<ReadEvent, ReadError>> {
        Box::pin(self.read(&[]))
    }

    fn next_of<'a>(&'a mut self, wanted: &'a [Offset]) -> BoxFuture<'a, Result<ReadEvent, ReadError>> {
        Box::pin(self.read(wanted))
    }
}

#[cfg(test)]
mod tests;
