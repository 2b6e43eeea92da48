//! `spec.bridges`: the keys of the config file, with Secrets in place of files.

use super::kafka::access::{ClientSetting, KafkaSasl, KafkaTls};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use std::collections::BTreeMap;
use tidemill_contract::bridges::{
    BridgeBit, Buffer, CreateTopics, ExactlyOnce, Expectation, HttpBatch, InRoute, MqttVersion, OnDenied,
    OutRoute, ROUTES_MAX, SPAN_PATTERN, WhenKeptFull,
};
use tidemill_contract::config::{Compression, KafkaProducer, TlsLibrary};
use tidemill_contract::span::ConfigDuration;

/// A bridge exchanges messages with a Kafka cluster or with another MQTT broker.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Bridge {
    /// Unique name of the bridge: at most 56 characters from a-z, 0-9 and '-'. Required.
    #[schemars(length(min = 1, max = 56), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Isolated tenant whose topics the routes use. Default: none.
    #[serde(default, deserialize_with = "super::tenant::null_as_blank")]
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub tenant: Option<String>,
    /// The target Kafka cluster. Without `bootstrapServers`, each field defaults to its value in `spec.kafka`, so `{}`
    /// selects the cluster's own Kafka. Set exactly one of `kafka`, `mqtt` and `http`.
    pub kafka: Option<BridgeKafka>,
    /// The remote MQTT broker. Set exactly one of `kafka`, `mqtt` and `http`.
    pub mqtt: Option<BridgeMqtt>,
    /// The HTTP service that receives the messages. Set exactly one of `kafka`, `mqtt` and `http`.
    pub http: Option<BridgeHttp>,
    /// The Schema Registry of a Kafka bridge. Default: none.
    pub schema_registry: Option<BridgeEndpoint>,
    /// Stores outbound messages until the target has acknowledged them. It cannot be removed from a bridge. A removed
    /// or renamed bridge keeps its buffer. Default: none with `kafka`, and `{}` otherwise.
    pub buffer: Option<Buffer>,
    /// Writes to Kafka in transactions, so that `read_committed` consumers get each buffered message once. Requires
    /// `kafka` and `buffer`. Default: at least once.
    pub exactly_once: Option<ExactlyOnce>,
    /// Makes the brokers create missing Kafka topics. They never alter or delete a topic of a bridge. Default: the
    /// topics must exist.
    pub create_topics: Option<CreateTopics>,
    /// Size limit of the kept dead letters, in bytes. The messages that wait outside the buffer have the same limit.
    /// Default: 8388608.
    #[schemars(range(min = 0, max = 1_073_741_824))]
    pub kept_bytes: Option<u32>,
    /// Action for a dead letter above `keptBytes`: `discard` it, or `wait` for room. Default: `discard`.
    pub when_kept_full: Option<WhenKeptFull>,
    /// Routes to the target. The first route that matches a message applies. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = ROUTES_MAX))]
    pub out: Vec<OutRoute>,
    /// Routes from the target. `out` and `in` together must have 1 to 64 routes. Default: none.
    #[serde(rename = "in", default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = ROUTES_MAX))]
    pub inbound: Vec<InRoute>,
    /// Tests of the routes, at most 256. If a test fails, the previous bridges stay in use. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub expect: Vec<Expectation>,
}

/// The connection of a bridge to its target.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeKafka {
    /// Bootstrap servers of the target, as `host:port,host:port`. If it is set, the bridge inherits nothing from
    /// `spec.kafka`. Required without `spec.kafka`. Default: the cluster's own Kafka.
    #[schemars(length(min = 3, max = 2048), regex(pattern = "^[^,\\s]+:[0-9]+(,[^,\\s]+:[0-9]+)*$"))]
    pub bootstrap_servers: Option<String>,
    /// Enables TLS for connections to the target. `{}` trusts public CAs. Default: inherited, or plaintext.
    pub tls: Option<KafkaTls>,
    /// SASL authentication of the brokers to the target. Default: inherited, or none.
    pub sasl: Option<KafkaSasl>,
    /// Rack of the brokers, matching `broker.rack` of the target. Inbound routes fetch from replicas in that rack. The
    /// value `{zone}` can only be inherited. Default: inherited, or none.
    #[schemars(length(min = 1, max = 249), regex(pattern = "^[^{}]+$"))]
    pub rack: Option<String>,
    /// Compression of the records that the bridge produces.
    pub compression: Option<Compression>,
    /// The client that writes records outside of transactions.
    pub producer: Option<KafkaProducer>,
    /// Minimum time between two Produce requests on a busy connection, in milliseconds, 0 to 1000. Requires the
    /// producer `native`. Default: inherited, or 2.
    #[schemars(range(min = 0, max = 1000))]
    pub produce_interval_ms: Option<u32>,
    /// Additional librdkafka properties, at most 64. Properties that would weaken delivery guarantees are rejected.
    /// Default: inherited, or none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub client: BTreeMap<String, ClientSetting>,
}

