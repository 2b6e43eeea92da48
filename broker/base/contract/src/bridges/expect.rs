//! The test cases of the routes of a bridge.

use super::bound_headers;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A test of the routes. Set exactly one of `out` and `in`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Expectation {
    /// A message that a client publishes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out: Option<SampleMessage>,
    /// A Kafka record, or a message from the remote MQTT broker.
    #[serde(rename = "in", default, skip_serializing_if = "Option::is_none")]
    pub inbound: Option<SampleRecord>,
    /// The expected result.
    pub gives: ExpectedResult,
}

/// An MQTT message for a test. Its QoS is 1.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct SampleMessage {
    /// The MQTT topic.
    #[schemars(length(min = 1, max = 1024))]
    pub topic: String,
    /// The client ID of the publisher. The default is `client`.
    #[schemars(length(min = 0, max = 1024))]
    pub client_id: Option<String>,
    /// The authenticated username. The default is an anonymous client.
    #[schemars(length(min = 0, max = 1024))]
    pub username: Option<String>,
    /// The payload. The default is empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 0, max = 65_536))]
    pub payload: String,
    /// The user properties.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(transform = bound_headers)]
    pub properties: BTreeMap<String, String>,
    /// The value of `receivedAt`, in RFC 3339. The default is `1970-01-01T00:00:00Z`.
    #[schemars(length(min = 1, max = 64))]
    pub received_at: Option<String>,
    /// The IP address of the publisher. The default is `127.0.0.1`.
    #[schemars(length(min = 1, max = 64))]
    pub client_address: Option<String>,
}

/// The expected result of a test. Set `topic` or `values`, or one of `deadLetter` and `noRoute`.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields)]
pub struct ExpectedResult {
    /// The Kafka topic, the MQTT topic or the URL of the first result.
    #[schemars(length(min = 1, max = 1024))]
    pub topic: Option<String>,
    /// The key of the record. By default, the key is not compared.
    #[schemars(length(min = 0, max = 1024))]
    pub key: Option<String>,
    /// Headers or user properties that the result must have. Others are not compared.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(transform = bound_headers)]
    pub headers: BTreeMap<String, String>,
    /// The payloads of all results, before `encode`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 0, max = 65_536)))]
    pub values: Vec<String>,
    /// The message must become a dead letter.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dead_letter: bool,
    /// No route matches the message, or `when` or `each` drops it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_route: bool,
}

/// An inbound record or message for a test.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct SampleRecord {
    /// The Kafka topic, or the topic on the remote MQTT broker.
    #[schemars(length(min = 1, max = 1024))]
    pub topic: String,
    /// The key of a Kafka record. The default is no key.
    #[schemars(length(min = 0, max = 1024))]
    pub key: Option<String>,
    /// The value or the payload. The default is empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 0, max = 65_536))]
    pub payload: String,
    /// The headers or the user properties.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(transform = bound_headers)]
    pub headers: BTreeMap<String, String>,
    /// The value of `receivedAt`, in RFC 3339. The default is `1970-01-01T00:00:00Z`.
    #[schemars(length(min = 1, max = 64))]
    pub received_at: Option<String>,
}
