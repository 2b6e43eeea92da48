//! The other MQTT brokers. Each one listens only on loopback, and has limits above the load of the benchmarks.

use crate::table::{MIB, MOSQUITTO};
use anyhow::{Context, Result, bail, ensure};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::usage::resident_bytes;
use tokio::process::Command;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Competitor {
    Mosquitto,
    Rmqtt,
    Rumqttd,
}

impl Competitor {
    pub(crate) const ALL: [Self; 3] = [Self::Mosquitto, Self::Rmqtt, Self::Rumqttd];

    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Mosquitto => MOSQUITTO,
            Self::Rmqtt => "RMQTT",
            Self::Rumqttd => "rumqttd",
        }
    }

    /// `None` if `tools.sh` has not installed the broker.
    #[must_use]
    pub(crate) fn program(self) -> Option<PathBuf> {
        match self {
            Self::Mosquitto => Some("mosquitto".into()),
            Self::Rmqtt => std::env::var_os("TIDEMILL_E2E_RMQTT").map(PathBuf::from),
            Self::Rumqttd => std::env::var_os("TIDEMILL_E2E_RUMQTTD").map(PathBuf::from),
        }
    }

    /// Writes a config file into `directory`, and returns the command that starts the broker.
    pub(crate) fn command(self, directory: &Path, port: u16) -> Result<Command> {
        let (option, file, config) = match self {
            Self::Mosquitto => ("-c", "mosquitto.conf", mosquitto(port)),
            Self::Rmqtt => ("--config", "broker.toml", rmqtt(port, free_port()?)),
            Self::Rumqttd => ("--config", "broker.toml", rumqttd(port)),
        };
        std::fs::write(directory.join(file), config)?;
        let mut command = Command::new(self.program().context("the broker is not installed")?);
        command.arg(option).arg(directory.join(file)).current_dir(directory).kill_on_drop(true);
        Ok(command)
    }
}

/// Fails when the process exits, or exceeds its memory or the time limit for a run with traffic of `duration`.
pub(crate) async fn enforce_limits(pid: u32, duration: Duration) -> Result<()> {
    const MIB_MAX: f64 = 4096.0;
    let (timeout, started) = (Duration::from_secs(150) + 2 * duration, Instant::now());
    while started.elapsed() < timeout {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let Ok(bytes) = resident_bytes(pid) else { bail!("the broker exited") };
        ensure!(bytes / MIB < MIB_MAX, "the broker used more than {MIB_MAX} MiB");
    }
    bail!("the run did not finish within {} s", timeout.as_secs())
}

fn mosquitto(port: u16) -> String {
    format!(
        "listener {port} 127.0.0.1\nallow_anonymous true\nmax_queued_messages 0\nmax_inflight_messages 100\n"
    )
}

/// The gRPC server cannot be disabled. The busy check would reject connections while the load generator uses the CPUs.
fn rmqtt(port: u16, grpc_port: u16) -> String {
    format!(
        r#"node.id = 1
node.busy.check_enable = false
rpc.server_addr = "127.0.0.1:{grpc_port}"
log.level = "warn"
plugins.default_startups = ["rmqtt-retainer"]
plugins.disabled_default_startups = ["rmqtt-http-api"]

[listener.tcp.external]
addr = "127.0.0.1:{port}"
allow_anonymous = true
max_inflight = 100
max_mqueue_len = 100000000
"#
    )
}

/// The other listeners, the console and the metrics endpoint start only if they have a section.
fn rumqttd(port: u16) -> String {
    format!(
        r#"id = 0

[router]
max_connections = 10010
max_outgoing_packet_count = 200
max_segment_size = 104857600
max_segment_count = 10

[v4.bench]
name = "bench"
listen = "127.0.0.1:{port}"
next_connection_delay_ms = 0

[v4.bench.connections]
connection_timeout_ms = 60000
max_payload_size = 1048576
max_inflight_count = 100
dynamic_filters = true
"#
    )
}
