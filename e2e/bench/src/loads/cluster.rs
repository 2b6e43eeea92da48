//! Three brokers: the cost of a hop between them, their routes, and their use of a database.

use super::store_log::{RECORD_BYTES, partitioning};
use crate::pairs::{Pairs, paced, saturated, subscriber_id};
use crate::runner::Load;
use crate::servers::{Brokers, Run};
use crate::table::{Figures, rate, rotation};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use k8s_openapi::jiff::Timestamp;
use std::time::{Duration, Instant};
use tidemill_e2e::broker::{Broker, get};
use tidemill_e2e::filters::Subscribers;
use tidemill_e2e::processes::Processes;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::stores::store_name;
use tidemill_load::latencies::Latencies;
use tokio::time::{interval_at, sleep};

/// Runs the pairs with each publisher at the broker of its subscriber, and at the next broker.
pub(crate) fn hop(pairs: Pairs) -> impl Load {
    async move |run: &Run| {
        let (brokers, mut p99, mut cpu_micros) = (run.brokers().await?, [0.0; 2], [0.0; 2]);
        // Buffers grow, and the last routes of partitions arrive.
        Pairs { hops: Some(1), ..pairs }.measure(brokers, Duration::from_millis(500)).await?;
        for hops in rotation(run.number, 2) {
            let outcome = Pairs { hops: Some(hops as u64), ..pairs }.measure(brokers, run.duration).await?;
            (p99[hops], cpu_micros[hops]) = (outcome.deliveries.micros(99), outcome.cpu_micros);
        }
        Ok(vec![match pairs.rate {
            None => ("messages per broker CPU-second, ends apart", 1e6 / cpu_micros[1]),
            Some(_) => ("added at p99, µs", p99[1] - p99[0]),
        }])
    }
}

/// Clients of broker 0 subscribe to `count` filters. Broker 1 receives the routes one by one, and broker 2 at its start.
pub(crate) fn routes(count: u64) -> impl Load {
    async move |run: &Run| {
        let (count, mut cluster) = (run.size(count), run.cluster().await?);
        // An unmeasured restart, so that the memory for a handover does not count as that of routes.
        rejoin_millis(&mut cluster).await?;
        let before = cluster.brokers[1].resident_bytes()?;
        let mut subscribers = Subscribers::subscribe(cluster.brokers[0].mqtt(), count.try_into()?).await?;
        let bytes = (cluster.brokers[1].resident_bytes()? - before) / count as f64;
        let millis = rejoin_millis(&mut cluster).await?;
        subscribers.receive_from(cluster.brokers[2].mqtt()).await?;
        Ok(vec![
            ("ms from a new broker's first link until it serves", millis),
            ("bytes per route at another broker, filter included", bytes),
        ])
    }
}

/// Restarts broker 2. It serves when it has the routes of all others, so its log shows the time for their transfer.
async fn rejoin_millis(cluster: &mut Processes) -> Result<f64> {
    cluster.brokers[2].terminate().await?;
    let previous_bytes = cluster.brokers[2].log()?.len();
    cluster.brokers[2].restart().await?;
    cluster.wait_for_balance().await?;
    let log = cluster.brokers[2].log()?.split_off(previous_bytes);
    let time_of = |message: &str| -> Result<Timestamp> {
        let line = log.lines().find(|line| line.contains(&format!("\"message\":\"{message}\"")));
        let line: serde_json::Value =
            serde_json::from_str(line.with_context(|| format!("no \"{message}\" in the log"))?)?;
        Ok(line["timestamp"].as_str().context("a line with a time")?.parse()?)
    };
    Ok(time_of("serving")?.duration_since(time_of("peer link is up")?).as_secs_f64() * 1e3)
}

