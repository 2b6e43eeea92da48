//! Live settings: the keys that a running broker applies when its config file changes. All other keys need a restart.

use super::{Config, Drain, Limits};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

impl Config {
    /// This config with the live settings of `other`. This function defines which keys are live.
    #[must_use]
    pub fn with_live_settings_of(&self, other: &Self) -> Self {
        Self {
            // Peer links and the Kafka client are sized for the largest packet.
            limits: Limits { maximum_packet_bytes: self.limits.maximum_packet_bytes, ..other.limits.clone() },
            sessions: other.sessions.clone(),
            bridges: other.bridges.clone(),
            tenants: other.tenants.clone(),
            mqtt: other.mqtt.clone(),
            shared_subscriptions: other.shared_subscriptions.clone(),
            // The grace period of the pod depends on the other keys.
            drain: Drain {
                delay_secs: self.drain.delay_secs,
                timeout_secs: self.drain.timeout_secs,
                ..other.drain
            },
            ..self.clone()
        }
    }

    /// The hash of the live settings, which a broker announces in its member Lease.
    ///
    /// It covers only values that differ from the default. A release that adds a key therefore computes the same hash
    /// for the same file. A key whose default changes between releases must be an `Option`.
    #[must_use]
    pub fn live_hash(&self) -> u64 {
        let default = Self::default();
        let mut own = default.with_live_settings_of(self);
        own.limits.omit_previous_defaults();
        let (default, own) = (values(&default), values(&own));
        let changed = own.iter().filter(|(key, value)| default.get(*key) != Some(value));
        xxh3_64(changed.map(|(key, value)| format!("{key}={value}\n")).collect::<String>().as_bytes())
    }

    /// The keys that differ in `other`, such as `limits.inFlight`, in alphabetical order.
    #[must_use]
    pub fn changed_keys(&self, other: &Self) -> Vec<String> {
        let (own, other) = (values(self), values(other));
        let keys: BTreeSet<_> = own.keys().chain(other.keys()).collect();
        keys.into_iter().filter(|key| own.get(*key) != other.get(*key)).cloned().collect()
    }

    /// The keys that differ in `other` and need a restart.
    #[must_use]
    pub fn restart_keys(&self, other: &Self) -> Vec<String> {
        self.with_live_settings_of(other).changed_keys(other)
    }
}

/// All values by their dotted key. A list is one value.
fn values(config: &Config) -> BTreeMap<String, Value> {
    // Only a path that is not UTF-8 fails, and a config file cannot contain one.
    let mut document = serde_json::to_value(config).unwrap_or_default();
    document.sort_all_objects();
    let (mut values, mut pending) = (BTreeMap::new(), vec![(String::new(), document)]);
    while let Some((key, value)) = pending.pop() {
        if let Value::Object(fields) = value {
            let prefix = if key.is_empty() { key } else { key + "." };
            pending.extend(fields.into_iter().map(|(name, value)| (format!("{prefix}{name}"), value)));
        } else {
            values.insert(key, value);
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml::parse_config;

    fn config(yaml: &str) -> Config {
        parse_config(yaml).unwrap()
    }

    #[test]
    fn only_keys_that_are_not_live_need_a_restart() {
        let changed = config(
            "{threads: 2, limits: {inFlight: 7, maximumPacketBytes: 4096}, sessions: {queue: {messages: 5}}, \
             mqtt: {sysIntervalSecs: 1}, sharedSubscriptions: {strategy: sticky}, \
             drain: {connectionsPerSecond: 9, timeoutSecs: 9}}",
        );

        let applied = Config::default().with_live_settings_of(&changed);

        assert_eq!(
            Config::default().restart_keys(&changed),
            ["drain.timeoutSecs", "limits.maximumPacketBytes", "threads"]
        );
        assert_eq!(
            Config::default().changed_keys(&applied),
            [
                "drain.connectionsPerSecond",
                "limits.inFlight",
                "mqtt.sysIntervalSecs",
                "sessions.queue.messages",
                "sharedSubscriptions.strategy"
            ]
        );
    }

    /// Brokers and operators of different releases compare these hashes.
    #[test]
    fn the_hash_covers_exactly_the_live_settings_that_differ_from_the_default() {
        let unchanged =
            config("{threads: 2, limits: {inFlight: 100, maximumPacketBytes: 4096, mailboxMessages: 1000}}");
        let changed =
            config("{limits: {inFlight: 7}, sharedSubscriptions: {groups: [{strategy: sticky, name: a}]}}");

        assert_eq!(unchanged.live_hash(), xxh3_64(b""));
        assert_eq!(
            changed.live_hash(),
            xxh3_64(
                b"limits.inFlight=7\nsharedSubscriptions.groups=[{\"name\":\"a\",\"strategy\":\"sticky\"}]\n"
            )
        );
    }
}
