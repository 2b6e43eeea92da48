//! Finds the filters that can apply to a topic. The tree only selects candidates; the caller checks each one.

use crate::rules::{Pattern, Rule};
use std::collections::HashMap;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// A tree with so few filters keeps them all in its root, which saves memory.
const UNINDEXED_MAX: usize = 4;
/// Deeper levels are not indexed. This limits the recursion.
const DEPTH_MAX: usize = 32;

/// One filter of a rule, or a rule without `topics`.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// The position of the rule in its set.
    pub(crate) position: usize,
    pub(crate) rule: Arc<Rule>,
    filter: usize,
}

impl Entry {
    pub(crate) fn all(position: usize, rule: &Arc<Rule>) -> impl Iterator<Item = Self> {
        (0..rule.topics.len().max(1)).map(move |filter| Self { position, rule: Arc::clone(rule), filter })
    }

    /// `None` stands for all topics.
    pub(crate) fn pattern(&self) -> Option<&Pattern> {
        self.rule.topics.get(self.filter)
    }
}

/// How the wanted filters relate to the topic of a [`Query`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    Covers,
    Overlaps,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Query<'a> {
    pub(crate) topic: &'a str,
    pub(crate) relation: Relation,
    /// Only entries with a lower position are wanted.
    pub(crate) before: usize,
    /// The number of `/` in the username and in the client ID. Each adds a level to a placeholder.
    pub(crate) slashes: [usize; 2],
}

impl<'a> Query<'a> {
    /// A query for all filters that can overlap `topic`, for names without `/`.
    pub(crate) fn overlapping(topic: &'a str) -> Self {
        Self { topic, relation: Relation::Overlaps, before: usize::MAX, slashes: [0; 2] }
    }
}

#[derive(Debug, Default)]
pub(crate) struct TopicTree {
    /// The lowest position in this subtree.
    lowest: usize,
    /// Candidates for a topic that ends at this node, in rule order.
    exact: Vec<Entry>,
    /// Candidates for every topic of this subtree, in rule order.
    subtree: Vec<Entry>,
    children: Option<Box<Children>>,
}

#[derive(Debug, Default)]
struct Children {
    /// By the hash of the level. A collision only adds candidates.
    literal: HashMap<u64, TopicTree>,
    /// By the number of `${username}` and `${clientid}` in the level. `+` has none.
    variable: HashMap<[usize; 2], TopicTree>,
}

impl TopicTree {
    /// `entries` must be in rule order.
    pub(crate) fn new(entries: Vec<Entry>) -> Self {
        let mut tree =
            Self { lowest: entries.first().map_or(usize::MAX, |entry| entry.position), ..Self::default() };
        if entries.len() <= UNINDEXED_MAX {
            tree.subtree = entries;
        } else {
            entries.into_iter().for_each(|entry| tree.insert(entry));
        }
        tree
    }

    fn insert(&mut self, entry: Entry) {
        // A valid filter contains no NUL.
        const MARKS: [&str; 2] = ["\0u", "\0c"];
        let mark = |name: &str| Some(MARKS[usize::from(name != "username")]);
        let filter = entry.pattern().and_then(|pattern| pattern.filter.fill(mark));
        let (mut node, lowest) = (self, entry.position);
        for (depth, level) in filter.as_deref().unwrap_or("#").split('/').enumerate() {
            if level == "#" || depth == DEPTH_MAX {
                return node.subtree.push(entry);
            }
            let (children, empty) =
                (node.children.get_or_insert_default(), Self { lowest, ..Self::default() });
            node = if level == "+" || level.contains('\0') {
                children.variable.entry(MARKS.map(|mark| level.matches(mark).count())).or_insert(empty)
            } else {
                children.literal.entry(xxh3_64(level.as_bytes())).or_insert(empty)
            };
        }
        node.exact.push(entry);
    }

    /// The candidate with the lowest position for which `applies` is true.
    pub(crate) fn first(&self, query: Query<'_>, applies: &dyn Fn(&Entry) -> bool) -> Option<&Entry> {
        let mut search = Search { query, applies, found: None };
        search.visit(self, Some(query.topic));
        search.found
    }
}

struct Search<'tree, 'query> {
    query: Query<'query>,
    applies: &'query dyn Fn(&Entry) -> bool,
    found: Option<&'tree Entry>,
}

impl<'tree> Search<'tree, '_> {
    /// `rest` contains the remaining levels of the topic.
    fn visit(&mut self, node: &'tree TopicTree, rest: Option<&str>) {
        if node.lowest >= self.query.before {
            return;
        }
        self.check(&node.subtree);
        if matches!(rest, None | Some("#")) {
            self.check(&node.exact);
        }
        let (Some(rest), Some(children)) = (rest, &node.children) else { return };
        let (level, after) = self.next_level(rest);
        if self.query.relation == Relation::Overlaps && matches!(level, "+" | "#") {
            children.literal.values().for_each(|child| self.visit(child, after));
        } else if let Some(child) = children.literal.get(&xxh3_64(level.as_bytes())) {
            self.visit(child, after);
        }
        for ([users, client_ids], child) in &children.variable {
            let extra = users * self.query.slashes[0] + client_ids * self.query.slashes[1];
            if let Some(after) = (0..extra).try_fold(after, |rest, _| Some(self.next_level(rest?).1)) {
                self.visit(child, after);
            }
        }
    }

    fn next_level<'a>(&self, rest: &'a str) -> (&'a str, Option<&'a str>) {
        match rest.bytes().position(|byte| byte == b'/') {
            Some(slash) => (&rest[..slash], Some(&rest[slash + 1..])),
            None => (rest, (rest == "#" && self.query.relation == Relation::Overlaps).then_some(rest)),
        }
    }

    fn check(&mut self, entries: &'tree [Entry]) {
        let mut earlier = entries.iter().take_while(|entry| entry.position < self.query.before);
        if let Some(entry) = earlier.find(|entry| (self.applies)(entry)) {
            (self.query.before, self.found) = (entry.position, Some(entry));
        }
    }
}
