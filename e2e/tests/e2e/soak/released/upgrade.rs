//! Upgrades broker processes of the newest release. Only `make soak` runs this file, because it compiles that release.

use crate::processes::released_kafka::topics::to_hex;
use crate::stores::released_stores::dump;
use crate::stores::released_stores::site::{Site, Store, expect_failure};
use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tidemill_contract::config::Config;
use tidemill_contract::names::ENV_ALLOW_ROLLBACK;
use tidemill_e2e::audit::{Audit, Load};
use tidemill_e2e::broker::{Broker, READY_LIMIT, get};
use tidemill_e2e::environment::{binary, kafka, released_binaries};
use tidemill_e2e::processes::{Infrastructure, Processes, client_of_each_group, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::stores::{Kind, store_name};
use tidemill_e2e::wait::{until, until_ok};
use tidemill_testkit::released::fixtures::NEWEST;
use tokio::time::{sleep, timeout};

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_broker_on_the_embedded_log_is_upgraded() -> Result<()> {
    upgrade_standalone(Store::Embedded).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_broker_on_kafka_is_upgraded() -> Result<()> {
    upgrade_standalone(Store::Kafka).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_broker_on_each_database_is_upgraded() -> Result<()> {
    for kind in [Kind::Postgres, Kind::Valkey, Kind::Hbase] {
        upgrade_standalone(Store::Database(kind)).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_cluster_on_kafka_is_upgraded() -> Result<()> {
    let site = Site::new(Store::Kafka, "", tempfile::tempdir()?).await;
    upgrade_cluster(&site, Infrastructure::on(vec![kafka()?; 3])?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_cluster_on_a_database_is_upgraded() -> Result<()> {
    let (kind, name) = (Kind::selected()?.unwrap_or(Kind::Postgres), store_name("upgrade"));
    let site = Site::new(Store::Database(kind), &name, tempfile::tempdir()?).await;
    let section = dump::database(kind).await.section(&name);
    upgrade_cluster(&site, Infrastructure::of(vec![section.into(); 3])?).await
}

/// Kills the current broker at increasing times after its start, until it has migrated the store. After each kill, the
/// released broker must either work, or reject the store without changing it.
async fn upgrade_standalone(store: Store) -> Result<()> {
    let site = Site::new(store, &store_name("upgrade"), tempfile::tempdir()?).await;
    let (released, current) = programs()?;
    let mut old = site.spawn(&released, json!({}), &[]);
    ensure!(serves(&mut old).await?, "{}", old.log()?);
    subscribe(&old).await?;
    old.terminate().await?;

    site.expect_no_migration(json!({})).await;

    let (mut delay, mut queued, mut rejections, mut has_served) = (Duration::from_millis(20), 0, 0, false);
    loop {
        let before = site.contents().await;
        let mut old = site.spawn(&released, json!({}), &[]);
        if serves(&mut old).await? {
            ensure!(rejections == 0 && !has_served, "the released broker has opened a migrated store");
            queue_message(&old, queued).await?;
            queued += 1;
            old.terminate().await?;
        } else {
            ensure!(queued > 0, "the released broker has rejected its own store:\n{}", old.log()?);
            expect_rejection(&mut old, &site, &before).await?;
            rejections += 1;
        }
        if has_served {
            break;
        }
        let mut new = site.spawn(&current, json!({}), &[]);
        has_served = timeout(delay, serves(&mut new)).await.unwrap_or(Ok(false))?;
        new.kill().await?;
        delay = delay.mul_f64(1.4);
    }

    println!("the released broker opened the store {queued} times, and then rejected it {rejections} times");
    expect_messages(&site.start(json!({}), &[]).await, queued).await
}

/// The last member never runs the released broker, so its name in the store would prove a write of the current broker.
async fn upgrade_cluster(site: &Site, infrastructure: Infrastructure) -> Result<()> {
    let (name, (released, current)) = (unique("upgrade"), programs()?);
    let adjust = |_, config: &mut Config| {
        config.drain.delay_secs = Some(0);
        config.kafka.iter_mut().for_each(|kafka| kafka.topic_prefix = Some(site.prefix().to_owned()));
    };
    let mut cluster = Processes::spawn(&released, &name, infrastructure, &[], adjust).await?;
    let endpoints = cluster.endpoints();
    let mut new = cluster.brokers.remove(2);
    new.kill().await?;
    cluster.wait_until_ready().await?;
    subscribe(&cluster.brokers[0]).await?;
    queue_message(&cluster.brokers[0], 0).await?;
    let load = Load { name: "upgrade".into(), publishers: 4, pause: Duration::from_millis(20) };
    let audit = Audit::start(endpoints, load).await?;

    new.set_program(&current);
    new.set_variable(ENV_ALLOW_ROLLBACK, "true");
    new.relaunch()?;
    expect_failure(&mut new, "allowRollback").await;

    new.set_variable(ENV_ALLOW_ROLLBACK, "false");
    new.relaunch()?;
    expect_waiting(&new, &name).await?;
    // A released broker can still join, and load the state of its partition groups.
    cluster.brokers[1].terminate_and_restart().await?;
    cluster.wait_for_balance().await?;
    audit.wait_for_progress(100, READY_LIMIT).await?;
    assert_eq!(get(new.admin(), "/readyz").await?.0, 503);
    let contents = site.contents().await;
    let has_written = |number: usize| {
        let member = format!("{name}-{number}");
        let encodings = [to_hex(Some(member.clone().into())), member];
        contents.iter().any(|line| encodings.iter().any(|member| line.contains(member)))
    };
    assert_eq!([0, 2].map(has_written), [true, false]);

    try_join_all(cluster.brokers.iter_mut().map(Broker::terminate)).await?;
    for broker in &mut cluster.brokers {
        broker.set_program(&current);
        broker.relaunch()?;
    }
    cluster.brokers.push(new);
    cluster.wait_until_ready().await?;
    cluster.wait_for_balance().await?;
    audit.wait_for_progress(100, READY_LIMIT).await?;
    audit.finish(Duration::from_secs(40)).await?;

    try_join_all(cluster.brokers.iter_mut().map(Broker::terminate)).await?;
    let (before, broker) = (site.contents().await, &mut cluster.brokers[0]);
    std::fs::write(broker.config_file().with_file_name("broker.log"), "")?;
    broker.set_program(&released);
    broker.relaunch()?;
    expect_rejection(broker, site, &before).await?;

    broker.set_program(&current);
    broker.restart().await?;
    expect_messages(broker, 1).await
}

/// The released and the current broker.
fn programs() -> Result<(PathBuf, PathBuf)> {
    Ok((released_binaries(NEWEST)?.join("tidemill-broker"), binary("tidemill-broker")?))
}

/// Waits until a standalone broker serves all partition groups. Returns false if it exits or reports the storage format.
async fn serves(broker: &mut Broker) -> Result<bool> {
    let started = Instant::now();
    while broker.is_running() && !has_rejected_format(broker)? {
        let groups = broker.status().await.map(|status| status.partition_groups).unwrap_or_default();
        if !groups.is_empty() && groups.iter().all(|group| group.serving) {
            return broker.wait_until_ready().await.map(|()| true);
        }
        ensure!(started.elapsed() < READY_LIMIT, "the broker neither serves nor exits:\n{}", broker.log()?);
        sleep(Duration::from_millis(50)).await;
    }
    Ok(false)
}

/// On a database, and on Kafka after an interrupted migration, the released broker keeps running without the store.
fn has_rejected_format(broker: &Broker) -> Result<bool> {
    let is_final = |line: &&str| line.starts_with("tidemill-broker: ") || line.contains("broker is degraded");
    Ok(broker.log()?.lines().filter(is_final).any(|line| line.contains("format")))
}

/// The released broker must reject the store, which had the contents `before`, and must not change it.
async fn expect_rejection(broker: &mut Broker, site: &Site, before: &BTreeSet<String>) -> Result<()> {
    let has_rejected = || async {
        ensure!(has_rejected_format(broker)?, "{}", broker.log()?);
        Ok(Some(()))
    };
    until("the rejection of the store", READY_LIMIT, has_rejected).await?;
    ensure!(RawClient::connect(broker.mqtt(), 4, "rejected", false).await.is_err(), "a session was created");
    // This fails if the broker has exited.
    drop(broker.kill().await);

    // An owner on Kafka writes markers before it reads the format. They are tombstones without a state key.
    let is_marker = |line: &String| matches!(line.split(' ').collect::<Vec<_>>()[..], ["state", _, _, _, key, "-", ..] if key.starts_with("00"));
    let mut changes = site.changes_since(before).await;
    changes.retain(|line| !is_marker(line));
    ensure!(changes.is_empty(), "the released broker has changed the store: {changes:#?}");
    Ok(())
}

/// The broker must log the name of a released member of `cluster`.
async fn expect_waiting(broker: &Broker, cluster: &str) -> Result<()> {
    let names_member = |line: &str| (0..2).any(|number| line.contains(&format!("{cluster}-{number}")));
    let is_logged = || async {
        let log = broker.log()?;
        ensure!(
            log.lines().any(|line| line.contains("waiting for older brokers to stop") && names_member(line)),
            "{log}"
        );
        Ok(Some(()))
    };
    until("the message about older brokers", READY_LIMIT, is_logged).await
}

/// Creates sessions in several partition groups.
async fn subscribe(broker: &Broker) -> Result<()> {
    for client_id in client_of_each_group("reader") {
        RawClient::leave_session(broker.mqtt(), 4, &client_id, "kept").await?;
    }
    Ok(())
}

async fn queue_message(broker: &Broker, number: u8) -> Result<()> {
    let (mut writer, _) = RawClient::connect(broker.mqtt(), 4, "writer", true).await?;
    writer.publish("kept", &[number], 1, false).await
}

async fn expect_messages(broker: &Broker, count: u8) -> Result<()> {
    for client_id in client_of_each_group("reader") {
        let connect = async || RawClient::connect(broker.mqtt(), 4, &client_id, false).await;
        let (mut reader, _) = until_ok("a connection", READY_LIMIT, connect).await?;
        for number in 0..count {
            assert_eq!(reader.next_delivery().await?.payload, [number], "{client_id}");
        }
    }
    Ok(())
}
