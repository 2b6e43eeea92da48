//! Reads the records that the copied queues need, and writes them to the backlog log.

use crate::partition_log::{BlockWriter, Listings, PartitionLog, WriteError};
use crate::parts::OwnerParts;
use std::hash::RandomState;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::binary::FormatError;
use tidemill_core::moved::block::{MovedBlock, MovedRecord};
use tidemill_core::moved::selection::{Expired, Selector};
use tidemill_core::partition::Offset;
use tidemill_core::record::{Record, is_of_newer_release};
use tidemill_core::transfer::SourceQueue;
use tidemill_store::{ReadError, ReadEvent, ReadFault, StoredRecord};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::Instant;

/// A step ends after this many bytes, which both logs have until its commit.
const STEP_BYTES: usize = 32 << 20;
/// It also ends after this time, so that a failover repeats little.
const STEP_TIME: Duration = Duration::from_secs(5);
/// The listings that are in memory at a time, and the offsets of the message log that they may cover.
const LISTING_BYTES: usize = 1 << 20;
const LISTED_OFFSETS: Offset = 1 << 18;
/// The records and matching queues after which other tasks get the thread.
const WORK_MAX: usize = 512;

pub(in crate::group) struct Plan {
    /// What remains to be read.
    pub(super) offsets: Range<Offset>,
    /// The boundary at the start. The blocks below it are replaced.
    pub(super) boundary: Offset,
    /// The pass ends at the first needed record of the message log that is younger than this.
    pub(super) age_ms: u64,
    pub(super) is_base: bool,
    /// An administrator has accepted that records below this offset are corrupt.
    pub(super) damaged_below: Offset,
    pub(super) _permit: OwnedSemaphorePermit,
}

pub(in crate::group) struct Pass {
    parts: Arc<OwnerParts>,
    log: Arc<PartitionLog>,
    plan: Plan,
    selector: Box<Selector<RandomState>>,
    work: usize,
}

pub(in crate::group) struct Step {
    /// `blocks` have all needed records of these offsets.
    pub(super) offsets: Range<Offset>,
    pub(super) blocks: Vec<MovedBlock>,
    pub(super) is_base: bool,
    pub(super) expired: Vec<Expired>,
    pub(super) next: Option<Pass>,
}

#[derive(Debug, thiserror::Error)]
pub(in crate::group) enum PassError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error("the record at offset {offset} is corrupt: {error}")]
    Corrupt { offset: Offset, error: FormatError },
}

