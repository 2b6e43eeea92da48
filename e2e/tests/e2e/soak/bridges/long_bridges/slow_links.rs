//! A backlog and a link to Kafka with a low bandwidth.

use super::MACHINE;
use crate::kafka::kafka_bridges::fixture::{
    Fixture, SLOW_IN, SLOW_LARGE, SLOW_OUT, bridge_metric, bridge_status, buffered, exactly_once, kafka,
    numbers, send, through,
};
use crate::kafka::kafka_bridges::inbound::source::{Source, next, subscriber};
use crate::kafka::kafka_bridges::topic::Topic;
use anyhow::ensure;
use std::collections::BTreeMap;
use std::time::Duration;
use tidemill_e2e::wait::until;

const TRANSFER_LIMIT: Duration = Duration::from_secs(300);

/// [`numbers`], each padded to 10 kB.
fn payloads(last: u16) -> Vec<String> {
    numbers(last).iter().map(|number| format!("{number:10000}")).collect()
}

async fn wait_for_count(fixture: &Fixture, metric: &str, minimum: f64) {
    let check = || async {
        let count = bridge_metric(&fixture.broker, "data", metric).await?;
        ensure!(
            count >= minimum,
            "the value is {count}: {:?}",
            bridge_status(&fixture.broker, "data").await?
        );
        Ok(Some(()))
    };
    until(metric, TRANSFER_LIMIT, check).await.unwrap();
}

/// A transaction of the maximum size would exceed the transaction timeout.
#[tokio::test]
async fn an_exactly_once_bridge_drains_its_backlog_at_1_mbit_per_second() {
    let _turn = MACHINE.read().await;
    let (kafka, topic) = (kafka().await, Topic::new(1).await);
    let mut bridge = through(SLOW_OUT, exactly_once("data", &topic)).await;
    bridge["buffer"]["bytes"] = (64 << 20).into();
    kafka.cut(SLOW_OUT, 1).unwrap();
    let fixture = Fixture::start(&[bridge]).await;
    let mut client = fixture.client("pump").await;
    for payload in payloads(1_000) {
        send(&mut client, "data", &payload).await;
    }

    kafka.limit_rate(SLOW_OUT, 1, Some(125_000)).await.unwrap();
    kafka.heal(SLOW_OUT, 1).unwrap();

    wait_for_count(&fixture, "sent_total", 1_000.0).await;
    assert_eq!(topic.values_through("1000").await, numbers(1_000));
    fixture.wait_until_running("data").await;
}

/// The transfer takes 17 s, and the initial request timeout is 10 s.
#[tokio::test]
async fn a_record_of_500_kb_is_sent_at_240_kbit_per_second() {
    let _turn = MACHINE.read().await;
    kafka().await.limit_rate(SLOW_LARGE, 1, Some(30_000)).await.unwrap();
    for kind in [buffered, exactly_once] {
        let topic = Topic::new(1).await;
        let fixture = Fixture::start(&[through(SLOW_LARGE, kind("data", &topic)).await]).await;
        let payload = "x".repeat(500_000);
        send(&mut fixture.client("pump").await, "data", &payload).await;

        wait_for_count(&fixture, "sent_total", 1.0).await;
        assert!(topic.values_through(&payload).await.iter().all(|value| *value == payload));
    }
}

/// A fetch response has about 100 records and takes 35 s. The bridge first replaces a stalled consumer after 30 s.
#[tokio::test]
async fn an_inbound_route_makes_progress_at_240_kbit_per_second() {
    let _turn = MACHINE.read().await;
    let (kafka, mut source) = (kafka().await, Source::of(Topic::new(4).await));
    source.write(0..4, &payloads(250)).await;
    source.bridge = through(SLOW_IN, source.bridge).await;
    let fixture = Fixture::start(&[]).await;
    drop(subscriber(&fixture.broker).await);

    kafka.limit_rate(SLOW_IN, 1, Some(30_000)).await.unwrap();
    fixture.set_bridges(source.set("start", "earliest"));
    wait_for_count(&fixture, "received_total", 150.0).await;

    kafka.limit_rate(SLOW_IN, 1, None).await.unwrap();
    let (mut client, mut partitions) = (subscriber(&fixture.broker).await, BTreeMap::<_, Vec<_>>::new());
    for _ in 0..1_000 {
        let message = next(&mut client).await;
        partitions.entry(message.topic).or_default().push(message.payload.trim().to_owned());
    }
    assert_eq!(Vec::from_iter(partitions.into_values()), vec![numbers(250); 4]);
    fixture.wait_until_running("data").await;
}
