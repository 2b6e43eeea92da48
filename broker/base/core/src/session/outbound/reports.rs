//! The delivery reports that a host sends to the owners of queues.

use super::{Exchange, Outbound};
use crate::packet::PacketId;
use crate::partition::Offset;
use crate::shared::ShareId;

impl Outbound {
    /// Offsets that were delivered to this connection and are not acknowledged, in order.
    #[must_use]
    pub fn in_flight_offsets(&self) -> Vec<Offset> {
        self.offsets.iter().flat_map(|offsets| offsets.in_flight()).collect()
    }

    /// Offsets that the client has acknowledged, in order; the last [`DONE_OFFSETS_MAX`](crate::session::offsets::DONE_OFFSETS_MAX).
    #[must_use]
    pub fn done_offsets(&self) -> Vec<Offset> {
        self.offsets.iter().flat_map(|offsets| offsets.done()).collect()
    }

    /// Those of [`Self::done_offsets`] whose PUBREL waits for the owner, in order.
    #[must_use]
    pub fn received_offsets(&self) -> Vec<Offset> {
        let received = |exchange: &Exchange| {
            if let Exchange::Received(offset) = exchange { Some(*offset) } else { None }
        };
        let mut offsets: Vec<_> = self.in_use.values().filter_map(received).collect();
        offsets.sort_unstable();
        offsets
    }

    /// Whether an exchange has this packet id.
    #[must_use]
    pub fn is_in_use(&self, packet_id: PacketId) -> bool {
        self.in_use.contains_key(&packet_id)
    }

    /// The deliveries from queues of groups that have ended since the last call.
    pub fn take_done_of_groups(&mut self) -> Vec<(ShareId, Offset)> {
        self.offsets.as_mut().map(|offsets| std::mem::take(&mut offsets.of_groups)).unwrap_or_default()
    }

    /// Whether this connection has received a message with the same offset and another stamp.
    #[must_use]
    pub fn is_reused(&self, offset: Offset, stamp: u32) -> bool {
        self.offsets.as_ref().and_then(|offsets| offsets.stamp(offset)).is_some_and(|known| known != stamp)
    }
}
