//! The rows of three broker processes: what a hop between two of them costs.

use crate::pair::{self, Pace, Plan};
use crate::pairs::{self, Outcome, PAIRS};
use crate::table::{Figure, order};
use crate::{fan_out, live_routes};
use anyhow::Result;
use std::time::{Duration, Instant};
use tidemill_contract::config::Membership;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::processes::{Processes, Surroundings, quick_leases, unique};

pub(crate) const EFFICIENCY: &str = "apart / at one broker";

const BROKERS: usize = 3;
/// Traffic that is not measured: buffers grow, and the last routes of partitions arrive.
const WARM_UP: Duration = Duration::from_millis(500);
/// Long enough for several renewals of each lease.
const REST: Duration = Duration::from_secs(20);

pub(crate) const ROWS: [Row; 9] = [
    Row { name: "cluster, 50 pairs, QoS 0", load: Load::Saturated { qos: 0, window: 100 } },
    Row { name: "cluster, 50 pairs, QoS 1", load: Load::Saturated { qos: 1, window: 20 } },
    Row { name: "cluster, 50 pairs, QoS 2", load: Load::Saturated { qos: 2, window: 20 } },
    Row { name: "cluster, 5,000/s, QoS 0", load: Load::Paced { qos: 0, per_second: 5_000 } },
    Row { name: "cluster, 5,000/s, QoS 1", load: Load::Paced { qos: 1, per_second: 5_000 } },
    Row { name: "cluster, fan-out 1 to 300", load: Load::FanOut { subscribers: 300 } },
    Row { name: "cluster, at rest", load: Load::Rest },
    Row { name: "cluster, 100,000 live routes", load: Load::Routes { count: 100_000 } },
    Row { name: "cluster, 10,000 route changes/s", load: Load::RouteChanges { per_second: 10_000 } },
];

pub(crate) struct Row {
    pub(crate) name: &'static str,
    load: Load,
}

/// All sessions are clean.
enum Load {
    Saturated { qos: u8, window: u64 },
    Paced { qos: u8, per_second: u32 },
    FanOut { subscribers: u32 },
    Rest,
    Routes { count: u32 },
    RouteChanges { per_second: u32 },
}

impl Row {
    /// The figures of each run, on a cluster that is started for this row.
    ///
    /// # Errors
    ///
    /// When there is no Kubernetes API, or a message is missing, repeated or out of order.
    pub(crate) async fn measure(
        &self,
        kafka: &str,
        runs: Option<u32>,
        duration: Duration,
    ) -> Result<Vec<Vec<Figure>>> {
        let is_long = matches!(self.load, Load::Rest | Load::Routes { .. });
        let mut cluster = self.start(kafka).await?;
        let mut figures = Vec::new();
        for run in 0..runs.unwrap_or(if is_long { 1 } else { 3 }) {
            // Memory that the routes of the last run have freed would be used again.
            if run > 0 && matches!(self.load, Load::Routes { .. }) {
                drop(cluster);
                cluster = self.start(kafka).await?;
            }
            figures.push(match self.load {
                Load::Saturated { qos, window } => {
                    costs(&compare(&cluster, qos, Pace::Window(window), duration, run).await?, duration)
                }
                Load::Paced { qos, per_second } => {
                    latencies(&compare(&cluster, qos, pairs::pace(per_second), duration, run).await?)
                }
                Load::FanOut { subscribers } => frames(&cluster, subscribers, duration).await?,
                Load::Rest => rest(&cluster).await?,
                Load::Routes { count } => live_routes::snapshot(&mut cluster, count).await?,
                Load::RouteChanges { per_second } => {
                    live_routes::changes(&cluster, per_second, duration).await?
                }
            });
        }
        Ok(figures)
    }

    async fn start(&self, kafka: &str) -> Result<Processes> {
        // Quick leases halve the wait for equal shares. Their renewals would show only at rest.
        let membership = if matches!(self.load, Load::Rest) { Membership::default() } else { quick_leases() };
        let surroundings = Surroundings { membership, ..Surroundings::on(vec![kafka.to_owned(); BROKERS])? };
        let cluster = Processes::start_in(&unique("bench"), surroundings).await?;
        cluster.wait_for_balance().await?;
        Ok(cluster)
    }
}

