//! Reads one partition of a topic. A position that Kafka does not have is reported with the bounds; the reader never moves to
//! another one by itself.

use super::reader_slots::{ReaderSlot, Taken};
use super::source::Source;
use bytes::Bytes;
use futures::future::BoxFuture;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_core::partition::{Offset, Partition};
use tidemill_kafka::missing_right;
use tidemill_runtime::health::{Affected, Trouble};
use tidemill_store::{
    Bounds, LogReader, READ_BYTES_MAX, READ_RECORDS_MAX, ReadError, ReadEvent, StoredRecord,
};
use tracing::warn;

/// Records between two wanted ones from which on fetching elsewhere costs less than passing them over.
const JUMP_MIN: Offset = 1_024;
/// Records that one look at the queue passes over.
const PASSED_MAX: usize = 8 * READ_RECORDS_MAX;
/// How long a reader waits after Kafka had more than it gets, before it asks again.
const LOOK_AGAIN_PAUSE: Duration = Duration::from_secs(1);
/// Most looks that find more before the consumer is replaced. Each replacement doubles them until the reader has caught
/// up, so that a slow Kafka is not asked for the same records for ever.
const PATIENCE_MAX: u32 = 32;
/// Damaged answers in a row after which the damage is in Kafka and not on the way.
const DAMAGED_MAX: u32 = 5;

pub(super) struct KafkaReader {
    source: Arc<Source>,
    partition: Partition,
    /// Behind the last record that was yielded.
    position: Offset,
    slot: Arc<ReaderSlot>,
    /// The end was yielded, and no record since.
    end_yielded: bool,
    /// The consumer has brought all records below. Transactions of other programs end with offsets that have none.
    brought_to: Offset,
    /// How often in a row Kafka may have more than the consumer brings.
    patience: u32,
    /// Damaged answers since the last record.
    damaged: u32,
    /// The status says that the partition cannot be read.
    is_troubled: bool,
    /// See [`Self::at_end`].
    skips_bounds: bool,
}

/// What the queue had.
enum Polled {
    Records(Vec<StoredRecord>),
    End,
    Failed(KafkaError),
    Nothing,
    /// Many records that are not wanted; there may be more.
    Passed,
    /// Records that are needed were passed over by an earlier read.
    Beyond,
}

