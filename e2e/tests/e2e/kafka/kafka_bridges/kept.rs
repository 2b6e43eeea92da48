//! Messages that wait for a route or a topic, and kept dead letters.

use super::fixture::{
    Fixture, LIMIT, add_route, as_alice, bridge, buffered, exactly_once, numbers, open, password_file,
    puback, send, send_numbers, use_existing_topics, with_will,
};
use super::topic::Topic;
use crate::client::connect;
use serde_json::{Value, json};
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_core::packet::Version;
use tidemill_e2e::wait::until;

const WRONG_ROUTE: &str = "out[0] has failed for every message";

fn route(filter: &str, topic: &Topic) -> Value {
    json!({"filter": filter, "topic": topic.name})
}

/// Returns when the bridge keeps as many messages as the last number.
async fn send_waiting(fixture: &Fixture, numbers: std::ops::RangeInclusive<u16>) {
    let index = usize::from(numbers.end() - 1);
    send_numbers(&mut fixture.client("pump").await, "data", numbers).await;
    let kept =
        async || Ok(fixture.bridges_command(&["dead-letters", "data"]).await["messages"].get(index).cloned());
    until("the waiting messages", LIMIT, kept).await.unwrap();
}

#[tokio::test]
async fn a_missing_topic_and_a_held_route_block_no_other_route_and_keep_their_order() {
    let (healthy, held, cursors) = (Topic::new(1).await, Topic::new(1).await, Topic::new(1).await);
    let missing = Topic::missing(healthy.servers.clone());
    let mut bridges = [buffered("data", &healthy)];
    bridges[0]["exactlyOnce"] = json!({"cursorTopic": cursors.name});
    bridges[0]["out"] = json!([route("missing", &missing), route("healthy", &healthy)]);
    let mut fixture = Fixture::start(&bridges).await;
    let send_to = async |fixture: &Fixture, topics: &[&str], range: std::ops::RangeInclusive<u16>| {
        let mut client = fixture.client("pump").await;
        for (number, topic) in range.flat_map(|number| topics.iter().map(move |topic| (number, topic))) {
            send(&mut client, topic, &number.to_string()).await;
        }
    };
    send_to(&fixture, &["missing", "healthy"], 1..=10).await;
    assert_eq!(healthy.values_through("10").await, numbers(10));

    add_route(&mut bridges[0], json!({"filter": "held", "topic": held.name, "held": true}));
    fixture.restart_with(&bridges).await;
    send_to(&fixture, &["held", "missing", "healthy"], 11..=15).await;
    fixture.wait_for("data", |status| status.backlog == 20 && status.state == BridgeState::Failing).await;
    missing.create(1).await;
    send_to(&fixture, &["missing", "healthy"], 16..=40).await;
    assert_eq!(missing.values_through("40").await, numbers(40));
    assert_eq!(held.values().await, [""; 0]);

    bridges[0]["out"][2] = route("held/#", &held);
    fixture.restart_with(&bridges).await;
    send_to(&fixture, &["held", "missing", "healthy"], 41..=41).await;
    assert_eq!(held.values_through("41").await, ["11", "12", "13", "14", "15", "41"]);
    for topic in [missing, healthy] {
        assert_eq!(topic.values_through("41").await, numbers(41));
    }
    fixture.wait_until_running("data").await;
}

#[tokio::test]
async fn a_backlog_is_sent_by_the_route_that_accepted_it() {
    for kind in [buffered, exactly_once] {
        let other = Topic::new(1).await;
        let late = Topic::missing(other.servers.clone());
        let mut bridges = [kind("data", &late)];
        use_existing_topics(&mut bridges[0]).await;
        let mut fixture = Fixture::start(&bridges).await;
        send_numbers(&mut fixture.client("pump").await, "data", 1..=20).await;
        fixture.wait_for("data", |status| status.backlog == 20 && status.state == BridgeState::Failing).await;
        fixture.broker.terminate().await.unwrap();

        bridges[0]["out"] = json!([route("#", &other)]);
        fixture.set_bridges(&bridges);
        fixture.broker.restart().await.unwrap();
        send(&mut fixture.client("pump").await, "data", "new").await;
        assert_eq!(other.values_through("new").await, ["new"]);
        late.create(1).await;
        assert_eq!(late.values_through("20").await, numbers(20));
    }
}

