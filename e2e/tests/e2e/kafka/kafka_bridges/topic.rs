//! Creates, alters and reads the target topic of a bridge.

use super::fixture::{LIMIT, kafka};
use anyhow::ensure;
use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::message::Headers;
use rdkafka::{ClientConfig, Message};
use std::collections::{BTreeMap, BTreeSet};
use tidemill_e2e::kafka::{admin_client, client_config, read_to_end};
use tidemill_e2e::processes::unique;
use tidemill_e2e::wait::{until, until_true};

#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) partition: i32,
    pub(crate) key: Option<String>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) timestamp_ms: i64,
}

impl Record {
    pub(crate) fn new(message: &impl Message) -> Self {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let mut headers = BTreeMap::new();
        for header in message.headers().into_iter().flat_map(Headers::iter) {
            let previous = headers.insert(header.key.to_owned(), text(header.value.unwrap()));
            assert_eq!(previous, None, "duplicate header {}", header.key);
        }
        Self {
            partition: message.partition(),
            key: message.key().map(text),
            value: message.payload().map(<[u8]>::to_vec),
            headers,
            timestamp_ms: message.timestamp().to_millis().unwrap(),
        }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.value.clone().unwrap()).unwrap()
    }
}

pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) servers: String,
    pub(super) admin: AdminClient<DefaultClientContext>,
}

impl Topic {
    /// Chooses a new name and does not create the topic.
    pub(crate) fn missing(servers: String) -> Self {
        Self { name: unique("bridged"), admin: admin_client(&servers), servers }
    }

    /// A [missing](Self::missing) topic on the shared Kafka.
    pub(crate) async fn absent() -> Self {
        Self::missing(kafka().await.bootstrap_servers())
    }

    pub(crate) async fn new(partitions: i32) -> Self {
        let topic = Self::absent().await;
        topic.create(partitions).await;
        topic
    }

    /// The existing topic whose name satisfies `condition`.
    pub(crate) fn find(servers: String, condition: impl Fn(&str) -> bool) -> Self {
        let any = Self::missing(servers);
        let metadata = any.admin.inner().fetch_metadata(None, LIMIT).unwrap();
        let topic = metadata.topics().iter().find(|topic| condition(topic.name())).unwrap();
        Self { name: topic.name().to_owned(), ..any }
    }

    pub(crate) async fn create(&self, partitions: i32) {
        self.create_as(NewTopic::new(&self.name, partitions, TopicReplication::Fixed(1))).await;
    }

    /// `replicas` has the Kafka broker IDs of each partition.
    pub(crate) async fn create_on(&self, replicas: &[&[i32]]) {
        let partitions = replicas.len().try_into().unwrap();
        self.create_as(NewTopic::new(&self.name, partitions, TopicReplication::Variable(replicas))).await;
    }

    async fn create_as(&self, topic: NewTopic<'_>) {
        self.admin.create_topics([&topic], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
        until_true("the new topic", LIMIT, async || Ok(self.partitions() > 0)).await.unwrap();
    }

    pub(crate) async fn set_partitions(&self, count: usize) {
        let change = NewPartitions::new(&self.name, count);
        self.admin.create_partitions([&change], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
        self.wait_for_metadata().await;
    }

    /// Changes a setting and waits until Kafka enforces it.
    pub(crate) async fn set(&self, key: &str, value: &str) {
        let change = AlterConfig::new(ResourceSpecifier::Topic(&self.name)).set(key, value);
        self.admin.alter_configs([&change], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
        self.wait_for_metadata().await;
    }

    /// Kafka applies metadata changes in order. When it lists a new topic, it has applied all earlier changes.
    async fn wait_for_metadata(&self) {
        Self::missing(self.servers.clone()).create(1).await;
    }

    pub(crate) fn client_config(&self) -> ClientConfig {
        client_config(&self.servers)
    }

    pub(crate) fn consumer_config(&self) -> ClientConfig {
        let mut config = self.client_config();
        config.set("group.id", unique("readers")).set("enable.auto.commit", "false");
        config.set("auto.offset.reset", "earliest").set("fetch.wait.max.ms", "100");
        config
    }

    /// Reads all partitions up to their current end.
    pub(crate) async fn records(&self) -> Vec<Record> {
        self.read("read_committed").await
    }

    async fn read(&self, isolation: &str) -> Vec<Record> {
        let records = read_to_end(&self.servers, &self.name, self.partitions(), isolation).await;
        records.unwrap().iter().map(Record::new).collect()
    }

    pub(crate) async fn values(&self) -> Vec<String> {
        self.records().await.iter().map(Record::text).collect()
    }

    /// Waits for the value `last`. Returns all values without padding, and omits blank ones.
    pub(crate) async fn values_through(&self, last: &str) -> Vec<String> {
        let read = || async {
            let mut values: Vec<_> =
                self.values().await.iter().map(|value| value.trim().to_owned()).collect();
            values.retain(|value| !value.is_empty());
            ensure!(values.iter().any(|value| value == last), "{values:?}");
            Ok(Some(values))
        };
        until(&format!("the value {last}"), LIMIT, read).await.unwrap()
    }

    /// Waits for each of the `expected` values. Returns all values.
    pub(crate) async fn values_including(&self, expected: &BTreeSet<String>) -> Vec<String> {
        let read = || async {
            let values = self.values().await;
            let missing = expected - &values.iter().cloned().collect();
            ensure!(missing.is_empty(), "missing: {missing:?}");
            Ok(Some(values))
        };
        until(&format!("all values in {}", self.name), LIMIT, read).await.unwrap()
    }

    /// The values, including those of open and aborted transactions.
    pub(crate) async fn uncommitted_values(&self) -> Vec<String> {
        self.read("read_uncommitted").await.iter().map(Record::text).collect()
    }

    /// The log start offset of partition 0.
    pub(crate) fn start_offset(&self) -> i64 {
        self.admin.inner().fetch_watermarks(&self.name, 0, LIMIT).unwrap().0
    }

    /// All consumer groups of the Kafka cluster.
    pub(crate) fn consumer_groups(&self) -> Vec<String> {
        let list = self.admin.inner().fetch_group_list(None, LIMIT).unwrap();
        list.groups().iter().map(|group| group.name().to_owned()).collect()
    }

    /// The values without the duplicates that a retry can cause.
    pub(crate) async fn distinct_values(&self) -> Vec<String> {
        let mut seen = BTreeSet::new();
        self.values().await.into_iter().filter(|value| seen.insert(value.clone())).collect()
    }

    fn partitions(&self) -> i32 {
        let metadata = self.admin.inner().fetch_metadata(Some(&self.name), LIMIT).unwrap();
        metadata.topics()[0].partitions().len().try_into().unwrap()
    }
}
