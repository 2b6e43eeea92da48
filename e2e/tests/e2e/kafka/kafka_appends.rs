//! Appends go on after whatever happens to Kafka, and nothing that was taken is missing or out of order.

use crate::kafka::log_kafka::storage;
use bytes::Bytes;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tidemill_core::partition::Partition;
use tidemill_e2e::environment::{is_soak, producer};
use tidemill_e2e::kafka::{KafkaCluster, Settings, client_config};
use tidemill_e2e::wait::until;
use tidemill_kafka::{ClientSettings, GaplessProducer, KafkaError, RecordReports, TopicCreation};
use tidemill_store::conformance::Handles;
use tidemill_store::{Log, LogReader, ReadError, ReadEvent};
use tidemill_store_kafka::{KafkaSettings, KafkaStorage};
use tokio::task::JoinSet;

const PARTITIONS: u16 = 8;
/// Publishers of each partition; each waits for its answer before it appends again.
const PUBLISHERS: u16 = 4;
/// Bound of everything that takes seconds.
const LIMIT: Duration = Duration::from_secs(40);

async fn open(kafka: &KafkaCluster) -> Arc<dyn Log> {
    let client = ClientSettings {
        producer: producer().unwrap(),
        ..ClientSettings::plaintext(kafka.bootstrap_servers())
    };
    let settings = KafkaSettings { client, ..storage::settings_of(&kafka.config("t").unwrap()) };
    // A new Kafka needs a moment until it knows where transactions are coordinated.
    let storage = until("a Kafka that can be used", LIMIT, || async {
        Ok(Some(KafkaStorage::connect(settings.clone(), TopicCreation::Create).await?))
    });
    Handles::of(storage.await.unwrap()).await.log
}

/// Appends a record that holds its own sequence number.
async fn append(log: &dyn Log, partition: Partition) {
    storage::append(log, partition, |place| Bytes::copy_from_slice(&place.sequence.to_be_bytes())).await;
}

/// Publishers that append until they are told to stop. Each is then answered once more.
struct Load {
    stop: tokio::sync::watch::Sender<bool>,
    publishers: JoinSet<()>,
    /// Answers, by partition.
    answered: Arc<[AtomicU32; PARTITIONS as usize]>,
}

