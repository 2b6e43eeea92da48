//! A partition that is refused because its log or state is invalid, and what is set back when the log has lost its end.

use super::OwnedPartition;
use crate::attach::QueueId;
use crate::owner::sessions::Session;
use crate::partition::Offset;
use crate::state::key::StateKey;
use bytes::Bytes;
use std::hash::BuildHasher;

/// Whether a partition is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Served,
    /// Until somebody accepts what is lost. Nothing of it is stored.
    Refused,
    /// Its queues were set back to where the log was cut off. It is served again when all of them are stored: an owner that
    /// dies before leaves the same queues to the next one, or older ones that are set back in the same way.
    SetBack,
}

impl<S: BuildHasher + Clone> OwnedPartition<S> {
    /// Stops serving the partition until [`Owner::readmit`](crate::owner::Owner::readmit), because its log or state is
    /// invalid. False if it was refused before.
    pub fn refuse(&mut self) -> bool {
        let is_served = self.standing == Standing::Served;
        if is_served {
            self.standing = Standing::Refused;
        }
        is_served
    }

    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.standing != Standing::Served
    }

    /// Whether what changes is stored.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        self.standing != Standing::Refused
    }

    /// From where on the log has lost its records, if nobody has accepted that yet.
    #[must_use]
    pub fn lost_from(&self) -> Option<Offset> {
        self.lost_from
    }

    /// The log has lost everything from `from` on.
    pub(in crate::owner) fn lose_end(&mut self, from: Offset) {
        self.stored.lose_end(from);
        self.lost_from = Some(from);
    }

    /// Sets the queues and sessions of a refused partition back to where its log was cut off. False if it was not.
    pub(in crate::owner) fn set_back(&mut self) -> bool {
        let refused = (self.standing == Standing::Refused).then_some(self.lost_from).flatten();
        let Some(from) = refused else { return false };
        self.standing = Standing::SetBack;
        self.loaded_end = self.loaded_end.min(from);
        self.queues.lose_from(from);
        self.sessions.for_each(|session| session.lose_from(from));
        true
    }

    /// What to store of a queue that was set back, besides its cursor.
    pub(super) fn set_back_entries(&self, queue: &QueueId) -> Vec<(StateKey, Bytes)> {
        let from = self.lost_from.filter(|_| self.standing == Standing::SetBack);
        let (Some(from), Some(slot)) = (from, self.queues.slot(queue)) else { return Vec::new() };
        let subscriptions = self.queues.subscriptions(slot).map(|all| all.at(from)).unwrap_or_default();
        let subscriptions = subscriptions.into_iter().map(|(target, subscription)| {
            (StateKey::Subscription { queue: queue.clone(), target }, subscription.encode())
        });
        let exchanges = self.session_of(slot).map(Session::exchanges_without_record).unwrap_or_default();
        subscriptions.chain(exchanges).collect()
    }

    /// Everything that was set back is stored with the next commit.
    pub(super) fn end_loss(&mut self) {
        if self.standing == Standing::SetBack {
            self.stored.is_end_lost = false;
        }
    }

    /// Ends the refusal. False if there was none.
    pub(in crate::owner) fn readmit(&mut self) -> bool {
        let was_refused = self.is_refused();
        self.standing = Standing::Served;
        self.lost_from = None;
        was_refused
    }
}
