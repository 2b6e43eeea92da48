//! A Kafka topic that a bridge reads, and a subscriber for its messages.

use crate::client::{Client, connect};
use crate::kafka::kafka_bridges::fixture::{Fixture, LIMIT, open, persistent};
use crate::kafka::kafka_bridges::topic::Topic;
use crate::message::Seen;
use anyhow::ensure;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};
use tidemill_core::packet::{QoS, Version};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::kafka::{Access, KafkaCluster, Listener, Protocol, Settings};
use tidemill_e2e::wait::until;
use tokio::sync::OnceCell;

pub(super) const TARGET: Listener = Listener { name: "TARGET", protocol: Protocol::Plaintext };
pub(super) const CRASH: Listener = Listener { name: "CRASH", protocol: Protocol::Plaintext };
pub(super) const BACKLOG: Listener = Listener { name: "BACKLOG", protocol: Protocol::Plaintext };
pub(super) const UNAVAILABLE: Listener = Listener { name: "UNAVAILABLE", protocol: Protocol::Plaintext };
pub(super) const SLOW: Listener = Listener { name: "SLOW", protocol: Protocol::Plaintext };
pub(crate) const SASL: Listener = Listener { name: "SASL", protocol: Protocol::SaslPlaintext };

/// A Kafka in which SASL users need ACLs.
pub(crate) async fn kafka() -> &'static KafkaCluster {
    static KAFKA: OnceCell<KafkaCluster> = OnceCell::const_new();
    let settings = Settings {
        listeners: vec![TARGET, CRASH, BACKLOG, UNAVAILABLE, SLOW, SASL],
        users: vec![("bridge".into(), "secret".into())],
        access: Access::Listed,
        ..Settings::default()
    };
    KAFKA.get_or_try_init(|| KafkaCluster::start(settings)).await.unwrap()
}

pub(crate) struct Source {
    pub(crate) topic: Topic,
    /// The bridge `data`, which publishes to `commands/KEY`. Its consumer group has the name of the topic.
    pub(crate) bridge: Value,
    producer: FutureProducer,
}

impl Source {
    pub(crate) fn of(topic: Topic) -> Self {
        let bridge = json!({
            "name": "data",
            "kafka": {"bootstrapServers": topic.servers},
            "in": [{"from": topic.name, "topic": "commands/${key}", "group": topic.name}],
        });
        Self { producer: producer(&topic), topic, bridge }
    }

    pub(crate) async fn new(partitions: i32) -> Self {
        let topic = Topic::missing(kafka().await.bootstrap_servers());
        topic.create(partitions).await;
        Self::of(topic)
    }

    /// Changes a key of the route. Returns the new value of `bridges`.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<Value>) -> &[Value] {
        self.bridge["in"][0][key] = value.into();
        self.bridges()
    }

    pub(super) fn bridges(&self) -> &[Value] {
        std::slice::from_ref(&self.bridge)
    }

    /// Starts a broker with the bridge and a subscriber.
    pub(super) async fn start(&self) -> (Fixture, Client) {
        let fixture = Fixture::running(self.bridges()).await;
        let client = subscriber(&fixture.broker).await;
        (fixture, client)
    }

    /// Discards the metadata cache of the producer.
    pub(crate) fn reconnect(&mut self) {
        self.producer = producer(&self.topic);
    }

    pub(super) fn compress(&mut self, codec: &str) {
        self.producer = self.topic.client_config().set("compression.type", codec).create().unwrap();
    }

    pub(super) fn record<'a>(&'a self, key: &'a str) -> FutureRecord<'a, str, str> {
        FutureRecord::to(&self.topic.name).key(key).partition(0)
    }

    pub(super) async fn send(&self, record: FutureRecord<'_, str, str>) {
        self.producer.send(record, LIMIT).await.unwrap();
    }

    /// Writes each value to each partition. The key is the number of the partition.
    pub(crate) async fn write(&self, partitions: std::ops::Range<i32>, values: &[impl AsRef<str>]) {
        let mut deliveries = Vec::new();
        for partition in partitions {
            let key = partition.to_string();
            for value in values {
                let record = self.record(&key).partition(partition).payload(value.as_ref());
                deliveries.push(self.producer.send_result(record).unwrap());
            }
        }
        for delivery in deliveries {
            delivery.await.unwrap().unwrap();
        }
    }

    /// An offset of partition 0.
    pub(super) fn offset(&self, offset: i64) -> TopicPartitionList {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&self.topic.name, 0, Offset::Offset(offset)).unwrap();
        list
    }

    fn group(&self) -> BaseConsumer {
        self.topic.consumer_config().set("group.id", &self.topic.name).create().unwrap()
    }

    pub(super) async fn set_group_offset(&self, offset: i64) {
        let group = self.group();
        let commit = || async { Ok(Some(group.commit(&self.offset(offset), CommitMode::Sync)?)) };
        until("the offset commit", LIMIT, commit).await.unwrap();
    }

    pub(crate) async fn wait_for_group_offset(&self, offset: i64) {
        let group = self.group();
        let check = || async {
            let committed = group.committed_offsets(self.offset(0), LIMIT)?;
            ensure!(committed.elements()[0].offset() == Offset::Offset(offset), "{committed:?}");
            Ok(Some(()))
        };
        until("the offset of the group", LIMIT, check).await.unwrap();
    }
}

fn producer(topic: &Topic) -> FutureProducer {
    topic.client_config().set("enable.idempotence", "true").create().unwrap()
}

/// Starts or resumes a persistent session that is subscribed to `commands/#`.
pub(crate) async fn subscriber(broker: &Broker) -> Client {
    let (mut client, connack) = Client::connect_with(broker.mqtt().address(), persistent("device")).await;
    assert_eq!(connack.body[1], 0, "{connack:?}");
    if connack.body[0] == 0 {
        client.subscribe(&[("commands/#", QoS::AtLeastOnce)]).await;
    }
    client
}

pub(crate) async fn clean_subscriber(broker: &Broker, filter: &str) -> Client {
    let mut client = open(broker, connect(Version::V5, "")).await;
    client.subscribe(&[(filter, QoS::AtLeastOnce)]).await;
    client
}

/// Receives and acknowledges a message.
pub(crate) async fn next(client: &mut Client) -> Seen {
    let seen = Seen::of(&client.receive().await, Version::V5);
    if let Some(id) = seen.id {
        client.puback(id).await;
    }
    seen
}

pub(crate) async fn expect(client: &mut Client, payloads: &[impl AsRef<str>]) {
    for payload in payloads {
        assert_eq!(next(client).await.payload, payload.as_ref());
    }
}