/// The same pairs in two places. Both times they are spread over all brokers.
struct Comparison {
    /// Each publisher is at the broker of its subscriber.
    together: Outcome,
    /// Each publisher is at the next broker.
    apart: Outcome,
}

async fn compare(
    cluster: &Processes,
    qos: u8,
    pace: Pace,
    duration: Duration,
    run: u32,
) -> Result<Comparison> {
    let at = |broker: usize| cluster.brokers[broker % BROKERS].mqtt().clone();
    let measure = |hops: usize, duration| {
        let pairs = (0..PAIRS).zip(0..).map(move |(number, broker)| {
            let plan =
                Plan { endpoint: at(broker), qos, persistent: false, pace, payload_bytes: 64, duration };
            pair::run(plan, at(broker + hops), number)
        });
        pairs::measure(pairs, || cpu_micros(cluster))
    };
    measure(1, WARM_UP).await?;
    let [first, second] = order(run);
    let mut outcomes = [measure(first, duration).await?, measure(second, duration).await?];
    outcomes.swap(0, first);
    let [together, apart] = outcomes;
    Ok(Comparison { together, apart })
}

fn costs(Comparison { together, apart }: &Comparison, duration: Duration) -> Vec<Figure> {
    vec![
        Figure::new("messages per broker CPU-second, ends at one broker", 1e6 / together.cpu_micros),
        Figure::new("messages per broker CPU-second, ends apart", 1e6 / apart.cpu_micros),
        Figure::new(EFFICIENCY, together.cpu_micros / apart.cpu_micros),
        Figure::new("messages per second, ends apart", apart.received / duration.as_secs_f64()),
    ]
}

fn latencies(Comparison { together, apart }: &Comparison) -> Vec<Figure> {
    let added = |percent| apart.latencies.micros(percent) - together.latencies.micros(percent);
    vec![
        Figure::new("latency p99, ends at one broker, µs", together.latencies.micros(99)),
        Figure::new("latency p99, ends apart, µs", apart.latencies.micros(99)),
        Figure::new("added at p50, µs", added(50)),
        Figure::new("added at p99, µs", added(99)),
    ]
}

async fn frames(cluster: &Processes, subscribers: u32, duration: Duration) -> Result<Vec<Figure>> {
    const FRAMES: &str = "tidemill_peer_forwards_received_total";
    let interval = Duration::from_millis(10);
    let messages = u32::try_from(duration.as_millis() / interval.as_millis())?;
    let endpoints = cluster.endpoints();
    let plan = fan_out::Plan { endpoints, publishers: 1, subscribers, interval, messages, payload_bytes: 64 };
    let before = cluster.metric(FRAMES).await?;
    let cost = fan_out::run(plan, || cpu_micros(cluster)).await?;
    let frames = (cluster.metric(FRAMES).await? - before) / f64::from(messages);
    Ok(vec![
        Figure::new("frames per message and other broker", frames / (BROKERS - 1) as f64),
        Figure::new("broker CPU µs per delivery", cost),
    ])
}

async fn rest(cluster: &Processes) -> Result<Vec<Figure>> {
    let used = || cluster.brokers.iter().map(Broker::cpu_micros).collect::<Result<Vec<_>>>();
    // Threads of groups that have just moved must end first: their CPU time would vanish from the sum.
    tokio::time::sleep(REST / 4).await;
    let (before, since) = (used()?, Instant::now());
    tokio::time::sleep(REST).await;
    let most = used()?.iter().zip(before).map(|(after, before)| after - before).fold(f64::MIN, f64::max);
    Ok(vec![Figure::new("% of a core, busiest broker", most / since.elapsed().as_secs_f64() / 1e4)])
}

fn cpu_micros(cluster: &Processes) -> Result<f64> {
    cluster.brokers.iter().map(Broker::cpu_micros).sum()
}
