//! `/v1/clients`, `/v1/events` and `/v1/findings`.

mod events;
mod findings;

use crate::client::{Client, connect, options, will};
use crate::steps::{ConnectOptions, Endpoint};
use crate::worlds::{World, in_both_worlds};
use serde_json::{Value, json};
use tempfile::TempDir;
use tidemill_core::packet::{Connect, QoS, RetainHandling, SubscribeEntry, SubscriptionOptions, Version};

in_both_worlds!(
    clients_are_paged_and_searched,
    long_client_ids_shorten_pages_without_gaps,
    a_client_is_shown_with_its_subscriptions_and_disconnected,
    a_client_with_a_full_socket_is_shown_and_disconnected,
);

/// A world with the user `ada`, anonymous access, and an ACL that denies `secret/#`.
async fn world_with_access() -> (World, TempDir) {
    let directory = TempDir::new().unwrap();
    let (users, rules) = (directory.path().join("users"), directory.path().join("rules"));
    let hash = tidemill_access::hash::hash_generated(b"correct", &[7; 16]);
    std::fs::write(&users, format!("ada:{hash}\n")).unwrap();
    std::fs::write(
        &rules,
        "rules:\n- {deny: all, topics: ['secret/#']}\n- {allow: all, topics: ['#', '$probe']}\n",
    )
    .unwrap();
    (
        World::start_with(&format!(
            "auth: {{passwordFiles: {users:?}, anonymous: true}}\nacl: {{files: {rules:?}}}"
        ))
        .await,
        directory,
    )
}

fn login(client_id: &str, password: &'static str) -> Connect {
    connect(Version::V5, client_id).with_login("ada", password)
}

/// An MQTT 5.0 client that accepts one message at a time.
fn slow(client_id: &str, session_expiry_secs: u32) -> Connect {
    connect(Version::V5, client_id).persistent(session_expiry_secs).with_receive_maximum(1)
}

async fn publish_many(world: &World, topic: &str, payload: &[u8], count: u16) {
    let mut publisher = Client::connect(world.address(), Version::V3_1_1, "").await;
    for id in 1..=count {
        publisher.publish(topic, payload, Some(id)).await;
    }
    for _ in 0..count {
        publisher.receive().await;
    }
}

fn column<'a>(rows: &'a Value, field: &str) -> Vec<&'a str> {
    rows.as_array().unwrap().iter().map(|row| row[field].as_str().unwrap()).collect()
}

#[track_caller]
fn assert_fields(document: &Value, expected: Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(document[name], *value, "{name} in {document:#}");
    }
}

/// The client IDs of each page.
async fn pages(world: &World, query: &str) -> Vec<Vec<String>> {
    let (mut pages, mut after) = (Vec::new(), String::new());
    loop {
        let page = world.get(&format!("/v1/clients?{query}{after}")).await;
        pages.push(column(&page["clients"], "clientId").into_iter().map(str::to_owned).collect());
        let Some(next) = page["next"].as_str() else { return pages };
        assert!(pages.len() < 20);
        after = format!("&after={next}");
    }
}

async fn clients_are_paged_and_searched() {
    let (world, _files) = world_with_access().await;
    let mut clients = vec![Client::connect_with(world.address(), login("pump", "correct")).await.0];
    for client_id in ["s/2", "<b>\u{202e}", "s/1", "meter"] {
        clients.push(Client::connect(world.address(), Version::V3_1_1, client_id).await);
    }
    let all = ["<b>\u{202e}", "meter", "pump", "s/1", "s/2"];

    assert_eq!(pages(&world, "limit=2").await, all.chunks(2).collect::<Vec<_>>());
    assert_eq!(pages(&world, "limit=5").await, [all]);
    let first_broker = format!("broker={}", world.all()[0].data_path().own.id);
    for (query, expected) in [
        ("prefix=s/", &all[3..]),
        ("search=ete", &["meter"]),
        ("search=da", &["pump"]),
        ("search=7.0.0", &all),
        ("user=ada", &["pump"]),
        ("user=ad", &[]),
        ("address=127.0.0.0/8&listener=mqtt&user=", &all),
        ("address=127.0.0.2", &[]),
        ("listener=other", &[]),
        ("broker=other", &[]),
        (first_broker.as_str(), if world.is_cluster() { &all[2..4] } else { &all }),
    ] {
        assert_eq!(pages(&world, query).await, [expected], "{query}");
    }
    assert_fields(&world.get("/v1/clients?user=ada").await, json!({"total": 5, "missing": []}));
    for (name, value) in [("address", "10.0"), ("limit", "0"), ("after", "x"), ("colour", "red")] {
        let (status, problem) = world.request("GET", &format!("/v1/clients?{name}={value}"), None).await;
        assert!(status == 400 && problem["detail"].as_str().unwrap().contains(name), "{problem}");
    }
}

