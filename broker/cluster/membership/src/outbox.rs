//! Queues the outputs until they are polled, and tracks the write and list requests in flight.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::event::MembershipEvent;
use super::hold::message::PeerMessage;
use super::lease::{LeaseContent, LeaseKey, LeaseWrite, ListId, NamedMember, ResourceVersion, WriteId};
use tidemill_core::member::{Incarnation, MemberId, OwnerEpoch};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::time::BootTime;

/// Pause after a failed list and after a refused write.
pub(super) const RETRY: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Purpose {
    Join { named: NamedMember },
    Renew,
    Leave,
    Expire,
    Claim { group: PartitionGroup, epoch: OwnerEpoch },
    Release,
    RaiseEpoch,
    ChangeView,
}

#[derive(Debug, Clone)]
pub(super) struct Outstanding {
    pub(super) key: LeaseKey,
    pub(super) expected: ResourceVersion,
    pub(super) content: LeaseContent,
    pub(super) started: BootTime,
    pub(super) purpose: Purpose,
    /// The incarnation that sent it. A later one ignores the result.
    pub(super) by: Option<Incarnation>,
}

/// The shell polls after each `handle_*` call, so the queues are bounded by what one call produces: a few writes and
/// events per lease, and one message per member.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    writes: VecDeque<(WriteId, LeaseWrite)>,
    outstanding: BTreeMap<WriteId, Outstanding>,
    events: VecDeque<MembershipEvent>,
    messages: VecDeque<(MemberId, PeerMessage)>,
    /// Objects whose last write failed at this time. They are not written again before they are read.
    unread_since: BTreeMap<LeaseKey, BootTime>,
    retry_at: BTreeMap<LeaseKey, BootTime>,
    next_id: u64,
}

impl Outbox {
    pub(super) fn write(&mut self, write: Outstanding) -> WriteId {
        self.next_id += 1;
        let id = WriteId(self.next_id);
        let lease_write =
            LeaseWrite { key: write.key.clone(), expected: write.expected, content: write.content.clone() };
        self.writes.push_back((id, lease_write));
        self.outstanding.insert(id, write);
        id
    }

    pub(super) fn take_outstanding(&mut self, id: WriteId) -> Option<Outstanding> {
        self.outstanding.remove(&id)
    }

    /// Whether `key` may be written: no write is under way, and it was read since the last failure.
    pub(super) fn may_write(&self, key: &LeaseKey, now: BootTime) -> bool {
        !self.is_outstanding(key) && self.is_settled(key, now)
    }

    /// As [`Self::may_write`], but a write may be under way.
    pub(super) fn is_settled(&self, key: &LeaseKey, now: BootTime) -> bool {
        !self.unread_since.contains_key(key) && self.retry_at.get(key).is_none_or(|at| *at <= now)
    }

    pub(super) fn is_outstanding(&self, key: &LeaseKey) -> bool {
        self.outstanding.values().any(|write| write.key == *key)
    }

    pub(super) fn must_read(&mut self, key: LeaseKey, now: BootTime) {
        self.unread_since.insert(key, now);
    }

    pub(super) fn must_pause(&mut self, key: LeaseKey, now: BootTime) {
        self.retry_at.insert(key, now + RETRY);
    }

    /// A list that was asked for at `started` was read.
    pub(super) fn was_listed(&mut self, started: BootTime) {
        self.unread_since.retain(|_, since| *since > started);
    }

    /// A newer version of `key` was read.
    pub(super) fn was_shown(&mut self, key: &LeaseKey) {
        self.unread_since.remove(key);
    }

    /// The time of the oldest failure after which the object was not read yet.
    pub(super) fn unread_since(&self) -> Option<BootTime> {
        self.unread_since.values().min().copied()
    }

    /// When the next write after a refusal is allowed.
    pub(super) fn next_retry(&mut self, now: BootTime) -> Option<BootTime> {
        self.retry_at.retain(|_, at| *at > now);
        self.retry_at.values().min().copied()
    }

    /// Drops writes that were not polled yet.
    pub(super) fn cancel_unsent(&mut self) {
        for (id, _) in self.writes.drain(..) {
            self.outstanding.remove(&id);
        }
    }

    pub(super) fn emit(&mut self, event: MembershipEvent) {
        if event != MembershipEvent::MembersChanged || !self.events.contains(&event) {
            self.events.push_back(event);
        }
    }

    pub(super) fn send(&mut self, to: MemberId, message: PeerMessage) {
        self.messages.push_back((to, message));
    }

    pub(super) fn poll_write(&mut self) -> Option<(WriteId, LeaseWrite)> {
        self.writes.pop_front()
    }

    pub(super) fn poll_event(&mut self) -> Option<MembershipEvent> {
        self.events.pop_front()
    }

    pub(super) fn poll_message(&mut self) -> Option<(MemberId, PeerMessage)> {
        self.messages.pop_front()
    }
}

/// The lists of all leases. At most one is under way.
#[derive(Debug, Default)]
pub(super) struct Lists {
    asked: Option<(ListId, BootTime)>,
    to_poll: Option<ListId>,
    retry_at: BootTime,
    /// When the newest list that was answered was asked for.
    pub(super) newest: Option<BootTime>,
    /// When its answer came.
    pub(super) newest_answered: Option<BootTime>,
    next_id: u64,
}

impl Lists {
    /// Asks for a list, unless one is under way. Returns the end of the pause after a failed list, if that has not passed.
    pub(super) fn ask(&mut self, now: BootTime) -> Option<BootTime> {
        if self.asked.is_some() {
            return None;
        }
        if now < self.retry_at {
            return Some(self.retry_at);
        }
        self.next_id += 1;
        self.asked = Some((ListId(self.next_id), now));
        self.to_poll = Some(ListId(self.next_id));
        None
    }

    /// Takes the answer to list `id`, or its failure. Returns when it was asked for; `None` if another list is under
    /// way.
    pub(super) fn answered(&mut self, id: ListId, failed: bool, now: BootTime) -> Option<BootTime> {
        let (_, started) = self.asked.filter(|(asked, _)| *asked == id)?;
        self.asked = None;
        if failed {
            self.retry_at = now + RETRY;
        } else {
            self.newest = Some(started);
            self.newest_answered = Some(now);
        }
        Some(started)
    }

    /// Whether a list that was asked for at `since` or later was answered.
    pub(super) fn covers(&self, since: BootTime) -> bool {
        self.newest.is_some_and(|newest| newest >= since)
    }

    pub(super) fn poll(&mut self) -> Option<ListId> {
        self.to_poll.take()
    }
}
