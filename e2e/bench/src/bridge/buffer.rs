//! A buffered bridge to Kafka, compared with a plain producer without transactions.

use super::broker::{BACKLOG_BYTES_MAX, BridgeBroker};
use super::consumer::PlainConsumer;
use super::messages::DrainRate;
use super::producer::PlainProducer;
use super::publishers::Publishers;
use super::topic::Topic;
use super::{BRIDGED_TOPIC, Comparison, PUBLISHERS, Run, TIMEOUT, fixed_rate};
use anyhow::{Result, ensure};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// As in `broker/bridges/service/src/sender/at_least_once.rs`.
const WINDOW_MESSAGES: usize = 16_384;
/// As in `broker/bridges/service/src/sender/exactly_once.rs`.
const TRANSACTION_MESSAGES: usize = 20_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Guarantee {
    AtLeastOnce,
    ExactlyOnce,
}

pub(super) async fn compare_drain(run: Run, servers: &str, guarantee: Guarantee) -> Result<Comparison> {
    let (window, target) = match guarantee {
        Guarantee::AtLeastOnce => (WINDOW_MESSAGES, "rate / librdkafka (target: at least 0.6)"),
        Guarantee::ExactlyOnce => (TRANSACTION_MESSAGES, "rate / librdkafka (target: at least 0.4)"),
    };
    let messages = run.messages(1);
    let measure = async |is_bridge| {
        let topic = Topic::new(servers)?;
        let rate = if is_bridge {
            drain(&topic, guarantee, messages).await?
        } else {
            topic.create().await?;
            block_in_place(|| {
                PlainProducer::start(&topic, PUBLISHERS, Some(guarantee))?.send_all(messages, window)
            })?
        };
        PlainConsumer::start(&topic)?.verify(messages)?;
        Ok(rate)
    };
    Ok(Comparison::with_ratio("messages per second", run.both(measure).await?, target))
}

pub(super) async fn compare_latency(run: Run, servers: &str) -> Result<Comparison> {
    let pace = fixed_rate(PUBLISHERS);
    let measure = async |is_bridge| {
        let topic = Topic::new(servers)?;
        topic.create().await?;
        let consumer = PlainConsumer::start(&topic)?;
        if is_bridge {
            let (_cursors, broker) = start_broker(&topic, Guarantee::ExactlyOnce).await?;
            let mut publishers = Publishers::connect(broker.process.mqtt(), PUBLISHERS).await?;
            let send = async |phase| publishers.run(&broker, BRIDGED_TOPIC, pace, phase).await;
            consumer.p99_millis(run.duration, send).await
        } else {
            let mut producer = PlainProducer::start(&topic, PUBLISHERS, Some(Guarantee::ExactlyOnce))?;
            consumer
                .p99_millis(run.duration, async |phase| block_in_place(|| producer.run(pace, phase)))
                .await
        }
    };
    let name = "publish to consumer p99 at 1,000/s, ms (target: under 250)";
    Ok(Comparison::with_ratio(name, run.both(measure).await?, "p99 / librdkafka"))
}

/// Fills the buffer while `topic` is missing, creates the topic, and returns the messages per second.
async fn drain(topic: &Topic, guarantee: Guarantee, messages: usize) -> Result<f64> {
    let (_cursors, broker) = start_broker(topic, guarantee).await?;
    let mut publishers = Publishers::connect(broker.process.mqtt(), PUBLISHERS).await?;
    publishers.send_all(BRIDGED_TOPIC, messages, TIMEOUT).await?;
    topic.create().await?;
    let (mut rate, mut sent, mut changed) = (DrainRate::new(messages), 0, Instant::now());
    while sent < messages {
        ensure!(
            changed.elapsed() < TIMEOUT,
            "only {sent} messages were sent:\n{}",
            broker.process.warnings()
        );
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let sample = broker.sent().await?;
        if sample > sent {
            // The first sample can be from the middle of a transaction.
            if sent > 0 {
                rate.observe(sample);
            }
            (sent, changed) = (sample, Instant::now());
        }
    }
    rate.per_second()
}

/// Also returns the cursor topic.
async fn start_broker(topic: &Topic, guarantee: Guarantee) -> Result<(Option<Topic>, BridgeBroker)> {
    let (mut bridge, mut cursors) = (topic.outbound_bridge(), None);
    bridge["buffer"] = json!({ "bytes": BACKLOG_BYTES_MAX });
    if guarantee == Guarantee::ExactlyOnce {
        let cursors = cursors.insert(Topic::new(&topic.servers)?);
        cursors.create().await?;
        bridge["exactlyOnce"] = json!({ "cursorTopic": cursors.name });
    }
    Ok((cursors, BridgeBroker::start(&[bridge]).await?))
}