#[tokio::test]
async fn after_an_undo_the_restored_route_sends_the_backlog_of_a_wrong_topic_or_subject() {
    for (is_exactly_once, has_subject, keeps_registry) in
        [(true, false, false), (false, true, false), (false, true, true)]
    {
        let topic = Topic::new(1).await;
        let mut right = [if is_exactly_once { exactly_once } else { buffered }("data", &topic)];
        use_existing_topics(&mut right[0]).await;
        let mut wrong = right.clone();
        wrong[0]["out"][0]["filter"] = "+/#".into();
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        if has_subject {
            wrong[0]["schemaRegistry"] = json!({"url": format!("http://{closed}")});
            wrong[0]["out"][0]["encode"] = json!({"subject": "typo"});
        } else {
            wrong[0]["out"][0]["topic"] = Topic::missing(topic.servers.clone()).name.into();
        }
        let mut fixture = Fixture::running(&right).await;
        fixture.set_bridges(&wrong);
        fixture.wait_for("data", |status| status.state == BridgeState::Failing).await;
        send_waiting(&fixture, 1..=10).await;
        wrong[0]["out"][0]["when"] = "payload > 0".into();
        fixture.restart_with(&wrong).await;
        send_waiting(&fixture, 11..=20).await;

        if keeps_registry {
            right[0]["schemaRegistry"] = wrong[0]["schemaRegistry"].take();
        }
        fixture.restart_with(&right).await;
        assert_eq!(topic.values_through("20").await, numbers(20));
        fixture.wait_until_running("data").await;
    }
}

