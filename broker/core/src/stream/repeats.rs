//! Which records repeat an earlier one. It follows from the log alone, also what is forgotten, so all owners agree.

use super::field::fields;
use super::key::Part;
use super::ranges::Ranges;
use super::timestamp::Timestamp;
use crate::partition::Offset;
use crate::record::Origin;
use std::collections::{BTreeMap, BTreeSet};

const IDS_MS: u64 = 10 * 60 * 1_000;
/// Beyond this, the oldest ids are forgotten early.
const IDS_MAX: usize = 500_000;
/// The ids of so many offsets are stored, and forgotten, together.
const CHUNK_OFFSETS: Offset = 64;
/// Beyond this, the appender that was silent for longest is forgotten.
const APPENDERS_MAX: usize = 256;
const APPENDER_MS: u64 = 24 * 3_600 * 1_000;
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

impl Appenders {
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

/// Idempotency keys, and the ids of QoS 2 publishes.
#[derive(Debug, Default)]
pub(super) struct RecentIds {
    chunks: BTreeMap<Offset, Vec<RecentId>>,
    timestamps: BTreeMap<u128, Timestamp>,
}

impl RecentIds {
    pub(super) fn restore(&mut self, first: Offset, chunk: Vec<RecentId>) {
        self.timestamps.extend(chunk.iter().map(|recent| (recent.id, recent.timestamp)));
        self.chunks.insert(first, chunk);
    }

    pub(super) fn chunk(&self, first: Offset) -> Option<&Vec<RecentId>> {
        self.chunks.get(&first)
    }

    pub(super) fn timestamp(&self, id: u128) -> Option<Timestamp> {
        self.timestamps.get(&id).copied()
    }

    /// False if the id was there before.
    pub(super) fn insert(&mut self, recent: RecentId, changed: &mut BTreeSet<Part>) -> bool {
        if self.timestamps.contains_key(&recent.id) {
            return false;
        }
        let first = recent.offset - recent.offset % CHUNK_OFFSETS;
        self.timestamps.insert(recent.id, recent.timestamp);
        self.chunks.entry(first).or_default().push(recent);
        changed.insert(Part::RecentIds(first));
        true
    }

    /// `ms` is the time of the log.
    pub(super) fn expire(&mut self, ms: u64, changed: &mut BTreeSet<Part>) {
        while let Some(oldest) = self.chunks.first_entry()
            && (self.timestamps.len() > IDS_MAX
                || oldest.get().last().is_none_or(|recent| recent.timestamp.ms() + IDS_MS < ms))
        {
            changed.insert(Part::RecentIds(*oldest.key()));
            for recent in oldest.remove() {
                self.timestamps.remove(&recent.id);
            }
        }
    }

    /// The repeat of a message that was lost must not be dropped.
    pub(super) fn forget_from(&mut self, offset: Offset, changed: &mut BTreeSet<Part>) {
        for (first, chunk) in self.chunks.range_mut(offset - offset % CHUNK_OFFSETS..) {
            for recent in chunk.extract_if(.., |recent| recent.offset >= offset) {
                self.timestamps.remove(&recent.id);
                changed.insert(Part::RecentIds(*first));
            }
        }
    }
}
