//! Two installations that are configured with the same Kafka topics.

use anyhow::Result;
use tidemill_contract::config::Config;
use tidemill_e2e::broker::{Broker, READY_LIMIT};
use tidemill_e2e::environment::{binary, kafka};
use tidemill_e2e::processes::{Infrastructure, Processes, unique};
use tidemill_e2e::raw_client::RawClient;

async fn spawn_cluster(name: &str, prefix: &str) -> Result<Processes> {
    Processes::spawn(
        &binary("tidemill-broker")?,
        name,
        Infrastructure::on(vec![kafka()?])?,
        &[],
        |_, config| {
            let kafka = config.kafka.as_mut().unwrap();
            (kafka.topic_prefix, kafka.partitions, kafka.partition_groups) =
                (Some(prefix.to_owned()), 2, Some(2));
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_adopted_only_after_their_installation_has_stopped() -> Result<()> {
    let name = unique("original");
    let mut original = spawn_cluster(&name, &name).await?;
    original.wait_for_owners().await?;
    let broker = &mut original.brokers[0];
    let subscriber = RawClient::subscriber(broker.mqtt(), 4, "subscriber", false, "orders", 1).await?;
    drop(subscriber);
    let groups = broker.status().await?.partition_groups;
    let config: Config = serde_json::from_slice(&std::fs::read(broker.config_file())?)?;
    let (directory, standalone) = (tempfile::tempdir()?, Config { kafka: config.kafka, ..Config::default() });

    let mut copy = spawn_cluster(&unique("copy"), &name).await?;
    let mut alone = Broker::spawn(directory.path(), standalone, &[])?;

    for second in [&mut copy.brokers[0], &mut alone] {
        assert_eq!(second.wait_for_end(READY_LIMIT).await?.code(), Some(1));
        assert!(second.log()?.contains(&format!("is in use by another installation, default/{name}@")));
        assert!(!second.log()?.contains("broker started"), "it accepted clients");
    }
    let (mut publisher, _) = RawClient::connect(broker.mqtt(), 4, "publisher", false).await?;
    publisher.publish("orders", b"kept", 1, false).await?;
    assert_eq!(broker.status().await?.partition_groups, groups);

    broker.kill().await?;
    let successor = spawn_cluster(&unique("successor"), &name).await?;
    successor.wait_for_owners().await?;

    let (mut subscriber, _) = RawClient::connect(successor.brokers[0].mqtt(), 4, "subscriber", false).await?;
    assert_eq!(subscriber.next_delivery().await?.topic, "orders");
    Ok(())
}
