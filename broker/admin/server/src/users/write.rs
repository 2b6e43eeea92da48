//! Stores changes of users. The owner of partition group 0 makes all of them, so two changes of one name never overlap.

use super::list::find_in_files;
use crate::AdminState;
use crate::query::{Local, Query};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tidemill_auth::access::users::UserRecord;
use tidemill_backup::online::Owners;
use tidemill_contract::rules::Rule;
use tidemill_diagnostics::documents::MissingBroker;
use tidemill_diagnostics::documents::users::{IfExists, UsersImported};
use tidemill_runtime::clock::unix_ms;
use tidemill_runtime::memory::budget;
use tidemill_streams::http::Failure;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

/// The time limit for finding the owner, and for its preparation.
const START_WAIT: Duration = Duration::from_secs(5);
const OWNER_RETRY: Duration = Duration::from_millis(100);
/// After this time without the change from the store, a broker disconnects the changed users.
const READ_WAIT: Duration = Duration::from_millis(700);
const LOCKS: usize = 32;

#[derive(Default)]
pub(crate) struct NameLocks {
    hasher: RandomState,
    locks: [Mutex<()>; LOCKS],
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(super) enum Operation {
    Create,
    Update { remove_rules: bool },
    Delete,
    DeleteKeepingSessions,
    Import(IfExists),
}

/// An absent field keeps its value.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Edit {
    pub(super) name: String,
    pub(super) hash: Option<String>,
    pub(super) rules: Option<Vec<Rule>>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WriteUsers {
    pub(super) operation: Operation,
    pub(super) edits: Vec<Edit>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum WriteError {
    /// Nothing was stored.
    NotOwner,
    /// The sessions of a deleted user with this name still exist.
    Deleting(String),
    NotFound(String),
    Conflict(String),
    Unconfirmed(String),
}

impl NameLocks {
    pub(super) async fn lock(&self, names: Vec<&String>) -> Vec<MutexGuard<'_, ()>> {
        let numbers: BTreeSet<_> =
            names.iter().map(|name| self.hasher.hash_one(name) as usize % LOCKS).collect();
        let mut guards = Vec::new();
        for number in numbers {
            guards.push(self.locks[number].lock().await);
        }
        guards
    }
}

impl WriteUsers {
    pub(super) async fn send(self, state: &AdminState) -> Result<UsersImported, Failure> {
        let deadline = Instant::now() + START_WAIT;
        loop {
            return Err(match self.ask_owner(state).await {
                Ok(written) => return Ok(written),
                Err(WriteError::NotOwner | WriteError::Deleting(_)) if Instant::now() < deadline => {
                    sleep(OWNER_RETRY).await;
                    continue;
                }
                Err(WriteError::NotOwner) => {
                    Failure::unavailable("partition group 0 has no owner; repeat the request")
                }
                Err(WriteError::Deleting(name)) => Failure::unavailable(format!(
                    "the sessions of the deleted user {name:?} are not deleted yet; repeat the request"
                )),
                Err(WriteError::NotFound(name)) => {
                    Failure::new(StatusCode::NOT_FOUND, format!("the user {name:?} does not exist"))
                }
                Err(WriteError::Conflict(detail)) => Failure::new(StatusCode::CONFLICT, detail),
                Err(WriteError::Unconfirmed(cause)) => Failure::unavailable(format!(
                    "the change was not confirmed, but can still take effect: {cause}; repeat the request"
                )),
            });
        }
    }

    async fn ask_owner(&self, state: &AdminState) -> Result<UsersImported, WriteError> {
        let owner = state.parts.cluster.view.borrow().owners.first().cloned().flatten();
        let owner = owner.ok_or(WriteError::NotOwner)?.member.id;
        let answer = state.brokers().try_ask(&owner, self).await;
        answer.map_err(|failure| WriteError::Unconfirmed(format!("broker {owner} {failure}")))?
    }

