//! Records the outcome of each delivery for `why`.
//!
//! The mailbox keeps its latest outcome and its deliveries in flight. It writes to the broker's table only when the topic
//! changes, a message is dropped, or the connection ends.

use super::{CloseReason, Inner, Mailbox};
use std::collections::{BTreeMap, VecDeque};
use tidemill_core::message::Message;
use tidemill_core::packet::{Ack, PacketId, QoS, ReasonCode};
use tidemill_diagnostics::drops::Cause;
use tidemill_diagnostics::messages::{Delivery, Lookup, MessageId, Messages, Outcome, ReceiverKey, TopicKey};
use tidemill_metrics::{DropReason, Metrics};
use tidemill_runtime::clock::unix_ms;

/// An empty queue with more capacity is freed.
const SPARE_CAPACITY_MAX: usize = 32;

type Entry = (TopicKey, Delivery);

/// Allocated with the first delivery. The client's Receive Maximum limits its size.
#[derive(Debug)]
pub(super) struct Records {
    client: ReceiverKey,
    /// The latest outcome, which the table does not have yet.
    latest: Option<Entry>,
    /// In the order of sending, which is the usual order of acknowledgment.
    in_flight: VecDeque<(PacketId, Entry)>,
    /// Deliveries that are still in flight although a later one was acknowledged.
    skipped: BTreeMap<PacketId, Entry>,
}

impl Records {
    #[cold]
    fn new(messages: &Messages, client_id: &str) -> Box<Self> {
        let client = messages.client_key(client_id);
        Box::new(Self { client, latest: None, in_flight: VecDeque::new(), skipped: BTreeMap::new() })
    }

    #[inline]
    fn set_latest(&mut self, messages: &Messages, (topic, delivery): Entry) {
        if let Some((known_topic, known)) = &self.latest
            && (*known_topic != topic || known.id.publish_time_ms > delivery.id.publish_time_ms)
        {
            self.store_latest(messages);
        }
        self.latest = Some((topic, delivery));
    }

    #[inline(never)]
    fn store_latest(&mut self, messages: &Messages) {
        if let Some((topic, delivery)) = &self.latest {
            messages.record_delivery(self.client, *topic, delivery);
        }
        self.latest = None;
    }

    fn take_in_flight(&mut self, packet_id: PacketId) -> Option<Entry> {
        if !self.skipped.is_empty()
            && let Some(entry) = self.skipped.remove(&packet_id)
        {
            return Some(entry);
        }
        while let Some((first_id, entry)) = self.in_flight.pop_front() {
            if self.in_flight.is_empty() && self.in_flight.capacity() > SPARE_CAPACITY_MAX {
                self.in_flight = VecDeque::new();
            }
            if first_id == packet_id {
                return Some(entry);
            }
            self.skipped.insert(first_id, entry);
        }
        None
    }

    fn unacknowledged(&self) -> impl Iterator<Item = &Entry> {
        self.skipped.values().chain(self.in_flight.iter().map(|(_, entry)| entry))
    }
}

impl Inner {
    #[inline(always)]
    pub(super) fn record_sent(&mut self, metrics: &Metrics, packet_id: Option<PacketId>, entry: Entry) {
        let messages = &metrics.diagnostics().messages;
        let records = self.records.get_or_insert_with(|| Records::new(messages, &self.client_id));
        match packet_id {
            None => records.set_latest(messages, entry),
            Some(packet_id) => records.in_flight.push_back((packet_id, entry)),
        }
    }

    /// Call it for a PUBACK or PUBREC that the session has accepted.
    pub(super) fn record_ack(&mut self, metrics: &Metrics, ack: &Ack) {
        if let Some(records) = &mut self.records
            && let Some((topic, delivery)) = records.take_in_flight(ack.packet_id)
        {
            let outcome =
                if ack.reason.is_failure() { Outcome::Rejected(ack.reason.0) } else { Outcome::Acknowledged };
            records.set_latest(&metrics.diagnostics().messages, (topic, Delivery { outcome, ..delivery }));
        }
    }

    /// Counts and records a dropped message.
    #[cold]
    pub(super) fn report_drop(&mut self, metrics: &Metrics, message: &Message, qos: QoS, reason: DropReason) {
        metrics.count_drop(reason);
        self.record_drop(metrics, message, qos, reason);
    }

    #[cold]
    pub(super) fn record_drop(&mut self, metrics: &Metrics, message: &Message, qos: QoS, reason: DropReason) {
        self.store_latest(&metrics.diagnostics().messages);
        metrics.record_client_drop(&self.client_id, message, qos, reason);
        if reason == DropReason::NoConnection {
            metrics.report_loss(&self.client_id, self.close_cause(), (qos != QoS::AtMostOnce).into());
        }
    }

    fn close_cause(&self) -> Cause {
        let is_requested = matches!(self.closing, Some(CloseReason::ClientDisconnect(_)));
        if is_requested { Cause::SESSION_ENDED } else { Cause::CONNECTION_CLOSED }
    }

