//! The documents of `/v1/publish`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_contract::admin::MessageProperties;

/// A message to publish.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PublishRequest {
    /// The topic name.
    pub topic: String,
    /// The payload as text.
    pub payload_text: Option<String>,
    /// The payload in Base64 with padding, instead of `payloadText`. Without both, the payload is empty.
    pub payload_base64: Option<String>,
    /// The QoS: 0, 1 or 2. The default is 1.
    pub qos: Option<u8>,
    /// Whether the message is retained.
    #[serde(default)]
    pub retain: bool,
    /// The Message Expiry Interval.
    pub expiry_secs: Option<u32>,
    /// The other MQTT 5.0 properties.
    pub properties: Option<MessageProperties>,
}

/// The result of a publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Published {
    /// Whether a subscription, a stream or a bridge can match the topic.
    pub has_receivers: bool,
}
