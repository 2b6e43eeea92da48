//! A bridge from Kafka to clean sessions. Its baseline is a plain consumer and a QoS 1 delivery.

use super::{
    BURST, CPU, P99, PARTITIONS, PAYLOAD_BYTES, UNROUTED, bursts, consume, fixed_rate, p99_millis,
    start_broker,
};
use crate::clients::{clean, listen, publisher_id, server, subscriber};
use crate::cpu::Cpu;
use crate::kafka::Topic;
use crate::kafka::producer::Producer;
use crate::servers::{Run, edit_config};
use crate::table::Figures;
use anyhow::Result;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::usage::own_cpu_micros;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::messages::Messages;
use tidemill_load::pair::Pace;
use tokio::task::JoinSet;

/// Each key has its own MQTT topic and subscriber.
const KEYS: u64 = 50;
const RECORDS: u64 = 250_000;

pub(crate) async fn bridge(run: &Run) -> Result<Figures> {
    let (topic, mut producer) = fill(run).await?;
    let (broker, _) = start_broker(run, &[], 0).await?;
    let ((inbox, _subscribers), cpu) = (subscribe(&broker).await?, Cpu::start(&[broker.process_id()?])?);
    let route = json!({"from": topic.name, "topic": "bench/${key}", "qos": 1, "start": "earliest"});
    let bridge = json!({"name": "bench", "kafka": {"bootstrapServers": topic.servers}, "in": [route]});
    edit_config(&broker, |config| config["bridges"] = json!([bridge]))?;
    let cpu_micros = cpu.micros_per(inbox.wait_for(producer.published()).await?)?;
    Ok(vec![(CPU, cpu_micros), (P99, latency(run, &inbox, &mut producer).await?)])
}

pub(crate) async fn baseline(run: &Run) -> Result<Figures> {
    let (topic, mut producer) = fill(run).await?;
    let (before, consumer) = (own_cpu_micros(), consume(&topic, Order::Strict)?);
    let count = consumer.inbox.wait_for(producer.published()).await?;
    let consumer_micros = (own_cpu_micros() - before) / count as f64;
    let p99 = latency(run, &consumer.inbox, &mut producer).await?;

    // A delivery costs as much as a publish with a subscriber, minus an unrouted publish.
    let (broker, mut publishers) = start_broker(run, &[], KEYS).await?;
    let ((inbox, _subscribers), cpu) = (subscribe(&broker).await?, Cpu::start(&[broker.process_id()?])?);
    let (sent, _) = publishers.send(&bursts("bench/bench-qp{}", count / KEYS)).await?;
    let delivered_micros = cpu.micros_per(inbox.wait_for(sent).await?)?;
    publishers.send(&bursts(UNROUTED, count / KEYS)).await?;
    let unrouted_micros = cpu.micros_per(sent)? - delivered_micros;
    Ok(vec![(CPU, consumer_micros + delivered_micros - unrouted_micros), (P99, p99)])
}

async fn fill(run: &Run) -> Result<(Topic, Producer)> {
    let topic = run.kafka()?.topic(PARTITIONS).await?;
    let mut producer = Producer::like_bridge(&topic, KEYS, None)?;
    producer.send(
        &Messages { pace: Pace::Window(BURST * KEYS), ..bursts("", run.size(RECORDS)) },
        Duration::ZERO,
    )?;
    Ok((topic, producer))
}

async fn latency(run: &Run, inbox: &Inbox, producer: &mut Producer) -> Result<f64> {
    let send = async |duration| {
        producer.send(&fixed_rate(1, duration), Duration::ZERO).map(|_| producer.published())
    };
    p99_millis(run, inbox, send).await
}

async fn subscribe(broker: &Broker) -> Result<(Arc<Inbox>, JoinSet<()>)> {
    let (inbox, mut peers) = (Inbox::new(Order::Strict, PAYLOAD_BYTES), Vec::new());
    for key in 0..KEYS {
        let client = clean(&server(broker.mqtt()), format!("bench-s{key}"));
        peers.push(subscriber(&client, &format!("bench/{}", publisher_id(key)), 1, (&inbox, key)).await?);
    }
    let subscribers = listen(peers, &inbox);
    Ok((inbox, subscribers))
}
