//! For each filter that clients wait with, the offset ranges that contain no matching message.
//!
//! An open range ends at the end of the partition, so a message that does not match changes nothing here. The first
//! matching message closes the range. That change is committed together with the new end of the partition.

use super::field::{Field, fields};
use super::key::Part;
use super::wake::{KEYS_MAX, WakeKey};
use crate::binary::FormatError;
use crate::partition::Offset;
use crate::topic::{TopicFilter, TopicName};
use crate::trie::FilterTrie;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, DefaultHasher, Hasher};

/// The memory limit of the index, for each consumer that the stream may have.
const BYTES_PER_CONSUMER: usize = 672;
/// A longer filter is not indexed.
const FILTER_BYTES_MAX: usize = 1_024;
/// Closed ranges per filter. A client whose range was dropped scans its messages.
const RANGES_MAX: usize = 4;
/// No filter expires sooner. It is longer than the interval at which a waiting request reads again.
const IDLE_MS_MIN: u64 = 20 * 60_000;

/// The end of a range.
#[derive(Debug, Clone, Copy)]
pub(super) struct End {
    pub(super) offset: Offset,
    /// The time of the last message before `offset`.
    pub(super) ms: u64,
}

#[derive(Debug, Clone)]
struct Unmatched {
    filter: TopicFilter,
    /// In ascending order.
    closed: Vec<(Offset, End)>,
    open_from: Option<Offset>,
    /// By the monotonic clock. It is not stored.
    used_ms: u64,
}

fields!(End { offset, ms });

#[derive(Debug)]
pub(super) struct FilterIndex {
    ids: BTreeMap<TopicFilter, u64>,
    by_id: BTreeMap<u64, Unmatched>,
    /// The filters with an open range.
    open: FilterTrie<u64, Seed>,
    bytes: usize,
    bytes_max: usize,
    /// The filters that did not fit. The next message wakes their requests, whatever its topic is.
    unindexed: BTreeSet<WakeKey>,
    pub(super) woken: BTreeSet<WakeKey>,
}

#[derive(Clone)]
struct Seed(u64);

impl BuildHasher for Seed {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

impl FilterIndex {
    pub(super) fn new(seed: u64, consumers_max: usize) -> Self {
        let (ids, by_id, unindexed, woken) = Default::default();
        let bytes_max = consumers_max.saturating_mul(BYTES_PER_CONSUMER);
        Self { ids, by_id, open: FilterTrie::with_hasher(Seed(seed)), bytes: 0, bytes_max, unindexed, woken }
    }

    pub(super) fn restore(&mut self, id: u64, value: Bytes, now_ms: u64) -> Result<(), FormatError> {
        let (filter, (closed, open_from)) = Field::from_bytes(value)?;
        self.insert(id, Unmatched { filter, closed, open_from, used_ms: now_ms });
        Ok(())
    }

    pub(super) fn value(&self, id: u64) -> Option<Bytes> {
        let Unmatched { filter, closed, open_from, .. } = self.by_id.get(&id)?.clone();
        Some((filter, (closed, open_from)).to_bytes())
    }

    fn insert(&mut self, id: u64, ranges: Unmatched) {
        self.bytes += estimated_bytes(&ranges.filter);
        if ranges.open_from.is_some() {
            self.open.insert(&ranges.filter, id);
        }
        self.ids.insert(ranges.filter.clone(), id);
        self.by_id.insert(id, ranges);
    }

