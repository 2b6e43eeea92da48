//! Validates the sections `valkey`, `postgres` and `hbase`.

use super::{Hbase, Postgres, Sentinel, StoreTls, Valkey, ValkeyDurability};
use crate::config::Sessions;
use crate::config::check::{
    ConfigError, PLAIN_NAME, conflict, invalid_name, is_host_and_port, is_plain_name, missing, range,
};
use crate::names::POSTGRES_NAME_BYTES_MAX;
use std::path::Path;

const ADDRESSES_MAX: usize = 16;

impl Valkey {
    pub(in crate::config) fn check(&self, sessions: &Sessions) -> Result<(), ConfigError> {
        match (&self.address, &self.sentinel) {
            (None, None) if self.url_file.is_some() => {
                check_path("valkey.urlFile".to_owned(), self.url_file.as_deref())?
            }
            _ if self.url_file.is_some() => {
                return Err(conflict(
                    "valkey.urlFile",
                    "cannot be combined with valkey.address or valkey.sentinel",
                ));
            }
            (Some(list), None) => check_addresses("valkey.address", list.split(',').map(str::trim))?,
            (None, Some(sentinel)) => sentinel.check()?,
            (None, None) => {
                return Err(missing("valkey.address", "set it to host:port, or set valkey.sentinel"));
            }
            (Some(_), Some(_)) => {
                return Err(conflict("valkey.sentinel", "cannot be combined with valkey.address"));
            }
        }
        let has_user = check_user("valkey", self.username.as_deref(), self.username_file.as_deref())?;
        check_password(
            "valkey.passwordFile",
            self.password_file.as_deref(),
            has_user && self.url_file.is_none(),
        )?;
        check_name("valkey.prefix", self.prefix.as_deref(), is_plain_name, PLAIN_NAME)?;
        if self.durability == ValkeyDurability::Server && self.min_replicas() > 0 {
            let reason = "has no effect with valkey.durability: server; remove it, or use fsync or replicas";
            return Err(conflict("valkey.minReplicas", reason));
        }
        range("valkey.minReplicas", self.min_replicas().into(), 0..=16, "0 to 16")?;
        check_tls("valkey", self.tls.as_ref())?;
        if sessions.queue.age_secs.is_none() {
            return Err(missing(
                "sessions.queue.ageSecs",
                "Valkey keeps the message log in memory from the oldest queued message on; set the number of seconds \
                 after which a queued message is dropped, such as 3600",
            ));
        }
        Ok(())
    }
}

impl Sentinel {
    fn check(&self) -> Result<(), ConfigError> {
        check_addresses("valkey.sentinel.addresses", self.addresses.iter().map(String::as_str))?;
        let key = "valkey.sentinel.primaryName";
        if self.primary_name.is_empty() {
            return Err(missing(key, "set it to the name in the Sentinel setting `sentinel monitor`"));
        }
        check_name(key, Some(&self.primary_name), is_plain_name, PLAIN_NAME)?;
        let has_user =
            check_user("valkey.sentinel", self.username.as_deref(), self.username_file.as_deref())?;
        check_password("valkey.sentinel.passwordFile", self.password_file.as_deref(), has_user)
    }
}

impl Postgres {
    pub(in crate::config) fn check(&self) -> Result<(), ConfigError> {
        let has_url = self.url_file.is_some();
        check_path("postgres.urlFile".to_owned(), self.url_file.as_deref())?;
        if !has_url {
            check_addresses("postgres.address", self.address.split(',').map(str::trim))?;
        } else if !self.address.is_empty() {
            return Err(conflict("postgres.urlFile", "cannot be combined with postgres.address"));
        }
        if self.trusts_server() && self.min_replicas() > 0 {
            return Err(conflict(
                "postgres.minReplicas",
                "has no effect with postgres.durability: server; remove it",
            ));
        }
        let database = &self.database;
        if database.is_empty() && !has_url {
            return Err(missing("postgres.database", "set it to the name of an existing database"));
        }
        // libpq accepts a connection string here, so the value may contain a password.
        if !(database.is_empty() || is_text(database))
            || database.len() > POSTGRES_NAME_BYTES_MAX
            || database.contains(['=', '/'])
        {
            let reason = "must be a database name of at most 63 bytes, not a URL or a connection string";
            return Err(conflict("postgres.database", reason));
        }
        if !check_user("postgres", self.username.as_deref(), self.username_file.as_deref())? && !has_url {
            return Err(missing("postgres.username", "set it or postgres.usernameFile"));
        }
        check_password("postgres.passwordFile", self.password_file.as_deref(), false)?;
        let allowed = "1 to 63 lowercase letters, digits or '_', not starting with a digit or 'pg_'";
        check_name("postgres.schema", self.schema.as_deref(), is_schema, allowed)?;
        range("postgres.minReplicas", self.min_replicas().into(), 0..=16, "0 to 16")?;
        check_tls("postgres", self.tls.as_ref())
    }
}

impl Hbase {
    pub(in crate::config) fn check(&self) -> Result<(), ConfigError> {
        check_addresses("hbase.bootstrapServers", self.bootstrap_servers.split(',').map(str::trim))?;
        if !self.user.as_deref().is_none_or(is_text) {
            return Err(conflict("hbase.user", TEXT));
        }
        let allowed = "TABLE or NAMESPACE:TABLE outside the namespace hbase; both consist of letters, digits or '_', \
                       and TABLE may also contain '-' or '.' after a first letter or digit";
        check_name("hbase.table", self.table.as_deref(), is_table, allowed)?;
        check_tls("hbase", self.tls.as_ref())
    }
}

