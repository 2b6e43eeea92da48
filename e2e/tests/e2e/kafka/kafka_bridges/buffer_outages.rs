//! The target of a buffer is unavailable, or the broker crashes.

use super::fixture::{
    Fixture, LIMIT, LONG_OUTAGE, assert_unacknowledged, buffered, expect_pubacks, fill_buffer, kafka,
    numbers, send, send_numbers, through,
};
use super::topic::{Record, Topic};
use crate::processes::processes_clock::{restart_with_clock, set_clock};
use serde_json::json;
use std::time::Duration;
use tidemill_e2e::crash;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::kafka::{KafkaCluster, Settings};
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wait::until_true;

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_bridge_keeps_its_guarantee_when_the_broker_is_killed_at_random() {
    crash::bridges::on_one_broker(if is_soak() { 100 } else { 4 }).await.unwrap();
}

#[tokio::test]
async fn a_message_for_a_partition_without_a_leader_is_sent_after_a_crash() {
    let kafka = KafkaCluster::start(Settings { brokers: 3, ..Settings::default() }).await.unwrap();
    let topic = Topic::missing(kafka.bootstrap_servers());
    // The key `a` belongs to partition 4, and the key `pump-7` to partition 2.
    topic.create_on(&[&[1], &[1], &[1], &[1], &[3]]).await;
    let mut fixture = Fixture::running(&[buffered("data", &topic)]).await;
    kafka.stop(3).await.unwrap();

    let mut client = fixture.client("pump-7").await;
    send(&mut client, "data", "before").await;
    send(&mut fixture.client("a").await, "data", "waiting").await;
    send_numbers(&mut client, "data", 1..=20).await;
    fixture.wait_for_metric("data", "sent_total", |sent| sent == 21.0).await;
    let age_ms = fixture.wait_for("data", |status| status.backlog == 21).await.backlog_age_ms;
    // The broker stores its position once per second.
    fixture.wait_for("data", |status| status.backlog_age_ms > age_ms + 3_000).await;
    fixture.broker.kill().await.unwrap();
    kafka.restart(3).await.unwrap();
    fixture.broker.restart().await.unwrap();

    fixture.wait_for_metric("data", "sent_total", |sent| sent >= 21.0).await;
    let records = topic.records().await;
    let values =
        |partition| Vec::from_iter(records.iter().filter(|one| one.partition == partition).map(Record::text));
    assert_eq!(values(4), ["waiting"]);
    assert_eq!(values(2), [vec!["before".to_owned()], numbers(20), numbers(20)].concat());
}

#[tokio::test]
async fn after_an_outage_of_eight_days_nothing_has_expired_and_full_buffers_apply_their_policy() {
    const LAST: u16 = 200;
    let (kafka, waiting, dropping) = (kafka().await, Topic::new(1).await, Topic::new(1).await);
    let mut bridges = Vec::new();
    for (name, topic, policy) in [("wait", &waiting, "wait"), ("drop", &dropping, "dropOldest")] {
        topic.set("retention.ms", "-1").await;
        let mut bridge = through(LONG_OUTAGE, buffered(name, topic)).await;
        bridge["buffer"]["whenFull"] = policy.into();
        bridges.push(bridge);
    }
    kafka.cut(LONG_OUTAGE, 1).unwrap();
    let streams =
        json!([{"name": "control", "filters": ["wait"], "hotBytes": 1 << 20, "retention": {"time": "7d"}}]);
    let mut fixture = Fixture::with_config(json!({"bridges": bridges, "streams": streams})).await;
    let clock = fixture.config_file().with_file_name("clock");
    set_clock(&clock, "-8d");
    restart_with_clock(&mut fixture.broker, &clock).await;
    let mut client = fixture.client("pump").await;
    send_numbers(&mut client, "drop", 1..=5).await;
    send_numbers(&mut client, "wait", 1..=4).await;
    // Only complete blocks can expire.
    send(&mut client, "wait", &format!("5{}", " ".repeat(200_000))).await;

    let control = StreamClient::new(fixture.broker.admin(), "control");
    control.read("earliest", 5).await.unwrap();

    fixture.wait_for("wait", |status| status.backlog == 5).await;
    // A running broker does not count a clock step as elapsed time.
    fixture.broker.terminate().await.unwrap();
    assert!(fixture.broker.log().unwrap().contains("timed out finishing the messages in flight"));
    set_clock(&clock, "+0");
    fixture.broker.restart().await.unwrap();
    fixture.wait_for("wait", |status| status.backlog == 5 && status.backlog_age_ms > 7 * 86_400_000).await;
    let has_expired = async || Ok(control.receive(json!({"last": "earliest"})).await?.messages.is_empty());
    until_true("the expiry of an ordinary stream", LIMIT, has_expired).await.unwrap();

    fill_buffer(&[&fixture.broker], "wait").await;
    let (mut blocked, mut client) = (fixture.client("blocked").await, fixture.client("pump").await);
    blocked.publish("wait", b"6", Some(1)).await;
    for number in 6..=LAST {
        send(&mut client, "drop", &format!("{number}{}", " ".repeat(65_000))).await;
    }
    fixture.wait_for_metric("drop", "dropped_total", |dropped| dropped > 0.0).await;
    assert_unacknowledged(&mut blocked).await;

    kafka.heal(LONG_OUTAGE, 1).unwrap();
    expect_pubacks(&mut blocked, 1).await;
    assert_eq!(waiting.values_through("6").await, numbers(6));
    let kept = dropping.values_through(&LAST.to_string()).await;
    assert!(
        kept.iter().map(|value| value.parse::<u16>().unwrap()).is_sorted_by(|one, next| one < next),
        "{kept:?}"
    );
    assert!(numbers(LAST).ends_with(&kept[kept.len() - 16..]), "the newest MiB is incomplete: {kept:?}");
    fixture
        .wait_for_metric("drop", "dropped_total", |dropped| dropped + kept.len() as f64 == f64::from(LAST))
        .await;
    // libfaketime removes its shared memory only at a normal exit.
    fixture.broker.terminate().await.unwrap();
}

