//! Handles bursts: consecutive packets of one read that share their checks and locks.
//!
//! The first packet of a burst takes the general path. A packet that needs any other decision ends the burst and stays in
//! the input.

use super::Connection;
use crate::mailbox::WriteBatch;
use bytes::{Buf, Bytes, BytesMut};
use std::sync::Arc;
use tidemill_codec::{Codec, PLAIN_ACK_BYTES};
use tidemill_core::message::Message;
use tidemill_core::packet::{PacketId, QoS};

/// After this many packets, the next packet takes the general path.
const BURST_PACKETS_MAX: usize = 64;

impl Connection {
    /// Handles the PUBLISH packets at the start of `input` that differ from `message` only in their payload. `message` has
    /// just been routed.
    pub(super) fn handle_publish_burst(
        &self,
        mut message: Arc<Message>,
        input: &mut BytesMut,
        batch: &mut WriteBatch,
    ) {
        let qos = message.qos;
        if input.is_empty() || qos == QoS::ExactlyOnce || message.properties.is_some() {
            return;
        }
        let Some(route) = self.services.router.local_route(&message, &self.cache) else { return };
        let (mut packet_ids, mut count, mut rest) = ([PacketId::MIN; BURST_PACKETS_MAX], 0, &input[..]);
        let mut for_peers = Vec::new();
        while count < BURST_PACKETS_MAX
            && let Some(publish) = self.codec.peek_publish(rest, &message.topic, qos)
            && (count > 0 || self.allows_burst(&message))
        {
            let payload = Bytes::copy_from_slice(publish.payload);
            // This clones the message only if a receiver has kept it. `make_mut` alone is not inlined.
            match Arc::get_mut(&mut message) {
                Some(unshared) => unshared.payload = payload,
                None => Arc::make_mut(&mut message).payload = payload,
            }
            if self.is_too_large(&message) || !route.publish(&message, batch) {
                break;
            }
            if route.has_peers() {
                for_peers.push(publish.payload);
            }
            batch.count_packets(1);
            batch.count_received(qos, publish.payload.len());
            packet_ids[count] = publish.packet_id.unwrap_or(PacketId::MIN);
            (count, rest) = (count + 1, &rest[publish.packet_bytes..]);
        }
        if !for_peers.is_empty() {
            route.forward(message, &for_peers, batch);
        }
        if count > 0 {
            let handled_bytes = input.len() - rest.len();
            input.advance(handled_bytes);
            if qos == QoS::AtLeastOnce {
                self.mailbox.acknowledge(&packet_ids[..count], batch);
            }
        }
    }

    fn allows_burst(&self, message: &Message) -> bool {
        !self.is_paced()
            && self.is_publish_cached(message)
            && (message.qos == QoS::AtMostOnce || self.mailbox.is_window_idle())
    }

    /// Handles the PUBACK packets at the start of `input`.
    pub(super) fn handle_puback_burst(&mut self, input: &mut BytesMut, batch: &mut WriteBatch) {
        if Codec::peek_pubacks(input).next().is_none() {
            return;
        }
        let packet_ids = Codec::peek_pubacks(input).take(BURST_PACKETS_MAX);
        let count = self.mailbox.handle_pubacks(packet_ids, batch, self.done.to_mut());
        Codec::peek_pubacks(input).take(count).for_each(|packet_id| self.feeds.handle_puback(packet_id));
        batch.count_packets(count);
        input.advance(count * PLAIN_ACK_BYTES);
    }
}
