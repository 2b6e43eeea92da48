//! Handles the packets of a connected client.

use super::read_ahead::SHORT_WAIT_US;
use super::{Connection, stall};
use crate::mailbox::{CloseReason, WriteBatch, monotonic_us};
use crate::router::PublishDone;
use bytes::BytesMut;
use std::ops::ControlFlow;
use std::sync::Arc;
use tidemill_contract::topics::RECORD_OVERHEAD_BYTES;
use tidemill_core::attach::OwnerNotice;
use tidemill_core::message::Message;
use tidemill_core::packet::{Ack, AckKind, Disconnect, Packet, PacketId, PublishPacket, QoS, ReasonCode};
use tidemill_metrics::{DropReason, shortened};
use tidemill_runtime::clock::unix_ms;

use tidemill_core::session::ack_window::Opened;
use tidemill_core::session::delivery::AckError;
use tidemill_core::session::inbound::PublishRefusal;

/// The most that a record adds to its message and its publisher.
const RECORD_FIELDS_BYTES: usize = 1_024;

impl Connection {
    /// Can also take the following packets of a burst from `input`.
    #[inline(always)]
    pub(super) fn handle_packet(
        &mut self,
        packet: Packet,
        input: &mut BytesMut,
        batch: &mut WriteBatch,
    ) -> ControlFlow<CloseReason> {
        match packet {
            Packet::Publish(publish) => self.handle_publish(publish, input, batch),
            Packet::Ack(ack) => self.handle_ack(&ack, input, batch),
            Packet::Subscribe(_) | Packet::Unsubscribe(_) => {
                self.handle_change(packet, batch);
                ControlFlow::Continue(())
            }
            Packet::PingReq => {
                self.mailbox.send(&Packet::PingResp, batch);
                ControlFlow::Continue(())
            }
            Packet::Disconnect(disconnect) => ControlFlow::Break(self.handle_disconnect(&disconnect)),
            Packet::Auth(auth) => {
                let renewal = self.rare.to_mut().renewal.as_mut();
                let begun =
                    renewal.and_then(|renewal| renewal.begin(*auth, &self.services, &self.registered));
                begun.map_or(
                    ControlFlow::Break(CloseReason::Broker(ReasonCode::PROTOCOL_ERROR)),
                    ControlFlow::Continue,
                )
            }
            // Only a broker sends these, or they must be the first packet.
            Packet::Connect(_)
            | Packet::ConnAck(_)
            | Packet::SubAck(_)
            | Packet::UnsubAck(_)
            | Packet::PingResp => ControlFlow::Break(CloseReason::Broker(ReasonCode::PROTOCOL_ERROR)),
        }
    }