#[tokio::test]
async fn an_unavailable_topic_does_not_block_the_other_topics() {
    let kafka = KafkaCluster::start(Settings { brokers: 3, ..Settings::default() }).await.unwrap();
    let [healthy, leaderless, weak] = [(); 3].map(|()| Topic::missing(kafka.bootstrap_servers()));
    healthy.create_on(&[&[1]]).await;
    leaderless.create_on(&[&[3]]).await;
    weak.create_on(&[&[1, 3]]).await;
    weak.set("min.insync.replicas", "2").await;
    let mut bridge = buffered("data", &healthy);
    bridge["buffer"] = json!({});
    bridge["out"] =
        json!([&healthy, &leaderless, &weak].map(|it| json!({"filter": it.name, "topic": it.name})));
    let fixture = Fixture::running(&[bridge]).await;
    kafka.stop(3).await.unwrap();

    let mut client = fixture.client("pump").await;
    for topic in [&leaderless, &weak] {
        send_numbers(&mut client, &topic.name, 1..=5).await;
    }
    // These messages exceed the window of the sender.
    for _ in 0..60 {
        send(&mut client, &healthy.name, &"x".repeat(200_000)).await;
    }
    send(&mut client, &healthy.name, "last").await;
    healthy.values_through("last").await;

    kafka.restart(3).await.unwrap();
    for topic in [&leaderless, &weak] {
        send(&mut client, &topic.name, "6").await;
        assert_eq!(topic.values_through("6").await, numbers(6));
    }
}

#[tokio::test]
async fn an_unavailable_topic_in_a_transaction_does_not_block_or_duplicate_other_messages() {
    let kafka = KafkaCluster::start(Settings { brokers: 3, ..Settings::default() }).await.unwrap();
    let [healthy, weak, cursors] = [(); 3].map(|()| Topic::missing(kafka.bootstrap_servers()));
    tokio::join!(healthy.create_on(&[&[1]]), cursors.create_on(&[&[1]]), weak.create_on(&[&[3]]));
    let mut bridge = buffered("data", &healthy);
    (bridge["buffer"], bridge["exactlyOnce"]) = (json!({}), json!({"cursorTopic": cursors.name}));
    bridge["out"] = json!([&healthy, &weak].map(|it| json!({"filter": it.name, "topic": it.name})));
    let mut fixture = Fixture::running(&[bridge]).await;
    let send_both = async |fixture: &Fixture, count: &mut _| {
        let mut client = fixture.client("pump").await;
        *count += 1;
        for topic in [&weak, &healthy] {
            send_numbers(&mut client, &topic.name, *count..=*count).await;
        }
    };

    let mut count = 0;
    send_both(&fixture, &mut count).await;
    healthy.values_through("1").await;

    let mut stopping = Box::pin(kafka.stop(3));
    while tokio::time::timeout(Duration::from_millis(20), &mut stopping).await.map(Result::unwrap).is_err() {
        send_both(&fixture, &mut count).await;
    }
    send_both(&fixture, &mut count).await;
    let is_replaced = async || Ok(fixture.broker.log()?.contains("new transactional ID"));
    until_true("the end of the blocked transaction", 3 * LIMIT, is_replaced).await.unwrap();
    assert_eq!(healthy.values_through(&count.to_string()).await, numbers(count));

    fixture.broker.kill_and_restart().await.unwrap();
    send_both(&fixture, &mut count).await;
    assert_eq!(healthy.values_through(&count.to_string()).await, numbers(count));

    kafka.restart(3).await.unwrap();
    send_both(&fixture, &mut count).await;
    for topic in [&weak, &healthy] {
        assert_eq!(topic.values_through(&count.to_string()).await, numbers(count));
    }
}
