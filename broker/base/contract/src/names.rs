//! Names of Kubernetes objects, labels, annotations, environment variables and Kafka topics.

/// API group of the custom resources, and prefix of labels and annotations.
pub const GROUP: &str = "tidemill.dev";

/// The file in the data directory with the token that a broker generates for its admin API.
pub const ADMIN_TOKEN_FILE: &str = "admin.token";

/// The abstract Unix socket on which the broker with this admin port sends the path of its [`ADMIN_TOKEN_FILE`].
#[must_use]
pub fn admin_token_socket(port: std::net::SocketAddr) -> String {
    format!("\0tidemill/admin-token/{port}")
}

/// Label with the name of the cluster, on all its objects.
pub const LABEL_CLUSTER: &str = "tidemill.dev/cluster";
/// Label with the kind of a lease: [`LEASE_MEMBER`], [`LEASE_GROUP`] or [`LEASE_VIEW`].
pub const LABEL_LEASE: &str = "tidemill.dev/lease";
/// Value of [`LABEL_LEASE`] on the lease of one broker.
pub const LEASE_MEMBER: &str = "member";
/// Value of [`LABEL_LEASE`] on the lease of one partition group.
pub const LEASE_GROUP: &str = "partition-group";
/// Value of [`LABEL_LEASE`] on the lease that stores the view, the numbered list of members.
pub const LEASE_VIEW: &str = "view";

/// Annotation of a member lease: the broker's state, `Joining`, `Serving`, `Draining` or `Leaving`.
pub const ANNOTATION_STATE: &str = "tidemill.dev/state";
/// Annotation of a member lease: the lowest and the highest peer protocol of the broker, such as `3-4`.
pub const ANNOTATION_PROTOCOL: &str = "tidemill.dev/protocol";
/// Annotation of a member lease: the members to which the broker is linked, separated by commas.
pub const ANNOTATION_REACHABLE: &str = "tidemill.dev/reachable";
/// Annotation of a member lease: `hold` or `disconnect`.
pub const ANNOTATION_MODE: &str = "tidemill.dev/mode";
/// Annotation of a member lease: the UID of a pod that an administrator has declared dead.
pub const ANNOTATION_DECLARED_DEAD: &str = "tidemill.dev/declared-dead";
/// Annotation of a member lease: the times of the last two renewals that were more than a lease duration apart, in Unix
/// seconds with a hyphen between them. Only the operator reads it.
pub const ANNOTATION_RENEWAL_GAP: &str = "tidemill.dev/renewal-gap";
/// Annotation of the view lease: a time in Unix seconds, the ID of the log topic and the ID of the state topic, separated
/// by spaces. Until that time, brokers that use these topics accept the loss of the topics that they replace.
pub const ANNOTATION_ACCEPT_LOSS_UNTIL: &str = "tidemill.dev/accept-loss-until";
/// Annotation of the view lease: the verdict on a network split, as `view=author=member:incarnation,...`.
pub const ANNOTATION_VERDICT: &str = "tidemill.dev/verdict";
/// Annotation of a member lease: the incarnation that wrote it, a space, and what keeps its users from being served, as JSON
/// (a list of [`HealthIssue`](crate::admin::trouble::HealthIssue)). Empty when all is well.
pub const ANNOTATION_TROUBLES: &str = "tidemill.dev/troubles";
/// Annotation of a member lease: the incarnation that wrote it, a space, and the revision of the streams that it captures.
pub const ANNOTATION_STREAMS_REVISION: &str = "tidemill.dev/streams-revision";
/// Annotation of a member lease: the incarnation that wrote it, a space, and the
/// [hash of its live settings](crate::config::Config::live_hash) as a decimal number.
pub const ANNOTATION_SETTINGS_HASH: &str = "tidemill.dev/settings-hash";
/// Annotation of a member lease: the incarnation that wrote it, a space, and the active, the accepted and the supported
/// storage format, such as `4/4/4`. The operator reads the first number.
pub const ANNOTATION_STORAGE_FORMAT: &str = "tidemill.dev/storage-format";
/// Annotation of a member lease: the incarnation that wrote it, a space, and its
/// [`StoreStatus`](crate::admin::store::StoreStatus) as JSON. With Kafka, it is empty until a data loss.
pub const ANNOTATION_STORE: &str = "tidemill.dev/store-status";

/// Environment variable with the member id if the config file has none. In a pod it is the name of the pod.
pub const ENV_MEMBER: &str = "TIDEMILL_MEMBER";
/// The mount path of the Secret with the passwords and rules of `MqttUser` resources.
pub const ACCESS_DIRECTORY: &str = "/etc/tidemill-access";
/// Environment variable with the namespace of the pod, which is also that of the leases.
pub const ENV_NAMESPACE: &str = "TIDEMILL_NAMESPACE";
/// Environment variable with the pod's UID.
pub const ENV_POD_UID: &str = "TIDEMILL_POD_UID";
/// Environment variable with the IP address of the pod, at which peers reach the broker.
pub const ENV_POD_IP: &str = "TIDEMILL_POD_IP";
/// Environment variable with the zone of the pod's node, for `kafka.rack` if the config file has none.
pub const ENV_ZONE: &str = "TIDEMILL_ZONE";
/// Environment variable that sets `allowRollback` if it is `true`.
pub const ENV_ALLOW_ROLLBACK: &str = "TIDEMILL_ALLOW_ROLLBACK";

