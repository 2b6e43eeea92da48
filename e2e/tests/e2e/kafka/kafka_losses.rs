//! A broker whose log in Kafka has lost something, or has something in it that no broker wrote: sessions go on, and what is
//! missing is counted. Needs a Kafka broker at `$TIDEMILL_E2E_KAFKA` (`host:port`).

use crate::client::{Client, connect};
use crate::http;
use crate::kafka::log_kafka::storage;
use rdkafka::admin::{AdminOptions, NewPartitions};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use std::net::SocketAddr;
use std::time::Duration;
use tidemill_contract::config::{Config, Kafka};
use tidemill_contract::names::Topics;
use tidemill_core::packet::{Connect, QoS, Version};
use tidemill_core::partition::{Partition, Partitioning, QueueKind};
use tidemill_core::state::key::StateKey;
use tidemill_core::state::value::PartitionOwner;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kafka::{admin_client, client_config, single_replica};
use tidemill_e2e::wait::{until, until_true};
use tidemill_kafka::{Admin, ClientSettings, TopicCreation, watermark_probe, watermarks};
use tidemill_store::state::{CommitOutcome, State, StateWrite};
use tidemill_store_kafka::KafkaStorage;

const SESSION: &str = "away";
const PATIENCE: Duration = Duration::from_secs(60);

/// One broker with one persistent session, which is subscribed to `t` and away.
struct Scene {
    broker: Broker,
    kafka: Kafka,
    published: u16,
}

impl Scene {
    async fn new(name: &str) -> Self {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        let prefix = format!("e2e.losses.{name}.{}", now.as_millis());
        let kafka = single_replica(kafka().unwrap(), &prefix, 2, Some(1));
        let broker = Broker::on_kafka(kafka.clone()).await.unwrap();
        let mut scene = Self { broker, kafka, published: 0 };
        let mut session = scene.come_back().await;
        session.subscribe(&[("t", QoS::AtLeastOnce)]).await;
        session.finish().await;
        scene
    }

    fn topics(&self) -> Topics {
        Topics::new(self.kafka.topic_prefix.clone().unwrap())
    }

    fn partition(&self) -> Partition {
        Partitioning::new(2, 1).unwrap().partition_of(QueueKind::Session, SESSION)
    }

    async fn come_back(&mut self) -> Client {
        let session = Connect { clean_start: false, ..connect(Version::V3_1_1, SESSION) };
        let (client, connack) = Client::connect_with(self.broker.mqtt().address(), session).await;
        assert_eq!(connack.body[1], 0, "{}", self.broker.log().unwrap());
        client
    }

    /// Publishes `count` more numbers.
    async fn publish(&mut self, count: u16) {
        let mut publisher = Client::connect(self.broker.mqtt().address(), Version::V3_1_1, "publisher").await;
        for _ in 0..count {
            let number = self.published;
            publisher.publish("t", number.to_string().as_bytes(), Some(number + 1)).await;
            assert_eq!(publisher.receive().await.first_byte, 0x40, "a PUBACK");
            self.published += 1;
        }
    }

    /// The session comes back, gets these numbers, and leaves.
    async fn expect(&mut self, numbers: std::ops::Range<u16>) {
        let mut session = self.come_back().await;
        for number in numbers {
            let (_, id, payload) = session.receive().await.message();
            assert_eq!(String::from_utf8(payload).unwrap(), number.to_string());
            session.puback(id.unwrap()).await;
        }
        assert_eq!(session.ping().await, [], "nothing more");
        session.finish().await;
    }

    fn admin(&self) -> SocketAddr {
        self.broker.admin().address()
    }

    /// Accepts a loss at `path`, and waits until nothing is refused there.
    async fn accept(&self, path: &str) {
        assert_eq!(http::request(self.admin(), "POST", path).await.status, 202);
        let served = async || Ok(http::request(self.admin(), "POST", path).await.status == 204);
        until_true("the partition is served", PATIENCE, served).await.unwrap();
    }

    async fn wait_for_metric(&self, name: &str, at_least: f64) {
        self.broker.wait_for_metric(name, |value| value >= at_least).await.unwrap();
    }
}

