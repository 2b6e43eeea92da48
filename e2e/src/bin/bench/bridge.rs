//! A direct bridge from MQTT to Kafka, compared with a plain librdkafka producer that writes the same records.

mod producer;
mod publishers;

use anyhow::{Result, anyhow, ensure};
use producer::PlainProducer;
use publishers::Publishers;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::BaseConsumer;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidemill_e2e::bench::pair::Pace;
use tidemill_e2e::bench::pairs::Latencies;
use tidemill_e2e::bench::subject::{BrokerKind, Subject};
use tidemill_e2e::bench::table::{Figure, lines, order};
use tokio::task::block_in_place;

pub(crate) const ROW: &str = "direct bridge";

const PUBLISHERS: u32 = 1_000;
const PARTITIONS: i32 = 16;
const PAYLOAD: &[u8] = &[b'x'; 256];
const BRIDGED_TOPIC: &str = "bench/bridged";
const UNROUTED_TOPIC: &str = "bench/ignored";
/// Per publisher. The total is below the backlog limit of a Kafka topic.
const SATURATED: Pace = Pace::Window(10);
/// Per publisher.
const FIXED_RATE: Pace = Pace::Every(Duration::from_secs(1));
const WARM_UP: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(20);

/// The measurements under one load.
struct Phase {
    /// The latency of each acknowledgment.
    ack_micros: Vec<u32>,
    /// The time until the last acknowledgment.
    elapsed: Duration,
    cpu_micros: f64,
}

impl Phase {
    fn cpu_micros_per_message(&self) -> f64 {
        self.cpu_micros / self.ack_micros.len() as f64
    }
}

/// The results of the bridge or of the plain producer in one run.
#[derive(Default)]
struct Outcome {
    acknowledged: usize,
    per_second: f64,
    cpu_micros: f64,
    added_cpu_micros: f64,
    p99_millis: f64,
}

impl Outcome {
    fn new(warm_up: &Phase, saturated: &Phase, fixed_rate: Phase, unrouted_cpu_micros: f64) -> Self {
        Self {
            acknowledged: warm_up.ack_micros.len() + saturated.ack_micros.len() + fixed_rate.ack_micros.len(),
            per_second: saturated.ack_micros.len() as f64 / saturated.elapsed.as_secs_f64(),
            cpu_micros: saturated.cpu_micros_per_message(),
            added_cpu_micros: saturated.cpu_micros_per_message() - unrouted_cpu_micros,
            p99_millis: Latencies::new(fixed_rate.ack_micros).micros(99) / 1e3,
        }
    }

    fn figures(&self) -> Vec<Figure> {
        vec![
            Figure::new("messages per second", self.per_second),
            Figure::new("CPU µs per message", self.cpu_micros),
            Figure::new("CPU µs beyond an unrouted publish", self.added_cpu_micros),
            Figure::new("acknowledgment p99 at 1,000/s, ms", self.p99_millis),
        ]
    }

    fn compared_with(&self, plain: &Self) -> Vec<Figure> {
        vec![
            Figure::new(
                "added CPU / librdkafka (target: at most 1.5)",
                self.added_cpu_micros / plain.cpu_micros,
            ),
            Figure::new("rate / librdkafka (target: at least 0.8)", self.per_second / plain.per_second),
            Figure::new("p99 above librdkafka, ms (target: at most 3)", self.p99_millis - plain.p99_millis),
        ]
    }
}

/// Returns the table lines of all runs. Each run writes to a new Kafka topic and then deletes it.
pub(crate) async fn measure(servers: &str, runs: u32, duration: Duration) -> Result<String> {
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", servers).create()?;
    let options = AdminOptions::new().operation_timeout(Some(TIMEOUT));
    let (mut bridged, mut plain, mut comparisons) = (Vec::new(), Vec::new(), Vec::new());
    for number in 0..runs {
        let topic = format!("bench.bridge.{}", SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros());
        let new = NewTopic::new(&topic, PARTITIONS, TopicReplication::Fixed(1));
        for created in admin.create_topics([&new], &options).await? {
            created.map_err(|(topic, code)| anyhow!("cannot create {topic}: {code}"))?;
        }
        let outcomes = run(servers, &topic, number, duration).await;
        admin.delete_topics(&[&topic], &options).await?;
        let [bridge, producer] = outcomes?;
        bridged.push(bridge.figures());
        plain.push(producer.figures());
        comparisons.push(bridge.compared_with(&producer));
    }
    Ok(format!("{}\n{}", lines(ROW, &bridged, &plain), lines(ROW, &comparisons, &[])))
}

async fn run(servers: &str, topic: &str, number: u32, duration: Duration) -> Result<[Outcome; 2]> {
    let mut outcomes = <[Outcome; 2]>::default();
    for column in order(number) {
        let before = block_in_place(|| count_records(servers, topic))?;
        outcomes[column] = if column == 0 {
            run_bridge(servers, topic, duration).await?
        } else {
            block_in_place(|| run_producer(servers, topic, duration))?
        };
        let stored = block_in_place(|| count_records(servers, topic))? - before;
        let acknowledged = outcomes[column].acknowledged;
        ensure!(stored == acknowledged, "Kafka has {stored} records for {acknowledged} acknowledgments");
    }
    Ok(outcomes)
}

async fn run_bridge(servers: &str, topic: &str, duration: Duration) -> Result<Outcome> {
    let bridges = serde_json::json!([{
        "name": "bench",
        "kafka": { "bootstrapServers": servers },
        "out": [{ "filter": BRIDGED_TOPIC, "topic": topic }],
    }]);
    let subject = Subject::start(&BrokerKind::Tidemill, &[format!("bridges={bridges}")]).await?;
    subject.wait_until_ready().await?;
    let mut publishers = Publishers::connect(&subject).await?;
    let warm_up = publishers.run(BRIDGED_TOPIC, SATURATED, WARM_UP).await?;
    let saturated = publishers.run(BRIDGED_TOPIC, SATURATED, duration).await?;
    let fixed_rate = publishers.run(BRIDGED_TOPIC, FIXED_RATE, duration).await?;
    let unrouted = publishers.run(UNROUTED_TOPIC, SATURATED, duration).await?;
    Ok(Outcome::new(&warm_up, &saturated, fixed_rate, unrouted.cpu_micros_per_message()))
}

fn run_producer(servers: &str, topic: &str, duration: Duration) -> Result<Outcome> {
    let producer = PlainProducer::start(servers, topic)?;
    let warm_up = producer.run(SATURATED, WARM_UP)?;
    let saturated = producer.run(SATURATED, duration)?;
    Ok(Outcome::new(&warm_up, &saturated, producer.run(FIXED_RATE, duration)?, 0.0))
}

/// Also waits until each partition has a leader.
fn count_records(servers: &str, topic: &str) -> Result<usize> {
    let consumer: BaseConsumer = ClientConfig::new().set("bootstrap.servers", servers).create()?;
    let mut records = 0;
    for partition in 0..PARTITIONS {
        records += usize::try_from(tidemill_kafka::watermarks(&consumer, topic, partition)?.1)?;
    }
    Ok(records)
}

fn client_id(number: u32) -> String {
    format!("bench-b{number}")
}

fn micros(duration: Duration) -> u32 {
    u32::try_from(duration.as_micros()).unwrap_or(u32::MAX)
}
