//! The status of persistent sessions and shared subscriptions for the admin API. It includes rejected partitions.

use super::sessions::Session;
use super::{OwnedPartition, Owner, Queues};
use crate::attach::{OwnerError, StoredSubscription};
use crate::member::Member;
use crate::packet::Version;
use crate::partition::{Partition, QueueKind};
use crate::queue::partition::inspect::QueueSnapshot;
use crate::queue::partition::waiting::QueueStatus;
use crate::shared::strategy::Strategy;
use crate::topic::SharedFilter;
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::hash::BuildHasher;

/// Which sessions are asked for, in the order of their client ids.
#[derive(Debug, Clone)]
pub struct SessionQuery {
    pub prefix: String,
    /// Only client ids after this one; `None` for all.
    pub after: Option<String>,
    /// At least 1.
    pub limit: usize,
}

/// One persistent session as its owner knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionStatus {
    pub client_id: ByteString,
    /// The broker that the client is connected to.
    pub host: Option<Member>,
    /// Protocol version of its last connection.
    pub version: Version,
    pub user: Option<ByteString>,
    /// Seconds that it outlives its connection; `u32::MAX` if it never expires.
    pub expiry_secs: u32,
    /// When it began, milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    pub disconnected_at_ms: Option<u64>,
    /// Its subscriptions in force.
    pub subscription_count: usize,
    pub queue: QueueStatus,
    /// The owner's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
}

/// One shared subscription as its owner knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// `$share/<name>/<filter>`.
    pub name: ByteString,
    pub target: SharedFilter,
    /// `None` without members.
    pub strategy: Option<Strategy>,
    /// Client ids and hosts of the connected members.
    pub members: Vec<(ByteString, Member)>,
    /// `None` for a group that is served from memory.
    pub queue: Option<QueueStatus>,
    /// When a queue without members is deleted, milliseconds since the Unix epoch.
    pub ends_at_ms: Option<u64>,
    pub now_ms: u64,
}

/// One session with its subscriptions in force.
pub type SessionDetail = (SessionStatus, Vec<StoredSubscription>);

impl<S: BuildHasher + Clone> Owner<S> {
    /// The first sessions that match `query`, in the order of their client ids. Goes through the whole group once.
    ///
    /// # Errors
    ///
    /// [`OwnerError::Unavailable`] while the queues are not served.
    pub fn list_sessions(&self, query: &SessionQuery, now_ms: u64) -> Result<Vec<SessionStatus>, OwnerError> {
        let Queues::Loaded(partitions) = &self.queues else { return Err(OwnerError::Unavailable) };
        // Holds the lowest client ids so far, at most one more than asked for.
        let mut found: BTreeMap<&ByteString, (Partition, &Session)> = BTreeMap::new();
        for (partition, queues) in partitions {
            for session in queues.sessions.iter_unordered() {
                let client_id = &session.id.name;
                let is_after = query.after.as_ref().is_none_or(|after| **client_id > **after);
                if is_after && client_id.starts_with(&query.prefix) {
                    found.insert(client_id, (*partition, session));
                }
                if found.len() > query.limit {
                    found.pop_last();
                }
            }
        }
        let status = |(partition, session): (Partition, &Session)| {
            self.session_status(partitions.get(&partition)?, session, now_ms)
        };
        Ok(found.into_values().filter_map(status).collect())
    }

    /// One session; `None` when the client has none.
    ///
    /// # Errors
    ///
    /// [`OwnerError::Unavailable`] while the queues are not served.
    pub fn show_session(&self, client_id: &str, now_ms: u64) -> Result<Option<SessionDetail>, OwnerError> {
        let Queues::Loaded(partitions) = &self.queues else { return Err(OwnerError::Unavailable) };
        let queues = partitions.get(&self.partition_of(client_id)).ok_or(OwnerError::Unavailable)?;
        let Some(session) = queues.sessions.get(client_id) else { return Ok(None) };
        let subscriptions = queues.queues.subscriptions(session.slot).map(|all| all.in_force());
        let status = self.session_status(queues, session, now_ms);
        Ok(status.map(|status| (status, subscriptions.unwrap_or_default())))
    }

    /// The first groups whose names match `query`, in the order of their names.
    ///
    /// # Errors
    ///
    /// [`OwnerError::Unavailable`] while the queues are not served.
    pub fn list_groups(&self, query: &SessionQuery, now_ms: u64) -> Result<Vec<GroupStatus>, OwnerError> {
        let Queues::Loaded(partitions) = &self.queues else { return Err(OwnerError::Unavailable) };
        let is_meant = |name: &str| {
            name.starts_with(&query.prefix) && query.after.as_deref().is_none_or(|after| name > after)
        };
        let meant = self.groups.by_name.iter().filter(|(name, _)| is_meant(name)).take(query.limit);
        let listed = meant.map(|(name, group)| GroupStatus {
            name: name.clone(),
            target: group.target.clone(),
            strategy: group.members.values().next().map(|member| member.strategy),
            members: group
                .members
                .iter()
                .map(|(client_id, member)| (client_id.clone(), member.host.clone()))
                .collect(),
            queue: partitions
                .get(&group.partition)
                .and_then(|owned| owned.queues.status(owned.queues.slot(&group.queue)?)),
            ends_at_ms: group.lifetime.filter(|_| group.members.is_empty()).map(|lifetime| lifetime.until_ms),
            now_ms,
        });
        Ok(listed.collect())
    }

    /// A copy of the queue of a session or a shared subscription, if the queue exists.
    ///
    /// # Errors
    ///
    /// [`OwnerError::Unavailable`] while the queues are not served.
    pub fn snapshot(
        &self,
        partition: Partition,
        kind: QueueKind,
        name: &str,
        now_ms: u64,
    ) -> Result<Option<QueueSnapshot>, OwnerError> {
        let Queues::Loaded(partitions) = &self.queues else { return Err(OwnerError::Unavailable) };
        let owned =
            partitions.get(&partition).filter(|owned| !owned.is_refused()).ok_or(OwnerError::Unavailable)?;
        let slot = if kind == QueueKind::Session {
            owned.sessions.get(name).map(|session| session.slot)
        } else {
            self.groups.by_name.get(name).and_then(|group| owned.queues.slot(&group.queue))
        };
        Ok(slot.and_then(|slot| owned.queues.snapshot(slot, now_ms)))
    }

    fn session_status(
        &self,
        queues: &OwnedPartition<S>,
        session: &Session,
        now_ms: u64,
    ) -> Option<SessionStatus> {
        let client_id = &session.id.name;
        let attached = self.clients.attached(client_id);
        let attached = attached.filter(|attached| attached.session == session.id.number);
        let meta = session.meta();
        Some(SessionStatus {
            client_id: client_id.clone(),
            host: attached.map(|attached| attached.host.clone()),
            version: meta.version,
            user: meta.user.clone(),
            expiry_secs: meta.expiry_secs,
            created_at_ms: meta.created_at_ms,
            disconnected_at_ms: meta.disconnected_at_ms.filter(|_| attached.is_none()),
            subscription_count: queues.queues.subscriptions(session.slot)?.count_in_force(),
            queue: queues.queues.status(session.slot)?,
            now_ms,
        })
    }
}
