//! The latency, the throughput and the idle calls of three broker processes on a database.

use super::{RECORD_BYTES, partitioning};
use crate::pair::{self, Pace, Plan};
use crate::pairs::{self, PAIRS};
use crate::table::Figure;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use std::time::{Duration, Instant};
use tidemill_contract::config::Membership;
use tidemill_e2e::broker::{Broker, get};
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::processes::{Processes, Surroundings, unique};
use tidemill_e2e::stores::{BareClient, Database, Section, store_name};

const BROKERS: usize = 3;
/// Between two messages or bare writes of the latency measurement.
const INTERVAL: Duration = Duration::from_millis(40);
/// Messages in flight for each pair of the throughput measurement.
const WINDOW: u64 = 20;
/// One period of the settings check.
const IDLE: Duration = Duration::from_secs(5);

/// Starts a cluster, and waits until its partition groups are balanced.
pub(crate) async fn three_brokers(section: &Section) -> Result<Processes> {
    let stores = vec![section.clone().into(); BROKERS];
    let surroundings = Surroundings { membership: Membership::default(), ..Surroundings::of(stores)? };
    // Applying the section again restores the default number of partitions.
    let cluster =
        Processes::start_with(&unique("bench"), surroundings, |_, config| section.apply(config)).await?;
    cluster.wait_for_balance().await?;
    Ok(cluster)
}

pub(super) async fn measure(
    database: &dyn Database,
    runs: u32,
    duration: Duration,
) -> Result<Vec<Vec<Figure>>> {
    let section = database.section(&store_name("bench"));
    let cluster = three_brokers(&section).await?;
    let mut bare = database.bare_client(&store_name("bare")).await?;

    let mut figures = Vec::new();
    for run in 0..runs {
        let group = partitioning(&section)?.group_of_client(&pair::subscriber_id(run));
        let owner = cluster.owner_of(group.0).await?;
        let write = bare_write_micros(&mut *bare, duration).await?;
        let tally = run_pair(&cluster, owner, run, Pace::Every(INTERVAL), duration).await?;
        let [puback, delivery] =
            [tally.ack_micros, tally.latencies_micros].map(|all| Latencies::new(all).micros(50));
        figures.push(vec![
            Figure::new("bare client: write p50, µs", write),
            Figure::new("idle PUBACK p50, µs", puback),
            Figure::new("idle PUBACK / bare write", puback / write),
            Figure::new("idle delivery at another broker p50, µs", delivery),
            Figure::new("idle delivery / bare write", delivery / write),
        ]);
    }
    for (figures, run) in figures.iter_mut().zip(0..) {
        figures.extend(throughput(&cluster, runs + run * PAIRS, duration).await?);
    }
    if let Some(first) = figures.first_mut() {
        first.push(idle_calls(&cluster).await?);
    }
    Ok(figures)
}

/// The subscriber has a persistent session at `broker`. The publisher uses the next broker.
fn run_pair(
    cluster: &Processes,
    broker: usize,
    number: u32,
    pace: Pace,
    duration: Duration,
) -> impl Future<Output = Result<pair::Tally>> + use<> {
    let at = |broker: usize| cluster.brokers[broker % BROKERS].mqtt().clone();
    let plan =
        Plan { endpoint: at(broker), qos: 1, persistent: true, pace, payload_bytes: RECORD_BYTES, duration };
    pair::run(plan, at(broker + 1), number)
}

async fn bare_write_micros(client: &mut dyn BareClient, duration: Duration) -> Result<f64> {
    let batch = [(0, Bytes::from_static(&[b'x'; RECORD_BYTES]))];
    let (started, mut ticks, mut micros) = (Instant::now(), tokio::time::interval(INTERVAL), Vec::new());
    while started.elapsed() < duration {
        ticks.tick().await;
        let sent = Instant::now();
        client.write(&batch).await?;
        micros.push(u32::try_from(sent.elapsed().as_micros())?);
    }
    Ok(Latencies::new(micros).micros(50))
}

async fn throughput(cluster: &Processes, first_pair: u32, duration: Duration) -> Result<[Figure; 2]> {
    let pairs = (first_pair..first_pair + PAIRS)
        .map(|number| run_pair(cluster, number as usize, number, Pace::Window(WINDOW), duration));
    let started = Instant::now();
    let outcome = pairs::measure(pairs, || cluster.brokers.iter().map(Broker::cpu_micros).sum()).await?;
    Ok([
        Figure::new("durable QoS 1 messages per second", outcome.received / started.elapsed().as_secs_f64()),
        Figure::new("broker CPU µs per message", outcome.cpu_micros),
    ])
}

async fn idle_calls(cluster: &Processes) -> Result<Figure> {
    let count = || try_join_all(cluster.brokers.iter().map(calls));
    // The last commits of the load are not counted.
    tokio::time::sleep(IDLE).await;
    let (before, started) = (count().await?, Instant::now());
    tokio::time::sleep(IDLE).await;
    let most = count().await?.iter().zip(before).map(|(after, before)| after - before).fold(0.0, f64::max);
    ensure!(most > 0.0, "tidemill_store_calls_total does not increase");
    Ok(Figure::new("calls per second of the busiest idle broker", most / started.elapsed().as_secs_f64()))
}

async fn calls(broker: &Broker) -> Result<f64> {
    let (_, metrics) = get(broker.admin(), "/metrics").await?;
    let series = metrics.lines().filter_map(|line| line.strip_prefix("tidemill_store_calls_total{"));
    series.map(|line| Ok(line.rsplit_once(' ').context("a metric value")?.1.parse::<f64>()?)).sum()
}
