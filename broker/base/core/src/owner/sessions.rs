//! The persistent sessions of one partition, indexed by client ID and by expiry time.

use crate::attach::QueueId;
use crate::message::Message;
use crate::message::rejectable::REJECTIONS_MAX;
use crate::queue::partition::QueueSlot;
use crate::session::exactly_once::ExactlyOnce;
use crate::session::in_flight::InFlight;
use crate::state::key::StateKey;
use crate::state::meta::SessionMeta;
use crate::tenant;
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::BuildHasher;
use std::sync::Arc;

/// One persistent session.
#[derive(Debug)]
pub struct Session {
    pub id: QueueId,
    pub slot: QueueSlot,
    meta: SessionMeta,
    /// What it had in flight when its last connection ended, or what that one was granted. In memory only.
    pub(super) in_flight: Option<Box<InFlight>>,
    /// Its QoS 2 exchanges, as they are stored.
    pub(super) exactly_once: Option<Box<ExactlyOnce>>,
    /// No host has reported what the session has in flight since the group was opened.
    pub(super) is_restored: bool,
    /// A crash may have left the client with QoS 2 packet IDs that no broker knows. The client holds them until its
    /// session ends, so no later connection may start at the first ID.
    pub(super) may_have_open_ids: bool,
    /// The failed deliveries of the first rejectable message in `in_flight`.
    rejections: u8,
}

impl Session {
    pub(super) fn new(id: QueueId, slot: QueueSlot, meta: SessionMeta) -> Self {
        Self {
            id,
            slot,
            meta,
            in_flight: None,
            exactly_once: None,
            is_restored: false,
            may_have_open_ids: false,
            rejections: 0,
        }
    }

    pub(super) fn restored(
        id: QueueId,
        slot: QueueSlot,
        meta: SessionMeta,
        exactly_once: Option<Box<ExactlyOnce>>,
    ) -> Self {
        Self { exactly_once, is_restored: true, may_have_open_ids: true, ..Self::new(id, slot, meta) }
    }

    /// Counts a failed delivery of the first rejectable message from memory, such as a retained message. At the limit,
    /// removes that message from the report of the closed connection.
    pub(super) fn take_rejected(&mut self, report: &mut InFlight) -> Option<Arc<Message>> {
        let is_v5 = self.meta.version.is_v5();
        let first = |in_flight: &InFlight| {
            let mut live = in_flight.outgoing.live.iter().enumerate();
            live.find_map(|(index, one)| {
                Some((index, one.sent_as.filter(|_| one.message.is_rejectable(is_v5))?))
            })
        };
        let place = first(report)?;
        let is_same = self.in_flight.as_deref().and_then(first) == Some(place);
        self.rejections = if is_same { self.rejections + 1 } else { 1 };
        if self.rejections < REJECTIONS_MAX {
            return None;
        }
        self.rejections = 0;
        let message = report.outgoing.live.remove(place.0).message;
        // Each SUBSCRIBE has added a copy of a retained message.
        report.outgoing.live.retain(|other| !other.retain || other.message != message);
        Some(message)
    }

    /// What is stored of it.
    #[must_use]
    pub fn meta(&self) -> &SessionMeta {
        &self.meta
    }
}

/// The sessions of a partition.
///
/// Invariant: `deadlines` has exactly the sessions without connection that will expire, by the time of their expiry.
#[derive(Debug)]
pub(super) struct Sessions<S> {
    by_client: HashMap<ByteString, Session, S>,
    deadlines: BTreeSet<(u64, ByteString)>,
    /// The number of deletions of each client id that wait for their commit.
    unstored_ends: BTreeMap<ByteString, u32>,
    /// The number of sessions of each tenant.
    pub(super) by_tenant: BTreeMap<String, u64>,
}

