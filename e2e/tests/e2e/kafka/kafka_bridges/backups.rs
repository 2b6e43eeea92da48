//! Bridge buffers and inbound positions in a backup.

use super::fixture::{buffered, kafka, numbers};
use super::inbound::source::{Source, expect, subscriber};
use super::topic::Topic;
use anyhow::Result;
use serde_json::json;
use tidemill_e2e::backups::{Installation, assert_fails, run};
use tidemill_e2e::raw_client::RawClient;

#[tokio::test]
async fn bridges_continue_on_another_number_of_partitions() -> Result<()> {
    let (mut inbound, outbound) = (Source::new(3).await, Topic::missing(kafka().await.bootstrap_servers()));
    let bridges = [inbound.set("start", "earliest")[0].clone(), buffered("out", &outbound)];
    // The other name selects another consumer group, so only the backup has the positions.
    let install = |cluster, partitions| {
        Installation::new(
            json!({"cluster": cluster, "embedded": {"partitions": partitions}, "bridges": bridges}),
        )
    };
    let (source, target) = (install("old", 3)?, install("new", 2)?);
    let mut broker = source.start().await?;
    let mut client = subscriber(&broker).await;
    inbound.write(0..3, &["before"]).await;
    expect(&mut client, &["before"; 3]).await;
    let (mut publisher, _) = RawClient::connect(broker.mqtt(), 4, "pump", true).await?;
    for number in numbers(3) {
        publisher.publish("out", number.as_bytes(), 1, false).await?;
    }
    broker.terminate().await?;
    let url = source.export().await?;

    assert_fails(target.import(&url).await, "--bridges");
    run(target.command(&["import", "--bridges", "--from", &url])?).await?;
    outbound.create(1).await;
    inbound.write(0..3, &["after"]).await;
    let broker = target.start().await?;

    assert_eq!(outbound.values_through("3").await, numbers(3));
    expect(&mut subscriber(&broker).await, &["after"; 3]).await;
    Ok(())
}
