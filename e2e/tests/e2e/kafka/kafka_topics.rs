//! What `tidemill_kafka` does with topics, on a real Kafka.

use rdkafka::admin::AdminOptions;
use std::collections::BTreeMap;
use std::time::Duration;
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::config::Kafka;
use tidemill_contract::names::Topics;
use tidemill_contract::topics::{
    Alteration, ObservedTopic, TRANSACTION_STATE, Topic, TopicNumbers, TopicReport, compare_topics,
    desired_topics,
};
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kafka::{KafkaCluster, SHIPPED, Settings, admin_client, single_replica};
use tidemill_e2e::wait::until_true;
use tidemill_e2e::watched::Watched;
use tidemill_kafka::{Admin, ClientSettings, TopicCreation, ensure_topics, observe_topics};

const REQUEST_MAX: Duration = Duration::from_secs(10);
const NUMBERS: TopicNumbers = TopicNumbers {
    partitions: 2,
    replication_factor: 1,
    min_in_sync_replicas: 1,
    maximum_packet_bytes: 1 << 20,
};

/// The topics of a cluster of this test's own.
struct Cluster {
    settings: ClientSettings,
    admin: Admin,
    names: Topics,
}

impl Cluster {
    fn new(test: &str) -> Self {
        Self::at(&kafka().unwrap(), test)
    }

    fn at(bootstrap_servers: &str, test: &str) -> Self {
        let settings = ClientSettings::plaintext(bootstrap_servers);
        let admin = Admin::connect(&settings, "test", REQUEST_MAX).unwrap();
        Self { settings, admin, names: Topics::new(format!("{test}-{}", std::process::id())) }
    }

    fn desired(&self, numbers: TopicNumbers) -> Vec<Topic> {
        desired_topics(&self.names, numbers)
    }

    async fn observed(&self) -> BTreeMap<String, ObservedTopic> {
        let names: Vec<_> = self.desired(NUMBERS).into_iter().map(|topic| topic.name).collect();
        observe_topics(&self.admin, &self.settings, &self.names, &names).await.unwrap()
    }

    async fn report(&self, numbers: TopicNumbers) -> TopicReport {
        compare_topics(&self.desired(numbers), &self.observed().await)
    }

    async fn create(&self, topics: &[Topic]) {
        self.admin.create(topics).await.unwrap();
        self.admin.wait_for_leaders(topics, REQUEST_MAX).await.unwrap();
    }

    /// As a broker starts that looks after its topics itself.
    async fn ensure(&self, numbers: TopicNumbers) {
        let wanted = self.desired(numbers);
        ensure_topics(&self.settings, &self.names, &wanted, TopicCreation::Create).await.unwrap();
    }
}

