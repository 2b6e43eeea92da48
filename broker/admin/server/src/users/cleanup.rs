//! Deletes the sessions of deleted users, so that a new user with the same name cannot resume them.
//!
//! A deletion stores a tombstone, which blocks the name. The owner of partition group 0 removes it after the sessions.

use crate::AdminState;
use crate::query::{Local, Query};
use crate::search::{Found, gather, search};
use crate::survey::queries::discard_session;
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidemill_backup::online::Owners;
use tidemill_core::owner::search::Search;
use tidemill_runtime::tick::sleep_aligned;

const ROUND: Duration = Duration::from_secs(1);
/// The users of one round, and the sessions of one round in each partition group.
const BATCH: usize = 1_000;
const CONCURRENCY: usize = 64;
/// A client that is still connected after this many complete rounds has a login of another source. It keeps its session.
const ROUNDS_MAX: u32 = 20;

/// Runs until it is dropped, if stored users are enabled.
pub(crate) async fn maintain(state: &AdminState) {
    let (router, table) = (&state.parts.router, state.gate().user_table());
    let mut rounds = BTreeMap::new();
    while state.gate().stored_users().is_some() {
        sleep_aligned(ROUND).await;
        let mut query = DeleteSessions { users: table.tombstones(BATCH) };
        rounds.retain(|name, _| query.users.contains(name));
        if query.users.is_empty() || !state.is_coordinator() {
            continue;
        }
        let (unfinished, missing) = gather(state, &query).await;
        if missing.is_empty() {
            query.users.retain(|name| {
                let count = rounds.remove(name).unwrap_or(0) + 1;
                let continues = unfinished.contains(name) && count < ROUNDS_MAX;
                rounds.extend(continues.then(|| (name.clone(), count)));
                !continues
            });
            let _locks = state.user_locks.lock(query.users.iter().collect()).await;
            router.catch_up_retained().await;
            let names =
                query.users.into_iter().filter(|name| table.has_tombstone(name) && state.is_coordinator());
            let changes: Vec<_> = names.map(|name| (name, None)).collect();
            // After a failure, the next round repeats the work.
            drop(router.store_users(&changes).await);
        }
    }
}

/// The answer lists the users that had a session. A later round confirms that they have none.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct DeleteSessions {
    users: BTreeSet<String>,
}

impl Query for DeleteSessions {
    const NAME: &'static str = "users.deleteSessions";
    const TIMEOUT: Duration = Duration::from_secs(10);
    type Answer = Found<String>;

    async fn answer(self, local: &Local) -> Found<String> {
        let parts = &local.parts;
        parts.router.catch_up_retained().await;
        let gate = Arc::clone(&parts.gate);
        let accepts = move |client_id: &str, user: &str| {
            self.users.contains(user) && gate.is_of_deleted_user(client_id, user)
        };
        let Found { mut items, mut groups } = search(local, Search::Users(Arc::new(accepts)), BATCH).await;
        if items.len() >= BATCH {
            groups.clear();
        }
        let users: BTreeSet<_> =
            items.iter().filter_map(|(session, _)| Some(session.user.as_ref()?.to_string())).collect();
        // Its broker disconnects a client first, and discards its will.
        items.retain(|(session, _)| session.host.is_none());

        if let Some(owner) = &local.owner {
            let deleting: Vec<_> =
                items.into_iter().map(|(session, _)| discard_session(parts, owner, session)).collect();
            let results: Vec<_> = stream::iter(deleting).buffer_unordered(CONCURRENCY).collect().await;
            if results.iter().any(Result::is_err) {
                groups.clear();
            }
        }
        Found { items: users.into_iter().collect(), groups }
    }
}
