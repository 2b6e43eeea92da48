//! Compares bridges with their baselines. docs/performance.md#bridges describes the method.

mod broker;
mod buffer;
mod consumer;
mod direct;
mod frozen;
mod inbound;
mod messages;
mod mosquitto;
mod producer;
mod publishers;
mod subscribers;
mod topic;

use crate::pair::Pace;
use crate::table::{Column, Figure, LIBRDKAFKA, MOSQUITTO, TIDEMILL, order};
use anyhow::{Context, Result};
use buffer::Guarantee;
use std::time::Duration;
use tidemill_e2e::kafka::{KafkaCluster, Reach, Settings};
use tidemill_e2e::latencies::Latencies;

const PUBLISHERS: u32 = 1_000;
const BRIDGED_TOPIC: &str = "bench/bridged";
const UNROUTED_TOPIC: &str = "bench/ignored";
/// Longer than the maximum reconnect delay of a bridge.
const TIMEOUT: Duration = Duration::from_secs(60);
const LATENCY_WARM_UP: Duration = Duration::from_secs(1);

pub(crate) const ROWS: [Row; 7] = [
    Row { name: "direct bridge", baseline: LIBRDKAFKA, load: Load::Direct },
    Row { name: "bridge buffer drain", baseline: LIBRDKAFKA, load: Load::Drain(Guarantee::AtLeastOnce) },
    Row { name: "bridge exactlyOnce drain", baseline: LIBRDKAFKA, load: Load::Drain(Guarantee::ExactlyOnce) },
    Row { name: "bridge exactlyOnce latency", baseline: LIBRDKAFKA, load: Load::ExactlyOnceLatency },
    Row { name: "inbound bridge", baseline: LIBRDKAFKA, load: Load::Inbound },
    Row { name: "MQTT bridge drain", baseline: MOSQUITTO, load: Load::Mqtt },
    Row { name: "frozen bridge target", baseline: "undisturbed", load: Load::Frozen },
];

pub(crate) struct Row {
    pub(crate) name: &'static str,
    baseline: &'static str,
    load: Load,
}

enum Load {
    Direct,
    Drain(Guarantee),
    ExactlyOnceLatency,
    Inbound,
    Mqtt,
    Frozen,
}

#[derive(Clone, Copy, clap::Args)]
pub(crate) struct BridgeSizes {
    /// Messages in the buffer of a Kafka bridge. The other bridge benchmarks use a fraction of this number.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(50_000..=10_000_000))]
    buffer: u32,
}

/// All rows share one Kafka broker, which starts on first use.
pub(crate) struct Suite {
    existing_kafka: Option<String>,
    own_kafka: Option<KafkaCluster>,
    sizes: BridgeSizes,
}

impl Suite {
    pub(crate) fn new(existing_kafka: Option<String>, sizes: BridgeSizes) -> Self {
        Self { existing_kafka, own_kafka: None, sizes }
    }

    pub(crate) async fn measure(&mut self, row: &Row, runs: u32, duration: Duration) -> Result<Vec<Column>> {
        let (mut bridge, mut baseline, mut targets) = (Vec::new(), Vec::new(), Vec::new());
        for number in 0..runs {
            let run = Run { number, duration, sizes: self.sizes };
            let comparison = match row.load {
                Load::Direct => direct::compare(run, &self.servers().await?).await,
                Load::Drain(guarantee) => buffer::compare_drain(run, &self.servers().await?, guarantee).await,
                Load::ExactlyOnceLatency => buffer::compare_latency(run, &self.servers().await?).await,
                Load::Inbound => inbound::compare(run, &self.servers().await?).await,
                Load::Mqtt => mosquitto::compare(run).await,
                Load::Frozen => frozen::compare(run, self.own_kafka().await?).await,
            }?;
            bridge.push(comparison.bridge);
            baseline.push(comparison.baseline);
            targets.push(comparison.targets);
        }
        Ok(vec![Column::new(TIDEMILL, &[bridge, targets].concat()), Column::new(row.baseline, &baseline)])
    }

    async fn servers(&mut self) -> Result<String> {
        match &self.existing_kafka {
            Some(servers) => Ok(servers.clone()),
            None => Ok(self.own_kafka().await?.bootstrap_servers()),
        }
    }

    async fn own_kafka(&mut self) -> Result<&KafkaCluster> {
        let kafka = match self.own_kafka.take() {
            Some(kafka) => kafka,
            None => KafkaCluster::start(Settings { reach: Reach::Direct, ..Settings::default() }).await?,
        };
        Ok(self.own_kafka.insert(kafka))
    }
}

#[derive(Clone, Copy)]
struct Run {
    number: u32,
    duration: Duration,
    sizes: BridgeSizes,
}

impl Run {
    /// A fraction of `--buffer`, rounded up so that all publishers have equal shares.
    fn messages(self, divisor: u32) -> usize {
        (self.sizes.buffer / divisor).next_multiple_of(PUBLISHERS) as usize
    }

    /// Returns the results of the bridge (`true`) and of the baseline (`false`). The order of the calls alternates.
    async fn both<T>(self, mut measure: impl AsyncFnMut(bool) -> Result<T>) -> Result<[T; 2]> {
        let ([first, second], names) = (order(self.number), ["the bridge", "the baseline"]);
        let mut results = [
            measure(first == 0).await.context(names[first])?,
            measure(second == 0).await.context(names[second])?,
        ];
        results.rotate_left(first);
        Ok(results)
    }
}

/// The results of one run.
struct Comparison {
    bridge: Vec<Figure>,
    baseline: Vec<Figure>,
    targets: Vec<Figure>,
}

impl Comparison {
    fn with_ratio(name: &'static str, [bridge, baseline]: [f64; 2], ratio: &'static str) -> Self {
        Self {
            bridge: vec![Figure::new(name, bridge)],
            baseline: vec![Figure::new(name, baseline)],
            targets: vec![Figure::new(ratio, bridge / baseline)],
        }
    }
}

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

/// The pace of each publisher for a total of 1,000 messages per second.
fn fixed_rate(publishers: u32) -> Pace {
    Pace::Every(Duration::from_millis(publishers.into()))
}

/// The number of messages that [`fixed_rate`] sends in `duration`.
fn fixed_rate_messages(duration: Duration) -> usize {
    duration.as_nanos().div_ceil(1_000_000) as usize
}

fn p99_millis(micros: Vec<u32>) -> f64 {
    Latencies::new(micros).micros(99) / 1e3
}

fn client_id(number: u32) -> String {
    format!("bench-b{number}")
}

fn micros(duration: Duration) -> u32 {
    u32::try_from(duration.as_micros()).unwrap_or(u32::MAX)
}
