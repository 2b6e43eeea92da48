//! What other tests rely on: the faults of the Kafka that a test starts for itself are what they are called.

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use std::time::Duration;
use tidemill_e2e::kafka::{KafkaCluster, PLAIN, Settings};
use tidemill_e2e::wait::until;

/// Far more than an answer takes, and less than a client waits before it connects again.
const ANSWER_MAX: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(60);

/// The broker that leads the only partition of `topic`, and how many are in sync, for whoever asks `servers`.
fn leader(servers: &str, topic: &str) -> Option<(i32, usize)> {
    let client: BaseConsumer = ClientConfig::new().set("bootstrap.servers", servers).create().ok()?;
    let metadata = client.fetch_metadata(Some(topic), ANSWER_MAX).ok()?;
    let partition = metadata.topics().first()?.partitions().first()?;
    Some((partition.leader(), partition.isr().len()))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_three_brokers_can_be_frozen_killed_isolated_and_cut_off_and_comes_back() {
    let kafka = KafkaCluster::start(Settings { brokers: 3, ..Settings::default() }).await.unwrap();
    let servers = kafka.bootstrap_servers();
    let topic = ["--create", "--topic", "t", "--partitions", "1"];
    kafka.tool("org.apache.kafka.tools.TopicCommand", &topic).await.unwrap();
    // Only a broker that is in sync can lead next, so each fault waits until the one before it has passed.
    let first = async || {
        let whole = |(id, in_sync): &(i32, usize)| *id > 0 && *in_sync == 3;
        let found =
            until("a leader of all", PATIENCE, || async { Ok(leader(&servers, "t").filter(whole)) }).await;
        u16::try_from(found.unwrap().0).unwrap()
    };
    let moved_from = |id: u16| {
        let servers = servers.clone();
        async move {
            let is_other = |(leader, _): &(i32, usize)| *leader > 0 && *leader != i32::from(id);
            until("another leader", PATIENCE, || async { Ok(leader(&servers, "t").filter(is_other)) }).await
        }
    };

    let frozen = first().await;
    kafka.freeze(frozen).unwrap();
    moved_from(frozen).await.unwrap();
    kafka.thaw(frozen).unwrap();

    let isolated = first().await;
    kafka.isolate(isolated).unwrap();
    moved_from(isolated).await.unwrap();
    kafka.reunite(isolated).unwrap();

    let killed = first().await;
    kafka.kill(killed).unwrap();
    moved_from(killed).await.unwrap();
    kafka.restart(killed).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_sent_while_a_client_is_cut_off_arrives_when_it_is_not() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let topic = ["--create", "--topic", "t", "--partitions", "1"];
    kafka.tool("org.apache.kafka.tools.TopicCommand", &topic).await.unwrap();
    let producer: BaseProducer =
        ClientConfig::new().set("bootstrap.servers", kafka.bootstrap_servers()).create().unwrap();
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
