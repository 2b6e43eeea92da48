//! Searches the sessions and shared subscriptions of one partition group, for the admin API.

use super::status::SessionDetail;
use super::{Owner, Queues};
use crate::topic::{SharedFilter, TopicName};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::sync::Arc;

/// Receives a client ID and its user.
pub type UserFilter = dyn Fn(&str, &str) -> bool + Send + Sync;

/// Selects persistent sessions.
#[derive(Clone)]
pub enum Search {
    Users(Arc<UserFilter>),
    /// The client IDs with this prefix. The largest backlog is first.
    Backlog(String),
    /// The client IDs after `after` with a subscription that matches `topic`.
    Subscribers {
        topic: TopicName,
        after: String,
    },
}

/// The first `limit` sessions. Sessions of equal rank are sorted by client ID. It visits every session.
pub fn find_sessions<S: BuildHasher + Clone>(
    owner: &Owner<S>,
    search: &Search,
    limit: usize,
    now_ms: u64,
) -> Vec<SessionDetail> {
    let Queues::Loaded(partitions) = &owner.queues else { return Vec::new() };
    let mut found = BTreeSet::new();
    for owned in partitions.values() {
        for session in owned.sessions.iter_unordered() {
            let client_id: &str = &session.id.name;
            let rank = match search {
                Search::Users(accepts) => {
                    session.meta().user.as_deref().is_some_and(|user| accepts(client_id, user)).then_some(0)
                }
                Search::Backlog(prefix) if client_id.starts_with(prefix) => {
                    owned.queues.status(session.slot).map(|queue| queue.waiting.messages)
                }
                Search::Subscribers { topic, after } if client_id > after.as_str() => {
                    let all = owned.queues.subscriptions(session.slot).map(|all| all.in_force());
                    all.iter().flatten().any(|one| one.target.filter().matches(topic)).then_some(0)
                }
                Search::Backlog(_) | Search::Subscribers { .. } => None,
            };
            let key = rank.map(|rank| (Reverse(rank), client_id));
            found.extend(key.filter(|key| found.len() < limit || Some(key) < found.last()));
            if found.len() > limit {
                found.pop_last();
            }
        }
    }
    found.into_iter().filter_map(|(_, client_id)| owner.show_session(client_id, now_ms).ok()?).collect()
}

/// The shared subscriptions that match `topic`, including those without members.
pub fn find_groups<S: BuildHasher + Clone>(owner: &Owner<S>, topic: &TopicName) -> Vec<SharedFilter> {
    owner
        .groups
        .by_name
        .values()
        .map(|group| &group.target)
        .filter(|target| target.filter().matches(topic))
        .cloned()
        .collect()
}
