//! An MQTT bridge that drains its buffer to Mosquitto. Its baseline is Mosquitto's own bridge.

use super::{BRIDGED, BUFFER_BYTES, PAYLOAD_BYTES, RATE, bursts, start_broker};
use crate::clients::{Publishers, clean, listen, server, subscriber};
use crate::runner::Load;
use crate::servers::Run;
use crate::table::rate;
use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::time::Instant;
use tidemill_e2e::broker::free_port;
use tidemill_e2e::site::{HOST, Server};
use tidemill_load::inbox::{Inbox, Order};

const IN_FLIGHT: u16 = 100;
const PUBLISHERS: u64 = 50;

pub(crate) fn drain(is_tidemill: bool, count: u64) -> impl Load {
    async move |run: &Run| {
        let (remote, inbox) = (mosquitto(run, "").await?, Inbox::new(Order::Strict, PAYLOAD_BYTES));
        let reader =
            subscriber(&clean(&server(&remote.endpoint), "bench-s0"), BRIDGED, 0, (&inbox, 0)).await?;
        let (_reader, address) = (listen([reader], &inbox), format!("{HOST}:{}", remote.endpoint.port));
        let pid = remote
            .child
            .id()
            .and_then(|id| Pid::from_raw(id.cast_signed()))
            .context("Mosquitto has exited")?;
        kill_process(pid, Signal::STOP)?;
        let (_tidemill, source, mut publishers);
        // With MQTT 5.0, only Tidemill would add a user property.
        if is_tidemill {
            let bridge = json!({
                "name": "bench",
                "mqtt": {"url": format!("mqtt://{address}"), "clientId": "bench", "version": "3.1.1", "inFlight": IN_FLIGHT},
                "buffer": {"bytes": BUFFER_BYTES},
                "out": [{"filter": BRIDGED, "topic": "${topic}", "qos": 1}],
            });
            (_tidemill, publishers) = start_broker(run, &[bridge], PUBLISHERS).await?;
        } else {
            let bridge = format!(
                "connection bench\naddress {address}\nremote_clientid bench\nbridge_protocol_version mqttv311\n\
                 cleansession false\nnotifications false\nrestart_timeout 1\ntopic {BRIDGED} out 1\n"
            );
            source = mosquitto(run, &bridge).await?;
            publishers = Publishers::connect(&[server(&source.endpoint)], PUBLISHERS).await?;
        }
        let (count, _) = publishers.send(&bursts(BRIDGED, run.size(count / PUBLISHERS))).await?;
        kill_process(pid, Signal::CONT)?;
        let (excluded, started) = (inbox.wait_for(count / 10).await?, Instant::now());
        Ok(vec![(RATE, rate(inbox.wait_for(count).await? - excluded, started))])
    }
}

async fn mosquitto(run: &Run, bridge: &str) -> Result<Server> {
    let port = free_port()?;
    let config = format!(
        "listener {port} {HOST}\nallow_anonymous true\nset_tcp_nodelay true\nmax_queued_messages 0\n\
         max_inflight_messages {IN_FLIGHT}\n{bridge}"
    );
    let program = std::env::var("TIDEMILL_E2E_BRIDGE_MOSQUITTO").unwrap_or("mosquitto".into());
    let mut command = tokio::process::Command::new(program);
    command.arg("-c").arg(run.site.write(&format!("{port}.conf"), &config)?).kill_on_drop(true);
    run.site.serve(&mut command, port).await
}
