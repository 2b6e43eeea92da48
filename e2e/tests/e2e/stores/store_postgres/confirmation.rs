//! A call succeeds only when the required standbys have its data.

use super::with_unsuitable_defaults;
use super::writer::{Writer, assert_rejected, at, inspect};
use anyhow::Result;
use bytes::Bytes;
use tidemill_contract::config::Postgres;
use tidemill_e2e::relay::LinkState;
use tidemill_e2e::stores::postgres::PostgresServers;
use tidemill_e2e::stores::{Database, Topology};
use tidemill_store_remote::adapter::{Call, CallError, Read};

const WAITING: &str =
    "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend'";

async fn wait_for_commits(servers: &PostgresServers, count: usize) -> Result<()> {
    servers.primary().wait_for(&format!("count(*) = {count} {WAITING}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_without_a_standby_is_not_acknowledged_or_read_and_is_stored_once_after_a_failover()
-> Result<()> {
    let mut servers = with_unsuitable_defaults(Topology::Replicated).await?;
    let config = servers.config("cut");
    let (mut writer, mut bare) = (Writer::create(&config).await?, servers.bare_client("bare").await?);
    servers.set_links(LinkState::Cut);

    // The wait for a standby is cancelled.
    let appending = tokio::spawn(async move { writer.append_one().await });
    let inserting = tokio::spawn(async move { bare.write(&[(0, Bytes::from("lost"))]).await });
    wait_for_commits(&servers, 2).await?;
    servers.primary().execute(&format!("SELECT pg_cancel_backend(pid) {WAITING}")).await?;
    let result = appending.await?;
    assert!(
        matches!(&result, Err(CallError::Unknown(text)) if text.contains("did not confirm")),
        "{result:?}"
    );
    assert!(inserting.await?.is_ok(), "a client that ignores warnings reports success");

    // A retry or a read without a write of its own would return these rows at once.
    let visible = "ARRAY[(SELECT count(result) FROM cut.lanes),
        (SELECT count(*) FROM cut.batches WHERE log = 0), count(*)] FROM bare";
    assert_eq!(servers.primary().value::<Vec<i64>>(visible).await?, [1, 1, 1]);
    let (mut retry, mut reader) = (Writer::open(&config, 1).await?, Writer::open(&config, 2).await?);
    let retrying = tokio::spawn(async move { retry.append_one().await });
    let reading = tokio::spawn(async move { reader.read(0).await });
    wait_for_commits(&servers, 2).await?;

    let adapter = servers.section("cut").adapter();
    let mut stale = adapter.connect().await?;
    let previous = servers.fail_over().await?;
    assert_eq!(servers.primary().value::<Vec<i64>>(visible).await?, [0, 0, 0]);
    // The previous primary still runs, and is first in the address list.
    servers.nodes[previous].wait_for("count(*) = 0 FROM pg_stat_replication").await?;
    for _ in 0..2 {
        assert_eq!(Writer::open(&config, 1).await?.append_one().await, Ok(0));
    }
    assert_eq!(Writer::open(&config, 2).await?.read(0).await?.entries.len(), 1);

    // The end 1 is now confirmed, but the previous primary has an unreplicated record below it.
    let call = Call { epoch: 1, process: 3, lane: 1, number: 1, confirmed: 0 };
    let reads = [Read { at: at(0), from: 0, bytes: 100, confirmed_end: Some(1) }];
    assert_eq!(stale.read(call, &reads).await?.remove(0).unwrap().entries.len(), 1);
    adapter.connect().await?;
    let result = stale.read(call, &reads).await;
    assert!(matches!(&result, Err(CallError::Unknown(text)) if text.contains("no longer")), "{result:?}");

    servers.nodes[previous].process().kill()?;
    assert!(retrying.await?.is_err() && reading.await?.is_err());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn min_replicas_is_enforced_and_retries_leave_no_backends() -> Result<()> {
    let servers = with_unsuitable_defaults(Topology::Replicated).await?;
    let (config, primary) = (Postgres { min_replicas: Some(2), ..servers.config("two") }, servers.primary());
    let standby = Postgres { address: servers.nodes[1].address.to_string(), ..config.clone() };
    assert_rejected(&standby, "is a standby; set postgres.address").await;
    assert_rejected(&config, "waits for 1 of 2").await;
    primary.set("synchronous_standby_names", "ANY 2 (n1, mistyped)").await?;
    assert!(matches!(inspect(&config).await, Err(CallError::TooFewReplicas(_))));
    primary.set("synchronous_standby_names", "ANY 2 (n1, n2)").await?;
    assert_eq!(inspect(&config).await?.replicas, Some(2));

    let mut writer = Writer::create(&config).await?;
    servers.set_link(2, LinkState::Cut);
    let appending = tokio::spawn(async move { writer.append_one().await });
    wait_for_commits(&servers, 1).await?;
    for _ in 0..3 {
        let mut retry = Writer::open(&config, 1).await?;
        tokio::select! {
            result = retry.append_one() => assert!(result.is_err()),
            blocked = primary.wait_for("count(*) > 0 FROM pg_locks WHERE NOT granted") => blocked?,
        }
        drop(retry);
        primary.wait_for("count(*) = 1 FROM pg_stat_activity WHERE usename = 'tidemill'").await?;
    }

    // This releases the commit without a warning.
    primary.set("synchronous_standby_names", "").await?;
    let result = appending.await?;
    assert!(
        matches!(&result, Err(CallError::Unusable(text)) if text.contains("waits for 0 of 2")),
        "{result:?}"
    );
    Ok(())
}
