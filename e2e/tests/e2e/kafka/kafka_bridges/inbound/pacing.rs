//! Subscribers, `rate` and the network limit the speed of a route.

use super::source::{SLOW, Source, clean_subscriber, expect, kafka, next, subscriber};
use crate::kafka::kafka_bridges::fixture::{Fixture, numbers};
use serde_json::json;
use std::time::{Duration, Instant};

#[tokio::test]
async fn a_backlog_above_the_limits_waits_for_clean_and_persistent_subscribers() {
    let source = Source::new(1).await;
    let fixture = Fixture::with_config(json!({
        "bridges": source.bridges(),
        "limits": {"mailboxMessages": 1_000, "publisherDelayMs": 600_000},
        "sessions": {"queue": {"messages": 10_000}},
    }))
    .await;
    fixture.wait_until_running("data").await;

    let (mut clean, values) = (clean_subscriber(&fixture.broker, "commands/#").await, numbers(3_000));
    source.write(0..1, &values).await;
    fixture.wait_for_metric("data", "received_total", |count| count > 1_500.0).await;
    expect(&mut clean, &values).await;
    drop(clean);

    let (mut persistent, values) = (subscriber(&fixture.broker).await, numbers(13_000));
    source.write(0..1, &values).await;
    fixture.wait_until_failing("data", "a subscriber").await;
    expect(&mut persistent, &values).await;
}

#[tokio::test]
async fn the_rate_applies_to_all_partitions_together() {
    let mut source = Source::new(4).await;
    source.set("rate", 20);
    let (_fixture, mut client) = source.start().await;
    let started = Instant::now();

    source.write(0..4, &numbers(20)).await;

    for _ in 0..80 {
        next(&mut client).await;
    }
    // A slow machine only increases the time.
    assert!(started.elapsed() > Duration::from_secs(2));
}

#[tokio::test]
async fn a_change_of_the_fetch_size_loses_and_repeats_no_record() {
    let (kafka, mut source) = (kafka().await, Source::new(1).await);
    let values: Vec<_> = numbers(800).iter().map(|number| format!("{number:10000}")).collect();
    for batch in values.chunks(3) {
        source.write(0..1, batch).await;
    }
    source.bridge["kafka"]["bootstrapServers"] = kafka.bootstrap_servers_of(SLOW).into();
    kafka.limit_rate(SLOW, 1, Some(500_000)).await.unwrap();
    let fixture = Fixture::start(&[]).await;
    let mut client = subscriber(&fixture.broker).await;

    fixture.set_bridges(source.set("start", "earliest"));
    fixture.broker.wait_until_logged("Large", 1).await.unwrap();
    kafka.limit_rate(SLOW, 1, None).await.unwrap();
    expect(&mut client, &values).await;
    fixture.broker.wait_until_logged("Small", 1).await.unwrap();

    source.write(0..1, &["last"]).await;
    expect(&mut client, &["last"]).await;
}
