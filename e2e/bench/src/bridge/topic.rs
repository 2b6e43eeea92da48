//! A Kafka topic for one measurement.

use super::broker::BRIDGE;
use super::{BRIDGED_TOPIC, TIMEOUT};
use anyhow::{Result, anyhow};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::BaseConsumer;
use serde_json::{Value, json};
use std::time::UNIX_EPOCH;
use tidemill_e2e::wait::until;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

pub(super) const PARTITIONS: i32 = 16;
pub(super) const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The topic is deleted when this value is dropped.
pub(super) struct Topic {
    pub(super) servers: String,
    pub(super) name: String,
    admin: AdminClient<DefaultClientContext>,
}

impl Topic {
    /// Chooses a new name. The topic does not exist yet.
    pub(super) fn new(servers: &str) -> Result<Self> {
        Ok(Self {
            servers: servers.to_owned(),
            name: format!("bench.bridge.{}", UNIX_EPOCH.elapsed()?.as_nanos()),
            admin: ClientConfig::new().set("bootstrap.servers", servers).create()?,
        })
    }

    /// Also waits until each partition has a leader.
    pub(super) async fn create(&self) -> Result<()> {
        let new = NewTopic::new(&self.name, PARTITIONS, TopicReplication::Fixed(1));
        for created in self.admin.create_topics([&new], &options()).await? {
            created.map_err(|(topic, code)| anyhow!("cannot create {topic}: {code}"))?;
        }
        until("the partition leaders", TIMEOUT, || async { self.count_offsets().map(Some) }).await.map(drop)
    }

    /// The number of records and transaction markers.
    pub(super) fn count_offsets(&self) -> Result<usize> {
        block_in_place(|| {
            let consumer: BaseConsumer =
                ClientConfig::new().set("bootstrap.servers", &self.servers).create()?;
            let end = |partition| {
                Ok(usize::try_from(tidemill_kafka::watermarks(&consumer, &self.name, partition)?.1)?)
            };
            (0..PARTITIONS).map(end).sum()
        })
    }

    /// The definition of a direct bridge to this topic.
    pub(super) fn outbound_bridge(&self) -> Value {
        json!({
            "name": BRIDGE,
            "kafka": { "bootstrapServers": self.servers },
            "out": [{ "filter": BRIDGED_TOPIC, "topic": self.name }],
        })
    }
}

impl Drop for Topic {
    fn drop(&mut self) {
        let delete = || Handle::current().block_on(self.admin.delete_topics(&[&self.name], &options()));
        if let Err(error) = block_in_place(delete) {
            eprintln!("cannot delete {}: {error}", self.name);
        }
    }
}

fn options() -> AdminOptions {
    AdminOptions::new().operation_timeout(Some(TIMEOUT))
}
