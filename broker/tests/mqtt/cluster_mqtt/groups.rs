//! Shared subscriptions.

use super::message;
use super::{at, clean, payload, publish, session, subscriber, until_end};
use crate::client::Client;
use crate::worlds::cluster::{Cluster, name_in};
use crate::worlds::tenants::{also, once, per_run};
use crate::worlds::{counted, settle_pings};
use tidemill_core::packet::QoS;
use tidemill_core::partition::QueueKind;
use tidemill_testkit::relay::LinkState;

/// A group for the topic `t` whose queue is in this partition group.
fn group_in(group: u16) -> String {
    format!("$share/{}/t", name_in(group, QueueKind::SharedGroup, "g"))
}

async fn publish_all(client: &mut Client, payloads: &[&str]) {
    for payload in payloads {
        publish(client, message(payload, QoS::AtLeastOnce, false)).await;
    }
}

async fn what_a_member_has_whose_broker_is_cut_off_or_dead_goes_to_another_in_order() {
    for (owner, dies) in [(0, false), (0, true), (2, true)] {
        let cluster = Cluster::start("").await;
        let mut lost = subscriber(&cluster, 2, clean(1, "lost"), &group_in(owner)).await;
        publish_all(&mut at(&cluster, 0, clean(0, "publisher")).await, &["1", "2", "end"]).await;
        assert_eq!(until_end(&mut lost).await, ["1", "2"]);
        let mut other = subscriber(&cluster, 1, session(1, "other"), &group_in(owner)).await;

        if dies {
            cluster.expire(2, 0).await
        } else {
            once(|| cluster.nodes[2].proxy.set(LinkState::Closed)).await
        }

        assert_eq!(until_end(&mut other).await, ["1", "2"]);
    }
}

async fn nothing_comes_twice_or_stalls_when_the_group_or_the_session_of_a_member_changes_its_owner() {
    let cluster = Cluster::start("limits: {inFlight: 2}").await;
    let mut member = subscriber(&cluster, 2, session(1, "member"), &group_in(0)).await;
    publish_all(&mut at(&cluster, 0, clean(2, "publisher")).await, &["kept", "1", "2", "3", "4", "end"])
        .await;
    assert_eq!(payload(&member.receive().await), "kept");

    for (expected, group, owner) in [("1", 0, 1), ("2", 1, 0), ("3", 0, 2), ("4", 1, 1)] {
        let received = member.receive().await;
        assert_eq!(payload(&received), expected);
        cluster.take(group).await;
        member.puback(received.message().1.unwrap()).await;
        cluster.give(group, owner).await;
    }

    assert_eq!(payload(&member.receive().await), "end");
}

async fn a_message_has_the_same_offset_in_the_queues_of_a_session_and_its_group_and_comes_from_both() {
    let cluster = Cluster::start("").await;
    let mut member = subscriber(&cluster, 2, session(1, "member"), &group_in(0)).await;
    member.subscribe(&[("t", QoS::AtLeastOnce)]).await;

    publish_all(&mut at(&cluster, 0, clean(0, "publisher")).await, &["1"]).await;

    assert_eq!([payload(&member.receive().await), payload(&member.receive().await)], ["1", "1"]);
}

async fn a_group_is_granted_qos_1_and_keeps_its_messages_while_its_clean_members_move() {
    let cluster = Cluster::start("").await;
    let mut first = at(&cluster, 1, clean(1, "first")).await;
    assert_eq!(first.subscribe(&[(&group_in(0), QoS::ExactlyOnce)]).await.body.last(), Some(&1));
    first.finish().await;
    assert_eq!(first.receive_or_end().await, None);

    publish(&mut at(&cluster, 0, clean(0, "publisher")).await, message("1", QoS::ExactlyOnce, false)).await;

    let received = subscriber(&cluster, 2, clean(2, "second"), &group_in(0)).await.receive().await;
    assert_eq!((received.first_byte, payload(&received).as_str()), (0x32, "1"));
}

async fn at_qos_0_each_member_gets_its_share_wherever_it_is_and_a_peer_gets_one_frame() {
    let cluster = Cluster::start("").await;
    let mut members = Vec::new();
    for (number, node) in [0, 1, 1, 1].into_iter().enumerate() {
        members.push(subscriber(&cluster, node, clean(0, &format!("member{number}-")), &group_in(0)).await);
    }
    let mut plain = subscriber(&cluster, 1, clean(1, "plain"), "t").await;
    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;

    for _ in 0..40 {
        publisher.send(message("x", QoS::AtMostOnce, false)).await;
    }
    publisher.ping().await;

    let forwards = || counted(cluster.nodes[0].running.data_path(), "tidemill_peer_forwards_total");
    assert_eq!(per_run(forwards).await, 40);
    once(|| settle_pings((0..3).map(|node| cluster.address(node)).collect())).await;
    assert_eq!(plain.ping().await.len(), 40);
    for member in &mut members {
        assert_eq!(member.ping().await.len(), 10);
    }
}

also!(in_two_tenants, "multi_thread":
    what_a_member_has_whose_broker_is_cut_off_or_dead_goes_to_another_in_order,
    nothing_comes_twice_or_stalls_when_the_group_or_the_session_of_a_member_changes_its_owner,
    a_message_has_the_same_offset_in_the_queues_of_a_session_and_its_group_and_comes_from_both,
    a_group_is_granted_qos_1_and_keeps_its_messages_while_its_clean_members_move,
    at_qos_0_each_member_gets_its_share_wherever_it_is_and_a_peer_gets_one_frame,
);
