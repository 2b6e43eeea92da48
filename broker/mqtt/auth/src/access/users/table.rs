//! This broker's copy of the stored users.

use crate::access::verifier::VerifiedDigest;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_contract::rules::Rule;

/// An estimate of the memory of a user or a list of rules, without its texts.
const OVERHEAD_BYTES: usize = 128;
/// With more unread changes, no user is available.
const UNREAD_MAX: usize = 100_000;

/// The stored form of a user, as JSON. The name is part of the topic.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserRecord {
    pub hash: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Vec<Rule>>,
    pub change_ms: u64,
}

/// One version of a user. Its connections share it.
pub struct StoredUser {
    pub(super) hash: Box<str>,
    /// As JSON. Users with equal rules share the text.
    rules: Option<Arc<str>>,
    change_ms: u64,
    verified: VerifiedDigest,
    /// The user was changed or deleted, or must be read again.
    is_outdated: AtomicBool,
}

/// The broker does not know whether a user exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unloaded {
    #[error("the broker has not loaded the stored users yet")]
    All,
    #[error("the user was changed, and the broker cannot read the change from the store")]
    Change,
}

#[derive(Default)]
pub struct UserTable(RwLock<State>);

#[derive(Default)]
struct State {
    users: BTreeMap<Box<str>, Arc<StoredUser>>,
    /// The deleted users that can still have sessions.
    tombstones: BTreeSet<String>,
    /// The number of users for each list of rules.
    rules: HashMap<Arc<str>, usize>,
    bytes: usize,
    /// The offset to which the log is known to be read.
    read_to: u64,
    /// No user is available until the log is read to this offset.
    loading_to: Option<u64>,
    /// The same for single users, whose change another broker has reported.
    unread: HashMap<String, u64>,
}

impl UserRecord {
    /// Replaces a deleted user until its sessions are deleted.
    pub const TOMBSTONE: Self = Self { hash: String::new(), rules: None, change_ms: 0 };

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the record has only text keys")
    }
}

impl StoredUser {
    #[must_use]
    pub fn record(&self) -> UserRecord {
        UserRecord { hash: self.hash.to_string(), rules: self.rules(), change_ms: self.change_ms }
    }

    pub(super) fn rules(&self) -> Option<Vec<Rule>> {
        self.rules.as_deref().map(|text| serde_json::from_str(text).unwrap_or_default())
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Acquire)
    }

    fn set_outdated(&self) {
        self.is_outdated.store(true, Ordering::Release);
    }
}

impl AsRef<VerifiedDigest> for StoredUser {
    fn as_ref(&self) -> &VerifiedDigest {
        &self.verified
    }
}

impl UserTable {
    /// # Errors
    ///
    /// [`Unloaded`]: a retry can succeed.
    pub fn find(&self, name: &str) -> Result<Option<Arc<StoredUser>>, Unloaded> {
        let state = self.0.read();
        if state.unread.contains_key(name) || state.loading_to > Some(0) {
            return Err(Unloaded::Change);
        }
        if state.loading_to.is_some() { Err(Unloaded::All) } else { Ok(state.users.get(name).cloned()) }
    }

    /// The first `limit` users from `start`.
    ///
    /// # Errors
    ///
    /// [`Unloaded`]: a retry can succeed.
    pub fn list(&self, start: Bound<&str>, limit: usize) -> Result<Vec<(String, Arc<StoredUser>)>, Unloaded> {
        let state = Some(self.0.read()).filter(|state| state.loading_to.is_none()).ok_or(Unloaded::All)?;
        let users = state.users.range::<str, _>((start, Bound::Unbounded)).take(limit);
        Ok(users.map(|(name, user)| (name.to_string(), Arc::clone(user))).collect())
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.0.read().users.len()
    }

    /// The first `limit` names that have a [`UserRecord::TOMBSTONE`].
    #[must_use]
    pub fn tombstones(&self, limit: usize) -> BTreeSet<String> {
        self.0.read().tombstones.iter().take(limit).cloned().collect()
    }

    #[must_use]
    pub fn has_tombstone(&self, name: &str) -> bool {
        self.0.read().tombstones.contains(name)
    }

    /// Whether a user or its sessions can exist, according to the records that were read.
    pub(in crate::access) fn has_name(&self, name: &str) -> bool {
        let state = self.0.read();
        state.users.contains_key(name) || state.tombstones.contains(name)
    }

