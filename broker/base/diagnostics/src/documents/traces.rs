//! The documents of `/v1/traces` and `/v1/tail`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The request to start a trace. It needs `client`, `filter` or both.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TraceRequest {
    /// Records the events of this client ID, and the messages that the client publishes or receives.
    pub client: Option<String>,
    /// Records only messages that match this topic filter.
    pub filter: Option<String>,
    /// The recording time, from 1 to 86400 seconds. Default: 300.
    pub duration_secs: Option<u32>,
    /// Records the first 4096 bytes of each payload.
    pub payloads: bool,
}

/// A running or finished trace.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Trace {
    /// Identifies the trace at every broker.
    pub id: String,
    /// The traced client ID.
    pub client: Option<String>,
    /// The traced topic filter.
    pub filter: Option<String>,
    /// Whether payloads are recorded.
    pub payloads: bool,
    /// The start of the recording, in RFC 3339 format.
    pub started_at: String,
    /// The end of the recording, in RFC 3339 format.
    pub ends_at: String,
    /// Whether the trace is still recording.
    pub running: bool,
}

/// A new trace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StartedTrace {
    #[serde(flatten)]
    pub trace: Trace,
    /// The brokers that are not recording yet.
    pub missing: Vec<MissingBroker>,
}

/// All traces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TraceList {
    /// The traces, oldest first.
    pub traces: Vec<Trace>,
    /// The number of open live tails.
    pub tails: usize,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
}

/// A page of the entries of a trace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TracePage {
    /// The trace.
    pub trace: Trace,
    /// The entries, oldest first.
    pub entries: Vec<TraceEntry>,
    /// The number of entries since the previous page that were discarded because a buffer was full.
    pub skipped: u64,
    /// The cursor for later entries, including entries that are not recorded yet.
    pub next: String,
    /// Whether more entries are available now.
    pub more: bool,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
}

/// A client event, or one step of a message.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TraceEntry {
    /// The time on the broker's clock, in RFC 3339 format.
    pub time: String,
    /// The member ID of the broker.
    pub broker: String,
    /// `published`, `denied`, `stored`, `sent`, `acknowledged`, `dropped`, or the kind of a client event.
    pub kind: String,
    /// The client ID of the subscriber for a step of a delivery. Otherwise the publisher, or the client of the event.
    pub client: String,
    /// The topic of the message or event.
    pub topic: Option<String>,
    /// The reason, the packet identifier or the position in the message log, as text.
    pub detail: Option<String>,
    /// The message, if the entry is a step of one.
    pub message: Option<TracedMessage>,
}

/// A message in a trace or a live tail.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TracedMessage {
    /// A hash that is the same in all steps of the message, on all brokers.
    pub id: String,
    /// The client ID of the publisher.
    pub publisher: String,
    /// The QoS of the publish.
    pub qos: u8,
    /// The retain flag of the publish.
    pub retain: bool,
    /// The size of the whole payload.
    pub payload_bytes: usize,
    /// The payload, if it was requested and is UTF-8.
    pub payload_text: Option<String>,
    /// The payload in Base64, if it was requested and is not UTF-8.
    pub payload_base64: Option<String>,
    /// Whether the included payload is only the start of the whole payload.
    pub truncated: bool,
}

/// A message in a live tail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct TailMessage {
    /// The time of the publish, in RFC 3339 format.
    pub time: String,
    /// The member ID of the publisher's broker.
    pub broker: String,
    /// The topic name.
    pub topic: String,
    #[serde(flatten)]
    pub message: TracedMessage,
}

/// One line of a live tail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum TailLine {
    /// The first line. Each later publish is reported or counted as skipped.
    Started {
        /// The topic filter.
        filter: String,
        /// The brokers that are not recording yet.
        missing: Vec<MissingBroker>,
    },
    /// A published message.
    Message(TailMessage),
    /// Messages were discarded because the reader was too slow.
    Skipped {
        /// The number of messages, without those of earlier lines.
        count: u64,
    },
    /// Sent every 2 seconds.
    Heartbeat {
        /// The brokers that do not respond.
        missing: Vec<MissingBroker>,
    },
    /// The last line, if the broker closes the stream.
    Ended {
        /// The cause.
        reason: String,
    },
}
