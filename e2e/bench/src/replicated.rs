//! Compares broker builds and Kafka producers that run at the same time on one Kafka cluster. They receive load in turn.

mod operations;
mod producers;

use crate::broker_kind::BrokerKind;
use crate::kafka::{Kafka, Sample};
use crate::on_kafka::{self, Brokers, GROUPS, IDLE_CPU, Options};
use crate::pipeline::{self, PARTITIONS};
use crate::table::{Column, Figure, LIBRDKAFKA, rotation};
use crate::threads::Threads;
use crate::{fleet, rate_search};
use anyhow::{Context, Result};
use futures::future::try_join_all;
use producers::Producers;
use serde_json::json;
use std::any::Any;
use std::time::Duration;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::kafka::Reach;
use tidemill_e2e::latencies::Latencies;

pub(crate) const NATIVE: &str = "Native producer alone";
pub(crate) const ACK_P99: &str = "acknowledgment p99, ms";
pub(crate) const HIGHEST_RATE: &str = "highest rate with p99 under 100 ms, messages/s";
const REST_CPU: &str = "% of a core after 30 s at rest";
pub(crate) const CONNECT: &str = "CONNECT p50, ms";
pub(crate) const SUBSCRIBE: &str = "SUBSCRIBE p50, ms";
pub(crate) const QOS_1: &str = "QoS 1 p50, ms";
pub(crate) const QOS_2: &str = "QoS 2 p50, ms";

/// The unmeasured traffic of each system after its start.
const WARM_UP: Duration = Duration::from_secs(2);
/// The time for the commits that follow a run.
const PAUSE: Duration = Duration::from_millis(700);

const DELAYED: Layout = Layout { setup: Setup::Standalone, kafka_nodes: 3, reach: Reach::Delayed };
const DELAYED_CLUSTER: Layout = Layout { setup: Setup::Cluster, ..DELAYED };
const BRIDGE: Layout = Layout { setup: Setup::Bridge, ..DELAYED };
const CLUSTER: Layout = Layout { reach: Reach::Direct, ..DELAYED_CLUSTER };
const ONE_NODE_CLUSTER: Layout = Layout { kafka_nodes: 1, ..CLUSTER };
const ONE_NODE: Layout = Layout { setup: Setup::Standalone, ..ONE_NODE_CLUSTER };

pub(crate) const ROWS: [Row; 10] = [
    Row { name: "delayed Kafka, 1,000/s", layout: DELAYED, load: Load::Rate(1_000) },
    Row { name: "delayed Kafka, 5,000/s", layout: DELAYED, load: Load::Rate(5_000) },
    Row { name: "delayed Kafka, operations", layout: DELAYED, load: Load::Operations },
    Row { name: "cluster, delayed Kafka, 1,000/s", layout: DELAYED_CLUSTER, load: Load::Rate(1_000) },
    Row { name: "cluster, delayed Kafka, 5,000/s", layout: DELAYED_CLUSTER, load: Load::Rate(5_000) },
    Row { name: "cluster, delayed Kafka, 10,000 sessions", layout: DELAYED_CLUSTER, load: Load::Sessions },
    Row { name: "delayed Kafka, direct bridge", layout: BRIDGE, load: Load::Rate(5_000) },
    Row { name: "one Kafka node, CPU", layout: ONE_NODE, load: Load::Cpu },
    Row { name: "cluster, one Kafka node, QoS 2", layout: ONE_NODE_CLUSTER, load: Load::Qos2 },
    Row { name: "cluster, three Kafka nodes, highest rate", layout: CLUSTER, load: Load::HighestRate },
];

pub(crate) struct Row {
    pub(crate) name: &'static str,
    layout: Layout,
    load: Load,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Layout {
    setup: Setup,
    kafka_nodes: u16,
    reach: Reach,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    Standalone,
    /// Three brokers.
    Cluster,
    /// One broker with the embedded log, clean sessions and a direct bridge to Kafka.
    Bridge,
}

#[derive(Clone, Copy)]
enum Load {
    /// The devices of the fleet connect and subscribe.
    Sessions,
    /// Messages per second at QoS 1.
    Rate(u32),
    Operations,
    /// 1,000 messages per second, and then no traffic.
    Cpu,
    /// 500 messages per second at QoS 1, and then at QoS 2.
    Qos2,
    HighestRate,
}

/// Consecutive benchmarks with the same layout share their servers.
#[derive(Default)]
pub(crate) struct Suite(Option<Servers>);

impl Suite {
    pub(crate) async fn measure(&mut self, row: &Row, options: &Options) -> Result<Vec<Column>> {
        let servers = match self.0.take().filter(|servers| servers.layout == row.layout) {
            Some(servers) => servers,
            None => Box::pin(Servers::start(row.layout, &options.builds)).await?,
        };
        let runs = if matches!(row.load, Load::Sessions | Load::HighestRate) { 1 } else { 3 };
        let columns = servers.compare(row.load, options.runs.unwrap_or(runs), options.duration).await?;
        self.0 = Some(servers);
        Ok(columns)
    }
}

struct Build {
    name: &'static str,
    brokers: Brokers,
    _processes: Box<dyn Any>,
}

impl Build {
    async fn start(kind: &BrokerKind, kafka: &Kafka, layout: Layout) -> Result<Self> {
        let name = kind.name();
        Ok(match layout.setup {
            Setup::Cluster => {
                let (brokers, processes) = on_kafka::three_brokers(kind, kafka, PARTITIONS).await?;
                Self { name, brokers, _processes: Box::new(processes) }
            }
            Setup::Standalone => {
                let subject = on_kafka::standalone(kind, kafka, PARTITIONS, GROUPS).await?;
                Self { name, brokers: Brokers::of(&subject)?, _processes: Box::new(subject) }
            }
            Setup::Bridge => {
                let route = json!({ "filter": "bench/#", "topic": pipeline::create_topic(kafka).await? });
                let bridge = json!({ "name": "bench", "kafka": { "bootstrapServers": kafka.servers }, "out": [route] });
                let (config, folder) =
                    (serde_json::from_value(json!({ "bridges": [bridge] }))?, tempfile::tempdir()?);
                let mut broker = Broker::spawn_program(&kind.program()?, folder.path(), config, &[])?;
                broker.wait_until_ready().await?;
                let brokers =
                    Brokers { endpoints: vec![broker.mqtt().clone()], pids: vec![broker.process_id()?] };
                Self { name, brokers, _processes: Box::new((broker, folder)) }
            }
        })
    }
}

struct Servers {
    layout: Layout,
    builds: Vec<Build>,
    producers: Option<Producers>,
    kafka: Kafka,
}

impl Servers {
    async fn start(layout: Layout, kinds: &[BrokerKind]) -> Result<Self> {
        let kafka = Kafka::start_own(layout.kafka_nodes, layout.reach).await?;
        let producers = if layout == DELAYED { Some(Producers::start(&kafka).await?) } else { None };
        let builds = try_join_all(kinds.iter().map(|kind| Build::start(kind, &kafka, layout))).await?;
        let servers = Self { layout, builds, producers, kafka };
        servers.compare(Load::Rate(1_000), 1, WARM_UP).await.context("warm-up")?;
        Ok(servers)
    }

