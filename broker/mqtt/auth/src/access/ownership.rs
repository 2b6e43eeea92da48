//! Decides whether a client may take a client ID whose session belongs to another user.

use super::{AccessControl, Source};
use tidemill_contract::config::Config;
use tidemill_core::owner::attach::Conflict;
use tidemill_metrics::shortened;

impl AccessControl {
    /// Whether the new client may discard the session. Logs the decision.
    #[must_use]
    pub fn may_replace_session(&self, conflict: &Conflict) -> bool {
        let (request, session_user) = (conflict.request(), shortened(&conflict.session_user));
        let (client_id, user) = (shortened(&request.client_id), request.user.as_deref().map(shortened));
        if conflict.is_replaceable() && self.is_removed(&conflict.session_user) {
            tracing::info!(target: crate::LOG_TARGET, client_id, user, session_user, "discarding the session of a removed user");
            return true;
        }
        if let Some(left_out) = self.metrics.access().take_line("session_conflict") {
            let remedy = if conflict.is_connected {
                "a client of session_user is connected; use another client ID"
            } else {
                "use another client ID, or call DELETE /v1/sessions/{clientId} on the admin API"
            };
            tracing::info!(
                target: crate::LOG_TARGET,
                client_id,
                user,
                session_user,
                remedy,
                left_out,
                "client ID belongs to another user"
            );
        }
        false
    }

    /// Whether a source that does not list its users is configured. It can accept the name of a stored user.
    #[must_use]
    pub fn has_unlisted_users(&self) -> bool {
        self.has_certificate_users
            || self.sources.iter().any(|source| !matches!(source, Source::Passwords(_) | Source::Stored(_)))
    }

    /// Only password files and the store list their users. With any other source, the user may still exist.
    pub(super) fn is_removed(&self, user: &str) -> bool {
        let lacks_user = |source: &Source| match source {
            Source::Passwords(files) => !files.contains(user),
            Source::Stored(_) => matches!(self.users.find(user), Ok(None)),
            Source::Tokens(_) | Source::Service(_) | Source::Ldap(_) => false,
        };
        !self.has_certificate_users && !self.sources.is_empty() && self.sources.iter().all(lacks_user)
    }
}

pub(super) fn has_certificate_users(config: &Config) -> bool {
    config.listeners.0.iter().flat_map(|listener| &listener.tls).any(|tls| tls.user_name.is_some())
}
