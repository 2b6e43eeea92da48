//! The benchmarks of persistent sessions on Kafka, with one broker or three.

use crate::broker_kind::BrokerKind;
use crate::kafka::{Kafka, Sample};
use crate::pair::{self, Pace, Plan};
use crate::pairs::{self, PAIRS};
use crate::pipeline::{self, PARTITIONS};
use crate::table::{Column, Figure, LIBRDKAFKA, TIDEMILL, rotation};
use crate::takeover;
use crate::threads::Threads;
use anyhow::{Context, Result};
use futures::future::try_join_all;
use std::time::{Duration, Instant};
use tidemill_contract::config::{Config, Membership};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Processes, Surroundings, unique};
use tidemill_e2e::subject::Subject;

pub(crate) const ONE_BROKER: &str = "One broker";
pub(crate) const CPU: &str = "CPU µs per message";
pub(crate) const CLEAN_CPU: &str = "CPU µs per message with clean sessions";
pub(crate) const KAFKA_CPU: &str = "Kafka CPU µs per message";
pub(crate) const P99: &str = "latency p99, ms";
pub(crate) const IDLE_CPU: [&str; 2] = ["% of a core before traffic", "% of a core after traffic"];

/// Messages in flight of one pair at full speed.
const WINDOW: u64 = 20;
/// Traffic before each run that is not measured, because the Kafka clients are still connecting.
const WARM_UP: Duration = Duration::from_secs(2);
/// The duration of each of the two loads that warm up the JVM.
const JVM_WARM_UP: Duration = Duration::from_secs(3);
const BROKERS: usize = 3;
pub(crate) const GROUPS: u16 = 16;

pub(crate) const ROWS: [Row; 9] = [
    Row { name: "50 pairs, QoS 1, on Kafka", load: Load::Standalone(None) },
    Row { name: "5,000/s, QoS 1, on Kafka", load: Load::Standalone(Some(5_000)) },
    Row { name: "1,000/s, QoS 1, on Kafka", load: Load::Standalone(Some(1_000)) },
    Row { name: "idle on Kafka", load: Load::Idle },
    Row { name: "takeover of 100,000 sessions on Kafka", load: Load::Takeover },
    Row { name: "cluster, persistent, 5,000/s", load: Load::Cluster(5_000) },
    Row { name: "cluster, persistent, 1,000/s", load: Load::Cluster(1_000) },
    Row { name: "cluster, replicated, 1,000/s", load: Load::Replicated(Some(1_000)) },
    Row { name: "cluster, replicated, saturated", load: Load::Replicated(None) },
];

pub(crate) struct Row {
    pub(crate) name: &'static str,
    load: Load,
}

/// The total messages per second. `None` is a saturated load.
type Rate = Option<u32>;

enum Load {
    Standalone(Rate),
    Idle,
    Takeover,
    /// Three brokers on one Kafka node.
    Cluster(u32),
    /// Three brokers on three Kafka nodes.
    Replicated(Rate),
}

pub(crate) struct Options {
    pub(crate) existing_kafka: Option<String>,
    /// The builds to compare.
    pub(crate) builds: Vec<BrokerKind>,
    pub(crate) runs: Option<u32>,
    pub(crate) duration: Duration,
    /// The queued messages at the failover.
    pub(crate) backlog: u64,
}

/// Consecutive cluster benchmarks with the same replication factor share their brokers and Kafka.
#[derive(Default)]
pub(crate) struct Suite(Option<Cluster>);