    async fn compare(&self, load: Load, runs: u32, duration: Duration) -> Result<Vec<Column>> {
        let mut names: Vec<&str> = self.builds.iter().map(|build| build.name).collect();
        if self.producers.is_some() && matches!(load, Load::Rate(_)) {
            names.extend([NATIVE, LIBRDKAFKA]);
        }
        let mut columns: Vec<_> = names.iter().map(|name| Column::new(name, &[])).collect();
        for index in (0..runs).flat_map(|run| rotation(run, names.len())) {
            let figures = match (names[index], &self.producers, load) {
                (NATIVE, Some(producers), Load::Rate(rate)) => acks(&producers.native(rate, duration)?),
                (LIBRDKAFKA, Some(producers), Load::Rate(rate)) => {
                    acks(&producers.librdkafka(rate, duration)?)
                }
                (name, _, _) => {
                    Box::pin(self.run(&self.builds[index].brokers, load, duration)).await.context(name)?
                }
            };
            columns[index].add(&figures);
        }
        Ok(columns)
    }

    async fn run(&self, brokers: &Brokers, load: Load, duration: Duration) -> Result<Vec<Figure>> {
        let pairs = async |qos: u8, rate: u32| -> Result<Sample> {
            let persistent = self.layout.setup != Setup::Bridge;
            let sample = brokers.run_at(qos, &self.kafka, persistent, Some(rate), duration).await;
            tokio::time::sleep(PAUSE).await;
            sample
        };
        Ok(match load {
            Load::Rate(rate) => {
                let sample = pairs(1, rate).await?;
                [acks(&sample.outcome.acks), on_kafka::figures(&sample, duration)].concat()
            }
            Load::Sessions => {
                let figure = fleet::sessions(&brokers.endpoints).await?;
                // The brokers store 10,000 disconnects.
                tokio::time::sleep(8 * PAUSE).await;
                vec![figure]
            }
            Load::Operations => operations::run(&brokers.endpoints[0]).await?,
            Load::Cpu => {
                let mut figures = on_kafka::figures(&pairs(1, 1_000).await?, duration);
                for (name, pause) in [(IDLE_CPU[1], 2 * PAUSE), (REST_CPU, Duration::from_secs(30))] {
                    tokio::time::sleep(pause).await;
                    let before = Threads::read(&brokers.pids)?;
                    tokio::time::sleep(duration).await;
                    let used = Threads::read(&brokers.pids)?.since(&before);
                    figures.push(Figure::new(name, used.cpu_micros / duration.as_secs_f64() / 1e4));
                }
                figures
            }
            Load::Qos2 => vec![
                Figure::new(QOS_1, pairs(1, 500).await?.outcome.latencies.micros(50) / 1e3),
                Figure::new(QOS_2, pairs(2, 500).await?.outcome.latencies.micros(50) / 1e3),
            ],
            Load::HighestRate => {
                let search = rate_search::highest(async |rate: u32| {
                    let outcome = pairs(1, rate).await?.outcome;
                    let p99_ms = outcome.latencies.micros(99) / 1e3;
                    let achieved = outcome.received / duration.as_secs_f64();
                    eprintln!("rate {rate}/s: {achieved:.0}/s delivered, p99 {p99_ms:.1} ms");
                    anyhow::Ok(p99_ms < 100.0 && achieved >= 0.98 * f64::from(rate))
                });
                vec![Figure::new(HIGHEST_RATE, search.await?.unwrap_or(0).into())]
            }
        })
    }
}

fn acks(latencies: &Latencies) -> Vec<Figure> {
    vec![
        Figure::new("acknowledgment p50, ms", latencies.micros(50) / 1e3),
        Figure::new(ACK_P99, latencies.micros(99) / 1e3),
    ]
}
