//! The keys of one filter.

use std::collections::BTreeSet;
use std::mem;

/// More keys than this are in a tree, because an insertion into a long list moves too much memory.
const FEW_MAX: usize = 32;

/// A tree of this size becomes a list again. Well below [`FEW_MAX`], so that a filter at the limit does not convert with each
/// change.
const FEW_AGAIN: usize = 16;

/// At least one key, in ascending order. Most filters have one receiver, so the larger variants are boxed: the enum then
/// takes no more memory than one key.
#[derive(Debug)]
#[allow(clippy::box_collection, reason = "unboxed they would make the keys of every filter larger")]
pub(super) enum Keys<K> {
    One(K),
    /// Up to [`FEW_MAX`], sorted.
    Few(Box<Vec<K>>),
    Many(Box<BTreeSet<K>>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Insertion {
    /// The key was there.
    Present,
    /// The key is new; the filter had others.
    Added,
    /// The filter is new as well.
    First,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    /// The key was not there.
    Absent,
    /// The key is gone; others are left.
    Removed,
    /// It was the last one: the caller drops the filter.
    WasLast,
}

impl<K: Ord> Keys<K> {
    pub(super) fn insert(&mut self, key: K) -> Insertion {
        match self {
            Self::One(one) if *one == key => return Insertion::Present,
            Self::One(_) => {
                let both = Self::Few(Box::new(Vec::with_capacity(2)));
                if let (Self::One(one), Self::Few(few)) = (mem::replace(self, both), self) {
                    few.extend([one, key]);
                    few.sort_unstable();
                }
            }
            Self::Few(few) => {
                let Err(place) = few.binary_search(&key) else { return Insertion::Present };
                few.insert(place, key);
                if few.len() > FEW_MAX {
                    *self = Self::Many(Box::new(mem::take(&mut **few).into_iter().collect()));
                }
            }
            Self::Many(many) => {
                if !many.insert(key) {
                    return Insertion::Present;
                }
            }
        }
        Insertion::Added
    }

    pub(super) fn remove(&mut self, key: &K) -> Removal {
        match self {
            Self::One(one) if one == key => return Removal::WasLast,
            Self::One(_) => return Removal::Absent,
            Self::Few(few) => {
                let Ok(place) = few.binary_search(key) else { return Removal::Absent };
                few.remove(place);
                if few.len() < few.capacity() / 2 {
                    few.shrink_to_fit();
                }
            }
            Self::Many(many) => {
                if !many.remove(key) {
                    return Removal::Absent;
                }
                if many.len() <= FEW_AGAIN {
                    *self = Self::Few(Box::new(mem::take(&mut **many).into_iter().collect()));
                }
            }
        }
        self.single_out();
        Removal::Removed
    }

    pub(super) fn for_each(&self, visit: &mut impl FnMut(&K)) {
        match self {
            Self::One(one) => visit(one),
            Self::Few(few) => few.iter().for_each(visit),
            Self::Many(many) => many.iter().for_each(visit),
        }
    }

    /// The lowest key, and the number of keys.
    pub(super) fn summary(&self) -> Option<(&K, usize)> {
        match self {
            Self::One(one) => Some((one, 1)),
            Self::Few(few) => Some((few.first()?, few.len())),
            Self::Many(many) => Some((many.first()?, many.len())),
        }
    }

    /// Turns a list with one key into [`Keys::One`].
    fn single_out(&mut self) {
        if let Self::Few(few) = self
            && few.len() == 1
            && let Some(one) = few.pop()
        {
            *self = Self::One(one);
        }
    }
}
