//! The in-memory store of retained messages, with at most one message for each topic.
//!
//! Topics form a tree of levels with sorted children. A search visits only the branches that its filter can match. It
//! can pause at any point and resume after the store has changed. Topics that start with `$` have a separate tree,
//! because wildcards at the first level do not match them (MQTT-4.7.2-1).

pub mod copy;
pub mod stored;

mod node;
mod size;

use crate::message::Message;
use crate::tenant;
use crate::topic::{TopicFilter, TopicName};
use node::{Node, Start, Walk};
use serde::{Deserialize, Serialize};
use size::MessageSize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

/// The topics of stored users in the retained log. Release 0.2.0 delivers no topic below `$SYS/bans/`.
pub const USERS_PREFIX: &str = "$SYS/bans/users/";

/// Retained messages by topic.
///
/// Invariants: no message has an empty payload; `bytes` is the memory of messages, topic levels and expiry times, and does not
/// depend on the order in which they were added; every message with an expiry is in `expiring`.
#[derive(Debug, Default)]
pub struct RetainedStore {
    plain: Node,
    /// Topics whose first level begins with `$`.
    reserved: Node,
    messages: usize,
    bytes: usize,
    /// When each message with an expiry expires, milliseconds since the Unix epoch.
    expiring: BTreeSet<(u64, TopicName)>,
    /// The part of `bytes` that is below the prefixes of each tenant.
    by_tenant: BTreeMap<String, usize>,
}

/// The message would make the store larger than its limit. The store is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("retained messages would exceed their size limit with {bytes} bytes")]
pub struct StoreFull {
    /// Size of the store with the message.
    pub bytes: usize,
}

/// Where a search continues: the first topic that it has not visited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position(Box<str>);

impl Position {
    /// The text to store; [`Position::from_text`] reads it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Reads a stored position. Every text is valid: a search skips the topics that sort before it.
    #[must_use]
    pub fn from_text(text: &str) -> Self {
        Self(text.into())
    }
}

/// One step of a search.
#[derive(Debug, Clone, Copy)]
pub struct Search<'a> {
    pub filter: &'a TopicFilter,
    /// Where to continue; `None` starts at the first topic.
    pub from: Option<&'a Position>,
    /// The most topic levels to visit, whether they match or not; at least 1. Bounds the time of one call.
    pub visits_max: usize,
    /// Milliseconds since the Unix epoch. Messages that have expired by then are skipped.
    pub now_ms: u64,
}

