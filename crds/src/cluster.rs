//! `MqttCluster`: one Tidemill cluster.

pub(crate) mod acl;
pub(crate) mod admin;
pub(crate) mod auth;
pub(crate) mod file;
pub(crate) mod kafka;
pub(crate) mod listener;
pub(crate) mod pod;
pub(crate) mod sessions;
pub(crate) mod settings;
pub(crate) mod shared;
pub(crate) mod status;
pub(crate) mod stream;

use acl::Acl;
use admin::Admin;
use auth::Auth;
use k8s_openapi::api::core::v1::ResourceRequirements;
use kafka::{Embedded, Kafka};
use kube::{CustomResource, KubeSchema};
use listener::Listener;
use pod::PodSettings;
use serde::{Deserialize, Serialize};
use sessions::Sessions;
use settings::{Limits, Membership, Mqtt, Storage};
use shared::SharedSubscriptions;
use status::MqttClusterStatus;
use stream::Stream;

/// A cluster of Tidemill MQTT brokers.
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
        .message("the name becomes part of pod and Service names: at most 40 of a-z, 0-9 and '-', starting with a letter")
)]
#[x_kube(
    validation = Rule::new("!has(self.admin) || !has(self.admin.tls) || self.listeners.all(one, one.port != self.admin.tls.port)")
        .message("a listener has the port of the admin API: choose another admin.tls.port"),
    validation = Rule::new("has(self.kafka) != has(self.embedded)")
        .message("exactly one of kafka and embedded must be given: it is where messages are kept"),
    validation = Rule::new("has(self.kafka) == has(oldSelf.kafka)")
        .message("a cluster cannot switch between kafka and embedded: its messages would stay behind"),
    validation = Rule::new("!has(self.streams) || self.streams.all(one, one.partitions <= (has(self.kafka) ? self.kafka.partitions : has(self.embedded) ? self.embedded.partitions : 64))")
        .message("a stream has at most as many partitions as the cluster"),
    validation = Rule::new("!has(self.streams) || self.streams.all(one, !has(one.archive) || !one.archive.url.startsWith('file:') || (has(self.embedded) && one.archive.url == 'file:///var/lib/tidemill/archive'))")
        .message("a folder of a pod does not last: file:// is only for embedded, as file:///var/lib/tidemill/archive"),
    validation = Rule::new("!has(self.embedded) || self.replicas == 1")
        .message("embedded keeps everything in one broker: replicas must be 1"),
    validation = Rule::new("has(self.embedded) || !has(self.storage) || !has(self.storage.storageClassName)")
        .message("storageClassName is only for embedded: with kafka the volume is an emptyDir")
        .field_path(".storage.storageClassName"),
    validation = Rule::new("!has(self.embedded) || (has(self.storage) == has(oldSelf.storage) && (!has(self.storage) || self.storage == oldSelf.storage))")
        .message("storage of an embedded cluster cannot change yet: its volume claim is immutable")
        .field_path(".storage")
)]
#[serde(rename_all = "camelCase")]
pub struct MqttClusterSpec {
    /// Image of the brokers. Default: the operator's default image at the creation of the cluster. It stays the same
    /// when the operator is upgraded, so that no broker restarts. If the key is removed, the cluster returns to the last
    /// image that all its brokers ran.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Number of brokers, 1 to 64.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 64))]
    pub replicas: i32,
    /// Ports for clients, each with its own Service. Default: MQTT on port 1883.
    #[serde(default = "default_listeners")]
    #[schemars(length(min = 1, max = 16))]
    #[x_kube(
        merge_strategy = ListMerge::Map(vec!["name".into()]),
        validation = Rule::new("self.all(one, self.exists_one(other, other.port == one.port))")
            .message("two listeners have the same port")
    )]
    pub listeners: Vec<Listener>,
    /// Stores messages and state in Kafka. Give either this or `embedded`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka: Option<Kafka>,
    /// Stores messages and state on the volume of a single broker. Give either this or `kafka`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub embedded: Option<Embedded>,
    /// Who may connect. Default: `MqttUser` resources, and one generated user whose Secret the status names. With `{}`
    /// only `MqttUser` resources.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<Auth>,
    /// What clients may publish and receive. Default: everything, unless their `MqttUser` or `auth` brings rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl: Option<Acl>,
    /// The admin API. Default: only `kubectl port-forward` reaches it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin: Option<Admin>,
    /// Persistent sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<Sessions>,
    /// How shared subscriptions distribute messages to their members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_subscriptions: Option<SharedSubscriptions>,
    /// Queues that keep the messages of topic filters. A stream that is taken out is deleted with all its messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub streams: Vec<Stream>,
    /// Behaviour that MQTT leaves to the broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mqtt: Option<Mqtt>,
    /// Limits of each broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// Threads of each broker that serve connections. Default: 1 with up to two cores, otherwise one less than there
    /// are cores.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1024))]
    pub threads: Option<u16>,
    /// Lease timings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub membership: Option<Membership>,
    /// CPU and memory of each broker. Default: requests of 100m and 256Mi, and no limits. `{}` requests nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// The volume of each broker: a volume claim with `embedded`, an emptyDir with `kafka`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<Storage>,
    /// Scheduling, pull secrets, metadata, environment and volumes of the broker pods. A change restarts the brokers one
    /// by one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodSettings>,
    /// Keeps storage format 1, so that `image` can be set back to the previous release. Features that need format 2 wait.
    /// It has no effect once format 2 is active. A change restarts the brokers one by one. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_rollback: bool,
    /// Stops all changes by the operator. It still reports the status.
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
