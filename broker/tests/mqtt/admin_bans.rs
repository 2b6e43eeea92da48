//! `/v1/bans` on one broker and on three.

use crate::client::{Client, connect, publish};
use crate::http::{request, request_with};
use crate::steps::{ConnectOptions, Endpoint};
use crate::worlds::cluster::{Cluster, name_in};
use crate::worlds::{World, in_both_worlds, until};
use serde_json::{Value, json};
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::packet::{Packet, PublishPacket, QoS, Version};
use tidemill_core::partition::{Partition, QueueKind};
use tidemill_core::record::Record;
use tidemill_core::topic::TopicName;
use tidemill_server::router::{Publisher, RouteCache};
use tidemill_store::{Log, ReadEvent};
use tidemill_testkit::relay::LinkState;

in_both_worlds!(
    a_ban_closes_and_rejects_a_client_until_it_is_deleted,
    an_address_ban_closes_clients_at_every_broker_and_expires,
    bans_are_separate_from_retained_messages,
    bans_are_paged_and_replaced,
);

fn body(kind: &str, value: &str, duration: &str) -> Value {
    json!({"kind": kind, "value": value, "duration": duration, "reason": "test"})
}

async fn ban(world: &World, kind: &str, value: &str, duration: &str) -> Value {
    let (status, change) = world.request("POST", "/v1/bans", Some(body(kind, value, duration))).await;
    assert_eq!((status, &change["missing"]), (201, &json!([])), "{change}");
    change["ban"].clone()
}

async fn ban_at(cluster: &Cluster, node: usize, client_id: &str, duration: &str) -> Value {
    let (address, body) =
        (cluster.nodes[node].running.admin_address(), body("clientId", client_id, duration));
    let response = request_with(address, "POST", "/v1/bans", &body.to_string()).await;
    assert_eq!(response.status, 201, "{response:?}");
    response.json()
}

async fn expect_everywhere(world: &World, version: Version, client_id: &str, code: u8) {
    for broker in world.all() {
        assert_eq!(broker.addresses()[0].answer(connect(version, client_id)).await, code);
    }
}

async fn a_ban_closes_and_rejects_a_client_until_it_is_deleted() {
    let world = World::start().await;
    let mut other = world.subscriber(Version::V5, "pump-2", "will", QoS::AtMostOnce).await;
    let mut pump = world.enter(connect(Version::V5, "pump").with_will("will", 0)).await;

    let created = ban(&world, "clientId", "pump", "1h").await;

    assert_eq!([&created["author"], &created["reason"]], ["local", "test"]);
    expect_everywhere(&world, Version::V5, "pump", 0x8A).await;
    expect_everywhere(&world, Version::V3_1_1, "pump", 5).await;
    assert_eq!(pump.disconnect_reason().await, 0x98);
    assert_eq!(other.ping().await, []);
    for status in [200, 404] {
        assert_eq!(world.request("DELETE", "/v1/bans?kind=clientId&value=pump", None).await.0, status);
        expect_everywhere(&world, Version::V5, "pump", 0).await;
    }
}

async fn an_address_ban_closes_clients_at_every_broker_and_expires() {
    let world = World::start().await;
    let mut clients = Vec::new();
    for client_id in ["a", "b", "c"] {
        clients.push(Client::connect(world.address(), Version::V5, client_id).await);
    }

    assert_eq!(ban(&world, "address", "::ffff:127.0.0.9/104", "1h").await["value"], "127.0.0.0/8");

    for client in &mut clients {
        assert_eq!(client.disconnect_reason().await, 0x98);
    }
    expect_everywhere(&world, Version::V5, "d", 0x8A).await;
    ban(&world, "address", "127.0.0.0/8", "1s").await;
    world.get_until("/v1/bans", |page| page["bans"] == json!([])).await;
    expect_everywhere(&world, Version::V5, "d", 0).await;
}

async fn bans_are_separate_from_retained_messages() {
    let world = World::start_with("limits: {retainedBytes: 1}").await;
    let mut client = world.subscriber(Version::V5, "c", "$SYS/#", QoS::AtMostOnce).await;

    let topic = format!("$SYS/bans/{}", ban(&world, "clientId", "pump", "1h").await["id"].as_str().unwrap());

    client.subscribe(&[(&topic, QoS::AtMostOnce)]).await;
    assert_eq!(client.ping().await, []);
    assert_eq!(world.get("/v1/retained?filter=$SYS/%23").await["messages"], json!([]));
    for (method, status) in [("GET", 404), ("DELETE", 403)] {
        assert_eq!(world.request(method, &format!("/v1/retained/{topic}"), None).await.0, status);
    }
    for (topic, payload, code) in [("full", &b"x"[..], 0x97), (&topic[..], &b""[..], 0x90)] {
        client
            .send(Packet::Publish(PublishPacket { retain: true, ..publish(topic, payload, Some(1)) }))
            .await;
        assert_eq!(client.receive().await.body[2], code);
    }
    // Bridges, imports and `/v1/publish` use this function.
    let clearing = Arc::new(Message::clearing(TopicName::parse(topic).unwrap(), 0));
    let router = &world.all()[0].data_path().router;
    let outcome = router.publish_internal(&clearing, None, &mut RouteCache::new(Publisher::Other));
    assert!(outcome.await.unwrap().is_err());
    let world = if world.is_cluster() { world } else { world.restart().await };
    expect_everywhere(&world, Version::V5, "pump", 0x8A).await;
    assert_eq!(world.get("/v1/retained?filter=$SYS/%23").await["messages"], json!([]));
}

