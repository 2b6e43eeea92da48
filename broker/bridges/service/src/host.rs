//! The broker that runs the tasks of bridges.

use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::Validity;
use tidemill_core::partition::Partitioning;
use tidemill_server::router::Router;

/// How often a task checks an invalid membership.
pub(crate) const VALIDITY_INTERVAL: Duration = Duration::from_millis(50);

/// The parts of the broker that tasks use.
pub struct Host {
    pub router: Arc<Router>,
    pub validity: Arc<Validity>,
    pub partitioning: Partitioning,
    /// The prefix of the cluster's Kafka topics, or the name of the cluster.
    pub prefix: String,
    pub member: Option<String>,
    pub packet_bytes_max: usize,
}

impl Host {
    /// The default consumer group of `bridge`, and the start of its transactional IDs.
    pub(crate) fn kafka_name(&self, bridge: &str) -> String {
        format!("{}.bridge.{bridge}", self.prefix)
    }

    pub(crate) async fn wait_until_valid(&self) {
        while !self.validity.is_valid() {
            tokio::time::sleep(VALIDITY_INTERVAL).await;
        }
    }
}
