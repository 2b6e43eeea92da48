//! The offsets that a host has received from the queue of a session.

use super::in_flight::SentFromQueue;
use crate::packet::PacketId;
use crate::partition::Offset;
use crate::shared::ShareId;
use std::collections::{BTreeMap, VecDeque};

/// Acknowledged offsets that are remembered, to report them to a new owner. Older ones may be delivered again after a change of
/// owner.
pub const DONE_OFFSETS_MAX: usize = 1_024;

/// The state of each offset. An offset is in at most one of the three maps. The numbers are the
/// [stamps](crate::message::Message::stamp) of the messages.
#[derive(Debug, Default)]
pub(super) struct Offsets {
    /// Delivered to this connection and not acknowledged, including those that wait for the receive maximum.
    in_flight: BTreeMap<Offset, u32>,
    /// Sent on a former connection; the owner will deliver them again.
    expected: BTreeMap<Offset, SentFromQueue>,
    /// Acknowledged by the client.
    done: BTreeMap<Offset, u32>,
    /// `done` in the order of acknowledgement, to forget the oldest.
    done_order: VecDeque<Offset>,
    /// Deliveries from queues of groups that were acknowledged and are not reported yet.
    pub(super) of_groups: Vec<(ShareId, Offset)>,
    /// QoS 2 deliveries between PUBREC and PUBREL, in the order of PUBREC, and whether the owner has stored that PUBREC.
    pub(super) unreleased: VecDeque<(PacketId, bool)>,
}

impl Offsets {
    pub(super) fn is_done(&self, offset: Offset) -> bool {
        self.done.contains_key(&offset)
    }

    /// Marks an offset as in flight; false if it is already.
    pub(super) fn begin(&mut self, offset: Offset, stamp: u32) -> bool {
        let count = self.in_flight.len();
        self.in_flight.entry(offset).or_insert(stamp);
        self.in_flight.len() > count
    }

    pub(super) fn stamp(&self, offset: Offset) -> Option<u32> {
        self.done.get(&offset).or_else(|| self.in_flight.get(&offset)).copied()
    }

    pub(super) fn expect_again(&mut self, sent: SentFromQueue) {
        self.expected.insert(sent.offset, sent);
    }

    /// How a message was sent on a former connection.
    pub(super) fn take_expected(&mut self, offset: Offset) -> Option<SentFromQueue> {
        self.expected.remove(&offset)
    }

    pub(super) fn finish(&mut self, offset: Offset) {
        let stamp = self.in_flight.remove(&offset).unwrap_or_default();
        if self.done.insert(offset, stamp).is_none() {
            self.done_order.push_back(offset);
        }
        if self.done_order.len() > DONE_OFFSETS_MAX
            && let Some(oldest) = self.done_order.pop_front()
        {
            self.done.remove(&oldest);
        }
    }

    pub(super) fn in_flight(&self) -> impl Iterator<Item = Offset> + '_ {
        self.in_flight.keys().copied()
    }

    pub(super) fn done(&self) -> impl Iterator<Item = Offset> + '_ {
        self.done.keys().copied()
    }

    /// Messages of a former connection that the owner has not delivered again.
    pub(super) fn into_expected(self) -> impl Iterator<Item = SentFromQueue> {
        self.expected.into_values()
    }
}
