//! Routes between brokers, and the gates of SUBACK.

use super::node::{LONG, TestNode, acquaint, added, filter, info, live, member, start, three};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster::peer::link::{FrameBounds, Link};
use tidemill_cluster_api::MemberInfo;
use tidemill_cluster_api::{DurableGate, GroupOwner, RouteExchange};
use tidemill_core::member::MemberEpoch;
use tidemill_core::member::{MemberId, OwnerEpoch};
use tidemill_core::partition::Partition;
use tidemill_core::routes::AwaitedBrokers;
use tidemill_core::routes::LiveChanges;
use tidemill_testkit::network::Authority;
use tidemill_testkit::relay::LinkState;

#[tokio::test(flavor = "multi_thread")]
async fn a_live_route_reaches_every_peer_and_goes_again() {
    let nodes = three(LONG).await;

    nodes[0].node.exchange().announce_live(added("x/+")).await;
    for node in &nodes[1..] {
        let expected = BTreeSet::from([live("x/+")]);
        node.until("live route", |seen| seen.live.get(&MemberId::new("a")) == Some(&expected)).await;
    }

    let gone = LiveChanges { removed: vec![live("x/+")], ..LiveChanges::default() };
    nodes[0].node.exchange().announce_live(gone).await;
    nodes[1].until("route gone", |seen| seen.live[&MemberId::new("a")].is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_durable_gate_opens_when_every_member_has_the_route() {
    let nodes = three(LONG).await;
    nodes[0].node.exchange().set_partition_routes(Partition(2), OwnerEpoch(5), vec![filter("old")]);

    nodes[0]
        .node
        .exchange()
        .announce_durable(Partition(2), vec![filter("new")], AwaitedBrokers::All)
        .await
        .unwrap();

    let expected = BTreeSet::from([filter("new"), filter("old")]);
    for node in &nodes {
        let seen = node.seen();
        assert_eq!(seen.durable.get(&Partition(2)), Some(&expected), "at {}", node.member.id);
        assert!(!seen.durable.contains_key(&Partition(1)), "nobody spoke for it");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_durable_gate_closes_when_a_member_is_cut_off_and_names_it() {
    // Member b must answer within the gate, also on a busy machine.
    let nodes = three(Duration::from_secs(4)).await;
    nodes[0].node.exchange().set_partition_routes(Partition(0), OwnerEpoch(1), vec![]);
    nodes[2].proxy.set(LinkState::Closed);
    nodes[0].linked_to(&["b"]).await;

    let closed = nodes[0]
        .node
        .exchange()
        .announce_durable(Partition(0), vec![filter("f")], AwaitedBrokers::All)
        .await
        .unwrap_err();

    assert_eq!(closed.missing, vec![MemberId::new("c")]);
    nodes[0].node.exchange().announce_live(added("l")).await;
    nodes[1].until("live route", |seen| seen.live.contains_key(&MemberId::new("a"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_durable_gate_is_as_long_as_the_cluster_is_large_when_it_begins() {
    let authority = Authority::new();
    // The gate depends on the size of the cluster, as the duration of leases does.
    let gate: DurableGate = Arc::new(|view| match view.members.len() {
        0..=1 => LONG,
        _ => Duration::from_millis(100),
    });
    let a = TestNode::start_with(&authority, member("a", 1), Arc::clone(&gate)).await;
    let b = TestNode::start_with(&authority, member("b", 1), gate).await;
    acquaint(&[&a]);
    a.node.exchange().set_partition_routes(Partition(0), OwnerEpoch(1), vec![]);
    assert_eq!(a.node.exchange().durable_gate(), LONG);

    let unknown = info(&b);
    a.see(|view| drop(view.members.insert(unknown.member.id.clone(), unknown)));
    let closed =
        a.node.exchange().announce_durable(Partition(0), vec![filter("new")], AwaitedBrokers::All).await;

    assert_eq!(closed.unwrap_err().missing, vec![MemberId::new("b")]);
    assert_eq!(a.node.exchange().durable_gate(), Duration::from_millis(100));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_durable_gate_does_not_wait_for_a_member_that_expires() {
    let nodes = three(LONG).await;
    nodes[0].node.exchange().set_partition_routes(Partition(0), OwnerEpoch(1), vec![]);
    nodes[2].proxy.set(LinkState::Closed);
    nodes[0].linked_to(&["b"]).await;
    let gate =
        nodes[0].node.exchange().announce_durable(Partition(0), vec![filter("f")], AwaitedBrokers::All);

    nodes[0].see(|view| drop(view.members.remove(&MemberId::new("c"))));

    gate.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_that_all_members_have_needs_no_peer_again() {
    let nodes = three(LONG).await;
    nodes[0].node.exchange().set_partition_routes(Partition(0), OwnerEpoch(1), vec![]);
    nodes[0]
        .node
        .exchange()
        .announce_durable(Partition(0), vec![filter("f")], AwaitedBrokers::All)
        .await
        .unwrap();
    nodes[2].proxy.set(LinkState::Closed);
    nodes[0].linked_to(&["b"]).await;

    nodes[0]
        .node
        .exchange()
        .announce_durable(Partition(0), vec![filter("f")], AwaitedBrokers::All)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_link_brings_all_routes_again_and_durable_routes_outlive_their_owner() {
    let nodes = three(LONG).await;
    nodes[0].node.exchange().announce_live(added("x")).await;
    nodes[0].node.exchange().set_partition_routes(Partition(1), OwnerEpoch(3), vec![filter("d")]);
    nodes[1].until("durable route", |seen| seen.durable.contains_key(&Partition(1))).await;
    nodes[1].proxy.set(LinkState::Closed);
    nodes[1].linked_to(&["c"]).await;
    nodes[0].node.exchange().announce_live(added("y")).await;

    nodes[1].proxy.set(LinkState::HEALTHY);

    let expected = BTreeSet::from([live("x"), live("y")]);
    nodes[1].until("both live routes", |seen| seen.live[&MemberId::new("a")] == expected).await;
    nodes[1].see(|view| drop(view.members.remove(&MemberId::new("a"))));
    let seen = nodes[1].until("live routes gone", |seen| seen.live[&MemberId::new("a")].is_empty()).await;
    assert_eq!(seen.durable[&Partition(1)], BTreeSet::from([filter("d")]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_with_an_older_epoch_is_not_listened_to() {
    let nodes = three(LONG).await;
    nodes[1].node.exchange().set_partition_routes(Partition(1), OwnerEpoch(4), vec![filter("new")]);
    nodes[2].until("the new owner", |seen| seen.durable.contains_key(&Partition(1))).await;

    nodes[0].node.exchange().set_partition_routes(Partition(1), OwnerEpoch(3), vec![filter("stale")]);
    nodes[0].node.exchange().announce_live(added("after")).await;

    let after = BTreeSet::from([live("after")]);
    let seen =
        nodes[2].until("what came after", |seen| seen.live.get(&MemberId::new("a")) == Some(&after)).await;
    assert_eq!(seen.durable[&Partition(1)], BTreeSet::from([filter("new")]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joiner_is_ready_only_with_the_routes_of_all_serving_members() {
    let authority = Authority::new();
    let (a, b) = (start(&authority, "a").await, start(&authority, "b").await);
    a.node.exchange().announce_live(added("x")).await;
    b.proxy.set(LinkState::Closed);
    let mut ready = b.node.exchange().has_all_routes();
    b.see_members(&[info(&a), info(&b)]);
    assert!(!*ready.borrow_and_update());

    acquaint(&[&a, &b]);
    b.proxy.set(LinkState::HEALTHY);
    ready.wait_for(|ready| *ready).await.unwrap();

    assert_eq!(b.seen().live[&MemberId::new("a")], BTreeSet::from([live("x")]));
    a.stop().await;
    b.stop().await;
}

#[tokio::test]
async fn a_standalone_broker_has_its_durable_routes_when_the_announcement_returns() {
    let node = start(&Authority::new(), "a").await;
    let exchange = node.node.exchange();
    exchange.set_standalone();
    let many: Vec<_> = (0..2_000).map(|number| filter(&number.to_string())).collect();

    exchange.set_partition_routes(Partition(0), OwnerEpoch(1), many);
    drop(exchange.announce_durable(Partition(0), vec![filter("new")], AwaitedBrokers::All));

    assert_eq!(node.seen().durable[&Partition(0)].len(), 2_001);
}

#[tokio::test]
async fn a_joiner_whose_links_end_before_it_has_the_routes_delays_and_disconnects_nobody() {
    let authority = Authority::new();
    let a = start(&authority, "a").await;
    let joiner = start(&authority, "b").await;
    a.node.exchange().announce_live(added("x")).await;
    a.node.exchange().set_partition_routes(Partition(0), OwnerEpoch(1), vec![]);
    a.see_members(&[info(&a), MemberInfo { serving: false, ..info(&joiner) }]);

    // These links never run, so the joiner acknowledges nothing.
    for _ in 0..2 {
        let bounds = FrameBounds { receives: 1 << 20, sends: 1 << 20 };
        let link = Arc::new(Link::new(joiner.member.clone(), MemberEpoch(1), MemberEpoch(1), bounds));
        a.node.exchange().link_up(&link);
        // All tasks run on this thread, so this lets the sender of the link queue its snapshot.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        a.node.exchange().link_down(&link);
    }

    a.node.exchange().announce_durable(Partition(0), vec![filter("f")], AwaitedBrokers::All).await.unwrap();
    assert_eq!(a.seen().late, []);
}

/// Two linked nodes, and a third that has joined and does not serve.
async fn two_and_a_joiner(wire: LinkState) -> [TestNode; 3] {
    let authority = Authority::new();
    let nodes = [
        TestNode::start(&authority, member("a", 1), Duration::from_secs(1)).await,
        start(&authority, "b").await,
        TestNode::start(&authority, member("c", 1), Duration::from_secs(5)).await,
    ];
    nodes.iter().for_each(|node| node.proxy.set(wire));
    nodes[1].proxy.set(LinkState::HEALTHY);
    let mut members = nodes.each_ref().map(info);
    members[2].serving = false;
    nodes.iter().rev().for_each(|node| node.see_members(&members));
    nodes[0].node.exchange().set_partition_routes(Partition(0), OwnerEpoch(1), vec![]);
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joiner_that_cannot_be_linked_holds_up_no_subscription() {
    let nodes = two_and_a_joiner(LinkState::Closed).await;
    nodes[0].linked_to(&["b"]).await;

    nodes[0]
        .node
        .exchange()
        .announce_durable(Partition(0), vec![filter("f")], AwaitedBrokers::All)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joiner_that_was_linked_has_every_route_or_holds_up_subscriptions() {
    let nodes = two_and_a_joiner(LinkState::HEALTHY).await;
    nodes[0].linked_to(&["b", "c"]).await;
    nodes[0]
        .node
        .exchange()
        .announce_durable(Partition(0), vec![filter("f")], AwaitedBrokers::All)
        .await
        .unwrap();
    assert_eq!(nodes[2].seen().durable[&Partition(0)], BTreeSet::from([filter("f")]));
    nodes.iter().for_each(|node| node.proxy.set(LinkState::Closed));
    nodes[0].linked_to(&[]).await;

    let closed = nodes[0]
        .node
        .exchange()
        .announce_durable(Partition(0), vec![filter("new")], AwaitedBrokers::All)
        .await;

    assert_eq!(closed.unwrap_err().missing, [MemberId::new("b"), MemberId::new("c")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joiner_that_loses_its_links_gives_up_and_a_serving_broker_does_not() {
    let nodes = two_and_a_joiner(LinkState::HEALTHY).await;
    let [a, b, joiner] = &nodes;
    a.linked_to(&["b", "c"]).await;
    joiner.linked_to(&["a", "b"]).await;
    a.node.exchange().announce_durable(Partition(0), vec![filter("f")], AwaitedBrokers::All).await.unwrap();
    nodes.iter().for_each(|node| node.proxy.set(LinkState::Closed));
    a.linked_to(&[]).await;

    let peer = tokio::select! {
        biased;
        peer = a.node.exchange().clone().cut_off_while_joining() => panic!("a serving broker gave up: {peer:?}"),
        peer = joiner.node.exchange().clone().cut_off_while_joining() => peer,
        () = tokio::time::sleep(LONG) => panic!("the joining broker did not give up"),
    };

    assert!(peer == a.member || peer == b.member, "{peer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partitions_of_an_owner_that_was_never_linked_get_everything() {
    let nodes = three(LONG).await;
    nodes[0].node.exchange().set_partition_routes(Partition(1), OwnerEpoch(1), vec![filter("d")]);
    nodes[1].until("the routes", |seen| seen.durable.contains_key(&Partition(1))).await;

    // It starts again, takes the group, and cannot be reached.
    let new = member("c", 2);
    nodes[1].see(|view| {
        view.members.get_mut(&new.id).unwrap().member = new.clone();
        view.owners = vec![Some(GroupOwner { member: new, epoch: OwnerEpoch(2) })];
    });

    nodes[1].until("unknown routes", |seen| !seen.durable.contains_key(&Partition(1))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_was_ready_stays_so_when_a_peer_cannot_be_linked_any_more() {
    let nodes = three(LONG).await;
    let mut ready = nodes[0].node.exchange().has_all_routes();
    ready.wait_for(|ready| *ready).await.unwrap();
    nodes[0].until("routes of c", |seen| seen.live.contains_key(&MemberId::new("c"))).await;
    nodes[1].node.exchange().announce_live(added("x")).await;

    nodes[0].see(|view| view.members.get_mut(&MemberId::new("c")).unwrap().member = member("c", 2));
    nodes[1].node.exchange().announce_live(added("y")).await;
    let both = BTreeSet::from([live("x"), live("y")]);
    nodes[0].until("a later change", |seen| seen.live.get(&MemberId::new("b")) == Some(&both)).await;

    assert!(*ready.borrow());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_route_that_a_peer_learns_late_is_told_to_its_broker() {
    let nodes = three(LONG).await;
    nodes[0].node.exchange().announce_live(added("before")).await;
    nodes[1].proxy.set(LinkState::Closed);
    nodes[0].linked_to(&["c"]).await;
    nodes[0].node.exchange().announce_live(added("meanwhile")).await;

    nodes[1].proxy.set(LinkState::HEALTHY);

    let seen = nodes[0].until("the late route", |seen| !seen.late.is_empty()).await;
    assert_eq!(seen.late, [(MemberId::new("b"), vec![live("meanwhile")])]);
}
