//! Kafka consumer groups share the messages of one MQTT topic.

use super::fixture::{Fixture, LIMIT, bridge, expect_pubacks, numbers, publish_numbers};
use super::topic::{Record, Topic};
use anyhow::ensure;
use futures::future::join_all;
use rdkafka::consumer::{BaseConsumer, Consumer};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tidemill_e2e::usage::raise_descriptor_limit;
use tidemill_e2e::wait::until;

const PUBLISHERS: usize = 1_000;
const MESSAGES_EACH: u16 = 10;
const MESSAGES: usize = PUBLISHERS * MESSAGES_EACH as usize;
const PARTITIONS: u8 = 16;

#[tokio::test]
async fn groups_of_1_4_and_16_consumers_share_the_messages_of_1000_publishers() {
    raise_descriptor_limit().unwrap();
    let topic = Topic::new(PARTITIONS.into()).await;
    let fixture = Fixture::start(&[bridge("telemetry", &topic)]).await;
    let groups = join_all([1, 4, 16].map(|size| join_group(&topic, size))).await;
    let mut publishers = Vec::new();
    for number in 0..PUBLISHERS {
        publishers.push(fixture.client(&format!("device-{number}")).await);
    }
    for publisher in &mut publishers {
        publish_numbers(publisher, "telemetry", MESSAGES_EACH).await;
    }
    for publisher in &mut publishers {
        expect_pubacks(publisher, MESSAGES_EACH).await;
    }

    for group in groups {
        let mut shares = vec![0; group.len()];
        let mut by_key: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (member, record) in consume(&group).await {
            shares[member] += 1;
            by_key.entry((member, record.key.clone())).or_default().push(record.text());
        }
        assert_eq!(by_key.len(), PUBLISHERS, "each key must have one consumer");
        for (key, values) in by_key {
            assert_eq!(values, numbers(MESSAGES_EACH), "{key:?}");
        }
        let mean = MESSAGES / group.len();
        assert!(shares.iter().all(|share| mean.abs_diff(*share) < mean / 2), "{shares:?}");
    }
}

/// Starts a consumer group on the empty topic and waits until its rebalance has finished.
async fn join_group(topic: &Topic, size: u8) -> Vec<BaseConsumer> {
    let mut config = topic.consumer_config();
    config.set("heartbeat.interval.ms", "500");
    let group: Vec<BaseConsumer> = (0..size).map(|_| config.create().unwrap()).collect();
    for consumer in &group {
        consumer.subscribe(&[&topic.name]).unwrap();
    }
    let is_balanced = || async {
        let mut counts = Vec::new();
        for consumer in &group {
            consumer.poll(Duration::ZERO).transpose()?;
            counts.push(consumer.assignment()?.count());
        }
        ensure!(counts.iter().all(|count| *count == usize::from(PARTITIONS / size)), "{counts:?}");
        Ok(Some(()))
    };
    until("equal assignments", LIMIT, is_balanced).await.unwrap();
    group
}

/// All records, each with the index of its consumer.
async fn consume(group: &[BaseConsumer]) -> Vec<(usize, Record)> {
    let records = RefCell::new(Vec::new());
    let poll = || async {
        let mut records = records.borrow_mut();
        for (member, consumer) in group.iter().enumerate() {
            while let Some(message) = consumer.poll(Duration::ZERO) {
                records.push((member, Record::new(&message?)));
            }
        }
        ensure!(records.len() >= MESSAGES, "received {}", records.len());
        Ok(Some(()))
    };
    until("all records", LIMIT, poll).await.unwrap();
    records.into_inner()
}
