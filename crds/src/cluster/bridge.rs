//! `spec.bridges`: the keys of the config file, with Secrets in place of files.

use super::kafka::access::{ClientSetting, Compression, KafkaSasl, KafkaTls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidemill_contract::bridges::{CreateTopics, Expectation, OutRoute, ROUTES_MAX};

/// A bridge writes MQTT messages to Kafka topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Bridge {
    /// Unique name of the bridge: at most 56 characters from a-z, 0-9 and '-'. Required.
    #[schemars(length(min = 1, max = 56), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The target Kafka cluster. Without `bootstrapServers`, each field defaults to its value in `spec.kafka`, so `{}`
    /// selects the cluster's own Kafka. Required.
    pub kafka: BridgeKafka,
    /// Makes the brokers create missing Kafka topics. They never alter or delete a topic of a bridge. Default: the
    /// topics must exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub create_topics: Option<CreateTopics>,
    /// Routes from MQTT to Kafka, 1 to 64. The first route that matches a message applies. Required.
    #[schemars(length(min = 1, max = ROUTES_MAX))]
    pub out: Vec<OutRoute>,
    /// Tests of the routes, at most 256. If a test fails, the previous bridges stay in use. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub expect: Vec<Expectation>,
}

/// The connection of a bridge to its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeKafka {
    /// Bootstrap servers of the target, as `host:port,host:port`. If it is set, the bridge inherits nothing from
    /// `spec.kafka`. Required with `embedded`. Default: the cluster's own Kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 3, max = 2048), regex(pattern = "^[^,\\s]+:[0-9]+(,[^,\\s]+:[0-9]+)*$"))]
    pub bootstrap_servers: Option<String>,
    /// Enables TLS for connections to the target. `{}` trusts public CAs. Default: inherited, or plaintext.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<KafkaTls>,
    /// SASL authentication of the brokers to the target. Default: inherited, or none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sasl: Option<KafkaSasl>,
    /// Compression of the records that the bridge produces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,
    /// Additional librdkafka properties, at most 64. Properties that would weaken delivery guarantees are rejected.
    /// Default: inherited, or none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub client: BTreeMap<String, ClientSetting>,
}