async fn long_client_ids_shorten_pages_without_gaps() {
    let world = World::start().await;
    let ids: Vec<_> = (10..24).map(|number| format!("{number}{}", "x".repeat(65_000))).collect();
    let mut clients = Vec::new();
    for (number, client_id) in ids.iter().enumerate() {
        let address = if number < 11 { world.all()[0].addresses()[0] } else { world.address() };
        clients.push(Client::connect(address, Version::V5, client_id).await);
    }

    let pages = pages(&world, "limit=1000").await;

    assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [9, 5]);
    assert!(pages.concat() == ids);
}

async fn a_client_is_shown_with_its_subscriptions_and_disconnected() {
    let world = World::start_with("streams: [{name: s, filters: [s]}]").await;
    let request = Connect { keep_alive_secs: 600, will: will("gone", 0), ..slow("a/b", 60) };
    let (mut client, _) = Client::connect_with(world.address(), request.clone()).await;
    let special = SubscriptionOptions {
        no_local: true,
        retain_handling: RetainHandling::DoNotSend,
        ..options(QoS::ExactlyOnce)
    };
    client.subscribe_with(vec![SubscribeEntry { filter: "t".into(), options: special }], Some(7)).await;
    client.subscribe(&[("$share/g/u", QoS::AtLeastOnce), ("$stream/s", QoS::AtLeastOnce)]).await;
    publish_many(&world, "t", b"x", 5).await;

    let shown = world
        .get_until("/v1/clients/a/b", |shown| shown["backlog"]["messages"] == 4 && shown["inFlight"] == 1)
        .await;
    assert_fields(&shown, json!({"address": "127.0.0.1", "listener": "mqtt", "protocolVersion": "5.0"}));
    assert_fields(&shown, json!({"keepAliveSecs": 600, "willTopic": "gone", "subscriptionCount": 3}));
    assert_eq!(column(&shown["subscriptions"], "filter"), ["$stream/s", "t", "$share/g/u"]);
    assert_fields(
        &shown["subscriptions"][1],
        json!({"qos": 2, "noLocal": true, "retainHandling": 2, "identifier": 7}),
    );
    world.get_until("/v1/clients?prefix=a/", |page| page["clients"][0]["backlog"]["messages"] == 4).await;

    client.receive().await;
    assert_eq!(world.request("DELETE", "/v1/clients/a%2Fb", None).await.0, 204);
    assert_eq!(client.disconnect_reason().await, 0x98);
    for method in ["GET", "DELETE"] {
        assert_eq!(world.request(method, "/v1/clients/a/b", None).await.0, 404);
    }
    let _resumed = Client::connect_with(world.address(), request).await;
    world
        .get_until("/v1/clients/a/b", |resumed| {
            column(&resumed["subscriptions"], "filter") == column(&shown["subscriptions"], "filter")
        })
        .await;
}

async fn a_client_with_a_full_socket_is_shown_and_disconnected() {
    let world = World::start().await;
    let _client = world.subscriber(Version::V3_1_1, "stuck", "t", QoS::AtMostOnce).await;
    publish_many(&world, "t", &vec![0; 256 << 10], 128).await;

    let shown = world.get_until("/v1/clients/stuck", |shown| shown["blocked"] == true).await;

    assert!(shown["queued"].as_u64() > Some(0) && shown["queuedBytes"].as_u64() > Some(0), "{shown}");
    assert_eq!(column(&shown["subscriptions"], "filter"), ["t"]);
    assert_eq!(world.request("DELETE", "/v1/clients/stuck", None).await.0, 204);
    world.get_until("/v1/clients?prefix=stuck", |page| page["clients"] == json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_broker_is_reported_as_missing() {
    let cluster = crate::worlds::cluster::Cluster::start("").await;
    let _client = Client::connect(cluster.address(1), Version::V5, "c").await;
    let name = cluster.nodes[2].running.data_path().own.id.to_string();
    cluster.nodes[2].proxy.set(tidemill_testkit::relay::LinkState::Closed);
    let get = |path| crate::http::request(cluster.nodes[0].running.admin_address(), "GET", path);

    let paths = ["/v1/clients/other", "/v1/clients", "/v1/clients/c", "/v1/events?client=c", "/v1/findings"];
    let answers = futures::future::join_all(paths.map(get)).await;

    assert_eq!(answers[0].status, 503);
    assert_eq!(column(&answers[1].json()["clients"], "clientId"), ["c"]);
    for answer in &answers[1..] {
        assert_eq!(column(&answer.json()["missing"], "broker"), [&name]);
    }
}
