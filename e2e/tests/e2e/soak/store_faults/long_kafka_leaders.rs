//! The crash audit of a cluster on replicated Kafka, while one Kafka node after the other is killed.

use anyhow::{Result, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::metadata::MetadataPartition;
use std::convert::Infallible;
use std::time::Duration;
use tidemill_e2e::crash::cluster::expect_no_violation_with_faults;
use tidemill_e2e::crash::plan::Loss::{self, Frozen, LinksCut, LinksSlow, Replaced, Restarted};
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::kafka::{KafkaCluster, Settings, client_config};
use tidemill_e2e::stores::Store;
use tidemill_e2e::wait::until;
use tokio::sync::Semaphore;

const LIMIT: Duration = Duration::from_secs(180);

/// Waits until the partitions of all topics meet `condition`.
async fn wait_for(
    kafka: &KafkaCluster,
    name: &str,
    condition: impl Fn(&[&MetadataPartition]) -> bool,
) -> Result<()> {
    let client: BaseConsumer = client_config(&kafka.bootstrap_servers()).create()?;
    until(name, LIMIT, async || {
        let metadata = tokio::task::block_in_place(|| client.fetch_metadata(None, Duration::from_secs(1)))?;
        let partitions: Vec<_> = metadata.topics().iter().flat_map(|topic| topic.partitions()).collect();
        Ok(condition(&partitions).then_some(()))
    })
    .await
}

/// Holds a permit of `permits` until the killed node runs again.
async fn kill_leaders(kafka: &KafkaCluster, permits: &Semaphore, kills: &mut u16) -> Result<Infallible> {
    loop {
        let _permit = permits.acquire().await?;
        let node = *kills % 3 + 1;
        let leads =
            |partitions: &[&MetadataPartition]| partitions.iter().any(|one| one.leader() == i32::from(node));
        wait_for(kafka, "three in-sync replicas", |all| {
            leads(all) && all.iter().all(|one| one.isr().len() == 3)
        })
        .await?;
        kafka.kill(node)?;
        *kills += 1;
        println!("killed Kafka node {node}");
        wait_for(kafka, "new leaders", |all| !leads(all)).await?;
        kafka.restart(node).await?;
    }
}

async fn audit(losses: &'static [Loss]) -> Result<()> {
    // A restarted node soon leads partitions again.
    let properties = vec!["leader.imbalance.check.interval.seconds=10".to_owned()];
    let kafka = KafkaCluster::start(Settings { brokers: 3, properties, ..Settings::default() }).await?;
    let (store, mut kills) = (Store::Kafka(kafka.bootstrap_servers()), 0);
    // A commit needs the transaction coordinator and several leaders. The next kill can come before it succeeds, so
    // the deadline for the last messages applies only after the last kill.
    let permits = Semaphore::new(1);
    let end_kills = async || permits.acquire().await.expect("the semaphore is never closed").forget();
    tokio::select! {
        audited = expect_no_violation_with_faults(store, if is_soak() { 18 } else { 3 }, losses, end_kills) => audited?,
        killed = kill_leaders(&kafka, &permits, &mut kills) => match killed? {},
    }
    // The first kill precedes the traffic.
    ensure!(kills >= 2, "only {kills} Kafka nodes were killed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guarantees_hold_when_brokers_are_killed_or_frozen() -> Result<()> {
    audit(&[Restarted, Frozen, Replaced]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guarantees_hold_when_peer_links_are_cut_or_slow() -> Result<()> {
    audit(&[LinksCut, LinksSlow]).await
}
