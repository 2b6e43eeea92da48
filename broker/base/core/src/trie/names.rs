//! The children of a trie node that has many of them.

use super::shrink;
use std::collections::HashMap;
use std::hash::BuildHasher;
use xxhash_rust::xxh3::xxh3_64;

/// A single map is split when it reaches this size.
const SINGLE_MAX: usize = 8_192;
const SHARDS: usize = 256;

/// A hash map by level name. A large one consists of several maps, because a resize moves every entry of a map while
/// the trie is locked. Filters such as `device/<id>/#` put millions of names on one level.
#[derive(Debug)]
pub(super) struct Names<V, S> {
    /// One map, or [`SHARDS`] maps.
    shards: Vec<HashMap<Box<str>, V, S>>,
    len: usize,
}

impl<V: Default, S: BuildHasher + Clone> Names<V, S> {
    pub(super) fn new(entries: Vec<(Box<str>, V)>, hasher: &S) -> Self {
        let mut map = HashMap::with_capacity_and_hasher(entries.len() + 1, hasher.clone());
        map.extend(entries);
        Self { len: map.len(), shards: vec![map] }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, name: &str) -> Option<&V> {
        self.shards[self.shard_of(name)].get(name)
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut V> {
        self.shard_mut(name).get_mut(name)
    }

    pub(super) fn get_or_insert(&mut self, name: &str, hasher: &S) -> &mut V {
        if self.shards.len() == 1 && self.len >= SINGLE_MAX {
            let entries = self.take_all();
            self.shards = (0..SHARDS).map(|_| HashMap::with_hasher(hasher.clone())).collect();
            for (name, value) in entries {
                self.shard_mut(&name).insert(name, value);
            }
        }
        let shard = self.shard_of(name);
        self.shards[shard].entry(name.into()).or_insert_with(|| {
            self.len += 1;
            V::default()
        })
    }

    pub(super) fn remove(&mut self, name: &str) {
        let shard = self.shard_mut(name);
        if shard.remove(name).is_some() {
            shrink(shard);
            self.len -= 1;
        }
    }

    /// Moves all entries out, in no particular order. The caller replaces the map or inserts them again.
    pub(super) fn take_all(&mut self) -> Vec<(Box<str>, V)> {
        std::mem::take(&mut self.shards).into_iter().flatten().collect()
    }

    fn shard_mut(&mut self, name: &str) -> &mut HashMap<Box<str>, V, S> {
        let shard = self.shard_of(name);
        &mut self.shards[shard]
    }

    /// This hash needs no seed: names that collide share one map, whose own hasher is seeded.
    fn shard_of(&self, name: &str) -> usize {
        if self.shards.len() == 1 { 0 } else { usize::from(xxh3_64(name.as_bytes()).to_le_bytes()[0]) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::hash::RandomState;

    #[test]
    fn a_large_map_is_split_and_keeps_every_entry() {
        let hasher = RandomState::new();
        let mut names = Names::new(Vec::new(), &hasher);
        let count = 3 * SINGLE_MAX;

        (0..count).for_each(|number| *names.get_or_insert(&number.to_string(), &hasher) = number);
        (0..count).step_by(2).for_each(|number| names.remove(&number.to_string()));

        assert_eq!(names.len(), count / 2);
        assert!(names.shards.iter().all(|shard| shard.len() < SINGLE_MAX / 8));
        for number in 0..count {
            assert_eq!(names.get(&number.to_string()), (number % 2 == 1).then_some(&number));
        }
    }
}
