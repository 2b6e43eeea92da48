//! A map from packet IDs that takes constant time if consecutive IDs are inserted and removed in order.

use crate::lazy::Empty;
use crate::packet::PacketId;
use std::collections::{BTreeMap, VecDeque};

/// An empty queue with more capacity is freed.
const SPARE_CAPACITY_MAX: usize = 32;

/// An ID is in at most one of the two collections. An entry moves at most once, so any other order takes amortized
/// logarithmic time. The order of iteration is not specified.
#[derive(Debug)]
pub(super) struct IdMap<T> {
    consecutive: VecDeque<(PacketId, T)>,
    others: BTreeMap<PacketId, T>,
}

impl<T> Default for IdMap<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: 'static> Empty for IdMap<T> {
    const EMPTY: &'static Self = &Self::new();
}

impl<T> IdMap<T> {
    const fn new() -> Self {
        Self { consecutive: VecDeque::new(), others: BTreeMap::new() }
    }

    /// The index that `id` has, or would have, in `consecutive`.
    fn index_of(&self, id: PacketId) -> usize {
        self.consecutive.front().map_or(0, |(first, _)| usize::from(id.get().wrapping_sub(first.get())))
    }

    pub(super) fn len(&self) -> usize {
        self.consecutive.len() + self.others.len()
    }

    #[inline]
    pub(super) fn get(&self, id: &PacketId) -> Option<&T> {
        self.consecutive.get(self.index_of(*id)).map(|(_, value)| value).or_else(|| self.others.get(id))
    }

    #[inline]
    pub(super) fn contains_key(&self, id: &PacketId) -> bool {
        self.get(id).is_some()
    }

    #[inline]
    pub(super) fn insert(&mut self, id: PacketId, value: T) -> Option<T> {
        let index = self.index_of(id);
        let known = self.consecutive.get_mut(index).map(|(_, known)| known);
        if let Some(known) = known.or_else(|| self.others.get_mut(&id)) {
            return Some(std::mem::replace(known, value));
        }
        if index != self.consecutive.len() {
            self.move_to_others(self.consecutive.len());
        }
        self.consecutive.push_back((id, value));
        None
    }

    #[inline]
    pub(super) fn remove(&mut self, id: &PacketId) -> Option<T> {
        let index = self.index_of(*id);
        if index >= self.consecutive.len() {
            return self.others.remove(id);
        }
        if index > 0 {
            self.move_to_others(index);
        }
        let (_, value) = self.consecutive.pop_front()?;
        if self.consecutive.is_empty() && self.consecutive.capacity() > SPARE_CAPACITY_MAX {
            self.consecutive = VecDeque::new();
        }
        Some(value)
    }

    pub(super) fn retain(&mut self, keeps: impl FnMut(&PacketId, &mut T) -> bool) {
        self.move_to_others(self.consecutive.len());
        self.others.retain(keeps);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&PacketId, &T)> {
        self.others.iter().chain(self.consecutive.iter().map(|(id, value)| (id, value)))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = (PacketId, T)> {
        self.others.into_iter().chain(self.consecutive)
    }

    #[cold]
    fn move_to_others(&mut self, count: usize) {
        self.others.extend(self.consecutive.drain(..count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn it_equals_a_btree_map_for_ids_around_the_wraparound(
            steps in proptest::collection::vec((any::<bool>(), 0_u16..16, 1_u16..6), 0..40),
        ) {
            let (mut map, mut model) = (IdMap::new(), BTreeMap::new());
            for (value, (inserts, first, count)) in steps.into_iter().enumerate() {
                for id in (first..first + count).filter_map(|number| PacketId::new(number.wrapping_sub(8))) {
                    prop_assert_eq!(map.get(&id), model.get(&id));
                    if inserts {
                        prop_assert_eq!(map.insert(id, value), model.insert(id, value));
                    } else {
                        prop_assert_eq!(map.remove(&id), model.remove(&id));
                    }
                    prop_assert_eq!(map.len(), model.len());
                }
            }
            prop_assert_eq!(map.into_entries().collect::<BTreeMap<_, _>>(), model);
        }
    }
}
