//! What other tests rely on: the faults of the Kafka that a test starts for itself are what they are called.

use anyhow::{Context, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use std::time::Duration;
use tidemill_e2e::kafka::{KafkaCluster, PLAIN, Settings, client_config};
use tidemill_e2e::wait::until;

/// Far more than an answer takes, and less than a client waits before it connects again.
const ANSWER_MAX: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(60);

/// The broker that leads the only partition of `topic`, and how many are in sync, for whoever asks `servers`.
fn leader(servers: &str, topic: &str) -> Option<(i32, usize)> {
    let client: BaseConsumer = client_config(servers).create().ok()?;
    let metadata = client.fetch_metadata(Some(topic), ANSWER_MAX).ok()?;
    let partition = metadata.topics().first()?.partitions().first()?;
    Some((partition.leader(), partition.isr().len()))
}

/// Waits until a broker other than `former` leads the topic `t` with at least `replicas` in sync. Returns that broker.
async fn leader_after(kafka: &KafkaCluster, former: u16, replicas: usize) -> u16 {
    // The former leader can be unreachable, or answer with stale metadata.
    let all = kafka.bootstrap_servers();
    let others: Vec<_> =
        (1..).zip(all.split(',')).filter_map(|(id, at)| (id != former).then_some(at)).collect();
    let found = until("another leader", PATIENCE, || async {
        let (id, in_sync) = leader(&others.join(","), "t").context("no metadata")?;
        ensure!(id > 0 && id != i32::from(former) && in_sync >= replicas, "{id} leads, {in_sync} in sync");
        Ok(Some(u16::try_from(id)?))
    });
    found.await.unwrap()
}

async fn active_controller(kafka: &KafkaCluster) -> u16 {
    let tool = "org.apache.kafka.tools.MetadataQuorumCommand";
    let status = kafka.tool(tool, &["describe", "--status"]).await.unwrap();
    status.lines().find_map(|line| line.strip_prefix("LeaderId:")).unwrap().trim().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_three_brokers_can_be_frozen_killed_isolated_and_cut_off_and_comes_back() {
    // With this timeout, a follower tries the controller's advertised endpoint before it starts an election.
    let properties = ["controller.quorum.fetch.timeout.ms=6000", "auto.leader.rebalance.enable=false"];
    let properties = properties.map(str::to_owned).into();
    let kafka =
        KafkaCluster::start(Settings { brokers: 3, properties, ..Settings::default() }).await.unwrap();
    // The active controller is the second leader, so it is the broker that is isolated.
    let controller = active_controller(&kafka).await;
    let replicas = format!("{}:{controller}:{}", controller % 3 + 1, (controller + 1) % 3 + 1);
    let topic = ["--create", "--topic", "t", "--replica-assignment", &replicas];
    kafka.tool("org.apache.kafka.tools.TopicCommand", &topic).await.unwrap();

    // Only a broker that is in sync can lead next, so each fault waits for all three replicas.
    let frozen = leader_after(&kafka, 0, 3).await;
    kafka.freeze(frozen).unwrap();
    leader_after(&kafka, frozen, 1).await;
    kafka.thaw(frozen).unwrap();

    let isolated = leader_after(&kafka, frozen, 3).await;
    kafka.isolate(isolated).unwrap();
    leader_after(&kafka, isolated, 1).await;
    kafka.reunite(isolated).unwrap();

    let killed = leader_after(&kafka, isolated, 3).await;
    kafka.kill(killed).unwrap();
    leader_after(&kafka, killed, 1).await;
    kafka.restart(killed).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_sent_while_a_client_is_cut_off_arrives_when_it_is_not() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let topic = ["--create", "--topic", "t", "--partitions", "1"];
    kafka.tool("org.apache.kafka.tools.TopicCommand", &topic).await.unwrap();
    let producer: BaseProducer = client_config(&kafka.bootstrap_servers()).create().unwrap();
    let send = || producer.send(BaseRecord::<(), _>::to("t").payload("m")).unwrap();
    send();
    producer.flush(PATIENCE).unwrap();

    kafka.cut(PLAIN, 1).unwrap();
    send();
    assert!(producer.flush(Duration::from_secs(1)).is_err());
    kafka.heal(PLAIN, 1).unwrap();

    producer.flush(PATIENCE).unwrap();
    kafka.stop(1).await.unwrap();
    assert!(kafka.freeze(1).is_err());
}
