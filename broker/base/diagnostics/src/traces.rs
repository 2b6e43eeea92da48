//! Traces and live tails. The data path reports each step of a message here while [`Traces::is_active`] is true.
//! A step goes to every matching [`buffer`], and to [`Spans`] if the message is sampled.

pub mod buffer;
mod in_flight;
mod recordings;
mod summary;

pub use recordings::{Definition, Recordings, Replica, TAILS_MAX};
pub use summary::Summary;

use crate::spans::{Outcome, Spans};
use buffer::Entry;
use in_flight::{Delivery, InFlight};
use std::sync::{Arc, Weak};
use summary::{fingerprint, shortened};
use tidemill_contract::config::Config;
use tidemill_core::message::Message;
use tidemill_core::packet::{Ack, AckKind, PacketId, QoS};
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::topic::TopicName;

/// How long the acknowledgment of a delivery is awaited.
const ACKNOWLEDGMENT_WAIT_SECS: u64 = 60;

/// Returns microseconds on the clock of [`Message::publish_time_ms`]. It is called only if something is recorded.
pub type Clock = fn() -> u64;

/// One step of a message.
#[derive(Debug, Clone, Copy)]
pub enum Step<'a> {
    /// The publisher's broker routes the message.
    Published,
    /// An append to the message log has completed. `offset` is `None` if it failed.
    Stored {
        partition: Partition,
        offset: Option<Offset>,
        took_us: u64,
    },
    /// The PUBLISH is in the write buffer of a subscriber.
    Sent {
        client: &'a str,
        qos: QoS,
        packet_id: Option<PacketId>,
    },
    Dropped {
        client: Option<&'a str>,
        reason: &'a str,
    },
}

/// An event of a client. It must not contain credentials.
#[derive(Debug, Clone, Copy)]
pub struct ClientEvent<'a> {
    pub client: &'a str,
    pub kind: &'a str,
    pub topic: Option<&'a str>,
    pub detail: &'a str,
}

/// The traces, live tails and OpenTelemetry spans of one broker.
#[derive(Debug)]
pub struct Traces {
    pub recordings: Recordings,
    /// `None` without `tracing.otlp`.
    pub spans: Option<Arc<Spans>>,
    in_flight: InFlight,
}

impl Traces {
    #[must_use]
    pub fn new(config: &Config) -> Self {
        let spans = config.tracing.otlp.as_ref().map(|otlp| Arc::new(Spans::new(otlp.ratio(), otlp.rate())));
        Self { recordings: Recordings::new(spans.is_some()), spans, in_flight: InFlight::default() }
    }

