//! Checks the spec of an MqttCluster. Pure. It repeats the validation rules of the definition, because objects in the
//! API server may be older than a rule.

pub(crate) mod annotations;
mod network_policy;
mod tenants;

use crate::controller::broker_config::access::{Mounts, Source, sections};
use crate::controller::broker_config::backup::add_backup;
use crate::controller::broker_config::bridges::{BridgeSetup, BridgesError, add_bridges};
use crate::controller::broker_config::databases::add_database;
use crate::controller::broker_config::diagnostics::add_diagnostics;
use crate::controller::broker_config::streams::{StreamsError, WantedStreams, wanted_streams};
use crate::controller::broker_config::{admin_port, broker_config};
use crate::controller::pod::{PodError, ValidatedPod, validate_pod};
use crate::controller::rules::{RulesError, cluster_rules, deny_all};
use k8s_openapi::api::core::v1::ResourceRequirements;
pub use network_policy::ValidatedNetworkPolicy;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_access::call::{CallTemplate, LOGIN, RIGHTS};
use tidemill_access::token::Terms;
use tidemill_contract::config::{Auth, Config, ConfigError, Coordination};
use tidemill_contract::names;
use tidemill_contract::rules::RulesFile;
use tidemill_crds::{Kafka, Listener, Monitoring, MqttCluster, MqttClusterSpec, Storage};

pub const REPLICAS_MAX: i32 = 64;
const NAME_LENGTH_MAX: usize = 40;

/// Why a spec is refused. Users read the messages in conditions and events.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("metadata.{0} is missing")]
    MetadataMissing(&'static str),
    /// No valid names of pods and Services follow from this name.
    #[error(
        "invalid name '{0}': use at most 40 characters from a-z, 0-9 and '-', start with a letter, and do not end with '-'"
    )]
    Name(String),
    #[error("replicas must be between 0 and 64, but is {0}")]
    Replicas(i32),
    #[error("{key}: {reason}")]
    Value { key: &'static str, reason: String },
    #[error(transparent)]
    Streams(#[from] StreamsError),
    #[error(transparent)]
    Bridges(#[from] BridgesError),
    #[error(transparent)]
    Pod(#[from] PodError),
    #[error("acl: {0}")]
    Rules(#[from] RulesError),
    #[error(
        "exactly one of kafka, postgres, valkey, hbase and embedded must be set to select the message store"
    )]
    StoreChoice,
    #[error(
        "replicas must be 1 with embedded, or 0 to stop the broker, but is {0}; use another store to run more brokers"
    )]
    EmbeddedReplicas(i32),
    /// Names the field: `name` or `port`.
    #[error("two listeners have the same {0}")]
    DuplicateListener(&'static str),
    /// The brokers would refuse their config file.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

/// Where a cluster keeps messages and state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Store {
    Kafka {
        kafka: Box<Kafka>,
        topics: names::Topics,
    },
    /// Valkey, PostgreSQL or HBase. The operator does not connect to it.
    Database,
    /// On the volume of the only broker.
    Embedded,
}

impl Store {
    /// Whether the store is outside the pods, so that several brokers can use it at the same time.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        *self != Self::Embedded
    }
}