    /// Handles a PUBLISH: holds it if it must wait, opens its ticket, has the session check it, and routes it.
    pub(super) fn handle_publish(
        &mut self,
        publish: PublishPacket,
        input: &mut BytesMut,
        batch: &mut WriteBatch,
    ) -> ControlFlow<CloseReason> {
        if self.skips_while_draining(&publish) {
            return ControlFlow::Continue(());
        }
        if let Some(delay_us) = self.must_wait(&publish, batch.now_us()) {
            self.hold_packet(Packet::Publish(publish), batch, delay_us);
            return ControlFlow::Continue(());
        }
        batch.count_received(publish.qos, publish.payload.len());
        self.free_stale_packet_id(&publish);
        self.cache.identify(|| {
            let username = self.mailbox.with_guard(|guard| guard.client().user.clone()).flatten();
            (username, self.registered.origin.address)
        });
        let packet_id = publish.packet_id;
        let opened = packet_id.map(|id| self.mailbox.open_ticket(id, publish.qos, batch));
        // A repeated PUBLISH sets a topic alias like any other.
        let message = match self.message_of(publish, batch) {
            Ok(message) if !self.may_publish(&message) => {
                Err(self.code_of_dropped(ReasonCode::NOT_AUTHORIZED))
            }
            Err(PublishRefusal::SysTopic(topic)) => {
                self.report_sys_publish(topic.as_str());
                Err(self.code_of_dropped(ReasonCode::TOPIC_NAME_INVALID))
            }
            // The log would refuse it; checked before anybody receives it.
            Ok(message) if self.is_too_large(&message) => {
                let reason = "the message with its topic and client ID exceeded limits.maximumPacketBytes";
                self.record_rejection(message.topic.as_str(), "too_large", reason);
                return ControlFlow::Break(CloseReason::Broker(ReasonCode::QUOTA_EXCEEDED));
            }
            Ok(message) => Ok(Arc::new(message)),
            Err(PublishRefusal::Answer(reason)) => Err(reason),
            Err(PublishRefusal::Close(reason)) => {
                return ControlFlow::Break(CloseReason::Broker(reason));
            }
        };
        match (message, opened) {
            (Ok(message), None) => {
                self.services.router.publish(&message, &mut self.cache, PublishDone::Nobody, batch);
                self.handle_publish_burst(message, input, batch);
            }
            (Ok(message), Some(Opened::New(ticket))) if self.is_stored_first(&message) => {
                // A packet that has a ticket has a packet id.
                self.publish_stored(packet_id.unwrap_or(PacketId::MIN), ticket, message);
            }
            (Ok(message), Some(Opened::New(ticket))) => {
                let done = PublishDone::Ticket(&self.mailbox, ticket);
                self.services.router.publish(&message, &mut self.cache, done, batch);
                self.handle_publish_burst(message, input, batch);
            }
            (Ok(message), Some(Opened::Again(ticket, stored))) => {
                self.publish_again(packet_id.unwrap_or(PacketId::MIN), &stored, ticket, message, batch);
            }
            (Err(reason), Some(Opened::New(ticket) | Opened::Again(ticket, _))) => {
                self.mailbox.complete(ticket, reason, batch);
            }
            (_, Some(Opened::InUse(ticket))) => {
                self.mailbox.complete(ticket, ReasonCode::PACKET_IDENTIFIER_IN_USE, batch);
            }
            (_, Some(Opened::Repeated)) | (Err(_), None) => {}
            (_, Some(Opened::Full)) => {
                return ControlFlow::Break(CloseReason::Broker(ReasonCode::RECEIVE_MAXIMUM_EXCEEDED));
            }
        }
        ControlFlow::Continue(())
    }

    /// MQTT 3.x has no negative acknowledgment, and a disconnected client would resend the message endlessly.
    fn code_of_dropped(&self, reason: ReasonCode) -> ReasonCode {
        if self.registered.request.version.is_v5() { reason } else { ReasonCode::SUCCESS }
    }

    fn record_rejection(&self, topic: &str, cause: &'static str, reason: &'static str) {
        self.services.metrics.record_rejection(&self.registered.request.client_id, topic, cause, reason);
    }

    fn report_sys_publish(&self, topic: &str) {
        self.services.metrics.count_drop(DropReason::SysTopic);
        self.record_rejection(topic, DropReason::SysTopic.label(), DropReason::SysTopic.description());
        if let Some(left_out) = self.services.metrics.access().take_line("sys_topic") {
            let (client_id, topic) = (shortened(&self.registered.request.client_id), shortened(topic));
            tracing::info!(client_id, topic, left_out, "publish to $SYS dropped; use a topic outside $SYS");
        }
    }

    fn message_of(&mut self, publish: PublishPacket, batch: &WriteBatch) -> Result<Message, PublishRefusal> {
        let can_be_overtaken = publish.retain && self.services.router.is_in_cluster();
        // Both clocks are read now, because the thread can have stalled since the batch began.
        let publish_time_ms = if can_be_overtaken {
            unix_ms().saturating_sub(stall::age_ms(self.heard_us, monotonic_us()))
        } else {
            batch.now_ms()
        };
        let checked = if self.inbound.checks_payload(&publish) {
            Some(self.inbound.resolve_topic(&publish)?)
        } else {
            None
        };
        let publisher = &self.registered.request.client_id;
        let message = self.inbound.handle_publish(publish, publisher, publish_time_ms).inspect_err(|_| {
            if let Some(topic) = checked.as_ref().filter(|topic| !topic.is_of_broker()) {
                let reason = "the payload was marked as UTF-8 but was invalid (mqtt.checkPayloadFormat)";
                self.record_rejection(topic.as_str(), "payload_format_invalid", reason);
            }
        })?;
        let is_refused = if message.topic.is_reserved() {
            self.report_foreign_topic(message.topic.as_str());
            self.services.refuses_topic(message.topic.as_str())
        } else {
            self.services.refuses_depth(message.topic.as_str())
        };
        if is_refused {
            let reason = "the topic exceeded limits.topicLevels, or was reserved for reading a stream";
            self.record_rejection(message.topic.as_str(), "topic_name_invalid", reason);
            return Err(self.inbound.refuse(message.qos, ReasonCode::TOPIC_NAME_INVALID));
        }
        Ok(message)
    }