#[tokio::test]
async fn dead_letters_survive_a_crash_up_to_their_limit_and_are_resent() {
    let topic = Topic::new(1).await;
    let mut bridges = [bridge("data", &topic)];
    (bridges[0]["out"][0]["key"], bridges[0]["keptBytes"]) = ("${payload.id}".into(), 25_000.into());
    let mut fixture = Fixture::start(&bridges).await;
    let mut client = fixture.client("pump").await;
    send(&mut client, "data", r#"{"id":0}"#).await;
    for number in numbers(5) {
        client.publish("data", format!("{number:10000}").as_bytes(), Some(1)).await;
        assert_eq!(puback(&mut client).await, 0x83);
    }
    fixture.wait_for_metric("data", "dead_letters_not_kept_total", |count| count == 2.0).await;
    assert_eq!(fixture.bridges_command(&["resend", "data"]).await["skipped"], 3);

    bridges[0]["out"][0]["key"].take();
    fixture.restart_with(&bridges).await;
    fixture.wait_until_running("data").await;
    let listed = fixture.bridges_command(&["dead-letters", "data"]).await;
    let second = listed["messages"][1]["id"].as_str().unwrap();
    assert_eq!(fixture.bridges_command(&["discard", "data", second, "--yes"]).await["changed"], 1);
    assert_eq!(fixture.resend().await, 2);
    assert_eq!(
        topic.values().await.iter().map(|value| value.trim()).collect::<Vec<_>>(),
        [r#"{"id":0}"#, "1", "3"]
    );
    assert_eq!(fixture.bridges_command(&["dead-letters", "data"]).await["messages"], json!([]));
}

#[tokio::test]
async fn a_will_a_long_number_and_a_compressible_record_are_not_dead_letters() {
    let (topic, passwords) = (Topic::new(1).await, password_file());
    topic.set("max.message.bytes", "5000").await;
    let mut bridge = bridge("data", &topic);
    bridge["kafka"]["compression"] = "zstd".into();
    bridge["out"] = json!([
        {"filter": "will", "topic": topic.name, "key": "${username}"},
        {"filter": "data", "topic": topic.name, "key": "${payload.ids.0}"},
    ]);
    let fixture =
        Fixture::with_config(json!({"auth": {"passwordFiles": [passwords.path()]}, "bridges": [bridge]}))
            .await;
    let alice = as_alice(connect(Version::V5, "pump"));
    let mut client = open(&fixture.broker, with_will("will", alice)).await;
    send(&mut client, "data", &format!("{:50000}", r#"{"ids": [89014103211118510721]}"#)).await;
    drop(client);
    fixture.wait_for_metric("data", "sent_total", |count| count == 2.0).await;
    let keys: Vec<_> = topic.records().await.into_iter().filter_map(|record| record.key).collect();
    assert_eq!(keys, ["89014103211118510721", "alice"]);
}

#[tokio::test]
async fn only_a_route_that_has_never_worked_holds_its_failed_messages() {
    for (key, wrong) in [
        ("encode", json!({"format": "avro", "schema": r#""boolean""#})),
        ("value", json!("payload.missing")),
        ("key", json!("${payload.missing}")),
    ] {
        let topic = Topic::new(1).await;
        let mut right = [buffered("data", &topic)];
        (right[0]["out"][0]["value"], right[0]["keptBytes"]) = ("payload + 0".into(), 5_000.into());
        let mut edited = right.clone();
        edited[0]["out"][0][key] = wrong;
        let mut fixture = Fixture::start(&edited).await;
        let mut client = fixture.client("pump").await;
        for number in numbers(100) {
            send(&mut client, "data", &number).await;
        }
        fixture.wait_for("data", |status| json!(status).to_string().contains(WRONG_ROUTE)).await;

        fixture.restart_with(&right).await;
        assert_eq!(topic.values_through("100").await, numbers(100));
        send(&mut fixture.client("pump").await, "data", "101").await;
        topic.values_through("101").await;
        right[0]["out"].as_array_mut().unwrap().insert(0, route("other", &topic));
        fixture.restart_with(&right).await;
        let mut client = fixture.client("pump").await;
        for _ in 0..100 {
            send(&mut client, "data", "invalid").await;
        }
        fixture.wait_for_metric("data", "dead_letters_total", |count| count == 100.0).await;
    }
}

#[tokio::test]
async fn the_current_route_sends_the_backlog_of_a_replaced_route_with_a_wrong_template() {
    for (key, changed) in [("value", "payload + 1"), ("filter", "+/#")] {
        let topic = Topic::new(1).await;
        let right = [buffered("data", &topic)];
        let mut wrong = right.clone();
        (wrong[0]["out"][0][key], wrong[0]["out"][0]["key"]) = (changed.into(), "${payload.missing}".into());
        let fixture = Fixture::start(&wrong).await;
        send_numbers(&mut fixture.client("pump").await, "data", 1..=100).await;
        fixture.wait_for("data", |status| json!(status).to_string().contains(WRONG_ROUTE)).await;

        fixture.set_bridges(&right);
        let waiting = topic.values_through("100").await;
        fixture.bridges_command(&["resend", "data"]).await;
        let (last_dead_letter, all) = ((100 - waiting.len()).to_string(), numbers(100));
        let (dead_letters, rest) = all.split_at(100 - waiting.len());
        assert_eq!(topic.values_through(&last_dead_letter).await, [rest, dead_letters].concat());
    }
}

#[tokio::test]
async fn a_resent_message_gets_the_current_value_if_kafka_would_reject_the_previous_one() {
    let topic = Topic::new(1).await;
    topic.set("max.message.bytes", "2000").await;
    let mut bridges = [buffered("data", &topic)];
    bridges[0]["kafka"]["compression"] = "none".into();
    let fixture = Fixture::running(&bridges).await;
    send(&mut fixture.client("pump").await, "data", &format!("{:5000}", 1)).await;
    fixture.wait_for_metric("data", "dead_letters_total", |count| count == 1.0).await;

    bridges[0]["out"][0]["value"] = "payload + 1".into();
    fixture.set_bridges(&bridges);
    fixture.wait_for_resend().await;
    assert_eq!(topic.values_through("2").await, ["2"]);
}

/// Returns a broker that has restarted with the edited route, after the first route had accepted 100 messages.
async fn restart_with_backlog(right: &[Value; 1], key: &str, value: Value) -> Fixture {
    let mut edited = right.clone();
    edited[0]["out"][0]["held"] = true.into();
    let mut fixture = Fixture::start(&edited).await;
    send_numbers(&mut fixture.client("pump").await, "data", 1..=100).await;
    fixture.wait_for("data", |status| status.backlog == 100).await;
    (edited[0]["out"][0]["held"], edited[0]["out"][0][key]) = (false.into(), value);
    fixture.restart_with(&edited).await;
    fixture
}

#[tokio::test]
async fn a_backlog_keeps_its_key_if_the_edited_key_fails() {
    for wrong in ["${payload.missing}", "none"] {
        let topic = Topic::new(1).await;
        topic.set("cleanup.policy", "compact").await;
        let fixture = restart_with_backlog(&[buffered("data", &topic)], "key", wrong.into()).await;

        let status =
            fixture.wait_for("data", |status| status.sent == 100 || !status.dead_letters.is_empty()).await;
        assert_eq!(status.dead_letters, []);
        assert_eq!(topic.values().await, numbers(100));
        assert!(topic.records().await.iter().all(|record| record.key.as_deref() == Some("pump")));
    }
}

#[tokio::test]
async fn a_backlog_makes_no_dead_letter_while_its_edited_route_has_never_worked() {
    let topic = Topic::new(1).await;
    let (right, schema) = ([buffered("data", &topic)], json!({"format": "avro", "schema": r#""boolean""#}));
    let mut fixture = restart_with_backlog(&right, "encode", schema).await;
    let status = fixture.wait_for("data", |status| json!(status).to_string().contains(WRONG_ROUTE)).await;
    assert_eq!(status.dead_letters, []);

    fixture.restart_with(&right).await;
    assert_eq!(topic.values_through("100").await, numbers(100));
}