    /// Ensures that the next matching message wakes the requests with `filter`. `end` is the end of the partition.
    /// Returns the copy of the filter in the index, if it fits.
    pub(super) fn watch(
        &mut self,
        filter: &TopicFilter,
        end: Offset,
        now_ms: u64,
        changed: &mut BTreeSet<Part>,
    ) -> Option<TopicFilter> {
        if !self.ids.contains_key(filter) {
            if self.bytes >= self.bytes_max || filter.as_str().len() > FILTER_BYTES_MAX {
                let has_room = self.unindexed.len() < KEYS_MAX;
                self.unindexed.insert(if has_room { WakeKey::filter(filter) } else { WakeKey::ALL });
                return None;
            }
            let id = self.by_id.last_key_value().map_or(0, |(last, _)| last + 1);
            self.insert(
                id,
                Unmatched { filter: filter.clone(), closed: Vec::new(), open_from: None, used_ms: now_ms },
            );
        }
        let id = *self.ids.get(filter)?;
        let ranges = self.by_id.get_mut(&id)?;
        ranges.used_ms = now_ms;
        if ranges.open_from.is_none() {
            ranges.open_from = Some(end);
            self.open.insert(&ranges.filter, id);
            changed.insert(Part::Filter(id));
        }
        Some(ranges.filter.clone())
    }

    /// The end of the range that contains `offset`. `end` is the end of the partition.
    pub(super) fn skip(&self, filter: &TopicFilter, offset: Offset, end: End) -> Option<End> {
        let ranges = self.by_id.get(self.ids.get(filter)?)?;
        let mut all = ranges.closed.iter().copied().chain(ranges.open_from.map(|from| (from, end)));
        all.find(|(from, end)| (*from..end.offset).contains(&offset)).map(|(_, end)| end)
    }

    /// Closes the ranges of the filters that match a message at `end`. An unknown topic matches all filters.
    pub(super) fn close(
        &mut self,
        topic: Option<&TopicName>,
        end: End,
        deleted_below: Offset,
        changed: &mut BTreeSet<Part>,
    ) {
        self.woken.append(&mut self.unindexed);
        if topic.is_none() {
            self.woken.insert(WakeKey::ALL);
        }
        let mut matches = Vec::new();
        match topic {
            _ if self.open.is_empty() => {}
            Some(topic) => self.open.for_each_match(topic, |id| matches.push(*id)),
            None => matches.extend(self.by_id.keys()),
        }
        for id in matches {
            if let Some(ranges) = self.by_id.get_mut(&id)
                && let Some(from) = ranges.open_from.take()
            {
                ranges.add(from, end, deleted_below);
                self.open.remove(&ranges.filter, &id);
                self.woken.insert(WakeKey::filter(&ranges.filter));
                changed.insert(Part::Filter(id));
            }
        }
    }

    /// Removes the filters that were unused for `idle_ms`, or for a shorter time if the index is nearly full.
    pub(super) fn expire(&mut self, now_ms: u64, idle_ms: u64, changed: &mut BTreeSet<Part>) {
        let idle_ms =
            if self.bytes > self.bytes_max / 8 * 7 { IDLE_MS_MIN } else { idle_ms.max(IDLE_MS_MIN) };
        for (id, ranges) in
            self.by_id.extract_if(.., |_, ranges| now_ms.saturating_sub(ranges.used_ms) > idle_ms)
        {
            self.bytes -= estimated_bytes(&ranges.filter);
            self.ids.remove(&ranges.filter);
            self.open.remove(&ranges.filter, &id);
            self.woken.insert(WakeKey::filter(&ranges.filter));
            changed.insert(Part::Filter(id));
        }
    }
}

impl Unmatched {
    fn add(&mut self, from: Offset, end: End, deleted_below: Offset) {
        self.closed.retain(|(_, end)| end.offset >= deleted_below);
        if from >= end.offset {
            return;
        }
        // Only the first range can contain deleted offsets. It stays, because it prevents a false `missed`.
        if self.closed.len() >= RANGES_MAX
            && let Some((shortest, _)) =
                self.closed.iter().enumerate().skip(1).min_by_key(|(_, (from, end))| end.offset - from)
        {
            self.closed.remove(shortest);
        }
        self.closed.push((from, end));
    }
}

fn estimated_bytes(filter: &TopicFilter) -> usize {
    let nodes = if filter.has_wildcard() { filter.as_str().split('/').count() } else { 0 };
    320 + 2 * filter.as_str().len() + 64 * nodes
}
