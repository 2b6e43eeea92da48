//! `spec.drain`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// Draining and rebalancing of client connections.
#[skip_serializing_none]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Drain {
    /// Time in seconds after SIGTERM in which a broker still accepts clients, 0 to 300. It must cover the time that
    /// Services and load balancers need to remove the pod. Default: 5.
    #[schemars(range(min = 0, max = 300))]
    pub delay_secs: Option<u32>,
    /// Number of connections that a broker closes per second, 1 to 1,000,000. A drain is faster if `timeoutSecs`
    /// requires it. Default: 500.
    #[schemars(range(min = 1, max = 1_000_000))]
    pub connections_per_second: Option<u32>,
    /// Time in seconds after the delay in which a broker closes all its connections, 1 to 3,600. Default: 60.
    #[schemars(range(min = 1, max = 3600))]
    pub timeout_secs: Option<u32>,
    /// Closes connections of a broker that has far more than the mean, 2 minutes after the set of brokers has changed.
    /// Default: `true`.
    pub rebalance: Option<bool>,
}