/// A cluster whose spec has passed [`validate`].
#[derive(Debug, Clone, PartialEq)]
pub struct ValidatedCluster {
    /// Name of the resource, with which the names of all objects begin.
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub generation: i64,
    /// 0 to [`REPLICAS_MAX`].
    pub replicas: i32,
    /// `None`: the brokers keep the last image that ran; new ones get the operator's default.
    pub image: Option<String>,
    pub listeners: Vec<Listener>,
    /// Where other pods reach the admin API; `None` if they do not.
    pub admin_port: Option<u16>,
    pub network_policy: Option<ValidatedNetworkPolicy>,
    pub monitoring: Box<Monitoring>,
    pub store: Store,
    /// The config file of every broker.
    pub config: Config,
    pub mounts: Mounts,
    /// The Secrets of a database.
    pub store_mounts: Mounts,
    pub streams: WantedStreams,
    /// The IDs of the removed streams that may be deleted.
    pub streams_to_delete: Vec<String>,
    /// The IDs of the stored streams that the streams of the spec continue.
    pub streams_to_restore: Vec<String>,
    pub bridges: BridgeSetup,
    /// `acl.rules` and `acl.expect`.
    pub rules: RulesFile,
    /// Whether `MqttUser` resources count.
    pub takes_users: bool,
    /// The tenant of each other namespace that can have users.
    pub tenant_namespaces: std::collections::BTreeMap<String, String>,
    /// Deleted users that need no rule.
    pub users_to_forget: Vec<String>,
    pub has_default_user: bool,
    /// Of one broker.
    pub resources: Option<ResourceRequirements>,
    /// Of one broker.
    pub storage: Storage,
    pub pod: ValidatedPod,
    pub allow_rollback: bool,
    /// The operator only reports and changes nothing.
    pub paused: bool,
    /// Kubernetes gives each pod a user id and admits none that asks for one.
    pub gives_user_ids: bool,
}

/// Checks `cluster`.
///
/// # Errors
///
/// The first [`Refusal`]. Only a change of the spec helps.
pub fn validate(cluster: &MqttCluster) -> Result<ValidatedCluster, Refusal> {
    let (validated, refusals) = inspect(cluster)?;
    refusals.into_iter().next().map_or(Ok(validated), Err)
}

/// Converts `cluster` and collects the failed checks. With any of them, the result is sufficient only for users and
/// certificates. An error means that no config follows from the spec.
pub(crate) fn inspect(cluster: &MqttCluster) -> Result<(ValidatedCluster, Vec<Refusal>), Refusal> {
    let metadata = &cluster.metadata;
    let spec = &cluster.spec;
    let name = metadata.name.clone().ok_or(Refusal::MetadataMissing("name"))?;
    let namespace = metadata.namespace.clone().ok_or(Refusal::MetadataMissing("namespace"))?;
    let uid = metadata.uid.clone().ok_or(Refusal::MetadataMissing("uid"))?;
    check_name(&name)?;
    let mut refusals = Refusals::default();
    if !(0..=REPLICAS_MAX).contains(&spec.replicas) {
        refusals.0.push(Refusal::Replicas(spec.replicas));
    }
    refusals.take(check_listeners(&spec.listeners));
    let store = choose_store(&namespace, &name, spec)?;
    let coordination =
        refusals.take(choose_coordination(&store, spec.replicas)).unwrap_or(Coordination::Local);
    let mut mounts = Mounts::default();
    let access = sections(spec, &mut mounts).map_err(|error| wrong("trustedProxies", &error))?;
    let mut config = broker_config(&namespace, &name, spec, coordination, access);
    let store_mounts = add_database(&mut config, &namespace, spec);
    add_diagnostics(&mut config, spec, &mut mounts);
    refusals.take(add_backup(&mut config, spec, &mut mounts).map_err(|(key, reason)| wrong(key, &reason)));
    refusals.take(check_console(&config, spec));
    refusals.take(config.check());
    refusals.take(check_placeholders(&config.auth));
    refusals.take(tenants::check_applied(cluster));
    let rules = refusals.take(cluster_rules(&spec.acl.clone().unwrap_or_default(), &config));
    let validated = ValidatedCluster {
        name,
        namespace,
        uid,
        generation: metadata.generation.unwrap_or_default(),
        replicas: spec.replicas,
        image: spec.image.clone(),
        listeners: spec.listeners.clone(),
        admin_port: admin_port(spec),
        network_policy: spec
            .network_policy
            .as_ref()
            .and_then(|it| refusals.take(network_policy::validate(it))),
        monitoring: spec.monitoring.clone().unwrap_or_default(),
        store,
        rules: rules.unwrap_or_else(|| RulesFile { rules: vec![deny_all()], expect: Vec::new() }),
        streams: refusals.take(wanted_streams(spec, config.partition_count())).unwrap_or_default(),
        tenant_namespaces: refusals
            .take(tenants::validate(spec, &config, metadata.namespace.as_ref()))
            .unwrap_or_default(),
        streams_to_delete: annotations::streams_to_delete(cluster),
        streams_to_restore: annotations::streams_to_restore(cluster),
        bridges: add_bridges(&mut config, &spec.bridges),
        config,
        mounts,
        store_mounts,
        takes_users: spec.takes_users(),
        users_to_forget: annotations::users_to_forget(cluster),
        has_default_user: spec.auth.is_none(),
        resources: spec.resources.clone(),
        storage: spec.storage.clone().unwrap_or_default(),
        pod: spec.pod.as_ref().and_then(|pod| refusals.take(validate_pod(pod))).unwrap_or_default(),
        allow_rollback: spec.allow_rollback,
        paused: spec.paused,
        gives_user_ids: false,
    };
    Ok((validated, refusals.0))
}

