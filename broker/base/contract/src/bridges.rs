//! The definition of a bridge. The config file and `spec.bridges` share all types except the connection settings.

mod buffer;
mod check;
mod expect;
mod http;
mod mqtt;
mod steps;

pub use buffer::{Buffer, ExactlyOnce, WhenFull, buffer_name};
pub use check::{is_broker_topic, is_reserved_header};
pub use expect::{Expectation, ExpectedResult, SampleMessage, SampleRecord};
pub use http::{BridgeHttp, HttpBatch, HttpEndpoint, HttpTls};
pub use mqtt::{BridgeBit, BridgeMqtt, MqttAddress, MqttTls, MqttVersion, OnDenied};
pub use steps::{Decoding, PayloadSchema, RouteSteps, SchemaFormat};

use crate::config::{Compression, Kafka, KafkaProducer, KafkaSasl, KafkaTls};
use crate::span::ConfigDuration;
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use std::collections::BTreeMap;

/// The start of [`Bridge::client_id`].
pub const CLIENT_ID_PREFIX: &str = "$bridge/";
/// The maximum number of bridges.
pub const BRIDGES_MAX: usize = 32;
/// The maximum number of routes of one bridge.
pub const ROUTES_MAX: usize = 64;
/// The maximum number of Kafka topics of one bridge. Each topic has its own producer.
pub const TOPICS_MAX: usize = 64;
/// The property in `kafka.client` that limits the records and the batches of a bridge.
pub const RECORD_LIMIT_PROPERTY: &str = "message.max.bytes";
/// The durations that the CRD accepts. The number of digits is limited, so that the operator can parse each match.
pub const SPAN_PATTERN: &str = "^([0-9]{1,4}d)?([0-9]{1,5}h)?([0-9]{1,7}m)?([0-9]{1,8}s)?([0-9]{1,9}ms)?$";

/// A bridge exchanges messages with a Kafka cluster or another MQTT broker, or sends them to an HTTP service.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Bridge {
    /// The name of the bridge: 1 to 56 characters from `a-z`, `0-9` and `-`.
    pub name: String,
    /// The isolated tenant whose topics the routes use.
    pub tenant: Option<String>,
    /// The target Kafka cluster.
    #[serde(default, deserialize_with = "not_null")]
    pub kafka: Option<BridgeKafka>,
    /// The remote MQTT broker. Set exactly one of `kafka`, `mqtt` and `http`.
    pub mqtt: Option<BridgeMqtt>,
    /// The HTTP service that receives the messages.
    pub http: Option<BridgeHttp>,
    /// The Schema Registry of a Kafka bridge.
    pub schema_registry: Option<HttpEndpoint>,
    /// Stores outbound messages until the target has acknowledged them. Only a Kafka bridge can be without it.
    #[serde(default, deserialize_with = "not_null")]
    pub buffer: Option<Buffer>,
    /// Writes buffered messages to Kafka in transactions.
    #[serde(default, deserialize_with = "not_null")]
    pub exactly_once: Option<ExactlyOnce>,
    /// Creates missing Kafka topics.
    pub create_topics: Option<CreateTopics>,
    /// The size of the kept dead letters, and of the messages that wait outside the buffer. The default is 8 MiB.
    #[serde(default, deserialize_with = "units::bytes")]
    pub kept_bytes: Option<u32>,
    /// The action for a dead letter that cannot be kept. The default is `discard`.
    pub when_kept_full: Option<WhenKeptFull>,
    /// The routes to the target. The first route that matches a message applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub out: Vec<OutRoute>,
    /// The routes from the target.
    #[serde(rename = "in", default, skip_serializing_if = "Vec::is_empty")]
    pub inbound: Vec<InRoute>,
    /// Tests of the routes. A config with a failing test is rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expect: Vec<Expectation>,
}

/// Action for a dead letter above `keptBytes`: `discard` it, or `wait` for room. Default: `discard`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum WhenKeptFull {
    /// The bridge continues, unless the route has never worked.
    #[default]
    Discard,
    /// The message stays at its source.
    Wait,
}

