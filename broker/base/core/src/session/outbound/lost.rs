//! Collects the unfinished shared subscription deliveries of a closed connection, for redelivery to other members.

use super::{Exchange, Held, Outbound};
use crate::packet::PacketId;
use crate::session::delivery::Source;
use crate::shared::LostDelivery;

/// Deliveries of shared subscriptions that a closed connection has not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lost {
    /// For other members, in order: those that were sent at QoS 1, then those that were not sent.
    pub deliveries: Vec<LostDelivery>,
    /// Deliveries of a clean session at QoS 2 that were sent without a PUBREC. They are lost: another member could get the
    /// message a second time.
    pub dropped: usize,
}

impl Outbound {
    /// Whether this delivery is unacknowledged, and no session or shared subscription keeps its message.
    #[must_use]
    pub fn ends_with_connection(&self, packet_id: PacketId) -> bool {
        matches!(
            self.in_use.get(&packet_id),
            Some(Exchange::AtLeastOnce(Held::Live) | Exchange::ExactlyOnce(Held::Live))
        )
    }

    /// The number of pending deliveries that are lost when the connection ends.
    #[must_use]
    pub fn pending_lost_count(&self) -> usize {
        self.pending().filter(|delivery| !self.is_persistent && delivery.source == Source::Live).count()
    }

    /// At the end of the connection: takes the deliveries that do not stay with the session.
    pub fn take_lost(&mut self) -> Lost {
        let (mut sent, mut dropped) = (Vec::new(), 0);
        self.in_use.to_mut().retain(|_, exchange| match exchange {
            Exchange::AtLeastOnce(Held::Shared { order, share, message }) => {
                sent.push((*order, LostDelivery { share: *share, message: message.clone() }));
                false
            }
            Exchange::ExactlyOnce(Held::Shared { .. }) => {
                dropped += 1;
                false
            }
            Exchange::Reserved
            | Exchange::Received(_)
            | Exchange::Released(_)
            | Exchange::AtLeastOnce(Held::Live | Held::Kept(_) | Held::Queue(_) | Held::Group(..))
            | Exchange::ExactlyOnce(Held::Live | Held::Kept(_) | Held::Queue(_) | Held::Group(..)) => true,
        });
        sent.sort_unstable_by_key(|(order, _)| *order);
        let mut deliveries: Vec<_> = sent.into_iter().map(|(_, delivery)| delivery).collect();
        let pending_bytes = &mut self.pending_bytes;
        self.pending.to_mut().retain(|delivery| match delivery.source {
            Source::Shared(share) => {
                *pending_bytes -= delivery.message.held_bytes();
                deliveries.push(LostDelivery { share, message: delivery.message.clone() });
                false
            }
            Source::Live | Source::Queue(_) | Source::Group(..) | Source::Stream => true,
        });
        Lost { deliveries, dropped }
    }
}
