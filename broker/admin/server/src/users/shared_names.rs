//! Protects the sessions of a user of another authentication source who has the name of a stored user.
//!
//! A session stores its username, but not the source. Only the caller of a deletion can know whose session it is.

use super::list::find_in_files;
use crate::AdminState;
use crate::query::{Local, Query};
use crate::search::{Found, gather, search};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tidemill_core::owner::search::Search;
use tidemill_metrics::shortened;
use tidemill_streams::http::Failure;

/// The default of `keepSessions`. Fails if an existing session can belong to such a user.
pub(super) async fn keeps_by_default(state: &AdminState, name: &str) -> Result<bool, Failure> {
    let gate = state.gate();
    if !gate.has_unlisted_users()
        || matches!(gate.user_table().find(name), Ok(None))
        || find_in_files(gate, name).is_some()
    {
        return Ok(false);
    }
    let (sessions, missing) = gather(state, &FindSessions { user: name.to_owned() }).await;
    let session = match (sessions.first(), missing.first()) {
        (Some(client_id), _) => format!("the session {:?}", shortened(client_id)),
        (None, Some(missing)) => format!("broker {} {}, and a session", missing.broker, missing.reason),
        // A later session belongs to another source.
        (None, None) => return Ok(true),
    };
    let detail = format!(
        "the user is not deleted: {session} can belong to a user {name:?} of another authentication source; \
         choose whether to keep the sessions (keepSessions=true or false, --keep-sessions or --delete-sessions)"
    );
    Err(Failure::new(StatusCode::CONFLICT, detail))
}

/// The answer has at most one client ID for each partition group.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct FindSessions {
    user: String,
}

impl Query for FindSessions {
    const NAME: &'static str = "users.findSessions";
    type Answer = Found<String>;

    async fn answer(self, local: &Local) -> Found<String> {
        let gate = Arc::clone(&local.parts.gate);
        let accepts =
            move |client_id: &str, user: &str| user == self.user && gate.stored_user_can_own(client_id, user);
        let Found { items, groups } = search(local, Search::Users(Arc::new(accepts)), 1).await;
        Found { items: items.iter().map(|(session, _)| session.client_id.to_string()).collect(), groups }
    }
}
