//! Faults of PostgreSQL while three brokers serve an audited load.

use crate::stores::store_postgres::writer::{assert_rejected, inspect};
use anyhow::Result;
use std::path::Path;
use std::time::Duration;
use tidemill_contract::admin::store::StoreState;
use tidemill_contract::config::{Postgres, StoreTls};
use tidemill_e2e::certificates::{Authority, store_tls};
use tidemill_e2e::relay::LinkState;
use tidemill_e2e::stores::postgres::{Node, PostgresServers};
use tidemill_e2e::stores::{Audited, Database, Section, Topology, store_name};
use tidemill_e2e::wait::until;

const LIMIT: Duration = Duration::from_secs(90);
const BACKENDS: &str = "FROM pg_stat_activity WHERE usename = 'tidemill'";

async fn start(purpose: &str) -> Result<(PostgresServers, Audited)> {
    let servers = PostgresServers::start(Topology::Replicated).await?;
    let run = Audited::start(servers.section(&store_name(purpose))).await?;
    Ok((servers, run))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_failed_server_at_a_time_loses_nothing() -> Result<()> {
    let (mut servers, mut run) = start("failures").await?;

    servers.nodes[1].process().kill()?;
    run.expect_flow("standby killed").await?;
    servers.rebuild(1).await?;

    servers.primary().process().kill()?;
    servers.primary().relaunch().await?;
    run.expect_flow("primary restarted").await?;

    servers.primary().process().kill()?;
    let previous = servers.fail_over().await?;
    run.expect_flow("primary killed").await?;
    servers.rebuild(previous).await?;

    servers.primary().process().freeze()?;
    let previous = servers.fail_over().await?;
    run.expect_flow("primary frozen").await?;
    servers.nodes[previous].process().thaw()?;
    servers.disconnect_brokers().await?;
    run.expect_flow("previous primary thawed").await?;
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_promotion_of_a_lagging_standby_is_reported_as_a_loss() -> Result<()> {
    let (mut servers, mut run) = start("lagging").await?;
    servers.set_link(1, LinkState::Closed);
    run.expect_flow("one standby disconnected").await?;

    servers.primary().process().kill()?;
    servers.promote(1).await?;
    servers.rebuild(2).await?;

    run.expect_loss("lagging standby promoted").await?;
    run.finish().await
}

/// `store_postgres::confirmation` has the controls for this schedule.
#[tokio::test(flavor = "multi_thread")]
async fn cancelled_waits_and_retries_acknowledge_nothing_while_the_standbys_are_cut_off() -> Result<()> {
    let (mut servers, mut run) = start("cancelled").await?;
    servers.set_links(LinkState::Cut);
    for broker in 0..3 {
        run.wait_for_state(broker, StoreState::Unreachable).await?;
    }
    let acknowledged = run.load.acknowledged();

    let waiting = format!("{BACKENDS} AND wait_event = 'SyncRep'");
    for _ in 0..5 {
        servers.primary().wait_for(&format!("count(*) > 0 {waiting} AND query LIKE '%v1_append%'")).await?;
        let backends: i64 = servers.primary().value(&format!("count(*) {BACKENDS}")).await?;
        assert!(backends <= 3 * 24, "{backends} backends");
        servers.primary().execute(&format!("SELECT pg_cancel_backend(pid) {waiting}")).await?;
    }
    servers.set_links(LinkState::Closed);
    run.wait_for_state(0, StoreState::TooFewReplicas).await?;
    assert_eq!(run.load.acknowledged(), acknowledged);

    servers.fail_over().await?;
    run.expect_flow("standby promoted beside the previous primary").await?;
    run.finish().await
}

/// Issues all certificates from a new CA. The server then requires a client certificate.
async fn issue_certificates(server: &Node, directory: &Path) -> Result<StoreTls> {
    let authority = Authority::create(directory)?;
    let (own, client) = (authority.member("127.0.0.1")?, authority.member("tidemill")?);
    for (name, file) in
        [("ca.crt", own.ca_file), ("server.crt", own.certificate_file), ("server.key", own.key_file)]
    {
        server.write_file(name, std::fs::read(file)?)?;
    }
    server.write_file(
        "pg_hba.conf",
        "host all admin 127.0.0.1/32 trust\nhostssl all all 127.0.0.1/32 cert\n",
    )?;
    server.set("ssl_ca_file", "ca.crt").await?;
    server.set("ssl", "on").await?;
    Ok(store_tls(client))
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_verified_and_rotated_without_a_restart() -> Result<()> {
    let (servers, directory) = (PostgresServers::start(Topology::Single).await?, tempfile::tempdir()?);
    let tls = issue_certificates(servers.primary(), directory.path()).await?;
    let config =
        Postgres { tls: Some(tls.clone()), password_file: None, ..servers.config(&store_name("tls")) };
    let with_tls = |tls| Postgres { tls, ..config.clone() };
    assert_rejected(&with_tls(None), "postgres.tls").await;
    assert_rejected(&with_tls(Some(StoreTls { ca_file: None, ..tls.clone() })), "postgres.tls").await;
    assert_rejected(
        &with_tls(Some(StoreTls { ca_file: tls.ca_file, ..StoreTls::default() })),
        "client certificate",
    )
    .await;
    let other_name = Postgres { address: config.address.replace("127.0.0.1", "localhost"), ..config.clone() };
    assert_rejected(&other_name, "not valid for name").await;
    let mut run = Audited::start(Section::Postgres(config.clone())).await?;

    issue_certificates(servers.primary(), directory.path()).await?;
    until("the server has reloaded", LIMIT, || async { Ok(Some(inspect(&config).await?)) }).await?;
    servers.disconnect_brokers().await?;

    run.expect_flow("certificates rotated").await?;
    run.finish().await
}
