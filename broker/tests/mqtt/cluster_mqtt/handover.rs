//! A partition group moves to a broker that has read its state in advance.

use super::{Cluster, at, clean, payload, publish, session, subscriber, until_counted};
use crate::client;
use crate::worlds::tenants::also;
use tidemill_core::packet::{Packet, QoS};

const PREPARED: &str = "tidemill_owner_prepared_handovers_total";

fn to(topic: &str, payload: &str) -> Packet {
    Packet::Publish(client::publish(topic, payload.as_bytes(), Some(1)))
}

async fn a_session_that_began_after_the_preparation_stays_connected_through_the_handover() {
    let cluster = Cluster::start("").await;
    cluster.prepare(0, 0, 1).await;
    let mut reader = subscriber(&cluster, 2, session(0, "reader"), "t").await;
    let mut writer = at(&cluster, 2, clean(2, "writer")).await;

    cluster.take(0).await;
    publish(&mut writer, to("t", "during")).await;
    cluster.give(0, 1).await;
    publish(&mut writer, to("t", "after")).await;

    assert_eq!([payload(&reader.receive().await), payload(&reader.receive().await)], ["during", "after"]);
    until_counted(&cluster, 1, PREPARED).await;
}

/// So many routes are set outside the task of the group.
async fn a_subscription_right_after_the_handover_of_many_routes_receives_its_messages() {
    let cluster = Cluster::start("limits: {subscriptions: 2000}\n").await;
    let mut reader = at(&cluster, 2, session(0, "reader")).await;
    for batch in 0..12 {
        let filters: Vec<_> = (0..100).map(|number| format!("old/{batch}/{number}")).collect();
        let filters: Vec<_> = filters.iter().map(|filter| (filter.as_str(), QoS::AtLeastOnce)).collect();
        assert_eq!(reader.subscribe(&filters).await.body.last(), Some(&1));
    }
    let mut writer = at(&cluster, 0, clean(2, "writer")).await;
    cluster.prepare(0, 0, 1).await;

    cluster.give(0, 1).await;
    let mut late = subscriber(&cluster, 2, session(0, "late"), "new").await;

    publish(&mut writer, to("old/11/99", "old")).await;
    publish(&mut writer, to("new", "new")).await;
    assert_eq!([payload(&reader.receive().await), payload(&late.receive().await)], ["old", "new"]);
    until_counted(&cluster, 1, PREPARED).await;
}

also!(in_two_tenants, "current_thread":
    a_session_that_began_after_the_preparation_stays_connected_through_the_handover,
    a_subscription_right_after_the_handover_of_many_routes_receives_its_messages,
);
