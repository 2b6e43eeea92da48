//! The trie of filters with wildcards: one node for each prefix of levels.

use super::keys::{Insertion, Keys, Removal};
use super::names::Names;
use crate::topic::{TopicFilter, TopicName};
use std::hash::BuildHasher;
use std::mem;

/// Up to this number, children are in a sorted list, which is smaller and faster than a map.
const FEW_MAX: usize = 8;

/// A map of this size becomes a list again. Well below [`FEW_MAX`], so that a node at the limit does not convert with each change.
const FEW_AGAIN: usize = 4;

/// The filters that share one prefix. No node but the root is empty.
///
/// A node's depth is at most `LEVELS_MAX`, which bounds the recursions below.
#[derive(Debug)]
pub(super) struct Node<K, S> {
    /// Keys of the filter that equals the prefix.
    here: Option<Box<Keys<K>>>,
    /// Keys of the filter `prefix/#`, which matches the prefix itself, too.
    tree: Option<Box<Keys<K>>>,
    /// Filters whose next level is `+`.
    plus: Option<Box<Node<K, S>>>,
    /// Filters whose next level is a name.
    named: Children<K, S>,
}

#[derive(Debug)]
enum Children<K, S> {
    /// Up to [`FEW_MAX`], sorted by name.
    Few(Vec<(Box<str>, Node<K, S>)>),
    /// Iterated only to become a list again, which is sorted then.
    Many(Box<Names<Node<K, S>, S>>),
}

impl<K, S> Default for Node<K, S> {
    fn default() -> Self {
        Self { here: None, tree: None, plus: None, named: Children::Few(Vec::new()) }
    }
}

impl<K: Ord, S: BuildHasher + Clone> Node<K, S> {
    pub(super) fn is_empty(&self) -> bool {
        self.here.is_none() && self.tree.is_none() && self.plus.is_none() && self.named.is_empty()
    }

    pub(super) fn contains(&self, filter: &TopicFilter) -> bool {
        self.keys(filter).is_some()
    }

    pub(super) fn keys(&self, filter: &TopicFilter) -> Option<&Keys<K>> {
        let mut node = self;
        for level in filter.as_str().split('/') {
            node = match level {
                "#" => return node.tree.as_deref(),
                "+" => node.plus.as_deref()?,
                name => node.named.get(name)?,
            };
        }
        node.here.as_deref()
    }

    pub(super) fn insert(&mut self, filter: &TopicFilter, key: K, hasher: &S) -> Insertion {
        let mut node = self;
        for level in filter.as_str().split('/') {
            node = match level {
                "#" => return add(&mut node.tree, key),
                "+" => node.plus.get_or_insert_default(),
                name => node.named.get_or_insert(name, hasher),
            };
        }
        add(&mut node.here, key)
    }

    /// Removes `key` from the filter whose levels below this node are `levels`, and the nodes that become empty.
    pub(super) fn remove(&mut self, levels: &str, key: &K) -> Removal {
        let (level, next) = split_level(levels);
        match level {
            "#" => take(&mut self.tree, key),
            "+" => {
                let Some(child) = &mut self.plus else { return Removal::Absent };
                let removal = child.remove_next(next, key);
                if child.is_empty() {
                    self.plus = None;
                }
                removal
            }
            name => {
                let Some(child) = self.named.get_mut(name) else { return Removal::Absent };
                let removal = child.remove_next(next, key);
                if child.is_empty() {
                    self.named.remove(name);
                }
                removal
            }
        }
    }

    fn remove_next(&mut self, levels: Option<&str>, key: &K) -> Removal {
        match levels {
            Some(levels) => self.remove(levels, key),
            None => take(&mut self.here, key),
        }
    }

    /// Visits the keys of all filters that match `topic`; `self` is the root.
    pub(super) fn for_each_match(&self, topic: &TopicName, visit: &mut impl FnMut(&Keys<K>)) {
        if !topic.is_reserved() {
            return self.visit(Some(topic.as_str()), visit);
        }
        // A wildcard at the first level does not match a topic that starts with `$` (MQTT-4.7.2-1).
        let (level, next) = split_level(topic.as_str());
        if let Some(child) = self.named.get(level) {
            child.visit(next, visit);
        }
    }

    /// `levels` are the levels of the topic below this node; `None` if the topic ends here.
    fn visit(&self, levels: Option<&str>, visit: &mut impl FnMut(&Keys<K>)) {
        if let Some(keys) = &self.tree {
            visit(keys);
        }
        let Some(levels) = levels else {
            if let Some(keys) = &self.here {
                visit(keys);
            }
            return;
        };
        let (level, next) = split_level(levels);
        if let Some(child) = self.named.get(level) {
            child.visit(next, visit);
        }
        if let Some(child) = &self.plus {
            child.visit(next, visit);
        }
    }
}

fn split_level(levels: &str) -> (&str, Option<&str>) {
    levels.split_once('/').map_or((levels, None), |(level, next)| (level, Some(next)))
}

fn add<K: Ord>(place: &mut Option<Box<Keys<K>>>, key: K) -> Insertion {
    match place {
        Some(keys) => keys.insert(key),
        None => {
            *place = Some(Box::new(Keys::One(key)));
            Insertion::First
        }
    }
}

fn take<K: Ord>(place: &mut Option<Box<Keys<K>>>, key: &K) -> Removal {
    let removal = place.as_mut().map_or(Removal::Absent, |keys| keys.remove(key));
    if removal == Removal::WasLast {
        *place = None;
    }
    removal
}

impl<K: Ord, S: BuildHasher + Clone> Children<K, S> {
    fn is_empty(&self) -> bool {
        match self {
            Self::Few(few) => few.is_empty(),
            Self::Many(many) => many.len() == 0,
        }
    }

    fn get(&self, name: &str) -> Option<&Node<K, S>> {
        match self {
            Self::Few(few) => few.iter().find(|(of, _)| **of == *name).map(|(_, child)| child),
            Self::Many(many) => many.get(name),
        }
    }

    fn get_mut(&mut self, name: &str) -> Option<&mut Node<K, S>> {
        match self {
            Self::Few(few) => few.iter_mut().find(|(of, _)| **of == *name).map(|(_, child)| child),
            Self::Many(many) => many.get_mut(name),
        }
    }

    fn get_or_insert(&mut self, name: &str, hasher: &S) -> &mut Node<K, S> {
        if let Self::Few(few) = self
            && few.len() == FEW_MAX
            && search(few, name).is_err()
        {
            *self = Self::Many(Box::new(Names::new(mem::take(few), hasher)));
        }
        match self {
            Self::Few(few) => {
                let place = search(few, name).unwrap_or_else(|place| {
                    // Most nodes never get a second child, so the list grows by one.
                    few.reserve_exact(1);
                    few.insert(place, (name.into(), Node::default()));
                    place
                });
                &mut few[place].1
            }
            Self::Many(many) => many.get_or_insert(name, hasher),
        }
    }

    fn remove(&mut self, name: &str) {
        match self {
            Self::Few(few) => {
                if let Ok(place) = search(few, name) {
                    few.remove(place);
                    few.shrink_to_fit();
                }
            }
            Self::Many(many) => {
                many.remove(name);
                if many.len() > FEW_AGAIN {
                    return;
                }
                let mut few = many.take_all();
                few.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
                *self = Self::Few(few);
            }
        }
    }
}

/// The index of `name` in a sorted list, or the index at which to insert it.
fn search<T>(few: &[(Box<str>, T)], name: &str) -> Result<usize, usize> {
    few.binary_search_by(|(of, _)| (**of).cmp(name))
}
