//! The owner's state of one stream partition. Timestamps and blocks are derived deterministically from the log. Any
//! later owner computes the same values, so a timestamp can be returned without a commit.

mod admin;
mod buffer;
mod files;
mod filters;
mod history;
mod loss;
mod notices;
mod read;
mod transfer;
mod writes;

pub use super::progress::PageEffects;
pub use buffer::Unsent;
pub use files::{GRACE_MS, Sweep};
pub use read::{Draft, PageError};

use super::call::OwnerStatus;
use super::entry::{Entry, Logged, Place, Run};
use super::field::{Field, fields};
use super::filter_index::FilterIndex;
use super::key::Part;
use super::manifest::{BLOCK_RECORDS_MAX, Block, Edges, Manifest, Source, is_sparse};
use super::progress::Progress;
use super::repeats::{Appenders, RecentIds};
use super::rules::{KeyRule, Rules};
use super::segment::Segment;
use super::timestamp::Timestamp;
use super::topic_index::{Bloom, TopicIndex};
use crate::binary::FormatError;
use crate::partition::{Offset, Partition};
use crate::record::{Record, is_of_newer_release};
use crate::time::Now;
use buffer::BufferState;
use bytes::Bytes;
use bytestring::ByteString;
use files::Files;
use loss::{Gap, Losses};
use notices::Notice;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const HOUR_MS: u64 = 3_600_000;
/// When the two clocks part by more, the wall clock has stepped.
const STEP_MS: u64 = 5_000;
/// After a longer step forward, retention goes by bytes alone for an hour.
const CLOCK_JUMP_MS: i64 = 5 * 60_000;

/// What is fixed when a stream is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Shape {
    key: KeyRule,
    partitions: u16,
}

#[derive(Debug, Default)]
struct Head {
    shape: Shape,
    identity: u32,
    folded: Offset,
    last: Timestamp,
    edges: Edges,
    appenders: Appenders,
    is_end_lost: bool,
}

fields!(Shape { key, partitions });
fields!(Head { identity, shape, folded, last, edges, appenders, is_end_lost });

#[derive(Debug)]
pub struct StreamPartition {
    pub rules: Rules,
    number: Partition,
    identity: u32,
    shape: Shape,
    is_end_lost: bool,
    manifest: Manifest,
    /// The block that grows, its messages, and when it got the first by the monotonic clock.
    open: Block,
    tail: Arc<Run>,
    opened_ms: u64,
    appenders: Appenders,
    ids: RecentIds,
    consumers: BTreeMap<ByteString, Progress>,
    /// Consumers whose waiting clients must read again after an acknowledgment request.
    blocked: BTreeSet<ByteString>,
    now: Now,
    /// By the monotonic clock.
    trusts_clock_from_ms: u64,
    changed: BTreeSet<Part>,
    closed: Vec<Arc<Run>>,
    files: Files,
    losses: Losses,
    notices: BTreeMap<ByteString, Notice>,
    buffer: BufferState,
    topics: TopicIndex,
    filters: FilterIndex,
    /// By the monotonic clock.
    expiry_checked_ms: u64,
}

