//! `/v1/explain` on three brokers with Kafka, while one broker is frozen, gone and restarted.

use anyhow::ensure;
use rustix::process::Signal;
use serde_json::Value;
use tidemill_e2e::broker::{Broker, READY_LIMIT, get};
use tidemill_e2e::processes::{Processes, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until;

/// Waits for `verdict` with a gap that contains `gap`. Until then, only an open result is acceptable.
async fn expect(broker: &Broker, query: &str, verdict: &str, gap: &str) -> Value {
    let path = format!("/v1/explain?{query}");
    let found = until(&path, READY_LIMIT, || async {
        let found: Value = serde_json::from_str(&get(broker.admin(), &path).await?.1)?;
        let is_open = found["outcome"] == "unknown" || found["outcome"] == "pending";
        assert!(is_open || found["verdict"] == verdict, "{found:#}");
        ensure!(found["verdict"] == verdict && found["gaps"].to_string().contains(gap), "{found:#}");
        Ok(Some(found))
    });
    found.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_records_are_reported_and_a_queued_message_is_still_found() {
    let name = unique("explain");
    let mut cluster = Processes::start(&name, 3).await.unwrap();
    cluster.wait_for_balance().await.unwrap();
    RawClient::leave_session(cluster.brokers[1].mqtt(), 5, "offline", "orders").await.unwrap();
    let mut online =
        RawClient::subscriber(cluster.brokers[2].mqtt(), 5, "online", true, "news", 1).await.unwrap();
    online.publish("orders", b"1", 1, false).await.unwrap();
    let (mut publisher, _) =
        RawClient::connect(cluster.brokers[0].mqtt(), 5, "publisher", true).await.unwrap();
    publisher.publish("news", b"2", 1, false).await.unwrap();
    online.next_delivery().await.unwrap();
    let (news, orders) = ("client=online&topic=news", "client=offline&topic=orders&since=1h");
    for broker in &cluster.brokers {
        expect(broker, news, "delivered", "[]").await;
        expect(broker, orders, "queued", "[]").await;
    }

    let lost = format!("{name}-2");
    cluster.brokers[2].signal(Signal::STOP).unwrap();
    let frozen = expect(&cluster.brokers[0], news, "unknown", &lost).await;
    assert_eq!(frozen["missing"][0]["broker"], lost);
    assert_eq!(frozen["traceCommand"], "tidemill trace --filter='news'");

    cluster.brokers[2].kill().await.unwrap();
    expect(&cluster.brokers[0], news, "unknown", &format!("{lost} left the cluster")).await;

    cluster.brokers[2].restart().await.unwrap();
    let restarted = format!("{lost} started at");
    expect(&cluster.brokers[1], news, "unknown", &restarted).await;
    let queued = expect(&cluster.brokers[2], orders, "queued", &restarted).await;
    assert_eq!(queued["message"]["publisher"], "online");
}
