//! HBase under faults: failovers on HDFS, TLS, deleted cells and restored snapshots.

mod deletes;
mod restores;

use crate::stores::store_hbase::direct::Direct;
use anyhow::{Context, Result};
use std::time::Duration;
use tidemill_contract::admin::store::StoreState;
use tidemill_contract::config::{Hbase, StoreTls};
use tidemill_e2e::certificates::Authority;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::stores::hbase::{Admin, HbaseServers};
use tidemill_e2e::stores::{Audited, Database, Section, Topology, store_name};
use tidemill_e2e::wait::until_true;
use tidemill_store_remote::adapter::CallError;

const PAUSE_MAX: Duration = Duration::from_secs(120);

async fn expect_flow(run: &mut Audited, fault: &str) -> Result<()> {
    let pause = run.expect_flow(fault).await?;
    assert!(!is_soak() || pause <= PAUSE_MAX, "{fault}: {pause:?}");
    Ok(())
}

/// Returns a region server that has a part of the table, but not the identity.
async fn separate_regions(admin: &mut Admin) -> Result<String> {
    admin.table.locate().await?;
    let regions = admin.table.regions();
    match regions.iter().find(|region| region.server != regions[0].server) {
        Some(region) => Ok(region.server.clone()),
        None => admin.move_region(2).await,
    }
}

/// One test covers all faults, because HDFS and HBase start slowly.
#[tokio::test(flavor = "multi_thread")]
async fn region_changes_and_server_failures_lose_no_acknowledged_message() -> Result<()> {
    let (servers, name) = (HbaseServers::start(Topology::Replicated).await?, store_name("faults"));
    let mut run = Audited::start(servers.section(&name)).await?;
    let mut admin = servers.admin(&name).await?;
    assert_eq!(admin.table.regions().len(), 2);

    admin.move_region(0).await?;
    expect_flow(&mut run, "region moved").await?;
    admin.split_region(0, vec![0x40].into()).await?;
    assert_eq!(admin.table.regions().len(), 3);
    expect_flow(&mut run, "region split").await?;

    // The master is the only bootstrap server.
    let adapter = servers.section(&name).adapter();
    adapter.connect().await?;
    servers.master()?.kill()?;
    let inspection = adapter.connect().await?.inspect(1).await?;
    assert!(inspection.record.is_some() && inspection.warnings[0].contains("master is unavailable"));
    expect_flow(&mut run, "master killed").await?;
    servers.restart_exited().await?;
    expect_flow(&mut run, "master restarted").await?;

    let mut admin = servers.admin(&name).await?;
    servers.process(&admin.table.regions()[0].server)?.kill()?;
    expect_flow(&mut run, "region server killed").await?;
    servers.restart_exited().await?;

    admin = servers.admin(&name).await?;
    let frozen = servers.process(&separate_regions(&mut admin).await?)?;
    let mut probe = Direct::open(servers.config(&name)).await?;
    probe.ping().await?;
    frozen.freeze()?;
    assert!(tokio::time::timeout(Duration::from_secs(2), probe.ping()).await.is_err(), "the probe must wait");
    run.wait_for_state(0, StoreState::Unreachable).await?;
    expect_flow(&mut run, "region server frozen").await?;
    frozen.thaw()?;
    until_true("the region server exits", PAUSE_MAX, async || Ok(!frozen.is_running())).await?;
    expect_flow(&mut run, "region server thawed").await?;
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_is_verified_and_a_client_certificate_is_rotated_without_a_restart() -> Result<()> {
    let (directory, other_directory) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let authority = Authority::create(directory.path())?;
    let untrusted = Authority::create(other_directory.path())?.member("127.0.0.1")?;
    let trusted = authority.member("127.0.0.1")?;
    let servers = HbaseServers::start_with_tls(trusted.clone()).await?;
    let config = servers.config(&store_name("tls"));
    let tls = config.tls.clone().context("the server uses TLS")?;

    for wrong in [
        Hbase { tls: None, ..config.clone() },
        Hbase { tls: Some(StoreTls { ca_file: Some(untrusted.ca_file), ..tls.clone() }), ..config.clone() },
        Hbase { tls: Some(StoreTls { certificate_file: None, key_file: None, ..tls }), ..config.clone() },
        Hbase {
            bootstrap_servers: config.bootstrap_servers.replace("127.0.0.1", "localhost"),
            ..config.clone()
        },
    ] {
        let error = Direct::open(wrong.clone()).await.err().context("the connection must fail")?;
        assert!(error.to_string().contains("hbase.tls"), "{wrong:?}: {error}");
        assert!(wrong.tls.is_none() || matches!(error, CallError::Unusable(_)), "{wrong:?}: {error}");
    }

    let mut run = Audited::start(Section::Hbase(config)).await?;
    std::fs::copy(untrusted.certificate_file, trusted.certificate_file)?;
    std::fs::copy(untrusted.key_file, trusted.key_file)?;
    // The brokers reconnect after a timeout.
    servers.freeze()?;
    run.wait_for_state(0, StoreState::Unreachable).await?;
    servers.thaw()?;
    run.wait_for_state(0, StoreState::Refused).await?;
    authority.member("127.0.0.1")?;
    run.expect_flow("client certificate rotated").await?;
    run.finish().await
}
