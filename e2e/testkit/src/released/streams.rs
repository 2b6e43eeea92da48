//! Streams that a released broker stored: an archive, consumers, idempotency keys, and the timestamps and tokens that it
//! issued. A fixture has the data directory in `data/`, the archive in `archive/`, and the broker's answers in `issued.json`.

use super::scenario::{every_property, message, session};
use super::write::{PAUSE, Released, STORED};
use crate::client::Client;
use crate::http::{request, request_with};
use crate::message::publish_of;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use tidemill_core::packet::{PublishPacket, QoS, Version};
use tokio::time::sleep;

const PATIENCE: Duration = Duration::from_secs(60);
/// The longest duration that a definition accepts. The fixtures are opened at any later date.
const FOR_EVER: &str = "36500d";
/// Replaces the URL of the archive in a fixture, because that URL contains a temporary path.
const ARCHIVE_PLACEHOLDER: &str = "file:///archive";
/// The messages of `chat` that move to the archive. The others stay in the log.
const ARCHIVED: usize = 12;
const CHAT_MESSAGES: usize = 20;
const JOBS: usize = 6;
/// The fields of a received message that never change.
const STABLE_FIELDS: [&str; 8] = [
    "timestamp",
    "sentAt",
    "topic",
    "publisher",
    "payload",
    "payloadBase64",
    "contentType",
    "userProperties",
];

/// Runs `broker`, which has its data in `fixture/data`, through the scenario and kills it.
pub async fn write(broker: Released, fixture: &Path) {
    let (mqtt, admin) = (broker.mqtt, broker.admin);
    fill_chat(mqtt, admin, fixture).await;
    fill_jobs(admin).await;

    let mut reads = Vec::new();
    for stream in ["chat", "jobs"] {
        let (all, end) = read_from(admin, stream, &json!("earliest")).await;
        let mut starts = vec![json!("earliest"), all[2]["timestamp"].clone(), end];
        for max in [3, 17] {
            starts.push(post(admin, stream, "receive", json!({"max": max})).await["last"].clone());
        }
        for last in starts {
            let (messages, _) = read_from(admin, stream, &last).await;
            reads.push(json!({"stream": stream, "last": last, "messages": messages}));
        }
    }
    // Each consumer acknowledges the first and the third message. The second is acknowledged after the upgrade.
    let mut consumers = Vec::new();
    for stream in ["chat", "jobs"] {
        let receive = json!({"consumer": "worker", "max": 4, "visibilityTimeout": "1s"});
        let got = post(admin, stream, "receive", receive).await["messages"].clone();
        post(admin, stream, "ack", json!({"consumer": "worker", "acks": [got[0]["id"], got[2]["id"]]})).await;
        let (mut left, _) = read_from(admin, stream, &json!("earliest")).await;
        left.retain(|one| (0..3).all(|index| got[index]["timestamp"] != one["timestamp"]));
        consumers.push(json!({"stream": stream, "openId": got[1]["id"], "left": left}));
    }
    acknowledge_two_jobs_over_mqtt(mqtt).await;
    sleep(STORED).await;
    broker.kill().await;

    write_issued(fixture, &json!({"reads": reads, "consumers": consumers}));
    replace_in_definitions(fixture, &archive_url(fixture), ARCHIVE_PLACEHOLDER);
}

/// `chat` has two partitions and an archive.
async fn fill_chat(mqtt: SocketAddr, admin: SocketAddr, fixture: &Path) {
    let definition = |hot_for: &str| {
        json!({"filters": ["chat/#"], "partitions": 2, "hotFor": hot_for, "purgeEvery": "1s",
            "consumerExpiry": FOR_EVER, "archive": {"url": archive_url(fixture)}})
    };
    let send = async |number: usize| {
        let mut body =
            json!({"topic": format!("chat/room-{}", number % 5), "idempotencyKey": format!("key-{number}")});
        if number.is_multiple_of(3) {
            body["payloadBase64"] = json!("AAH/");
            body["contentType"] = json!("application/octet-stream");
            body["userProperties"] = json!({"größe": number.to_string()});
        } else {
            body["payload"] = json!(format!("message {number}"));
        }
        post(admin, "chat", "messages", body).await;
    };
    let mut sender = Client::connect(mqtt, Version::V5, "sender").await;
    let properties = Some(Box::new(every_property()));
    let over_mqtt = PublishPacket { properties, ..message("chat/größe", "over MQTT", QoS::ExactlyOnce) };

    define(admin, "chat", definition("1s")).await;
    for number in 1..ARCHIVED {
        send(number).await;
    }
    sender.publish_whole(over_mqtt.clone(), 1).await;
    while count(admin, "chat", "archivedMessages").await < ARCHIVED {
        sleep(PAUSE).await;
    }
    define(admin, "chat", definition(FOR_EVER)).await;
    sleep(STORED).await;
    // A waiting reader adds its filter to the filter index.
    post(admin, "chat", "receive", json!({"filter": "chat/room-1", "last": "latest", "wait": "1s"})).await;
    for number in ARCHIVED + 1..CHAT_MESSAGES {
        send(number).await;
    }
    // After the key has expired, readers must still skip the retry and receive the message with another payload.
    for payload in ["retried", "retried", "same key"] {
        let body = json!({"topic": "chat/room-2", "payload": payload, "idempotencyKey": "reused"});
        post(admin, "chat", "messages", body).await;
    }
    sender.publish_whole(over_mqtt, 1).await;
    // A backward read completes the topic index.
    post(admin, "chat", "history", json!({})).await;
}

