//! Routes that take longer to apply than a link may be silent. Each test runs all nodes on one thread, so work that is
//! not divided into slices stops everything else.

use super::fakes::Seen;
use super::node::{acquaint, added, filter, live, start};
use std::time::Duration;
use tidemill_cluster_api::RouteExchange;
use tidemill_core::member::{MemberId, OwnerEpoch};
use tidemill_core::partition::Partition;
use tidemill_core::routes::AwaitedBrokers;
use tidemill_core::routes::LiveChanges;
use tidemill_core::topic::TopicFilter;
use tidemill_testkit::network::Authority;

const ROUTES: usize = 30_000;
/// 3 s for all routes. A link closes after 2 s without a pong.
const ROUTE_COST: Duration = Duration::from_micros(100);

fn filters(prefix: &str) -> Vec<TopicFilter> {
    (0..ROUTES).map(|number| filter(&format!("{prefix}/{number}"))).collect()
}

fn many_live() -> LiveChanges {
    LiveChanges {
        added: (0..ROUTES).map(|number| live(&format!("l/{number}"))).collect(),
        removed: Vec::new(),
    }
}

fn live_count(seen: &Seen, peer: &str) -> usize {
    seen.live.get(&MemberId::new(peer)).map_or(0, |routes| routes.len())
}

#[tokio::test]
async fn a_joiner_keeps_its_link_and_is_ready_after_the_last_slice() {
    let authority = Authority::new();
    let (a, b) = (start(&authority, "a").await, start(&authority, "b").await);
    a.node.exchange().announce_live(many_live()).await;
    a.node.exchange().set_partition_routes(Partition(0), OwnerEpoch(1), vec![filter("old")]);
    *b.around.route_cost.lock() = ROUTE_COST;
    let mut ready = b.node.exchange().has_all_routes();

    acquaint(&[&a, &b]);
    let seen = b.until("the first slice", |seen| live_count(seen, "a") > 0).await;
    let first_link = b.link(&a);
    assert!(live_count(&seen, "a") < ROUTES);
    assert!(!*ready.borrow());
    a.node.exchange().announce_durable(Partition(0), vec![filter("new")], AwaitedBrokers::All).await.unwrap();

    let seen = b.seen();
    assert_eq!(live_count(&seen, "a"), ROUTES, "the acknowledgement follows the last slice");
    assert_eq!(seen.durable[&Partition(0)], [filter("new"), filter("old")].into());
    assert!(*ready.borrow_and_update());
    assert!(!first_link.is_ending());
}

#[tokio::test]
async fn a_partition_is_known_after_its_last_slice_and_its_previous_owner_waits_for_that() {
    let authority = Authority::new();
    let nodes = [start(&authority, "a").await, start(&authority, "b").await];
    let [a, b] = &nodes;
    acquaint(&[a, b]);
    a.linked_to(&["b"]).await;
    *b.around.route_cost.lock() = ROUTE_COST / 10;

    a.node.exchange().set_partition_routes(Partition(0), OwnerEpoch(2), filters("d"));
    let seen = b.until("the first slice", |seen| seen.unknown.contains_key(&Partition(0))).await;
    assert!(!seen.durable.contains_key(&Partition(0)));
    b.node.exchange().set_partition_routes(Partition(0), OwnerEpoch(1), Vec::new());
    b.node.exchange().announce_durable(Partition(0), vec![filter("d/1")], AwaitedBrokers::All).await.unwrap();

    assert_eq!(b.seen().durable[&Partition(0)], filters("d").into_iter().collect());
}

#[tokio::test]
async fn other_peers_are_served_while_the_routes_of_a_member_that_left_are_removed() {
    let authority = Authority::new();
    let nodes = [start(&authority, "a").await, start(&authority, "b").await, start(&authority, "c").await];
    let [a, b, c] = &nodes;
    a.node.exchange().announce_live(many_live()).await;
    acquaint(&[a, b, c]);
    b.until("all routes", |seen| live_count(seen, "a") == ROUTES && seen.live.len() == 2).await;
    let other_link = b.link(c);
    *b.around.route_cost.lock() = ROUTE_COST;

    b.see(|view| drop(view.members.remove(&MemberId::new("a"))));
    b.until("the first slice", |seen| live_count(seen, "a") < ROUTES).await;
    drop(c.node.exchange().announce_live(added("meanwhile")));

    let seen = b.until("the route of c", |seen| live_count(seen, "c") == 1).await;
    assert!(live_count(&seen, "a") > 0);
    b.until("no route of a", |seen| live_count(seen, "a") == 0).await;
    assert!(!other_link.is_ending());
}
