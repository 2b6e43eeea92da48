//! Runs a broker from its start to a signal or a fault. The binary and the simulator share this.

use crate::assembly::{self, ConfigSource};
use crate::config_file::Environment;
use anyhow::Context;
use futures::StreamExt;
use futures::stream::BoxStream;
use std::io;
use tidemill_contract::config::{Config, Coordination};
use tidemill_runtime::clock::ExpiryClock;

pub struct Signals {
    /// SIGTERM and SIGINT.
    pub stops: BoxStream<'static, ()>,
    pub hangups: BoxStream<'static, ()>,
}

/// Starts the threads of a broker, and returns when it has stopped. The process must then exit.
///
/// # Errors
///
/// If the broker cannot start, fails, or gets a second signal while it stops.
pub fn run(
    config: &Config,
    environment: &Environment,
    source: Option<ConfigSource>,
    listen: impl FnOnce() -> io::Result<Signals>,
) -> anyhow::Result<()> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if config.peers.is_some() {
        // Owners that load or catch up are always ready, and their turns are long. Leases and pings must not wait for 61 of them.
        runtime.event_interval(3).global_queue_interval(3);
    }
    let runtime = runtime.enable_all().build().context("cannot start the runtime threads")?;
    let outcome = runtime.block_on(async {
        // Before anything starts, so that no signal is missed.
        let signals = listen().context("cannot install signal handlers")?;
        serve_until_signal(config, environment, source, signals).await
    });
    // Whatever still runs ends with the process; it must not hold it up.
    runtime.shutdown_background();
    outcome
}

/// Runs the broker until a signal or a fault, then stops it. Only a signal drains it first. A second signal ends it at once.
async fn serve_until_signal(
    config: &Config,
    environment: &Environment,
    source: Option<ConfigSource>,
    Signals { mut stops, mut hangups }: Signals,
) -> anyhow::Result<()> {
    tidemill_runtime::memory::set_startup_budget(config.limits.memory_bytes);
    let clock =
        (config.coordination == Coordination::Local).then(|| ExpiryClock::start(&config.data.directory));
    let mut running = tokio::select! {
        started = assembly::start(config, environment) => started?,
        _ = stops.next() => {
            tracing::info!("stopped during startup");
            return Ok(());
        }
    };
    if let Some(source) = source {
        running.watch_config(source);
    }
    // It is aborted when the set is dropped.
    let _clock_task: tokio::task::JoinSet<_> = clock.map(ExpiryClock::record_steps).into_iter().collect();
    let outcome = loop {
        tokio::select! {
            _ = hangups.next() => running.data_path().reloads.ask(),
            _ = stops.next() => break Ok(()),
            reason = running.failed() => break Err(anyhow::anyhow!(reason)),
        }
    };
    tracing::info!("stopping");
    let shutdown = async {
        let drain = running.drain();
        let outcome = match outcome {
            Ok(()) => tokio::select! {
                () = drain => Ok(()),
                reason = running.failed() => Err(anyhow::anyhow!(reason)),
            },
            failure @ Err(_) => failure,
        };
        running.stop().await;
        outcome
    };
    tokio::select! {
        outcome = shutdown => outcome,
        _ = stops.next() => Err(anyhow::anyhow!("stopped at once by a second signal")),
    }
}