/// Name of the member lease of `pod`.
#[must_use]
pub fn member_lease(cluster: &str, pod: &str) -> String {
    format!("{cluster}.member.{pod}")
}

/// Name of the lease of partition group `group`.
#[must_use]
pub fn group_lease(cluster: &str, group: u16) -> String {
    format!("{cluster}.pg.{group}")
}

/// Name of the lease that stores the view.
#[must_use]
pub fn view_lease(cluster: &str) -> String {
    format!("{cluster}.view")
}

/// Default prefix of a cluster's Kafka topics.
#[must_use]
pub fn default_topic_prefix(namespace: &str, cluster: &str) -> String {
    format!("{namespace}.{cluster}")
}

/// `<namespace>.<cluster>`, or `<cluster>` for a standalone broker: the default Valkey prefix and HBase table.
#[must_use]
pub fn qualified_cluster(namespace: Option<&str>, cluster: &str) -> String {
    namespace.map_or_else(|| cluster.to_owned(), |namespace| default_topic_prefix(namespace, cluster))
}

/// PostgreSQL truncates longer identifiers.
pub(crate) const POSTGRES_NAME_BYTES_MAX: usize = 63;

/// The default PostgreSQL schema: `tidemill_<namespace>_<cluster>`, which needs no quotes in SQL.
///
/// If a character must be replaced or the name must be shortened, it ends with `__` and a hash of the original names.
#[must_use]
pub fn default_schema(namespace: Option<&str>, cluster: &str) -> String {
    let parts: Vec<_> = namespace.into_iter().chain([cluster]).collect();
    let is_replaced = |letter: char| !letter.is_ascii_lowercase() && !letter.is_ascii_digit();
    let name = format!("tidemill_{}", parts.join("_").to_ascii_lowercase().replace(is_replaced, "_"));
    if name.len() <= POSTGRES_NAME_BYTES_MAX && !parts.iter().any(|part| part.contains(is_replaced)) {
        return name;
    }
    format!("{name:.45}__{:016x}", xxhash_rust::xxh3::xxh3_64(parts.join("/").as_bytes()))
}

/// The Kafka topics of one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topics {
    prefix: String,
}

impl Topics {
    /// `prefix`: see [`default_topic_prefix`].
    #[must_use]
    pub fn new(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into() }
    }

    /// The log: messages that clients published. Policy `delete` without limits of time or size, because owners trim
    /// it.
    #[must_use]
    pub fn log(&self) -> String {
        format!("{}.log", self.prefix)
    }

    /// The old messages that queues still need, which owners move out of the log. Its policy is that of the log.
    #[must_use]
    pub fn backlog(&self) -> String {
        format!("{}.backlog", self.prefix)
    }

    /// State of queues, sessions and owners. Policy `compact`.
    #[must_use]
    pub fn state(&self) -> String {
        format!("{}.state", self.prefix)
    }

    /// The index of queues: which records of the log wait for which of them. Policy `delete` without limits of time or size.
    #[must_use]
    pub fn index(&self) -> String {
        format!("{}.index", self.prefix)
    }

    /// Reserved for retained messages. Policy `compact`.
    #[must_use]
    pub fn retained(&self) -> String {
        format!("{}.retained", self.prefix)
    }

    /// The log of the stream `name`. Policy `delete` without limits of time or size. No other topic of the cluster can
    /// have this name.
    #[must_use]
    pub fn stream(&self, name: &str) -> String {
        format!("{}.stream-{name}", self.prefix)
    }

    /// The `transactional.id` with which a new owner of partition group `group` fences the one before.
    #[must_use]
    pub fn transactional_id(&self, group: u16) -> String {
        format!("{}.pg.{group}", self.prefix)
    }

    /// The `transactional.id` with which Kafka is made to prepare for transactions. Whoever may use those of the groups
    /// by their prefix may use this one.
    #[must_use]
    pub fn first_transactional_id(&self) -> String {
        format!("{}.pg.first", self.prefix)
    }

    /// The temporary topics and the `transactional.id` of one run of `check-kafka`. The ACLs of the cluster cover them,
    /// and no broker uses them.
    #[must_use]
    pub fn for_check(&self, run: u32) -> (Self, String) {
        let prefix = &self.prefix;
        (Self::new(format!("{prefix}.check-{run:08x}")), format!("{prefix}.pg.check-{run:08x}"))
    }
}
