//! The definition of a bridge. The config file and `spec.bridges` share all types except the connection settings.

mod check;

pub use check::is_reserved_header;

use crate::config::{Compression, Kafka, KafkaSasl, KafkaTls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of bridges.
pub const BRIDGES_MAX: usize = 32;
/// The maximum number of routes of one bridge.
pub const ROUTES_MAX: usize = 64;
/// The maximum number of Kafka topics of one bridge. Each topic has its own producer.
pub const TOPICS_MAX: usize = 64;

/// A bridge writes MQTT messages to Kafka topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Bridge {
    /// The name of the bridge: 1 to 56 characters from `a-z`, `0-9` and `-`.
    pub name: String,
    /// The target Kafka cluster.
    pub kafka: BridgeKafka,
    /// Creates missing Kafka topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub create_topics: Option<CreateTopics>,
    /// The routes from MQTT to Kafka. The first route that matches a message applies.
    pub out: Vec<OutRoute>,
    /// Tests of the routes. A config with a failing test is rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expect: Vec<Expectation>,
}

/// The connection to the target. Without `bootstrapServers`, each key defaults to its value in the section `kafka`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct BridgeKafka {
    /// `host:port,host:port`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap_servers: Option<String>,
    /// As `kafka.tls`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<KafkaTls>,
    /// As `kafka.sasl`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sasl: Option<KafkaSasl>,
    /// As `kafka.compression`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,
    /// As `kafka.client`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub client: BTreeMap<String, String>,
}

/// The settings with which brokers create missing Kafka topics. Brokers never alter or delete a topic of a bridge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct CreateTopics {
    /// The number of partitions of a new topic.
    pub partitions: u16,
    /// The number of replicas of a new topic. The default is `default.replication.factor` of the Kafka cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<u8>,
}

/// A route from an MQTT topic filter to a Kafka topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct OutRoute {
    /// The MQTT topic filter of the messages.
    pub filter: String,
    /// The template of the Kafka topic. A template with placeholders requires `allowed`.
    pub topic: String,
    /// The Kafka topics that the template may produce. Any other result makes the message a dead letter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allowed: Vec<String>,
    /// The template of the record key, or `none` for records without a key. The default is `${clientid}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Additional record headers. Each value is a template.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Writes a null value when a client clears a retained message. The default is false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tombstones: bool,
}

/// A test of the routes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Expectation {
    /// The MQTT message.
    pub out: SampleMessage,
    /// The expected result.
    pub gives: ExpectedResult,
}

/// An MQTT message for a test. Its QoS is 1.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct SampleMessage {
    /// The MQTT topic.
    pub topic: String,
    /// The client ID of the publisher. The default is `client`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The authenticated username. The default is an anonymous client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The payload. The default is empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub payload: String,
    /// The user properties.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
}

/// The expected result of a test. Set exactly one of `topic`, `deadLetter` and `noRoute`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields)]
pub struct ExpectedResult {
    /// The Kafka topic of the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The key of the record. By default, the key is not compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Headers that the record must have. Other headers are not compared.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The message must become a dead letter.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dead_letter: bool,
    /// No route must match the message.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_route: bool,
}

impl Bridge {
    /// The connection settings of the target. `None` if the target is the cluster's own Kafka and there is none.
    #[must_use]
    pub fn connection(&self, own: Option<&Kafka>) -> Option<Kafka> {
        let BridgeKafka { bootstrap_servers, tls, sasl, compression, client } = self.kafka.clone();
        // The cluster's own credentials must never be sent to another Kafka cluster.
        let mut base = bootstrap_servers.map(Kafka::at).or_else(|| own.cloned())?;
        base.client.extend(client);
        Some(Kafka {
            tls: tls.or(base.tls),
            sasl: sasl.or(base.sasl),
            compression: compression.unwrap_or(base.compression),
            ..base
        })
    }

    /// All Kafka topics that the bridge can write, sorted and without duplicates.
    #[must_use]
    pub fn topics(&self) -> Vec<String> {
        let mut topics: Vec<_> = self.out.iter().flat_map(OutRoute::topics).cloned().collect();
        topics.sort();
        topics.dedup();
        topics
    }
}

impl OutRoute {
    /// The Kafka topics that the route can write.
    #[must_use]
    pub fn topics(&self) -> &[String] {
        if self.allowed.is_empty() { std::slice::from_ref(&self.topic) } else { &self.allowed }
    }
}
