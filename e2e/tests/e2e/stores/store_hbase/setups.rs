//! Tables and settings that the adapter accepts or rejects.

use super::direct::{AT, Direct, IDENTITY_ROW, LOG_ROW};
use super::shared;
use anyhow::Result;
use tidemill_contract::config::{Hbase, HbaseDurability};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::stores::{Database, store_name};
use tidemill_e2e::wait::until;
use tidemill_hbase::Write;
use tidemill_store_remote::adapter::CallError;

/// Retries, because the adapter skips the check of the settings if the master responds slowly.
async fn expect_rejection(config: Hbase, remedy: &str) -> Result<()> {
    until(remedy, std::time::Duration::from_secs(30), || async {
        match Direct::open(config.clone()).await {
            Err(CallError::Unusable(reason)) if reason.contains(remedy) => Ok(Some(())),
            result => Ok(result.map(|_| None)?),
        }
    })
    .await
}

#[tokio::test]
async fn a_missing_table_is_rejected_until_an_administrator_creates_it() -> Result<()> {
    let (servers, name) = (shared().await, store_name("manual"));
    let config =
        Hbase { create_table: Some(false), durability: HbaseDurability::Fsync, ..servers.config(&name) };
    // The regions of this table follow directly in `hbase:meta`.
    servers.admin(&format!("{name}-other")).await?.create(&["h", "l", "s"], Vec::new()).await?;
    expect_rejection(servers.config(&format!("{name}-other")), "no column family x").await?;
    expect_rejection(servers.config("missing:table"), "create the namespace").await?;
    expect_rejection(config.clone(), "hbase.createTable").await?;

    servers.admin(&name).await?.create(&["h", "l", "s", "x"], vec![LOG_ROW]).await?;

    let mut direct = Direct::open(config).await?;
    assert_eq!((direct.append(AT, 1, "a").await?, direct.ping().await), (0, Ok(())));
    Ok(())
}

#[tokio::test]
async fn a_ttl_and_a_deleted_identity_are_rejected() -> Result<()> {
    let (mut direct, table) = Direct::create("changed").await?;
    let (servers, name) = (shared().await, table.name.to_string());
    direct.append(AT, 3, "a").await?;

    // The layer reports missing entries for their partition, so the call itself must succeed.
    table.write(Write::new(LOG_ROW).delete_family("l", 1)).await?;
    assert_eq!(direct.read(0).await?.entries.iter().map(|entry| entry.end).collect::<Vec<_>>(), [2, 3]);

    table.write(Write::new(IDENTITY_ROW).delete_family("h", 1)).await?;
    expect_rejection(servers.config(&name), "only a part of a store").await?;

    servers.set_unsafe(&name, true).await?;
    expect_rejection(servers.config(&name), "set TTL to FOREVER").await
}

#[tokio::test]
async fn unavailable_bootstrap_servers_are_skipped() -> Result<()> {
    let (servers, name) = (shared().await, store_name("bootstrap"));
    let region_server = servers.admin(&name).await?.table.client.status().await?.servers[0].address();
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    let bootstrap_servers = format!("127.0.0.1:{}, {}, {region_server}", free_port()?, silent.local_addr()?);

    let mut direct = Direct::open(Hbase { bootstrap_servers, ..servers.config(&name) }).await?;

    assert_eq!(direct.ping().await, Ok(()));
    Ok(())
}
