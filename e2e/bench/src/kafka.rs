//! The Kafka cluster of a benchmark, and its topics.

pub(crate) mod consumer;
pub(crate) mod producer;

use anyhow::{Result, anyhow};
use rdkafka::admin::{AdminOptions, NewTopic, TopicReplication};
use rdkafka::consumer::BaseConsumer;
use std::time::Duration;
use tidemill_contract::config;
use tidemill_e2e::kafka::{KafkaCluster, Reach, Settings, admin_client, client_config, single_replica};
use tidemill_e2e::processes::unique;
use tidemill_e2e::wait::until_ok;
use tidemill_kafka::ClientSettings;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);
const MESSAGE_BYTES_MAX: usize = 1_000_000;

pub(crate) struct Kafka {
    pub(crate) servers: String,
    /// The replication factor of new topics.
    replicas: u16,
    pub(crate) own: Option<KafkaCluster>,
}

impl Kafka {
    pub(crate) fn existing(servers: &str) -> Self {
        Self { servers: servers.to_owned(), replicas: 1, own: None }
    }

    pub(crate) async fn start(nodes: u16, reach: Reach) -> Result<Self> {
        let own = KafkaCluster::start(Settings { brokers: nodes, reach, ..Settings::default() }).await?;
        Ok(Self { servers: own.bootstrap_servers(), replicas: nodes, own: Some(own) })
    }

    /// Empty for an existing cluster.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.own.as_ref().map(KafkaCluster::process_ids).unwrap_or_default()
    }

    /// The config section of brokers with new topics.
    pub(crate) fn store(&self, prefix: &str, partitions: u16, groups: u16) -> config::Kafka {
        config::Kafka {
            replication_factor: self.replicas.cast_signed(),
            min_in_sync_replicas: self.replicas.min(2).cast_signed(),
            ..single_replica(self.servers.clone(), prefix, partitions, Some(groups))
        }
    }

    /// Chooses a name. The topic does not exist yet.
    pub(crate) fn missing_topic(&self, partitions: u16) -> Topic {
        Topic {
            servers: self.servers.clone(),
            name: unique("bench.topic"),
            partitions,
            replicas: self.replicas,
        }
    }

    pub(crate) async fn topic(&self, partitions: u16) -> Result<Topic> {
        let topic = self.missing_topic(partitions);
        topic.create().await.map(|()| topic)
    }
}

/// The topic is deleted when this value is dropped.
pub(crate) struct Topic {
    pub(crate) servers: String,
    pub(crate) name: String,
    partitions: u16,
    replicas: u16,
}

impl Topic {
    /// Also waits until each partition has a leader.
    pub(crate) async fn create(&self) -> Result<()> {
        let in_sync = self.replicas.min(2).to_string();
        let new =
            NewTopic::new(&self.name, self.partitions.into(), TopicReplication::Fixed(self.replicas.into()));
        let options = AdminOptions::new().operation_timeout(Some(TIMEOUT));
        // No admin client exists during a measurement, because its CPU time would be counted.
        let admin = admin_client(&self.servers);
        for created in admin.create_topics([&new.set("min.insync.replicas", &in_sync)], &options).await? {
            created.map_err(|(topic, code)| anyhow!("cannot create {topic}: {code}"))?;
        }
        until_ok("the partition leaders", TIMEOUT, || async { self.count_offsets() }).await.map(drop)
    }

    /// The number of records and transaction markers.
    pub(crate) fn count_offsets(&self) -> Result<u64> {
        block_in_place(|| {
            let consumer: BaseConsumer = client_config(&self.servers).create()?;
            let end = |partition| {
                Ok(u64::try_from(tidemill_kafka::watermarks(&consumer, &self.name, partition)?.1)?)
            };
            (0..self.partitions.into()).map(end).sum()
        })
    }

    /// The defaults of Tidemill, with further properties.
    fn client_settings(&self, properties: &[(&str, &str)]) -> ClientSettings {
        let mut kafka = config::Kafka::at(&self.servers);
        kafka.client.extend(properties.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
        ClientSettings::new(&kafka, None)
    }
}

impl Drop for Topic {
    fn drop(&mut self) {
        let delete =
            async { admin_client(&self.servers).delete_topics(&[&self.name], &AdminOptions::new()).await };
        if let Err(error) = block_in_place(|| Handle::current().block_on(delete)) {
            eprintln!("cannot delete {}: {error}", self.name);
        }
    }
}