impl Suite {
    /// # Errors
    ///
    /// When a server does not start, or a message is missing, duplicated or out of order.
    pub(crate) async fn measure(&mut self, row: &Row, options: &Options) -> Result<Vec<Column>> {
        let existing = options.existing_kafka.as_deref();
        match row.load {
            Load::Standalone(rate) => {
                let kafka = Kafka::start(existing, 1).await?;
                warm_up_jvm(&kafka, System::Standalone(&BrokerKind::Tidemill)).await?;
                let mut systems: Vec<_> =
                    options.builds.iter().map(|kind| (kind.name(), System::Standalone(kind))).collect();
                systems.push((LIBRDKAFKA, System::Pipeline));
                compare(&kafka, &systems, rate, options).await
            }
            Load::Idle => {
                each_build(options, async |kind, kafka| idle(kind, kafka, 3 * options.duration).await).await
            }
            Load::Takeover => {
                each_build(options, async |kind, kafka| takeover(kind, kafka, options.backlog).await).await
            }
            Load::Cluster(rate) => {
                let baseline = (ONE_BROKER, System::Standalone(&BrokerKind::Tidemill));
                self.cluster(existing, 1).await?.compare(baseline, Some(rate), options).await
            }
            Load::Replicated(rate) => {
                let baseline = (LIBRDKAFKA, System::Pipeline);
                self.cluster(None, 3).await?.compare(baseline, rate, options).await
            }
        }
    }

    async fn cluster(&mut self, existing: Option<&str>, replicas: u16) -> Result<&Cluster> {
        let fits = |cluster: &Cluster| cluster.kafka.replicas == replicas;
        let cluster = match self.0.take().filter(fits) {
            Some(cluster) => cluster,
            None => Box::pin(Cluster::start(Kafka::start(existing, replicas).await?)).await?,
        };
        Ok(self.0.insert(cluster))
    }
}

struct Cluster {
    brokers: Brokers,
    _processes: Processes,
    kafka: Kafka,
}

impl Cluster {
    async fn start(kafka: Kafka) -> Result<Self> {
        let (brokers, processes) = three_brokers(&BrokerKind::Tidemill, &kafka, PARTITIONS).await?;
        warm_up_jvm(&kafka, System::Running(&brokers)).await?;
        Ok(Self { brokers, _processes: processes, kafka })
    }

    async fn compare(
        &self,
        baseline: (&str, System<'_>),
        rate: Rate,
        options: &Options,
    ) -> Result<Vec<Column>> {
        compare(&self.kafka, &[(TIDEMILL, System::Running(&self.brokers)), baseline], rate, options).await
    }
}

pub(crate) struct Brokers {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) pids: Vec<u32>,
}

impl Brokers {
    pub(crate) fn of(subject: &Subject) -> Result<Self> {
        Ok(Self { endpoints: vec![subject.endpoint().clone()], pids: vec![subject.pid()?] })
    }

    pub(crate) fn of_cluster(cluster: &Processes) -> Result<Self> {
        let pids = cluster.brokers.iter().map(Broker::process_id).collect::<Result<_>>()?;
        Ok(Self { endpoints: cluster.endpoints(), pids })
    }

    async fn run(&self, kafka: &Kafka, persistent: bool, rate: Rate, duration: Duration) -> Result<Sample> {
        self.run_at(1, kafka, persistent, rate, duration).await
    }

    /// Runs the pairs on new sessions. The measurement starts when all pairs have subscribed.
    pub(crate) async fn run_at(
        &self,
        qos: u8,
        kafka: &Kafka,
        persistent: bool,
        rate: Rate,
        duration: Duration,
    ) -> Result<Sample> {
        let pace = rate.map_or(Pace::Window(WINDOW), pairs::pace);
        let at = |index: usize| self.endpoints[index % self.endpoints.len()].clone();
        let connected = try_join_all((0..PAIRS).zip(0..).map(async |(number, index)| {
            // A clean session deletes the session of the previous run.
            Connection::open(&at(index), &pair::subscriber_id(number), true).await?;
            let plan = Plan { endpoint: at(index), qos, persistent, pace, payload_bytes: 64, duration };
            // As with a load balancer, the broker of a publisher is independent of the broker of its subscriber.
            let pair = pair::connect(plan, at(index / BROKERS), number).await?;
            anyhow::Ok(pair::run_connected(pair, number))
        }))
        .await?;
        let (kafka_before, before) = (kafka.threads()?, Threads::read(&self.pids)?);
        let used = || anyhow::Ok(Threads::read(&self.pids)?.since(&before));
        let outcome = pairs::measure(connected.into_iter(), || Ok(used()?.cpu_micros)).await?;
        Ok(Sample { outcome, wake_ups: used()?.wake_ups, kafka: kafka.usage_since(kafka_before)? })
    }

