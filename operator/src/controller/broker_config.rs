//! The config file that every broker of a cluster gets, and its hash.
//!
//! Only what differs from the defaults is written: a newer operator that knows more keys writes the same file for the
//! same spec, so that upgrading it restarts no broker, and an older broker never meets a key it does not know.
//! The packet, mailbox and retained limits are written whenever the spec sets them, because their defaults
//! differ between broker images.

pub(crate) mod access;
pub(crate) mod backup;
pub(crate) mod bridges;
pub(crate) mod databases;
pub(crate) mod diagnostics;
pub(crate) mod hash;
pub(crate) mod kafka;
pub(crate) mod streams;

use serde_json::Value;
use std::path::PathBuf;
use tidemill_contract::config::{self, Config, Coordination, Kafka, Membership, PeerTls, Peers};
use tidemill_contract::{names, ports};
use tidemill_crds::MqttClusterSpec;

/// Mount path of the ConfigMap.
pub(crate) const CONFIG_DIRECTORY: &str = "/etc/tidemill";
/// Mount path of the Secret with the brokers' certificates.
pub(crate) const TLS_DIRECTORY: &str = "/etc/tidemill-tls";
/// Mount path of the Secret with the certificate of the admin API.
pub(crate) const ADMIN_TLS_DIRECTORY: &str = "/etc/tidemill-admin-tls";
/// Common name of the client certificate in the Secret `<cluster>-admin-client`.
pub(crate) const ADMIN_COMMON_NAME: &str = "admin";
/// Mount path of the volume.
pub(crate) const DATA_DIRECTORY: &str = "/var/lib/tidemill";

/// The config of every broker of the cluster. What differs between pods is read from environment variables.
pub(crate) fn broker_config(
    namespace: &str,
    name: &str,
    spec: &MqttClusterSpec,
    coordination: Coordination,
    access: access::Sections,
) -> Config {
    let mut config = Config {
        cluster: config::ClusterName(name.to_owned()),
        listeners: access.listeners,
        admin: config::Admin {
            address: format!("0.0.0.0:{}", ports::ADMIN),
            tls: admin_port(spec).map(admin_tls),
            anonymous: spec.admin.as_ref().and_then(|admin| admin.anonymous).unwrap_or_default(),
            ..config::Admin::default()
        },
        data: config::Data { directory: PathBuf::from(DATA_DIRECTORY) },
        coordination,
        auth: access.auth,
        acl: access.acl,
        ..Config::default()
    };
    if let Some(kafka) = &spec.kafka {
        let prefix =
            kafka.topic_prefix.clone().unwrap_or_else(|| names::default_topic_prefix(namespace, name));
        config.kafka = Some(Kafka {
            topic_prefix: Some(prefix),
            partitions: kafka.partitions,
            partition_groups: Some(groups_of(kafka.partition_groups, kafka.partitions)),
            replication_factor: kafka.replication_factor,
            min_in_sync_replicas: kafka.min_in_sync_replicas,
            ..kafka::access(kafka)
        });
    }
    if let Some(embedded) = &spec.embedded {
        config.embedded = Some(config::Embedded {
            partition_groups: Some(groups_of(embedded.partition_groups, embedded.partitions)),
            ..embedded.clone()
        });
    }
    if coordination == Coordination::Kubernetes {
        config.membership = Membership {
            namespace: Some(namespace.to_owned()),
            ..spec.membership.clone().unwrap_or_default()
        };
        config.peers = Some(peers());
        config.drain = spec.drain.unwrap_or_default();
    }
    config.sessions = spec.sessions.clone().unwrap_or_default();
    config.shared_subscriptions = spec.shared_subscriptions.clone().unwrap_or_default();
    config.mqtt = spec.mqtt.clone().unwrap_or_default();
    config.limits = spec.limits.clone().unwrap_or_default();
    config.threads = spec.threads;
    config.client_events = spec.client_events.unwrap_or_default();
    config.tenants = spec.tenants.iter().map(|tenant| tenant.config.clone()).collect();
    config
}

/// The number is written even if it is the default: the partitioning of a cluster must not change with a later default.
fn groups_of(wanted: Option<u16>, partitions: u16) -> u16 {
    wanted.unwrap_or_else(|| config::default_partition_groups(partitions))
}

/// The port on which the admin API is served to other pods, if the spec asks for that.
pub(crate) fn admin_port(spec: &MqttClusterSpec) -> Option<u16> {
    Some(spec.admin.as_ref()?.tls.as_ref()?.port)
}

fn admin_tls(port: u16) -> config::AdminTls {
    let file = |name| PathBuf::from(ADMIN_TLS_DIRECTORY).join(name);
    config::AdminTls {
        address: format!("0.0.0.0:{port}"),
        ca_file: file("ca.crt"),
        admin_common_names: Some(vec![ADMIN_COMMON_NAME.to_owned()]),
        certificate_file: file("tls.crt"),
        key_file: file("tls.key"),
    }
}

fn peers() -> Peers {
    let file = |name: String| PathBuf::from(TLS_DIRECTORY).join(name);
    Peers {
        address: format!("0.0.0.0:{}", ports::PEERS),
        advertised: None,
        tls: PeerTls {
            ca_file: file("ca.crt".to_owned()),
            certificate_file: file(format!("${{{}}}.crt", names::ENV_MEMBER)),
            key_file: file(format!("${{{}}}.key", names::ENV_MEMBER)),
        },
    }
}

/// Values that are left out of the file. Numbers that must be written in any case are 0 here, which is no valid value.
fn baseline() -> Config {
    Config {
        kafka: Some(Kafka { partitions: 0, replication_factor: 0, min_in_sync_replicas: 0, ..Kafka::at("") }),
        embedded: Some(config::Embedded { partitions: 0, ..config::Embedded::default() }),
        peers: Some(Peers {
            address: format!("0.0.0.0:{}", ports::PEERS),
            advertised: None,
            tls: PeerTls {
                ca_file: PathBuf::new(),
                certificate_file: PathBuf::new(),
                key_file: PathBuf::new(),
            },
        }),
        ..Config::default()
    }
}

pub(crate) fn config_yaml(config: &Config) -> String {
    serde_saphyr::to_string(&config_document(config)).expect("JSON with text keys is YAML")
}

/// The config file without the values of [`baseline`].
fn config_document(config: &Config) -> Value {
    let as_value = |config: &Config| serde_json::to_value(config).expect("a config of plain types is JSON");
    let mut document = as_value(config);
    without_equal(&mut document, &as_value(&baseline()));
    document
}

fn without_equal(value: &mut Value, default: &Value) {
    let (Value::Object(entries), Value::Object(defaults)) = (value, default) else { return };
    entries.retain(|key, entry| {
        let Some(default) = defaults.get(key) else { return true };
        without_equal(entry, default);
        let emptied = entry.is_object() && entry.as_object().is_some_and(serde_json::Map::is_empty);
        entry != default && !emptied
    });
}

#[cfg(test)]
mod tests;