impl Load {
    /// Returns when Kafka has taken the first records.
    async fn start(log: &Arc<dyn Log>) -> Self {
        for partition in (0..PARTITIONS).map(Partition) {
            append(&**log, partition).await;
        }
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let mut publishers = JoinSet::new();
        let answered = Arc::<[AtomicU32; PARTITIONS as usize]>::default();
        for publisher in 0..PARTITIONS * PUBLISHERS {
            let (log, stopped, answered) = (Arc::clone(log), stopped.clone(), Arc::clone(&answered));
            let partition = publisher % PARTITIONS;
            publishers.spawn(async move {
                while !*stopped.borrow() {
                    append(&*log, Partition(partition)).await;
                    answered[usize::from(partition)].fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        Self { stop, publishers, answered }
    }

    /// Waits until Kafka takes new records in every partition, and not only those that were waiting.
    async fn expect_progress(&self, after: &str) {
        let since = Instant::now();
        let count = || self.answered.each_ref().map(|answered| answered.load(Ordering::Relaxed));
        let before = count();
        let enough = u32::from(5 * PUBLISHERS);
        let went_on = async || {
            let all = count().iter().zip(before).all(|(now, before)| now - before >= enough);
            Ok(all.then_some(()))
        };
        until("progress of every partition", LIMIT, went_on).await.unwrap();
        println!("{after}: every partition went on after {:?}", since.elapsed());
    }

    /// Waits until Kafka has taken everything.
    async fn end(self) {
        self.stop.send_replace(true);
        let answered = tokio::time::timeout(LIMIT, self.publishers.join_all()).await;
        answered.expect("Kafka is back, so every append is answered");
    }
}

async fn next_event(reader: &mut dyn LogReader) -> ReadEvent {
    loop {
        match reader.next().await {
            // Kafka has just chosen new leaders.
            Err(ReadError::Unavailable { .. }) => tokio::task::yield_now().await,
            event => return event.unwrap(),
        }
    }
}

/// Reads each partition: no record is there before all that were appended before it.
async fn assert_whole(log: &dyn Log) {
    for partition in (0..PARTITIONS).map(Partition) {
        let mut reader = log.reader(partition, 0);
        let mut next = 0;
        loop {
            match tokio::time::timeout(LIMIT, next_event(&mut *reader)).await.unwrap() {
                ReadEvent::End(_) => break,
                ReadEvent::Records(records) => {
                    for record in records {
                        let sequence = u64::from_be_bytes(record.bytes[..].try_into().unwrap());
                        assert!(sequence <= next, "partition {partition:?}: {sequence} instead of {next}");
                        next = next.max(sequence + 1);
                    }
                }
            }
        }
        assert!(next > 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_go_on_after_kafka_was_frozen() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let log = open(&kafka).await;
    let load = Load::start(&log).await;

    // Kafka takes the leaders away from a broker after 9 s.
    let freezes: &[u64] = if is_soak() { &[12, 12, 12, 12, 12, 12, 12, 12, 12, 12, 60] } else { &[12] };
    for seconds in freezes {
        kafka.freeze_for(1, Duration::from_secs(*seconds)).await.unwrap();
        load.expect_progress(&format!("{seconds} s frozen")).await;
    }

    load.end().await;
    assert_whole(&*log).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_go_on_without_a_machine_that_vanished() {
    let kafka = KafkaCluster::start(Settings { brokers: 3, ..Settings::default() }).await.unwrap();
    let log = open(&kafka).await;
    let load = Load::start(&log).await;

    kafka.freeze(2).unwrap();

    load.expect_progress("one of three frozen").await;
    load.end().await;
    kafka.thaw(2).unwrap();
    assert_whole(&*log).await;
}

/// Passes on the number of the last record that was stored.
struct LastStored(tokio::sync::watch::Sender<usize>);

impl RecordReports for LastStored {
    fn stored(&self, _: i32, id: usize, _: i64, _: Option<u64>) {
        self.0.send_replace(id);
    }

    fn given_up(&self, _: i32, id: usize, error: &KafkaError) {
        println!("record {id}: {error}");
    }

    fn failed(&self, reason: &str) {
        println!("the producer failed: {reason}");
    }
}

/// Whether Kafka names at least one broker to those who ask.
fn lists_brokers(kafka: &KafkaCluster) -> Option<bool> {
    let client: BaseConsumer = client_config(&kafka.bootstrap_servers()).create().ok()?;
    let metadata = client.fetch_metadata(Some("t"), Duration::from_secs(5)).ok()?;
    Some(!metadata.brokers().is_empty())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_finds_kafka_again_each_time_that_no_broker_was_listed() {
    // Between two heartbeats the controller takes the only broker for dead, as after a pause of its process.
    let properties = ["broker.session.timeout.ms=2000", "broker.heartbeat.interval.ms=4000"];
    let properties = properties.map(str::to_owned).to_vec();
    let kafka = KafkaCluster::start(Settings { properties, ..Settings::default() }).await.unwrap();
    let topic = ["--create", "--if-not-exists", "--topic", "t", "--partitions", "1"];
    let created = async || Ok(kafka.tool("org.apache.kafka.tools.TopicCommand", &topic).await.ok());
    until("the topic", LIMIT, created).await.unwrap();
    let mut settings = ClientSettings::plaintext(kafka.bootstrap_servers());
    // Kafka's client has a remedy of its own, which works most times.
    settings.further.insert("metadata.recovery.strategy".to_owned(), "none".to_owned());
    let (last, mut stored) = tokio::sync::watch::channel(0);
    let (producer, _) = GaplessProducer::start(&settings, "test", 1 << 20, LastStored(last)).unwrap();

    for id in 1..=4 {
        for is_listed in [true, false] {
            let listed = async || Ok(lists_brokers(&kafka).filter(|listed| *listed == is_listed));
            until("the next heartbeat, and its end", LIMIT, listed).await.unwrap();
        }
        producer.send("t", 0, id, b"record").unwrap();
        let stored = tokio::time::timeout(LIMIT, stored.wait_for(|stored| *stored == id)).await;
        stored.expect("Kafka takes records again after its next heartbeat").unwrap();
    }
}