/// Clients of all brokers subscribe to new filters and unsubscribe again. Each of the two is a change.
pub(crate) fn route_changes(per_second: u32) -> impl Load {
    // Each client waits for its responses, so the rate needs many of them.
    const CLIENTS: u32 = 500;
    async move |run: &Run| {
        let (cluster, mut clients) = (run.brokers().await?.cluster()?, Vec::new());
        for (number, broker) in (0..CLIENTS).zip(cluster.brokers.iter().cycle()) {
            clients.push(RawClient::connect(broker.mqtt(), 4, &format!("bench-c{number}"), true).await?.0);
        }
        let (interval, started) = (Duration::from_secs((2 * CLIENTS).into()) / per_second, Instant::now());
        let changes = clients.iter_mut().zip(0_u32..).map(async |(client, number)| {
            let mut ticks = interval_at((started + interval * (number % 50) / 50).into(), interval);
            let mut slowest = Duration::ZERO;
            for sequence in 0..run.duration.as_micros() / interval.as_micros() {
                ticks.tick().await;
                let (filter, sent) = (format!("answers/{number}/{sequence}"), Instant::now());
                ensure!(client.subscribe(&filter, 0).await? == 0, "SUBSCRIBE was rejected");
                slowest = slowest.max(sent.elapsed());
                client.unsubscribe(&filter).await?;
            }
            Ok(slowest.as_secs_f64() * 1e3)
        });
        Ok(vec![("slowest SUBACK, ms", try_join_all(changes).await?.into_iter().fold(0.0, f64::max))])
    }
}

/// The latency of single messages, the throughput and the idle calls of the brokers on a database.
pub(crate) async fn on_database(run: &Run) -> Result<Figures> {
    const SINGLE_PER_SECOND: u32 = 25;
    let (brokers, database) = (run.brokers().await?, run.database()?);
    let cluster = brokers.cluster()?;
    let mut client = database.bare_client(&store_name("bare")).await?;
    let (mut ticks, mut writes) =
        (tokio::time::interval(Duration::from_secs(1) / SINGLE_PER_SECOND), Latencies::default());
    for _ in 0..(run.duration * SINGLE_PER_SECOND).as_secs() {
        ticks.tick().await;
        let sent = Instant::now();
        client.write(&[(0, Bytes::from_static(&[b'x'; RECORD_BYTES]))]).await?;
        writes.add_since(sent);
    }

    // The single subscriber is at the owner of its session, and its publisher is at the next broker.
    let pairs = |pairs: Pairs| Pairs { payload_bytes: RECORD_BYTES, hops: Some(1), ..pairs.persistent() };
    let group = partitioning(&database.section("bench"))?.group_of_client(&subscriber_id(0));
    let mut from_owner =
        Brokers::of(cluster.brokers.iter().cycle().skip(cluster.owner_of(group.0).await?).take(2))?;
    from_owner.is_shared = true;
    let single =
        pairs(Pairs { count: 1, ..paced(SINGLE_PER_SECOND) }).measure(&from_owner, run.duration).await?;
    let per_second = pairs(saturated(1)).measure(brokers, run.duration).await?.per_second;
    let mut figures = vec![
        ("durable QoS 1 messages per second", per_second),
        ("idle PUBACK p50, µs", single.acks.micros(50)),
        ("idle PUBACK / bare write", single.acks.micros(50) / writes.micros(50)),
        ("idle delivery / bare write", single.deliveries.micros(50) / writes.micros(50)),
    ];
    if run.number == 0 {
        figures.push(("calls per second of the busiest idle broker", idle_calls(cluster).await?));
    }
    Ok(figures)
}

async fn idle_calls(cluster: &Processes) -> Result<f64> {
    // One period of the settings check.
    const IDLE: Duration = Duration::from_secs(5);
    let calls = async |broker: &Broker| {
        let (_, metrics) = get(broker.admin(), "/metrics").await?;
        let series = metrics.lines().filter(|line| line.starts_with("tidemill_store_calls_total{"));
        anyhow::Ok(series.flat_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok()).sum::<u64>())
    };
    // The last commits of the load are not counted.
    sleep(IDLE).await;
    let (before, started) = (try_join_all(cluster.brokers.iter().map(&calls)).await?, Instant::now());
    sleep(IDLE).await;
    let after = try_join_all(cluster.brokers.iter().map(&calls)).await?;
    let most = after.iter().zip(before).map(|(after, before)| after - before).max().unwrap_or_default();
    ensure!(most > 0, "tidemill_store_calls_total does not increase");
    Ok(rate(most, started))
}
