//! Bloom filters of topic prefixes, one for each range of offsets. A backward read skips the ranges that cannot match.

use super::entry::{Entry, Run};
use super::field::field;
use super::key::Part;
use crate::partition::Offset;
use crate::topic::TopicFilter;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Longer prefixes are not indexed. This constant and the next one are part of the stored format.
const LEVELS_MAX: usize = 8;
const PROBES: u64 = 7;
/// Gives about 0.1 % false positives.
const BYTES_PER_PREFIX: usize = 2;
/// A range with more prefixes has more false positives.
const BLOOM_BYTES_MAX: usize = 16 << 10;
/// The limit for one partition. Above it, the oldest ranges lose their filters and must be scanned.
const INDEX_BYTES_MAX: usize = 8 << 20;
/// The approximate size of the key and the map entry of a filter.
const OVERHEAD_BYTES: usize = 128;

#[derive(Debug)]
pub(super) struct Bloom {
    end: Offset,
    bits: Vec<u8>,
}

field!(
    Bloom,
    |value, writer| {
        writer.number(value.end);
        writer.bytes(&value.bits);
    },
    |reader, field| Ok(Self { end: reader.number(field)?, bits: reader.bytes(field)?.to_vec() })
);

impl Bloom {
    fn new(entries: &[Entry], end: Offset) -> Self {
        let (mut hashes, mut previous) = (Vec::new(), [None; LEVELS_MAX]);
        for entry in entries {
            for (prefix, previous) in prefixes(entry.message.topic.as_str()).zip(&mut previous) {
                if previous.replace(prefix) != Some(prefix) {
                    hashes.push(xxh3_64(prefix));
                }
            }
        }
        hashes.sort_unstable();
        hashes.dedup();
        let mut bloom =
            Self { end, bits: vec![0; (hashes.len() * BYTES_PER_PREFIX).clamp(32, BLOOM_BYTES_MAX)] };
        for hash in hashes {
            for (byte, mask) in bloom.probes(hash) {
                bloom.bits[byte] |= mask;
            }
        }
        bloom
    }

    /// The seed keeps ranges with the same topics from having the same false positives.
    fn probes(&self, hash: u64) -> impl Iterator<Item = (usize, u8)> + use<> {
        let (hash, bits) = (xxh3_64_with_seed(&hash.to_le_bytes(), self.end), 8 * self.bits.len() as u64);
        (0..PROBES).map(move |probe| {
            let bit = (((hash.wrapping_add(probe * (hash >> 32))) & 0xffff_ffff) * bits) >> 32;
            (usize::try_from(bit / 8).unwrap_or(usize::MAX), 1 << (bit % 8))
        })
    }

    fn may_contain(&self, hash: u64) -> bool {
        self.probes(hash).all(|(byte, mask)| self.bits.get(byte).is_none_or(|byte| byte & mask != 0))
    }

    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.bits.len()
    }
}

/// `a`, `a/b` and `a/b/c` for `a/b/c`.
fn prefixes(topic: &str) -> impl Iterator<Item = &[u8]> {
    let bytes = topic.as_bytes();
    let ends = (0..=bytes.len()).filter(|end| bytes.get(*end).is_none_or(|byte| *byte == b'/'));
    ends.take(LEVELS_MAX).map(|end| &bytes[..end])
}

#[derive(Debug, Default)]
pub(super) struct TopicIndex {
    /// By first offset. Invariant: the ranges do not overlap.
    pub(super) blooms: BTreeMap<Offset, Bloom>,
    bytes: usize,
}

impl TopicIndex {
    pub(super) fn insert(&mut self, first: Offset, bloom: Bloom) {
        self.bytes += bloom.bytes();
        self.blooms.insert(first, bloom);
    }

