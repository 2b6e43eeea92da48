//! The Kafka ACLs in `docs/reference/bridges.md#kafka-acls` are sufficient, and the status reports each missing ACL.

use super::fixture::{Fixture, exactly_once, numbers, send_numbers};
use super::inbound::source::{SASL, Source, expect, kafka, subscriber};
use super::topic::Topic;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

/// Configures the Kafka user `bridge`. Returns its password file.
async fn use_sasl(bridge: &mut Value, password: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, password).unwrap();
    bridge["kafka"] = json!({
        "bootstrapServers": kafka().await.bootstrap_servers_of(SASL),
        "sasl": {"mechanism": "SCRAM-SHA-256", "username": "bridge", "passwordFile": file.path()},
    });
    file
}

/// `resource` has the options of `kafka-acls.sh`.
async fn grant(operation: &str, resource: &str) {
    let acl = format!("--add --allow-principal User:bridge --operation {operation} {resource}");
    kafka().await.tool("org.apache.kafka.tools.AclCommand", &Vec::from_iter(acl.split(' '))).await.unwrap();
}

#[tokio::test]
async fn an_inbound_route_uses_a_corrected_password_and_reports_each_missing_acl() {
    let mut source = Source::new(1).await;
    let password = use_sasl(&mut source.bridge, "wrong").await;
    source.write(0..1, &["1"]).await;
    let fixture = Fixture::start(source.set("start", "earliest")).await;
    let mut client = subscriber(&fixture.broker).await;
    fixture.wait_until_failing("data", "check kafka.sasl").await;
    std::fs::write(&password, "secret").unwrap();

    let name = &source.topic.name;
    for (resource, operation) in [("topic", "Describe"), ("group", "Read"), ("topic", "Read")] {
        fixture.wait_until_failing("data", &format!("it needs Read on {resource} {name}")).await;
        grant(operation, &format!("--{resource} {name}")).await;
    }
    expect(&mut client, &["1"]).await;
    source.wait_for_group_offset(1).await;
    fixture.broker.wait_until_healthy().await.unwrap();
}

#[tokio::test]
async fn an_exactly_once_bridge_reports_each_missing_acl_and_then_sends_its_backlog() {
    const PREFIX: &str = "tidemill.bridge.data.";
    let topic = Topic::missing(kafka().await.bootstrap_servers());
    topic.create(1).await;
    let mut bridge = exactly_once("data", &topic);
    let _password = use_sasl(&mut bridge, "secret").await;
    let fixture = Fixture::start(&[bridge]).await;
    send_numbers(&mut fixture.client("pump").await, "data", 1..=5).await;

    for (operation, name) in [("Write", &*topic.name), ("Read", "tidemill-cursors")] {
        fixture.wait_until_failing("data", &format!("{operation} on topic {name}")).await;
        grant(operation, &format!("--topic {name}")).await;
    }
    fixture.wait_until_failing("data", "topic tidemill-cursors: the Kafka user needs Create").await;
    grant("Create", "--topic tidemill-cursors").await;
    // These errors list all ACLs for transactions. The text from Kafka identifies the missing one.
    for (cause, operation, resource, name) in [
        ("Transactional Id authorization failed", "Write", "transactional-id", "transactional ID"),
        ("Group authorization failed", "Read", "group", "group"),
    ] {
        fixture.wait_until_failing("data", cause).await;
        fixture.wait_until_failing("data", &format!("{name} {PREFIX}")).await;
        grant(operation, &format!("--{resource} {PREFIX} --resource-pattern-type prefixed")).await;
    }

    assert_eq!(topic.values_through("5").await, numbers(5));
    assert_eq!(fixture.wait_until_running("data").await.dead_letters, []);
    fixture.broker.wait_until_healthy().await.unwrap();
}

#[tokio::test]
async fn a_topic_without_the_permission_to_write_does_not_block_a_buffer() {
    let servers = kafka().await.bootstrap_servers();
    let (allowed, denied) = (Topic::missing(servers.clone()), Topic::missing(servers));
    for (topic, operation) in [(&allowed, "Write"), (&denied, "Describe")] {
        topic.create(1).await;
        grant(operation, &format!("--topic {}", topic.name)).await;
    }
    let out = json!([{"filter": "a/#", "topic": denied.name}, {"filter": "b/#", "topic": allowed.name}]);
    let mut bridge = json!({"name": "data", "buffer": {}, "out": out});
    let _password = use_sasl(&mut bridge, "secret").await;
    let fixture = Fixture::start(&[bridge]).await;
    let mut client = fixture.client("pump").await;
    send_numbers(&mut client, "a", 1..=5).await;
    send_numbers(&mut client, "b", 1..=5).await;
    assert_eq!(allowed.values_through("5").await, numbers(5));
    let waiting = fixture.bridges_command(&["dead-letters", "data"]).await;
    assert_eq!(waiting.to_string().matches("waiting/").count(), 5);
    grant("Write", &format!("--topic {}", denied.name)).await;
    assert_eq!(denied.values_through("5").await, numbers(5));
}
