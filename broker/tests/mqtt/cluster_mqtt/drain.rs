//! Draining and rebalancing. Broker 0 closes the connections.

use super::{
    Client, Cluster, QoS, at, clean, message, payload, publish, session, subscriber, until_each_counted,
    until_end,
};
use crate::client::{connect, will};
use crate::http::{request, request_with};
use crate::worlds::tenants::{also, once, runs};
use crate::worlds::{World, counted, until};
use futures::FutureExt;
use std::time::{Duration, Instant};
use tidemill_core::packet::{Connect, ReasonCode, Version};
use tidemill_runtime::lifecycle::Phase;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

const DRAINED: &str = "tidemill_connections_drained_total{cause=\"shutdown\"}";
const REBALANCED: &str = "tidemill_connections_drained_total{cause=\"rebalance\"}";
/// Less than the delays and timeouts that a test expects not to run out.
const PATIENCE: Duration = Duration::from_secs(40);

/// Broker 0 owns no group.
async fn start(drain: &str) -> Cluster {
    let cluster = Cluster::start(&format!("drain: {{{drain}}}")).await;
    cluster.give(0, 1).await;
    cluster
}

async fn drain(cluster: &Cluster, node: usize) -> JoinHandle<()> {
    tokio::spawn(once(|| cluster.nodes[node].running.drain().boxed().shared()).await)
}

async fn finish(drain: JoinHandle<()>) {
    timeout(PATIENCE, drain).await.expect("the drain has not ended").unwrap();
}

async fn until_listeners_close(cluster: &Cluster) {
    until(|| cluster.nodes[0].running.data_path().lifecycle.phase() == Phase::Draining).await;
}

/// MQTT 5.0 clients of broker 0, the oldest first.
async fn clients(cluster: &Cluster, count: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for number in 0..count {
        clients.push(at(cluster, 0, connect(Version::V5, &format!("client-{number}"))).await);
    }
    clients
}

async fn say(publisher: &mut Client, word: &str) {
    publish(publisher, message(word, QoS::AtLeastOnce, false)).await;
}

async fn during_the_delay_a_broker_is_not_ready_but_serves_new_clients_until_no_other_broker_serves() {
    let cluster = start("delaySecs: 300").await;

    let draining = drain(&cluster, 0).await;
    until(|| cluster.is_draining(0)).await;
    once(|| cluster.show_draining(0)).await;

    assert_eq!(request(cluster.nodes[0].running.admin_address(), "GET", "/readyz").await.status, 503);
    let mut near = subscriber(&cluster, 0, session(1, "near"), "t").await;
    let mut far = subscriber(&cluster, 2, session(2, "far"), "t").await;
    say(&mut at(&cluster, 0, clean(0, "p")).await, "served").await;
    assert_eq!([payload(&near.receive().await), payload(&far.receive().await)], ["served"; 2]);
    assert!(!draining.is_finished());

    once(|| cluster.show_draining(1)).await;
    once(|| cluster.show_draining(2)).await;
    finish(draining).await;
}

/// In this fixture a broker sees only its own `Draining`, as it would without the Kubernetes API.
#[tokio::test]
async fn brokers_that_drain_together_learn_it_from_their_pings() {
    let cluster = start("delaySecs: 300").await;

    let drains = [0, 1, 2].map(|node| tokio::spawn(cluster.nodes[node].running.drain()));

    for draining in drains {
        finish(draining).await;
    }
}

#[tokio::test]
async fn a_standalone_broker_and_the_last_serving_member_do_not_drain() {
    let (alone, cluster) =
        (World::start_with("drain: {delaySecs: 300}").await, start("delaySecs: 300").await);
    cluster.show_draining(1);
    cluster.show_draining(2);

    finish(tokio::spawn(alone.all()[0].drain())).await;
    finish(drain(&cluster, 0).await).await;

    assert!(!cluster.is_draining(0));
}

async fn connections_stay_open_until_their_groups_are_handed_over() {
    let cluster = Cluster::start("drain: {delaySecs: 0}").await;
    let mut client = subscriber(&cluster, 0, session(0, "c"), "t").await;
    let mut publisher = at(&cluster, 2, clean(2, "p")).await;

    let draining = drain(&cluster, 0).await;
    until_listeners_close(&cluster).await;
    say(&mut publisher, "before").await;
    let before = client.receive().await;
    cluster.take(0).await;
    client.puback(before.message().1.unwrap()).await;
    assert_eq!(client.ping().await, []);
    assert!(TcpStream::connect(cluster.address(0)).await.is_err());
    cluster.give(0, 1).await;

    assert_eq!(client.receive_or_end().await, None);
    drop(client);
    finish(draining).await;
    say(&mut publisher, "end").await;
    assert_eq!(until_end(&mut at(&cluster, 1, session(0, "c")).await).await, [""; 0]);
}

async fn a_drained_client_repeats_nothing_gets_nothing_twice_and_has_no_will_published() {
    let cluster = start("delaySecs: 0").await;
    let mut watcher = subscriber(&cluster, 2, clean(2, "w"), "t").await;
    let mut publisher = at(&cluster, 2, clean(2, "p")).await;
    let device = Connect { will: will("t", 0), ..session(1, "c") };
    let mut client = subscriber(&cluster, 0, device.clone(), "t").await;
    say(&mut publisher, "in flight").await;
    let in_flight = client.receive().await.message().1.unwrap();

    let draining = drain(&cluster, 0).await;
    until_each_counted(&cluster, 0, DRAINED).await;
    client.send(message("skipped", QoS::AtLeastOnce, false)).await;
    say(&mut publisher, "queued").await;
    client.puback(in_flight).await;

    assert_eq!(client.receive_or_end().await, None, "no PUBACK and no further message");
    drop(client);
    finish(draining).await;
    let mut client = at(&cluster, 1, device).await;
    say(&mut publisher, "end").await;
    assert_eq!(until_end(&mut client).await, ["queued"]);
    assert_eq!(until_end(&mut watcher).await, ["in flight", "queued"]);
}

