//! The native producer on real Kafka. Kafka's Java consumer verifies the stored records.

mod topic;

use crate::standalone::standalone_cli::Site;
use rdkafka::admin::{NewTopic, TopicReplication};
use serde_json::json;
use std::time::Duration;
use tidemill_contract::config::{Compression, Kafka};
use tidemill_e2e::kafka::{ApiKey, CutPoint, KafkaCluster, Listener, PLAIN, Settings};
use tidemill_kafka::ClientSettings;
use tokio::sync::OnceCell;
use topic::{Record, Topic};

const LOSSY: Listener = Listener { name: "LOSSY", ..PLAIN };
const COUNTED: Listener = Listener { name: "COUNTED", ..PLAIN };
const CUT: Listener = Listener { name: "CUT", ..PLAIN };

async fn start(brokers: u16, listeners: Vec<Listener>) -> KafkaCluster {
    let plugins = Some(include_str!("kafka_producer/Plugins.java"));
    let properties = vec!["socket.request.max.bytes=400000".to_owned()];
    KafkaCluster::start(Settings { brokers, listeners, plugins, properties, ..Settings::default() })
        .await
        .unwrap()
}

async fn shared() -> &'static KafkaCluster {
    static KAFKA: OnceCell<KafkaCluster> = OnceCell::const_new();
    KAFKA.get_or_init(|| start(1, vec![LOSSY, COUNTED, CUT])).await
}

fn client(kafka: &KafkaCluster, listener: Listener) -> ClientSettings {
    ClientSettings::new(&Kafka::at(kafka.bootstrap_servers_of(listener)), None)
}

fn unreplicated(name: &str, partitions: i32) -> NewTopic<'_> {
    NewTopic::new(name, partitions, TopicReplication::Fixed(1))
}

#[tokio::test]
async fn every_compression_keeps_null_keys_null_values_and_repeated_headers() {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    let kafka = shared().await;
    for (codec, compression) in (0_u8..).zip([Compression::None, Gzip, Snappy, Lz4, Zstd]) {
        let (name, client) = (compression.name(), ClientSettings { compression, ..client(kafka, PLAIN) });
        let mut topic = Topic::create(kafka, unreplicated(name, 1), client).await;

        // Each of these records spans several blocks of Snappy and LZ4.
        topic.write_all(2, 200_000);
        let texts = [None, Some(""), Some("text")];
        for (key, value) in texts.into_iter().flat_map(|key| texts.map(|value| (key, value))) {
            let (key, value) = (key.map(str::to_owned), value.map(str::to_owned));
            let headers = vec![("b", "1"), ("a", ""), ("b", "2"), ("", "3"), ("b", "1")];
            let record = Record { key, value, headers, ..topic.record(0) };
            topic.write(0, record);
        }
        topic.write_all(300, 100);

        topic.verify().await;
        let segment = std::fs::read(kafka.data(1).join(format!("{name}-0/{:020}.log", 0))).unwrap();
        assert_eq!(segment[22] & 7, codec, "the attributes of the first batch with {name}");
    }
}

#[tokio::test]
async fn records_with_a_rejected_timestamp_get_the_current_time() {
    let kafka = shared().await;
    let definition = unreplicated("recent", 1).set("message.timestamp.before.max.ms", "3600000");
    let mut topic = Topic::create(kafka, definition, client(kafka, PLAIN)).await;
    let started_ms = tidemill_runtime::clock::system_ms();

    topic.write_all(20, 10);
    topic.flush().await;

    let output = kafka.tool("Plugins", &["recent"]).await.unwrap();
    let mut keys = Vec::new();
    for line in output.lines().filter(|line| line.starts_with("0 ")) {
        let mut numbers = line.split(' ').skip(2).map(|field| field.parse::<u64>().unwrap());
        assert!(numbers.next().unwrap().abs_diff(started_ms) < 600_000, "{line}");
        keys.extend(numbers.next());
    }
    assert_eq!(keys, Vec::from_iter(1..=20_u64));
}

#[tokio::test]
async fn many_partitions_share_a_request() {
    let kafka = shared().await;
    let mut topic = Topic::create(kafka, unreplicated("wide", 64), client(kafka, COUNTED)).await;
    topic.write_all(1, 10);
    topic.flush().await;
    let before = kafka.produce_requests(COUNTED, 1).unwrap();

    // No response arrives until all records are queued.
    kafka.cut(COUNTED, 1).unwrap();
    topic.write_all(3, 10);
    kafka.heal(COUNTED, 1).unwrap();

    topic.verify().await;
    let requests = kafka.produce_requests(COUNTED, 1).unwrap() - before;
    assert!((1..=4).contains(&requests), "{requests} requests");
}

#[tokio::test]
async fn lost_responses_cause_no_duplicates() {
    let kafka = shared().await;
    let mut topic = Topic::create(kafka, unreplicated("lossy", 8), client(kafka, LOSSY)).await;

    for losses in [1, 2, 1, 3, 1] {
        let before = kafka.produce_requests(LOSSY, 1).unwrap();
        kafka.lose_produce_responses(LOSSY, 1, losses).unwrap();
        let sent = kafka.cut_at(LOSSY, 1, CutPoint::After(ApiKey::Produce)).unwrap();
        topic.write_all(3, 10);
        sent.await.unwrap();
        // These records must not be added to the batches that are sent again.
        topic.write_all(3, 10);
        kafka.heal(LOSSY, 1).unwrap();
        topic.flush().await;
        assert!(kafka.produce_requests(LOSSY, 1).unwrap() > before + losses);
    }

    topic.verify().await;
}

