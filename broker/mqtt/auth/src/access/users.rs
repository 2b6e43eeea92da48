//! Authenticates the users that the admin API manages. See `docs/decisions/0056-store-users-in-retained-log.md`.

mod table;

pub use table::{StoredUser, Unloaded, UserRecord, UserTable};

use super::verifier::Verifier;
use super::{AccessControl, Credentials, Finding, Login, LoginEnd, LoginError, Source};
use bytestring::ByteString;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tidemill_access::client::Grant;
use tidemill_access::hash::{PasswordHash, hash_chosen};
use tidemill_access::stored_user;
use tidemill_core::tenant;
use tidemill_reload::FileError;
use tidemill_runtime::random::random_bytes;
use tidemill_runtime::tick::sleep_aligned;
use tokio::sync::Mutex;
use xxhash_rust::xxh3::xxh3_64;

const KEY: &str = "auth.storedUsers";
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// An incomplete copy becomes a health issue after this many checks.
const INCOMPLETE_CHECKS: u32 = 5;
const TURNS: u64 = 1_024;

/// The authentication source `auth.storedUsers`.
#[derive(Debug)]
pub struct StoredUsers {
    verifier: Verifier,
    /// By the hash of the username.
    turns: Box<[Mutex<()>]>,
}

/// The version of a stored user that a connection applies.
pub(super) struct StoredLogin(Arc<StoredUser>);

impl StoredUsers {
    pub(super) fn open() -> Result<Self, FileError> {
        Ok(Self { verifier: Verifier::start(KEY)?, turns: (0..TURNS).map(|_| Mutex::default()).collect() })
    }

    /// Hashes a password that the broker has not generated. `None` if the system provides no random bytes.
    pub async fn hash(&self, password: String) -> Option<String> {
        let salt = random_bytes()?;
        self.verifier.threads.run(async move { hash_chosen(password.as_bytes(), &salt) }).await.ok()
    }

    /// The stored hash of the user, if `password` matches it.
    pub async fn matching_hash(&self, table: &UserTable, name: &str, password: &str) -> Option<String> {
        let user = table.find(name).ok()??;
        let hash = PasswordHash::parse(&user.hash).ok()?;
        let matches = self.verifier.verify(&user, &hash, self.turn(name), password.as_bytes()).await;
        matches.then(|| user.hash.to_string())
    }

    fn turn(&self, name: &str) -> &Mutex<()> {
        &self.turns[(xxh3_64(name.as_bytes()) % TURNS) as usize]
    }

    pub(super) async fn identify(
        &self,
        table: &UserTable,
        credentials: &Credentials<'_>,
    ) -> Result<Finding, LoginError> {
        let unknown = Finding::Unknown("the user is not a stored user".into());
        let Some(name) = &credentials.claimed.user else { return Ok(unknown) };
        let Some(user) = table.find(name).map_err(|error| LoginError::Unavailable(error.to_string()))? else {
            return Ok(unknown);
        };
        let hash = PasswordHash::parse(&user.hash).map_err(|error| LoginError::Wrong(error.to_string()))?;
        if !self
            .verifier
            .verify(&user, &hash, self.turn(name), credentials.password.unwrap_or_default())
            .await
        {
            return Err(credentials.wrong_password());
        }
        if user.is_outdated() && !matches!(table.find(name), Ok(Some(current)) if current.hash == user.hash) {
            return Err(LoginError::Unavailable("the user was changed during the login".to_owned()));
        }
        let grant = user.grant(name);
        Ok(Finding::Known(Login { stored: Some(StoredLogin(user)), ..Login::new("stored", grant) }))
    }

