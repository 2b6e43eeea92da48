//! The sections `valkey`, `postgres` and `hbase` of the config file. They contain only the paths of credentials, so a
//! changed Secret restarts no broker. Names and numbers are always written, so that a later default cannot change them.

use super::access::{Mounts, Source};
use super::groups_of;
use std::path::PathBuf;
use tidemill_contract::config::{Config, Hbase, Postgres, Sentinel, StoreTls, Valkey};
use tidemill_contract::names::{default_schema, qualified_cluster};
use tidemill_crds::MqttClusterSpec;

pub(crate) const USERNAME: &str = "username";
pub(crate) const PASSWORD: &str = "password";
pub(crate) const CA: &str = "ca.crt";
pub(crate) const CERTIFICATE: &str = "tls.crt";
pub(crate) const KEY: &str = "tls.key";

/// Adds the database of `spec` to `config`. Returns the keys of Secrets that it needs.
pub(crate) fn add_database(config: &mut Config, namespace: &str, spec: &MqttClusterSpec) -> Mounts {
    let mut mounts = Mounts::default();
    let name = qualified_cluster(Some(namespace), &config.cluster.0);
    let schema = default_schema(Some(namespace), &config.cluster.0);
    config.valkey = spec.valkey.clone().map(|wanted| valkey(*wanted, &name, &mut mounts));
    config.postgres = spec.postgres.clone().map(|wanted| postgres(*wanted, schema, &mut mounts));
    config.hbase = spec.hbase.clone().map(|wanted| hbase(*wanted, name, &mut mounts));
    mounts
}

fn valkey(wanted: tidemill_crds::Valkey, default_prefix: &str, mounts: &mut Mounts) -> Valkey {
    let secret = wanted.secret_name.as_deref();
    Valkey {
        address: wanted.address,
        url_file: wanted.url_from.and_then(|url| mount(Some(&url.secret_name), &url.key, mounts)),
        sentinel: wanted.sentinel.map(|wanted| sentinel(wanted, mounts)),
        username_file: mount(secret.filter(|_| wanted.username.is_none()), USERNAME, mounts),
        username: wanted.username,
        password_file: mount(secret, PASSWORD, mounts),
        prefix: Some(wanted.prefix.unwrap_or_else(|| default_prefix.to_owned())),
        durability: wanted.durability.unwrap_or_default(),
        min_replicas: wanted.min_replicas,
        tls: wanted.tls.map(|wanted| tls(&wanted, mounts)),
        partitions: Some(wanted.partitions),
        partition_groups: Some(groups_of(wanted.partition_groups, wanted.partitions)),
    }
}

fn sentinel(wanted: tidemill_crds::Sentinel, mounts: &mut Mounts) -> Sentinel {
    let secret = wanted.secret_name.as_deref();
    Sentinel {
        addresses: wanted.addresses,
        primary_name: wanted.primary_name,
        username_file: mount(secret.filter(|_| wanted.username.is_none()), USERNAME, mounts),
        username: wanted.username,
        password_file: mount(secret, PASSWORD, mounts),
    }
}

fn postgres(wanted: tidemill_crds::Postgres, default_schema: String, mounts: &mut Mounts) -> Postgres {
    let secret = wanted.secret_name.as_deref();
    Postgres {
        address: wanted.address,
        url_file: wanted.url_from.and_then(|url| mount(Some(&url.secret_name), &url.key, mounts)),
        database: wanted.database,
        durability: wanted.durability,
        username_file: mount(secret.filter(|_| wanted.username.is_none()), USERNAME, mounts),
        username: wanted.username,
        password_file: mount(secret, PASSWORD, mounts),
        schema: Some(wanted.schema.unwrap_or(default_schema)),
        min_replicas: wanted.min_replicas,
        tls: wanted.tls.map(|wanted| tls(&wanted, mounts)),
        partitions: Some(wanted.partitions),
        partition_groups: Some(groups_of(wanted.partition_groups, wanted.partitions)),
    }
}

fn hbase(wanted: tidemill_crds::Hbase, default_table: String, mounts: &mut Mounts) -> Hbase {
    Hbase {
        bootstrap_servers: wanted.bootstrap_servers,
        user: wanted.user,
        table: Some(wanted.table.unwrap_or(default_table)),
        durability: wanted.durability.unwrap_or_default(),
        create_table: wanted.create_table,
        tls: wanted.tls.map(|wanted| tls(&wanted, mounts)),
        partitions: Some(wanted.partitions),
        partition_groups: Some(groups_of(wanted.partition_groups, wanted.partitions)),
    }
}

fn tls(wanted: &tidemill_crds::StoreTls, mounts: &mut Mounts) -> StoreTls {
    StoreTls {
        ca_file: mount(wanted.ca_secret_name.as_deref(), CA, mounts),
        certificate_file: mount(wanted.secret_name.as_deref(), CERTIFICATE, mounts),
        key_file: mount(wanted.secret_name.as_deref(), KEY, mounts),
        verify_hostname: wanted.verify_hostname,
    }
}

fn mount(secret: Option<&str>, key: &str, mounts: &mut Mounts) -> Option<PathBuf> {
    Some(mounts.add_key(Source::Secret(secret?.to_owned()), key))
}