impl RetainedStore {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of messages, including those that have expired and are not swept yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.messages
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.messages == 0
    }

    /// Estimated memory of the whole store with its bookkeeping. The real size is hardly ever larger.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The message of a topic, unless it has expired at `now_ms`.
    #[must_use]
    pub fn get(&self, topic: &TopicName, now_ms: u64) -> Option<&Arc<Message>> {
        let (found, _) = self.root(topic).find(topic.as_str());
        found.filter(|message| !message.is_expired(now_ms))
    }

    /// Replaces the retained message of a topic and returns the former one. An empty payload clears the topic
    /// (MQTT-3.3.1-6), and so does a message that has expired already.
    ///
    /// # Errors
    ///
    /// [`StoreFull`] if the store would grow beyond `bytes_max`. The former message stays.
    pub fn set(
        &mut self,
        message: Arc<Message>,
        bytes_max: usize,
        now_ms: u64,
    ) -> Result<Option<Arc<Message>>, StoreFull> {
        if message.payload.is_empty() || message.is_expired(now_ms) {
            return Ok(self.clear(&message.topic));
        }
        let topic = message.topic.clone();
        let bytes = self.bytes_with(&message);
        if bytes > bytes_max {
            return Err(StoreFull { bytes });
        }
        self.resize(&topic, bytes);
        if let Some(expires_ms) = message.expires_ms() {
            self.expiring.insert((expires_ms, topic.clone()));
        }
        let new_expires_ms = message.expires_ms();
        let former = self.root_mut(&topic).insert(topic.as_str(), message);
        match &former {
            None => self.messages += 1,
            Some(former) if former.expires_ms() != new_expires_ms => self.forget_expiry(former),
            Some(_) => {}
        }
        Ok(former)
    }

    /// The size of the store if `message` replaced that of its topic.
    #[must_use]
    pub fn bytes_with(&self, message: &Message) -> usize {
        let (former, levels_bytes) = self.root(&message.topic).find(message.topic.as_str());
        self.bytes - former.map_or(0, |former| former.retained_bytes())
            + message.retained_bytes()
            + levels_bytes
    }

    /// Removes the message of a topic.
    pub fn clear(&mut self, topic: &TopicName) -> Option<Arc<Message>> {
        let (former, levels_bytes) = self.root_mut(topic).remove(topic.as_str())?;
        self.messages -= 1;
        self.resize(topic, self.bytes - former.retained_bytes() - levels_bytes);
        self.forget_expiry(&former);
        Some(former)
    }

    /// Calls `visit` for each message that matches and has not expired, sorted by topic level. If `visit` breaks, the
    /// search ends, and the next one begins with the same message. Returns where to continue, or `None` at the end.
    ///
    /// Over all steps of a search, each topic that has a message the whole time is visited exactly once, with the message
    /// that it has at that moment.
    pub fn search<'a>(
        &'a self,
        search: Search<'_>,
        visit: impl FnMut(&'a Arc<Message>) -> ControlFlow<()>,
    ) -> Option<Position> {
        let filter = search.filter.as_str();
        let root = if filter.starts_with('$') { &self.reserved } else { &self.plain };
        let start = search.from.map_or(Start::Here, |position| Start::Below(&position.0));
        let mut walk = Walk::new(search.visits_max, search.now_ms, visit);
        match root.search(Some(filter), start, &mut walk) {
            ControlFlow::Continue(()) => None,
            ControlFlow::Break(()) => Some(Position(walk.stopped_at())),
        }
    }

    /// The levels directly below `parent`, starting at the name `from`. Each has a flag that is set if it has children.
    #[must_use]
    pub fn levels(&self, parent: Option<&str>, from: &str, limit: usize) -> Vec<(String, bool)> {
        let mut levels = [&self.plain, &self.reserved].map(|root| root.levels(parent, from, limit)).concat();
        levels.sort_unstable();
        levels.truncate(limit);
        levels
    }

    /// Whether [`Self::sweep`] would remove a message at `now_ms`.
    #[must_use]
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expiring.first().is_some_and(|(expires_ms, _)| *expires_ms <= now_ms)
    }

    /// Removes and returns messages that have expired at `now_ms`, at most `messages_max` of them.
    pub fn sweep(&mut self, now_ms: u64, messages_max: usize) -> Vec<Arc<Message>> {
        let mut swept = Vec::new();
        while swept.len() < messages_max && self.has_expired(now_ms) {
            let Some((_, topic)) = self.expiring.pop_first() else { break };
            swept.extend(self.clear(&topic));
        }
        swept
    }

    #[must_use]
    pub fn bytes_of_tenant(&self, name: &str) -> usize {
        self.by_tenant.get(name).copied().unwrap_or(0)
    }

    /// Call it before a message is inserted, and after it is removed.
    fn resize(&mut self, topic: &TopicName, bytes: usize) {
        let previous = std::mem::replace(&mut self.bytes, bytes);
        let mut levels = topic.as_str().split('/');
        if tenant::has_prefix(topic.as_str())
            && let Some((first, name)) = levels.next().zip(levels.next())
        {
            // All tenants share the first level.
            let change = bytes.abs_diff(previous) - self.reserved.find(first).1;
            let used = self.by_tenant.remove(name).unwrap_or(0);
            let used = if bytes > previous { used + change } else { used - change };
            self.by_tenant.extend((used > 0).then(|| (name.to_owned(), used)));
        }
    }

    fn forget_expiry(&mut self, message: &Message) {
        if let Some(expires_ms) = message.expires_ms() {
            self.expiring.remove(&(expires_ms, message.topic.clone()));
        }
    }

    fn root(&self, topic: &TopicName) -> &Node {
        if topic.is_reserved() { &self.reserved } else { &self.plain }
    }

    fn root_mut(&mut self, topic: &TopicName) -> &mut Node {
        if topic.is_reserved() { &mut self.reserved } else { &mut self.plain }
    }
}

#[cfg(test)]
mod tests;
