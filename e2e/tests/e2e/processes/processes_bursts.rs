//! Pipelined packets and bursts, with the clients spread over three brokers.

use crate::interop::interop_bursts::{MQTT_JS, PAHO, check_bursts};
use crate::interop::mosquitto_differential::{Traffic, compare};
use anyhow::{Context, Result};
use tidemill_e2e::processes::{Processes, unique};

async fn start() -> Result<Processes> {
    let cluster = Processes::start(&unique("bursts"), 3).await?;
    cluster.wait_for_balance().await?;
    Ok(cluster)
}

#[tokio::test]
async fn a_cluster_delivers_the_same_messages_as_mosquitto() -> Result<()> {
    let cluster = start().await?;
    compare(&cluster.endpoints(), Traffic::Pipelines).await?;
    compare(&cluster.endpoints(), Traffic::Bursts).await
}

#[tokio::test]
async fn bursts_of_client_libraries_reach_subscribers_on_other_brokers() -> Result<()> {
    let cluster = start().await?;
    for script in [MQTT_JS, PAHO] {
        check_bursts(script, &cluster.endpoints()).await.with_context(|| cluster.warnings())?;
    }
    Ok(())
}
