//! Checks the files that a database section references, and warns about risky settings.

use std::path::PathBuf;
use tidemill_contract::config::{Store, ValkeyDurability};
use tidemill_contract::network::names_this_machine;
use tidemill_store_remote::adapter::CallError;
use tidemill_store_remote::dial::{Dialer, addresses, read_secret};
use tidemill_store_remote::url::DatabaseUrl;

/// Reads the credential and TLS files without connecting, and logs the warnings of a start.
pub(in crate::assembly) fn check(store: Store<'_>) -> Result<(), CallError> {
    let tls = match store {
        Store::Valkey(valkey) => {
            read_credentials("valkey", [&valkey.username_file, &valkey.password_file])?;
            if let Some(sentinel) = &valkey.sentinel {
                read_credentials("valkey.sentinel", [&sentinel.username_file, &sentinel.password_file])?;
            }
            &valkey.tls
        }
        Store::Postgres(postgres) => {
            read_credentials("postgres", [&postgres.username_file, &postgres.password_file])?;
            &postgres.tls
        }
        Store::Hbase(hbase) => &hbase.tls,
        Store::Embedded(_) | Store::Kafka(_) => return Ok(()),
    };
    url_of(store)?;
    warn(store);
    Dialer::new(store.kind(), tls.clone()).check_files()
}

fn url_of(store: Store<'_>) -> Result<DatabaseUrl, CallError> {
    let (file, address) = match store {
        Store::Valkey(valkey) => (&valkey.url_file, valkey.address.as_deref().unwrap_or_default()),
        Store::Postgres(postgres) => (&postgres.url_file, &*postgres.address),
        Store::Hbase(_) | Store::Embedded(_) | Store::Kafka(_) => (&None, ""),
    };
    DatabaseUrl::read(store.kind(), file.as_deref(), address)
}

fn read_credentials(section: &str, files: [&Option<PathBuf>; 2]) -> Result<(), CallError> {
    for (key, file) in ["usernameFile", "passwordFile"].into_iter().zip(files) {
        if let Some(file) = file {
            read_secret(&format!("{section}.{key}"), file)?;
        }
    }
    Ok(())
}

pub(super) fn warn(store: Store<'_>) {
    let kind = store.kind();
    if let Some(setting) = weak_setting(store) {
        tracing::warn!("{kind}.{setting}. {}", store.guarantee());
    }
    if authenticates_without_tls(store) {
        tracing::warn!(
            "{kind}: a password is used on an unencrypted connection to another host; set {kind}.tls"
        );
    }
}

/// The setting with which a single failure can lose acknowledged data.
fn weak_setting(store: Store<'_>) -> Option<&'static str> {
    let no_replicas = |count: u16| (count == 0).then_some("minReplicas is 0");
    match store {
        Store::Valkey(valkey) => match valkey.durability {
            ValkeyDurability::Fsync => no_replicas(valkey.min_replicas()),
            ValkeyDurability::Replicas => Some("durability is replicas"),
            ValkeyDurability::Server => Some("durability is server"),
        },
        Store::Postgres(postgres) if postgres.trusts_server() => Some("durability is server"),
        Store::Postgres(postgres) => no_replicas(postgres.min_replicas()),
        Store::Hbase(_) | Store::Embedded(_) | Store::Kafka(_) => None,
    }
}

fn authenticates_without_tls(store: Store<'_>) -> bool {
    let is_remote = |list: &String| !addresses(list).all(names_this_machine);
    let url = url_of(store).unwrap_or_default();
    match store {
        _ if url.requires_tls => false,
        Store::Valkey(valkey) => {
            let sentinel = valkey.sentinel.as_ref();
            let has_password = valkey.password_file.is_some()
                || url.password.is_some()
                || sentinel.is_some_and(|one| one.password_file.is_some());
            let mut lists = sentinel.into_iter().flat_map(|one| &one.addresses).chain([&url.address]);
            valkey.tls.is_none() && has_password && lists.any(is_remote)
        }
        Store::Postgres(postgres) => {
            postgres.tls.is_none()
                && (postgres.password_file.is_some() || url.password.is_some())
                && is_remote(&url.address)
        }
        Store::Hbase(_) | Store::Embedded(_) | Store::Kafka(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_contract::yaml::parse_config;

    #[test]
    fn only_a_password_for_a_remote_host_without_tls_causes_a_warning() {
        for (yaml, warns) in [
            ("valkey: {address: 'v:1', passwordFile: p}", true),
            ("valkey: {sentinel: {addresses: ['s:1'], passwordFile: p}}", true),
            ("valkey: {address: 'v:1'}", false),
            ("postgres: {address: 'localhost:1, p:1', passwordFile: p}", true),
            ("postgres: {address: 'localhost:1, [::1]:1', passwordFile: p}", false),
            ("postgres: {address: 'p:1', passwordFile: p, tls: {}}", false),
        ] {
            assert_eq!(authenticates_without_tls(parse_config(yaml).unwrap().store()), warns, "{yaml}");
        }
    }
}
