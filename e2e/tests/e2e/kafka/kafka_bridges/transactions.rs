//! Bridges with `exactlyOnce`.

use super::dead_letters::{expect_dead_letter, subscribe};
use super::fixture::{
    COMMIT, Fixture, LIMIT, REJECTION, RESTORE, add_route, exactly_once, has_error, kafka, numbers, send,
    send_numbers, through,
};
use super::topic::Topic;
use serde_json::json;
use std::path::Path;
use tidemill_e2e::kafka::{ApiKey, CutPoint};
use tidemill_e2e::site::output_of;
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wait::until_ok;
use tokio::process::Command;

#[tokio::test]
async fn the_cursor_decides_whether_an_unconfirmed_transaction_is_sent_again() {
    let (kafka, topic) = (kafka().await, Topic::new(1).await);
    let mut fixture = Fixture::start(&[through(COMMIT, exactly_once("data", &topic)).await]).await;
    let interrupt = async |fixture: &Fixture, point, payload: &str| {
        fixture.wait_until_running("data").await;
        let cut = kafka.cut_at(COMMIT, 1, point).unwrap();
        send(&mut fixture.client("pump").await, "data", payload).await;
        cut.await.unwrap();
    };

    // Kafka commits, and the broker is killed before it gets the response.
    interrupt(&fixture, CutPoint::After(ApiKey::EndTxn), "1").await;
    assert_eq!(topic.values_through("1").await, numbers(1));
    fixture.broker.kill_and_restart().await.unwrap();
    fixture.wait_for("data", |status| status.backlog == 1).await;
    kafka.heal(COMMIT, 1).unwrap();

    // Kafka commits, and the request times out.
    interrupt(&fixture, CutPoint::After(ApiKey::EndTxn), "2").await;
    assert_eq!(topic.values_through("2").await, numbers(2));
    fixture.wait_until_failing("data", "cannot write a transaction").await;
    kafka.heal(COMMIT, 1).unwrap();

    // Kafka has the record and the cursor, but never gets the commit.
    interrupt(&fixture, CutPoint::Before(ApiKey::EndTxn), "3").await;
    fixture.broker.kill().await.unwrap();
    fixture.set_bridges(&[exactly_once("data", &topic)]);
    fixture.broker.restart().await.unwrap();

    send(&mut fixture.client("pump").await, "data", "4").await;
    assert_eq!(topic.values_through("4").await, numbers(4));
    assert_eq!(topic.uncommitted_values().await, ["1", "2", "3", "3", "4"]);
    assert!(!fixture.broker.log().unwrap().contains("duplicates are possible"));
}

#[tokio::test]
async fn no_new_message_is_skipped_after_the_restore_of_a_backup_that_is_older_than_the_cursor() {
    let (kafka, topic) = (kafka().await, Topic::new(1).await);
    let mut fixture = Fixture::start(&[through(RESTORE, exactly_once("data", &topic)).await]).await;
    send_with_backup(&mut fixture, &topic).await;

    // First, a new message has the offset of the cursor. Then the buffer ends before that offset.
    for (first, last) in [(11, 30), (31, 32)] {
        restore(&mut fixture, "").await;
        kafka.cut(RESTORE, 1).unwrap();
        fixture.broker.restart().await.unwrap();
        send_numbers(&mut fixture.client("pump").await, "data", first..=last).await;
        kafka.heal(RESTORE, 1).unwrap();

        assert_eq!(topic.values_through(&last.to_string()).await, numbers(last));
        fixture.wait_for("data", |status| has_error(status, "duplicates are possible")).await;
    }
}

#[tokio::test]
async fn no_new_message_is_skipped_after_the_log_of_the_buffer_has_lost_its_tail() {
    let topic = Topic::new(1).await;
    let config = json!({"embedded": {"durability": "interval"}, "bridges": [exactly_once("data", &topic)]});
    let mut fixture = Fixture::with_config(config).await;
    let mut client = fixture.client("pump").await;
    send_numbers(&mut client, "data", 1..=5).await;
    topic.values_through("5").await;
    let path = fixture.config_file().with_file_name("data/streams/bridge-data/00000000000000000001.segment");
    let segment = std::fs::File::options().write(true).open(path).unwrap();
    let synced = segment.metadata().unwrap().len();
    send_numbers(&mut client, "data", 6..=10).await;
    topic.values_through("10").await;

    // As after a power failure, the segment ends within message 6.
    fixture.broker.kill().await.unwrap();
    assert!(segment.metadata().unwrap().len() > synced + 10);
    segment.set_len(synced + 10).unwrap();
    fixture.broker.restart().await.unwrap();
    send_numbers(&mut fixture.client("pump").await, "data", 11..=20).await;

    assert_eq!(topic.values_through("20").await, numbers(20));
}

