//! Finds the filters that can apply to a topic. The tree only selects candidates; the caller checks each one.

use crate::rules::{Pattern, Rule};
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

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
    literal: HashMap<u64, TopicTree, BuildHasherDefault<Prehashed>>,
    /// By the number of `${username}` and `${clientid}` in the level. `+` has none.
    variable: Vec<([usize; 2], TopicTree)>,
}

/// The keys are already hashes. They come from rules, so a client cannot add colliding keys.
#[derive(Default)]
struct Prehashed(u64);

impl Hasher for Prehashed {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("the keys are u64");
    }

    fn write_u64(&mut self, key: u64) {
        // The table uses the highest bits, which FNV mixes poorly.
        self.0 = key.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    }
}

/// Returns the FNV-1a hash of the first level, and the remaining levels.
fn split_level(mut topic: &[u8]) -> (u64, Option<&[u8]>) {
    let mut hash = 0xCBF2_9CE4_8422_2325_u64;
    loop {
        match topic {
            [] => return (hash, None),
            [b'/', rest @ ..] => return (hash, Some(rest)),
            [byte, rest @ ..] => {
                (hash, topic) = ((hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01B3), rest)
            }
        }
    }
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
                let (key, all) = (MARKS.map(|mark| level.matches(mark).count()), &mut children.variable);
                let at = all.iter().position(|(other, _)| *other == key).unwrap_or(all.len());
                all.extend((at == all.len()).then_some((key, empty)));
                &mut all[at].1
            } else {
                children.literal.entry(split_level(level.as_bytes()).0).or_insert(empty)
            };
        }
        node.exact.push(entry);
    }

    /// The candidate with the lowest position for which `applies` is true.
    pub(crate) fn first(&self, query: Query<'_>, applies: &dyn Fn(&Entry) -> bool) -> Option<&Entry> {
        let mut search = Search { query, applies, found: None };
        search.visit(self, Some(query.topic.as_bytes()));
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
    fn visit(&mut self, node: &'tree TopicTree, rest: Option<&[u8]>) {
        if node.lowest >= self.query.before {
            return;
        }
        self.check(&node.subtree);
        if matches!(rest, None | Some(b"#")) {
            self.check(&node.exact);
        }
        let (Some(rest), Some(children)) = (rest, &node.children) else { return };
        let (level, after) = self.next_level(rest);
        if self.query.relation == Relation::Overlaps && matches!(rest, [b'+' | b'#', ..]) {
            children.literal.values().for_each(|child| self.visit(child, after));
        } else if let Some(child) = children.literal.get(&level) {
            self.visit(child, after);
        }
        for ([users, client_ids], child) in &children.variable {
            let extra = users * self.query.slashes[0] + client_ids * self.query.slashes[1];
            if let Some(after) = (0..extra).try_fold(after, |rest, _| Some(self.next_level(rest?).1)) {
                self.visit(child, after);
            }
        }
    }

    fn next_level<'a>(&self, rest: &'a [u8]) -> (u64, Option<&'a [u8]>) {
        match (rest, self.query.relation) {
            (b"#", Relation::Overlaps) => (0, Some(rest)),
            _ => split_level(rest),
        }
    }

    fn check(&mut self, mut entries: &'tree [Entry]) {
        while let [entry, later @ ..] = entries
            && entry.position < self.query.before
        {
            if (self.applies)(entry) {
                (self.query.before, self.found) = (entry.position, Some(entry));
            }
            entries = later;
        }
    }
}
