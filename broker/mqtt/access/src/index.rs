//! Finds the rules of a client without checking unrelated rules. See decision 0039.

mod audience;
#[cfg(test)]
mod tests;
pub(crate) mod topics;

use crate::client::Client;
use crate::rules::Rule;
use aho_corasick::AhoCorasick;
use audience::{Audience, Key};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use tidemill_contract::config::Permission;
use tidemill_contract::network::Network;
use topics::{Entry, Query, TopicTree};

/// The rules that have the same conditions on the client. All connections of these clients share it.
#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) audience: Audience,
    allow: TopicTree,
    deny: TopicTree,
    /// One filter for each way in which the rules use placeholders.
    pub(crate) placeholder_samples: Vec<Entry>,
}

/// The numbers are positions in `sections`.
#[derive(Debug, Default)]
pub(crate) struct Index {
    sections: Vec<Arc<Section>>,
    by_key: HashMap<Key, Vec<usize>>,
    without_key: Vec<usize>,
    with_network_key: Vec<usize>,
    /// The prefix lengths of all [`Key::Network`].
    prefix_lengths: BTreeSet<u8>,
    /// Searches for all [`Key::Literal`].
    literals: Option<AhoCorasick>,
}

impl Section {
    fn new(audience: Audience, entries: &[Entry]) -> Self {
        let mut placeholder_samples = Vec::new();
        let [allow, deny] = [Permission::Allow, Permission::Deny].map(|permission| {
            let (mut seen, mut uses) = (HashSet::new(), HashSet::new());
            let entries = entries.iter().filter(|entry| entry.rule.permission == permission);
            let samples = entries.clone().filter(|entry| {
                let filter =
                    entry.pattern().map(|pattern| &pattern.filter).filter(|one| one.plain().is_none());
                filter.is_some_and(|one| {
                    uses.insert((one.begins_with_placeholder(), Vec::from_iter(one.names())))
                })
            });
            placeholder_samples.extend(samples.cloned());
            // A duplicate never decides.
            TopicTree::new(
                entries.filter(|&entry| seen.insert((entry.rule.cases, entry.pattern()))).cloned().collect(),
            )
        });
        Self { audience, allow, deny, placeholder_samples }
    }

    /// Whether a rule can apply to a topic of `filter` for `client`.
    pub(crate) fn may_overlap(&self, filter: &str, client: &Client) -> bool {
        let query = Query { slashes: client.slashes(), ..Query::overlapping(filter) };
        [&self.allow, &self.deny]
            .iter()
            .any(|tree| tree.first(query, &|entry| entry.rule.may_overlap(filter)).is_some())
    }

    pub(crate) fn tree(&self, permission: Permission) -> &TopicTree {
        match permission {
            Permission::Allow => &self.allow,
            Permission::Deny => &self.deny,
        }
    }
}

impl Index {
    pub(crate) fn new(rules: &[Arc<Rule>]) -> Self {
        let mut entries = Vec::<(Audience, Vec<Entry>)>::new();
        let mut counts = HashMap::<Key, usize>::new();
        #[allow(clippy::mutable_key_type, reason = "a regular expression is compared by its text")]
        let mut numbers = HashMap::new();
        for (position, rule) in rules.iter().enumerate() {
            for audience in Audience::of(rule) {
                let number = *numbers.entry(audience).or_insert_with_key(|audience: &Audience| {
                    audience.key_lists().flatten().for_each(|key| *counts.entry(key).or_default() += 1);
                    entries.push((audience.clone(), Vec::new()));
                    entries.len() - 1
                });
                entries[number].1.extend(Entry::all(position, rule));
            }
        }
        drop(numbers);
        let mut index = Self::default();
        for (audience, entries) in entries {
            // A fleet can share one username or one client ID, so the rarest keys are used.
            let keys = audience.key_lists().min_by_key(|keys| keys.iter().map(|key| counts[key]).max());
            index.add(Section::new(audience, &entries), keys.unwrap_or_default());
        }
        let keys = index.by_key.keys();
        let literals: Vec<_> =
            keys.filter_map(|key| if let Key::Literal(text) = key { Some(text) } else { None }).collect();
        index.literals =
            (!literals.is_empty()).then(|| AhoCorasick::new(literals).expect("a file has less than 2 GiB"));
        index
    }

    fn add(&mut self, section: Section, keys: Vec<Key>) {
        let number = self.sections.len();
        self.sections.push(Arc::new(section));
        self.without_key.extend(keys.is_empty().then_some(number));
        for key in keys {
            if let Key::Network(network) = key {
                self.prefix_lengths.insert(network.prefix_length());
                self.with_network_key.push(number);
            }
            self.by_key.entry(key).or_default().push(number);
        }
    }

    /// The sections that apply to `client`.
    pub(crate) fn sections_of(&self, client: &Client) -> impl Iterator<Item = &Arc<Section>> {
        let candidates = self.candidates(client).into_iter().map(|number| &self.sections[number]);
        candidates.filter(|section| section.audience.includes(client))
    }

    /// The sections that can apply to `client` on some listener, and from some address if it has none.
    pub(crate) fn possible_sections_of(&self, client: &Client) -> impl Iterator<Item = &Arc<Section>> {
        let mut candidates = self.candidates(client);
        if client.address.is_none() {
            candidates.extend(&self.with_network_key);
        }
        let candidates = candidates.into_iter().map(|number| &self.sections[number]);
        candidates.filter(|section| section.audience.includes_names(client))
    }

    fn candidates(&self, client: &Client) -> Vec<usize> {
        let mut literals = BTreeSet::new();
        for name in client.user_names().chain([&*client.client_id]) {
            let matches = self.literals.iter().flat_map(|all| all.find_overlapping_iter(name));
            literals.extend(matches.map(|found| &name[found.range()]));
        }
        let network = |length: &u8| Network::around(client.address?.to_canonical(), *length);
        let keys = client
            .user_names()
            .map(|name| Key::User(name.to_owned()))
            .chain([Key::ClientId(client.client_id.to_string())])
            .chain(literals.into_iter().map(|text| Key::Literal(text.to_owned())))
            .chain(self.prefix_lengths.iter().filter_map(network).map(Key::Network));
        let mut numbers = self.without_key.clone();
        numbers.extend(keys.filter_map(|key| self.by_key.get(&key)).flatten());
        numbers.sort_unstable();
        numbers.dedup();
        numbers
    }
}
