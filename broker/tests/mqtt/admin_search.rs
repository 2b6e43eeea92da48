//! The searches of the admin API, on one broker and on three.

use crate::client::{Client, connect};
use crate::steps::Endpoint;
use crate::worlds::{World, in_both_worlds};
use serde_json::{Value, json};
use tidemill_core::packet::{Connect, Version};

in_both_worlds!(
    each_subscriber_is_listed_once,
    sessions_are_sorted_by_backlog,
    only_matching_retained_messages_are_deleted,
    each_broker_reports_its_listeners_and_its_history,
);

async fn subscribe(world: &World, id: &str, session_expiry_secs: Option<u32>, filter: &str) -> Client {
    world.reader(Connect { session_expiry_secs, ..connect(Version::V5, id) }, filter).await
}

async fn subscribe_offline(world: &World, id: &str, filter: &str) {
    subscribe(world, id, Some(600), filter).await.leave().await;
    world.until_offline(id).await;
}

fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

async fn each_subscriber_is_listed_once() {
    let world = World::start().await;
    let _online = [
        subscribe(&world, "clean", None, "a/+").await,
        subscribe(&world, "durable", Some(600), "#").await,
        subscribe(&world, "other", None, "a").await,
    ];
    subscribe_offline(&world, "worker", "$share/g/a/b").await;
    subscribe_offline(&world, "unrelated", "b/#").await;

    let first = world.get("/v1/subscribers?topic=a/b&limit=2").await;
    assert_eq!(column(&first["subscribers"], "name"), json!(["$share/g/a/b", "clean"]));
    let rest =
        world.get(&format!("/v1/subscribers?topic=a/b&after={}", first["next"].as_str().unwrap())).await;
    assert_eq!(column(&rest["subscribers"], "kind"), json!(["connected", "offline"]));
    assert_eq!(column(&rest["subscribers"], "filters"), json!([["#"], ["$share/g/a/b"]]));
    assert_eq!(world.get("/v1/subscribers?topic=$SYS/x").await, json!({"subscribers": [], "missing": []}));
    assert_eq!(world.request("GET", "/v1/subscribers?topic=a/%23", None).await.0, 400);
}

async fn sessions_are_sorted_by_backlog() {
    let world = World::start().await;
    let mut publisher = world.enter(connect(Version::V5, "publisher")).await;
    for (id, messages) in [("a1", 1), ("a2", 3), ("a3", 0), ("b", 2)] {
        subscribe_offline(&world, id, id).await;
        for _ in 0..messages {
            publisher.put(id).await;
        }
        world
            .get_until(&format!("/v1/sessions/{id}"), |session| session["lag"]["messages"] == messages)
            .await;
    }
    for (query, expected) in [("limit=2", json!(["a2", "b"])), ("prefix=a", json!(["a2", "a1", "a3"]))] {
        assert_eq!(
            column(&world.get(&format!("/v1/sessions?sort=backlog&{query}")).await["sessions"], "clientId"),
            expected
        );
    }
    assert_eq!(world.request("GET", "/v1/sessions?sort=size", None).await.0, 400);
}

async fn only_matching_retained_messages_are_deleted() {
    let world = World::start().await;
    let mut publisher = world.enter(connect(Version::V5, "publisher")).await;
    for topic in ["a", "a/b", "a/b/c", "ab"] {
        publisher.put_with(topic, true).await;
    }
    for query in ["", "?filter=", "?filter=%23&dryRun=true"] {
        assert_eq!(world.request("DELETE", &format!("/v1/retained{query}"), None).await.0, 400);
    }
    assert_eq!(world.request("DELETE", "/v1/retained?filter=a/%23", None).await.1, json!({"deleted": 3}));
    assert_eq!(column(&world.get("/v1/retained").await["messages"], "topic"), json!(["ab"]));
}

async fn each_broker_reports_its_listeners_and_its_history() {
    let world = World::start().await;
    let _client = subscribe(&world, "c", None, "t").await;
    let (list, brokers) = (world.get("/v1/listeners").await, world.all().len());
    let counts: Vec<u64> = serde_json::from_value(column(&list["listeners"], "clients")).unwrap();
    assert_eq!((counts.len(), counts.iter().sum()), (brokers, 1));
    assert!(list.to_string().contains(&format!("mqtt://{}", world.address())), "{list}");
    let history = world
        .get_until("/v1/overview/history", |history| history["brokers"][brokers - 1][0].is_object())
        .await;
    assert_eq!(history["brokers"][brokers - 1][0]["timeMs"].as_u64().unwrap() % 30_000, 0);
}