    /// Indexes the offsets of `run` that have no filter yet.
    pub(super) fn add(&mut self, run: &Run, changed: &mut BTreeSet<Part>) {
        let is_oldest = self.blooms.range(..=run.offsets.start).next().is_none();
        if is_oldest && self.bytes + BLOOM_BYTES_MAX + OVERHEAD_BYTES > INDEX_BYTES_MAX {
            return;
        }
        let mut end = run.offsets.end;
        while end > run.offsets.start {
            let below = self.blooms.range(..end).next_back().map_or(0..0, |(first, bloom)| *first..bloom.end);
            let first = below.end.max(run.offsets.start);
            if first < end {
                let entries = run.since(first);
                self.insert(first, Bloom::new(&entries[..entries.len() - run.since(end).len()], end));
                changed.insert(Part::Topics(first));
            }
            end = below.start;
        }
    }

    /// Drops the filters below `start`, and the oldest filters above the size limit.
    pub(super) fn trim(&mut self, start: Offset, changed: &mut BTreeSet<Part>) {
        while let Some(oldest) = self.blooms.first_entry()
            && (oldest.get().end <= start || self.bytes > INDEX_BYTES_MAX)
        {
            changed.insert(Part::Topics(*oldest.key()));
            self.bytes -= oldest.remove().bytes();
        }
    }

    /// Returns an offset such that no message from there up to `end` matches `filter`.
    pub(super) fn skip_back(&self, mut end: Offset, filter: &TopicFilter) -> Offset {
        let literal = prefixes(filter.as_str()).take_while(|prefix| !matches!(prefix, [.., b'+' | b'#']));
        let Some(hash) = literal.last().map(xxh3_64) else { return end };
        for (first, bloom) in self.blooms.range(..end).rev() {
            if bloom.end < end || bloom.may_contain(hash) {
                break;
            }
            end = *first;
        }
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::field::Field;
    use crate::stream::fixture::record;

    fn run(first: Offset, topics: &[&str]) -> Run {
        let entry = |(offset, topic): (Offset, &&str)| Entry {
            offset,
            timestamp: Default::default(),
            message: record(0, topic, "").message,
        };
        Run {
            offsets: first..first + topics.len() as u64,
            entries: (first..).zip(topics).map(entry).collect(),
        }
    }

    #[test]
    fn only_indexed_ranges_without_the_prefix_are_skipped() {
        let topics = ["a/b", "/", "1/2/3/4/5/6/7/8/9", "x", "a/bc"];
        let (mut index, mut changed) = (TopicIndex::default(), BTreeSet::new());
        let skip =
            |index: &TopicIndex, filter: &str| index.skip_back(5, &TopicFilter::parse(filter).unwrap());
        index.add(&run(1, &topics[1..3]), &mut changed);
        index.add(&run(4, &topics[4..]), &mut changed);
        assert_eq!(skip(&index, "none"), 4);

        index.add(&run(0, &topics), &mut changed);

        for (filter, end) in [
            ("none", 0),
            ("a/b", 1),
            ("a/b/#", 1),
            ("/+", 3),
            (topics[2], 3),
            ("x", 4),
            ("a/+", 5),
            ("+/b", 5),
        ] {
            assert_eq!(skip(&index, filter), end, "{filter}");
        }
    }

    #[test]
    fn the_oldest_filters_are_dropped_at_the_size_limit() {
        let (mut index, mut changed) = (TopicIndex::default(), BTreeSet::new());
        for first in 0..600 {
            index.insert(first, Bloom { end: first + 1, bits: vec![0; BLOOM_BYTES_MAX] });
        }

        index.trim(0, &mut changed);
        index.add(&run(0, &["a"]), &mut changed);

        assert_eq!((index.blooms.keys().next(), changed.len()), (Some(&92), 92));
    }

    #[test]
    fn the_stored_form_is_stable() {
        let bytes = Bloom::new(&run(0, &["a/b"]).entries, 1).to_bytes();

        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "0101200040001800028008200008000100000010000000040000000200008000000040");
        assert!(Bloom::from_bytes(bytes).unwrap().may_contain(xxh3_64(b"a")));
    }
}