/// The connection to the target. Without `bootstrapServers`, each key defaults to its value in the section `kafka`.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct BridgeKafka {
    /// `host:port,host:port`.
    pub bootstrap_servers: Option<String>,
    /// As `kafka.tls`.
    #[serde(deserialize_with = "not_null")]
    pub tls: Option<KafkaTls>,
    /// As `kafka.sasl`.
    pub sasl: Option<KafkaSasl>,
    /// As `kafka.rack`.
    pub rack: Option<String>,
    /// As `kafka.compression`.
    pub compression: Option<Compression>,
    /// As `kafka.producer`.
    pub producer: Option<KafkaProducer>,
    /// As `kafka.produceIntervalMs`.
    #[serde(deserialize_with = "units::ms")]
    pub produce_interval_ms: Option<u32>,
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
    #[schemars(range(min = 1))]
    pub partitions: u16,
    /// The number of replicas of a new topic. The default is `default.replication.factor` of the Kafka cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub replication_factor: Option<u8>,
}

/// A route from an MQTT topic filter to a topic of the target.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct OutRoute {
    /// The MQTT topic filter of the messages.
    #[schemars(length(min = 1, max = 256))]
    pub filter: String,
    /// The template of the topic. A Kafka topic with placeholders requires `allowed`. An HTTP bridge has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 1, max = 1024))]
    pub topic: String,
    /// The Kafka topics that the template may produce, or MQTT topic filters for an MQTT bridge. Any other
    /// result makes the message a dead letter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    pub allowed: Vec<String>,
    /// The template of the record key, or `none` for records without a key. The default is `${clientid}`.
    #[schemars(length(min = 1, max = 1024))]
    pub key: Option<String>,
    /// Additional record headers or HTTP headers. Each value is a template.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(transform = bound_headers)]
    pub headers: BTreeMap<String, String>,
    /// Writes a null value when a client clears a retained message. The default is false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tombstones: bool,
    /// The maximum QoS on an MQTT bridge: 0 or 1. The default is 1.
    #[schemars(range(min = 0, max = 1))]
    pub qos: Option<u8>,
    /// Messages are buffered but not sent. It requires a buffer. The default is false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// New messages are discarded. Buffered messages are still sent. The default is false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Converts the payload to JSON. `{}` uses the schema ID in the payload.
    #[serde(default, deserialize_with = "not_null")]
    pub decode: Option<Decoding>,
    /// A CEL condition. If it is false, the route does not apply.
    #[schemars(length(min = 1, max = 8192))]
    pub when: Option<String>,
    /// A CEL list. Each item gives one result.
    #[schemars(length(min = 1, max = 8192))]
    pub each: Option<String>,
    /// A CEL expression for the new payload.
    #[schemars(length(min = 1, max = 8192))]
    pub value: Option<String>,
    /// Converts the result to Avro or Protobuf, or checks it with a JSON Schema.
    #[serde(default, deserialize_with = "not_null")]
    pub encode: Option<PayloadSchema>,
}

/// A route from the target to an MQTT topic.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct InRoute {
    /// The Kafka topic to read. A Kafka bridge requires it.
    #[schemars(length(min = 1, max = 249))]
    pub from: Option<String>,
    /// The topic filter on the remote broker. An MQTT bridge requires it.
    #[schemars(length(min = 1, max = 256))]
    pub filter: Option<String>,
    /// The template of the MQTT topic. A placeholder in the first level requires `allowed`.
    #[schemars(length(min = 1, max = 1024))]
    pub topic: String,
    /// Topic filters for the result of the template. With them, a value may span several levels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    pub allowed: Vec<String>,
    /// The QoS of Kafka records, or the maximum QoS on an MQTT bridge: 0 or 1. The default is 1.
    #[schemars(range(min = 0, max = 1))]
    pub qos: Option<u8>,
    /// Publishes Kafka records as retained messages. The default is false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retain: bool,
    /// The first record of a new route whose consumer group has no offsets. The default is `latest`.
    pub start: Option<StartOffset>,
    /// The message expiry interval, counted from the timestamp of the Kafka record. The default is no expiry.
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN_PATTERN))]
    pub expiry: Option<ConfigDuration>,
    /// The Kafka consumer group that shows the lag. The default is `<prefix>.bridge.<name>`.
    #[schemars(length(min = 1, max = 249))]
    pub group: Option<String>,
    /// The maximum number of Kafka records per second, for all brokers together. The default is no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub rate: Option<u32>,
    /// Stops reading. The default is false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Converts the payload to JSON. `{}` uses the schema ID in the payload.
    #[serde(default, deserialize_with = "not_null")]
    pub decode: Option<Decoding>,
    /// A CEL condition. If it is false, the route does not apply.
    #[schemars(length(min = 1, max = 8192))]
    pub when: Option<String>,
    /// A CEL list. Each item gives one result.
    #[schemars(length(min = 1, max = 8192))]
    pub each: Option<String>,
    /// A CEL expression for the new payload.
    #[schemars(length(min = 1, max = 8192))]
    pub value: Option<String>,
    /// Converts the result to Avro or Protobuf, or checks it with a JSON Schema.
    #[serde(default, deserialize_with = "not_null")]
    pub encode: Option<PayloadSchema>,
}