#[derive(Default)]
struct Refusals(Vec<Refusal>);

impl Refusals {
    /// Records the error of a failed check.
    fn take<T>(&mut self, checked: Result<T, impl Into<Refusal>>) -> Option<T> {
        checked.map_err(|refusal| self.0.push(refusal.into())).ok()
    }
}

fn choose_store(namespace: &str, name: &str, spec: &MqttClusterSpec) -> Result<Store, Refusal> {
    let databases = [spec.postgres.is_some(), spec.valkey.is_some(), spec.hbase.is_some()];
    match (&spec.kafka, &spec.embedded, databases.into_iter().filter(|is_set| *is_set).count()) {
        (Some(kafka), None, 0) => {
            let prefix =
                kafka.topic_prefix.clone().unwrap_or_else(|| names::default_topic_prefix(namespace, name));
            Ok(Store::Kafka { kafka: Box::new(kafka.clone()), topics: names::Topics::new(prefix) })
        }
        (None, None, 1) => Ok(Store::Database),
        (None, Some(_), 0) => Ok(Store::Embedded),
        _ => Err(Refusal::StoreChoice),
    }
}

fn check_console(config: &Config, spec: &MqttClusterSpec) -> Result<(), Refusal> {
    if !config.admin.accepts_tokens() || spec.listeners.iter().all(|it| it.name != "console") {
        return Ok(());
    }
    let key =
        if config.admin.read_only_token_file.is_none() { "admin.jwt" } else { "admin.readOnlyTokenFile" };
    let name = &config.cluster.0;
    Err(wrong(
        key,
        &format!("the web console needs the Service {name}-console; rename the listener 'console'"),
    ))
}

/// A single broker on a shared store also uses leases, so that scaling up does not change its config.
fn choose_coordination(store: &Store, replicas: i32) -> Result<Coordination, Refusal> {
    if store.is_shared() {
        Ok(Coordination::Kubernetes)
    } else if replicas <= 1 {
        Ok(Coordination::Local)
    } else {
        Err(Refusal::EmbeddedReplicas(replicas))
    }
}

fn check_placeholders(auth: &Auth) -> Result<(), Refusal> {
    if let Some(jwt) = &auth.jwt {
        Terms::new(jwt).map_err(|error| wrong("auth.jwt", &error))?;
    }
    let Some(http) = &auth.http else { return Ok(()) };
    for (key, call, names) in
        [("auth.http.login", &http.login, LOGIN), ("auth.http.rights", &http.rights, RIGHTS)]
    {
        if let Some(call) = call {
            CallTemplate::new(call, names).map_err(|error| wrong(key, &error))?;
        }
    }
    Ok(())
}

fn wrong(key: &'static str, reason: &impl ToString) -> Refusal {
    Refusal::Value { key, reason: reason.to_string() }
}

fn check_name(name: &str) -> Result<(), Refusal> {
    let plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    let starts = name.starts_with(|first: char| first.is_ascii_lowercase());
    if plain && starts && !name.ends_with('-') && name.len() <= NAME_LENGTH_MAX {
        Ok(())
    } else {
        Err(Refusal::Name(name.to_owned()))
    }
}

