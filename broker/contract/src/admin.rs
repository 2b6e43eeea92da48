//! Documents of the admin API.

pub mod groups;
pub mod partitions;
pub mod sessions;
pub mod trouble;

use serde::{Deserialize, Serialize};
use trouble::Trouble;

/// An error answer, RFC 9457 `application/problem+json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The kind of problem. The same for all problems of one kind.
    pub title: String,
    /// The HTTP status code.
    pub status: u16,
    /// What went wrong in this case.
    pub detail: String,
}

/// Answer of `GET /v1/status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerStatus {
    /// The broker's version.
    pub version: String,
    /// Member id: the pod's name in a cluster.
    pub member: String,
    /// Incarnation of this process, 16 hexadecimal digits.
    pub incarnation: String,
    /// Member epoch. 0 before the broker has joined.
    pub epoch: u64,
    /// Whether `/readyz` answers 200.
    pub ready: bool,
    /// What the broker waits for before it is ready. Empty when it is ready.
    pub waiting_for: Vec<String>,
    /// The partition groups this broker owns.
    pub partition_groups: Vec<OwnedGroup>,
    /// All members this broker knows.
    pub members: Vec<MemberStatus>,
    /// Connected clients.
    pub connections: u64,
    /// What keeps users from being served now, although the broker runs. Empty when all is well.
    #[serde(default)]
    pub troubles: Vec<Trouble>,
    /// The storage format that this broker writes. Absent in the status of a broker that supports only format 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_format: Option<StorageFormatStatus>,
}

/// The storage format of a broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StorageFormatStatus {
    /// The format that the broker writes.
    pub active: u16,
    /// The newest format that the broker supports.
    pub supported: u16,
    /// The reasons why `active` is below `supported`. Features that need the newer format are off until then.
    pub waiting_for: Vec<String>,
}

/// One partition group that a broker owns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnedGroup {
    /// Number of the group.
    pub group: u16,
    /// Owner epoch.
    pub epoch: u32,
    /// Whether the log and the state are open, so that queues are served.
    pub serving: bool,
}

/// One member, as this broker knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Member id.
    pub member: String,
    /// Member epoch.
    pub epoch: u64,
    /// `Joining`, `Serving` or `Leaving`.
    pub state: String,
    /// Whether a peer link to it is up; always true for the broker itself.
    pub reachable: bool,
}

/// Answer of `GET /v1/retained`: some retained messages, in the order of their topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetainedPage {
    /// At most `limit`. A page may have fewer messages, or none, when many topics had to be searched.
    pub messages: Vec<RetainedSummary>,
    /// The parameter `after` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// One retained message without its payload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetainedSummary {
    /// Its topic.
    pub topic: String,
    /// QoS of the publish.
    pub qos: u8,
    /// Bytes of its payload.
    pub payload_bytes: u64,
    /// When the broker received it, RFC 3339.
    pub publish_time: String,
    /// When it expires, RFC 3339; absent if it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry_time: Option<String>,
    /// Client id of its publisher.
    pub publisher: String,
}

/// Answer of `GET /v1/retained/{topic}`: one retained message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetainedMessage {
    /// The same as in the list.
    #[serde(flatten)]
    pub summary: RetainedSummary,
    /// The payload, base64 with padding.
    pub payload_base64: String,
    /// The payload as text, if it is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_text: Option<String>,
    /// MQTT 5.0 properties of the message. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub properties: Option<MessageProperties>,
}

/// MQTT 5.0 properties of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageProperties {
    /// Payload Format Indicator: whether the payload is UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload_is_utf8: Option<bool>,
    /// Content type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Response topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response_topic: Option<String>,
    /// Correlation data, base64 with padding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub correlation_data_base64: Option<String>,
    /// User properties in their order. Names may repeat.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub user_properties: Vec<UserProperty>,
}

/// One user property.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UserProperty {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}