/// `jobs` has no archive. It is deleted and recreated, so it has a generation.
async fn fill_jobs(admin: SocketAddr) {
    let definition =
        json!({"filters": ["jobs/#"], "consumerExpiry": FOR_EVER, "retention": {"time": FOR_EVER}});
    define(admin, "jobs", definition.clone()).await;
    post(admin, "jobs", "messages", json!({"topic": "jobs/0", "payload": "deleted"})).await;
    assert_eq!(request(admin, "DELETE", "/v1/streams/jobs").await.status, 204);
    sleep(STORED).await;
    define(admin, "jobs", definition).await;
    let job = |number| json!({"topic": format!("jobs/{number}"), "payload": format!("job {number}")});
    post(admin, "jobs", "messages", (0..JOBS).map(job).collect()).await;
}

async fn acknowledge_two_jobs_over_mqtt(mqtt: SocketAddr) {
    let (mut client, _) = Client::connect_with(mqtt, session(Version::V5, "stream-reader")).await;
    client.subscribe(&[("$stream/jobs/@earliest", QoS::AtLeastOnce)]).await;
    let mut ids = Vec::new();
    for _ in 0..JOBS {
        ids.push(publish_of(&client.receive().await, Version::V5).packet_id.unwrap().get());
    }
    for id in &ids[..2] {
        client.puback(*id).await;
    }
    client.ping().await;
    sleep(STORED).await;
    client.leave().await;
}

/// Points the definitions of an unpacked fixture to its archive.
pub fn prepare(fixture: &Path) {
    replace_in_definitions(fixture, ARCHIVE_PLACEHOLDER, &archive_url(fixture));
}

/// Checks the reads and the consumers, and appends one message to each stream.
pub async fn find_everything(mqtt: SocketAddr, admin: SocketAddr, fixture: &Path) {
    find_messages(admin, fixture, 0).await;
    find_by_topic(admin).await;
    assert_eq!(count(admin, "chat", "archivedMessages").await, ARCHIVED);
    for consumer in read_issued(fixture)["consumers"].as_array().unwrap() {
        find_consumer(admin, consumer).await;
    }

    let (mut client, connack) = Client::connect_with(mqtt, session(Version::V5, "stream-reader")).await;
    assert_eq!(connack.body[..2], [1, 0], "session of stream-reader");
    for number in 2..JOBS {
        assert_eq!(publish_of(&client.receive().await, Version::V5).payload, format!("job {number}"));
    }

    for stream in ["chat", "jobs"] {
        post(admin, stream, "messages", json!({"topic": format!("{stream}/new"), "payload": "new"})).await;
    }
    find_messages(admin, fixture, 1).await;
}

/// Every issued token and timestamp returns the same messages as before, followed by `appended` newer ones.
pub async fn find_messages(admin: SocketAddr, fixture: &Path, appended: usize) {
    for read in read_issued(fixture)["reads"].as_array().unwrap() {
        let (stream, last) = (read["stream"].as_str().unwrap(), &read["last"]);
        let expected = read["messages"].as_array().unwrap();

        let (found, _) = read_from(admin, stream, last).await;

        assert_eq!(found.len(), expected.len() + appended, "{stream} from {last}: {found:#?}");
        assert_eq!(&found[..expected.len()], expected, "{stream} from {last}");
    }
}

/// Forward reads use the stored filter index, and backward reads use the stored topic index.
async fn find_by_topic(admin: SocketAddr) {
    let (all, _) = read_from(admin, "chat", &json!("earliest")).await;
    for topic in (0..5).map(|room| format!("chat/room-{room}")) {
        let expected: Vec<_> = all.iter().filter(|one| one["topic"] == topic).cloned().collect();
        for (call, position, start) in [("receive", "last", "earliest"), ("history", "before", "latest")] {
            let (mut found, mut page) = (Vec::new(), json!({position: start, "more": true}));
            while page["more"] == true {
                page = post(admin, "chat", call, json!({"filter": topic, position: page[position]})).await;
                found.extend(page["messages"].as_array().unwrap().iter().map(stable_fields));
            }
            found.sort_by_key(|one| one["timestamp"].to_string());
            assert_eq!(found, expected, "{call} of {topic}");
        }
    }
}

