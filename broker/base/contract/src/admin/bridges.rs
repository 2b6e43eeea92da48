//! The documents of `/v1/bridges`. They describe one broker.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The bridges of this broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BridgeList {
    /// The bridges, sorted by name.
    pub bridges: Vec<BridgeStatus>,
}

/// The status of a bridge on this broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeStatus {
    /// The name of the bridge.
    pub name: String,
    /// The worst state of its topics and tasks.
    pub state: BridgeState,
    /// The number of messages that wait to be bridged, in both directions.
    pub backlog: u64,
    /// The age of the oldest of these messages in milliseconds, or 0.
    pub backlog_age_ms: u64,
    /// The messages that the target has acknowledged since the broker started.
    #[serde(default)]
    pub sent: u64,
    /// The inbound messages that were published since the broker started.
    #[serde(default)]
    pub received: u64,
    /// The most recent error. It remains after the bridge has recovered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<BridgeError>,
    /// The Kafka topics that the bridge writes, sorted by name.
    pub topics: Vec<BridgeTopic>,
    /// The parts of the bridge that this broker runs for the cluster, sorted by name.
    pub tasks: Vec<BridgeTask>,
    /// The last 10 dead letters, oldest first.
    pub dead_letters: Vec<BridgeDeadLetter>,
    /// The oldest message of each task or topic that makes no progress. Empty unless the state is `failing`.
    #[serde(default)]
    pub blocking: Vec<BlockingMessage>,
}

/// A message that a bridge retries, and for which later messages wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BlockingMessage {
    /// It identifies this message among all messages of the bridge.
    pub id: String,
    /// `buffer/N` for a partition of the buffer, `out/TOPIC` for a Kafka topic of a direct bridge, or `in`.
    pub queue: String,
    /// The time at which the message was published (RFC 3339).
    pub time: String,
    /// The MQTT topic of the message, or the Kafka topic of a record.
    pub topic: String,
    /// The client ID of the publisher.
    pub client_id: String,
    /// The size of the payload.
    pub payload_bytes: u64,
}

/// The state of a bridge or of one of its topics or tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
pub enum BridgeState {
    /// Other brokers run all tasks of the bridge.
    Standby,
    /// The inbound route is paused, or all outbound routes are held.
    Paused,
    /// Messages are bridged.
    Running,
    /// The target has not responded yet.
    Connecting,
    /// Messages cannot be bridged. The bridge retries.
    Failing,
}

/// An error of a bridge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BridgeError {
    /// The time at which the error was last observed (RFC 3339).
    pub time: String,
    /// The cause.
    pub reason: String,
}

/// A Kafka topic of a bridge.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeTopic {
    /// The name of the Kafka topic.
    pub name: String,
    /// The state of the topic.
    pub state: BridgeState,
    /// The number of partitions in use. Absent until the topic is found.
    pub partitions: Option<u16>,
    /// The number of messages that Kafka has not acknowledged.
    pub backlog: u64,
    /// The age of the oldest of these messages in milliseconds, or 0.
    pub backlog_age_ms: u64,
    /// The cause of the state `failing`.
    pub error: Option<String>,
}

/// A message that could not be mapped, or that the target rejected permanently.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeDeadLetter {
    /// The time of the rejection (RFC 3339).
    pub time: String,
    /// The MQTT topic of the message.
    pub topic: String,
    /// The client ID of the publisher.
    pub client_id: String,
    /// The cause.
    pub reason: String,
}

/// A part of a bridge that the owner of a partition group runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeTask {
    /// `buffer/N` for a partition of the buffer, or `in/TOPIC` for this broker's partitions of a Kafka topic.
    /// `buffer/0` of an MQTT bridge also describes its connection.
    pub name: String,
    /// The state of the task.
    pub state: BridgeState,
    /// The number of unsent messages in the buffer, or the consumer lag.
    pub backlog: u64,
    /// The age of the oldest of these messages in milliseconds, or 0.
    pub backlog_age_ms: u64,
    /// The cause of the state `failing`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A message that a bridge has stored because it could not send it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeptMessage {
    /// It starts with `dead/` for a dead letter, and with `waiting/` for a message that the bridge will still send.
    pub id: String,
    /// The time at which the message was published (RFC 3339).
    pub time: String,
    /// The MQTT topic of the message, or the Kafka topic of a record.
    pub topic: String,
    /// The client ID of the publisher.
    pub client_id: String,
    /// The size of the payload.
    pub payload_bytes: u64,
    /// The cause.
    pub reason: String,
}

/// A page of the kept messages of a bridge, for the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptMessagePage {
    /// The messages, sorted by ID.
    pub messages: Vec<KeptMessage>,
    /// The cursor of the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The result of resending or deleting kept messages.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct KeptMessageChange {
    /// The number of messages that were resent or deleted.
    pub changed: u64,
    /// The number of selected dead letters that still cannot be sent. They remain stored.
    pub skipped: u64,
    /// Why the first of them cannot be sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