impl<S: BuildHasher> Sessions<S> {
    pub(super) fn new(hasher: S) -> Self {
        Self {
            by_client: HashMap::with_hasher(hasher),
            deadlines: BTreeSet::new(),
            unstored_ends: BTreeMap::new(),
            by_tenant: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_client.len()
    }

    pub(super) fn get(&self, client_id: &str) -> Option<&Session> {
        self.by_client.get(client_id)
    }

    pub(super) fn get_mut(&mut self, client_id: &str) -> Option<&mut Session> {
        self.by_client.get_mut(client_id)
    }

    pub(super) fn insert(&mut self, session: Session) {
        let client_id = session.id.name.clone();
        if let Some(at) = session.meta.expires_at_ms() {
            self.deadlines.insert((at, client_id.clone()));
        }
        if let Some((name, _)) =
            tenant::split(&client_id).filter(|_| !self.by_client.contains_key(&client_id))
        {
            *self.by_tenant.entry(name.to_owned()).or_default() += 1;
        }
        self.by_client.insert(client_id, session);
    }

    pub(super) fn remove(&mut self, client_id: &ByteString) -> Option<Session> {
        let session = self.by_client.remove(client_id)?;
        if let Some((name, count @ 2..)) =
            tenant::split(client_id).and_then(|(name, _)| self.by_tenant.remove_entry(name))
        {
            self.by_tenant.insert(name, count - 1);
        }
        if let Some(at) = session.meta.expires_at_ms() {
            self.deadlines.remove(&(at, client_id.clone()));
        }
        Some(session)
    }

    /// Whether the next owner could find a session of this client id.
    pub(super) fn may_be_stored(&self, client_id: &str) -> bool {
        self.by_client.contains_key(client_id) || self.unstored_ends.contains_key(client_id)
    }

    pub(super) fn note_end_unstored(&mut self, client_id: &ByteString) {
        *self.unstored_ends.entry(client_id.clone()).or_default() += 1;
    }

    pub(super) fn note_end_stored(&mut self, client_id: &ByteString) {
        if let Some(count) = self.unstored_ends.remove(client_id).filter(|count| *count > 1) {
            self.unstored_ends.insert(client_id.clone(), count - 1);
        }
    }

    /// Changes what is stored of a session; returns what to write.
    pub(super) fn change_meta(
        &mut self,
        client_id: &ByteString,
        change: impl FnOnce(&mut SessionMeta),
    ) -> Option<(StateKey, Bytes)> {
        let session = self.by_client.get_mut(client_id)?;
        let before = session.meta.expires_at_ms();
        change(&mut session.meta);
        let after = session.meta.expires_at_ms();
        if before != after {
            if let Some(at) = before {
                self.deadlines.remove(&(at, client_id.clone()));
            }
            if let Some(at) = after {
                self.deadlines.insert((at, client_id.clone()));
            }
        }
        Some((StateKey::Meta { queue: session.id.clone() }, session.meta.encode()))
    }

    /// Changes all sessions, in no particular order, but not what is stored of them.
    pub(super) fn for_each(&mut self, change: impl FnMut(&mut Session)) {
        self.by_client.values_mut().for_each(change);
    }

    /// When the next session ends, milliseconds since the Unix epoch.
    pub(super) fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Up to `limit` sessions that have ended, the oldest deadline first.
    pub(super) fn expired(&self, now_ms: u64, limit: usize) -> Vec<ByteString> {
        let due = self.deadlines.iter().take_while(|(at, _)| *at <= now_ms);
        due.take(limit).map(|(_, client_id)| client_id.clone()).collect()
    }

    /// All sessions in no particular order, for callers that sort or only count.
    #[allow(clippy::disallowed_methods, reason = "callers do not depend on the order")]
    pub(super) fn iter_unordered(&self) -> impl Iterator<Item = &Session> {
        self.by_client.values()
    }

    #[allow(clippy::disallowed_methods, reason = "sorted before it is returned")]
    pub(super) fn client_ids(&self, is_meant: impl Fn(&Session) -> bool) -> Vec<ByteString> {
        let meant = self.by_client.values().filter(|session| is_meant(session));
        let mut client_ids: Vec<ByteString> = meant.map(|session| session.id.name.clone()).collect();
        client_ids.sort_unstable();
        client_ids
    }
}
