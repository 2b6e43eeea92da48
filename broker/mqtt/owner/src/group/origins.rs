//! Detects duplicate and missing records by their sequence numbers. A replacement producer resends unconfirmed records,
//! so the log can contain a record twice. The duplicate can follow newer records.

use std::collections::BTreeMap;
use std::ops::Range;
use tidemill_core::member::Member;
use tidemill_core::record::Origin;

/// Origins whose sequence is tracked; beyond the bound, the one that was silent for longest is forgotten.
const ORIGINS_MAX: usize = 1_024;
/// Gaps remembered for each origin. A record of an older gap counts as a repetition.
const GAPS_MAX: usize = 8;

/// The result of checking a record's sequence number against its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SequenceCheck {
    /// The record was not read before.
    New,
    /// The record was read before.
    Duplicate,
    /// It is new, and records before it are missing.
    AfterGap { expected: u64 },
}

/// The sequences of all origins. An origin is known from its first record on.
#[derive(Default)]
pub struct Origins {
    known: BTreeMap<(Member, u32), OriginState>,
    clock: u64,
    newest_ms: u64,
}

struct OriginState {
    last: u64,
    seen_at: u64,
    /// Sequences below `last` that have not come, in order.
    missing: Vec<Range<u64>>,
}

impl Origins {
    /// Notes that everything that the log took up to `at_ms` was read, milliseconds since the Unix epoch.
    pub(super) fn note_time(&mut self, at_ms: u64) {
        self.newest_ms = self.newest_ms.max(at_ms);
    }

    /// When the log took the newest record that was read.
    pub(super) fn newest_ms(&self) -> u64 {
        self.newest_ms
    }

    /// Whether a record of this origin was read; `None` if nothing is known of its producer.
    pub(super) fn has(&self, origin: &Origin) -> Option<bool> {
        let known = self.known.get(&(origin.member.clone(), origin.producer))?;
        let is_missing = known.missing.iter().any(|gap| gap.contains(&origin.sequence));
        Some(origin.sequence <= known.last && !is_missing)
    }

    /// Notes a record.
    pub fn follow(&mut self, origin: &Origin) -> SequenceCheck {
        self.clock += 1;
        let (sequence, seen_at) = (origin.sequence, self.clock);
        let Some(known) = self.known.get_mut(&(origin.member.clone(), origin.producer)) else {
            let known = OriginState { last: sequence, seen_at, missing: Vec::new() };
            self.known.insert((origin.member.clone(), origin.producer), known);
            if self.known.len() > ORIGINS_MAX {
                let oldest = self.known.iter().min_by_key(|(_, known)| known.seen_at);
                let oldest = oldest.map(|(key, _)| key.clone());
                oldest.map(|key| self.known.remove(&key));
            }
            return SequenceCheck::New;
        };
        known.seen_at = seen_at;
        let expected = known.last + 1;
        if sequence < expected {
            return if known.fill(sequence) { SequenceCheck::New } else { SequenceCheck::Duplicate };
        }
        known.last = sequence;
        if sequence == expected {
            return SequenceCheck::New;
        }
        if known.missing.len() >= GAPS_MAX {
            known.missing.remove(0);
        }
        known.missing.push(expected..sequence);
        SequenceCheck::AfterGap { expected }
    }
}

impl OriginState {
    /// Takes `sequence` out of the missing ones. Returns whether it was among them.
    fn fill(&mut self, sequence: u64) -> bool {
        let Some(check) = self.missing.iter().position(|gap| gap.contains(&sequence)) else { return false };
        let gap = self.missing.remove(check);
        let left = [gap.start..sequence, sequence + 1..gap.end];
        self.missing.splice(check..check, left.into_iter().filter(|left| !left.is_empty()));
        self.missing.truncate(GAPS_MAX);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::member::{Incarnation, MemberId};

    fn follow(origins: &mut Origins, sequences: &[u64]) -> Vec<SequenceCheck> {
        let member = Member { id: MemberId::new("m"), incarnation: Incarnation(1) };
        let origin = |sequence: &u64| Origin { member: member.clone(), producer: 1, sequence: *sequence };
        sequences.iter().map(|sequence| origins.follow(&origin(sequence))).collect()
    }

    #[test]
    fn what_a_replaced_producer_appends_again_is_a_repetition_also_behind_newer_records() {
        use SequenceCheck::{Duplicate, New};
        let mut origins = Origins::default();

        assert_eq!(follow(&mut origins, &[5, 6, 7]), [New, New, New]);
        assert_eq!(follow(&mut origins, &[6, 7, 8, 6]), [Duplicate, Duplicate, New, Duplicate]);
    }

    #[test]
    fn a_record_that_was_missing_is_new_when_it_comes_and_once() {
        use SequenceCheck::{AfterGap, Duplicate, New};
        let mut origins = Origins::default();

        let places = follow(&mut origins, &[0, 4, 2, 2, 3, 1, 1, 5]);

        let expected = [New, AfterGap { expected: 1 }, New, Duplicate, New, New, Duplicate, New];
        assert_eq!(places, expected);
    }
}
