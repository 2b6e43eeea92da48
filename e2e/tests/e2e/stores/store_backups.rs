//! Backups and migrations on the shared stores.

use crate::standalone::standalone_backups::{audit, embedded, exported, interrupt_imports, migrate};
use anyhow::Result;
use serde_json::{Value, json};
use tidemill_e2e::backups::{Devices, Installation, on_kafka};
use tidemill_e2e::environment::kafka;
use tidemill_e2e::stores::{Kind, store_name};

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