    async fn store(self, state: Arc<AdminState>) -> Result<UsersImported, WriteError> {
        let (router, table) = (&state.parts.router, state.gate().user_table());
        let preparing = async {
            let locks = state.user_locks.lock(self.edits.iter().map(|edit| &edit.name).collect()).await;
            router.catch_up_retained().await;
            locks
        };
        let locks =
            timeout(START_WAIT, preparing).await.map_err(|_| unconfirmed("the store does not respond"))?;
        if !state.is_coordinator() {
            return Err(WriteError::NotOwner);
        }
        let (mut result, mut changes) = (UsersImported::default(), Vec::new());
        for edit in self.edits {
            let current = table.find(&edit.name).map_err(unconfirmed)?.map(|user| user.record());
            if current.is_none() {
                check_read_only(&state, &edit.name)?;
            }
            let next = self.operation.apply(&edit, current.as_ref())?;
            if next == current {
                result.unchanged += 1;
                continue;
            }
            if current.is_none() {
                check_new_name(&state, &edit.name)?;
            }
            check_memory(&state, current.as_ref(), next.as_ref())?;
            *if current.is_some() { &mut result.replaced } else { &mut result.created } += 1;
            let next = next.map(|record| UserRecord { change_ms: unix_ms(), ..record });
            // A user that a file also defines keeps its sessions.
            let has_tombstone = matches!(self.operation, Operation::Delete)
                && find_in_files(state.gate(), &edit.name).is_none();
            changes.push((edit.name, next.or(has_tombstone.then_some(UserRecord::TOMBSTONE))));
        }
        let end = router.store_users(&changes).await.map_err(unconfirmed)?;
        drop(locks);
        let names = changes.into_iter().map(|(name, _)| name).collect();
        let all = state.brokers().ask_all(&ApplyUsers { names, end }).await;
        let late =
            all.answers.into_iter().filter(|(_, has_read)| !has_read).map(|(member, _)| MissingBroker {
                broker: member.to_string(),
                reason: "rejects the user until it has read the change".to_owned(),
            });
        Ok(UsersImported { missing: all.missing.into_iter().chain(late).collect(), ..result })
    }
}

impl Operation {
    /// The user after the edit, with its previous time.
    fn apply(self, edit: &Edit, current: Option<&UserRecord>) -> Result<Option<UserRecord>, WriteError> {
        let Edit { name, hash, rules } = edit.clone();
        let Some(current) = current else {
            let hash = hash.filter(|_| matches!(self, Self::Create | Self::Import(_)));
            return Ok(Some(UserRecord {
                hash: hash.ok_or(WriteError::NotFound(name))?,
                rules,
                change_ms: 0,
            }));
        };
        let previous = current.clone();
        let next =
            UserRecord { hash: hash.unwrap_or(previous.hash), rules: rules.or(previous.rules), ..previous };
        match self {
            Self::Delete | Self::DeleteKeepingSessions => Ok(None),
            Self::Update { remove_rules: true } => Ok(Some(UserRecord { rules: None, ..next })),
            Self::Update { .. } | Self::Import(IfExists::Replace) => Ok(Some(next)),
            Self::Import(IfExists::Skip) => Ok(Some(current.clone())),
            Self::Import(IfExists::Fail) if next == *current => Ok(Some(next)),
            Self::Create | Self::Import(IfExists::Fail) => {
                Err(WriteError::Conflict(format!("the user {name:?} already exists")))
            }
        }
    }
}

fn check_read_only(state: &AdminState, name: &str) -> Result<(), WriteError> {
    let Some(user) = find_in_files(state.gate(), name) else { return Ok(()) };
    let place =
        user.file.map_or_else(|| "a Kubernetes resource".to_owned(), |path| format!("the file {path}"));
    Err(WriteError::Conflict(format!(
        "the user {name:?} is defined in {place}; change it there, or use another name"
    )))
}

fn check_new_name(state: &AdminState, name: &str) -> Result<(), WriteError> {
    if state.gate().user_table().has_tombstone(name) {
        return Err(WriteError::Deleting(name.to_owned()));
    }
    if state.gate().tenants().has_unknown_prefix(name) {
        return Err(WriteError::Conflict(format!(
            "the prefix of {name:?} is not the name of a tenant; correct it, or use a name without /"
        )));
    }
    Ok(())
}

/// A password can always be changed.
fn check_memory(
    state: &AdminState,
    current: Option<&UserRecord>,
    next: Option<&UserRecord>,
) -> Result<(), WriteError> {
    let limit = budget(state.parts.config.borrow().limits.memory_bytes).map_or(1 << 30, |budget| budget / 3);
    let size =
        |record: Option<&UserRecord>| record.map(|record| serde_json::json!(record.rules).to_string().len());
    if (state.gate().user_table().bytes() as u64) < limit || size(next) <= size(current) {
        return Ok(());
    }
    Err(WriteError::Conflict(format!(
        "the stored users have reached their limit of {} MiB; delete users, or give the brokers more memory",
        limit >> 20
    )))
}

fn unconfirmed(cause: impl ToString) -> WriteError {
    WriteError::Unconfirmed(cause.to_string())
}

impl Query for WriteUsers {
    const NAME: &'static str = "users.write";
    const TIMEOUT: Duration = Duration::from_secs(10);
    type Answer = Result<UsersImported, WriteError>;

    async fn answer(self, local: &Local) -> Self::Answer {
        // The names must stay locked until the store responds, even if the request is canceled.
        tokio::spawn(self.store(local.admin().ok_or(WriteError::NotOwner)?)).await.map_err(unconfirmed)?
    }
}

/// Reports changes before the offset `end`. The answer is whether the broker has read them.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ApplyUsers {
    names: Vec<String>,
    end: u64,
}

impl Query for ApplyUsers {
    const NAME: &'static str = "users.apply";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type Answer = bool;

    async fn answer(self, local: &Local) -> bool {
        timeout(READ_WAIT, local.parts.router.catch_up_retained()).await.is_ok()
            || !local.parts.gate.user_table().suspend(self.names, self.end)
    }
}
