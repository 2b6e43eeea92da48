//! The outage harness: a cluster with named faults, under an [audited load](crate::audit).
//! `docs/performance.md#reliability` describes the method.

mod cluster;
mod network;

pub use cluster::{Cluster, Fault, Setup};
pub use network::open_api_relay;

use crate::audit::{Audit, Plan};
use crate::mosquitto::Endpoint;
use std::time::Duration;

/// How long the harness waits for a reaction of the cluster. Tests print the measured times and do not assert them.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// Starts a steady load with every kind of client on every broker. The measurement begins when messages flow.
///
/// # Errors
///
/// When a client is not served.
pub async fn start_load(endpoints: Vec<Endpoint>) -> anyhow::Result<Audit> {
    let plan = Plan::every_kind(endpoints.len());
    let load = Audit::start(endpoints, plan).await?;
    load.wait_for_flow().await?;
    load.begin_measurement();
    Ok(load)
}
