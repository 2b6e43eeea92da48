//! Online backups of three broker processes under load and during faults.

use anyhow::{Context, Result};
use rustix::process::Signal;
use serde_json::json;
use std::time::Duration;
use tidemill_contract::admin::backups::{Backup, BackupList, BackupState};
use tidemill_e2e::audit::{Audit, Load};
use tidemill_e2e::backups::{Devices, Installation, create};
use tidemill_e2e::broker::get_json;
use tidemill_e2e::processes::Processes;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until;

const LIMIT: Duration = Duration::from_secs(180);
const SHARED: &str = "$share/workers/all";

/// Sends `signal` during a backup, first to another owner and then to the coordinator.
async fn back_up_during(signals: [Signal; 2]) -> Result<()> {
    let source = Installation::with_stream(json!({}))?;
    let settings = json!({"url": source.path("backups"), "bytesPerSecond": 1 << 20});

    let mut cluster = Processes::configured("backups", 3, |config| {
        config.backup = serde_json::from_value(settings.clone()).unwrap();
        config.streams.clone_from(&source.config.streams);
    })
    .await?;
    cluster.wait_for_balance().await?;
    RawClient::leave_session(cluster.brokers[0].mqtt(), 4, "worker", SHARED).await?;
    let mut devices = Devices::subscribe(cluster.brokers[1].mqtt()).await?;
    devices.publish(cluster.brokers[2].mqtt(), 60_000).await?;
    let load = Load { name: "load".into(), publishers: 2, pause: Duration::from_millis(10) };
    let load = Audit::start(cluster.endpoints(), load).await?;

    for (distance, signal) in [1, 0].into_iter().zip(signals) {
        let coordinator = cluster.owner_of(0).await?;
        let (victim, admin) =
            ((coordinator + distance) % 3, cluster.brokers[(coordinator + 2) % 3].admin().clone());
        let interrupt = async {
            let started = until("an exported partition group", LIMIT, async || {
                let list: BackupList = get_json(&admin, "/v1/backups").await?;
                Ok(list
                    .backups
                    .into_iter()
                    .find(|it| it.state == BackupState::Running && it.counts.bytes > 0))
            })
            .await?;
            cluster.brokers[victim].signal(signal)?;
            cluster.wait_until_replaced(victim).await?;
            if signal == Signal::STOP {
                cluster.brokers[victim].signal(Signal::CONT)?;
            }
            Ok(started)
        };
        let (backup, started) = tokio::try_join!(create(&admin), interrupt)?;
        assert!(victim == coordinator || backup.id == started.id, "{backup:?}");
        audit(&backup, devices.clone()).await.with_context(|| format!("{backup:?}"))?;
        cluster.brokers[victim].wait_for_end(LIMIT).await?;
        cluster.brokers[victim].restart().await?;
        cluster.wait_for_balance().await?;
    }
    load.finish(Duration::from_secs(30)).await?;
    Ok(())
}

async fn audit(backup: &Backup, mut devices: Devices) -> Result<()> {
    let target = Installation::with_stream(json!({"embedded": {"partitions": 3}}))?;
    target.import(&backup.url).await?;
    let broker = target.start().await?;
    let (mut worker, _) = RawClient::connect(broker.mqtt(), 4, "worker", false).await?;
    for expected in devices.broadcasts() {
        assert_eq!(String::from_utf8(worker.next_delivery().await?.payload)?.trim(), expected);
    }
    devices.audit_stream(broker.admin(), "earliest", 0).await?;
    devices.audit(broker.mqtt()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_survives_a_killed_owner_and_is_repeated_after_a_killed_coordinator() -> Result<()> {
    back_up_during([Signal::KILL; 2]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_survives_a_handover_and_a_frozen_broker() -> Result<()> {
    back_up_during([Signal::TERM, Signal::STOP]).await?;
    back_up_during([Signal::STOP, Signal::TERM]).await
}