/// Appends a record that is not of a broker to each partition.
fn send_text(topic: &str) {
    let producer: BaseProducer = client_config(&kafka().unwrap()).create().unwrap();
    for partition in 0..2 {
        let record = BaseRecord::<(), _>::to(topic).partition(partition);
        producer.send(record.payload("a line of text")).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(PATIENCE).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_of_text_in_the_log_keeps_no_session_from_its_messages() {
    let mut scene = Scene::new("foreign").await;
    scene.publish(5).await;

    send_text(&scene.topics().log());
    scene.publish(5).await;

    scene.expect(0..10).await;
    scene.wait_for_metric("tidemill_owner_records_unreadable_total", 2.0).await;
    scene.broker.terminate_and_restart().await.unwrap();
    scene.publish(1).await;
    scene.expect(10..11).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_deleted_below_a_session_is_counted_and_the_session_goes_on() {
    let mut scene = Scene::new("deleted").await;
    scene.publish(10).await;
    scene.broker.terminate().await.unwrap();

    let settings = ClientSettings::plaintext(kafka().unwrap());
    let (topic, partition) = (scene.topics().log(), i32::from(scene.partition().0));
    let probe = watermark_probe(&settings, 1 << 20).unwrap();
    let asked = topic.clone();
    let (_, end) =
        tokio::task::spawn_blocking(move || watermarks(&probe, &asked, partition)).await.unwrap().unwrap();
    let admin = Admin::connect(&settings, "test", PATIENCE).unwrap();
    admin.delete_records(&topic, partition, end - 4).await.unwrap();
    scene.broker.restart().await.unwrap();

    scene.expect(6..10).await;
    scene.wait_for_metric("tidemill_owner_records_lost_total", 6.0).await;
    assert!(scene.broker.metric("tidemill_owner_refused_partitions").await.unwrap() == 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_lost_its_end_serves_its_sessions_again_when_that_is_accepted() {
    let mut scene = Scene::new("end").await;
    scene.publish(5).await;
    scene.broker.terminate().await.unwrap();
    know_more_than_the_log_has(&scene, 1_000).await;
    scene.broker.relaunch().unwrap();
    scene.wait_for_metric("tidemill_owner_refused_partitions", 1.0).await;

    let refused = http::request(scene.admin(), "GET", "/v1/partitions/refused").await.json();
    assert_eq!(refused["partitions"][0]["partition"], scene.partition().0);
    scene.accept(&format!("/v1/partitions/{}/accept-loss", scene.partition().0)).await;

    scene.publish(2).await;
    scene.expect(0..7).await;
}

/// Waits until Kafka shows so many partitions of `topic`; 0 if it does not exist.
async fn wait_for_partitions(topic: &str, count: usize) {
    let admin = Admin::connect(&ClientSettings::plaintext(kafka().unwrap()), "test", PATIENCE).unwrap();
    let is_shown = async || {
        let shown = admin.describe(&[topic.to_owned()]).await?.get(topic).map_or(0, |topic| topic.partitions);
        Ok((shown == count).then_some(()))
    };
    until(topic, PATIENCE, is_shown).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn another_log_is_noticed_although_it_is_longer_than_the_former_one() {
    let mut scene = Scene::new("other").await;
    scene.publish(5).await;
    scene.expect(0..5).await;
    scene.broker.terminate().await.unwrap();

    let log = scene.topics().log();
    admin_client(&kafka().unwrap()).delete_topics(&[&log], &AdminOptions::new()).await.unwrap();
    wait_for_partitions(&log, 0).await;
    storage::connect(&storage::settings_of(&scene.kafka)).await;
    (0..10).for_each(|_| send_text(&log));
    scene.broker.relaunch().unwrap();

    scene.wait_for_metric("tidemill_owner_refused_partitions", 2.0).await;
    scene.publish(3).await;
    scene.accept("/v1/partitions/accept-loss").await;
    scene.expect(5..8).await;
    scene.broker.terminate_and_restart().await.unwrap();
    scene.publish(1).await;
    scene.expect(8..9).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_that_somebody_adds_stay_unused_and_a_config_that_uses_them_is_refused() {
    let mut scene = Scene::new("added").await;
    scene.publish(5).await;
    scene.broker.terminate().await.unwrap();
    let (topics, admin) = (scene.topics(), admin_client(&kafka().unwrap()));
    for topic in [topics.log(), topics.state(), topics.index(), topics.retained(), topics.backlog()] {
        admin.create_partitions([&NewPartitions::new(&topic, 3)], &AdminOptions::new()).await.unwrap();
        wait_for_partitions(&topic, 3).await;
    }

    let folder = tempfile::tempdir().unwrap();
    let config = Config { kafka: Some(Kafka { partitions: 3, ..scene.kafka.clone() }), ..Config::default() };
    let other = Broker::spawn(folder.path(), config, &[]).unwrap();
    assert!(!other.wait_for_end(PATIENCE).await.unwrap().success());
    assert!(other.log().unwrap().contains("was written for 2 partitions instead of 3"));

    scene.broker.restart().await.unwrap();
    scene.expect(0..5).await;
}

/// Stores that the partition of the session was read farther than its log goes, as when all replicas of the log lose what
/// they had not written back.
async fn know_more_than_the_log_has(scene: &Scene, records: u64) {
    let settings = storage::settings_of(&scene.kafka);
    let storage = KafkaStorage::connect(settings, TopicCreation::Check).await.unwrap();
    let partitioning = Partitioning::new(2, 1).unwrap();
    let partition = scene.partition();
    let group = partitioning.group_of(partition);
    let mut opened = storage.open(group, partitioning.partitions_of(group).collect()).await.unwrap();
    let key = StateKey::Owner { partition }.encode();
    let stored = opened.entries.iter().find(|entry| entry.key == key).unwrap().value.clone();
    let mut owner = PartitionOwner::decode(stored).unwrap();
    owner.processed += records;
    let write = StateWrite { partition, key, value: Some(owner.encode()) };
    assert_eq!(opened.writer.commit(vec![write].into()).await, CommitOutcome::Committed);
}
