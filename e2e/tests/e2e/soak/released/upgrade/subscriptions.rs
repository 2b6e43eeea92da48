//! A subscription change on a current broker loses no message that an older broker has routed (MQTT-3.8.4-4).

use super::{current, released, replace};
use anyhow::Result;
use futures::future::try_join_all;
use std::time::Duration;
use tidemill_e2e::broker::READY_LIMIT;
use tidemill_e2e::kafka::{KafkaCluster, Listener, Protocol, Settings};
use tidemill_e2e::processes::{Processes, Surroundings, client_of_each_group, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until;

/// The listener of the publisher's broker.
const SLOW: Listener = Listener { name: "SLOW", protocol: Protocol::Plaintext };
const APPENDS: &str = "tidemill_log_appends_total";

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_qos_0_waits_for_a_slow_append_of_d4fde9e() -> Result<()> {
    change_during_an_append("d4fde9e").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_qos_0_waits_for_a_slow_append_of_77a21fb() -> Result<()> {
    change_during_an_append("77a21fb").await
}

async fn change_during_an_append(commit: &str) -> Result<()> {
    let kafka = KafkaCluster::start(Settings { listeners: vec![SLOW], ..Settings::default() }).await?;
    let surroundings = Surroundings::on(vec![kafka.bootstrap_servers(), kafka.bootstrap_servers_of(SLOW)])?;
    let mut cluster =
        Processes::start_program(&released(commit), &unique("qos"), surroundings, |_, _| {}).await?;
    replace(&mut cluster.brokers[0], &current(), true).await;
    cluster.wait_for_balance().await?;
    // Some of these sessions have an owner whose Kafka connection works.
    let mut readers = Vec::new();
    for id in client_of_each_group("reader") {
        let (mut reader, _) = RawClient::connect(cluster.brokers[0].mqtt(), 4, &id, false).await?;
        reader.subscribe("t", 1).await?;
        readers.push(reader);
    }
    let (mut writer, _) = RawClient::connect(cluster.brokers[1].mqtt(), 4, "writer", true).await?;
    let appends = cluster.metric(APPENDS).await?;

    let change = async {
        let has_begun = || async { Ok((cluster.metric(APPENDS).await? > appends).then_some(())) };
        until("an append", READY_LIMIT, has_begun).await?;
        try_join_all(readers.iter_mut().map(|reader| reader.subscribe("t", 0))).await
    };
    tokio::try_join!(
        biased;
        kafka.cut_for(SLOW, 1, Duration::from_secs(1)),
        writer.publish("t", b"slow", 1, false),
        change,
    )?;

    for reader in &mut readers {
        assert_eq!(reader.next_delivery().await?.payload, b"slow");
    }
    Ok(())
}
