//! The outage harness: a cluster with named faults, a steady load, and a report of what its clients saw.
//! `docs/performance.md#reliability` describes the method.

mod client;
mod cluster;
mod journal;
mod load;
mod network;
mod report;

pub use cluster::{Cluster, Fault, Setup};
pub use journal::Kind;
pub use load::Load;
pub use network::ApiRelay;
pub use report::Report;

use std::time::Duration;

/// How long the harness waits for a reaction of the cluster. Tests print the measured times and do not assert them.
pub const DEADLINE: Duration = Duration::from_secs(60);