/// The connection of a bridge to another MQTT broker.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeMqtt {
    /// Address of the remote broker: `mqtt://HOST[:PORT]` or `mqtts://HOST[:PORT]`. Required.
    #[schemars(length(min = 8, max = 512), regex(pattern = "^mqtts?://[^@]+$"))]
    pub url: String,
    /// Client ID of the persistent session on the remote broker. Required.
    #[schemars(length(min = 1, max = 1024))]
    pub client_id: String,
    /// Protocol version: `"3.1.1"` or `"5"`. Default: `"5"`.
    pub version: Option<MqttVersion>,
    /// Use of Mosquitto's bridge bit in MQTT 3.1.1. Default: `auto`.
    pub bridge_bit: Option<BridgeBit>,
    /// Username. Default: none.
    #[schemars(length(min = 1, max = 1024))]
    pub username: Option<String>,
    /// Name of the Secret with the password in the key `password`. Requires `username`. Default: no password.
    #[schemars(length(min = 1, max = 253))]
    pub password_secret_name: Option<String>,
    /// Certificates for an `mqtts` URL. Default: public CAs and no client certificate.
    pub tls: Option<BridgeMqttTls>,
    /// Keep-alive interval, from `1s` to `65535s`. Default: `30s`.
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN_PATTERN))]
    pub keep_alive: Option<ConfigDuration>,
    /// Maximum number of unacknowledged outbound messages. Default: 100.
    #[schemars(range(min = 1, max = 10_000))]
    pub in_flight: Option<u16>,
    /// Topic on the remote broker with the retained value `1` while the bridge is connected, and `0` otherwise.
    /// Default: none.
    #[schemars(length(min = 1, max = 1024))]
    pub state_topic: Option<String>,
    /// Topic on this cluster with the same values as `stateTopic`. Default: none.
    #[schemars(length(min = 1, max = 1024))]
    pub local_state_topic: Option<String>,
    /// Action when the remote broker denies a message: `keep`, `retry` or `deadLetter`. Default: `keep`.
    pub on_denied: Option<OnDenied>,
}

/// TLS for the connection to another MQTT broker.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeMqttTls {
    /// Name of the Secret with the trusted CA certificates in the key `ca.crt`. Default: public CAs.
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
    /// Name of the Secret with a client certificate in the key `tls.crt` and its private key in `tls.key`. Default: no
    /// client certificate.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
    /// TLS implementation. Default: `rustls`.
    pub library: Option<TlsLibrary>,
    /// Whether the server certificate must match the host of `url`. `false` requires an OpenSSL `library`. Default: `true`.
    pub verify_hostname: Option<bool>,
}

/// The HTTP target of a bridge.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeHttp {
    /// The address and the login.
    #[serde(flatten)]
    pub endpoint: BridgeEndpoint,
    /// Additional headers. Each value is a template. Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(transform = tidemill_contract::bridges::bound_headers)]
    pub headers: BTreeMap<String, String>,
    /// Sends JSON arrays. Default: one request for each message.
    pub batch: Option<HttpBatch>,
}

/// The address of an HTTP service, and the login.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeEndpoint {
    /// An `http` or `https` URL. Required.
    #[schemars(length(min = 8, max = 2048))]
    pub url: String,
    /// Username for Basic authentication. Default: none.
    #[schemars(length(min = 1, max = 253))]
    pub username: Option<String>,
    /// Name of the Secret with the key `password`. Default: none.
    #[schemars(length(min = 1, max = 253))]
    pub password_secret_name: Option<String>,
    /// Name of the Secret with a bearer token in the key `token`. Default: none.
    #[schemars(length(min = 1, max = 253))]
    pub token_secret_name: Option<String>,
    /// Certificates for an `https` URL. Default: public CAs.
    pub tls: Option<BridgeEndpointTls>,
}

/// TLS for an HTTP service.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BridgeEndpointTls {
    /// Name of the Secret with the key `ca.crt`. Default: public CAs.
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
    /// Name of the Secret with the keys `tls.crt` and `tls.key`. Default: no client certificate.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
}
