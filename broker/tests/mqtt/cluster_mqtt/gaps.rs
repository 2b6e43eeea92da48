//! Clean sessions when messages of another broker may have been lost.

use super::*;
use tidemill_testkit::network::Wire;

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_closes_only_the_clean_sessions_that_subscribe_above_qos_0() {
    let cluster = Cluster::start("").await;
    let mut reliable = subscriber(&cluster, 0, clean(0, "reliable"), "t").await;
    let mut at_most_once = at(&cluster, 0, clean(0, "at-most-once")).await;
    at_most_once.subscribe(&[("t", QoS::AtMostOnce)]).await;
    let mut idle = at(&cluster, 0, clean(0, "idle")).await;
    let mut publisher = at(&cluster, 2, clean(2, "publisher")).await;

    cluster.nodes[2].proxy.set(Wire::Cut);
    publish(&mut publisher, message("lost", QoS::AtLeastOnce, false)).await;
    cluster.nodes[2].proxy.set(Wire::Open);

    assert!(reliable.receive_or_end().await.is_none());
    assert!(at_most_once.ping().await.is_empty());
    assert!(idle.ping().await.is_empty());
}