    async fn measure(&self, kafka: &Kafka, rate: Rate, duration: Duration) -> Result<Vec<Figure>> {
        self.run(kafka, true, rate, WARM_UP).await?;
        let mut figures = figures(&self.run(kafka, true, rate, duration).await?, duration);
        let clean = self.run(kafka, false, rate, duration / 2).await?;
        figures.push(Figure::new(CLEAN_CPU, clean.outcome.cpu_micros));
        Ok(figures)
    }
}

#[derive(Clone, Copy)]
enum System<'a> {
    /// A new broker for each run.
    Standalone(&'a BrokerKind),
    Running(&'a Brokers),
    Pipeline,
}

impl System<'_> {
    async fn measure(self, kafka: &Kafka, rate: Rate, duration: Duration) -> Result<Vec<Figure>> {
        match self {
            Self::Standalone(kind) => {
                let subject = standalone(kind, kafka, PARTITIONS, GROUPS).await?;
                Brokers::of(&subject)?.measure(kafka, rate, duration).await
            }
            Self::Running(brokers) => brokers.measure(kafka, rate, duration).await,
            Self::Pipeline => {
                let saturated = Pace::Window(u64::from(PAIRS) * WINDOW);
                let pace = rate.map_or(saturated, |rate| Pace::Every(Duration::from_secs(1) / rate));
                Ok(figures(&pipeline::run(kafka, pace, WARM_UP, duration).await?, duration))
            }
        }
    }
}

/// Lets the JVM compile the code for the requests of both Tidemill and the baseline.
async fn warm_up_jvm(kafka: &Kafka, tidemill: System<'_>) -> Result<()> {
    for system in [System::Pipeline, tidemill] {
        system.measure(kafka, None, JVM_WARM_UP).await.context("warm-up")?;
    }
    Ok(())
}

