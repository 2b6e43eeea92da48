//! Backups and migrations on the shared stores.

use crate::standalone::standalone_backups::{
    audit, audit_backup, embedded, exported, interrupt_imports, migrate,
};
use anyhow::Result;
use serde_json::{Value, json};
use std::time::Duration;
use tidemill_e2e::backups::{Devices, Installation, create, on_kafka};
use tidemill_e2e::environment::kafka;
use tidemill_e2e::stores::{Kind, store_name};
use tidemill_e2e::wait::until_true;

async fn database(kind: Kind, partitions: u16) -> Result<Value> {
    Ok(json!(
        kind.shared()
            .await?
            .section(&store_name("backup"))
            .with_partitions(partitions, partitions.min(3))
            .config()
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_moves_through_all_five_stores() -> Result<()> {
    let (postgres, valkey, hbase) = (
        database(Kind::Postgres, 32).await?,
        database(Kind::Valkey, 1).await?,
        database(Kind::Hbase, 5).await?,
    );
    migrate(&[embedded(2), on_kafka(&kafka()?, 3), postgres, valkey, hbase, embedded(64)]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_messages_survive_a_kill_and_are_in_backups_on_each_store() -> Result<()> {
    let mut stores = vec![embedded(1), on_kafka(&kafka()?, 1)];
    for kind in [Kind::Postgres, Kind::Valkey, Kind::Hbase] {
        stores.push(database(kind, 1).await?);
    }
    futures::future::try_join_all(stores.into_iter().map(|store| Box::pin(move_and_audit(store))))
        .await
        .map(drop)
}

async fn move_and_audit(store: Value) -> Result<()> {
    let mut source = Installation::with_stream(store)?;
    source.config.backup = serde_json::from_value(json!({"url": source.path("online")}))?;
    source.config.sessions.park_after_secs = 1;
    let mut broker = source.start().await?;
    let mut devices = Devices::subscribe(broker.mqtt()).await?;
    devices.publish(broker.mqtt(), 100_000).await?;
    let has_moved = async || Ok(broker.metric("tidemill_queue_parked_messages_total").await? > 0.0);
    until_true("a move", Duration::from_mins(3), has_moved).await?;
    devices.publish(broker.mqtt(), 0).await?;
    audit_backup(&create(broker.admin()).await?.url, devices.clone()).await?;
    broker.kill().await?;
    audit_backup(&source.export().await?, devices.clone()).await?;
    audit(&source, devices).await
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_imports_are_repeated_on_each_store() -> Result<()> {
    Box::pin(interrupt_imports(on_kafka(&kafka()?, 3))).await?;
    for kind in [Kind::Postgres, Kind::Valkey, Kind::Hbase] {
        Box::pin(interrupt_imports(database(kind, 3).await?)).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn at_most_one_of_two_concurrent_imports_succeeds() -> Result<()> {
    let (_source, url) = exported(100_000).await?;
    for store in [on_kafka(&kafka()?, 3), database(Kind::Postgres, 3).await?] {
        let first = Installation::with_stream(store)?;
        let second = Installation::new(json!(first.config))?;
        match tokio::join!(first.import(&url), second.import(&url)) {
            (Ok(_), Ok(_)) => panic!("both imports succeeded"),
            (Err(_), Err(_)) => drop(first.import(&url).await?),
            _ => {}
        }
        audit(&first, Devices::after(1)).await?;
    }
    Ok(())
}