async fn delete(topic: &str) {
    let client = admin_client(&kafka().unwrap());
    let options = AdminOptions::new().operation_timeout(Some(REQUEST_MAX));
    let deleted = client.delete_topics(&[topic], &options).await.unwrap();
    assert_eq!(deleted, [Ok(topic.to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_made_again_has_another_id_and_a_missing_one_has_none() {
    let cluster = Cluster::new("ids");
    let log = cluster.names.log();
    let asked = [log.clone(), cluster.names.state()];
    assert!(cluster.admin.topic_ids(&asked).await.unwrap().is_empty());

    cluster.ensure(NUMBERS).await;
    let first = cluster.admin.topic_ids(&asked).await.unwrap();
    delete(&log).await;
    // Kafka confirms a deletion before its brokers have the new metadata.
    let is_missing = async || Ok(!cluster.admin.topic_ids(&asked).await?.contains_key(&log));
    until_true("the deleted topic has no ID", REQUEST_MAX, is_missing).await.unwrap();
    cluster.ensure(NUMBERS).await;
    let second = cluster.admin.topic_ids(&asked).await.unwrap();

    assert!(first[&log].is_some());
    assert_ne!(first[&log], second[&log]);
    assert_eq!(first[&asked[1]], second[&asked[1]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alteration_leaves_all_other_settings_as_they_are() {
    let cluster = Cluster::new("alter");
    cluster.ensure(NUMBERS).await;
    let log = cluster.names.log();
    let before = cluster.observed().await;

    let settings = BTreeMap::from([("retention.ms", "1000".to_owned())]);
    let alteration = Alteration { topic: log.clone(), settings, reasons: Vec::new() };
    cluster.admin.alter(&[alteration]).await.unwrap();

    let after = cluster.observed().await;
    let mut expected = before[&log].clone();
    expected.settings.insert("retention.ms".to_owned(), "1000".to_owned());
    assert_eq!(after[&log], expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_that_kafka_does_not_know_is_refused_with_the_name_of_the_topic() {
    let cluster = Cluster::new("refused");
    cluster.ensure(NUMBERS).await;
    let settings = BTreeMap::from([("retention.ms", "a while".to_owned())]);
    let alteration = Alteration { topic: cluster.names.log(), settings, reasons: Vec::new() };

    let refused = cluster.admin.alter(&[alteration]).await.unwrap_err().to_string();

    assert!(refused.contains(&cluster.names.log()) && refused.contains("a while"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_that_somebody_has_weakened_and_those_of_the_first_release_are_put_right_at_the_start() {
    let cluster = Cluster::new("weak");
    let mut first_release = cluster.desired(NUMBERS);
    for topic in &mut first_release {
        topic.preferences.clear();
    }
    first_release[0].settings.insert("retention.ms", "604800000".to_owned());
    cluster.create(&first_release).await;
    let before = cluster.report(NUMBERS).await;
    let weak = format!("{} has retention.ms=604800000 instead of -1", cluster.names.log());
    assert_eq!(before.refusals(), [weak]);
    assert!(!before.improvements.is_empty());

    cluster.ensure(NUMBERS).await;

    assert_eq!(cluster.report(NUMBERS).await, TopicReport::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_larger_packet_is_allowed_on_the_topics_before_a_broker_starts() {
    let cluster = Cluster::new("larger");
    let larger = TopicNumbers { maximum_packet_bytes: 40 << 20, ..NUMBERS };
    cluster.ensure(NUMBERS).await;
    assert!(!cluster.report(larger).await.refusals().is_empty());

    cluster.ensure(larger).await;

    assert_eq!(cluster.report(larger).await, TopicReport::default());
    // Back again, the topics keep what is stronger.
    cluster.ensure(NUMBERS).await;
    assert_eq!(cluster.report(larger).await.refusals(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_has_its_topic_for_transactions_as_soon_as_somebody_looks() {
    let cluster = Cluster::new("first");

    assert!(cluster.observed().await.contains_key(TRANSACTION_STATE));
}

/// The retained topic with two preferences that Kafka rejects: its segments have at least 1 MiB, and a ratio is at most 1.
fn with_rejected_preferences(cluster: &Cluster) -> Topic {
    let mut topic = cluster.desired(TopicNumbers { maximum_packet_bytes: 1_000, ..NUMBERS }).remove(3);
    topic.preferences.insert("segment.bytes", "300000".to_owned());
    topic.preferences.insert("min.cleanable.dirty.ratio", "-1".to_owned());
    topic
}

async fn assert_other_preferences_apply(cluster: &Cluster, topic: &Topic) {
    let observed = cluster.observed().await;
    let setting = |key: &str| observed[&topic.name].settings[key].clone();
    assert_eq!(setting("segment.ms"), "14400000");
    assert_eq!(setting("min.compaction.lag.ms"), "900000");
    assert_eq!(setting("segment.bytes"), "1200000", "the size is doubled until Kafka accepts it");
    let left = compare_topics(std::slice::from_ref(topic), &observed).improvements;
    assert_eq!(left[0].settings.keys().collect::<Vec<_>>(), [&"min.cleanable.dirty.ratio"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_topic_gets_every_preference_that_kafka_accepts() {
    let cluster = Cluster::new("some-new");
    let topics = [with_rejected_preferences(&cluster)];

    cluster.create(&topics).await;
    assert_other_preferences_apply(&cluster, &topics[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_topic_gets_every_preference_that_kafka_accepts() {
    let cluster = Cluster::new("some-old");
    let topics = [with_rejected_preferences(&cluster)];
    let plain = [Topic { preferences: BTreeMap::new(), ..topics[0].clone() }];
    cluster.create(&plain).await;

    ensure_topics(&cluster.settings, &cluster.names, &topics, TopicCreation::Create).await.unwrap();

    assert_other_preferences_apply(&cluster, &topics[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retained_topic_without_its_compaction_lag_is_served_reported_and_raised() {
    let cluster = Cluster::new("lag");
    let mut topics = cluster.desired(NUMBERS);
    // Kafka rejects a minimum above the maximum, so the maximum has to rise too.
    for (key, value) in [("min.compaction.lag.ms", "0"), ("max.compaction.lag.ms", "60000")] {
        topics[3].preferences.insert(key, value.to_owned());
    }
    cluster.create(&topics).await;
    let section =
        single_replica(kafka().unwrap(), cluster.names.log().strip_suffix(".log").unwrap(), 2, None);
    let watched = Watched::start("lag", Kafka { create_topics: false, ..section }).await.unwrap();
    let words = "retained has min.compaction.lag.ms=0, less than 900000";

    watched.broker.wait_for_issue(words).await.unwrap();
    cluster.ensure(NUMBERS).await;
    let is_resolved = |status: &BrokerStatus| !status.troubles.iter().any(|it| it.reason.contains(words));
    watched.broker.wait_for_status("the end of the health issue", is_resolved).await.unwrap();

    watched.finish().await.unwrap();
}

/// The numbers of a cluster that names none.
const DEFAULTS: TopicNumbers = TopicNumbers {
    partitions: 32,
    replication_factor: 3,
    min_in_sync_replicas: 2,
    maximum_packet_bytes: 1 << 20,
};

async fn three_brokers(properties: Vec<String>) -> KafkaCluster {
    KafkaCluster::start(Settings { brokers: 3, properties, ..Settings::default() }).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kafka_that_keeps_one_copy_of_its_transactions_is_refused_on_the_first_day() {
    let kafka = three_brokers(SHIPPED.map(str::to_owned).to_vec()).await;
    let cluster = Cluster::at(&kafka.bootstrap_servers(), "shipped");
    let wanted = cluster.desired(DEFAULTS);

    let first = ensure_topics(&cluster.settings, &cluster.names, &wanted, TopicCreation::Create).await;

    let refusal = first.unwrap_err().to_string();
    assert!(refusal.contains("__transaction_state has 1 replicas, fewer than 3"), "{refusal}");
}

/// The configuration of `deploy/samples/kafka.yaml`, but for addresses and folders.
fn sample() -> Vec<String> {
    const PLACES: [&str; 7] = [
        "process.roles",
        "controller.quorum.voters",
        "controller.listener.names",
        "inter.broker.listener.name",
        "listeners",
        "listener.security.protocol.map",
        "log.dirs",
    ];
    let text = include_str!("../../../../deploy/samples/kafka.yaml");
    let (_, properties) = text.split_once("server.properties: |\n").unwrap();
    let lines = properties.lines().take_while(|line| line.starts_with("    ")).map(str::trim);
    lines
        .filter(|line| !PLACES.iter().any(|key| line.starts_with(&format!("{key}="))))
        .map(str::to_owned)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sample_kafka_has_all_that_a_cluster_with_defaults_needs() {
    assert!(sample().len() > 5, "{:?}", sample());
    let kafka = three_brokers(sample()).await;
    let cluster = Cluster::at(&kafka.bootstrap_servers(), "sample");

    cluster.ensure(DEFAULTS).await;

    let observed = cluster.observed().await;
    assert_eq!(observed[TRANSACTION_STATE].replication_factor, 3);
    assert_eq!(compare_topics(&cluster.desired(DEFAULTS), &observed), TopicReport::default());
}
