//! The rate and the memory of exports and imports, the downtime of a migration, and the latency during an online backup.

mod plain;

use super::backlog::{Backlog, backlog};
use crate::clients::{Publishers, listen, persistent, server, subscriber};
use crate::runner::Load;
use crate::servers::Run;
use crate::table::{Figures, MIB, rotation};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidemill_e2e::backups::{Installation, on_kafka};
use tidemill_e2e::broker::{Broker, get, request};
use tidemill_e2e::usage::peak_bytes;
use tidemill_e2e::wait::until_true;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::messages::Messages;
use tidemill_load::pair::Pace;

const PARTITIONS: u16 = 8;
const PAYLOAD_BYTES: usize = 1_000;

/// On Kafka if the run has one, unless `is_embedded`.
fn install(run: &Run, is_embedded: bool) -> Result<Installation> {
    let mut config = match run.kafka() {
        Ok(kafka) if !is_embedded => on_kafka(&kafka.servers, PARTITIONS),
        Ok(_) | Err(_) => json!({"embedded": {"partitions": PARTITIONS}}),
    };
    config["sessions"] = json!({"queue": {"messages": 1_000_000, "bytes": 1_000_000_000}});
    Installation::new(config)
}

async fn start_with(
    run: &Run,
    source: &Installation,
    sessions: u64,
    messages: u64,
) -> Result<(Broker, Backlog)> {
    let backlog = Backlog { payload_bytes: PAYLOAD_BYTES, ..backlog(sessions, messages) }.sized(run);
    let broker = source.start().await?;
    backlog.create_sessions(&server(broker.mqtt()), 500).await?;
    backlog.fill(&server(broker.mqtt())).await.map(|()| (broker, backlog))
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
    Ok((started.elapsed().as_secs_f64(), peak / MIB))
}

/// Returns the seconds of the export and of the import, and their peak memory.
async fn transfer(source: &Installation, target: &Installation, messages: u64) -> Result<[f64; 3]> {
    let url = source.path("export");
    let export = timed(source, &["export", "--to", &url], messages).await?;
    let import = timed(target, &["import", "--from", &url], messages).await?;
    Ok([export.0, import.0, export.1.max(import.1)])
}

pub(crate) fn rates(gigabytes: u64) -> impl Load {
    async move |run: &Run| {
        let (source, messages) = (install(run, false)?, gigabytes * 1_000_000);
        let (append_secs, read_secs) = plain::measure(&install(run, false)?, run.size(messages)).await?;
        let (mut broker, backlog) = start_with(run, &source, 1_000, messages).await?;
        broker.terminate().await?;
        let [export, import, peak] = transfer(&source, &install(run, false)?, backlog.messages).await?;
        Ok(vec![
            ("export, s", export),
            ("import, s", import),
            ("export rate / plain read rate", read_secs / export),
            ("import rate / plain append rate", append_secs / import),
            ("peak memory, MiB", peak),
        ])
    }
}

/// From the stop of an embedded broker to the first deliveries from Kafka. Each session has ten messages.
pub(crate) async fn downtime(run: &Run) -> Result<Figures> {
    let (source, target) = (install(run, true)?, install(run, false)?);
    let (mut broker, backlog) = start_with(run, &source, 100_000, 1_000_000).await?;
    let stopped = Instant::now();
    broker.terminate().await?;
    transfer(&source, &target, backlog.messages).await?;
    let broker = target.start().await?;
    backlog.resume(&server(broker.mqtt())).await?.receive(backlog.share()).await?;
    Ok(vec![("downtime, s", stopped.elapsed().as_secs_f64())])
}

/// A persistent session receives 1,000 messages per second for 5 s: without a backup, again as a control, and during one.
pub(crate) async fn latency(run: &Run) -> Result<Figures> {
    let mut source = install(run, false)?;
    std::fs::create_dir(source.path("backups"))?;
    source.config.backup = serde_json::from_value(json!({"url": source.path("backups"), "keep": 1}))?;
    let (broker, _) = start_with(run, &source, 1_000, 100_000).await?;
    let state = async || {
        anyhow::Ok(serde_json::from_str::<Value>(&get(broker.admin(), "/v1/backups").await?.1)?["backups"][0]["state"].take())
    };
    let (server, inbox) = (server(broker.mqtt()), Inbox::new(Order::Strict, PAYLOAD_BYTES));
    let session = subscriber(&persistent(&server, "bench-live"), "bench/live", 1, (&inbox, 0)).await?;
    let (_session, mut publisher) = (listen([session], &inbox), Publishers::connect(&[server], 1).await?);
    let (pace, count) = (Pace::Every(Duration::from_millis(1)), run.size(5_000));
    let messages = Messages { payload_bytes: PAYLOAD_BYTES, pace, count, ..Messages::to("bench/live") };
    let mut figures = Vec::new();
    for round in 0..run.size(10).try_into()? {
        let mut p99 = [0.0; 3];
        for side in rotation(round, 3) {
            ensure!(side < 2 || request(broker.admin(), "POST", "/v1/backups").await?.0 == 202);
            publisher.send(&messages).await?;
            inbox.wait_for(publisher.published()).await?;
            p99[side] = inbox.take_latencies().millis(99);
            if side == 2 {
                ensure!(state().await? == "running", "the backup ended during the measurement");
                let is_complete = async || Ok(state().await? == "complete");
                until_true("the backup", Duration::from_secs(120), is_complete).await?;
            }
        }
        figures.extend([
            ("p99 without a backup, ms", p99[0]),
            ("p99 ratio of the control", p99[1] / p99[0]),
            ("p99 ratio during a backup", p99[2] / p99[0]),
        ]);
    }
    Ok(figures)
}
