//! Sends the PUBRELs of deliveries from the queue in the order of their PUBRECs.
//!
//! Some clients pass a QoS 2 message to the application at PUBREL. The owner can store a later PUBREC first, if the report of
//! an earlier one was lost with a link. The host repeats that report when it re-attaches.

use super::{Exchange, Outbound};
use crate::packet::PacketId;

impl Outbound {
    /// The owner has stored that PUBREC was received. Returns the packet ids whose PUBRELs must be sent now, in order.
    pub fn release_stored(&mut self, packet_id: PacketId) -> Vec<PacketId> {
        let mut due = Vec::new();
        // The owner stores the ID of a delivery from memory as released, even before its PUBREC.
        if let Some(Exchange::Reserved) = self.in_use.get(&packet_id)
            && !self.is_host_id(packet_id)
        {
            // Its PUBREC arrived on a previous connection.
            self.reserved -= 1;
            due.push(packet_id);
        } else if let Some(offsets) = &mut self.offsets {
            if let Some((_, is_stored)) = offsets.unreleased.iter_mut().find(|(id, _)| *id == packet_id) {
                *is_stored = true;
            }
            let count = offsets.unreleased.iter().take_while(|(_, is_stored)| *is_stored).count();
            due.extend(offsets.unreleased.drain(..count).map(|(id, _)| id));
        }
        for packet_id in &due {
            let order = self.next_order();
            self.in_use.to_mut().insert(*packet_id, Exchange::Released(order));
        }
        due
    }
}
