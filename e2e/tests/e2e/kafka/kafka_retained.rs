//! Retained messages in a Kafka that compacts their topic, that others write to, and that goes away.

use crate::processes::processes_bans::{ban, expect_banned, wait_for_cache};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Message, Offset, TopicPartitionList};
use std::time::Duration;
use tidemill_contract::config::Config;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::kafka::{KafkaCluster, Listener, PLAIN, Settings, client_config};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until;
use tokio::sync::OnceCell;

const PATIENCE: Duration = Duration::from_secs(90);
/// For the test that cuts its broker off.
const APART: Listener = Listener { name: "APART", ..PLAIN };

async fn kafka() -> &'static KafkaCluster {
    static KAFKA: OnceCell<KafkaCluster> = OnceCell::const_new();
    let properties = vec!["log.cleaner.backoff.ms=200".to_owned()];
    let settings = Settings { properties, listeners: vec![APART], ..Settings::default() };
    KAFKA.get_or_init(async || KafkaCluster::start(settings).await.unwrap()).await
}

struct Scene {
    broker: Broker,
    topic: String,
    /// For Kafka's own clients.
    tool: ClientConfig,
}

impl Scene {
    async fn new(name: &str, listener: Listener) -> Self {
        let kafka = kafka().await;
        let mut section = kafka.config(name).unwrap();
        section.bootstrap_servers = kafka.bootstrap_servers_of(listener);
        let mut config = Config { kafka: Some(section), ..Config::default() };
        config.limits.retained_bytes = Some(2 << 30);
        config.mqtt.sys_interval_secs = 0;
        let broker = Broker::standalone(config).await.unwrap();
        let tool = client_config(&kafka.bootstrap_servers());
        Self { broker, topic: format!("{name}.retained"), tool }
    }

    async fn client(&self, client_id: &str) -> RawClient {
        let mut client = RawClient::connect(self.broker.mqtt(), 5, client_id, true).await.unwrap().0;
        client.set_patience(PATIENCE);
        client
    }

    async fn retain(&self, messages: &[(&str, &str)]) {
        let mut client = self.client("publisher").await;
        for (topic, payload) in messages {
            client.publish(topic, payload.as_bytes(), 1, true).await.unwrap();
        }
    }

    /// A new subscription gets exactly these.
    async fn expect(&self, messages: &[(&str, &str)]) {
        let mut client = self.client("subscriber").await;
        client.subscribe("#", 0).await.unwrap();
        for (topic, payload) in messages {
            let got = client.next_delivery().await.unwrap();
            assert_eq!((&*got.topic, &*got.payload, got.retain), (*topic, payload.as_bytes(), true));
        }
        client.round_trip().await.unwrap();
        assert_eq!(client.take_deliveries(), []);
    }

    /// The first record in the topic that is not a fence.
    fn first_change(&self) -> String {
        let consumer: BaseConsumer = self.tool.clone().set("group.id", "test").create().unwrap();
        let mut from = TopicPartitionList::new();
        from.add_partition_offset(&self.topic, 0, Offset::Beginning).unwrap();
        consumer.assign(&from).unwrap();
        let mut records = std::iter::repeat_with(|| consumer.poll(PATIENCE).unwrap().unwrap());
        let change = records.find(|record| record.key() != Some(b"$SYS/fence")).unwrap();
        String::from_utf8_lossy(change.payload().unwrap_or_default()).into_owned()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_leaves_the_last_value_of_each_topic_and_nothing_that_was_cleared() {
    let mut scene = Scene::new("compacted", PLAIN).await;
    let eager = AlterConfig::new(ResourceSpecifier::Topic(&scene.topic))
        .set("cleanup.policy", "compact")
        .set("segment.ms", "1")
        .set("min.cleanable.dirty.ratio", "0");
    let admin: AdminClient<DefaultClientContext> = scene.tool.create().unwrap();
    admin.alter_configs([&eager], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
    scene.retain(&[("a", "old"), ("b", "old"), ("a", "new"), ("c", "old"), ("b", ""), ("c", "new")]).await;

    let compacted = async || {
        scene.retain(&[("d", "")]).await;
        Ok(scene.first_change().contains("new").then_some(()))
    };
    until("Kafka has compacted", PATIENCE, compacted).await.unwrap();
    let usual = AlterConfig::new(ResourceSpecifier::Topic(&scene.topic))
        .set("cleanup.policy", "compact")
        .set("max.message.bytes", "4000000");
    admin.alter_configs([&usual], &AdminOptions::new()).await.unwrap().remove(0).unwrap();
    scene.broker.kill_and_restart().await.unwrap();

    scene.expect(&[("a", "new"), ("c", "new")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn text_of_another_program_is_passed_over_and_its_deletion_clears() {
    let mut scene = Scene::new("foreign", PLAIN).await;
    scene.retain(&[("a", "1"), ("b", "2")]).await;

    let producer: BaseProducer = scene.tool.create().unwrap();
    let record = |key| BaseRecord::<str, str>::to(&scene.topic).partition(0).key(key);
    for record in [record("a"), record("#"), record("c").payload("a line of text")] {
        producer.send(record).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(PATIENCE).unwrap();

    scene.expect(&[("b", "2")]).await;
    scene.broker.kill_and_restart().await.unwrap();
    scene.expect(&[("b", "2")]).await;
    assert!(scene.broker.metric("tidemill_retained_damaged").await.unwrap() == 2.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_starts_without_kafka_serves_and_sends_them_when_kafka_is_back() {
    let mut scene = Scene::new("away", APART).await;
    scene.retain(&[("a", "kept")]).await;
    ban(scene.broker.admin(), "banned").await;
    wait_for_cache(&scene.broker).await;
    kafka().await.cut(APART, 1).unwrap();
    scene.broker.kill_and_restart().await.unwrap();

    expect_banned(scene.broker.mqtt(), "banned").await;
    let mut client = scene.client("").await;
    assert_eq!(client.subscribe("#", 0).await.unwrap(), 0);
    client.publish("b", b"live", 0, false).await.unwrap();
    assert_eq!(client.next_delivery().await.unwrap().payload, b"live");
    kafka().await.heal(APART, 1).unwrap();

    assert_eq!(client.next_delivery().await.unwrap().payload, b"kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_ready_has_all_of_them() {
    let count: u32 = if is_soak() { 2_000_000 } else { 50_000 };
    let mut scene = Scene::new("many", PLAIN).await;
    let mut client = scene.client("publisher").await;
    for number in 1..=count {
        let topic = format!("site/{}/{number}", number % 1_000);
        client.publish(&topic, b"21.5", u8::from(number % 1_000 == 0), true).await.unwrap();
    }

    scene.broker.kill_and_restart().await.unwrap();

    assert!(scene.broker.metric("tidemill_retained_messages").await.unwrap() == f64::from(count));
}
