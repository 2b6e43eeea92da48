//! Reads and decodes the records or the index blocks of a plan, outside the turn of the group.

use crate::group::unreadable::RecordPrefix;
use crate::partition_log::{Listings, PartitionLog, until_unavailable};
use crate::parts::OwnerParts;
use crate::read_budget::{REFERENCE_BYTES, message_bytes};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::binary::FormatError;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::queue_index::listing::Listing;
use tidemill_core::record::Record;
use tidemill_store::{Log, LogReader, READ_BYTES_MAX, ReadError, ReadEvent, StoredRecord};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use tracing::warn;

/// How long a read continues after it has the record of its first queue.
const DURATION_MAX: Duration = Duration::from_millis(100);
/// Pause before a read that failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) enum Target {
    /// Increasing, and the first one is the start of the plan.
    Offsets(Vec<Offset>),
    /// The index blocks, or all records if no block covers the start.
    Index,
    All,
}

pub(super) struct Plan {
    /// The read may include the records from here on.
    pub(super) from: Offset,
    /// The lowest offset that a queue waits for.
    pub(super) start: Offset,
    /// The records from here on are not needed.
    pub(super) below: Offset,
    pub(super) target: Target,
}

impl Plan {
    /// `None` if all records are wanted.
    fn wanted_from(&self, from: Offset) -> Option<&[Offset]> {
        let Target::Offsets(offsets) = &self.target else { return None };
        Some(&offsets[offsets.partition_point(|offset| *offset < from)..])
    }
}

/// A log reader that has yielded everything below `position`.
pub(super) struct Reader {
    pub(super) inner: Box<dyn LogReader>,
    pub(super) position: Offset,
}

pub(super) type Decoded = Result<Record, Box<(FormatError, RecordPrefix)>>;

#[derive(Default)]
pub(in crate::group) struct ReadResult {
    pub(super) listings: Vec<Listing>,
    /// The index has no block for these offsets.
    pub(super) unindexed: Option<Range<Offset>>,
    /// Increasing. The log has no other records in these ranges than `records`.
    pub(super) ranges: Vec<Range<Offset>>,
    pub(super) records: Vec<(Offset, Decoded)>,
    /// The memory that the records have added.
    pub(super) bytes: usize,
    /// Why the start of the plan could not be read, or why the partition is unavailable.
    pub(super) error: Option<ReadError>,
    /// Can continue after the records.
    pub(super) reader: Option<Reader>,
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

impl ReadResult {
    fn cover(&mut self, range: Range<Offset>) {
        match self.ranges.last_mut() {
            _ if range.is_empty() => {}
            Some(last) if last.end == range.start => last.end = range.end,
            Some(_) | None => self.ranges.push(range),
        }
    }
}

pub(super) struct Read {
    pub(super) parts: Arc<OwnerParts>,
    pub(super) log: Arc<PartitionLog>,
    pub(super) plan: Plan,
    /// The size of the decoded records at which it ends.
    pub(super) bytes_max: usize,
    pub(super) result: ReadResult,
}

/// Completes when the store responds for `partition`.
pub(super) async fn until_available(log: &dyn Log, partition: Partition) {
    while log.end_offset(partition).await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
}

impl Read {
    pub(super) async fn run(mut self, permit: OwnedSemaphorePermit) -> ReadResult {
        let (log, partition) = (Arc::clone(&self.parts.log), self.log.partition);
        // A reader can wait for as long as its partition is unavailable, and other partitions need the permit.
        tokio::select! {
            () = self.read() => {}
            error = until_unavailable(&*log, partition) => self.result.error = Some(error),
        }
        let is_temporary = |error: &ReadError| match error {
            ReadError::OutOfRange { offset, start, .. } => offset >= start,
            ReadError::Unavailable { .. } | ReadError::Closed => true,
            ReadError::Damaged { .. } => false,
        };
        if !self.result.error.as_ref().is_some_and(is_temporary) {
            return ReadResult { permit: Some(permit), ..self.result };
        }
        drop(permit);
        if let Some(error @ ReadError::Unavailable { .. }) = &self.result.error {
            warn!(partition = partition.0, %error, "catch-up read failed");
        }
        sleep(RETRY_PAUSE).await;
        until_available(&*log, partition).await;
        self.result
    }

