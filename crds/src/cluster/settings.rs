//! Settings that go into every broker's config file, and its volume.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use tidemill_contract::config::CoordinationLoss;

/// A string value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Text(#[schemars(length(min = 0, max = 4096))] pub String);

/// Protocol options that the MQTT specification leaves to the server.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Mqtt {
    /// Maximum Keep Alive in seconds. An MQTT 5 client that requests more, or no Keep Alive, receives this value as
    /// Server Keep Alive. Default: no limit.
    #[schemars(range(min = 1, max = 65535))]
    pub maximum_keep_alive_secs: Option<u16>,
    /// Response Information for MQTT 5 clients that request it, at most 1,024 bytes. `{clientId}` is replaced with
    /// the client ID. Default: none.
    #[schemars(length(min = 1, max = 1024))]
    pub response_information: Option<String>,
    /// Rejects a message whose Payload Format Indicator declares UTF-8 if its payload is not valid UTF-8. Default:
    /// `false`.
    pub check_payload_format: Option<bool>,
    /// Interval in seconds at which each broker publishes the `$SYS/broker/...` topics. 0 disables them. Default: 10.
    #[schemars(range(min = 0, max = 86400))]
    pub sys_interval_secs: Option<u32>,
}

/// Limits of each broker.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// Maximum size of an MQTT packet from a client, in bytes. A larger packet closes the connection.
    /// Default: 1 MiB, or 16 MiB with `embedded`.
    #[schemars(range(min = 128, max = 268_435_455))]
    pub maximum_packet_bytes: Option<u32>,
    /// Maximum number of concurrent connections. Default: 1,000,000.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub connections: Option<u32>,
    /// Receive Maximum: the maximum number of unacknowledged QoS 1 and QoS 2 publishes from one client. Default:
    /// 1,000.
    #[schemars(range(min = 1, max = 65535))]
    pub receive_maximum: Option<u16>,
    /// Maximum number of QoS 1 and QoS 2 messages in flight to one MQTT 3.x client. Default: 100.
    #[schemars(range(min = 1, max = 65535))]
    pub in_flight: Option<u16>,
    /// Maximum number of outgoing messages that a broker buffers in memory for one connection. Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub mailbox_messages: Option<u32>,
    /// Maximum total size of the outgoing messages that a broker buffers for one connection, in bytes. Default: 32
    /// MiB, or an eighth of `memoryBytes` if that is less.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub mailbox_bytes: Option<u32>,
    /// Maximum number of subscriptions per session. Default: 10,000.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub subscriptions: Option<u32>,
    /// Maximum memory for retained messages, in bytes. Every broker holds all retained messages of the cluster.
    /// Default: 256 MiB, or a quarter of `memoryBytes` if that is less.
    #[schemars(range(min = 1, max = 1_099_511_627_776_u64))]
    pub retained_bytes: Option<u64>,
    /// Total time for which one slow subscriber can delay QoS 1 and QoS 2 publishers, in milliseconds. 0 disables the
    /// delay. Default: 5,000.
    #[schemars(range(min = 0, max = 3_600_000))]
    pub publisher_delay_ms: Option<u32>,
    /// Maximum number of connections that are not authenticated yet. Default: 20,000.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub pending_connections: Option<u32>,
    /// Maximum number of levels in a topic name or topic filter, 1 to 128. Default: 128.
    #[schemars(range(min = 1, max = 128))]
    pub topic_levels: Option<u8>,
    /// Maximum rate of new connections, in connections per second. Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub connections_per_second: Option<u32>,
    /// Maximum publish rate of one client, in messages per second. The broker applies back-pressure to a faster
    /// client. Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub publishes_per_second: Option<u32>,
    /// Maximum publish throughput of one client, in bytes per second. The broker applies back-pressure to a faster
    /// client. Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub publish_bytes_per_second: Option<u32>,
    /// Memory usage in bytes above which a broker rejects new clients and throttles publishers. Default: 90% of
    /// `resources.limits.memory`, if that is set.
    #[schemars(range(min = 1_048_576, max = 1_099_511_627_776_u64))]
    pub memory_bytes: Option<u64>,
}

/// Lease timeouts, and the behavior during an outage of the Kubernetes API.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema, Default)]
#[x_kube(
    validation = Rule::new("has(self.leaseDurationSecs) == has(self.renewIntervalSecs) && has(self.renewIntervalSecs) == has(self.stopAfterSecs)")
        .message("renewIntervalSecs, stopAfterSecs and leaseDurationSecs must be set together"),
    validation = Rule::new("!has(self.leaseDurationSecs) || !has(self.renewIntervalSecs) || !has(self.stopAfterSecs) || (self.stopAfterSecs > 2 * self.renewIntervalSecs && self.leaseDurationSecs >= self.stopAfterSecs + 3)")
        .message("stopAfterSecs must exceed twice renewIntervalSecs, and leaseDurationSecs must exceed stopAfterSecs by 3 or more"),
    validation = Rule::new("!has(self.holdLimitSecs) || !has(self.leaseDurationSecs) || self.holdLimitSecs >= self.leaseDurationSecs")
        .message("holdLimitSecs must be at least leaseDurationSecs")
)]
#[serde(rename_all = "camelCase")]
pub struct Membership {
    /// Time in seconds without a lease renewal after which a broker's partition groups fail over to other brokers.
    /// Must be at least `stopAfterSecs` + 3. Default: 9, or 20 with 17 or more brokers, or 30 with `disconnect`.
    #[schemars(range(min = 6, max = 300))]
    pub lease_duration_secs: Option<u16>,
    /// Interval between lease renewals in seconds. Default: 2, or 5 with 17 or more brokers.
    #[schemars(range(min = 1, max = 60))]
    pub renew_interval_secs: Option<u16>,
    /// Time in seconds without a successful lease renewal after which a broker disconnects its clients and exits,
    /// unless other brokers confirm its membership. Must be more than twice `renewIntervalSecs`. Default: 6, or 15
    /// with 17 or more brokers, or 25 with `disconnect`.
    #[schemars(range(min = 3, max = 240))]
    pub stop_after_secs: Option<u16>,
    /// If true, a replacement pod with the same name does not count as proof that the previous broker process has
    /// exited. Set it if pods may be force-deleted while their node is unreachable. Default: `false`.
    pub strict_identity: Option<bool>,
    /// What a broker does when it cannot renew its Lease. With `hold` it keeps serving while more than half of the
    /// brokers confirm its membership. With `disconnect` it disconnects its clients and exits. Default: `hold`.
    pub on_coordination_loss: Option<CoordinationLoss>,
    /// The longest outage of the Kubernetes API that brokers tolerate with `hold`, in seconds. Default: 300.
    #[schemars(range(min = 30, max = 3600))]
    pub hold_limit_secs: Option<u16>,
}

/// The data volume of each broker.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size of the volume as a Kubernetes quantity, such as `8Gi`. Default: `8Gi` with `embedded`, otherwise `1Gi`.
    #[schemars(
        length(min = 1, max = 32),
        regex(pattern = "^[0-9]+(\\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$")
    )]
    pub size: Option<String>,
    /// StorageClass of the PersistentVolumeClaim. Requires `embedded`. Cannot change. Default: the default
    /// StorageClass.
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}