async fn compare(
    kafka: &Kafka,
    systems: &[(&str, System<'_>)],
    rate: Rate,
    options: &Options,
) -> Result<Vec<Column>> {
    let mut columns: Vec<_> = systems.iter().map(|(name, _)| Column::new(name, &[])).collect();
    for index in (0..options.runs.unwrap_or(3)).flat_map(|run| rotation(run, systems.len())) {
        let (name, system) = systems[index];
        columns[index].add(&system.measure(kafka, rate, options.duration).await.context(name.to_owned())?);
    }
    Ok(columns)
}

async fn each_build(
    options: &Options,
    measure: impl AsyncFn(&BrokerKind, &Kafka) -> Result<Vec<Figure>>,
) -> Result<Vec<Column>> {
    let (builds, kafka) = (&options.builds, Kafka::start(options.existing_kafka.as_deref(), 1).await?);
    let mut columns: Vec<_> = builds.iter().map(|kind| Column::new(kind.name(), &[])).collect();
    for index in (0..options.runs.unwrap_or(1)).flat_map(|run| rotation(run, builds.len())) {
        columns[index].add(&measure(&builds[index], &kafka).await.context(builds[index].name())?);
    }
    Ok(columns)
}

/// Measures before and after traffic, because traffic can start threads and timers.
async fn idle(kind: &BrokerKind, kafka: &Kafka, duration: Duration) -> Result<Vec<Figure>> {
    let subject = standalone(kind, kafka, PARTITIONS, GROUPS).await?;
    let brokers = Brokers::of(&subject)?;
    let measure = async |cpu, wake_ups, threads| {
        // The commits that follow a start or a disconnect are not measured.
        tokio::time::sleep(duration / 3).await;
        let (before, started) = (Threads::read(&brokers.pids)?, Instant::now());
        tokio::time::sleep(duration).await;
        let (after, seconds) = (Threads::read(&brokers.pids)?, started.elapsed().as_secs_f64());
        let used = after.since(&before);
        anyhow::Ok([
            Figure::new(cpu, used.cpu_micros / seconds / 1e4),
            Figure::new(wake_ups, used.wake_ups / seconds),
            Figure::new(threads, after.count() as f64),
        ])
    };
    let before = measure(IDLE_CPU[0], "wake-ups per second before traffic", "threads before traffic").await?;
    brokers.run(kafka, true, Some(1_000), WARM_UP).await?;
    let after = measure(IDLE_CPU[1], "wake-ups per second after traffic", "threads after traffic").await?;
    Ok([before, after].concat())
}

/// One partition group, of two partitions as by default, with all sessions and messages.
async fn takeover(kind: &BrokerKind, kafka: &Kafka, messages: u64) -> Result<Vec<Figure>> {
    let cost = takeover::run(&mut standalone(kind, kafka, 2, 1).await?, 100_000, messages).await?;
    Ok(vec![
        Figure::new("ms until a session is resumed", cost.resumed_millis),
        Figure::new("ms more until it has its messages", cost.drained_millis),
        Figure::new("records of the state read", cost.state_records),
    ])
}

/// Starts a cluster on new topics, and waits until its partition groups are balanced.
pub(crate) async fn three_brokers(
    kind: &BrokerKind,
    kafka: &Kafka,
    partitions: u16,
) -> Result<(Brokers, Processes)> {
    let surroundings = Surroundings {
        membership: Membership::default(),
        ..Surroundings::on(vec![kafka.servers.clone(); BROKERS])?
    };
    let configure = |_, config: &mut Config| {
        if let Some(section) = &mut config.kafka {
            section.partitions = partitions;
            section.partition_groups = Some(GROUPS.min(partitions));
            section.replication_factor = kafka.replicas.cast_signed();
            section.min_in_sync_replicas = kafka.min_in_sync_replicas().cast_signed();
        }
    };
    let processes =
        Processes::start_program(&kind.program()?, &unique("bench"), surroundings, configure).await?;
    processes.wait_for_balance().await?;
    Ok((Brokers::of_cluster(&processes)?, processes))
}

/// Starts a broker on new topics, and waits until it is ready.
pub(crate) async fn standalone(
    kind: &BrokerKind,
    kafka: &Kafka,
    partitions: u16,
    groups: u16,
) -> Result<Subject> {
    let settings = [
        format!("kafka.bootstrapServers={}", kafka.servers),
        format!("kafka.topicPrefix={}", unique("bench")),
        format!("kafka.partitions={partitions}"),
        format!("kafka.partitionGroups={groups}"),
        format!("kafka.replicationFactor={}", kafka.replicas),
        format!("kafka.minInSyncReplicas={}", kafka.min_in_sync_replicas()),
        "kafka.createTopics=true".to_owned(),
    ];
    let subject = kind.start(&settings).await?;
    subject.wait_until_ready().await?;
    Ok(subject)
}

pub(crate) fn figures(Sample { outcome, wake_ups, kafka }: &Sample, duration: Duration) -> Vec<Figure> {
    let mut figures = vec![
        Figure::new("messages per second", outcome.received / duration.as_secs_f64()),
        Figure::new("latency p50, ms", outcome.latencies.micros(50) / 1e3),
        Figure::new(P99, outcome.latencies.micros(99) / 1e3),
        Figure::new(CPU, outcome.cpu_micros),
        Figure::new("wake-ups per message", wake_ups / outcome.received),
    ];
    if let Some(kafka) = kafka {
        figures.push(Figure::new(KAFKA_CPU, kafka.cpu_micros / outcome.received));
        figures.push(Figure::new("Kafka wake-ups per message", kafka.wake_ups / outcome.received));
    }
    figures
}
