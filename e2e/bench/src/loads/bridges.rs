//! Bridges to Kafka and their baselines. docs/performance.md#bridges describes the method.

pub(crate) mod inbound;
pub(crate) mod mqtt;

use super::interference::pairs_p99;
use crate::clients::{Publishers, server};
use crate::cpu::Cpu;
use crate::kafka::Topic;
use crate::kafka::consumer::Consumer;
use crate::kafka::producer::Producer;
use crate::runner::Load;
use crate::servers::{Run, single_threaded};
use crate::table::{Figures, rate};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tidemill_contract::admin::bridges::BridgeStatus;
use tidemill_e2e::broker::{Broker, get};
use tidemill_e2e::usage::own_cpu_micros;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::latencies::Latencies;
use tidemill_load::messages::{Messages, Stamp};
use tidemill_load::pair::Pace;
use tokio::time::sleep;

pub(crate) const BRIDGED: &str = "bench/bridged";
const UNROUTED: &str = "bench/ignored";
const PARTITIONS: u16 = 16;
const PUBLISHERS: u64 = 1_000;
const PAYLOAD_BYTES: usize = 256;
/// The number of consecutive messages of one publisher in a backlog.
const BURST: u64 = 100;
/// Above the size of any backlog.
const BUFFER_BYTES: u64 = 16 << 30;
/// Longer than the maximum reconnect delay of a bridge.
const TIMEOUT: Duration = Duration::from_secs(60);
const WARM_UP: Duration = Duration::from_secs(2);
const RATE: &str = "messages per second";
const CPU: &str = "CPU µs per message";
const P99: &str = "p99 at 1,000/s, ms";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guarantee {
    AtLeastOnce,
    ExactlyOnce,
}

/// The definition of a direct bridge.
pub(crate) fn outbound(topic: &Topic, filter: &str) -> Value {
    let route = json!({"filter": filter, "topic": topic.name});
    json!({"name": "bench", "kafka": {"bootstrapServers": topic.servers}, "out": [route]})
}

async fn start_broker(run: &Run, bridges: &[Value], publishers: u64) -> Result<(Broker, Publishers)> {
    // Clean sessions apply no back-pressure, so their mailboxes must hold an inbound backlog.
    let limits = json!({"mailboxMessages": 60_000, "mailboxBytes": 64 << 20});
    let broker = run.standalone(json!({"bridges": bridges, "limits": limits})).await?;
    let publishers = Publishers::connect(&[server(broker.mqtt())], publishers).await?;
    Ok((broker, publishers))
}

fn messages(topic: &str) -> Messages {
    Messages { payload_bytes: PAYLOAD_BYTES, wait: TIMEOUT, ..Messages::to(topic) }
}

fn bursts(topic: &str, count: u64) -> Messages {
    Messages { count, ..messages(topic) }.in_batches(BURST)
}

/// The messages of each sender for a total of 1,000 per second.
fn fixed_rate(senders: u64, duration: Duration) -> Messages {
    let interval = Duration::from_millis(senders);
    Messages { pace: Pace::Every(interval), offset: interval, duration, ..messages(BRIDGED) }
}

fn consume(topic: &Topic, order: Order) -> Result<Consumer> {
    Consumer::like_bridge(topic, Inbox::new(order, PAYLOAD_BYTES))
}

/// The latency p99 after a warm-up. `send` sends for the given time, and returns the total that `inbox` must reach.
async fn p99_millis(
    run: &Run,
    inbox: &Inbox,
    mut send: impl AsyncFnMut(Duration) -> Result<u64>,
) -> Result<f64> {
    let mut latencies = Latencies::default();
    for duration in [WARM_UP / 2, run.duration] {
        inbox.wait_for(send(duration).await?).await?;
        latencies = inbox.take_latencies();
    }
    Ok(latencies.millis(99))
}

async fn status(broker: &Broker) -> Result<BridgeStatus> {
    Ok(serde_json::from_str(&get(broker.admin(), "/v1/bridges/bench").await?.1)?)
}

/// Waits until the bridge has sent at least `count` messages, and returns their number.
async fn wait_until_sent(broker: &Broker, count: u64) -> Result<u64> {
    let (mut sent, mut changed) = (0, Instant::now());
    while sent < count {
        ensure!(changed.elapsed() < TIMEOUT, "only {sent} messages were sent:\n{}", broker.warnings());
        sleep(Duration::from_millis(20)).await;
        let sample = broker.metric("tidemill_bridge_sent_total{bridge=\"bench\"}").await? as u64;
        if sample > sent {
            (sent, changed) = (sample, Instant::now());
        }
    }
    Ok(sent)
}

