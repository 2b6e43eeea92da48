//! An MQTT bridge that drains its buffer to Mosquitto, compared with Mosquitto's own bridge.

use super::broker::{BACKLOG_BYTES_MAX, BRIDGE, BridgeBroker};
use super::messages::DrainRate;
use super::publishers::Publishers;
use super::subscribers::Subscribers;
use super::{BRIDGED_TOPIC, Comparison, Run, TIMEOUT};
use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::process::Stdio;
use tempfile::NamedTempFile;
use tidemill_e2e::broker::free_port;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::wait::until;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

const IN_FLIGHT: u16 = 100;
const PUBLISHERS: u32 = 50;

pub(super) async fn compare(run: Run) -> Result<Comparison> {
    let rates = run.both(async |is_tidemill| drain(is_tidemill, run.messages(5)).await).await?;
    Ok(Comparison::with_ratio("messages per second", rates, "rate / mosquitto (target: at least 1)"))
}

async fn drain(is_tidemill: bool, messages: usize) -> Result<f64> {
    let remote = Mosquitto::start("").await?;
    let mut subscriber = Subscribers::connect(&remote.endpoint, &[BRIDGED_TOPIC.to_owned()], 0).await?;
    remote.signal(Signal::STOP)?;
    let address = format!("{}:{}", remote.endpoint.host, remote.endpoint.port);
    let (tidemill, mosquitto);
    // With MQTT 5.0, only Tidemill would add a user property.
    let source = if is_tidemill {
        let url = format!("mqtt://{address}");
        let bridge = json!({
            "name": BRIDGE,
            "mqtt": { "url": url, "clientId": BRIDGE, "version": "3.1.1", "inFlight": IN_FLIGHT },
            "buffer": { "bytes": BACKLOG_BYTES_MAX },
            "out": [{ "filter": BRIDGED_TOPIC, "topic": "${topic}", "qos": 1 }],
        });
        tidemill = BridgeBroker::start(&[bridge]).await?;
        tidemill.process.mqtt()
    } else {
        let bridge = format!(
            "connection {BRIDGE}\naddress {address}\nremote_clientid {BRIDGE}\nbridge_protocol_version mqttv311\n\
             cleansession false\nnotifications false\nrestart_timeout 1\ntopic {BRIDGED_TOPIC} out 1\n"
        );
        mosquitto = Mosquitto::start(&bridge).await?;
        &mosquitto.endpoint
    };
    Publishers::connect(source, PUBLISHERS).await?.send_all(BRIDGED_TOPIC, messages, TIMEOUT).await?;
    remote.signal(Signal::CONT)?;
    let mut rate = DrainRate::new(messages);
    subscriber.receive(messages, |received| rate.observe(received)).await?;
    rate.per_second()
}

/// The process is killed when this value is dropped.
struct Mosquitto {
    child: Child,
    endpoint: Endpoint,
    _config: NamedTempFile,
}

impl Mosquitto {
    async fn start(bridge: &str) -> Result<Self> {
        let (config, host, port) = (NamedTempFile::new()?, "127.0.0.1", free_port()?);
        let text = format!(
            "listener {port} {host}\nallow_anonymous true\nset_tcp_nodelay true\nmax_queued_messages 0\n\
             max_inflight_messages {IN_FLIGHT}\n{bridge}"
        );
        std::fs::write(&config, text)?;
        let mut command =
            Command::new(std::env::var_os("TIDEMILL_E2E_BRIDGE_MOSQUITTO").unwrap_or("mosquitto".into()));
        command.arg("-c").arg(config.path()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let child = command.spawn().context("cannot start mosquitto")?;
        until("mosquitto", TIMEOUT, || async { Ok(Some(TcpStream::connect((host, port)).await?)) }).await?;
        Ok(Self { child, endpoint: Endpoint::new(host, port), _config: config })
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(kill_process(pid.context("mosquitto has exited")?, signal)?)
    }
}
