//! `GET /v1/explain`: why a client did or did not receive the last message on a topic.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What happened to the last message on a topic on its way to one client.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// The client ID of the subscriber.
    pub client: String,
    /// The topic name.
    pub topic: String,
    /// Messages that were published before this time were ignored. RFC 3339.
    pub since: Option<String>,
    pub verdict: Verdict,
    pub outcome: Outcome,
    /// The verdict in words. The wording can change between releases.
    pub summary: String,
    /// What to do next.
    pub remedy: Option<String>,
    /// The message that the verdict is about.
    pub message: Option<ExplainedMessage>,
    /// All recorded losses in the period that can affect the topic and the client, oldest first.
    #[serde(default)]
    pub losses: Vec<Loss>,
    /// The steps from the publisher to the subscriber, in order.
    pub links: Vec<Link>,
    /// The evidence that was unavailable, with the cause.
    pub gaps: Vec<String>,
    /// A shell command that traces the next message. Present if evidence was unavailable.
    pub trace_command: Option<String>,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
}

/// A stable code for the result. Later releases can add codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    NothingPublished,
    PublishDenied,
    PublishRejected,
    NotConnected,
    LoginRejected,
    ConnectionQuota,
    SessionQuota,
    RateQuota,
    RetainedQuota,
    QueueQuota,
    OfflineCleanSession,
    OfflineQos0,
    TakenOver,
    SessionExpired,
    SessionReplaced,
    SessionDeleted,
    NoSubscription,
    SubscribeRejected,
    SubscribedLater,
    Unsubscribed,
    NoLocal,
    ReceiveDenied,
    Dropped,
    Expired,
    TooLarge,
    Queued,
    OtherMember,
    Unacknowledged,
    RejectedByClient,
    Sent,
    Delivered,
    EarlierLoss,
    #[serde(other)]
    Unknown,
}

/// The class of a verdict. `delivered` includes messages that were sent at QoS 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "ExplanationOutcome")]
pub enum Outcome {
    Delivered,
    Pending,
    NotDelivered,
    Unknown,
}

/// Messages that did not reach the client for one cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "ExplainedLoss")]
pub struct Loss {
    /// The step that failed.
    pub link: LinkName,
    /// The drop reason, or `rejected` for a rejected publish.
    pub cause: String,
    /// The number of messages, if it is known. It can include drops before `since`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// If false, the messages can have had other topics.
    pub topic_known: bool,
    /// The time of the latest loss. RFC 3339.
    pub last_time: String,
    /// The loss in words. The wording can change between releases.
    pub summary: String,
}

/// A message without its payload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExplainedMessage {
    /// When a broker received the message. RFC 3339.
    pub time: String,
    /// The client ID of the publisher.
    pub publisher: String,
    /// The broker that reported the message.
    pub broker: String,
    /// The QoS of the PUBLISH packet.
    pub qos: u8,
    /// The RETAIN flag of the PUBLISH packet.
    pub retain: bool,
    /// The size of the payload.
    pub bytes: u64,
}

/// One step from the publisher to the subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    pub name: LinkName,
    pub state: LinkState,
    /// The recorded facts about this step.
    pub evidence: Vec<String>,
}

/// The steps in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LinkName {
    Publish,
    Connection,
    Subscription,
    Queue,
    Authorization,
    Delivery,
}

/// Whether the message passed a step. It did not reach a step that is `skipped`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LinkState {
    Ok,
    Broken,
    Pending,
    Unknown,
    Skipped,
}