/// The CPU time is relative to a publish without a route.
pub(crate) async fn direct(run: &Run) -> Result<Figures> {
    let topic = run.kafka()?.topic(PARTITIONS).await?;
    let (broker, mut publishers) = start_broker(run, &[outbound(&topic, BRIDGED)], PUBLISHERS).await?;
    let saturate = async |publishers: &mut Publishers, topic, duration| {
        let (cpu, started) = (Cpu::start(&[broker.process_id()?])?, Instant::now());
        let (sent, _) =
            publishers.send(&Messages { pace: Pace::Window(10), duration, ..messages(topic) }).await?;
        anyhow::Ok((rate(sent, started), cpu.micros_per(sent)?))
    };
    saturate(&mut publishers, BRIDGED, WARM_UP).await?;
    let (per_second, cpu_micros) = saturate(&mut publishers, BRIDGED, run.duration).await?;
    let (_, acks) = publishers.send(&fixed_rate(PUBLISHERS, run.duration)).await?;
    let bridged = publishers.published();
    let (_, unrouted_cpu_micros) = saturate(&mut publishers, UNROUTED, run.duration).await?;
    consume(&topic, Order::Strict)?.verify(bridged).await?;
    Ok(vec![(RATE, per_second), (CPU, cpu_micros - unrouted_cpu_micros), (P99, acks.millis(99))])
}

pub(crate) async fn direct_baseline(run: &Run) -> Result<Figures> {
    let topic = run.kafka()?.topic(PARTITIONS).await?;
    let mut producer = Producer::like_bridge(&topic, PUBLISHERS, None)?;
    let saturated =
        |duration| Messages { pace: Pace::Window(10 * PUBLISHERS), duration, ..messages(BRIDGED) };
    producer.send(&saturated(WARM_UP), Duration::ZERO)?;
    let (before, started) = (own_cpu_micros(), Instant::now());
    let (sent, _) = producer.send(&saturated(run.duration), Duration::ZERO)?;
    let (per_second, cpu_micros) = (rate(sent, started), (own_cpu_micros() - before) / sent as f64);
    let (_, acks) = producer.send(&fixed_rate(1, run.duration), Duration::ZERO)?;
    consume(&topic, Order::Strict)?.verify(producer.published()).await?;
    Ok(vec![(RATE, per_second), (CPU, cpu_micros), (P99, acks.millis(99))])
}

/// Also returns the cursor topic.
async fn start_buffered(
    run: &Run,
    topic: &Topic,
    guarantee: Guarantee,
) -> Result<(Topic, Broker, Publishers)> {
    let (mut bridge, cursors) = (outbound(topic, BRIDGED), run.kafka()?.topic(PARTITIONS).await?);
    bridge["buffer"] = json!({"bytes": BUFFER_BYTES});
    if guarantee == Guarantee::ExactlyOnce {
        bridge["exactlyOnce"] = json!({"cursorTopic": cursors.name});
    }
    let (broker, publishers) = start_broker(run, &[bridge], PUBLISHERS).await?;
    Ok((cursors, broker, publishers))
}

/// Fills the buffer while the topic is missing, and then creates the topic.
pub(crate) fn drain(guarantee: Guarantee, count: u64) -> impl Load {
    async move |run: &Run| {
        let topic = run.kafka()?.missing_topic(PARTITIONS);
        let (_cursors, broker, mut publishers) = start_buffered(run, &topic, guarantee).await?;
        let (count, _) = publishers.send(&bursts(BRIDGED, run.size(count / PUBLISHERS))).await?;
        topic.create().await?;
        // The first sample can be from the middle of a transaction.
        let first = wait_until_sent(&broker, 1).await?;
        let excluded = wait_until_sent(&broker, (first + 1).clamp(count / 10, count)).await?;
        let started = Instant::now();
        let per_second = rate(wait_until_sent(&broker, count).await? - excluded, started);
        consume(&topic, Order::Strict)?.verify(count).await?;
        Ok(vec![(RATE, per_second)])
    }
}

pub(crate) fn drain_baseline(guarantee: Guarantee, count: u64) -> impl Load {
    // As in `broker/bridges/service/src/sender`.
    let pace = Pace::Window(if guarantee == Guarantee::ExactlyOnce { 20_000 } else { 16_384 });
    async move |run: &Run| {
        let (topic, count) = (run.kafka()?.topic(PARTITIONS).await?, run.size(count));
        let mut producer = Producer::like_bridge(&topic, PUBLISHERS, Some(guarantee))?;
        producer.send(&Messages { pace, ..bursts(BRIDGED, count / 10) }, Duration::ZERO)?;
        let started = Instant::now();
        let (sent, _) =
            producer.send(&Messages { pace, ..bursts(BRIDGED, count - count / 10) }, Duration::ZERO)?;
        let per_second = rate(sent, started);
        consume(&topic, Order::Strict)?.verify(producer.published()).await?;
        Ok(vec![(RATE, per_second)])
    }
}