/// Whether a reader gets what there is.
#[derive(Default)]
struct Watch {
    next: Offset,
    /// Looks in a row that found more in Kafka, while nothing came.
    overdue: u32,
    /// When the first of them was.
    late_since: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// There is nothing to bring.
    Whole,
    /// There may be more on its way.
    Late,
    /// The consumer does not bring what there is, since then.
    Lost(Instant),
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
            brought_to: 0,
            patience: 1,
            damaged: 0,
            is_troubled: false,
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
        self.source.troubles.report(Trouble { affected, since, reason });
    }

    fn end_trouble(&mut self) {
        if std::mem::take(&mut self.is_troubled) {
            self.source.troubles.end(Affected::Partition(self.partition));
        }
    }

    /// Reads the records at the offsets `wanted`, or all if none is named.
    async fn read_on(&mut self, wanted: &[Offset]) -> Result<ReadEvent, ReadError> {
        let source = Arc::clone(&self.source);
        let slot = Arc::clone(&self.slot);
        let _asked = source.slots.ask(&slot);
        let mut closed = source.closed();
        let from = wanted.first().map_or(self.position, |first| self.position.max(*first));
        let mut watch = Watch::default();
        loop {
            // An error means that the log is gone.
            if *closed.borrow() || closed.has_changed().is_err() {
                slot.leave();
                return Err(ReadError::Closed);
            }
            let looked = slot.with(|taken| {
                let polled = poll(taken, from, wanted);
                (polled, taken.next, taken.end, Arc::clone(taken.attachment.wake()))
            });
            let Some((polled, next, known_end, wake)) = looked else {
                self.acquire(from).await?;
                continue;
            };
            if matches!(polled, Polled::End) {
                self.brought_to = known_end;
            }
            match polled {
                Polled::Records(records) => {
                    self.position = records.last().map_or(self.position, |last| last.offset + 1);
                    (self.end_yielded, self.damaged) = (false, 0);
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
                Polled::Passed => {
                    tokio::task::yield_now().await;
                    continue;
                }
                Polled::Nothing => {}
            }
            // A reader of another topic may have retired the consumer.
            slot.leave_if_retired();
            watch.pass(next.max(self.brought_to));
            tokio::select! {
                () = wake.notified() => {}
                _ = closed.wait_for(|closed| *closed) => {}
                end = self.ask_end(&watch) => self.judge(&mut watch, end),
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
            self.damaged += 1;
            if self.damaged >= DAMAGED_MAX {
                let reason = format!("Kafka returned data with a checksum mismatch {} times", self.damaged);
                return ReadError::Damaged { partition, offset: next, reason };
            }
        }
        let reason = error.to_string();
        let missing = missing_right(&reason, "Read", self.source.topic());
        ReadError::Unavailable { partition, reason: missing.unwrap_or(reason) }
    }

    /// After a while, the end of the partition, if Kafka tells it. The reader also looks at its queue then: after a lost
    /// wake-up a record would otherwise stay undelivered.
    async fn ask_end(&self, watch: &Watch) -> Option<Offset> {
        let pause = if watch.overdue == 0 { self.source.look_pause() } else { LOOK_AGAIN_PAUSE };
        tokio::time::sleep(pause).await;
        let _turn = self.source.looks.acquire().await;
        self.source.bounds(self.partition).await.ok().map(|bounds| bounds.end)
    }

    /// Replaces a consumer that does not bring what Kafka has. Kafka's client can lose a partition that has no leader for a
    /// moment (confluentinc/librdkafka#5430), and does not say so.
    fn judge(&mut self, watch: &mut Watch, end: Option<Offset>) {
        let Some(end) = end else {
            // Other troubles tell that Kafka does not answer.
            watch.overdue = 0;
            return;
        };
        let since = match watch.judge(Instant::now(), end, self.patience) {
            Verdict::Whole => {
                self.patience = 1;
                return self.end_trouble();
            }
            Verdict::Late => return,
            Verdict::Lost(since) => since,
        };
        let (topic, partition, next) = (self.source.topic(), self.partition.0, watch.next);
        warn!(topic, partition, next, end, "Kafka consumer stalled; recreating it");
        self.source.metrics().consumers_replaced.inc();
        self.patience = (2 * self.patience).min(PATIENCE_MAX);
        self.source.slots.replace_consumer(&self.slot);
        self.report_trouble(since, format!("cannot fetch records from Kafka starting at offset {next}"));
    }
}

impl Drop for KafkaReader {
    fn drop(&mut self) {
        self.end_trouble();
    }
}

impl Watch {
    /// The reader waits for the record at `next`.
    fn pass(&mut self, next: Offset) {
        if next != self.next {
            *self = Self { next, ..Self::default() };
        }
    }

    /// Kafka has everything below `end`. So many times in a row as `patience` says, it may still be on its way.
    fn judge(&mut self, now: Instant, end: Offset, patience: u32) -> Verdict {
        if end <= self.next {
            (self.overdue, self.late_since) = (0, None);
            return Verdict::Whole;
        }
        let since = *self.late_since.get_or_insert(now);
        self.overdue += 1;
        if self.overdue <= patience {
            return Verdict::Late;
        }
        self.overdue = 0;
        Verdict::Lost(since)
    }
}

/// Takes as many records from the queue as fit into one event: all from `from` on, or those that are `wanted`. An error that
/// follows them is returned by the next call.
fn poll(taken: &mut Taken, from: Offset, wanted: &[Offset]) -> Polled {
    if let Some(error) = taken.failure.take() {
        return Polled::Failed(error);
    }
    if taken.next > from {
        return Polled::Beyond;
    }
    let mut records: Vec<StoredRecord> = Vec::new();
    let (mut bytes, mut passed) = (0, 0);
    while records.len() < READ_RECORDS_MAX && bytes < READ_BYTES_MAX && passed < PASSED_MAX {
        let left = &wanted[wanted.partition_point(|offset| *offset < taken.next)..];
        let is_found = !records.is_empty();
        match left.first() {
            None if is_found && !wanted.is_empty() => break,
            Some(next) if *next >= taken.next + JUMP_MIN && *next <= taken.end => {
                if is_found {
                    break;
                }
                if let Err(error) = taken.attachment.seek(*next) {
                    return Polled::Failed(error);
                }
                taken.next = *next;
            }
            None | Some(_) => {}
        }
        let Some(event) = taken.attachment.queue().and_then(|queue| queue.poll(Duration::ZERO)) else {
            break;
        };
        match event {
            Ok(message) => {
                let offset = Offset::try_from(message.offset()).unwrap_or_default();
                // Records below were fetched for an earlier position.
                let is_new = offset >= taken.next;
                taken.next = taken.next.max(offset + 1);
                // One that is missing is answered with what follows it.
                if is_new && left.first().is_none_or(|wanted| offset >= *wanted) {
                    let record = stored(offset, &message);
                    bytes += record.bytes.len();
                    records.push(record);
                } else {
                    passed += 1;
                }
            }
            Err(KafkaError::PartitionEOF(_)) if !is_found => return Polled::End,
            Err(KafkaError::PartitionEOF(_)) => {
                taken.end = taken.next;
                break;
            }
            Err(error) if !is_found => return Polled::Failed(error),
            Err(error) => {
                taken.failure = Some(error);
                break;
            }
        }
    }
    match records.is_empty() {
        false => Polled::Records(records),
        true if passed == PASSED_MAX => Polled::Passed,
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