    /// Whether steps, acknowledgments and events must be reported.
    #[inline]
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.recordings.needs_steps()
    }

    #[cold]
    pub fn step(&self, message: &Message, step: Step<'_>, clock: Clock) {
        // Only the message of the liveness probe has no time.
        if message.publish_time_ms == 0 && message.topic.is_of_broker() {
            return;
        }
        let (subscriber, key) = match step {
            Step::Sent { client, packet_id, .. } => {
                (Some(client), packet_id.map(|id| InFlight::key(client, id)))
            }
            Step::Dropped { client, .. } => (client, None),
            Step::Published | Step::Stored { .. } => (None, None),
        };
        if let Some(previous) = key.and_then(|key| self.in_flight.remove(key)) {
            previous.abandon(self, "a new connection uses the packet identifier", clock());
        }
        let is_publish = matches!(step, Step::Published);
        let client = subscriber.unwrap_or(&message.publisher);
        let buffers =
            self.recordings.matching([client, &message.publisher], Some(&message.topic), is_publish);
        if buffers.is_empty() && self.spans.is_none() {
            return;
        }
        let id = fingerprint(message);
        let context = self.spans.as_ref().and_then(|spans| spans.sample(message, id, clock));
        if buffers.is_empty() && context.is_none() {
            return;
        }
        let (now_us, summary, client) = (clock(), Arc::new(Summary::new(message, id)), shortened(client));
        let mut span = context.map(|context| context.span(step, &summary, &client, now_us));
        let (kind, detail) = step.describe();
        let topic = Some(Arc::clone(&summary.topic));
        let mut entry =
            Entry { time_us: now_us, kind: kind.into(), client, topic, detail, message: Some(summary) };
        if let Some(key) = key {
            let buffers = buffers.iter().map(Arc::downgrade).collect();
            let delivery = Delivery { sent: entry.clone(), buffers, span: span.take() };
            if let Some(rejected) = self.in_flight.insert(key, delivery) {
                entry.detail.push_str("; too many deliveries are in flight to record the acknowledgment");
                span = rejected.span;
            }
        }
        for buffer in buffers {
            buffer.push(entry.clone(), Some(&message.payload));
        }
        if let Some((spans, span)) = self.spans.as_ref().zip(span) {
            spans.push(span);
        }
    }

    /// Records the PUBACK or PUBREC of a delivery whose [`Step::Sent`] was recorded.
    #[cold]
    pub fn acknowledged(&self, client: &str, ack: &Ack, clock: Clock) {
        let packet = match ack.kind {
            AckKind::PubAck => "PUBACK",
            AckKind::PubRec => "PUBREC",
            AckKind::PubRel | AckKind::PubComp => return,
        };
        let Some(delivery) = self.in_flight.remove(InFlight::key(client, ack.packet_id)) else { return };
        let (detail, outcome) = if ack.reason.is_failure() {
            let detail = format!("{packet} with the error {}", ack.reason);
            (detail.clone(), Outcome::Failed(detail))
        } else {
            (packet.to_owned(), Outcome::Acknowledged)
        };
        delivery.finish(self, ("acknowledged", &detail), outcome, clock());
    }

    #[cold]
    pub fn event(&self, event: ClientEvent<'_>, now_ms: u64) {
        if !self.recordings.is_recording() {
            return;
        }
        let topic = event.topic.and_then(|topic| TopicName::parse(topic).ok());
        for buffer in self.recordings.matching([event.client; 2], topic.as_ref(), false) {
            let entry = Entry {
                time_us: now_ms.saturating_mul(1_000),
                kind: event.kind.to_owned().into(),
                client: shortened(event.client),
                topic: event.topic.map(shortened),
                detail: shortened(event.detail).to_string(),
                message: None,
            };
            buffer.push(entry, None);
        }
    }

    /// Applies all time limits. Call it every second.
    pub fn expire(&self, now_us: u64) {
        self.recordings.expire(now_us / 1_000);
        let sent_before_us = now_us.saturating_sub(ACKNOWLEDGMENT_WAIT_SECS * 1_000_000);
        for delivery in self.in_flight.remove_older(sent_before_us) {
            delivery.abandon(self, &format!("no acknowledgment within {ACKNOWLEDGMENT_WAIT_SECS} s"), now_us);
        }
    }
}

impl Delivery {
    fn abandon(self, traces: &Traces, reason: &str, now_us: u64) {
        self.finish(traces, ("unacknowledged", reason), Outcome::Failed(reason.to_owned()), now_us);
    }

    fn finish(self, traces: &Traces, (kind, detail): (&'static str, &str), outcome: Outcome, now_us: u64) {
        let detail = format!("{}: {detail}", self.sent.detail);
        let entry = Entry { time_us: now_us, kind: kind.into(), detail, ..self.sent };
        for buffer in self.buffers.iter().filter_map(Weak::upgrade) {
            buffer.push(entry.clone(), None);
        }
        if let Some((spans, mut span)) = traces.spans.as_ref().zip(self.span) {
            (span.end_us, span.outcome) = (now_us.max(span.start_us), outcome);
            spans.push(span);
        }
    }
}

impl Step<'_> {
    /// The kind and the detail of its entry.
    fn describe(self) -> (&'static str, String) {
        match self {
            Self::Published => ("published", String::new()),
            Self::Stored { partition, offset: Some(offset), took_us } => {
                ("stored", format!("partition {}, offset {offset}, after {took_us} µs", partition.0))
            }
            Self::Stored { partition, offset: None, .. } => {
                ("storeFailed", format!("the append to partition {} failed", partition.0))
            }
            Self::Sent { qos, packet_id: Some(id), .. } => {
                ("sent", format!("QoS {}, packet {}", qos as u8, id.get()))
            }
            Self::Sent { qos, packet_id: None, .. } => ("sent", format!("QoS {}", qos as u8)),
            Self::Dropped { reason, .. } => ("dropped", shortened(reason).to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
