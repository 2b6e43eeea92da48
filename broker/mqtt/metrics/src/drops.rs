//! Reports dropped and rejected messages to the counters, the message records, the client events and the traces.

use super::{DropReason, IncidentKind, Metrics, counter_vec};
use prometheus::{IntCounterVec, Registry};
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_diagnostics::drops::Cause;
use tidemill_diagnostics::events::Event;
use tidemill_diagnostics::messages::{Delivery, Outcome, ReceiverKey};
use tidemill_diagnostics::traces::{ClientEvent, Step};
use tidemill_runtime::clock::{unix_ms, unix_us};

/// Each series starts at 0, because `increase()` does not detect the first sample of a series.
pub(super) fn register(registry: &Registry) -> Result<IntCounterVec, prometheus::Error> {
    let help = "QoS 1 and 2 messages that were accepted and then dropped, once for each receiver";
    let counters = counter_vec(registry, "acknowledged_messages_dropped_total", help, "reason")?;
    for label in Cause::labels() {
        counters.with_label_values(&[label]);
    }
    Ok(counters)
}

impl Metrics {
    /// Counts acknowledged messages that `receiver` will not get. Every path that discards such a message must call it.
    #[cold]
    pub fn count_loss(&self, receiver: &str, cause: Cause, messages: u64) {
        if messages > 0 {
            self.0.acknowledged_drops.with_label_values(&[cause.label]).inc_by(messages);
            self.diagnostics().drops.record(receiver, cause, messages, unix_ms());
        }
    }

    /// Counts acknowledged messages that `receiver` will not get, and records one event without a topic.
    #[cold]
    pub fn report_loss(&self, receiver: &str, cause: Cause, messages: u64) {
        if messages > 0 {
            let event = Event::Dropped { topic: None, cause: cause.label, reason: cause.reason };
            self.diagnostics().record_events(receiver, unix_ms(), messages, event);
            self.count_loss(receiver, cause, messages);
        }
    }

    /// Records a possible loss of an unknown number of messages. `subject` is `None` for this broker.
    #[cold]
    pub fn report_incident(&self, kind: IncidentKind, subject: Option<&str>) {
        self.diagnostics().incidents.record(kind, subject, unix_ms());
    }

    /// Passes a step of a message to the traces, tails and spans, if any is active.
    #[inline]
    pub fn trace<'a>(&self, message: &Message, step: impl FnOnce() -> Step<'a>) {
        let traces = &self.diagnostics().traces;
        if traces.is_active() {
            traces.step(message, step(), unix_us);
        }
    }

    /// Records that a client did not get a message. The caller increments `messages_dropped_total`.
    #[cold]
    pub fn record_client_drop(&self, client_id: &str, message: &Message, qos: QoS, reason: DropReason) {
        self.record_drop(client_id, self.diagnostics().messages.client_key(client_id), message, qos, reason);
        // The mailbox counts the messages of a closing connection, because it knows why the connection closes.
        if reason != DropReason::NoConnection {
            self.count_loss(client_id, reason.into(), (message.qos != QoS::AtMostOnce).into());
        }
    }

    /// Counts and records that no member of a shared subscription got a message.
    #[cold]
    pub fn report_group_drop(&self, name: &str, message: &Message, reason: DropReason) {
        self.count_drop(reason);
        self.count_loss(name, reason.into(), (message.qos != QoS::AtMostOnce).into());
        self.record_group_drop(name, message, reason);
    }

    /// As [`Self::report_group_drop`], without counting. The events are listed under the name of the group.
    #[cold]
    pub fn record_group_drop(&self, name: &str, message: &Message, reason: DropReason) {
        self.record_drop(name, self.diagnostics().messages.group_key(name), message, message.qos, reason);
    }

    fn record_drop(
        &self,
        name: &str,
        receiver: ReceiverKey,
        message: &Message,
        qos: QoS,
        reason: DropReason,
    ) {
        let (messages, time_ms) = (&self.diagnostics().messages, unix_ms());
        let (key, outcome) = (messages.key(message), Outcome::Dropped(reason));
        let delivery = Delivery { id: key.id, time_ms, qos: qos as u8, is_replay: false, outcome };
        messages.record_delivery(receiver, key.topic, &delivery);
        self.trace(message, || Step::Dropped { client: Some(name), reason: reason.label() });
        // A denial and a closed connection have their own events.
        if !matches!(reason, DropReason::NotAuthorized | DropReason::NoConnection) {
            let (topic, cause) = (Some(message.topic.as_str()), reason.label());
            self.diagnostics().record_event(
                name,
                time_ms,
                Event::Dropped { topic, cause, reason: reason.description() },
            );
        }
    }

    /// Records a publish that was not routed. `cause` is a code, and `reason` is a clause.
    #[cold]
    pub fn record_rejection(&self, publisher: &str, topic: &str, cause: &'static str, reason: &'static str) {
        let now_ms = unix_ms();
        self.diagnostics().messages.record_rejection(topic, publisher, reason, now_ms);
        let traces = &self.diagnostics().traces;
        if traces.is_active() {
            traces.event(
                ClientEvent { client: publisher, kind: "dropped", topic: Some(topic), detail: reason },
                now_ms,
            );
        }
        self.diagnostics().record_event(
            publisher,
            now_ms,
            Event::Dropped { topic: Some(topic), cause, reason },
        );
    }

    /// Counts a publish that was accepted, but not retained because of `limits.retainedBytes`.
    pub fn count_unretained(&self, message: &Message) {
        self.count_loss("", DropReason::RetainedFull.into(), (message.qos != QoS::AtMostOnce).into());
    }

    /// Records a publish that was rejected because of `limits.retainedBytes`.
    pub fn record_retained_full(&self, message: &Message) {
        let reason = DropReason::RetainedFull;
        self.record_rejection(
            &message.publisher,
            message.topic.as_str(),
            reason.label(),
            reason.description(),
        );
    }
}