    /// An estimate of the memory of all users.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.read().bytes
    }

    /// Makes the users unavailable until this broker has read the log to `end`. Returns false if it already has.
    pub fn suspend(&self, names: Vec<String>, end: u64) -> bool {
        let mut state = self.0.write();
        if state.read_to >= end {
            return false;
        }
        for name in names {
            state.users.get(&*name).inspect(|user| user.set_outdated());
            if state.unread.len() < UNREAD_MAX {
                state.unread.entry(name).and_modify(|known| *known = end.max(*known)).or_insert(end);
            } else {
                state.loading_to = state.loading_to.max(Some(end));
            }
        }
        true
    }

    pub(in crate::access) fn may_have_rules(&self, name: &str) -> bool {
        self.find(name).map_or(true, |user| user.is_some_and(|user| user.rules.is_some()))
    }

    pub(super) fn is_complete(&self) -> bool {
        let state = self.0.read();
        state.loading_to.is_none() && state.unread.is_empty()
    }

    /// The last record that was read, also while the table is incomplete.
    pub fn record(&self, name: &str) -> Option<UserRecord> {
        let state = self.0.read();
        state
            .users
            .get(name)
            .map(|user| user.record())
            .or(state.tombstones.contains(name).then_some(UserRecord::TOMBSTONE))
    }

    /// The log is read from its start.
    pub fn begin_load(&self) {
        let previous =
            std::mem::replace(&mut *self.0.write(), State { loading_to: Some(0), ..State::default() });
        previous.users.values().for_each(|user| user.set_outdated());
    }

    /// The broker has read the log to its end, which is `end`.
    pub fn finish_load(&self, end: u64) {
        let mut state = self.0.write();
        state.read_to = end;
        state.loading_to.take_if(|needed| *needed <= end);
        state.unread.retain(|_, needed| *needed > end);
    }

    /// Applies a record of the log. An empty or corrupt payload removes the user.
    pub fn apply(&self, name: &str, payload: &[u8]) {
        let record = serde_json::from_slice(payload).ok();
        if record.is_none() && !payload.is_empty() {
            tracing::error!(target: crate::LOG_TARGET, user = name, "skipping a corrupt stored user; create the user again");
        }
        let mut state = self.0.write();
        state.remove(name);
        if let Some(record) = record {
            state.insert(name, record);
        }
    }
}

impl State {
    fn insert(&mut self, name: &str, UserRecord { hash, rules, change_ms }: UserRecord) {
        if hash.is_empty() {
            self.tombstones.insert(name.to_owned());
            return;
        }
        let rules = rules.map(|rules| {
            let entry = self.rules.entry(serde_json::to_string(&rules).unwrap_or_default().into());
            let text = Arc::clone(entry.key());
            if *entry.and_modify(|users| *users += 1).or_insert(1) == 1 {
                self.bytes += OVERHEAD_BYTES + text.len();
            }
            text
        });
        self.bytes += OVERHEAD_BYTES + name.len() + hash.len();
        let (verified, is_outdated) = Default::default();
        self.users.insert(
            name.into(),
            Arc::new(StoredUser { hash: hash.into(), rules, change_ms, verified, is_outdated }),
        );
    }

    fn remove(&mut self, name: &str) {
        self.tombstones.remove(name);
        let Some(user) = self.users.remove(name) else { return };
        user.set_outdated();
        self.bytes -= OVERHEAD_BYTES + name.len() + user.hash.len();
        if let Some(text) = &user.rules
            && let Some(users) = self.rules.get_mut(text)
        {
            *users -= 1;
            if *users == 0 {
                self.rules.remove(text);
                self.bytes -= OVERHEAD_BYTES + text.len();
            }
        }
    }
}

impl fmt::Debug for UserTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("UserTable")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_1: &[u8] = br#"{"hash":"$7$h","rules":[{"allow":["publish"],"topics":["t"]}],"changeMs":7}"#;

    #[test]
    fn equal_rules_count_once_and_are_freed_with_their_last_user() {
        let table = UserTable::default();
        table.apply("a", FORMAT_1);
        let first = table.bytes();
        table.apply("b", FORMAT_1);
        assert_eq!(table.bytes() - first, OVERHEAD_BYTES + "b$7$h".len());
        table.apply("a", b"");
        assert_eq!((table.bytes(), table.record("b").unwrap().encode()), (first, FORMAT_1.to_vec()));
        table.apply("b", b"corrupt");
        assert_eq!((table.count(), table.bytes()), (0, 0));
    }

    #[test]
    fn a_user_is_unavailable_until_the_log_is_read_to_its_change() {
        let table = UserTable::default();
        let exists = |name| table.find(name).map(|user| user.is_some());
        table.begin_load();
        table.apply("a", FORMAT_1);
        assert_eq!(exists("a"), Err(Unloaded::All));
        table.finish_load(1);
        let user = table.find("a").unwrap().unwrap();
        assert!(!table.suspend(vec!["a".into()], 1) && !user.is_outdated());
        assert!(table.suspend(vec!["a".into()], 3) && user.is_outdated());
        table.finish_load(2);
        assert_eq!([exists("a"), exists("b")], [Err(Unloaded::Change), Ok(false)]);
        table.apply("a", b"");
        table.finish_load(3);
        assert_eq!(exists("a"), Ok(false));
    }
}
