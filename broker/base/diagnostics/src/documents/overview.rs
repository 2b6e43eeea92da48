//! The documents of `/v1/overview`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::admin::bridges::BridgeStatus;

/// The status and the statistics of all brokers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// The name of the cluster.
    pub cluster: String,
    /// The member ID of the broker that received the request.
    pub broker: String,
    /// The number of partition groups. A group that no broker lists has no reachable owner.
    pub partition_groups: u16,
    /// The brokers that responded, sorted by member ID.
    pub brokers: Vec<BrokerOverview>,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
    /// The acknowledged messages that were dropped in the last 15 minutes. Unexpected causes are first.
    #[serde(default)]
    pub drops: Vec<RecentDrop>,
    /// The incidents of the last 15 minutes, newest first.
    #[serde(default)]
    pub incidents: Vec<Incident>,
}

/// An event that can have lost an unknown number of messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Incident {
    /// For example `brokerLost`. Later releases can add kinds.
    pub kind: String,
    /// The name of the broker, store, stream or bridge.
    pub subject: String,
    /// The event and its effect. The wording can change between releases.
    pub reason: String,
    /// The time of the latest detection (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub last_time: String,
}

/// The acknowledged messages that were recently dropped for one cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecentDrop {
    /// The label `reason` of `tidemill_acknowledged_messages_dropped_total`. Later releases can add causes.
    pub cause: String,
    /// The cause in words. The wording can change between releases.
    pub reason: String,
    /// Whether the cause is part of normal operation, such as a Message Expiry Interval.
    pub expected: bool,
    /// The number of messages. A message counts once for each receiver.
    pub count: u64,
    /// The time of the latest drop (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub last_time: String,
    /// At most five of the affected client IDs, shared subscriptions, `$bridge/NAME` and `$stream/NAME`.
    pub receivers: Vec<String>,
    /// The member IDs of the brokers that dropped the messages.
    pub brokers: Vec<String>,
}

/// The status and the statistics of one broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerOverview {
    /// The document of `/v1/status`.
    pub status: BrokerStatus,
    /// The time since the broker started. Divide by the difference of two values to compute a rate.
    pub uptime_ms: u64,
    /// The totals since the broker started.
    pub counters: Counters,
    /// The current values.
    pub gauges: Gauges,
    /// The time from a PUBLISH to its acknowledgment.
    pub acknowledgement_latency: Histogram,
    /// The time from a PUBLISH until it is sent to a subscriber, for a sample of the messages.
    pub delivery_latency: Histogram,
    /// The status of each bridge on this broker.
    pub bridges: Vec<BridgeStatus>,
}

/// Totals that restart at 0 when `status.incarnation` changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Counters {
    /// Accepted connections.
    pub connections_opened: u64,
    /// PUBLISH packets from clients.
    pub messages_received: u64,
    /// PUBLISH packets to clients.
    pub messages_sent: u64,
    /// Messages that connections and queues dropped.
    pub messages_dropped: u64,
    /// Bytes read from clients.
    pub bytes_received: u64,
    /// Bytes written to clients.
    pub bytes_sent: u64,
    /// The CPU time of the process.
    pub cpu_ms: u64,
}

/// Current values of one broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Gauges {
    /// The subscriptions of the connected clients.
    pub subscriptions: u64,
    /// The persistent sessions that the broker owns.
    pub sessions: u64,
    /// The messages that wait in the durable queues that the broker owns.
    pub backlog: u64,
    /// The retained messages. Each broker has all of them.
    pub retained: u64,
    /// The resident memory of the process.
    pub memory_bytes: u64,
}

/// Durations since the broker started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Histogram {
    /// The upper bounds of the buckets in microseconds, in ascending order.
    pub bounds_micros: Vec<u64>,
    /// For each bound, the number of durations that did not exceed it.
    pub cumulative_counts: Vec<u64>,
    /// The number of all durations.
    pub count: u64,
}

/// The statistics of the last hour. A broker keeps its samples in memory.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct History {
    /// The Unix time of the broker that received the request.
    pub time_ms: u64,
    /// For each broker, one sample per 30 s, oldest first.
    pub brokers: Vec<Vec<Sample>>,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
}

/// The statistics of one broker at one time. The fields are those of the overview.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Sample {
    /// The Unix time, rounded down to a multiple of 30 s.
    pub time_ms: u64,
    pub uptime_ms: u64,
    pub connections: u64,
    pub sessions: u64,
    pub backlog: u64,
    pub counters: Counters,
    pub acknowledgement_latency: Histogram,
    pub delivery_latency: Histogram,
}
