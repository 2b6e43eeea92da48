//! The number of ListOffsets requests that a broker sends to Kafka.

use futures::future::try_join_all;
use std::time::{Duration, Instant};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::kafka::{KafkaCluster, PLAIN, Settings};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until;

const LIMIT: Duration = Duration::from_secs(60);
const CLIENTS: usize = 32;
/// An idle broker sends 1.5 requests per second to a single Kafka broker.
const IDLE_RATE_MAX: f64 = 2.5;

/// The requests during `work` that exceed the limit for an idle broker.
async fn extra_queries(kafka: &KafkaCluster, name: &str, work: impl Future<Output = ()>) -> usize {
    let (started, before) = (Instant::now(), kafka.offset_queries(PLAIN));
    work.await;
    let (count, seconds) = (kafka.offset_queries(PLAIN) - before, started.elapsed().as_secs_f64());
    println!("{name}: {count} ListOffsets requests in {seconds:.1} s");
    count.saturating_sub((IDLE_RATE_MAX * seconds) as usize)
}

#[tokio::test(flavor = "multi_thread")]
async fn offset_queries_are_limited_at_rest_and_for_each_subscribe() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let broker = Broker::on_kafka(kafka.config("requests").unwrap()).await.unwrap();
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let mut client = RawClient::connect(broker.mqtt(), 4, &format!("c{number}"), false).await.unwrap().0;
        client.set_patience(LIMIT);
        clients.push(client);
    }

    let is_idle = || async {
        let period = tokio::time::sleep(Duration::from_secs(4));
        Ok((extra_queries(&kafka, "at rest", period).await == 0).then_some(()))
    };
    until("the request rate of an idle broker", LIMIT, is_idle).await.unwrap();

    let consecutive = async {
        for client in &mut clients {
            client.subscribe("a", 1).await.unwrap();
        }
    };
    assert!(extra_queries(&kafka, "consecutive", consecutive).await < 3 * CLIENTS);

    let concurrent = async {
        try_join_all(clients.iter_mut().map(|client| client.subscribe("b", 1))).await.unwrap();
    };
    assert!(extra_queries(&kafka, "concurrent", concurrent).await < 2 * CLIENTS);
}
