//! `MqttCluster`: one Tidemill cluster.

pub(crate) mod acl;
pub(crate) mod admin;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod bridge;
pub(crate) mod databases;
pub(crate) mod file;
pub(crate) mod kafka;
pub(crate) mod listener;
pub(crate) mod monitoring;
pub(crate) mod network_policy;
pub(crate) mod pod;
pub(crate) mod settings;
pub(crate) mod status;
pub(crate) mod stream;
pub(crate) mod tenant;

use acl::Acl;
use admin::Admin;
use auth::Auth;
use backup::{Backup, Restore};
use bridge::Bridge;
use databases::{Hbase, Postgres, Valkey};
use file::FileSource;
use k8s_openapi::api::core::v1::ResourceRequirements;
use kafka::{GROUPS_RULE, GROUPS_STAY_RULE, Kafka};
use kube::{CustomResource, KubeSchema};
use listener::Listener;
use monitoring::Monitoring;
use network_policy::NetworkPolicySettings;
use pod::PodSettings;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use settings::Storage;
use status::MqttClusterStatus;
use stream::Stream;
use tidemill_contract::config::{
    Diagnostics, Drain, Embedded, Limits, Membership, Mqtt, Sessions, SharedSubscriptions, Tracing,
};

/// Desired state of a cluster of Tidemill MQTT brokers.
#[skip_serializing_none]
#[derive(CustomResource, Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "tidemill.dev",
    version = "v1alpha1",
    kind = "MqttCluster",
    plural = "mqttclusters",
    shortname = "mqc",
    namespaced,
    doc = "A cluster of Tidemill MQTT brokers.",
    status = "MqttClusterStatus",
    derive = "PartialEq",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "ReadyReplicas", type_ = "integer", json_path = ".status.readyReplicas"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Kafka",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"KafkaReady\")].status"
    ),
    printcolumn(
        name = "Store",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"StoreReady\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason",
        priority = 1
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message"
    ),
    validation = Rule::new("self.metadata.name.size() <= 40 && self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')")
        .message("metadata.name is used in pod and Service names: use at most 40 characters from a-z, 0-9 and '-', start with a letter, and do not end with '-'"),
    validation = location_rule("kafka", "topicPrefix"),
    validation = location_rule("postgres", "schema"),
    validation = location_rule("valkey", "prefix"),
    validation = location_rule("hbase", "table")
)]
#[x_kube(
    validation = Rule::new("!has(self.admin) || !has(self.admin.tls) || self.listeners.all(one, one.port != self.admin.tls.port)")
        .message("a listener uses the port of the admin API; choose another admin.tls.port"),
    validation = Rule::new("[has(self.kafka), has(self.postgres), has(self.valkey), has(self.hbase), has(self.embedded)].exists_one(is_set, is_set)")
        .message("exactly one of kafka, postgres, valkey, hbase and embedded must be set to select the message store"),
    validation = Rule::new("has(self.kafka) == has(oldSelf.kafka) && has(self.postgres) == has(oldSelf.postgres) && has(self.valkey) == has(oldSelf.valkey) && has(self.hbase) == has(oldSelf.hbase)")
        .message("a cluster cannot switch to another store because stored messages are not migrated; create a new MqttCluster with restore.fromCluster"),
    validation = Rule::new("!has(self.valkey) || (has(self.sessions) && has(self.sessions.queue) && has(self.sessions.queue.ageSecs))")
        .message("valkey requires sessions.queue.ageSecs, because Valkey keeps the message log in memory from the oldest queued message on"),
    validation = Rule::new("!has(self.streams) || self.streams.all(one, one.partitions <= (has(self.kafka) ? self.kafka.partitions : has(self.postgres) ? self.postgres.partitions : has(self.valkey) ? self.valkey.partitions : has(self.hbase) ? self.hbase.partitions : has(self.embedded) ? self.embedded.partitions : 64))")
        .message("a stream must not have more partitions than the cluster"),
    validation = Rule::new("!has(self.streams) || self.streams.all(one, !has(one.archive) || !one.archive.url.startsWith('file:') || (has(self.embedded) && one.archive.url == 'file:///var/lib/tidemill/archive'))")
        .message("a file:// archive requires embedded and the URL file:///var/lib/tidemill/archive, because other pod directories are not persistent"),
    validation = Rule::new("!has(self.restore) || has(oldSelf.restore)")
        .message("restore needs an empty store; set it in a new MqttCluster"),
    validation = Rule::new("!has(self.embedded) || self.replicas <= 1")
        .message("replicas must be 1 with embedded, or 0 to stop the broker; use another store to run more brokers"),
    validation = Rule::new("has(self.embedded) || !has(self.storage) || !has(self.storage.storageClassName)")
        .message("storageClassName requires embedded; with other stores the volume is an emptyDir")
        .field_path(".storage.storageClassName"),
    validation = Rule::new("(has(self.storage) && has(self.storage.storageClassName) ? self.storage.storageClassName : '') == (has(oldSelf.storage) && has(oldSelf.storage.storageClassName) ? oldSelf.storage.storageClassName : '')")
        .message("storageClassName cannot change because the volume exists; create a new MqttCluster")
        .field_path(".storage")
)]
#[serde(rename_all = "camelCase")]
pub struct MqttClusterSpec {
    /// Container image of the brokers. An operator upgrade does not change it, so it restarts no broker. If you
    /// remove the field, the cluster returns to the last image that all its brokers ran. Default: the operator's
    /// default image when the cluster was created.
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Number of brokers, 0 to 64. 0 stops the cluster and keeps its data. At most 1 with `embedded`. Default: 3.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 0, max = 64))]
    pub replicas: i32,
    /// Client listeners, 1 to 16. Each has its own port and Service. Default: one MQTT listener on port 1883.
    #[serde(default = "default_listeners")]
    #[schemars(length(min = 1, max = 16))]
    #[x_kube(
        merge_strategy = ListMerge::Map(vec!["name".into()]),
        validation = Rule::new("self.all(one, self.exists_one(other, other.port == one.port))")
            .message("two listeners have the same port")
    )]
    pub listeners: Vec<Listener>,
    /// Stores messages and state in Kafka. Set exactly one store: `kafka`, `postgres`, `valkey`, `hbase` or `embedded`.
    pub kafka: Option<Kafka>,
    /// Stores messages and state in PostgreSQL. Set exactly one store.
    pub postgres: Option<Box<Postgres>>,
    /// Stores messages and state in Valkey or Redis. Requires `sessions.queue.ageSecs`. Set exactly one store.
    pub valkey: Option<Box<Valkey>>,
    /// Stores messages and state in HBase. Set exactly one store.
    pub hbase: Option<Box<Hbase>>,
    /// Stores messages and state on the persistent volume of a single broker. Set exactly one store.
    #[x_kube(
        validation = Rule::new(GROUPS_RULE)
            .message("partitionGroups must not exceed partitions")
            .field_path(".partitionGroups"),
        validation = Rule::new(GROUPS_STAY_RULE).message("partitionGroups cannot change").field_path(".partitionGroups"),
        validation = Rule::new("!has(self.syncIntervalMs) || (has(self.durability) && self.durability == 'interval')")
            .message("syncIntervalMs requires durability: interval")
            .field_path(".syncIntervalMs")
    )]
    pub embedded: Option<Embedded>,
    /// Client authentication. `{}` accepts only `MqttUser` resources. If the field is omitted, the operator also
    /// generates the user `default`, whose Secret is named in `status.defaultUserSecretName`. Default: `MqttUser`
    /// resources and the generated user.
    pub auth: Option<Auth>,
    /// Client authorization: the ACL for publishing, subscribing and receiving. Default: no restrictions, except for
    /// `$events` and rules from `auth` or an `MqttUser`.
    pub acl: Option<Acl>,
    /// Access to the admin API. Default: only through `kubectl`.
    pub admin: Option<Admin>,
    /// Creates a NetworkPolicy for the broker pods. `{}` restricts only the peer port. A change restarts no broker.
    /// Default: no NetworkPolicy.
    pub network_policy: Option<NetworkPolicySettings>,
    /// Creates a PodMonitor, alerts and a Grafana dashboard. A change restarts no broker. Default: none of them.
    pub monitoring: Option<Box<Monitoring>>,
    /// Memory of each broker for diagnostic events and for `tidemill why`. A change causes a rolling restart.
    pub diagnostics: Option<Diagnostics>,
    /// Distributed tracing with OpenTelemetry. A change causes a rolling restart. Default: disabled.
    pub tracing: Option<Box<Tracing<FileSource>>>,
    /// Expiry, queue limits and redelivery of persistent sessions.
    pub sessions: Option<Sessions>,
    /// Load balancing strategies of shared subscriptions.
    pub shared_subscriptions: Option<SharedSubscriptions>,
    /// Streams, at most 256. A stream stores all messages that match its topic filters. A removed stream stays until
    /// the annotation `tidemill.dev/delete-streams` lists it. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub streams: Vec<Stream>,
    /// Bridges to Kafka clusters, other MQTT brokers and HTTP endpoints, at most 32. Brokers apply a change without a
    /// restart. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub bridges: Vec<Bridge>,
    /// Tenants, at most 256. A change needs no restart. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub tenants: Vec<tenant::Tenant>,
    /// Publishes connect and disconnect events. A change causes a rolling restart. Default: `false`.
    pub client_events: Option<bool>,
    /// Location and schedule of online backups. A change causes a rolling restart. Default: no backups.
    pub backup: Option<Box<Backup>>,
    /// Imports a backup or a stopped cluster before the first broker starts. Cannot be added later. Default: an empty store.
    pub restore: Option<Box<Restore>>,
    /// Protocol options that the MQTT specification leaves to the server.
    pub mqtt: Option<Mqtt>,
    /// Connection, rate and memory limits. They apply to each broker separately.
    pub limits: Option<Limits>,
    /// Number of threads that serve connections in each broker, 1 to 1,024. Default: the number of cores minus 1, and
    /// at least 1.
    #[schemars(range(min = 1, max = 1024))]
    pub threads: Option<u16>,
    /// Lease timeouts, which determine how soon failover starts. Set all three durations or none.
    #[x_kube(
        validation = Rule::new("has(self.leaseDurationSecs) == has(self.renewIntervalSecs) && has(self.renewIntervalSecs) == has(self.stopAfterSecs)")
            .message("renewIntervalSecs, stopAfterSecs and leaseDurationSecs must be set together"),
        validation = Rule::new("!has(self.leaseDurationSecs) || !has(self.renewIntervalSecs) || !has(self.stopAfterSecs) || (self.stopAfterSecs > 2 * self.renewIntervalSecs && self.leaseDurationSecs >= self.stopAfterSecs + 3)")
            .message("stopAfterSecs must exceed twice renewIntervalSecs, and leaseDurationSecs must exceed stopAfterSecs by 3 or more"),
        validation = Rule::new("!has(self.holdLimitSecs) || !has(self.leaseDurationSecs) || self.holdLimitSecs >= self.leaseDurationSecs")
            .message("holdLimitSecs must be at least leaseDurationSecs")
    )]
    pub membership: Option<Membership>,
    /// Draining and rebalancing of client connections. The termination grace period of the pods is `delaySecs` plus
    /// `timeoutSecs` plus 30 s. It has no effect with `embedded`.
    pub drain: Option<Drain>,
    /// CPU and memory requests and limits of the broker container. `{}` sets neither. Default: requests of 100m CPU
    /// and 256Mi memory, no limits.
    pub resources: Option<ResourceRequirements>,
    /// Data volume of each broker. With `embedded` it is a PersistentVolumeClaim, which can only grow. Otherwise it
    /// is an emptyDir.
    pub storage: Option<Storage>,
    /// Scheduling, pull secrets, metadata, environment variables and volumes of the broker pods. A change causes a
    /// rolling restart.
    pub pod: Option<PodSettings>,
    /// Prevents the migration of the store to a newer storage format. While the store has an older format, the operator
    /// holds every change of `image`. A change of this field causes a rolling restart. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_rollback: bool,
    /// Pauses reconciliation. The operator still updates the status, but changes nothing else. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
}

