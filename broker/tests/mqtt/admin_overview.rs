//! `/v1/overview`, `/v1/topics` and `/v1/publish`.

use crate::client::{Client, connect};
use crate::steps::{ClientSteps, Endpoint};
use crate::worlds::{World, in_both_worlds};
use serde_json::{Value, json};
use tidemill_core::packet::{Connect, QoS, Version};

in_both_worlds!(
    the_overview_has_every_broker_and_counts_the_backlog,
    the_topic_tree_merges_retained_and_recent_topics,
    a_valid_message_is_published_and_an_invalid_one_is_explained,
);

async fn post(world: &World, message: Value) -> Value {
    let (status, document) = world.request("POST", "/v1/publish", Some(message)).await;
    assert_eq!(status, 200, "{document}");
    document
}

fn sum(overview: &Value, pointer: &str) -> u64 {
    let brokers = overview["brokers"].as_array().unwrap();
    brokers.iter().map(|broker| broker.pointer(pointer).unwrap().as_u64().unwrap()).sum()
}

async fn the_overview_has_every_broker_and_counts_the_backlog() {
    let world = World::start().await;
    let session = Connect { clean_start: false, ..connect(Version::V3_1_1, "meter") };
    drop(world.reader(session.clone(), "t").await);
    world.until_offline("meter").await;
    let mut publisher = Client::connect(world.address(), Version::V5, "p").await;
    publisher.publish_acked("t", b"1", 1).await;
    post(&world, json!({"topic": "t", "payloadText": "2", "retain": true})).await;

    let overview = world
        .get_until("/v1/overview", |overview| {
            sum(overview, "/gauges/backlog") == 2 && sum(overview, "/acknowledgementLatency/count") == 1
        })
        .await;
    assert_eq!(overview["brokers"].as_array().unwrap().len(), world.all().len());
    assert_eq!(overview["missing"], json!([]));

    let _meter = Client::connect_with(world.address(), session).await;
    let expected = [
        ("/gauges/backlog", 0),
        ("/gauges/sessions", 1),
        ("/counters/connectionsOpened", 3),
        ("/counters/messagesReceived", 1),
        ("/counters/messagesSent", 2),
        ("/deliveryLatency/count", 2),
    ];
    let overview = world
        .get_until("/v1/overview", |overview| {
            expected.iter().all(|(pointer, value)| sum(overview, pointer) == *value)
        })
        .await;
    for pointer in [
        "/counters/bytesReceived",
        "/counters/bytesSent",
        "/counters/cpuMs",
        "/gauges/subscriptions",
        "/gauges/retained",
        "/gauges/memoryBytes",
    ] {
        assert!(sum(&overview, pointer) > 0, "{pointer}");
    }
}

/// Reads pages of one node each. A node with children gets a `*`.
async fn list(world: &World, prefix: &str) -> Vec<String> {
    let (mut topics, mut after) = (Vec::new(), String::new());
    loop {
        let page = world.get(&format!("/v1/topics?limit=1&prefix={prefix}{after}")).await;
        for node in page["topics"].as_array().unwrap() {
            topics.push(format!(
                "{}{}",
                node["topic"].as_str().unwrap(),
                if node["hasChildren"] == true { "*" } else { "" }
            ));
        }
        let Some(next) = page["next"].as_str() else { return topics };
        after = format!("&after={next}");
    }
}

async fn the_topic_tree_merges_retained_and_recent_topics() {
    let world = World::start().await;
    for (topic, retain) in
        [("a/x", true), ("a/x/1", false), ("a/y", false), ("a//z", true), ("/b", true), ("$c", true)]
    {
        post(&world, json!({"topic": topic, "payloadText": "€".repeat(50), "retain": retain})).await;
    }

    assert_eq!(list(&world, "").await, ["*", "$c", "a*"]);
    assert_eq!(list(&world, "a/").await, ["a/*", "a/x*", "a/y"]);
    assert_eq!(list(&world, "/").await, ["/b"]);
    assert_eq!(list(&world, "a/x").await, ["a/x*"]);
    let preview = json!({"payloadBytes": 150, "text": "€".repeat(42)});
    world.get_until("/v1/topics?prefix=a/x", |page| page["topics"][0]["retained"] == preview).await;
    if !world.is_cluster() {
        let world = world.restart().await;
        assert_eq!(list(&world, "").await, ["*", "$c", "a*"]);
        assert_eq!(list(&world, "a/").await, ["a/*", "a/x"]);
    }
}

async fn a_valid_message_is_published_and_an_invalid_one_is_explained() {
    let world = World::start_with("limits: {maximumPacketBytes: 8192, retainedBytes: 4096}").await;
    let mut subscriber = world.subscriber(Version::V5, "s", "t", QoS::ExactlyOnce).await;
    for (message, status, cause) in [
        (json!({"topic": "t/#"}), 400, "topic"),
        (json!({"topic": "$SYS/x"}), 400, "reserved"),
        (json!({"topic": "t", "payload": "x"}), 400, "payloadText"),
        (json!({"topic": "t", "qos": 3}), 400, "qos"),
        (json!({"topic": "t", "payloadBase64": "!"}), 400, "Base64"),
        (json!({"topic": "t", "payloadBase64": "", "payloadText": ""}), 400, "only one"),
        (json!({"topic": "t", "properties": {"contentType": "\0"}}), 400, "contentType"),
        (json!({"topic": "t", "properties": {"responseTopic": "+"}}), 400, "responseTopic"),
        (json!({"topic": "t", "payloadText": "x".repeat(8_192)}), 413, "maximumPacketBytes"),
        (json!({"topic": "t", "payloadText": "x".repeat(5_000), "retain": true}), 507, "retainedBytes"),
    ] {
        let (actual, problem) = world.request("POST", "/v1/publish", Some(message)).await;
        assert!(
            actual == status && problem["detail"].as_str().unwrap().contains(cause),
            "{cause}: {problem}"
        );
    }

    for qos in 0..3_u8 {
        let properties = json!({"userProperties": [{"name": "k", "value": "v"}]});
        let published = post(
            &world,
            json!({"topic": "t", "payloadBase64": "/wA=", "qos": qos, "properties": properties}),
        )
        .await;
        let packet = subscriber.receive().await;
        assert_eq!(published["hasReceivers"], true);
        assert_eq!(packet.first_byte, 0x30 | qos << 1);
        // One user property, and then the payload.
        assert_eq!(packet.message().2, b"\x07\x26\0\x01k\0\x01v\xFF\0");
    }
    assert_eq!(post(&world, json!({"topic": "other"})).await["hasReceivers"], false);
}
