//! A persistent session that comes back to a long log. Needs a Kafka broker at `$TIDEMILL_E2E_KAFKA` (`host:port`).

use rdkafka::consumer::{BaseConsumer, Consumer};
use std::time::Duration;
use tidemill_contract::config::Kafka;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kafka::{client_config, single_replica};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::unique;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until_true;
use tokio::task::JoinSet;

/// One message for the session in each round, among those for others.
const ROUNDS: u8 = 20;
const PUBLISHERS: u32 = 50;
const EACH: u32 = 30;
/// A reader seeks over the messages of one round, because they exceed 1 MiB.
const PAYLOAD_BYTES: usize = 1_000;

/// All sessions share one partition.
fn section() -> Kafka {
    single_replica(kafka().unwrap(), &unique("index"), 1, Some(1))
}

async fn connect_publishers(endpoint: &Endpoint) -> Vec<RawClient> {
    let mut publishers = Vec::new();
    for number in 0..PUBLISHERS {
        let connected = RawClient::connect(endpoint, 4, &format!("publisher-{number}"), true).await;
        publishers.push(connected.unwrap().0);
    }
    publishers
}

/// Publishes to others, from many connections at a time.
async fn publish_to_others(publishers: &mut Vec<RawClient>) {
    let mut publishing = JoinSet::new();
    for mut publisher in publishers.drain(..) {
        publishing.spawn(async move {
            for _ in 0..EACH {
                publisher.publish("others/x", &[0; PAYLOAD_BYTES], 1, false).await.unwrap();
            }
            publisher
        });
    }
    while let Some(publisher) = publishing.join_next().await {
        publishers.push(publisher.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_comes_back_reads_its_own_messages_and_not_its_partition() {
    let mut broker = Broker::on_kafka(section()).await.unwrap();
    let endpoint = broker.mqtt().clone();
    RawClient::leave_session(&endpoint, 4, "away", "mine/#").await.unwrap();
    RawClient::leave_session(&endpoint, 4, "other", "others/#").await.unwrap();
    let mut publishers = connect_publishers(&endpoint).await;
    for round in 0..ROUNDS {
        publishers[0].publish("mine/x", &[round; PAYLOAD_BYTES], 1, false).await.unwrap();
        publish_to_others(&mut publishers).await;
    }
    drop(publishers);
    // What the new process knows it has from Kafka.
    broker.terminate_and_restart().await.unwrap();

    let (mut client, is_present) = RawClient::connect(&endpoint, 4, "away", false).await.unwrap();
    assert!(is_present);
    for round in 0..ROUNDS {
        assert_eq!(client.next_delivery().await.unwrap().payload, [round; PAYLOAD_BYTES]);
    }

    let read = broker.metric("tidemill_owner_records_read_behind_total").await.unwrap();
    assert!(read <= f64::from(ROUNDS), "{read} records read for {ROUNDS} messages");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_session_receives_what_was_published_after_its_reader_reached_the_end() {
    const LIMIT: Duration = Duration::from_secs(60);
    let section = section();
    let index = format!("{}.index", section.topic_prefix.as_ref().unwrap());
    let mut broker = Broker::on_kafka(section).await.unwrap();
    let endpoint = broker.mqtt().clone();
    RawClient::leave_session(&endpoint, 4, "slow", "others/#").await.unwrap();
    // The backlog exceeds the window of the session. The stop adds all of it to the index.
    publish_to_others(&mut connect_publishers(&endpoint).await).await;
    broker.terminate_and_restart().await.unwrap();
    let consumer: BaseConsumer = client_config(&kafka().unwrap()).create().unwrap();
    let blocks = || tokio::task::block_in_place(|| consumer.fetch_watermarks(&index, 0, LIMIT)).unwrap().1;
    let blocks_before = blocks();

    let (mut slow, _) = RawClient::connect(&endpoint, 4, "slow", false).await.unwrap();
    slow.next_delivery().await.unwrap();
    // The publishers pause for longer than one fetch, so the Kafka consumer of the session queues the end.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let mut publishers = connect_publishers(&endpoint).await;
    for _ in 0..4 {
        publish_to_others(&mut publishers).await;
    }
    publishers[0].publish("others/x", b"last", 1, false).await.unwrap();
    until_true("another index block", LIMIT, async || Ok(blocks() > blocks_before)).await.unwrap();

    let mut received = 1;
    while slow.next_delivery().await.unwrap().payload != b"last" {
        received += 1;
    }
    assert_eq!(received, 5 * PUBLISHERS * EACH);
}
