//! The topic aliases of one connection, in both directions.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;

/// There are more topics than this, so both sides reassign aliases.
pub(super) const ALIASES_MAX: u16 = 2;

#[derive(Default)]
pub(super) struct Aliases {
    incoming: BTreeMap<u16, String>,
    outgoing: BTreeMap<u16, String>,
}

impl Aliases {
    /// Returns the alias and the topic of an outgoing PUBLISH. The topic is empty if the broker has the alias.
    pub(super) fn assign<'a>(&mut self, topic: &'a str) -> (Option<u16>, &'a str) {
        let alias = 1 + topic.bytes().map(u16::from).sum::<u16>() % ALIASES_MAX;
        let is_known = self.outgoing.insert(alias, topic.to_owned()).is_some_and(|old| old == topic);
        (Some(alias), if is_known { "" } else { topic })
    }

    /// Stores the alias of an incoming PUBLISH, or replaces its empty topic.
    pub(super) fn resolve(&mut self, alias: u16, topic: &mut String) -> Result<()> {
        ensure!((1..=ALIASES_MAX).contains(&alias), "topic alias {alias} is out of range");
        if topic.is_empty() {
            topic.clone_from(self.incoming.get(&alias).context("a topic alias is undefined")?);
        } else {
            self.incoming.insert(alias, topic.clone());
        }
        Ok(())
    }
}
