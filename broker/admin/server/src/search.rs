//! Searches the persistent sessions of a broker, and checks that the results cover all partition groups.

use crate::AdminState;
use crate::query::{Answers, Local, Query};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use tidemill_core::owner::search::{Search, find_sessions};
use tidemill_core::owner::status::SessionDetail;
use tidemill_diagnostics::documents::MissingBroker;

pub(crate) const OWNER_WAIT: Duration = Duration::from_secs(3);

/// The result of one broker.
#[derive(Serialize, Deserialize)]
pub(crate) struct Found<T> {
    pub(crate) items: Vec<T>,
    /// The partition groups that were searched completely.
    pub(crate) groups: Vec<u16>,
}

/// At most `limit` sessions of each partition group.
pub(crate) async fn search(local: &Local, search: Search, limit: usize) -> Found<SessionDetail> {
    let Some(owner) = &local.owner else { return Found { items: Vec::new(), groups: Vec::new() } };
    let before = owner.started_groups();
    let results =
        owner.visit(OWNER_WAIT, move |owner, now| find_sessions(owner, &search, limit, now.unix_ms)).await;
    let is_complete = results.iter().all(Result::is_ok);
    let groups = owner.started_groups().into_iter().filter(|group| is_complete && before.contains(group));
    Found {
        groups: groups.map(|group| group.0).collect(),
        items: results.into_iter().flatten().flatten().collect(),
    }
}

/// The items of all brokers. The result is complete if no broker is missing.
pub(crate) async fn gather<T>(
    state: &AdminState,
    query: &impl Query<Answer = Found<T>>,
) -> (Vec<T>, Vec<MissingBroker>) {
    let Answers { answers, mut missing } = state.brokers().ask_all(query).await;
    let covered: BTreeSet<_> = answers.iter().flat_map(|(_, found)| &found.groups).collect();
    let gap =
        state.parts.partitioning.groups().find(|group| !covered.contains(&group.0) && missing.is_empty());
    missing.extend(gap.map(|group| MissingBroker {
        broker: state.brokers().local().parts.own.id.to_string(),
        reason: format!("has no result for partition group {}, which is loading or has no owner", group.0),
    }));
    (answers.into_iter().flat_map(|(_, found)| found.items).collect(), missing)
}
