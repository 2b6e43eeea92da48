//! Many live routes in a cluster, and many changes of them.

use crate::pair::spread;
use crate::table::Figure;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use k8s_openapi::jiff::Timestamp;
use std::time::{Duration, Instant};
use tidemill_e2e::filters::Subscribers;
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::processes::Processes;
use tidemill_e2e::raw_client::RawClient;

/// Clients that change routes. Each waits for its answers, so it takes many to keep the rate.
const CHANGERS: u32 = 500;
const UNCONFIRMED: &str = "tidemill_live_gate_timeouts_total";

/// Clients of broker 0 subscribe to `count` filters. Broker 1 learns them as they come, broker 2 when it starts again.
pub(crate) async fn snapshot(cluster: &mut Processes, count: u32) -> Result<Vec<Figure>> {
    let without_routes = rejoin_millis(cluster).await?;
    let before = cluster.brokers[1].resident_bytes()?;
    let mut subscribers = Subscribers::subscribe(cluster.brokers[0].mqtt(), count).await?;
    let bytes = (cluster.brokers[1].resident_bytes()? - before) / f64::from(count);
    let with_routes = rejoin_millis(cluster).await?;

    subscribers.receive_from(cluster.brokers[2].mqtt()).await?;
    Ok(vec![
        Figure::new("ms from a new broker's first link until it serves", with_routes),
        Figure::new("the same without routes", without_routes),
        Figure::new("bytes per route at another broker, filter included", bytes),
    ])
}

/// Restarts broker 2. A broker serves when it has the snapshots of all others, so its log tells how long those took at most.
async fn rejoin_millis(cluster: &mut Processes) -> Result<f64> {
    cluster.brokers[2].terminate().await?;
    let former_bytes = cluster.brokers[2].log()?.len();
    cluster.brokers[2].restart().await?;
    cluster.wait_for_balance().await?;
    let log = cluster.brokers[2].log()?.split_off(former_bytes);
    let time_of = |message: &str| -> Result<Timestamp> {
        let line = log.lines().find(|line| line.contains(&format!("\"message\":\"{message}\"")));
        let line: serde_json::Value =
            serde_json::from_str(line.with_context(|| format!("no \"{message}\" in the log"))?)?;
        Ok(line["timestamp"].as_str().context("a line with a time")?.parse()?)
    };
    Ok(time_of("serving")?.duration_since(time_of("peer link is up")?).as_secs_f64() * 1e3)
}

/// Clients at all brokers subscribe to new filters and unsubscribe again; each of the two is a change.
pub(crate) async fn changes(cluster: &Processes, per_second: u32, duration: Duration) -> Result<Vec<Figure>> {
    let mut clients = Vec::new();
    for (number, broker) in (0..CHANGERS).zip(cluster.brokers.iter().cycle()) {
        clients.push(RawClient::connect(broker.mqtt(), 4, &format!("bench-c{number}"), true).await?.0);
    }
    let interval = Duration::from_secs((2 * CHANGERS).into()) / per_second;
    let count = duration.as_micros() / interval.as_micros();
    let unconfirmed_before = cluster.metric(UNCONFIRMED).await?;
    let started = Instant::now();
    let changers = clients.iter_mut().zip(0..).map(async |(client, number)| {
        let (mut ticks, mut micros) = (spread(interval, number), Vec::new());
        for sequence in 0..count {
            ticks.tick().await;
            let (filter, asked) = (format!("answers/{number}/{sequence}"), Instant::now());
            ensure!(client.subscribe(&filter, 0).await? == 0, "SUBSCRIBE was refused");
            micros.push(u32::try_from(asked.elapsed().as_micros())?);
            client.unsubscribe(&filter).await?;
        }
        Ok(micros)
    });
    let micros = try_join_all(changers).await?.concat();
    let reached = 2.0 * micros.len() as f64 / started.elapsed().as_secs_f64();
    let subacks = Latencies::new(micros);
    let unconfirmed = cluster.metric(UNCONFIRMED).await? - unconfirmed_before;
    Ok(vec![
        Figure::new("changes per second", reached),
        Figure::new("SUBACK p50, ms", subacks.micros(50) / 1e3),
        Figure::new("slowest SUBACK, ms", subacks.micros(100) / 1e3),
        Figure::new("SUBACKs that gave up waiting for a peer", unconfirmed),
    ])
}