impl MqttClusterSpec {
    /// Whether `MqttUser` resources count. Not by default with `anonymous`: brokers that have users refuse unknown names.
    #[must_use]
    pub fn takes_users(&self) -> bool {
        self.auth.as_ref().is_none_or(|auth| auth.mqtt_users.unwrap_or(!auth.anonymous))
    }
}

fn default_replicas() -> i32 {
    3
}

fn default_listeners() -> Vec<Listener> {
    vec![Listener::default_mqtt()]
}

/// The field that locates the data in `store` is fixed, except while a restore has failed. No broker has started then.
fn location_rule(store: &str, field: &str) -> kube::core::Rule {
    let [new, old] = ["self", "oldSelf"].map(|root| {
        format!("(has({root}.spec.{store}) && has({root}.spec.{store}.{field}) ? {root}.spec.{store}.{field} : '')")
    });
    let has_failed = "has(oldSelf.spec.restore) && has(oldSelf.status) && has(oldSelf.status.conditions) \
        && oldSelf.status.conditions.exists(one, one.type == 'Restored' && one.reason == 'RestoreFailed')";
    kube::core::Rule::new(format!("{new} == {old} || {has_failed}"))
        .message(format!("{field} cannot change because stored messages are not migrated").as_str())
        .field_path(format!(".spec.{store}.{field}"))
}
