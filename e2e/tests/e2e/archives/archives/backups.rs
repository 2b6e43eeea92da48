//! Backups in object stores and HDFS.

use super::servers::{PATIENCE, SECRET, Server};
use crate::standalone::standalone_backups::{audit, embedded, exported};
use anyhow::Result;
use rustix::process::Signal;
use serde_json::json;
use tidemill_e2e::backups::{Devices, Installation, assert_fails, cli, create};
use tidemill_e2e::wait::until_ok;

const ISSUES: &str = "tidemill_troubles{affected=\"backups\"}";

async fn back_up_to(server: &Server) -> Result<()> {
    let mut config = embedded(2);
    config["backup"] = json!(server.archive);
    config["backup"]["keep"] = 1.into();
    let ((_first, url), source) = (exported(0).await?, Installation::with_stream(config.clone())?);
    source.import(&url).await?;
    let (broker, mut devices) = (source.start().await?, Devices::after(1));
    let good = until_ok("the first backup", PATIENCE, async || create(broker.admin()).await).await?;
    let restore = async |url: &str, devices| {
        let target = Installation::with_stream(config.clone())?;
        target.import(url).await?;
        audit(&target, devices).await
    };
    let issues = async |count| broker.wait_for_metric(ISSUES, |value| value == count).await;
    restore(&good.url, Devices::after(1)).await?;

    server.process.signal(Signal::STOP)?;
    let (failed, published) = tokio::join!(create(broker.admin()), devices.publish(broker.mqtt(), 0));
    published?;
    assert_fails(failed, "the backup failed");
    issues(1.0).await?;
    server.process.signal(Signal::CONT)?;
    restore(&good.url, Devices::after(1)).await?;

    until_ok("the next backup", PATIENCE, async || create(broker.admin()).await).await?;
    issues(0.0).await?;
    assert_eq!(cli(broker.admin(), "list").await?["backups"].as_array().map(Vec::len), Some(1));
    assert!(!broker.log()?.contains(SECRET));
    restore(&server.archive.url, devices).await
}

#[tokio::test]
async fn a_frozen_s3_server_fails_only_the_backup() -> Result<()> {
    back_up_to(&Server::s3().await?).await
}

#[tokio::test]
async fn azure_and_hdfs_hold_backups() -> Result<()> {
    back_up_to(&Server::azure().await?).await?;
    back_up_to(&Server::hdfs().await?).await
}
