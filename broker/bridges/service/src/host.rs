//! The broker that runs the tasks of bridges.

use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::Validity;
use tidemill_core::format::StorageFormat;
use tidemill_core::partition::Partitioning;
use tidemill_runtime::format::FormatGate;
use tidemill_server::router::Router;

/// How often a task checks an invalid membership.
pub(crate) const VALIDITY_INTERVAL: Duration = Duration::from_millis(50);

/// The parts of the broker that tasks use.
pub struct Host {
    pub router: Arc<Router>,
    pub validity: Arc<Validity>,
    pub format: FormatGate,
    pub partitioning: Partitioning,
    /// The prefix of the cluster's Kafka topics, or the name of the cluster.
    pub prefix: String,
    pub member: Option<String>,
    pub packet_bytes_max: usize,
    /// Whether every broker that can own a buffer reads kept messages.
    pub may_keep: Box<dyn Fn() -> bool + Send + Sync>,
}

/// For a route that has failed for every message while [`Host::may_keep`] is false. The route can be correct.
pub(crate) const ROLLBACK_REMEDY: &str = "no message can be kept with allowRollback or a broker of 0.2.0, so correct the route, remove allowRollback, or set keptBytes to 0 temporarily, which discards failed messages";

impl Host {
    /// Why a bridge has no room for a kept message.
    pub(crate) fn keep_limit(&self) -> &'static str {
        if (self.may_keep)() {
            "check keptBytes"
        } else {
            "allowRollback is set, or a broker has version 0.2.0"
        }
    }

    /// The default consumer group of `bridge`, and the start of its transactional IDs.
    pub(crate) fn kafka_name(&self, bridge: &str) -> String {
        format!("{}.bridge.{bridge}", self.prefix)
    }

    /// Completes when tasks may store their state.
    pub(crate) async fn wait_for_format(&self) {
        drop(self.format.subscribe().wait_for(|format| *format >= StorageFormat::V2).await);
    }

    pub(crate) async fn wait_until_valid(&self) {
        while !self.validity.is_valid() {
            tokio::time::sleep(VALIDITY_INTERVAL).await;
        }
    }
}