    /// Whether the record of a message is larger than a log takes: with a topic by alias and a long client id it can be
    /// much larger than its packet.
    pub(super) fn is_too_large(&self, message: &Message) -> bool {
        let record_bytes = message.bytes() + message.publisher.len() + RECORD_FIELDS_BYTES;
        record_bytes as u64 > u64::from(self.services.packet_bytes_max) + u64::from(RECORD_OVERHEAD_BYTES)
    }

    /// If a PUBLISH must wait, returns the time after which the connection reads ahead. It can wait for earlier packets, a
    /// congested destination, the Receive Maximum, its authorization or its rate.
    #[inline]
    fn must_wait(&mut self, publish: &PublishPacket, now_us: u64) -> Option<u64> {
        if self.is_publish_too_early(publish) {
            return Some(SHORT_WAIT_US);
        }
        let topic = || self.inbound.resolve_topic(publish).ok();
        let back_pressure =
            self.services.router.back_pressure(publish.qos, publish.retain, topic, &mut self.cache);
        let is_paused = back_pressure.is_some() && self.report_pause(publish, now_us);
        // The last packets of a closed connection cannot wait for a subscriber.
        let back_pressure = back_pressure.filter(|_| !is_paused || self.mailbox.closing().is_none());
        let (back_pressure, delay_us) = if let Some(back_pressure) = back_pressure {
            (back_pressure, if is_paused { 0 } else { SHORT_WAIT_US })
        } else if publish.qos != QoS::AtMostOnce && self.mailbox.is_window_full() {
            return Some(SHORT_WAIT_US);
        } else if let Some(back_pressure) = self.rights_back_pressure(publish) {
            (back_pressure, SHORT_WAIT_US)
        } else {
            // This is last, because a PUBLISH that passes counts against the rate.
            (self.pace_back_pressure(publish, now_us)?, 0)
        };
        self.rare.to_mut().back_pressure = Some(back_pressure);
        Some(delay_us)
    }

    fn handle_ack(
        &mut self,
        ack: &Ack,
        input: &mut BytesMut,
        batch: &mut WriteBatch,
    ) -> ControlFlow<CloseReason> {
        if ack.kind == AckKind::PubRel && self.release_stored(ack.packet_id) {
            return ControlFlow::Continue(());
        }
        let Err(error) = self.mailbox.handle_ack(ack, batch, self.done.to_mut()) else {
            if ack.kind == AckKind::PubAck {
                self.feeds.handle_puback(ack.packet_id);
                self.handle_puback_burst(input, batch);
            }
            return ControlFlow::Continue(());
        };
        self.services.metrics.count_unknown_ack();
        match error {
            AckError::Unknown(_) => ControlFlow::Continue(()),
            AckError::OutOfStep(_) => ControlFlow::Break(CloseReason::Broker(ReasonCode::PROTOCOL_ERROR)),
        }
    }

    fn handle_disconnect(&mut self, disconnect: &Disconnect) -> CloseReason {
        if let Some(expiry_secs) = disconnect.session_expiry_secs {
            if expiry_secs > 0 && self.registered.request.lifetime.expiry_secs() == 0 {
                return CloseReason::Broker(ReasonCode::PROTOCOL_ERROR);
            }
            // What the CONNACK granted stays valid if the maximum was lowered since.
            let maximum = self.settings.max_expiry_secs.max(self.registered.request.lifetime.expiry_secs());
            self.rare.to_mut().session_expiry_secs = Some(expiry_secs.min(maximum));
        }
        // Any other reason than a normal end asks for the will (MQTT 5.0 section 3.14.4).
        CloseReason::ClientDisconnect(disconnect.reason)
    }

    /// Reports to the owner what the client has acknowledged, once per turn.
    pub(super) fn report_acked(&mut self) {
        if let Some(done) = self.done.get_mut().filter(|done| !done.is_empty())
            && let Some(acked) = self.registered.acked(std::mem::take(done))
        {
            let (owner, group) = (&self.services.owner, self.registered.group);
            if self.mailbox.may_delay_report(&acked.done) {
                owner.tell_later(group, OwnerNotice::Acked(acked));
            } else {
                owner.tell(group, OwnerNotice::Acked(acked));
            }
        }
    }
}