/// No error contains an invalid address, because a URL or a connection string may contain a password.
fn check_addresses<'a>(
    key: &'static str,
    addresses: impl Iterator<Item = &'a str>,
) -> Result<(), ConfigError> {
    let addresses: Vec<_> = addresses.collect();
    if addresses.iter().all(|address| address.is_empty()) {
        return Err(missing(key, "set it to host:port"));
    }
    if addresses.len() > ADDRESSES_MAX {
        return Err(conflict(key, "must have at most 16 addresses"));
    }
    if addresses.iter().any(|address| address.contains(['/', '@', '='])) {
        let reason = if key.ends_with(".address") {
            "must be host:port, not a URL or a connection string; save a URL in a file, and set urlFile"
        } else {
            "must be host:port, not a URL or a connection string; credentials and TLS have their own keys"
        };
        return Err(conflict(key, reason));
    }
    for (index, address) in addresses.iter().enumerate() {
        let is_plain = address.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:[]".contains(&byte));
        if !is_plain || address.len() > 260 || !is_host_and_port(address) {
            let reason =
                "each address must be host:port with a port from 1 to 65535; put an IPv6 address in brackets";
            return Err(conflict(key, reason));
        }
        // A duplicate Sentinel would count twice for the majority.
        if addresses[..index].iter().any(|earlier| earlier.eq_ignore_ascii_case(address)) {
            return Err(conflict(key, "contains an address twice; remove the duplicate"));
        }
    }
    Ok(())
}

/// Returns whether a user is configured.
fn check_user(section: &str, name: Option<&str>, file: Option<&Path>) -> Result<bool, ConfigError> {
    if !name.is_none_or(is_text) {
        return Err(conflict(format!("{section}.username"), TEXT));
    }
    let file_key = format!("{section}.usernameFile");
    if name.is_some() && file.is_some() {
        return Err(conflict(file_key, "cannot be combined with username"));
    }
    check_path(file_key, file)?;
    Ok(name.is_some() || file.is_some())
}

fn check_password(key: &'static str, file: Option<&Path>, is_required: bool) -> Result<(), ConfigError> {
    if is_required && file.is_none() {
        return Err(missing(key, "a username requires a password"));
    }
    check_path(key.to_owned(), file)
}

fn check_tls(section: &str, tls: Option<&StoreTls>) -> Result<(), ConfigError> {
    let Some(StoreTls { ca_file, certificate_file, key_file, verify_hostname }) = tls else { return Ok(()) };
    if *verify_hostname == Some(false) && ca_file.is_none() {
        return Err(conflict(format!("{section}.tls.verifyHostname"), "false requires the CA of the server"));
    }
    for (key, file) in [("caFile", ca_file), ("certificateFile", certificate_file), ("keyFile", key_file)] {
        check_path(format!("{section}.tls.{key}"), file.as_deref())?;
    }
    if certificate_file.is_some() != key_file.is_some() {
        return Err(conflict(format!("{section}.tls"), "certificateFile and keyFile must be set together"));
    }
    Ok(())
}

fn check_path(key: String, file: Option<&Path>) -> Result<(), ConfigError> {
    match file {
        Some(file) if file.as_os_str().is_empty() => Err(conflict(key, "must not be empty")),
        Some(file) if file.starts_with("~") => Err(conflict(key, "~ is not expanded; use the full path")),
        // A later error would print the password in the value.
        Some(file) if ["://", "password="].iter().any(|part| file.to_string_lossy().contains(part)) => {
            Err(conflict(key, "must be the path of a file, not a URL or a connection string"))
        }
        Some(_) | None => Ok(()),
    }
}

fn check_name(
    key: &'static str,
    name: Option<&str>,
    is_valid: fn(&str) -> bool,
    allowed: &'static str,
) -> Result<(), ConfigError> {
    let invalid = name.filter(|name| !is_valid(name));
    invalid.map_or(Ok(()), |name| Err(invalid_name(key, name, allowed)))
}

const TEXT: &str = "must be 1 to 253 bytes without control characters or surrounding spaces";

fn is_text(text: &str) -> bool {
    (1..=253).contains(&text.len()) && text.trim() == text && !text.contains(char::is_control)
}

fn is_schema(name: &str) -> bool {
    name.len() <= POSTGRES_NAME_BYTES_MAX
        && name.starts_with(|first: char| !first.is_ascii_digit())
        && !name.starts_with("pg_")
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
}

fn is_table(name: &str) -> bool {
    let (namespace, table) = name.split_once(':').unwrap_or(("default", name));
    is_plain_name(namespace)
        && !namespace.contains(['-', '.'])
        && namespace != "hbase"
        && is_plain_name(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_instead_of_a_path_is_rejected_without_its_password() {
        let postgres = Postgres { url_file: Some("postgres://u:hidden@h/d".into()), ..Postgres::default() };
        let error = postgres.check().unwrap_err().to_string();
        assert!(error.contains("postgres.urlFile") && !error.contains("hidden"), "{error}");
    }
}