/// The position at which a new route starts to read a Kafka topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum StartOffset {
    /// The oldest record.
    Earliest,
    /// The next record that is written.
    #[default]
    Latest,
}

/// Rejects a section without a value. Serde would treat it as absent, which disables the feature.
pub(crate) fn not_null<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    let reason = "the key has no value; write {} to use the defaults, or remove the key";
    Option::deserialize(deserializer)?.map(Some).ok_or_else(|| de::Error::custom(reason))
}

/// Declares the limits of a map of headers or user properties in the CRD.
pub fn bound_headers(schema: &mut schemars::Schema) {
    let value = serde_json::json!({"type": "string", "minLength": 0, "maxLength": 1024});
    schema.insert("additionalProperties".to_owned(), value);
    schema.insert("maxProperties".to_owned(), 32.into());
}

impl Bridge {
    /// The default of `keptBytes`.
    pub const KEPT_BYTES: u32 = 8 << 20;

    /// The publisher of inbound messages. No client may connect with this ID.
    #[must_use]
    pub fn client_id(&self) -> String {
        format!("{CLIENT_ID_PREFIX}{}", self.name)
    }

    /// The connection settings of the target. `None` for an MQTT bridge, and if the cluster's own Kafka is missing.
    #[must_use]
    pub fn connection(&self, own: Option<&Kafka>) -> Option<Kafka> {
        let BridgeKafka {
            bootstrap_servers,
            tls,
            sasl,
            rack,
            compression,
            producer,
            produce_interval_ms,
            client,
        } = self.kafka.clone()?;
        // The cluster's own credentials must never be sent to another Kafka cluster.
        let mut base = bootstrap_servers.map(Kafka::at).or_else(|| own.cloned())?;
        base.client.extend(client);
        let producer = producer.unwrap_or(base.producer);
        let inherited_interval_ms = base.produce_interval_ms.filter(|_| producer == KafkaProducer::Native);
        Some(Kafka {
            tls: tls.or(base.tls),
            sasl: sasl.or(base.sasl),
            rack: rack.or(base.rack),
            compression: compression.unwrap_or(base.compression),
            producer,
            produce_interval_ms: produce_interval_ms.or(inherited_interval_ms),
            ..base
        })
    }

    /// All Kafka topics that the bridge can write, sorted and without duplicates.
    #[must_use]
    pub fn topics(&self) -> Vec<String> {
        let routes = self.out.iter().filter(|_| self.kafka.is_some());
        let mut topics: Vec<_> = routes.flat_map(OutRoute::topics).cloned().collect();
        topics.sort();
        topics.dedup();
        topics
    }
}

impl OutRoute {
    /// Whether both routes accept the same messages, and give the same values.
    #[must_use]
    pub fn has_values_of(&self, other: &Self) -> bool {
        let values = |route| RouteSteps { encode: None, ..RouteSteps::from(route) };
        self.filter == other.filter && values(self) == values(other)
    }

    /// The Kafka topics that the route can write.
    #[must_use]
    pub fn topics(&self) -> &[String] {
        if self.allowed.is_empty() { std::slice::from_ref(&self.topic) } else { &self.allowed }
    }
}
