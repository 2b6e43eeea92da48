//! Documents of the admin API. Their doc comments become the descriptions in the OpenAPI document.

pub mod backups;
pub mod bridges;
pub mod groups;
pub mod partitions;
pub mod sessions;
pub mod store;
pub mod trouble;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trouble::HealthIssue;

/// An error response with the content type `application/problem+json` (RFC 9457).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// The kind of error. All errors of one kind have the same title.
    pub title: String,
    /// The HTTP status code.
    pub status: u16,
    /// The cause of this error.
    pub detail: String,
}

/// The status of one broker.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerStatus {
    /// The version of the broker.
    pub version: String,
    /// The member ID of the broker. On Kubernetes, it is the name of the pod.
    pub member: String,
    /// An ID of 16 hexadecimal digits that changes each time the broker starts.
    pub incarnation: String,
    /// The membership epoch. It is 0 until the broker has joined.
    pub epoch: u64,
    /// Whether `/readyz` responds with 200.
    pub ready: bool,
    /// The conditions that prevent readiness. Empty if the broker is ready.
    pub waiting_for: Vec<String>,
    /// The partition groups that this broker owns.
    pub partition_groups: Vec<OwnedGroup>,
    /// All cluster members that are known to this broker.
    pub members: Vec<MemberStatus>,
    /// The number of connected clients.
    pub connections: u64,
    /// The current health issues. Empty if the broker is healthy.
    #[serde(default)]
    pub troubles: Vec<HealthIssue>,
    /// The storage format of this broker. Absent if the broker supports only format 1.
    pub storage_format: Option<StorageFormatStatus>,
    /// The status of Valkey, PostgreSQL or HBase. Absent with the embedded log, and with Kafka until it loses data.
    pub store: Option<store::StoreStatus>,
    /// The Kafka producers of the store and of the bridges. Absent if the broker does not write to Kafka.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kafka_producers: Vec<KafkaProducerStatus>,
}

/// The client with which the store or a bridge writes messages to Kafka.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KafkaProducerStatus {
    /// The name of the bridge. Absent for the store.
    pub bridge: Option<String>,
    /// The producer in use.
    #[schemars(extend("enum" = ["native", "librdkafka"]))]
    pub producer: String,
    /// The reason why librdkafka is used although `kafka.producer` is `native`. This is not a health issue.
    pub fallback_reason: Option<String>,
}

impl std::fmt::Display for KafkaProducerStatus {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.bridge {
            Some(bridge) => write!(formatter, "{} for the bridge {bridge}", self.producer)?,
            None => write!(formatter, "{} for the store", self.producer)?,
        }
        self.fallback_reason.iter().try_for_each(|reason| write!(formatter, " ({reason})"))
    }
}

/// The storage format of a broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageFormatStatus {
    /// The format that the broker writes.
    pub active: u16,
    /// The newest format that the broker supports.
    pub supported: u16,
    /// The reasons why `active` is below `supported`. Features that need the newer format are disabled until
    /// the broker switches to it.
    pub waiting_for: Vec<String>,
}

/// A partition group that a broker owns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OwnedGroup {
    /// The number of the partition group.
    pub group: u16,
    /// The owner epoch.
    pub epoch: u32,
    /// Whether the broker has opened the partition group and serves its queues.
    pub serving: bool,
}

/// A cluster member, as known to the broker that responds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The member ID.
    pub member: String,
    /// The membership epoch.
    pub epoch: u64,
    /// The membership state.
    #[schemars(extend("enum" = ["Joining", "Serving", "Leaving"]))]
    pub state: String,
    /// Whether a peer link to the member is up. Always true for the broker that responds.
    pub reachable: bool,
}

/// A page of retained messages, sorted by topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetainedPage {
    /// At most `limit` messages. Each request scans a limited number of topics, so a page can be short or
    /// empty.
    pub messages: Vec<RetainedSummary>,
    /// The value of the parameter `after` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A retained message without its payload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetainedSummary {
    /// The topic.
    pub topic: String,
    /// The QoS of the publish.
    #[schemars(extend("enum" = [0, 1, 2]))]
    pub qos: u8,
    /// The size of the payload in bytes.
    pub payload_bytes: u64,
    /// The time at which the broker received the message (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub publish_time: String,
    /// The time at which the message expires (RFC 3339). Absent if it does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub expiry_time: Option<String>,
    /// The client ID of the publisher. For `$SYS` topics, it is the member ID of the broker.
    pub publisher: String,
}

/// A retained message with its payload and properties.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetainedMessage {
    /// The fields that the list also returns.
    #[serde(flatten)]
    pub summary: RetainedSummary,
    /// The payload in Base64 with padding.
    #[schemars(extend("contentEncoding" = "base64"))]
    pub payload_base64: String,
    /// The payload as text. Absent if it is not valid UTF-8.
    pub payload_text: Option<String>,
    /// The MQTT 5.0 properties that the publisher set. Absent if there are none.
    pub properties: Option<MessageProperties>,
}

/// The MQTT 5.0 properties of a message.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MessageProperties {
    /// The Payload Format Indicator: whether the publisher marked the payload as UTF-8.
    pub payload_is_utf8: Option<bool>,
    /// The Content Type.
    pub content_type: Option<String>,
    /// The Response Topic.
    pub response_topic: Option<String>,
    /// The Correlation Data in Base64 with padding.
    #[schemars(extend("contentEncoding" = "base64"))]
    pub correlation_data_base64: Option<String>,
    /// The user properties in their original order. A name can occur more than once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_properties: Vec<UserProperty>,
}

/// An MQTT 5.0 user property.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserProperty {
    /// The name of the property.
    pub name: String,
    /// The value of the property.
    pub value: String,
}