#[tokio::test]
async fn no_new_message_is_skipped_after_an_older_log_of_the_buffer_is_accepted() {
    let topic = Topic::new(1).await;
    let config = json!({"embedded": {"durability": "interval"}, "bridges": [exactly_once("data", &topic)]});
    let mut fixture = Fixture::with_config(config).await;
    send_with_backup(&mut fixture, &topic).await;

    // The stored position and the cursor are now both after the end of the log.
    restore(&mut fixture, "streams").await;
    fixture.broker.restart().await.unwrap();
    let buffer = StreamClient::new(fixture.broker.admin(), "bridge-data");
    let accept_loss = async || buffer.call("POST", "/accept-loss", "").await;
    until_ok("the accepted loss", LIMIT, accept_loss).await.unwrap();
    buffer.wait_until_served().await.unwrap();
    send_numbers(&mut fixture.client("pump").await, "data", 11..=20).await;

    assert_eq!(topic.values_through("20").await, numbers(20));
}

/// Bridges the messages 1 to 10, and copies the data directory after message 5.
async fn send_with_backup(fixture: &mut Fixture, topic: &Topic) {
    send_numbers(&mut fixture.client("pump").await, "data", 1..=5).await;
    topic.values_through("5").await;
    fixture.broker.terminate().await.unwrap();
    let [data, backup] = ["data", "backup"].map(|name| fixture.config_file().with_file_name(name));
    copy(&data, &backup).await;
    fixture.broker.restart().await.unwrap();
    send_numbers(&mut fixture.client("pump").await, "data", 6..=10).await;
    topic.values_through("10").await;
}

/// Stops the broker and restores `path` in its data directory.
async fn restore(fixture: &mut Fixture, path: &str) {
    fixture.broker.terminate().await.unwrap();
    let [data, backup] = ["data", "backup"].map(|name| fixture.config_file().with_file_name(name).join(path));
    std::fs::remove_dir_all(&data).unwrap();
    copy(&backup, &data).await;
}

async fn copy(from: &Path, to: &Path) {
    output_of(Command::new("cp").arg("-a").args([from, to])).await.unwrap();
}

#[tokio::test]
async fn two_brokers_with_the_same_config_have_separate_producers_and_cursors() {
    let topic = Topic::new(1).await;
    let bridges = [exactly_once("twin", &topic)];
    let mut sites = [Fixture::start(&bridges).await, Fixture::start(&bridges).await];
    for (index, payload) in numbers(6).iter().enumerate() {
        let site = &mut sites[index % 2];
        if index >= 4 {
            site.broker.kill_and_restart().await.unwrap();
        }
        let error = site.wait_until_running("twin").await.last_error;
        send(&mut site.client("pump").await, "twin", payload).await;
        topic.values_through(payload).await;
        assert_eq!(site.wait_until_running("twin").await.last_error, error);
        assert!(!site.broker.log().unwrap().contains("duplicates are possible"));
    }

    assert_eq!(topic.uncommitted_values().await, numbers(6));
    let groups = topic.consumer_groups();
    assert_eq!(groups.iter().filter(|group| group.contains(".bridge.twin.")).count(), 2, "{groups:?}");
}

#[tokio::test]
async fn an_invalid_record_is_the_only_dead_letter_of_its_transaction() {
    let (kafka, large) = (kafka().await, "x".repeat(5_000));
    for (key, value, name, payload) in
        [("max.message.bytes", "2000", "data", &*large), ("cleanup.policy", "compact", "keyless", "x")]
    {
        let topic = Topic::new(1).await;
        let mut bridge = through(REJECTION, exactly_once("data", &topic)).await;
        add_route(&mut bridge, json!({"filter": "keyless", "topic": topic.name, "key": "none"}));
        let mut fixture = Fixture::start(&[bridge]).await;
        // The broker reads the new topic setting after a few seconds, or at a restart. Until then, only Kafka rejects
        // the record.
        for first in [1, 21] {
            let (mut subscriber, mut client) = (subscribe(&fixture).await, fixture.client("pump").await);
            fixture.wait_until_running("data").await;
            // The second transaction has all messages that arrive during the first one.
            let cut = kafka.cut_at(REJECTION, 1, CutPoint::After(ApiKey::EndTxn)).unwrap();
            send_numbers(&mut client, "data", first..=first).await;
            cut.await.unwrap();
            send_numbers(&mut client, "data", first + 1..=first + 9).await;
            send(&mut client, name, payload).await;
            send_numbers(&mut client, "data", first + 10..=first + 19).await;
            topic.set(key, value).await;
            kafka.heal(REJECTION, 1).unwrap();

            expect_dead_letter(&mut subscriber, "rejected", name, payload.as_bytes()).await;
            assert_eq!(topic.values_through(&(first + 19).to_string()).await, numbers(first + 19));
            let [letter] = fixture.wait_until_running("data").await.dead_letters.try_into().unwrap();
            assert_eq!(letter.topic, name);
            fixture.broker.kill_and_restart().await.unwrap();
        }
    }
}