impl StreamPartition {
    /// `identity` is for a partition that has no state yet.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the partition must not be served.
    pub fn load(
        number: Partition,
        entries: impl IntoIterator<Item = (Part, Bytes)>,
        rules: Rules,
        identity: u32,
        now: Now,
    ) -> Result<Self, FormatError> {
        let mut head = Head {
            shape: Shape { key: rules.key, partitions: rules.partitions },
            identity,
            edges: Edges { archived_ms: now.unix_ms, ..Edges::default() },
            ..Head::default()
        };
        let (mut manifest, mut ids, mut consumers) =
            (Manifest::default(), RecentIds::default(), BTreeMap::new());
        let (mut files, mut losses, mut notices) = (Files::default(), Losses::default(), BTreeMap::new());
        let (mut tracked_from, mut buffer) = (None, BufferState::default());
        let mut filters = FilterIndex::new((u64::from(identity) << 32) ^ now.unix_ms, rules.consumers_max);
        let mut topics = TopicIndex::default();
        for (part, value) in entries {
            match part {
                Part::TrackedFrom => tracked_from = Some(Offset::from_bytes(value)?),
                Part::Unlisted(name) => files.insert(name, bool::from_bytes(value)?, now),
                Part::Gap(first) => losses.gaps.extend([(first, Gap::from_bytes(value)?)]),
                Part::Shift(first) => losses.shifts.extend([(first, u64::from_bytes(value)?)]),
                Part::Notice(name) => notices.extend([(name, Notice::from_bytes(value)?)]),
                Part::Sent => buffer.sent = Offset::from_bytes(value)?,
                Part::Bridge => buffer.bridge_value = Some(value),
                Part::Filter(id) => filters.restore(id, value, now.monotonic_ms)?,
                Part::Topics(first) => topics.insert(first, Bloom::from_bytes(value)?),
                Part::Head => head = Head::from_bytes(value)?,
                Part::Block(first) => manifest.blocks.extend([(first, Block::from_bytes(value)?)]),
                Part::Segment(first) => manifest.segments.extend([(first, Segment::from_bytes(value)?)]),
                Part::RecentIds(first) => ids.restore(first, Vec::from_bytes(value)?),
                Part::Consumer(name) => {
                    let mut progress = Progress::from_bytes(value)?;
                    progress.shift(now.unix_ms.checked_signed_diff(progress.used_ms).unwrap_or(0).min(0));
                    consumers.insert(name, progress);
                }
            }
        }
        let Head { identity, shape, folded, last, edges, appenders, is_end_lost } = head;
        let (open, tail) = begin_block(folded, last);
        files.tracked_from = tracked_from.unwrap_or(folded);
        // A new partition and one of storage format 1 lack this part. The first commit adds it.
        let missing = tracked_from.is_none().then_some(Part::TrackedFrom);
        Ok(Self {
            rules,
            number,
            identity,
            shape,
            is_end_lost,
            manifest: Manifest { edges, ..manifest },
            open,
            tail,
            opened_ms: 0,
            appenders,
            ids,
            consumers,
            blocked: BTreeSet::new(),
            now,
            trusts_clock_from_ms: 0,
            changed: missing.into_iter().chain([Part::Head]).collect(),
            closed: Vec::new(),
            files,
            losses,
            notices,
            buffer,
            topics,
            filters,
            expiry_checked_ms: 0,
        })
    }

    #[must_use]
    pub fn identity(&self) -> u32 {
        self.identity
    }

    /// False if what is fixed of the definition has changed while no broker ran.
    #[must_use]
    pub fn fits_rules(&self) -> bool {
        let Rules { key, partitions, archive, .. } = self.rules;
        self.shape == Shape { key, partitions } && (archive.is_some() || self.manifest.segments.is_empty())
    }

    /// Everything below has its timestamp.
    #[must_use]
    pub fn folded(&self) -> Offset {
        self.open.end
    }

    /// The log may be trimmed to this once the present changes are committed.
    #[must_use]
    pub fn seam(&self) -> Offset {
        self.manifest.edges.seam
    }

    /// The log ended at `end`, an offset of the stream, when this owner began: a power cut may have taken the rest.
    pub fn handle_cut(&mut self, end: Offset) {
        self.ids.forget(end.max(self.seam())..Offset::MAX, &mut self.changed);
    }

    /// Comes before every other input. What consumers have out keeps its time if the clock steps.
    pub fn handle_time(&mut self, now: Now) {
        let expected_ms = self.now.unix_ms + now.monotonic_ms.saturating_sub(self.now.monotonic_ms);
        let step_ms = now.unix_ms.checked_signed_diff(expected_ms).unwrap_or(0);
        self.now = now;
        if step_ms.unsigned_abs() > STEP_MS {
            self.consumers.values_mut().for_each(|progress| progress.shift(step_ms));
            self.changed.extend(self.consumers.keys().cloned().map(Part::Consumer));
        }
        if step_ms > CLOCK_JUMP_MS {
            self.trusts_clock_from_ms = now.monotonic_ms + HOUR_MS;
        }
    }

    /// Folds the next record. False if another program has written it: it is passed over.
    ///
    /// # Errors
    ///
    /// [`FormatError`] if it is of a newer release; nothing has changed.
    pub fn handle_record(
        &mut self,
        Logged { offset, append_time_ms, bytes }: Logged,
    ) -> Result<bool, FormatError> {
        let size = bytes.len() as u64;
        let record = match Record::decode(bytes) {
            Err(error) if is_of_newer_release(&error) => return Err(error),
            record => record.ok(),
        };
        let is_readable = record.is_some();
        self.handle_end(offset);
        if self.open.bytes == 0 {
            self.opened_ms = self.now.monotonic_ms;
        }
        match record.and_then(|record| self.stamp(record, offset, append_time_ms)) {
            Some(entry) => {
                self.match_filters(Some(&entry.message.topic), offset);
                self.open.last = entry.timestamp;
                self.open.messages += 1;
                Arc::make_mut(&mut self.tail).entries.push(entry);
            }
            None => self.open.skipped.push(offset),
        }
        self.open.bytes += size;
        self.handle_end(offset + 1);
        if self.open.bytes >= self.rules.block_bytes
            || self.tail.entries.len() + self.open.skipped.len() >= BLOCK_RECORDS_MAX
        {
            self.close_block();
        }
        Ok(is_readable)
    }

