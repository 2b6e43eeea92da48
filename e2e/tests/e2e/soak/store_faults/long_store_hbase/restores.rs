//! Recovery from a snapshot, including one whose regions were captured at different times.

use crate::client::{Client, connect};
use crate::stores::store_hbase::direct::{GROUP_ROW, IDENTITY_ROW, LOG_ROW};
use crate::stores::store_hbase::shared;
use anyhow::Result;
use bytes::Bytes;
use std::time::Duration;
use tidemill_core::packet::{Connect, QoS, Version};
use tidemill_e2e::broker::{Broker, request};
use tidemill_e2e::stores::{Audited, Database, store_name};
use tidemill_e2e::wait::until_true;
use tidemill_hbase::{Select, Table, Write};

const FAMILIES: [&str; 4] = ["h", "l", "s", "x"];
const RETAINED_ROW: Bytes = Bytes::from_static(b"\x80l\0\0\0\0\0\0\0\x01\0\0");

#[tokio::test(flavor = "multi_thread")]
async fn running_brokers_report_a_restored_snapshot() -> Result<()> {
    let (servers, name) = (shared().await, store_name("snapshot"));
    let mut run = Audited::start(servers.section(&name)).await?;
    let admin = servers.admin(&name).await?;
    admin.take_snapshot().await?;
    let probes =
        async || admin.table.get(Select::columns(IDENTITY_ROW, "h", Vec::new())).await.map(|row| row.cells);
    let before = probes().await?;
    until_true("a later probe", Duration::from_secs(60), async || Ok(probes().await? != before)).await?;
    run.expect_flow("snapshot taken").await?;

    admin.restore_snapshot().await?;

    let loss = run.expect_loss("snapshot restored").await?;
    assert!(loss.reason.contains("lost confirmed writes"), "{loss:?}");
    run.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_older_than_its_state_is_served_after_the_loss_is_accepted() -> Result<()> {
    let (servers, directory) = (shared().await, tempfile::tempdir()?);
    let (name, restored_name) = (store_name("original"), store_name("restored"));
    let config = |name: &str| servers.section(name).with_partitions(1, 1).config();
    let mut broker = Broker::start(directory.path(), config(&name), &[]).await?;
    let mut session = resume(&broker).await;
    session.subscribe(&[("t", QoS::AtLeastOnce)]).await;
    session.finish().await;
    let (original, mut restored) = (servers.admin(&name).await?, servers.admin(&restored_name).await?);
    restored.create(&FAMILIES, Vec::new()).await?;
    deliver(&broker, "before").await;
    copy(&original.table, &restored.table, LOG_ROW).await?;
    // These messages span over 6 s, because the recovery redelivers messages that are up to 5 s older than the state.
    let mut ticks = tokio::time::interval(Duration::from_millis(350));
    for _ in 0..20 {
        ticks.tick().await;
        deliver(&broker, "lost").await;
    }
    broker.terminate().await?;
    for row in [IDENTITY_ROW, RETAINED_ROW, GROUP_ROW] {
        copy(&original.table, &restored.table, row).await?;
    }

    let broker = Broker::spawn(directory.path(), config(&restored_name), &[])?;

    broker.wait_for_metric("tidemill_owner_refused_partitions", |count| count == 1.0).await?;
    assert_eq!(request(broker.admin(), "POST", "/v1/partitions/accept-loss").await?.0, 202);
    broker.wait_for_metric("tidemill_owner_refused_partitions", |count| count == 0.0).await?;
    deliver(&broker, "after").await;
    Ok(())
}

async fn copy(from: &Table, to: &Table, row: Bytes) -> Result<()> {
    let mut write = Write::new(row.clone());
    for family in FAMILIES {
        for cell in from.get(Select::columns(row.clone(), family, Vec::new())).await?.cells {
            write = write.put(family, cell.qualifier, cell.timestamp, cell.value);
        }
    }
    Ok(to.write(write).await.map(drop)?)
}

async fn resume(broker: &Broker) -> Client {
    let persistent = Connect { clean_start: false, ..connect(Version::V3_1_1, "session") };
    let (client, connack) = Client::connect_with(broker.mqtt().address(), persistent).await;
    assert_eq!(connack.body[1], 0, "{}", broker.warnings());
    client
}

/// Publishes to the offline session, and expects that it receives this message next.
async fn deliver(broker: &Broker, text: &str) {
    let mut publisher = Client::connect(broker.mqtt().address(), Version::V3_1_1, "publisher").await;
    publisher.publish("t", text.as_bytes(), Some(1)).await;
    assert_eq!(publisher.receive().await.first_byte, 0x40, "a PUBACK");
    let mut session = resume(broker).await;
    let (_, id, payload) = session.receive().await.message();
    assert_eq!(payload, text.as_bytes());
    session.puback(id.unwrap()).await;
    session.finish().await;
}