impl Pass {
    pub(super) async fn new(
        parts: Arc<OwnerParts>,
        log: Arc<PartitionLog>,
        plan: Plan,
        queues: Vec<SourceQueue>,
    ) -> Self {
        let from = plan.offsets.start;
        match spawn_blocking(move || Box::new(Selector::new(queues, from, RandomState::new()))).await {
            Ok(selector) => Self { parts, log, plan, selector, work: 0 },
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }

    pub(super) async fn step(mut self) -> Result<Step, PassError> {
        let (from, is_base) = (self.plan.offsets.start, self.plan.is_base);
        let blocks = self.write_blocks().await?;
        let offsets = from..self.plan.offsets.start;
        let (expired, next) = if self.plan.offsets.is_empty() {
            let end = offsets.end;
            (spawn_blocking(move || self.selector.into_expired(end)).await.unwrap_or_default(), None)
        } else {
            (Vec::new(), Some(self))
        };
        Ok(Step { offsets, blocks, is_base, expired, next })
    }

    async fn write_blocks(&mut self) -> Result<Vec<MovedBlock>, PassError> {
        let (mut writer, deadline) =
            (BlockWriter::new(Arc::clone(&self.log), self.plan.is_base), Instant::now() + STEP_TIME);
        let is_full = move |writer: &BlockWriter| writer.bytes >= STEP_BYTES || Instant::now() >= deadline;
        while !self.plan.offsets.is_empty() && !is_full(&writer) {
            let (end, wanted) = self.next_range().await?;
            self.copy(end, wanted.as_deref(), &mut writer, is_full).await?;
        }
        Ok(writer.finish().await?)
    }

    /// The end of the next range to read, and its candidates. `None` means all records. A range ends between blocks.
    async fn next_range(&mut self) -> Result<(Offset, Option<Vec<Offset>>), ReadError> {
        let (Range { start, mut end }, first_new) = (self.plan.offsets.clone(), self.selector.first_new());
        if start >= self.plan.boundary {
            if start < first_new {
                end = end.min(first_new);
                return Ok((end, Some(self.selector.candidates(&[], start..end))));
            }
            end = end.min(start + LISTED_OFFSETS);
        }
        match self.log.listings(self.parts.state.index(), start..end, LISTING_BYTES).await? {
            Listings::Absent { end } => Ok((end, None)),
            Listings::Found(listings) => {
                let gap = listings.windows(2).position(|pair| pair[0].range.end < pair[1].range.start);
                let listings = &listings[..gap.map_or(listings.len(), |last| last + 1)];
                end = listings.last().map_or(end, |last| end.min(last.range.end));
                Ok((end, Some(self.selector.candidates(listings, start..end))))
            }
        }
    }

    /// Copies the needed records below `end`. In the message log, it stops when the step is full.
    async fn copy(
        &mut self,
        end: Offset,
        wanted: Option<&[Offset]>,
        writer: &mut BlockWriter,
        is_full: impl Fn(&BlockWriter) -> bool,
    ) -> Result<(), PassError> {
        let mut position =
            wanted.map_or(Some(self.plan.offsets.start), |wanted| wanted.first().copied()).unwrap_or(end);
        let mut reader = self.log.reader(position);
        while position < end {
            let rest = wanted.map(|wanted| &wanted[wanted.partition_point(|offset| *offset < position)..]);
            let event = match rest {
                Some([]) => break,
                Some(rest) => reader.next_of(rest).await,
                None => reader.next().await,
            };
            match event {
                Ok(ReadEvent::Records(records)) => {
                    for record in records {
                        position = record.offset + 1;
                        let is_wanted = rest.is_none_or(|rest| rest.binary_search(&record.offset).is_ok());
                        if record.offset < end && is_wanted && !self.take(record, writer).await? {
                            self.plan.offsets = position - 1..position - 1;
                            return Ok(());
                        }
                    }
                }
                Ok(ReadEvent::End(at)) => position = position.max(at),
                Err(ReadError::Damaged { offset, .. }) if offset >= end => break,
                Err(error) => {
                    position = self.skipped_by(error)? + 1;
                    reader = self.log.reader(position);
                }
            }
            if (self.plan.boundary..end).contains(&position) && is_full(writer) {
                self.plan.offsets.start = position;
                return Ok(());
            }
        }
        self.plan.offsets.start = end;
        Ok(())
    }

    /// The offset of an unreadable record that the queues would also skip.
    fn skipped_by(&self, error: ReadError) -> Result<Offset, ReadError> {
        match self.parts.log.capabilities().classify(&error) {
            ReadFault::Skippable { offset } => Ok(offset),
            ReadFault::Corrupt { offset } if offset < self.plan.damaged_below => Ok(offset),
            ReadFault::Corrupt { .. }
            | ReadFault::Deleted { .. }
            | ReadFault::MaybeTruncated
            | ReadFault::Lost
            | ReadFault::Unavailable
            | ReadFault::Closed => Err(error),
        }
    }

    /// Returns false if the record is needed, but too young to be moved.
    async fn take(&mut self, stored: StoredRecord, writer: &mut BlockWriter) -> Result<bool, PassError> {
        if self.work >= WORK_MAX {
            self.work = 0;
            yield_now().await;
        }
        self.work += 1;
        let StoredRecord { offset, bytes, append_time_ms } = stored;
        let is_foreign =
            |error: &_| self.parts.log.capabilities().foreign_records && !is_of_newer_release(error);
        let message = match Record::decode(bytes.clone()) {
            Ok(record) => record.message,
            Err(error) if offset < self.plan.damaged_below || is_foreign(&error) => return Ok(true),
            Err(error) => return Err(PassError::Corrupt { offset, error }),
        };
        let now_ms = self.parts.context.now_ms();
        // A time in the future must not keep the log either.
        let is_young =
            offset >= self.plan.boundary && message.publish_time_ms.abs_diff(now_ms) < self.plan.age_ms;
        let is_expired = !is_young && message.is_expired(now_ms);
        let Some(queues) = self.selector.offer(offset, &message, is_expired) else { return Ok(true) };
        self.work += queues.len();
        if is_young {
            return Ok(false);
        }
        writer.add(&MovedRecord { offset, append_time_ms, bytes }, message.queue_bytes(), queues).await?;
        Ok(true)
    }
}
