//! A bridge from Kafka to clean sessions, compared with a plain consumer and a QoS 1 delivery.

use super::broker::{BRIDGE, BridgeBroker};
use super::consumer::PlainConsumer;
use super::producer::PlainProducer;
use super::publishers::{BURST, Publishers};
use super::subscribers::Subscribers;
use super::topic::Topic;
use super::{
    Comparison, LATENCY_WARM_UP, Run, TIMEOUT, UNROUTED_TOPIC, client_id, fixed_rate, fixed_rate_messages,
    p99_millis,
};
use crate::table::Figure;
use anyhow::Result;
use serde_json::json;
use std::time::Duration;
use tidemill_e2e::usage::own_cpu_micros;
use tokio::task::block_in_place;

/// Each key has its own MQTT topic and subscriber.
const KEYS: u32 = 50;
const TEMPLATE: &str = "bench/${key}";

struct Outcome {
    cpu_micros: f64,
    p99_millis: f64,
}

impl Outcome {
    fn figures(&self) -> Vec<Figure> {
        vec![
            Figure::new("CPU µs per message", self.cpu_micros),
            Figure::new("latency p99 at 1,000/s, ms", self.p99_millis),
        ]
    }
}

pub(super) async fn compare(run: Run, servers: &str) -> Result<Comparison> {
    let messages = run.messages(4);
    let measure = async |is_bridge| {
        let topic = Topic::new(servers)?;
        topic.create().await?;
        let mut producer = PlainProducer::start(&topic, KEYS, None)?;
        block_in_place(|| producer.send_all(messages, BURST * KEYS as usize))?;
        let mut send = |phase| block_in_place(|| producer.run(fixed_rate(KEYS), phase)).map(drop);
        if is_bridge {
            return run_bridge(&topic, messages, run.duration, send).await;
        }
        let before = own_cpu_micros();
        let mut consumer = PlainConsumer::start(&topic)?;
        consumer.verify(messages)?;
        let cpu_micros = (own_cpu_micros() - before) / messages as f64;
        Ok(Outcome {
            cpu_micros,
            p99_millis: consumer.p99_millis(run.duration, async |phase| send(phase)).await?,
        })
    };
    let [bridge, plain] = run.both(measure).await?;
    let delivery = delivery_cpu_micros(messages).await?;
    let sum = plain.cpu_micros + delivery;
    let targets = vec![
        Figure::new("CPU µs of a QoS 1 delivery", delivery),
        Figure::new("CPU / (librdkafka + delivery)", bridge.cpu_micros / sum),
        Figure::new("CPU µs above librdkafka + delivery (target: at most 2)", bridge.cpu_micros - sum),
        Figure::new("p99 above librdkafka, ms (target: at most 3)", bridge.p99_millis - plain.p99_millis),
    ];
    Ok(Comparison { bridge: bridge.figures(), baseline: plain.figures(), targets })
}

/// `topic` already contains `messages`.
async fn run_bridge(
    topic: &Topic,
    messages: usize,
    duration: Duration,
    mut send: impl FnMut(Duration) -> Result<()>,
) -> Result<Outcome> {
    let (broker, mut subscribers) = start_broker().await?;
    let before = broker.process.cpu_micros()?;
    broker.set_bridge(&json!({
        "name": BRIDGE,
        "kafka": { "bootstrapServers": topic.servers },
        "in": [{ "from": topic.name, "topic": TEMPLATE, "qos": 1, "start": "earliest" }],
    }))?;
    subscribers.receive(messages, drop).await?;
    let cpu_micros = (broker.process.cpu_micros()? - before) / messages as f64;
    let mut latencies = Vec::new();
    for phase in [LATENCY_WARM_UP, duration] {
        send(phase)?;
        latencies = subscribers.receive(fixed_rate_messages(phase), drop).await?;
    }
    Ok(Outcome { cpu_micros, p99_millis: p99_millis(latencies) })
}

/// The CPU time of a publish with a subscriber, minus that of an unrouted publish.
async fn delivery_cpu_micros(messages: usize) -> Result<f64> {
    let (broker, mut subscribers) = start_broker().await?;
    let mut publishers = Publishers::connect(broker.process.mqtt(), KEYS).await?;
    let before = broker.process.cpu_micros()?;
    tokio::try_join!(publishers.send_all(TEMPLATE, messages, TIMEOUT), subscribers.receive(messages, drop))?;
    let between = broker.process.cpu_micros()?;
    publishers.send_all(UNROUTED_TOPIC, messages, TIMEOUT).await?;
    let unrouted = broker.process.cpu_micros()? - between;
    Ok((between - before - unrouted) / messages as f64)
}

async fn start_broker() -> Result<(BridgeBroker, Subscribers)> {
    let broker = BridgeBroker::start(&[]).await?;
    let topics: Vec<_> = (0..KEYS).map(|key| TEMPLATE.replace("${key}", &client_id(key))).collect();
    let subscribers = Subscribers::connect(broker.process.mqtt(), &topics, 1).await?;
    Ok((broker, subscribers))
}