    /// Reports name collisions and an incomplete copy as health issues, until it is dropped.
    pub(super) async fn monitor(gate: &Arc<AccessControl>) {
        let (mut checked, mut incomplete_checks, mut ignored) = (None, 0, BTreeSet::new());
        loop {
            sleep_aligned(CHECK_EVERY).await;
            incomplete_checks = if gate.users.is_complete() { 0 } else { incomplete_checks + 1 };
            let current = Some((gate.generation(), gate.users.count()));
            if incomplete_checks >= INCOMPLETE_CHECKS {
                checked = None;
                gate.reloads.complain(
                    KEY,
                    Some("logins are rejected until the broker has read the store".to_owned()),
                );
            } else if incomplete_checks == 0 && checked != current {
                let own = Arc::clone(gate);
                let checking = tokio::task::spawn_blocking(move || {
                    own.report_ignored_resources(&mut ignored);
                    (find_collision(&own), ignored)
                });
                let collision;
                (collision, ignored) = checking.await.unwrap_or_default();
                checked = current.filter(|_| collision.is_none() && ignored.is_empty());
                gate.reloads.complain(KEY, collision);
            }
        }
    }
}

fn find_collision(gate: &AccessControl) -> Option<String> {
    let is_stored = |name: &str| matches!(gate.users.find(name), Ok(Some(_)));
    let (name, file) = gate.file_users(Bound::Unbounded, 1, &is_stored).pop()?;
    Some(format!(
        "the user {name:?} is also in {}, and only one password works; delete one of them",
        file.display()
    ))
}

impl StoredUser {
    pub(super) fn grant(&self, name: &ByteString) -> Grant {
        let rules = self.rules().map(|rules| Box::new(stored_user::compile(rules).unwrap_or_default()));
        Grant { user: Some(name.clone()), is_restricted: rules.is_some(), rules, ..Grant::default() }
    }
}

impl StoredLogin {
    pub(super) fn is_outdated(&self) -> bool {
        self.0.is_outdated()
    }

    /// The new permissions, if the user was changed. A connection stays open while the broker reads all users again.
    pub(super) fn refresh(
        &mut self,
        table: &UserTable,
        name: &ByteString,
    ) -> Result<Option<Grant>, LoginEnd> {
        if !self.is_outdated() {
            return Ok(None);
        }
        match table.find(name) {
            Err(Unloaded::All) => Ok(None),
            Err(Unloaded::Change) => Err(LoginEnd::UserChanged),
            Ok(None) => Err(LoginEnd::UserRemoved),
            Ok(Some(user)) if user.hash != self.0.hash => Err(LoginEnd::PasswordChanged),
            Ok(Some(user)) => {
                self.0 = user;
                Ok(Some(self.0.grant(name)))
            }
        }
    }
}

impl AccessControl {
    /// The table is loaded even if the source is disabled.
    #[must_use]
    pub fn user_table(&self) -> &Arc<UserTable> {
        &self.users
    }

    /// Whether a session must be deleted with its user.
    #[must_use]
    pub fn is_of_deleted_user(&self, client_id: &str, user: &str) -> bool {
        self.users.has_tombstone(user)
            && self.stored_users().is_some()
            && self.stored_user_can_own(client_id, user)
    }

    /// A token can provide the same username in a tenant that the stored user cannot enter.
    #[must_use]
    pub fn stored_user_can_own(&self, client_id: &str, user: &str) -> bool {
        let can_enter = |name| {
            self.tenants
                .record(name)
                .is_none_or(|record| record.selects(name, Some(user), "") || !record.listeners.is_empty())
        };
        tenant::split(client_id).is_none_or(|(name, _)| can_enter(name))
    }

    /// `None` unless `auth.storedUsers` is set.
    #[must_use]
    pub fn stored_users(&self) -> Option<&StoredUsers> {
        self.sources
            .iter()
            .find_map(|source| if let Source::Stored(users) = source { Some(users) } else { None })
    }

    /// For each password file, the first `limit` names from `start` that satisfy `accepts`.
    pub fn file_users(
        &self,
        start: Bound<&str>,
        limit: usize,
        accepts: &dyn Fn(&str) -> bool,
    ) -> Vec<(String, &Path)> {
        let is_listed = |name: &str, path: &Path| accepts(name) && !self.ignores(name, path);
        let mut found = Vec::new();
        for source in &self.sources {
            if let Source::Passwords(files) = source {
                found.extend(files.list((start, Bound::Unbounded), limit, &is_listed));
            }
        }
        found
    }
}
