//! Broker processes on Valkey and PostgreSQL: a standalone broker, and one round of the crash harness.

use crate::processes::processes_bans::{ban, expect_banned};
use serde_json::{Value, json};
use std::time::Duration;
use tidemill_e2e::broker::{Broker, READY_LIMIT, metric};
use tidemill_e2e::connection::Connection;
use tidemill_e2e::crash::cluster::expect_no_violation_on;
use tidemill_e2e::crash::plan::Loss;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::stores::{Kind, Section, store_name};
use tidemill_e2e::wait::{until, until_ok};
use tokio::sync::Mutex;

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_broker_keeps_its_data_in_valkey() {
    replace_a_standalone_broker(Kind::Valkey).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_broker_keeps_its_data_in_postgres() {
    replace_a_standalone_broker(Kind::Postgres).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_valkey_keeps_its_guarantees_when_brokers_are_killed() {
    crash_round(Kind::Valkey).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_postgres_keeps_its_guarantees_when_brokers_are_killed() {
    crash_round(Kind::Postgres).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_standalone_broker_exits_when_a_second_one_takes_its_store() -> anyhow::Result<()> {
    let name = store_name("second");
    let (servers, prefix) = (format!("bootstrapServers={}", kafka()?), format!("topicPrefix={name}"));
    let on_kafka = [
        &servers,
        &prefix,
        "partitions=2",
        "replicationFactor=1",
        "minInSyncReplicas=1",
        "createTopics=true",
    ];
    for settings in [
        settings(&Kind::Valkey.shared().await?.section(&name)),
        settings(&Kind::Postgres.shared().await?.section(&name)),
        on_kafka.map(|setting| format!("kafka.{setting}")).to_vec(),
    ] {
        let folders = [tempfile::tempdir()?, tempfile::tempdir()?];
        let mut first = Broker::spawn_with_flags(folders[0].path(), &settings)?;
        first.wait_until_ready().await?;
        let probes = async || {
            Ok(metric(first.admin(), "tidemill_owner_commits_total").await?.filter(|count| *count >= 2.0))
        };
        until("the idle broker commits repeatedly", Duration::from_secs(30), probes).await?;

        let mut second = Broker::spawn_with_flags(folders[1].path(), &settings)?;

        assert_eq!(first.wait_for_end(READY_LIMIT).await?.code(), Some(1), "{settings:?}");
        second.wait_until_ready().await?;
    }
    Ok(())
}

async fn crash_round(kind: Kind) {
    // Two busy clusters on a small machine would miss the renewal of their short Leases.
    static MACHINE: Mutex<()> = Mutex::const_new(());
    let _turn = MACHINE.lock().await;
    let section = kind.shared().await.unwrap().section(&store_name("crash"));
    expect_no_violation_on(section.into(), 1, &[Loss::Replaced]).await.unwrap();
}

/// Both brokers are configured only with `--set`. They have different data directories.
pub(crate) async fn replace_a_standalone_broker(kind: Kind) {
    let settings = settings(&kind.shared().await.unwrap().section(&store_name("standalone")));
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut first = Broker::spawn_with_flags(folders[0].path(), &settings).unwrap();
    first.wait_until_ready().await.unwrap();
    let reader = RawClient::subscriber(first.mqtt(), 4, "reader", false, "orders", 2).await.unwrap();
    reader.disconnect().await.unwrap();
    let (mut writer, _) = RawClient::connect(first.mqtt(), 4, "writer", true).await.unwrap();
    writer.publish("orders", b"queued", 2, false).await.unwrap();
    writer.publish("state", b"retained", 1, true).await.unwrap();
    ban(first.admin(), "banned").await;

    drop(first);
    let mut second = Broker::spawn_with_flags(folders[1].path(), &settings).unwrap();
    until_ok("the MQTT port", READY_LIMIT, async || Connection::dial(second.mqtt()).await).await.unwrap();
    expect_banned(second.mqtt(), "banned").await;
    second.wait_until_ready().await.unwrap();

    let (mut reader, is_present) = RawClient::connect(second.mqtt(), 4, "reader", false).await.unwrap();
    assert!(is_present);
    assert_eq!(reader.next_delivery().await.unwrap().payload, b"queued");
    assert_eq!(reader.subscribe("state", 1).await.unwrap(), 1);
    assert_eq!(reader.next_delivery().await.unwrap().payload, b"retained");
}

fn settings(section: &Section) -> Vec<String> {
    let (name, keys) = match section {
        Section::Valkey(section) => ("valkey", json!(section)),
        Section::Postgres(section) => ("postgres", json!(section)),
        Section::Hbase(section) => ("hbase", json!(section)),
    };
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let settings =
        keys.as_object().unwrap().iter().map(|(key, value)| format!("{name}.{key}={}", text(value)));
    settings.chain(["sessions.queue.ageSecs=3600".to_owned()]).collect()
}
