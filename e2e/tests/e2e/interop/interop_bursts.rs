//! MQTT.js and paho-mqtt publish in a loop to a clean and a persistent subscriber. The clients and the broker use their
//! default settings.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::time::Duration;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::{is_soak, number};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::site::Site;

pub(crate) const MQTT_JS: &str = "mqttjs/burst.js";
pub(crate) const PAHO: &str = "paho/burst.py";
/// A script exits earlier if it makes no progress.
const SCRIPT_LIMIT: Duration = Duration::from_secs(1_800);

/// Runs a script in both MQTT versions. Its three clients are assigned to `brokers` in turn.
pub(crate) async fn check_bursts(script: &str, brokers: &[Endpoint]) -> Result<()> {
    let site = Site::create()?;
    let count = number("TIDEMILL_BURST_MESSAGES", if is_soak() { 500_000 } else { 5_000 })?;
    for version in ["3.1.1", "5"] {
        let ports = brokers.iter().cycle().take(3).map(|broker| broker.port.to_string());
        let running = site.script(script)?.args([version, &count.to_string()]).args(ports).output();
        let output =
            tokio::time::timeout(SCRIPT_LIMIT, running).await.context("the script did not exit")??;

        let [result, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        let expected = format!("acknowledged {count}, clean {count}, persistent {count}\n");
        ensure!(output.status.success() && result == expected, "{script}, MQTT {version}: {result}{errors}");
    }
    Ok(())
}

async fn check_standalone(script: &str) -> Result<()> {
    let broker = Broker::with_json(json!({})).await?;
    check_bursts(script, std::slice::from_ref(broker.mqtt())).await
}

#[tokio::test]
async fn a_burst_of_mqtt_js_arrives_completely_and_in_order() -> Result<()> {
    check_standalone(MQTT_JS).await
}

#[tokio::test]
async fn a_burst_of_paho_mqtt_arrives_completely_and_in_order() -> Result<()> {
    check_standalone(PAHO).await
}
