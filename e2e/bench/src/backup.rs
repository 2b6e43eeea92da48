//! The rate and the memory of exports and imports, the downtime of a migration, and the latency during an online backup.

mod plain;

use crate::Arguments;
use crate::backlog::{Plan, Reader, fill, leave_sessions, session_id};
use crate::table::{Column, Figure, TIDEMILL, rotation};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidemill_e2e::backups::{Installation, on_kafka};
use tidemill_e2e::broker::{Broker, get, request};
use tidemill_e2e::connection::Connection;
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::usage::peak_bytes;
use tidemill_e2e::wait::until;

const PARTITIONS: u16 = 8;
const PAYLOAD_BYTES: usize = 1_000;
const SESSIONS: u32 = 1_000;

pub(crate) struct Row {
    pub(crate) name: &'static str,
    kind: Kind,
    is_on_kafka: bool,
}

enum Kind {
    Rates,
    Latency,
    Downtime,
}

pub(crate) const ROWS: [Row; 5] = [
    Row { name: "backup rates, embedded log", kind: Kind::Rates, is_on_kafka: false },
    Row { name: "backup rates, one Kafka node", kind: Kind::Rates, is_on_kafka: true },
    Row { name: "backup under load, embedded log", kind: Kind::Latency, is_on_kafka: false },
    Row { name: "backup under load, one Kafka node", kind: Kind::Latency, is_on_kafka: true },
    Row { name: "backup downtime, 100,000 sessions", kind: Kind::Downtime, is_on_kafka: true },
];

impl Row {
    pub(crate) async fn measure(&self, arguments: &Arguments) -> Result<Vec<Column>> {
        let kafka = if self.is_on_kafka { Some(arguments.kafka().await?) } else { None };
        let servers = kafka.as_ref().map(|kafka| kafka.servers.as_str());
        let mut columns = Vec::new();
        match self.kind {
            Kind::Rates => {
                for gigabytes in &arguments.backup_gb {
                    columns
                        .push(Column::new(&format!("{gigabytes} GB"), &[rates(servers, *gigabytes).await?]));
                }
            }
            Kind::Latency => columns.push(Column::new(TIDEMILL, &latency(servers, arguments).await?)),
            Kind::Downtime => columns.push(Column::new(TIDEMILL, &[downtime(servers).await?])),
        }
        Ok(columns)
    }
}

fn install(kafka: Option<&str>) -> Result<Installation> {
    let mut config = kafka.map_or_else(
        || json!({"embedded": {"partitions": PARTITIONS}}),
        |servers| on_kafka(servers, PARTITIONS),
    );
    config["sessions"] = json!({"queue": {"messages": 1_000_000, "bytes": 1_000_000_000}});
    Installation::new(config)
}

async fn start_with_backlog(source: &Installation, sessions: u32, messages: u64) -> Result<(Broker, Plan)> {
    let broker = source.start().await?;
    leave_sessions(broker.mqtt(), sessions, 500).await?;
    let plan = Plan {
        endpoint: broker.mqtt().clone(),
        publishers: 10,
        topics: sessions,
        messages,
        payload_bytes: PAYLOAD_BYTES,
        interval: None,
        epoch: Instant::now(),
    };
    fill(&plan).await.map(|()| (broker, plan))
}

/// Runs a command that must report `messages`. Returns its seconds and its peak memory in MiB.
async fn timed(installation: &Installation, arguments: &[&str], messages: u64) -> Result<(f64, f64)> {
    let (started, mut child, mut peak) = (Instant::now(), installation.command(arguments)?.spawn()?, 0.0);
    let pid = child.id().context("a process ID")?;
    while tokio::time::timeout(Duration::from_millis(20), child.wait()).await.is_err() {
        peak = peak_bytes(pid).unwrap_or(peak);
    }
    let output = child.wait_with_output().await?;
    ensure!(
        String::from_utf8_lossy(&output.stdout).contains(&format!("queued messages: {messages},")),
        "{output:?}"
    );
    Ok((started.elapsed().as_secs_f64(), peak / f64::from(1 << 20)))
}