    /// Counts the deliveries that end with a clean session. Retained messages and streams remain available.
    fn report_abandoned(&self, metrics: &Metrics) {
        let is_lost = |packet_id: &PacketId| self.outbound.ends_with_connection(*packet_id);
        let undecided = self.undecided.iter().flat_map(|undecided| &undecided.deliveries);
        let undecided = undecided.filter_map(|waiting| waiting.sending.packet_id).filter(is_lost).count();
        let unsent = self.outbound.pending_lost_count() + undecided;
        metrics.report_loss(&self.client_id, self.close_cause(), unsent as u64);
        if let Some(records) = &self.records {
            let sent = records.in_flight.iter().map(|(id, entry)| (id, entry)).chain(&records.skipped);
            let sent = sent.filter(|(id, (_, delivery))| !delivery.is_replay && is_lost(id));
            // The messages of a slow client are in flight as soon as they are in the write buffer.
            if self.is_blocked || self.closing == Some(CloseReason::Broker(ReasonCode::QUOTA_EXCEEDED)) {
                metrics.report_loss(&self.client_id, self.close_cause(), sent.count() as u64);
            } else {
                metrics.count_loss(&self.client_id, Cause::UNACKNOWLEDGED, sent.count() as u64);
            }
        }
    }

    fn store_latest(&mut self, messages: &Messages) {
        if let Some(records) = &mut self.records {
            records.store_latest(messages);
        }
    }

    /// The deliveries that are not encoded yet, oldest first.
    fn unsent(&self) -> impl DoubleEndedIterator<Item = (&Message, QoS)> {
        let undecided = self.undecided.iter().flat_map(|undecided| &undecided.deliveries);
        let pending = self.outbound.pending().map(|pending| (&*pending.message, pending.qos));
        undecided.map(|waiting| (&*waiting.message, waiting.sending.qos)).chain(pending)
    }
}

impl Mailbox {
    /// The latest delivery of `topic` to this client at this broker, also on a previous connection.
    #[must_use]
    pub fn last_delivery(&self, topic: &str) -> Lookup<Delivery> {
        let messages = &self.context.metrics.diagnostics().messages;
        let key = messages.topic_key(topic);
        let inner = self.inner.lock();
        let stored = messages.last_delivery(&inner.client_id, topic);
        let sent =
            inner.records.iter().flat_map(|records| records.latest.iter().chain(records.unacknowledged()));
        let sent = sent.filter(|(known, _)| *known == key).map(|(_, delivery)| *delivery);
        let waiting = inner.unsent().rfind(|(message, _)| message.topic.as_str() == topic);
        let waiting =
            waiting.map(|(message, qos)| unsent_delivery(message, qos, Outcome::Waiting, unix_ms()));
        let all = stored.record.into_iter().chain(sent).chain(waiting);
        Lookup {
            record: all.reduce(|known, next| if next.replaces(&known) { next } else { known }),
            ..stored
        }
    }

    /// The latest completed delivery of `topic`, if the client acknowledged it. Later messages can be in flight.
    #[must_use]
    pub fn last_acknowledged(&self, topic: &str) -> Option<Delivery> {
        let messages = &self.context.metrics.diagnostics().messages;
        let key = messages.topic_key(topic);
        let inner = self.inner.lock();
        let latest =
            inner.records.as_ref().and_then(|records| records.latest).filter(|(known, _)| *known == key);
        latest
            .map(|(_, delivery)| delivery)
            .or_else(|| messages.last_delivery(&inner.client_id, topic).record)
            .filter(|delivery| delivery.outcome == Outcome::Acknowledged)
    }

    /// Whether the socket is full. The latest messages are then still in the broker's write buffer.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.inner.lock().is_blocked
    }

    /// Records the deliveries of a connection that has ended. Call it before they are taken from the mailbox.
    pub fn record_close(&self) {
        let (messages, time_ms) = (&self.context.metrics.diagnostics().messages, unix_ms());
        let mut inner = self.inner.lock();
        let client = messages.client_key(&inner.client_id);
        inner.store_latest(messages);
        inner.report_abandoned(&self.context.metrics);
        for (topic, sent) in inner.records.take().iter().flat_map(|records| records.unacknowledged()) {
            messages.record_delivery(client, *topic, &Delivery { outcome: Outcome::ClosedInFlight, ..*sent });
        }
        for (message, qos) in inner.unsent() {
            let delivery = unsent_delivery(message, qos, Outcome::ClosedWaiting, time_ms);
            messages.record_delivery(client, messages.topic_key(message.topic.as_str()), &delivery);
        }
    }
}

fn unsent_delivery(message: &Message, qos: QoS, outcome: Outcome, time_ms: u64) -> Delivery {
    Delivery { id: MessageId::of(message), time_ms, qos: qos as u8, is_replay: false, outcome }
}

#[cfg(test)]
mod tests;
