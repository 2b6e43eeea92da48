//! The Kafka cluster of a benchmark, and the cost of a load on it.

use crate::pairs::Outcome;
use crate::threads::{Threads, Usage};
use anyhow::Result;
use tidemill_e2e::kafka::{KafkaCluster, Reach, Settings};

pub(crate) struct Kafka {
    pub(crate) servers: String,
    /// The replication factor of new topics.
    pub(crate) replicas: u16,
    own: Option<KafkaCluster>,
}

impl Kafka {
    /// Starts one node for each replica, unless `existing` has the bootstrap servers of a running cluster.
    ///
    /// # Errors
    ///
    /// When a node does not start.
    pub(crate) async fn start(existing: Option<&str>, replicas: u16) -> Result<Self> {
        if let Some(servers) = existing {
            return Ok(Self { servers: servers.to_owned(), replicas, own: None });
        }
        Self::start_own(replicas, Reach::Direct).await
    }

    pub(crate) async fn start_own(replicas: u16, reach: Reach) -> Result<Self> {
        let own = KafkaCluster::start(Settings { brokers: replicas, reach, ..Settings::default() }).await?;
        Ok(Self { servers: own.bootstrap_servers(), replicas, own: Some(own) })
    }

    pub(crate) fn min_in_sync_replicas(&self) -> u16 {
        self.replicas.min(2)
    }

    /// `None` for an existing cluster, whose processes are unknown.
    pub(crate) fn threads(&self) -> Result<Option<Threads>> {
        self.own.as_ref().map(|own| Threads::read(&own.process_ids())).transpose()
    }

    pub(crate) fn usage_since(&self, earlier: Option<Threads>) -> Result<Option<Usage>> {
        Ok(self.threads()?.zip(earlier).map(|(threads, earlier)| threads.since(&earlier)))
    }
}

/// One run of a load on Kafka.
pub(crate) struct Sample {
    pub(crate) outcome: Outcome,
    /// The total of the brokers, or of the producer and the consumer.
    pub(crate) wake_ups: f64,
    pub(crate) kafka: Option<Usage>,
}
