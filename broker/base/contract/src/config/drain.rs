//! The section `drain`: how a broker of a cluster moves its clients to other brokers.

use super::ConfigError;
use super::check::range;
use super::sections::plain_bool;
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_with::skip_serializing_none;
use std::time::Duration;

/// The longest shutdown after a drain: closing the remaining connections, leaving the cluster and closing the store.
const SHUTDOWN: Duration = Duration::from_secs(30);

/// Draining and rebalancing of client connections.
#[skip_serializing_none]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields)]
pub struct Drain {
    /// Time in seconds after SIGTERM in which a broker still accepts clients, 0 to 300. It must cover the time that
    /// Services and load balancers need to remove the pod. Default: 5.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 0, max = 300))]
    pub delay_secs: Option<u32>,
    /// Number of connections that a broker closes per second, 1 to 1,000,000. A drain is faster if `timeoutSecs`
    /// requires it. Default: 500.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub connections_per_second: Option<u32>,
    /// Time in seconds after the delay in which a broker closes all its connections, 1 to 3,600. Default: 60.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 1, max = 3600))]
    pub timeout_secs: Option<u32>,
    /// Closes connections of a broker that has far more than the mean, 2 minutes after the set of brokers has changed.
    /// Default: `true`.
    #[serde(deserialize_with = "some_plain_bool")]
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
