//! Rejects a partition whose log or state is invalid, and rewinds its queues after a truncation.

use super::OwnedPartition;
use crate::attach::QueueId;
use crate::owner::sessions::Session;
use crate::partition::Offset;
use crate::state::key::StateKey;
use bytes::Bytes;
use std::hash::BuildHasher;

/// Whether a partition is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Availability {
    Served,
    /// Rejected until an administrator accepts the loss. No changes are stored.
    Refused,
    /// The queues were rewound to the truncation point. The partition is served again when all of them are stored. If
    /// the owner fails earlier, the next owner loads the rewound queues, or rewinds the older ones in the same way.
    Rewound,
}

impl<S: BuildHasher + Clone> OwnedPartition<S> {
    /// Stops serving the partition until [`Owner::readmit`](crate::owner::Owner::readmit), because its log or state is
    /// invalid. False if it was refused before.
    pub fn refuse(&mut self) -> bool {
        let is_served = self.availability == Availability::Served;
        if is_served {
            self.availability = Availability::Refused;
        }
        is_served
    }

    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.availability != Availability::Served
    }

    /// Whether what changes is stored.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        self.availability != Availability::Refused
    }

    /// From where on the log has lost its records, if nobody has accepted that yet.
    #[must_use]
    pub fn lost_from(&self) -> Option<Offset> {
        self.lost_from
    }

    /// Records that the log was truncated at `from`.
    pub(in crate::owner) fn mark_truncated(&mut self, from: Offset) {
        self.stored.mark_truncated(from);
        self.change_moved(|moved| moved.limit_to(moved.boundary().min(from)));
        (self.lost_from, self.last_record) = (Some(from), None);
    }

    /// Rewinds the queues and sessions of a rejected partition to the truncation point. False if there is no
    /// truncation.
    pub(in crate::owner) fn rewind(&mut self) -> bool {
        let refused = (self.availability == Availability::Refused).then_some(self.lost_from).flatten();
        let Some(from) = refused else { return false };
        self.availability = Availability::Rewound;
        self.loaded_end = self.loaded_end.min(from);
        self.queues.lose_from(from);
        self.sessions.for_each(|session| session.lose_from(from));
        true
    }

    /// The state entries of a rewound queue, except for its cursor.
    pub(super) fn rewound_entries(&self, queue: &QueueId) -> Vec<(StateKey, Bytes)> {
        let from = self.lost_from.filter(|_| self.availability == Availability::Rewound);
        let (Some(from), Some(slot)) = (from, self.queues.slot(queue)) else { return Vec::new() };
        let subscriptions = self.queues.subscriptions(slot).into_iter().flat_map(|all| all.targets());
        let subscriptions = subscriptions.filter(|(_, versions)| versions.last_offset() >= from).map(
            |(target, subscription)| {
                (StateKey::Subscription { queue: queue.clone(), target }, subscription.encode())
            },
        );
        let exchanges = self.session_of(slot).map(Session::exchanges_without_record).unwrap_or_default();
        subscriptions.chain(exchanges).collect()
    }

    /// Clears the truncation flag. The next commit stores the last rewound queues.
    pub(super) fn end_loss(&mut self) {
        if self.availability == Availability::Rewound {
            self.stored.is_end_lost = false;
        }
    }

    /// Ends the refusal. False if there was none.
    pub(in crate::owner) fn readmit(&mut self) -> bool {
        let was_refused = self.is_refused();
        self.availability = Availability::Served;
        self.lost_from = None;
        self.last_record.take_if(|_| was_refused);
        was_refused
    }
}