    /// `None` for a repeat.
    fn stamp(&mut self, record: Record, offset: Offset, append_time_ms: u64) -> Option<Entry> {
        let timestamp = self.open.last.next(append_time_ms, offset, self.number, &record.origin);
        self.ids.expire(timestamp.ms(), &mut self.changed);
        let is_new = self.appenders.insert(&record.origin, timestamp.ms())
            && self.ids.insert(&record, offset, timestamp, &mut self.changed);
        is_new.then_some(Entry { offset, timestamp, message: record.message })
    }

    /// The log has no further record below `end`.
    pub fn handle_end(&mut self, end: Offset) {
        if end > self.open.end {
            if self.open.messages > 0 && is_sparse(&(self.open.end..end), 0) {
                self.close_block();
            }
            self.open.end = end;
            Arc::make_mut(&mut self.tail).offsets.end = end;
            self.changed.extend([Part::Head, Part::Block(self.open.first)]);
        }
    }

    fn close_block(&mut self) {
        if self.open.first < self.open.end {
            let (open, tail) = begin_block(self.open.end, self.open.last);
            self.manifest.blocks.insert(self.open.first, std::mem::replace(&mut self.open, open));
            self.closed.push(std::mem::replace(&mut self.tail, tail));
        }
    }

    /// Closes a block that grows slowly, applies the retention, and forgets consumers that stay away.
    pub fn handle_tick(&mut self) {
        let every_ms = self.rules.archive.map_or(HOUR_MS, |archive| archive.every_ms.min(HOUR_MS));
        if self.open.bytes > 0
            && self.now.monotonic_ms.saturating_sub(self.opened_ms)
                >= every_ms.min(self.rules.retention_ms / 16)
        {
            self.close_block();
        }
        for name in self.manifest.retain(&self.rules, self.trusted_ms(), self.buffer.sent, &mut self.changed)
        {
            self.discard_file(name);
        }
        self.drop_old_losses();
        self.topics.trim(self.manifest.edges.start, &mut self.changed);
        self.expire_idle();
    }

    /// The time by which things are deleted.
    fn trusted_ms(&self) -> u64 {
        if self.now.monotonic_ms >= self.trusts_clock_from_ms { self.now.unix_ms } else { 0 }
    }

    /// The blocks that have been closed, for a cache.
    pub fn poll_closed(&mut self) -> Vec<Arc<Run>> {
        std::mem::take(&mut self.closed)
    }

    /// `None` in the block that grows, and below what is kept.
    #[must_use]
    pub fn source(&self, place: Place) -> Option<Source> {
        self.manifest.source(place)
    }

    /// The newest block, if the log has any.
    #[must_use]
    pub fn last_block(&self) -> Option<Block> {
        self.manifest.blocks.values().chain([&self.open]).rfind(|block| block.messages > 0).cloned()
    }

    #[must_use]
    pub fn status(&self) -> OwnerStatus {
        let blocks = &self.manifest.blocks;
        let left = |first, end, messages: u64| messages.saturating_sub(self.losses.count(first..end));
        OwnerStatus {
            hot_messages: blocks
                .values()
                .chain([&self.open])
                .map(|one| left(one.first, one.end, one.messages))
                .sum(),
            hot_bytes: self.manifest.hot_bytes() + self.open.bytes,
            archived_messages: self.readable_segments().map(|segment| segment.messages).sum(),
            archived_bytes: self.manifest.archived_bytes(),
            segments: self.readable_segments().count() as u64,
            consumers: self.consumers.len() as u64,
            last: Some(self.open.last).filter(|last| *last != Timestamp::default()),
            trouble: None,
        }
    }
}

fn begin_block(first: Offset, before: Timestamp) -> (Block, Arc<Run>) {
    (
        Block { first, end: first, before, last: before, ..Block::default() },
        Arc::new(Run { offsets: first..first, entries: Vec::new() }),
    )
}