async fn bans_are_paged_and_replaced() {
    let (world, long) = (World::start().await, "b".repeat(65_535));
    for client_id in ["c/#", &long, "a", "a"] {
        ban(&world, "clientId", client_id, "1h").await;
    }
    let values = |page: &Value| {
        Value::from_iter(page["bans"].as_array().unwrap().iter().map(|ban| ban["value"].clone()))
    };

    let first = world.get("/v1/bans?limit=2").await;
    let last = world.get(&format!("/v1/bans?limit=2&after={}", first["next"].as_str().unwrap())).await;

    assert_eq!((values(&first), values(&last), last.get("next")), (json!(["a", long]), json!(["c/#"]), None));
    assert_eq!(values(&world.get("/v1/bans?prefix=c").await), json!(["c/#"]));
    let by_id = format!("/v1/bans?id={}", first["bans"][1]["id"].as_str().unwrap());
    assert_eq!(world.request("DELETE", &by_id, None).await.0, 200);
    assert_eq!(values(&world.get("/v1/bans").await), json!(["a", "c/#"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected_with_their_cause() {
    let world = World::start().await;
    for (body, cause) in [
        (body("clientId", "", "1h"), "value: expected"),
        (body("clientId", "a", "0s"), "at least 1s"),
        (body("clientId", "a", "soon"), "expected a duration"),
        (body("address", "10.0.0.0/33", "1h"), "CIDR"),
        (body("user", "eve", "1h"), "no authentication source"),
        (json!({"kind": "clientId", "value": "a", "duration": "1h", "author": "x"}), "author"),
        (json!({"kind": "clientId", "value": "a", "duration": "1h", "reason": "x".repeat(257)}), "256"),
    ] {
        let (status, problem) = world.request("POST", "/v1/bans", Some(body)).await;
        assert!(status == 400 && problem["detail"].as_str().unwrap().contains(cause), "{problem}");
    }
    assert_eq!(world.request("DELETE", "/v1/bans", None).await.0, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_without_the_store_copies_changes_from_its_peers() {
    let cluster = Cluster::start("").await;
    let mut pump = Client::connect(cluster.address(2), Version::V5, "pump").await;
    cluster.nodes[2].retained.make_unreadable();

    assert_eq!(ban_at(&cluster, 0, "pump", "1h").await["missing"], json!([]));

    assert_eq!(pump.disconnect_reason().await, 0x98);
    request(cluster.nodes[1].running.admin_address(), "DELETE", "/v1/bans?kind=clientId&value=pump").await;
    assert_eq!(cluster.address(2).answer(connect(Version::V5, "pump")).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_broker_is_reported_and_applies_the_ban_later() {
    let (cluster, client_id) = (Cluster::start("").await, name_in(2, QueueKind::Session, "pump"));
    let mut pump = Client::connect(cluster.address(2), Version::V5, &client_id).await;
    cluster.nodes[2].retained.make_unreadable();
    cluster.nodes[2].proxy.set(LinkState::Closed);

    assert_eq!(ban_at(&cluster, 0, &client_id, "1h").await["missing"][0]["broker"], "broker-2");

    cluster.nodes[2].retained.make_readable();
    assert_eq!(pump.disconnect_reason().await, 0x98);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_change_deletes_expired_bans_from_the_store() {
    let cluster = Cluster::start("").await;
    let expired = ban_at(&cluster, 0, "old", "1s").await;
    until(|| cluster.nodes[1].running.data_path().gate.bans().active().is_empty()).await;

    ban_at(&cluster, 1, "new", "1h").await;

    let read = cluster.nodes[0].retained.reader(Partition(0), 1).next().await;
    let Ok(ReadEvent::Records(mut records)) = read else { panic!("no record") };
    let deletion = Record::decode(records.remove(0).bytes).unwrap().message;
    assert!(deletion.payload.is_empty());
    assert!(deletion.topic.as_str().ends_with(expired["ban"]["id"].as_str().unwrap()));
}
