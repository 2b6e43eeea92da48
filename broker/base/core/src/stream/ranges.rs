//! A set of mostly consecutive numbers, stored as ranges.

use super::field::fields;
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Ranges {
    /// By their starts. Invariant: none touches another.
    ends: BTreeMap<u64, u64>,
}

fields!(Ranges { ends });

impl Ranges {
    pub(super) fn insert(&mut self, Range { start, mut end }: Range<u64>) {
        if start >= end {
            return;
        }
        while let Some((&other, other_end)) = self.ends.range_mut(..=end).next_back()
            && *other_end >= start
        {
            end = end.max(*other_end);
            if other <= start {
                *other_end = end;
                return;
            }
            self.ends.remove(&other);
        }
        self.ends.insert(start, end);
    }

    /// The first number from `from` on that is not in the set.
    pub(super) fn first_free(&self, from: u64) -> u64 {
        self.ends.range(..=from).next_back().map_or(from, |(_, end)| from.max(*end))
    }

    /// How many numbers of `within` are in the set.
    pub(super) fn count(&self, within: &Range<u64>) -> u64 {
        self.ends
            .iter()
            .map(|(start, end)| within.end.min(*end).saturating_sub(within.start.max(*start)))
            .sum()
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Fills the lowest gap between two ranges.
    pub(super) fn join_first(&mut self) {
        let mut starts = self.ends.keys().copied();
        if let Some((first, second)) = starts.next().zip(starts.next()) {
            self.insert(first..second);
        }
    }
}
