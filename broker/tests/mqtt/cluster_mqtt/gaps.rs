//! Clean sessions when messages of another broker may have been lost.

use super::*;
use crate::worlds::tenants::{also, once, runs};
use tidemill_testkit::relay::LinkState;

async fn a_gap_closes_only_the_clean_sessions_that_subscribe_above_qos_0() {
    let cluster = Cluster::start("").await;
    let mut reliable = subscriber(&cluster, 0, clean(0, "reliable"), "t").await;
    let mut at_most_once = at(&cluster, 0, clean(0, "at-most-once")).await;
    at_most_once.subscribe(&[("t", QoS::AtMostOnce)]).await;
    let mut idle = at(&cluster, 0, clean(0, "idle")).await;
    let mut publisher = at(&cluster, 2, clean(2, "publisher")).await;

    once(|| cluster.nodes[2].proxy.set(LinkState::Closed)).await;
    publish(&mut publisher, message("lost", QoS::AtLeastOnce, false)).await;
    once(|| cluster.nodes[2].proxy.set(LinkState::HEALTHY)).await;

    assert!(reliable.receive_or_end().await.is_none());
    assert!(at_most_once.ping().await.is_empty());
    assert!(idle.ping().await.is_empty());
    let series = "tidemill_acknowledged_messages_dropped_total{reason=\"peer_link_lost\"}";
    worlds::until(|| worlds::counted(cluster.nodes[0].running.data_path(), series) == runs() as u64).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_broker_is_one_incident_in_the_overview() {
    let cluster = Cluster::start("").await;

    cluster.expire(2, 0).await;

    let incidents = || async {
        let address = cluster.nodes[0].running.admin_address();
        let overview = crate::http::request_with(address, "GET", "/v1/overview", "").await.json();
        Ok(overview["incidents"].as_array().filter(|all| !all.is_empty()).cloned())
    };
    let all =
        tidemill_testkit::wait::expect("an incident", std::time::Duration::from_secs(30), 20, incidents)
            .await;
    assert!(all.len() == 1 && all[0]["kind"] == "brokerLost" && all[0]["subject"] == "broker-2", "{all:?}");
}

also!(in_two_tenants, "multi_thread": a_gap_closes_only_the_clean_sessions_that_subscribe_above_qos_0);