/// From the publish to a `read_committed` consumer.
pub(crate) async fn exactly_once(run: &Run) -> Result<Figures> {
    let topic = run.kafka()?.topic(PARTITIONS).await?;
    let consumer = consume(&topic, Order::Strict)?;
    let (_cursors, _broker, mut publishers) = start_buffered(run, &topic, Guarantee::ExactlyOnce).await?;
    let send = async |duration| {
        publishers.send(&fixed_rate(PUBLISHERS, duration)).await.map(|_| publishers.published())
    };
    Ok(vec![(P99, p99_millis(run, &consumer.inbox, send).await?)])
}

pub(crate) async fn exactly_once_baseline(run: &Run) -> Result<Figures> {
    let topic = run.kafka()?.topic(PARTITIONS).await?;
    let consumer = consume(&topic, Order::Strict)?;
    let mut producer = Producer::like_bridge(&topic, PUBLISHERS, Some(Guarantee::ExactlyOnce))?;
    let send = async |duration| {
        producer.send(&fixed_rate(1, duration), Duration::ZERO).map(|_| producer.published())
    };
    Ok(vec![(P99, p99_millis(run, &consumer.inbox, send).await?)])
}

/// The latency of unrelated pairs while Kafka is frozen and `count` messages wait for it. With 0, Kafka keeps running.
pub(crate) fn frozen(count: u64) -> impl Load {
    async move |run: &Run| {
        let nodes = run.kafka()?.own.as_ref().context("an existing Kafka cannot be frozen; omit --kafka")?;
        let topic = run.kafka()?.topic(PARTITIONS).await?;
        let (broker, mut publishers) = start_broker(run, &[outbound(&topic, BRIDGED)], PUBLISHERS).await?;
        publishers.send(&bursts(BRIDGED, 1)).await?;
        if count == 0 {
            return Ok(vec![("unrelated p99, µs", pairs_p99(run, &broker).await?)]);
        }
        nodes.freeze(1)?;
        let measure = async {
            // Waits until the backlog has stopped growing.
            let mut previous = 0;
            while previous == 0 || status(&broker).await?.backlog != previous {
                previous = status(&broker).await?.backlog;
                sleep(Duration::from_millis(500)).await;
            }
            pairs_p99(run, &broker).await
        };
        let backlog =
            Messages { wait: run.duration + TIMEOUT, ..bursts(BRIDGED, run.size(count / PUBLISHERS)) };
        let (sent, (p99, thawed)) = tokio::join!(publishers.send(&backlog), async {
            (tokio::time::timeout(backlog.wait, measure).await, nodes.thaw(1))
        });
        thawed.and(sent)?;
        consume(&topic, Order::AllowsDuplicates)?.verify(publishers.published()).await?;
        Ok(vec![("unrelated p99, µs", p99??)])
    }
}

/// 100 publishers with one message in flight send JSON through a plain route, or through `when`, `value` and Avro.
pub(crate) fn route(is_buffered: bool, has_steps: bool) -> impl Load {
    async move |run: &Run| {
        let topic = run.kafka()?.topic(1).await?;
        let mut bridge = outbound(&topic, "plant/+/data");
        if is_buffered {
            bridge["buffer"] = json!({});
        }
        if has_steps {
            let fields = [("device", "string"), ("celsius", "double"), ("humidity", "int"), ("time", "long")];
            let fields = fields.map(|(name, kind)| json!({"name": name, "type": kind}));
            let (route, schema) =
                (&mut bridge["out"][0], json!({"type": "record", "name": "R", "fields": fields}));
            route["when"] = json!("payload.t > 0");
            route["value"] = json!(
                "{'device': levels[1], 'celsius': double(payload.t), 'humidity': payload.rh, 'time': payload.ts}"
            );
            route["encode"] = json!({"format": "avro", "schema": schema.to_string()});
        }
        let broker = run.standalone(single_threaded(json!({"bridges": [bridge]}))).await?;
        let (mut publishers, mut cpu_micros) =
            (Publishers::connect(&[server(broker.mqtt())], 100).await?, 0.0);
        // The first round is the warm-up.
        for count in [50, 500].map(|count| run.size(count)) {
            let cpu = Cpu::start(&[broker.process_id()?])?;
            let readings =
                Messages { payload_bytes: 200, fill: write_reading, count, ..messages("plant/7/data") };
            let (sent, _) = publishers.send(&readings).await?;
            wait_until_sent(&broker, publishers.published()).await?;
            cpu_micros = cpu.micros_per(sent)?;
        }
        ensure!(topic.count_offsets()? == publishers.published(), "Kafka has another number of records");
        Ok(vec![(CPU, cpu_micros)])
    }
}

fn write_reading(_: Stamp, payload: &mut [u8]) {
    const START: &[u8] = br#"{"t": 21.5, "rh": 48, "ts": 1798761600000, "fw": "2.4.1", "ok": true, "pos": {"lat": 48.137, "lon": 11.575}, "note": ""#;
    let end = payload.len() - 2;
    payload[..START.len()].copy_from_slice(START);
    payload[end..].copy_from_slice(b"\"}");
}
