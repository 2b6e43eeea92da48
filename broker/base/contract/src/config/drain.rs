//! The section `drain`: how a broker of a cluster moves its clients to other brokers.

use super::ConfigError;
use super::check::range;
use super::sections::plain_bool;
use crate::units;
use serde::{Deserialize, Deserializer, Serialize};
use std::time::Duration;

/// The longest shutdown after a drain: closing the remaining connections, leaving the cluster and closing the store.
const SHUTDOWN: Duration = Duration::from_secs(30);

/// Draining and rebalancing of connections. Only keys that are set are serialized, because 0.1.0 rejects all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Drain {
    /// Seconds after SIGTERM in which the broker still accepts clients. Default: 5.
    #[serde(deserialize_with = "units::secs", skip_serializing_if = "Option::is_none")]
    pub delay_secs: Option<u32>,
    /// Connections that the broker closes per second. Default: 500.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections_per_second: Option<u32>,
    /// Seconds after the delay in which the broker closes all connections. Default: 60.
    #[serde(deserialize_with = "units::secs", skip_serializing_if = "Option::is_none")]
    pub timeout_secs: Option<u32>,
    /// Whether a broker with far more connections than the mean closes some of them. Default: true.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "some_plain_bool")]
    pub rebalance: Option<bool>,
}

impl Drain {
    /// `delaySecs` or its default.
    #[must_use]
    pub fn delay(&self) -> Duration {
        Duration::from_secs(self.delay_secs.unwrap_or(5).into())
    }

    /// `connectionsPerSecond` or its default.
    #[must_use]
    pub fn rate(&self) -> u32 {
        self.connections_per_second.unwrap_or(500)
    }

    /// `timeoutSecs` or its default.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_secs.unwrap_or(60).into())
    }

    /// `rebalance` or its default.
    #[must_use]
    pub fn rebalances(&self) -> bool {
        self.rebalance.unwrap_or(true)
    }

    /// The longest time from SIGTERM to the end of the process.
    #[must_use]
    pub fn grace_period(&self) -> Duration {
        self.delay() + self.timeout() + SHUTDOWN
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        range("drain.delaySecs", self.delay().as_secs(), 0..=300, "0 to 300")?;
        range("drain.connectionsPerSecond", self.rate().into(), 1..=1_000_000, "1 to 1000000")?;
        range("drain.timeoutSecs", self.timeout().as_secs(), 1..=3_600, "1 to 3600")
    }
}

pub(super) fn some_plain_bool<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<bool>, D::Error> {
    plain_bool(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    fn config(drain: &str) -> Config {
        serde_saphyr::from_str(&format!("drain: {{{drain}}}")).unwrap()
    }

    #[test]
    fn a_value_out_of_range_is_rejected_with_its_key_and_its_range() {
        for (drain, message) in [
            ("delaySecs: 301", "drain.delaySecs is 301, but must be 0 to 300"),
            ("connectionsPerSecond: 0", "drain.connectionsPerSecond is 0, but must be 1 to 1000000"),
            ("timeoutSecs: 0", "drain.timeoutSecs is 0, but must be 1 to 3600"),
            ("timeoutSecs: 3601", "drain.timeoutSecs is 3601, but must be 1 to 3600"),
        ] {
            assert_eq!(config(drain).check().unwrap_err().to_string(), message);
        }
        assert_eq!(config("delaySecs: 0, timeoutSecs: 3600, rebalance: false").check(), Ok(()));
    }

    #[test]
    fn only_keys_that_are_set_are_serialized() {
        let written = |drain| serde_json::to_value(config(drain)).unwrap().get("drain").cloned();

        assert_eq!(written(""), None);
        assert_eq!(written("delaySecs: 5"), Some(serde_json::json!({"delaySecs": 5})));
    }
}