    async fn read(&mut self) {
        if matches!(self.plan.target, Target::Index) && self.read_index().await {
            return;
        }
        let mut reader = self
            .result
            .reader
            .take()
            .unwrap_or_else(|| Reader { inner: self.log.reader(self.plan.from), position: self.plan.from });
        let mut had_start = None;
        while reader.position < self.plan.below {
            let has_start = reader.position > self.plan.start;
            if has_start
                && (self.result.bytes >= self.bytes_max
                    || had_start.get_or_insert_with(Instant::now).elapsed() >= DURATION_MAX)
            {
                break;
            }
            let event = match self.plan.wanted_from(reader.position) {
                Some([]) => break,
                Some(wanted) => reader.inner.next_of(wanted).await,
                None => reader.inner.next().await,
            };
            match event {
                Ok(ReadEvent::Records(records)) => {
                    if !records.into_iter().all(|record| self.take(record, &mut reader.position)) {
                        return;
                    }
                }
                // The end can be older than the plan. The next call then waits for the missing records.
                Ok(ReadEvent::End(end)) => {
                    self.pass(&mut reader.position, end);
                    if reader.position > self.plan.start {
                        return;
                    }
                }
                Err(error) => {
                    if let ReadError::Damaged { offset, .. } = error {
                        self.pass(&mut reader.position, offset);
                    }
                    if reader.position > self.plan.start {
                        return;
                    }
                    self.result.error = Some(error);
                    break;
                }
            }
        }
        self.result.reader = Some(reader);
    }

    /// Returns false if no block covers the start of the plan.
    async fn read_index(&mut self) -> bool {
        let range = self.plan.start..self.plan.below;
        match self.log.listings(self.parts.state.index(), range, self.bytes_max).await {
            Ok(Listings::Found(listings)) => self.result.listings = listings,
            Ok(Listings::Absent { end }) => {
                self.plan.below = self.plan.below.min(end);
                self.result.unindexed = Some(self.plan.start..self.plan.below);
                return false;
            }
            Err(error) => self.result.error = Some(error),
        }
        true
    }

    /// Takes the next record of the reader. Returns false if the read ends before it.
    fn take(&mut self, StoredRecord { offset, bytes, .. }: StoredRecord, position: &mut Offset) -> bool {
        self.pass(position, offset);
        // A large read takes its last event whole, so that the reader can continue.
        let is_full = self.bytes_max < READ_BYTES_MAX && self.result.bytes >= self.bytes_max;
        if offset >= self.plan.below || (is_full && *position > self.plan.start) {
            return false;
        }
        *position = offset + 1;
        if offset < self.plan.start && self.result.bytes >= self.bytes_max {
            return true;
        }
        let prefix = RecordPrefix::of(&bytes);
        let mut decoded = Record::decode(bytes).map_err(|error| Box::new((error, prefix)));
        if let Ok(record) = &mut decoded {
            let is_shared = self.parts.read_budget.messages.intern(&mut record.message);
            self.result.bytes += if is_shared { REFERENCE_BYTES } else { message_bytes(&record.message) };
        }
        self.result.records.push((offset, decoded));
        self.result.cover(offset..offset + 1);
        true
    }

    /// The reader has passed the offsets up to `to` without a record. The log has none at those that were wanted.
    fn pass(&mut self, position: &mut Offset, to: Offset) {
        if to <= *position {
            return;
        }
        let passed = std::mem::replace(position, to)..to.min(self.plan.below);
        let Some(wanted) = self.plan.wanted_from(passed.start) else { return self.result.cover(passed) };
        for &offset in wanted.iter().take_while(|offset| **offset < passed.end) {
            self.result.cover(offset..offset + 1);
        }
    }
}
