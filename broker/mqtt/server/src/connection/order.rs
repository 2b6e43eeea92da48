//! Makes the packets of one connection take effect in the order in which they were sent.
//!
//! | Packet | Waits for |
//! |---|---|
//! | PUBLISH | Earlier subscription changes. Below QoS 2, also QoS 2 publishes whose packet ID is being stored. |
//! | SUBSCRIBE, UNSUBSCRIBE | The routing of earlier publishes. If it can change a queue, also their commit. |
//! | DISCONNECT | Nothing. The end of the connection completes the earlier packets. |

use super::Connection;
use super::read_ahead::SHORT_WAIT_US;
use crate::mailbox::WriteBatch;
use tidemill_core::packet::{Packet, PublishPacket, QoS};

impl Connection {
    /// Keeps a packet for a later turn. `delay_us` is the time until the connection reads ahead.
    pub(super) fn hold_packet(&mut self, packet: Packet, batch: &WriteBatch, delay_us: u64) {
        let rare = self.rare.to_mut();
        (rare.held, rare.read_ahead_from_us) = (Some(Box::new(packet)), batch.now_us() + delay_us);
    }

    /// Whether a held packet still waits for earlier packets. Their completion wakes the task.
    pub(super) fn is_too_early(&self, packet: &Packet) -> bool {
        let Packet::Publish(publish) = packet else { return self.is_change_too_early(packet) };
        self.is_publish_too_early(publish) || (publish.packet_id.is_some() && self.mailbox.is_window_full())
    }

    #[inline]
    pub(super) fn is_publish_too_early(&self, publish: &PublishPacket) -> bool {
        (self.work.is_under_way() || (publish.qos != QoS::ExactlyOnce && self.exactly_once.has_unrouted()))
            && self.mailbox.closing().is_none()
    }

    fn is_change_too_early(&self, packet: &Packet) -> bool {
        let can_change_queue = self.registered.is_persistent()
            || self.is_member
            || matches!(packet, Packet::Subscribe(new) if new.entries.iter().any(|entry| entry.filter.starts_with('$')));
        // The retained messages of a SUBSCRIBE start before an UNSUBSCRIBE can cancel them.
        let follows_work = matches!(packet, Packet::Unsubscribe(_)) && self.work.is_under_way();
        (follows_work || self.work.is_full() || (can_change_queue && self.mailbox.has_open_publishes()))
            && self.mailbox.closing().is_none()
    }

    /// Handles SUBSCRIBE or UNSUBSCRIBE.
    pub(super) fn handle_change(&mut self, mut packet: Packet, batch: &mut WriteBatch) {
        let routed = self.services.router.routed(&self.cache);
        if routed.is_some() || self.is_change_too_early(&packet) {
            self.rare.to_mut().back_pressure = routed;
            self.hold_packet(packet, batch, SHORT_WAIT_US);
        } else {
            if let Some(tenant) = self.inbound.tenant() {
                super::tenancy::map_filters(&self.services, tenant, &mut packet);
            }
            self.begin_work(packet, batch);
        }
    }
}