/// Returns the seconds and the memory of the export, and then of the import.
async fn transfer(source: &Installation, target: &Installation, messages: u64) -> Result<Vec<Figure>> {
    let url = source.path("export");
    let export = timed(source, &["export", "--to", &url], messages).await?;
    let import = timed(target, &["import", "--from", &url], messages).await?;
    Ok(vec![
        Figure::new("export, s", export.0),
        Figure::new("export, peak MiB", export.1),
        Figure::new("import, s", import.0),
        Figure::new("import, peak MiB", import.1),
    ])
}

async fn rates(kafka: Option<&str>, gigabytes: u64) -> Result<Vec<Figure>> {
    let (source, messages) = (install(kafka)?, gigabytes * 1_000_000);
    let (append_secs, read_secs) = plain::measure(&install(kafka)?, messages).await?;
    start_with_backlog(&source, SESSIONS, messages).await?.0.terminate().await?;
    let mut figures = transfer(&source, &install(kafka)?, messages).await?;
    figures.extend([
        Figure::new("export rate / plain read rate", read_secs / figures[0].value),
        Figure::new("import rate / plain append rate", append_secs / figures[2].value),
    ]);
    Ok(figures)
}

/// From the stop of an embedded broker to the first delivery from Kafka. Each session has ten messages.
async fn downtime(kafka: Option<&str>) -> Result<Vec<Figure>> {
    let (source, target) = (install(None)?, install(kafka)?);
    let (mut broker, plan) = start_with_backlog(&source, 100_000, 1_000_000).await?;
    let stopped = Instant::now();
    broker.terminate().await?;
    let mut figures = transfer(&source, &target, plan.messages).await?;
    let broker = target.start().await?;
    Reader::new(Connection::open(broker.mqtt(), &session_id(0), false).await?, &plan).read_until(10).await?;
    figures.push(Figure::new("downtime, s", stopped.elapsed().as_secs_f64()));
    Ok(figures)
}

/// A persistent session receives 1,000 messages per second for 5 s: without a backup, again as a control, and during one.
async fn latency(kafka: Option<&str>, arguments: &Arguments) -> Result<Vec<Vec<Figure>>> {
    let mut source = install(kafka)?;
    let location =
        tempfile::tempdir_in(arguments.backup_directory.clone().unwrap_or_else(std::env::temp_dir))?;
    source.config.backup = serde_json::from_value(json!({"url": location.path(), "keep": 1}))?;
    let (broker, backlog) = start_with_backlog(&source, SESSIONS, 100_000).await?;
    let plan = Plan {
        publishers: 1,
        topics: 1,
        messages: 5_000,
        interval: Some(Duration::from_millis(1)),
        ..backlog
    };
    let state = async || {
        anyhow::Ok(serde_json::from_str::<Value>(&get(broker.admin(), "/v1/backups").await?.1)?["backups"][0]["state"].take())
    };
    let mut all = Vec::new();
    for run in 0..arguments.runs.unwrap_or(10) {
        let mut p99 = [0.0; 3];
        for side in rotation(run, 3) {
            Connection::open(broker.mqtt(), &session_id(0), true).await?;
            leave_sessions(broker.mqtt(), 1, 1).await?;
            let mut reader =
                Reader::new(Connection::open(broker.mqtt(), &session_id(0), false).await?, &plan);
            ensure!(side < 2 || request(broker.admin(), "POST", "/v1/backups").await?.0 == 202);
            tokio::try_join!(fill(&plan), reader.read_until(plan.messages))?;
            p99[side] = Latencies::new(reader.latencies_micros).micros(99);
            if side == 2 {
                ensure!(state().await? == "running", "the backup ended during the measurement");
                until("the backup", Duration::from_secs(120), async || {
                    Ok((state().await? == "complete").then_some(()))
                })
                .await?;
            }
        }
        all.push(vec![
            Figure::new("p99 without a backup, ms", p99[0] / 1e3),
            Figure::new("p99 ratio of the control", p99[1] / p99[0]),
            Figure::new("p99 ratio during a backup", p99[2] / p99[0]),
        ]);
    }
    Ok(all)
}