fn check_listeners(listeners: &[Listener]) -> Result<(), Refusal> {
    for (index, listener) in listeners.iter().enumerate() {
        let earlier = &listeners[..index];
        if earlier.iter().any(|other| other.name == listener.name) {
            return Err(Refusal::DuplicateListener("name"));
        }
        if earlier.iter().any(|other| other.port == listener.port) {
            return Err(Refusal::DuplicateListener("port"));
        }
    }
    Ok(())
}

impl ValidatedCluster {
    /// Whether the brokers coordinate through leases.
    #[must_use]
    pub fn has_leases(&self) -> bool {
        self.config.coordination == Coordination::Kubernetes
    }

    /// The keys of `mounts` and `store_mounts`. Both can use the same Secret.
    pub(crate) fn mounted_keys(&self) -> BTreeMap<Source, BTreeSet<String>> {
        let mut all = self.mounts.keys.clone();
        for (source, keys) in self.store_mounts.keys.clone() {
            all.entry(source).or_default().extend(keys);
        }
        all
    }

    /// Whether the cluster needs a certificate authority.
    #[must_use]
    pub fn has_authority(&self) -> bool {
        self.has_leases() || self.admin_port.is_some()
    }

    #[must_use]
    pub fn group_count(&self) -> u16 {
        self.config.group_count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixtures::{embedded_cluster, kafka_cluster, postgres_cluster, with};
    use serde_json::json;

    #[test]
    fn an_auth_choice_that_lets_nobody_in_is_refused() {
        let cluster = with(kafka_cluster(), json!({"auth": {"mqttUsers": false}}));

        assert!(matches!(validate(&cluster), Err(Refusal::Config(ConfigError::OpenListener { .. }))));
    }

    #[test]
    fn the_device_settings_of_a_listener_reach_the_broker_config() {
        let cluster = |anonymous: bool| {
            let listener = json!({"name": "devices", "port": 1883, "anonymous": anonymous,
                "ignoreCredentials": true, "tcpKeepAliveSecs": 0});
            with(kafka_cluster(), json!({"listeners": [listener]}))
        };

        let listener = validate(&cluster(true)).unwrap().config.listeners.0.remove(0);

        assert_eq!((listener.ignore_credentials, listener.tcp_keep_alive_secs), (true, Some(0)));
        assert!(matches!(validate(&cluster(false)), Err(Refusal::Config(_))));
    }

    #[test]
    fn exactly_one_store_is_accepted() {
        let mut both = kafka_cluster();
        both.spec.embedded = embedded_cluster().spec.embedded;
        let mut neither = kafka_cluster();
        neither.spec.kafka = None;

        let hbase = json!({"hbase": {"bootstrapServers": "master:16000"}});
        for cluster in [kafka_cluster(), embedded_cluster(), postgres_cluster()] {
            assert_eq!(validate(&with(cluster, hbase.clone())), Err(Refusal::StoreChoice));
        }
        assert_eq!(validate(&both), Err(Refusal::StoreChoice));
        assert_eq!(validate(&neither), Err(Refusal::StoreChoice));
        assert!(validate(&kafka_cluster()).is_ok());
        assert!(validate(&embedded_cluster()).is_ok());
    }

    #[test]
    fn embedded_is_one_broker() {
        let mut cluster = embedded_cluster();
        cluster.spec.replicas = 2;

        assert_eq!(validate(&cluster), Err(Refusal::EmbeddedReplicas(2)));
    }

    #[test]
    fn a_single_broker_uses_leases_only_on_a_shared_store() {
        let on_kafka = validate(&with(kafka_cluster(), json!({"replicas": 1}))).unwrap();
        let embedded = validate(&embedded_cluster()).unwrap();

        assert!(on_kafka.has_leases() && on_kafka.config.peers.is_some());
        assert!(!embedded.has_leases() && embedded.config.peers.is_none());
    }

    #[test]
    fn retained_messages_are_bounded_with_either_log() {
        let limits = tidemill_contract::config::Limits { retained_bytes: Some(1_000), ..Default::default() };
        let (mut alone, mut shared) = (embedded_cluster(), kafka_cluster());
        alone.spec.limits = Some(limits.clone());
        shared.spec.limits = Some(limits);

        assert_eq!(validate(&alone).unwrap().config.limits.retained_bytes, Some(1_000));
        assert_eq!(validate(&shared).unwrap().config.limits.retained_bytes, Some(1_000));
    }

    #[test]
    fn a_choice_that_brokers_do_not_take_is_refused_by_its_key() {
        let dead_letters = |topic: &str| json!({"sessions": {"queue": {"deadLetterTopic": topic}}});
        let groups = |first: &str, second: &str| {
            let group = |name: &str| json!({"name": name, "strategy": "sticky"});
            json!({"sharedSubscriptions": {"groups": [group(first), group(second)]}})
        };
        let cases = [
            (json!({"listeners": [{"name": "a", "port": 1883, "trustedProxies": ["lb"]}]}), "trustedProxies"),
            (
                json!({"listeners": [{"name": "a", "port": 1883, "proxyProtocol": true}]}),
                "listeners[0].trustedProxies",
            ),
            (json!({"listeners": [{"name": "a", "port": 8883, "protocol": "mqtts"}]}), "listeners[0].tls"),
            (json!({"acl": {"rules": [{"allow": ["all"], "topics": ["a/#/b"]}]}}), "acl"),
            (json!({"acl": {"expect": ["all is well"]}}), "acl"),
            (json!({"auth": {"http": {"login": {"url": "http://users/${who}"}}}}), "auth.http.login"),
            (json!({"auth": {"jwt": {"jwksUrl": "https://login/keys"}}}), "auth.jwt.claims.aud"),
            (json!({"threads": 0}), "threads"),
            (json!({"threads": 1025}), "threads"),
            (json!({"embedded": {"syncIntervalMs": 5}}), "embedded.syncIntervalMs"),
            (json!({"embedded": {"durability": "none", "syncIntervalMs": 5}}), "embedded.syncIntervalMs"),
            (
                json!({"embedded": {"durability": "interval", "syncIntervalMs": 60_001}}),
                "embedded.syncIntervalMs",
            ),
            (dead_letters("lost/#"), "sessions.queue.deadLetterTopic"),
            (dead_letters("$SYS/lost"), "sessions.queue.deadLetterTopic"),
            (dead_letters("$share/a/b"), "sessions.queue.deadLetterTopic"),
            (dead_letters("lost/{clientID}"), "sessions.queue.deadLetterTopic"),
            (json!({"embedded": {"partitions": 8, "partitionGroups": 9}}), "embedded.partitionGroups"),
            (dead_letters(&"é".repeat(513)), "sessions.queue.deadLetterTopic"),
            (groups("a/b", "c"), "sharedSubscriptions.groups[0].name"),
            (groups("a", "a"), "sharedSubscriptions.groups[1].name"),
            (groups("a*", "ab*"), "sharedSubscriptions.groups[1].name"),
        ];

        for (choice, key) in cases {
            let refusal = validate(&with(embedded_cluster(), choice)).unwrap_err().to_string();
            assert!(refusal.starts_with(key), "{key}: {refusal}");
        }
        let plain = json!({"kafka": {"bootstrapServers": "k:9092", "sasl": {"mechanism": "PLAIN", "secretName": "s"}}});
        let refusal = validate(&with(kafka_cluster(), plain)).unwrap_err().to_string();
        assert!(refusal.starts_with("kafka.tls is missing"), "{refusal}");
        let on_kafka = validate(&with(kafka_cluster(), groups("a", "b"))).unwrap();
        assert!(on_kafka.config.shared_subscriptions.declares("b"));
    }

    #[test]
    fn a_blank_tenant_is_rejected() {
        let with_spec = |keys| with(embedded_cluster(), keys);
        let rejection = |cluster: &MqttCluster| match validate(cluster) {
            Ok(valid) => valid.bridges.rejection.map(|error| error.to_string()).unwrap_or_default(),
            Err(refusal) => refusal.to_string(),
        };
        let bridge = json!({"name": "b", "http": {"url": "http://hook/"}, "out": [{"filter": "#"}]});
        let jwt = json!({"secretFile": {"secretName": "s", "key": "k"}});
        for (keys, parent, field, key) in [
            (
                json!({"streams": [{"name": "s", "filters": ["#"]}]}),
                "/streams/0",
                "tenant",
                "streams[s].tenant",
            ),
            (json!({"bridges": [bridge]}), "/bridges/0", "tenant", "bridges[b].tenant"),
            (json!({"auth": {"jwt": jwt}}), "/auth/jwt", "tenantClaim", "auth.jwt.tenantClaim"),
        ] {
            let mut blank = keys.clone();
            blank.pointer_mut(parent).unwrap()[field] = json!(null);
            let mut applied = with_spec(keys);
            assert_eq!(rejection(&applied), "");
            let annotation = "kubectl.kubernetes.io/last-applied-configuration".to_owned();
            applied.metadata.annotations = Some([(annotation, json!({"spec": blank}).to_string())].into());

            for cluster in [with_spec(blank), applied] {
                assert!(rejection(&cluster).contains(key), "{key}: {}", rejection(&cluster));
            }
        }
    }

    #[test]
    fn a_section_that_the_config_file_shares_can_have_empty_lists() {
        let jwt = json!({"secretFile": {"secretName": "s", "key": "k"}, "methods": []});
        let tenant = json!({"name": "a", "isolated": false, "users": [], "listeners": [], "namespaces": []});

        let config = validate(&with(kafka_cluster(), json!({"auth": {"jwt": jwt}, "tenants": [tenant]})))
            .unwrap()
            .config;

        assert_eq!(json!(config.tenants), json!([{"name": "a", "isolated": false}]));
        assert_eq!(json!(config.auth.jwt), json!({"secretFile": "/etc/tidemill-secrets/s/k"}));
    }

    #[test]
    fn the_topics_are_named_after_namespace_and_cluster_unless_the_spec_says_otherwise() {
        let mut cluster = kafka_cluster();
        let prefix = |cluster: &MqttCluster| match validate(cluster).unwrap().store {
            Store::Kafka { topics, .. } => topics.log(),
            Store::Database | Store::Embedded => panic!("not Kafka"),
        };

        assert_eq!(prefix(&cluster), "messaging.demo.log");
        cluster.spec.kafka.as_mut().unwrap().topic_prefix = Some("iot".to_owned());
        assert_eq!(prefix(&cluster), "iot.log");
    }

    #[test]
    fn names_that_make_no_pod_name_are_refused() {
        for name in ["1st", "a.b", "Upper", "ends-", &"x".repeat(41)] {
            let mut cluster = kafka_cluster();
            cluster.metadata.name = Some(name.to_owned());

            assert_eq!(validate(&cluster), Err(Refusal::Name(name.to_owned())));
        }
    }

    #[test]
    fn a_listener_keeps_port_8443_and_the_admin_api_takes_another() {
        let cluster = with(kafka_cluster(), json!({"listeners": [{"name": "mqtt", "port": 8443}]}));
        let with_admin = |tls| validate(&with(cluster.clone(), json!({"admin": {"tls": tls}})));

        assert_eq!(validate(&cluster).unwrap().admin_port, None);
        assert!(with_admin(json!({})).unwrap_err().to_string().contains("admin.tls.address"));
        assert_eq!(with_admin(json!({"port": 9443})).unwrap().admin_port, Some(9443));
    }

    #[test]
    fn listeners_differ_in_name_and_port() {
        let mut cluster = kafka_cluster();
        let mut second = cluster.spec.listeners[0].clone();
        second.name = "other".to_owned();
        cluster.spec.listeners.push(second);

        assert_eq!(validate(&cluster), Err(Refusal::DuplicateListener("port")));
    }
}
