//! Settings that go into every broker's config file, and its volume.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A value of a map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Text(#[schemars(length(min = 0, max = 4096))] pub String);

/// Behaviour that MQTT leaves to the broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Mqtt {
    /// Maximum keep alive in seconds. A 5.0 client that asks for more, or for none, gets this value as Server Keep
    /// Alive. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub maximum_keep_alive_secs: Option<u16>,
    /// Response Information for 5.0 clients that ask for it. `{clientId}` stands for the client id. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub response_information: Option<String>,
    /// Refuses messages whose Payload Format Indicator says UTF-8 and whose payload is not. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_payload_format: Option<bool>,
    /// Interval in seconds at which each broker publishes `$SYS/broker/...`. 0: never. Default: 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 86400))]
    pub sys_interval_secs: Option<u32>,
}

/// Limits of each broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// Maximum size of an MQTT packet from a client, in bytes. Default: 16 MiB, or 1 MiB with `kafka`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 128, max = 268_435_455))]
    pub maximum_packet_bytes: Option<u32>,
    /// Maximum number of connections. Default: 1,000,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub connections: Option<u32>,
    /// Maximum number of QoS 1 and 2 messages from a client that are not acknowledged yet. Default: 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub receive_maximum: Option<u16>,
    /// Maximum number of QoS 1 and 2 messages in flight to a 3.x client. Default: 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub in_flight: Option<u16>,
    /// Maximum number of messages in the memory of a broker that wait for one connection. Default: 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub mailbox_messages: Option<u32>,
    /// Maximum size of the messages that wait for one connection, in bytes. Default: 32 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub mailbox_bytes: Option<u32>,
    /// Maximum number of subscriptions of one session. Default: 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub subscriptions: Option<u32>,
    /// Maximum memory for retained messages, in bytes. Every broker has all of them. Default: 256 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_099_511_627_776_u64))]
    pub retained_bytes: Option<u64>,
    /// Maximum number of connections that have not logged in yet. Default: 20,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub pending_connections: Option<u32>,
    /// Maximum number of levels of a topic or filter. Default: 128.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 128))]
    pub topic_levels: Option<u8>,
    /// Maximum number of new connections in a second. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub connections_per_second: Option<u32>,
    /// Messages that are read from one client in a second. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub publishes_per_second: Option<u32>,
    /// Bytes of messages that are read from one client in a second. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub publish_bytes_per_second: Option<u32>,
    /// Memory of a broker above which new clients are refused and publishers are slowed. Default: nine tenths of
    /// `resources.limits.memory`, if that is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_048_576, max = 1_099_511_627_776_u64))]
    pub memory_bytes: Option<u64>,
}

/// Lease timings. By default brokers renew every 2 s (from 17 brokers 5 s), stop after 25 s, and are replaced after 30 s.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema, Default)]
#[x_kube(
    validation = Rule::new("has(self.leaseDurationSecs) == has(self.renewIntervalSecs) && has(self.renewIntervalSecs) == has(self.stopAfterSecs)")
        .message("renewIntervalSecs, stopAfterSecs and leaseDurationSecs come together"),
    validation = Rule::new("!has(self.leaseDurationSecs) || !has(self.renewIntervalSecs) || !has(self.stopAfterSecs) || (self.stopAfterSecs > 2 * self.renewIntervalSecs && self.leaseDurationSecs >= self.stopAfterSecs + 3)")
        .message("stopAfterSecs must exceed twice renewIntervalSecs, and leaseDurationSecs must exceed stopAfterSecs by 3 or more")
)]
#[serde(rename_all = "camelCase")]
pub struct Membership {
    /// Seconds without a renewal after which other brokers take over.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 6, max = 300))]
    pub lease_duration_secs: Option<u16>,
    /// Seconds between renewals.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 60))]
    pub renew_interval_secs: Option<u16>,
    /// Seconds after its last successful renewal at which a broker stops serving clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 3, max = 240))]
    pub stop_after_secs: Option<u16>,
    /// A new pod of the same name does not prove that the process of the former pod has ended. Set this if pods may be
    /// force-deleted while their nodes are unreachable. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strict_identity: Option<bool>,
}

/// The volume of each broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size, for example `8Gi`. Default: 8Gi with `embedded`, 1Gi with `kafka`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 32),
        regex(pattern = "^[0-9]+(\\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$")
    )]
    pub size: Option<String>,
    /// Storage class of the volume claim. Default: the default class of the Kubernetes cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}
