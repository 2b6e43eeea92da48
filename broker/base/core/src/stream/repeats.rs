//! Detects duplicate records. Both detection and eviction depend only on the log, so all owners get the same result.

use super::field::fields;
use super::key::Part;
use super::ranges::Ranges;
use super::timestamp::Timestamp;
use crate::message::Message;
use crate::partition::Offset;
use crate::record::{Origin, Record};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const IDS_MS: u64 = 10 * 60 * 1_000;
/// Beyond this, the oldest ids are forgotten early.
const IDS_MAX: usize = 500_000;
/// The ids of so many offsets are stored, and forgotten, together.
const CHUNK_OFFSETS: Offset = 64;
/// Beyond this, the appender that was silent for longest is forgotten.
const APPENDERS_MAX: usize = 256;
pub(super) const APPENDER_MS: u64 = 24 * 3_600 * 1_000;
/// A record of an older gap counts as a repeat.
const GAPS_MAX: usize = 8;

/// A producer that is replaced appends again what it had no answer for.
#[derive(Debug, Clone, Default)]
pub(super) struct Appenders {
    /// By incarnation and producer.
    known: BTreeMap<(u64, u32), Appender>,
}

#[derive(Debug, Clone, Default)]
struct Appender {
    sequences: Ranges,
    last_ms: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct RecentId {
    pub(super) id: u128,
    pub(super) offset: Offset,
    pub(super) timestamp: Timestamp,
}

fields!(Appenders { known });
fields!(Appender { sequences, last_ms });
fields!(RecentId { id, offset, timestamp });

/// The id under which a partition remembers a record with [`Record::retry`]: the idempotency key, the topic and the
/// payload. This must never change.
#[must_use]
pub fn content_id(unique_id: u128, message: &Message) -> u128 {
    unique_id ^ u128::from(xxh3_64_with_seed(&message.payload, xxh3_64(message.topic.as_str().as_bytes())))
}

impl Appenders {
    /// Whether the record was folded. `None` if its appender is unknown.
    pub(super) fn has(&self, origin: &Origin) -> Option<bool> {
        let appender = self.known.get(&(origin.member.incarnation.0, origin.producer))?;
        Some(appender.sequences.first_free(origin.sequence) > origin.sequence)
    }

    /// False if the record was there before.
    pub(super) fn insert(&mut self, origin: &Origin, ms: u64) -> bool {
        let name = (origin.member.incarnation.0, origin.producer);
        if !self.known.contains_key(&name) {
            self.known.retain(|_, appender| ms.saturating_sub(appender.last_ms) < APPENDER_MS);
            let oldest =
                self.known.iter().min_by_key(|(_, appender)| appender.last_ms).map(|(name, _)| *name);
            oldest.filter(|_| self.known.len() >= APPENDERS_MAX).and_then(|name| self.known.remove(&name));
        }
        let Appender { sequences, last_ms } = self.known.entry(name).or_default();
        *last_ms = ms;
        let is_new = sequences.first_free(origin.sequence) == origin.sequence;
        sequences.insert(origin.sequence..origin.sequence.saturating_add(1));
        if sequences.len() > GAPS_MAX {
            sequences.join_first();
        }
        is_new
    }
}

impl RecentId {
    /// An expired id may be in use again, for a later message.
    fn remove_from(&self, timestamps: &mut BTreeMap<u128, Timestamp>) {
        if timestamps.get(&self.id) == Some(&self.timestamp) {
            timestamps.remove(&self.id);
        }
    }
}

/// Idempotency keys, and the ids of QoS 2 publishes.
#[derive(Debug, Default)]
pub(super) struct RecentIds {
    chunks: BTreeMap<Offset, Vec<RecentId>>,
    timestamps: BTreeMap<u128, Timestamp>,
}

impl RecentIds {
    pub(super) fn restore(&mut self, first: Offset, chunk: Vec<RecentId>) {
        for recent in &chunk {
            let newest = self.timestamps.entry(recent.id).or_default();
            *newest = recent.timestamp.max(*newest);
        }
        self.chunks.insert(first, chunk);
    }

    pub(super) fn chunk(&self, first: Offset) -> Option<&Vec<RecentId>> {
        self.chunks.get(&first)
    }

    pub(super) fn timestamp(&self, id: u128) -> Option<Timestamp> {
        self.timestamps.get(&id).copied()
    }

    /// False for a duplicate. The record selects the rule, so the result for existing records never changes.
    pub(super) fn insert(
        &mut self,
        record: &Record,
        offset: Offset,
        timestamp: Timestamp,
        changed: &mut BTreeSet<Part>,
    ) -> bool {
        let Some(plain) = record.unique_id else { return true };
        let with_content = content_id(plain, &record.message);
        let (id, other) =
            if record.is_keyed_by_content() { (with_content, plain) } else { (plain, with_content) };
        let is_recent = |first: &Timestamp| first.ms() + IDS_MS >= timestamp.ms();
        if self.timestamp(id).is_some_and(|first| !record.is_keyed_by_content() || is_recent(&first)) {
            return false;
        }
        // A request and its retry can be on different sides of the switch to storage format V2.
        let first = self.timestamp(other).filter(is_recent);
        let recent = RecentId { id, offset, timestamp: first.unwrap_or(timestamp) };
        let chunk = offset - offset % CHUNK_OFFSETS;
        self.timestamps.insert(id, recent.timestamp);
        self.chunks.entry(chunk).or_default().push(recent);
        changed.insert(Part::RecentIds(chunk));
        first.is_none()
    }

    /// `ms` is the time of the log.
    pub(super) fn expire(&mut self, ms: u64, changed: &mut BTreeSet<Part>) {
        while let Some(oldest) = self.chunks.first_entry()
            && (self.timestamps.len() > IDS_MAX
                || oldest.get().iter().rev().all(|recent| recent.timestamp.ms() + IDS_MS < ms))
        {
            changed.insert(Part::RecentIds(*oldest.key()));
            for recent in oldest.remove() {
                recent.remove_from(&mut self.timestamps);
            }
        }
    }

    /// The repeat of a message that was lost must not be dropped.
    pub(super) fn forget(&mut self, offsets: Range<Offset>, changed: &mut BTreeSet<Part>) {
        for (first, chunk) in
            self.chunks.range_mut(offsets.start - offsets.start % CHUNK_OFFSETS..offsets.end)
        {
            for recent in chunk.extract_if(.., |recent| offsets.contains(&recent.offset)) {
                recent.remove_from(&mut self.timestamps);
                changed.insert(Part::RecentIds(*first));
            }
        }
    }
}
