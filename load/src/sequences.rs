//! Tracks which sequence numbers a subscriber has received.

use std::collections::BTreeMap;

/// With more gaps, the oldest one counts as lost. A later arrival from it counts as repeated.
const GAPS_MAX: usize = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    Newest,
    OutOfOrder,
    Repeated,
}

#[derive(Default)]
pub(crate) struct Sequences {
    /// One more than the highest number.
    pub(crate) next: u64,
    /// The start and the exclusive end of each missing range below `next`.
    gaps: BTreeMap<u64, u64>,
    /// The size of the gaps that exceeded [`GAPS_MAX`].
    lost: u64,
}

impl Sequences {
    pub(crate) fn insert(&mut self, number: u64) -> Position {
        if number >= self.next {
            self.add_gap(self.next, number);
            self.next = number + 1;
            return Position::Newest;
        }
        let gap = self.gaps.range(..=number).next_back().filter(|(_, end)| number < **end);
        let Some((&start, &end)) = gap else { return Position::Repeated };
        self.gaps.remove(&start);
        self.add_gap(start, number);
        self.add_gap(number + 1, end);
        Position::OutOfOrder
    }

    /// How many numbers below `limit` are missing.
    pub(crate) fn missing_below(&self, limit: u64) -> u64 {
        let gaps: u64 = self.gaps.range(..limit).map(|(start, end)| limit.min(*end) - start).sum();
        self.lost + gaps + limit.saturating_sub(self.next)
    }

    fn add_gap(&mut self, start: u64, end: u64) {
        if start < end {
            self.gaps.insert(start, end);
        }
        if self.gaps.len() > GAPS_MAX {
            self.lost += self.gaps.pop_first().map_or(0, |(start, end)| end - start);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Position::{Newest, OutOfOrder, Repeated};
    use super::*;

    #[test]
    fn gaps_repeats_and_reordering_are_distinguished() {
        let mut sequences = Sequences::default();

        let orders = [0, 4, 2, 2, 4, 0].map(|number| sequences.insert(number));

        assert_eq!(orders, [Newest, Newest, OutOfOrder, Repeated, Repeated, Repeated]);
        assert_eq!([1, 2, 5, 7].map(|limit| sequences.missing_below(limit)), [0, 1, 2, 4]);
    }

    #[test]
    fn gaps_beyond_the_limit_are_still_counted() {
        let mut sequences = Sequences::default();
        for number in 0..10_000 {
            sequences.insert(number * 2);
        }

        assert_eq!((sequences.gaps.len(), sequences.missing_below(20_000)), (GAPS_MAX, 10_000));
    }
}
