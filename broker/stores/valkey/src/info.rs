//! The output of `INFO`, and the check of the server's settings.

use std::collections::HashMap;
use tidemill_contract::config::ValkeyDurability;

/// The settings that `INFO` does not show, with the values that `durability: fsync` requires.
pub(crate) const FSYNC_SETTINGS: [(&str, &str); 2] =
    [("appendfsync", "always"), ("no-appendfsync-on-rewrite", "no")];

pub(crate) struct Info(pub(crate) String);

impl Info {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.get("role") == Some("master")
    }

    pub(crate) fn is_sentinel(&self) -> bool {
        self.get("sentinel_masters").is_some()
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.get("cluster_enabled") == Some("1")
    }

    /// It changes when a server restarts or is promoted.
    pub(crate) fn replication_id(&self) -> &str {
        self.get("master_replid").unwrap_or_default()
    }

    /// Identifies the server process.
    pub(crate) fn run_id(&self) -> &str {
        self.get("run_id").unwrap_or_default()
    }

    pub(crate) fn online_replicas(&self) -> u16 {
        let online =
            self.0.lines().filter(|line| line.starts_with("slave") && line.contains(",state=online"));
        online.count().try_into().unwrap_or(u16::MAX)
    }

    pub(crate) fn memory_limit(&self) -> Option<u64> {
        self.number("maxmemory").filter(|&limit| limit > 0)
    }

    /// The reserve is a quarter of `maxmemory`, and at least 32 MiB.
    pub(crate) fn has_reserve(&self) -> bool {
        self.memory_limit()
            .zip(self.number("used_memory"))
            .is_some_and(|(limit, used)| used < limit + (limit / 4).max(32 << 20))
    }

    pub(crate) fn version(&self) -> String {
        match self.get("valkey_version") {
            Some(version) => format!("Valkey {version}"),
            None => format!("Redis {}", self.get("redis_version").unwrap_or("(unknown version)")),
        }
    }

    /// Returns the warnings, or the reason to reject the server. `config` is empty if `CONFIG GET` is unavailable.
    pub(crate) fn check(
        &self,
        config: &HashMap<String, String>,
        durability: ValkeyDurability,
    ) -> Result<Vec<String>, String> {
        let is_fsync = durability == ValkeyDurability::Fsync;
        // Script flags need 7.0, and WAITAOF needs 7.2. Valkey reports 7.2 in this field.
        let minor = if is_fsync { 2 } else { 0 };
        let version = self.get("redis_version").unwrap_or_default().split('.');
        if version.map(|part| part.parse().unwrap_or(0_u32)).lt([7, minor]) {
            return Err(format!("runs {}; upgrade it to 7.{minor} or later", self.version()));
        }
        let mut settings = vec![("maxmemory-policy", self.get("maxmemory_policy"), "noeviction")];
        if is_fsync {
            let append_only = self.get("aof_enabled").map(|flag| if flag == "1" { "yes" } else { "no" });
            settings.push(("appendonly", append_only, "yes"));
            settings.extend(
                FSYNC_SETTINGS.map(|(name, safe)| (name, config.get(name).map(String::as_str), safe)),
            );
        }
        let mut warnings = Vec::new();
        for (name, value, safe) in settings {
            match value {
                Some(value) if value == safe => {}
                // These policies evict only keys with an expiry time, and the store has none.
                Some(policy) if policy.starts_with("volatile-") => {}
                Some(value) => {
                    let alternative =
                        if name == "maxmemory-policy" { "" } else { ", or lower valkey.durability" };
                    return Err(format!(
                        "has `{name} {value}`, which can lose acknowledged messages; set `{name} {safe}`{alternative}"
                    ));
                }
                None => {
                    warnings.push(format!("cannot read the setting {name}; make sure that it is `{safe}`"))
                }
            }
        }
        if self.memory_limit().is_none() {
            warnings
                .push("maxmemory is not set, so a backlog can exhaust the memory of the server".to_owned());
        }
        Ok(warnings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_required_version_depends_on_the_durability() {
        let check = |version, durability| {
            Info(format!("redis_version:{version}\r\n")).check(&HashMap::new(), durability)
        };
        assert_eq!(
            check("7.0.15", ValkeyDurability::Fsync).unwrap_err(),
            "runs Redis 7.0.15; upgrade it to 7.2 or later"
        );
        assert!(check("7.0.15", ValkeyDurability::Replicas).is_ok());
        assert!(check("6.2.14", ValkeyDurability::Server).is_err());
        assert!(check("10.0.0", ValkeyDurability::Fsync).is_ok());
    }

    #[test]
    fn a_replica_that_is_still_copying_the_data_is_not_online() {
        let info =
            "connected_slaves:2\r\nslave0:ip=a,state=online,lag=0\r\nslave1:ip=b,state=wait_bgsave,lag=0\r\n";
        assert_eq!(Info(info.to_owned()).online_replicas(), 1);
    }
}
