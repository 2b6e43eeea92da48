//! Tracks the publishes that this broker recently delivered from memory, because a client can retry them at any broker.

use std::collections::{HashSet, VecDeque};

/// A repeat that comes after so many others is delivered again.
const REMEMBERED_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(super) struct Delivered {
    ids: HashSet<u128>,
    oldest_first: VecDeque<u128>,
}

impl Delivered {
    /// False if it is known.
    pub(super) fn insert(&mut self, unique_id: u128) -> bool {
        if !self.ids.insert(unique_id) {
            return false;
        }
        if self.oldest_first.len() == REMEMBERED_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.ids.remove(&oldest);
        }
        self.oldest_first.push_back(unique_id);
        true
    }
}