#[tokio::test]
async fn a_request_timeout_causes_no_duplicates() {
    let kafka = shared().await;
    let mut topic = Topic::create(kafka, unreplicated("cut", 4), client(kafka, CUT)).await;

    for point in [CutPoint::After(ApiKey::Produce), CutPoint::Before(ApiKey::Produce)] {
        let outage = async {
            kafka.cut_at(CUT, 1, point)?.await?;
            kafka.cut_for(CUT, 1, Duration::from_secs(20)).await
        };
        topic.write_during(outage).await;
    }

    topic.verify().await;
}

#[tokio::test]
async fn an_oversized_batch_is_split_and_only_an_oversized_record_is_rejected() {
    let kafka = shared().await;
    let definition = unreplicated("small", 2).set("max.message.bytes", "10000");
    let mut topic = Topic::create(kafka, definition, client(kafka, PLAIN)).await;

    topic.write_all(100, 1_000);
    let record = topic.record(20_000);
    let rejected = topic.write_invalid(0, record);
    topic.write_all(100, 1_000);

    rejected.await;
    topic.verify().await;
}

#[tokio::test]
async fn requests_shrink_when_kafka_closes_the_connection_because_of_their_size() {
    let kafka = shared().await;
    let mut topic = Topic::create(kafka, unreplicated("flood", 16), client(kafka, PLAIN)).await;

    topic.write_all(20, 10_000);

    topic.verify().await;
}

#[tokio::test]
async fn an_invalid_record_affects_no_other_record() {
    let kafka = shared().await;
    let definition = unreplicated("compacted", 4).set("cleanup.policy", "compact");
    let mut topic = Topic::create(kafka, definition, client(kafka, PLAIN)).await;

    for partition in [1, 1, 3] {
        topic.write_all(20, 10);
        let record = Record { key: None, ..topic.record(10) };
        let rejected = topic.write_invalid(partition, record);
        topic.write_all(20, 10);
        rejected.await;
    }

    topic.verify().await;
}

#[tokio::test]
async fn replicated_partitions_continue_while_another_one_has_too_few_replicas() {
    let kafka = start(3, Vec::new()).await;
    let replicas = TopicReplication::Variable(&[&[1, 2], &[1, 3]]);
    let definition = NewTopic::new("t", 2, replicas).set("min.insync.replicas", "2");
    let mut topic = Topic::create(&kafka, definition, client(&kafka, PLAIN)).await;
    topic.write_all(1, 10);
    topic.flush().await;

    kafka.stop(3).await.unwrap();
    for _ in 0..100 {
        topic.write_all(2, 10);
        topic.flush_partition(0).await;
    }
    assert!(topic.is_waiting(1));

    topic.write_during(kafka.restart(3)).await;
    topic.verify().await;
}

#[tokio::test]
async fn replicated_partitions_keep_each_record_once_when_leaders_change() {
    let kafka = start(3, Vec::new()).await;
    let definition = NewTopic::new("t", 6, TopicReplication::Fixed(3)).set("min.insync.replicas", "2");
    let mut topic = Topic::create(&kafka, definition, client(&kafka, PLAIN)).await;
    topic.write_all(1, 10);
    topic.flush().await;

    topic.write_during(kafka.stop(1)).await;
    topic.write_during(kafka.restart(1)).await;
    // The leader stores a request, but the producer never receives the response.
    let sent = kafka.cut_at(PLAIN, 2, CutPoint::After(ApiKey::Produce)).unwrap();
    topic.write_during(async { sent.await.and(kafka.stop(2).await) }).await;
    kafka.heal(PLAIN, 2).unwrap();
    topic.write_during(kafka.restart(2)).await;
    let sent = kafka.cut_at(PLAIN, 3, CutPoint::After(ApiKey::Produce)).unwrap();
    topic.write_during(async { sent.await.and(kafka.kill(3)).and(kafka.heal(PLAIN, 3)) }).await;
    topic.write_during(kafka.restart(3)).await;
    topic.verify().await;

    // The leader epochs of the new topic start at 0, and Kafka has no state of the producer.
    topic.recreate().await;
    topic.write_all(10, 10);
    topic.verify().await;
}

#[tokio::test]
async fn the_status_shows_a_fallback_and_remains_healthy() {
    let bridge = json!({
        "name": "tuned",
        "kafka": {"client": {"socket.send.buffer.bytes": "65536"}},
        "createTopics": {"partitions": 1, "replicationFactor": 1},
        "out": [{"filter": "a", "topic": "tuned"}],
    });
    let site =
        Site::start(json!({"kafka": shared().await.config("status").unwrap(), "bridges": [bridge]})).await;
    let is_healthy = || async { Ok(site.cli("status").output().await?.status.success().then_some(())) };
    tidemill_e2e::wait::until("a healthy broker", Duration::from_secs(60), is_healthy).await.unwrap();

    for text in ["native for the store", "librdkafka for the bridge tuned", "socket.send.buffer.bytes"] {
        site.expect("status", 0, text).await;
    }
}
