//! The same fleet of devices on each store. docs/performance.md#fleet describes the workload.

mod client;
mod ledger;

use crate::broker_kind::BrokerKind;
use crate::kafka::Kafka;
use crate::on_kafka::{self, Brokers};
use crate::pipeline::PARTITIONS;
use crate::table::{Column, Figure};
use crate::threads::Threads;
use anyhow::{Context, Result, bail};
use client::{Client, Role, Shared};
use futures::{StreamExt, TryStreamExt, stream};
use ledger::Traffic;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::unique;
use tidemill_e2e::stores::{Kind, Topology, store_name};
use tidemill_e2e::usage::resident_bytes;
use tokio::task::JoinSet;

pub(crate) const ROW: &str = "store, fleet";
pub(crate) const CONNECTED: &str = "s until all have connected and subscribed";

const DEVICES: u32 = 10_000;
const BACK_ENDS: u32 = 3;
const CONNECTING_MAX: usize = 200;
/// Each device publishes once in this time.
const PERIOD: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Clone, Copy)]
enum Store {
    Embedded,
    Kafka,
    Database(Kind),
}

const STORES: [(&str, Store); 5] = [
    ("Embedded", Store::Embedded),
    ("Kafka", Store::Kafka),
    ("Valkey", Store::Database(Kind::Valkey)),
    ("PostgreSQL", Store::Database(Kind::Postgres)),
    ("HBase", Store::Database(Kind::Hbase)),
];

/// One column for each store. Each run starts new servers.
pub(crate) async fn measure(runs: u32) -> Result<Vec<Column>> {
    let mut columns = STORES.map(|(name, _)| Column::new(name, &[]));
    for _ in 0..runs {
        for ((name, store), column) in STORES.into_iter().zip(&mut columns) {
            eprintln!("fleet on {name}");
            column.add(&Box::pin(start_and_run(store)).await.context(name)?);
        }
    }
    Ok(columns.into())
}

async fn start_and_run(store: Store) -> Result<Vec<Figure>> {
    match store {
        Store::Embedded => {
            let subject = BrokerKind::Tidemill.start(&[]).await?;
            run(&Brokers::of(&subject)?).await
        }
        Store::Kafka => {
            let kafka = Kafka::start(None, 3).await?;
            let (brokers, _cluster) =
                on_kafka::three_brokers(&BrokerKind::Tidemill, &kafka, PARTITIONS).await?;
            run(&brokers).await
        }
        Store::Database(kind) => {
            let database = kind.start(Topology::Replicated).await?;
            let cluster = crate::stores::three_brokers(&database.section(&store_name("fleet"))).await?;
            run(&Brokers::of_cluster(&cluster)?).await
        }
    }
}

/// Only creates the sessions of the devices.
pub(crate) async fn sessions(endpoints: &[Endpoint]) -> Result<Figure> {
    Ok(connect_devices(&Shared::new(unique("fleet"), endpoints)).await?.1)
}

async fn connect_devices(shared: &Arc<Shared>) -> Result<(Vec<Client>, Figure)> {
    let started = Instant::now();
    let connecting = stream::iter(0..DEVICES).map(|number| Client::connect(shared, Role::Device, number));
    let devices = connecting.buffer_unordered(CONNECTING_MAX).try_collect().await?;
    Ok((devices, Figure::new(CONNECTED, started.elapsed().as_secs_f64())))
}

async fn run(brokers: &Brokers) -> Result<Vec<Figure>> {
    let shared = Shared::new(unique("fleet"), &brokers.endpoints);
    let (mut clients, connected) = connect_devices(&shared).await?;
    for number in 0..BACK_ENDS {
        clients.push(Client::connect(&shared, Role::BackEnd, number).await?);
    }
    clients.push(Client::connect(&shared, Role::Commander, 0).await?);
    let started = Instant::now();
    let mut tasks: JoinSet<_> = clients.into_iter().map(|client| client.run(started)).collect();
    tokio::select! {
        figures = run_phases(&shared, &brokers.pids) => Ok([vec![connected], figures?].concat()),
        Some(ended) = tasks.join_next() => match ended?? {},
        () = tokio::time::sleep(TIMEOUT) => bail!("timed out; {} messages are missing", shared.ledger.missing()),
    }
}

async fn run_phases(shared: &Shared, pids: &[u32]) -> Result<Vec<Figure>> {
    let ledger = &shared.ledger;
    // The first period is the warm-up.
    tokio::time::sleep(PERIOD).await;
    ledger.take_latencies();
    let before = Threads::read(pids)?;
    tokio::time::sleep(2 * PERIOD).await;
    let cpu_micros = Threads::read(pids)?.since(&before).cpu_micros;
    let latencies = ledger.take_latencies();
    let millis = |traffic: Traffic, percent| latencies[traffic as usize].micros(percent) / 1e3;
    let bytes = pids.iter().map(|pid| resident_bytes(*pid)).sum::<Result<f64>>()?;
    let figures = vec![
        Figure::new("telemetry p50, ms", millis(Traffic::Telemetry, 50)),
        Figure::new("telemetry p99, ms", millis(Traffic::Telemetry, 99)),
        Figure::new("command p99, ms", millis(Traffic::Command, 99)),
        Figure::new("CPU of all brokers, % of a core", cpu_micros / (2 * PERIOD).as_secs_f64() / 1e4),
        Figure::new("memory of all brokers, MiB", bytes / f64::from(1 << 20)),
        Figure::new("s until all have the broadcast", shared.broadcast().await?.as_secs_f64()),
        Figure::new("s until all have reconnected", shared.reconnect().await?.as_secs_f64()),
    ];
    ledger.close().await;
    Ok(figures)
}