async fn a_client_that_does_not_acknowledge_is_closed_and_gets_the_message_again() {
    let cluster = start("delaySecs: 0, timeoutSecs: 3600").await;
    let mut client = subscriber(&cluster, 0, session(1, "c"), "t").await;
    say(&mut at(&cluster, 2, clean(2, "p")).await, "unacknowledged").await;
    client.receive().await;

    finish(drain(&cluster, 0).await).await;

    assert_eq!(client.receive_or_end().await, None);
    assert_eq!(payload(&at(&cluster, 1, session(1, "c")).await.receive().await), "unacknowledged");
}

async fn connections_close_at_the_configured_rate_or_faster_if_the_timeout_requires_it() {
    for (settings, count) in
        [("connectionsPerSecond: 20", 20), ("connectionsPerSecond: 1, timeoutSecs: 4", 60)]
    {
        let cluster = start(&format!("delaySecs: 0, {settings}")).await;
        let clients = clients(&cluster, count).await;

        let (started, draining) = (Instant::now(), drain(&cluster, 0).await);
        for mut client in clients {
            assert_eq!(ReasonCode(client.disconnect_reason().await), ReasonCode::SERVER_SHUTTING_DOWN);
        }

        assert!(started.elapsed() >= Duration::from_millis(900), "{settings}: {:?}", started.elapsed());
        finish(draining).await;
        assert_eq!(counted(cluster.nodes[0].running.data_path(), DRAINED), count as u64);
    }
}

async fn a_connect_that_arrives_after_the_listeners_closed_is_accepted_and_then_drained() {
    let cluster = start("delaySecs: 0").await;
    let mut client = Client::open(cluster.address(0), Version::V5).await;
    until(|| cluster.nodes[0].running.connection_count() == runs()).await;

    let draining = drain(&cluster, 0).await;
    until_listeners_close(&cluster).await;
    client.send(super::Packet::Connect(Box::new(connect(Version::V5, "late")))).await;

    assert_eq!(client.receive().await.body[1], 0, "the reason code of CONNACK");
    assert_eq!(ReasonCode(client.disconnect_reason().await), ReasonCode::SERVER_SHUTTING_DOWN);
    finish(draining).await;
}

#[tokio::test]
async fn a_waiting_http_receive_gets_an_empty_answer() {
    let cluster = Cluster::start("drain: {delaySecs: 1}\nstreams: [{name: s, filters: [t]}]").await;
    let admin = cluster.nodes[0].running.admin_address();
    let receive = |body| request_with(admin, "POST", "/v1/streams/s/receive", body);
    timeout(PATIENCE, async { while receive("{}").await.status != 200 {} }).await.unwrap();

    let waiting = timeout(PATIENCE, receive(r#"{"wait": "60s"}"#));
    let (answer, ()) = tokio::join!(waiting, finish(drain(&cluster, 0).await));

    let answer = answer.unwrap();
    assert_eq!((answer.status, answer.json()["messages"].clone()), (200, serde_json::json!([])));
}

async fn peers_learn_the_number_of_connections_and_a_round_closes_only_the_oldest_surplus() {
    let cluster = start("").await;
    let mut old = clients(&cluster, 5).await;
    let [first, second] = [0, 1].map(|node| cluster.nodes[node].running.drainer().unwrap());
    let seen = || second.serving_peers().into_iter().map(|load| load?.connections).collect::<Vec<_>>();
    until(|| seen() == [Some(5), Some(0)]).await;

    let clients = async {
        for mut client in old.drain(..2) {
            assert_eq!(ReasonCode(client.disconnect_reason().await), ReasonCode::USE_ANOTHER_SERVER);
        }
        // It returns to the same broker, which then closes the next oldest connection instead.
        let mut back = at(&cluster, 0, connect(Version::V5, "client-0")).await;
        assert_eq!(ReasonCode(old.remove(0).disconnect_reason().await), ReasonCode::USE_ANOTHER_SERVER);
        until(|| seen() == [Some(3), Some(0)]).await;
        for client in old.iter_mut().chain([&mut back]) {
            assert_eq!(client.ping().await, []);
        }
    };
    tokio::select! {
        () = first.reduce_to(3) => panic!("the round has ended before its clients could return"),
        () = clients => {}
    }

    assert_eq!(counted(cluster.nodes[0].running.data_path(), REBALANCED), 3);
}

also!(in_two_tenants, "current_thread":
    during_the_delay_a_broker_is_not_ready_but_serves_new_clients_until_no_other_broker_serves,
    connections_stay_open_until_their_groups_are_handed_over,
    a_drained_client_repeats_nothing_gets_nothing_twice_and_has_no_will_published,
    a_client_that_does_not_acknowledge_is_closed_and_gets_the_message_again,
    a_connect_that_arrives_after_the_listeners_closed_is_accepted_and_then_drained,
);
// These tests depend on the number and order of all connections of a broker.
also!(in_one_tenant, "current_thread":
    connections_close_at_the_configured_rate_or_faster_if_the_timeout_requires_it,
    peers_learn_the_number_of_connections_and_a_round_closes_only_the_oldest_surplus,
);