/// An issued message id is still valid, and the consumer receives exactly the messages that it has not acknowledged.
async fn find_consumer(admin: SocketAddr, issued: &Value) {
    let (stream, expected) = (issued["stream"].as_str().unwrap(), issued["left"].as_array().unwrap());
    let acknowledge = async |ids: Vec<Value>| {
        let answer = post(admin, stream, "ack", json!({"consumer": "worker", "acks": ids})).await;
        assert_eq!(answer["ignored"], json!([]), "{stream}");
    };
    acknowledge(vec![issued["openId"].clone()]).await;

    let mut found = Vec::new();
    while found.len() < expected.len() {
        let answer = post(admin, stream, "receive", json!({"consumer": "worker", "wait": "60s"})).await;
        let messages = answer["messages"].as_array().unwrap();
        assert!(!messages.is_empty() || answer["more"] == true, "{stream}: only {found:#?}");
        found.extend(messages.iter().map(stable_fields));
        acknowledge(messages.iter().map(|one| one["id"].clone()).collect()).await;
    }
    found.sort_by_key(|one| one["timestamp"].to_string());
    assert_eq!(&found, expected, "{stream}");
}

fn keyed_message() -> Value {
    json!({"topic": "orders/1", "payload": "once", "idempotencyKey": "order-1"})
}

/// Sends a message with an idempotency key and kills the broker. A key is valid for ten minutes, so the clock of `broker`
/// must be ahead of every date at which the fixture is opened.
pub async fn write_key(broker: Released, fixture: &Path) {
    define(broker.admin, "orders", json!({"filters": ["orders/#"], "retention": {"time": FOR_EVER}})).await;
    let issued = post(broker.admin, "orders", "messages", keyed_message()).await;
    sleep(STORED).await;
    broker.kill().await;
    write_issued(fixture, &issued);
}

/// A retry with the stored idempotency key returns the first timestamp and stores nothing.
pub async fn find_key(admin: SocketAddr, fixture: &Path) {
    let answer = post(admin, "orders", "messages", keyed_message()).await;

    assert_eq!(answer["timestamp"], read_issued(fixture)["timestamp"]);
    assert_eq!(read_from(admin, "orders", &json!("earliest")).await.0.len(), 1);
}

/// Reads without a consumer to the end. Returns the messages in timestamp order, and the token for the end.
async fn read_from(admin: SocketAddr, stream: &str, last: &Value) -> (Vec<Value>, Value) {
    let (mut messages, mut last) = (Vec::new(), last.clone());
    loop {
        let answer = post(admin, stream, "receive", json!({"last": last})).await;
        assert!(
            answer["missed"].is_null() && answer["repositioned"] != true,
            "{stream} from {last}: {answer}"
        );
        messages.extend(answer["messages"].as_array().unwrap().iter().map(stable_fields));
        last = answer["last"].clone();
        if answer["more"] == false {
            messages.sort_by_key(|one| one["timestamp"].to_string());
            return (messages, last);
        }
    }
}

fn stable_fields(message: &Value) -> Value {
    STABLE_FIELDS.into_iter().filter_map(|name| Some((name, message.get(name)?.clone()))).collect()
}

/// Calls the streams API. It answers 503 until the partition has an owner.
async fn post(admin: SocketAddr, stream: &str, call: &str, body: Value) -> Value {
    let (path, deadline) = (format!("/v1/streams/{stream}/{call}"), Instant::now() + PATIENCE);
    loop {
        let answer = request_with(admin, "POST", &path, &body.to_string()).await;
        if answer.status != 503 || Instant::now() > deadline {
            assert_eq!(answer.status, 200, "{path} {body}: {}", answer.body);
            return answer.json();
        }
        sleep(PAUSE).await;
    }
}

async fn define(admin: SocketAddr, stream: &str, definition: Value) {
    let answer = request_with(admin, "PUT", &format!("/v1/streams/{stream}"), &definition.to_string()).await;
    assert!(matches!(answer.status, 200 | 201), "{answer:?}");
}

/// The sum of `field` over the partitions of a stream.
async fn count(admin: SocketAddr, stream: &str, field: &str) -> usize {
    let status = request(admin, "GET", &format!("/v1/streams/{stream}")).await.json();
    let values = status["partitions"].as_array().unwrap().iter().filter_map(|one| one[field].as_u64());
    usize::try_from(values.sum::<u64>()).unwrap()
}

fn archive_url(fixture: &Path) -> String {
    format!("file://{}/archive", fixture.display())
}

fn replace_in_definitions(fixture: &Path, from: &str, to: &str) {
    let file = fixture.join("data/streams.json");
    let text = std::fs::read_to_string(&file).unwrap();
    assert!(text.contains(from), "{text}");
    std::fs::write(file, text.replace(from, to)).unwrap();
}

fn write_issued(fixture: &Path, issued: &Value) {
    std::fs::write(fixture.join("issued.json"), format!("{issued:#}\n")).unwrap();
}

fn read_issued(fixture: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(fixture.join("issued.json")).unwrap()).unwrap()
}
