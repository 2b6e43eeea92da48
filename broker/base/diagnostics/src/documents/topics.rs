//! The documents of `/v1/topics`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A page of one level of the topic tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicPage {
    /// The nodes, sorted by name.
    pub topics: Vec<TopicNode>,
    /// The cursor of the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The brokers whose recent publishes are not included.
    pub missing: Vec<MissingBroker>,
}

/// A topic, or a prefix of topics.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicNode {
    /// The last level. It can be empty.
    pub name: String,
    /// All levels. To list the children, append `/` and use the result as `prefix`.
    pub topic: String,
    /// Whether there are topics below this node.
    pub has_children: bool,
    /// The time of the latest recorded publish to this topic or to a topic below it.
    pub last_publish_time: Option<String>,
    /// The retained message of this topic.
    pub retained: Option<RetainedPreview>,
}

/// The start of a retained message. `/v1/retained/{topic}` has the whole message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetainedPreview {
    /// The size of the whole payload.
    pub payload_bytes: u64,
    /// At most the first 128 bytes of the payload. Absent if they are not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// The result of deleting one batch of retained messages.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetainedDeletion {
    /// The number of deleted messages.
    pub deleted: u64,
    /// The value of the parameter `after` for the next batch. Absent after the last batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}
