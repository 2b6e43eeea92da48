//! A broker with many routes: another broker joins it under traffic, and then it is killed.

use anyhow::{Result, ensure};
use std::cell::Cell;
use std::time::Duration;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::filters::Subscribers;
use tidemill_e2e::processes::{Processes, unique};
use tidemill_e2e::raw_client::RawClient;

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_many_routes_is_joined_and_lost_without_closing_other_links() {
    let mut cluster = Processes::start(&unique("routes"), 3).await.unwrap();
    cluster.brokers[2].terminate().await.unwrap();
    cluster.wait_until_replaced(2).await.unwrap();
    let routes = if is_soak() { 2_000_000 } else { 100_000 };
    let mut subscribers = Subscribers::subscribe(cluster.brokers[0].mqtt(), routes).await.unwrap();
    let mut pair = Pair::connect(&cluster.brokers[1], &cluster.brokers[0]).await.unwrap();
    let log_starts: Vec<usize> = cluster.brokers.iter().map(|broker| broker.log().unwrap().len()).collect();

    let has_joined = Cell::new(false);
    let join = async {
        cluster.brokers[2].restart().await?;
        has_joined.set(true);
        Ok(())
    };
    tokio::try_join!(join, pair.exchange_until(&has_joined)).unwrap();

    subscribers.receive_from(cluster.brokers[2].mqtt()).await.unwrap();
    for (broker, start) in cluster.brokers.iter().zip(&log_starts) {
        assert_eq!(closed_links(broker, *start), [""; 0]);
    }

    cluster.brokers[0].kill().await.unwrap();
    cluster.wait_until_replaced(0).await.unwrap();

    let mut pair = Pair::connect(&cluster.brokers[1], &cluster.brokers[2]).await.unwrap();
    pair.exchange_until(&has_joined).await.unwrap();
    for (broker, start) in cluster.brokers.iter().zip(&log_starts).skip(1) {
        let closed = closed_links(broker, *start);
        assert!(closed.iter().all(|peer| peer.ends_with("-0")), "{closed:?}");
    }
}

/// The peers whose links the broker has logged as down, from byte `start` of its log.
fn closed_links(broker: &Broker, start: usize) -> Vec<String> {
    let log = broker.log().unwrap().split_off(start);
    let lines = log.lines().filter(|line| line.contains("peer link is down"));
    let peer = |line| {
        serde_json::from_str::<serde_json::Value>(line).unwrap()["fields"]["peer"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    lines.map(peer).collect()
}

/// A clean QoS 1 subscriber, which its broker disconnects if a forward may have been lost, and its publisher.
struct Pair {
    publisher: RawClient,
    subscriber: RawClient,
}

impl Pair {
    async fn connect(publishing: &Broker, subscribing: &Broker) -> Result<Self> {
        let (publisher, _) = RawClient::connect(publishing.mqtt(), 4, &unique("publisher"), true).await?;
        let subscriber =
            RawClient::subscriber(subscribing.mqtt(), 4, &unique("subscriber"), true, "traffic", 1).await?;
        Ok(Self { publisher, subscriber })
    }

    /// Sends messages until `is_over`, and at least 100. Each must arrive once and in order.
    async fn exchange_until(&mut self, is_over: &Cell<bool>) -> Result<()> {
        let mut pace = tokio::time::interval(Duration::from_millis(5));
        for number in (0_u32..).take_while(|number| *number < 100 || !is_over.get()) {
            pace.tick().await;
            self.publisher.publish("traffic", &number.to_be_bytes(), 1, false).await?;
            let mut delivery = self.subscriber.next_delivery().await?;
            while number == 0 && delivery.payload[..] == *b"probe" {
                delivery = self.subscriber.next_delivery().await?;
            }
            ensure!(delivery.payload[..] == number.to_be_bytes(), "expected {number}, got {delivery:?}");
        }
        Ok(())
    }
}
