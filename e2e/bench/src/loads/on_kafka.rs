//! Persistent sessions on Kafka, and the Kafka clients without a broker.

use super::rate_search;
use crate::cpu::Cpu;
use crate::kafka::consumer::Consumer;
use crate::kafka::producer::Producer;
use crate::kafka::{Kafka, Topic};
use crate::pairs::{EXCLUDED, Outcome, PAUSE, Pairs, paced};
use crate::runner::Load;
use crate::servers::{Brokers, Run};
use crate::table::Figures;
use anyhow::{Result, ensure};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_e2e::connection::Connection;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::unique;
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::usage::own_cpu_micros;
use tidemill_e2e::wire::{Arrival, kind, put_ack};
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::latencies::Latencies;
use tidemill_load::messages::Messages;
use tidemill_load::pair::Pace;

/// As many as a cluster has by default.
const PARTITIONS: u16 = 32;
/// About what the broker stores for a payload of 64 bytes.
const RECORD_BYTES: usize = 128;
const WARM_UP: Duration = Duration::from_secs(2);
/// Of each single operation.
const SAMPLES: usize = 11;
const ACK_P99: &str = "acknowledgment p99, ms";

pub(crate) async fn pairs(run: &Run, pairs: Pairs) -> Result<Figures> {
    let outcome = pairs.measure_with(run.brokers().await?, &run.kafka()?.pids(), run.duration).await?;
    Ok(figures(&outcome, run.duration))
}

fn figures(outcome: &Outcome, duration: Duration) -> Figures {
    let mut figures = vec![
        ("messages per second", outcome.received as f64 / duration.as_secs_f64()),
        ("latency p50, ms", outcome.deliveries.millis(50)),
        ("latency p99, ms", outcome.deliveries.millis(99)),
        (ACK_P99, outcome.acks.millis(99)),
        ("CPU µs per message", outcome.cpu_micros),
    ];
    figures
        .extend(Some(("Kafka CPU µs per message", outcome.other_cpu_micros)).filter(|(_, cpu)| *cpu > 0.0));
    figures
}

/// Lets the JVM compile the code for the requests of both Tidemill and the baseline.
pub(crate) async fn warm_up(kafka: &Kafka, brokers: &Brokers, pairs: Pairs) -> Result<()> {
    const DURATION: Duration = Duration::from_secs(3);
    exchange_records(kafka, pairs, DURATION).await?;
    pairs.measure(brokers, DURATION).await.map(drop)
}

/// The load of `pairs` on one librdkafka producer and one consumer.
pub(crate) fn pipeline(pairs: Pairs) -> impl Load {
    async move |run: &Run| {
        Ok(figures(&exchange_records(run.kafka()?, pairs, run.duration).await?, run.duration))
    }
}

async fn exchange_records(kafka: &Kafka, pairs: Pairs, duration: Duration) -> Result<Outcome> {
    let topic = kafka.topic(PARTITIONS).await?;
    let mut producer = Producer::plain(&topic, PARTITIONS.into(), false)?;
    let (client, reports) = (Arc::new(topic.plain_consumer(&[])?), producer.reports.clone());
    let inbox = Inbox::new(Order::Strict, RECORD_BYTES);
    let consumer = Consumer::start(client, inbox, move |stamp| reports.acknowledge(stamp.created as usize));
    producer.send(&records(pairs, WARM_UP), EXCLUDED)?;
    let (kafka_cpu, before) = (Cpu::start(&kafka.pids())?, own_cpu_micros());
    let (received, deliveries) = producer.send(&records(pairs, duration), EXCLUDED)?;
    let cpu_micros = (own_cpu_micros() - before) / received as f64;
    let other_cpu_micros = kafka_cpu.micros_per(received)?;
    consumer.verify(producer.published()).await?;
    Ok(Outcome { received, deliveries, cpu_micros, other_cpu_micros, ..Outcome::default() })
}

fn records(pairs: Pairs, duration: Duration) -> Messages {
    let saturated = Pace::Window(u64::from(pairs.count) * pairs.window());
    let pace = pairs.rate.map_or(saturated, |rate| Pace::Every(Duration::from_secs(1) / rate));
    Messages { pace, duration, payload_bytes: RECORD_BYTES, ..Messages::to("") }
}

/// A producer without a consumer.
pub(crate) fn producer(start: fn(&Topic) -> Result<Producer>, per_second: u32) -> impl Load {
    async move |run: &Run| {
        let topic = run.kafka()?.topic(PARTITIONS).await?;
        let mut producer = start(&topic)?;
        producer.send(&records(paced(per_second), WARM_UP), EXCLUDED)?;
        let (_, acks) = producer.send(&records(paced(per_second), run.duration), EXCLUDED)?;
        ensure!(topic.count_offsets()? == producer.published(), "Kafka has another number of records");
        Ok(vec![(ACK_P99, acks.millis(99))])
    }
}

/// Pairs with clean sessions, whose messages a direct bridge also writes to Kafka.
pub(crate) fn bridged(pairs: Pairs) -> impl Load {
    async move |run: &Run| {
        let topic = run.kafka()?.topic(PARTITIONS).await?;
        let broker =
            run.standalone(json!({"bridges": [super::bridges::outbound(&topic, "bench/#")]})).await?;
        Ok(vec![(ACK_P99, pairs.measure(&Brokers::of([&broker])?, run.duration).await?.acks.millis(99))])
    }
}

/// The pairs, and then no traffic.
pub(crate) fn then_idle(load: Pairs) -> impl Load {
    async move |run: &Run| {
        let mut figures = pairs(run, load).await?;
        tokio::time::sleep(2 * PAUSE).await;
        figures.push((
            "% of a core after traffic",
            Cpu::percent(&run.brokers().await?.pids, run.duration).await?,
        ));
        Ok(figures)
    }
}

/// The pairs at QoS 1, and then at QoS 2.
pub(crate) fn each_qos(pairs: Pairs) -> impl Load {
    async move |run: &Run| {
        let mut figures = Vec::new();
        for (name, qos) in [("QoS 1 p50, ms", 1), ("QoS 2 p50, ms", 2)] {
            let outcome = Pairs { qos, ..pairs }.measure(run.brokers().await?, run.duration).await?;
            figures.push((name, outcome.deliveries.millis(50)));
        }
        Ok(figures)
    }
}

pub(crate) async fn highest_rate(run: &Run) -> Result<Figures> {
    let search = rate_search::highest(async |rate: u32| {
        let outcome = paced(rate).persistent().measure(run.brokers().await?, run.duration).await?;
        let (achieved, p99) =
            (outcome.received as f64 / run.duration.as_secs_f64(), outcome.deliveries.millis(99));
        eprintln!("rate {rate}/s: {achieved:.0}/s delivered, p99 {p99:.1} ms");
        Ok(p99 < 100.0 && achieved >= 0.98 * f64::from(rate))
    });
    Ok(vec![("highest rate with p99 under 100 ms, messages/s", search.await?.unwrap_or(0).into())])
}

/// The operations of persistent sessions, one at a time.
pub(crate) async fn operations(run: &Run) -> Result<Figures> {
    let server = run.brokers().await?.at(0);
    let (endpoint, ids) =
        (Endpoint::new(&server.host, server.port), [(); SAMPLES].map(|()| unique("subscriber")));
    let (mut publisher, _) = RawClient::connect(&endpoint, 4, &unique("publisher"), false).await?;
    let mut subscribers = Vec::new();
    let connect = async |index: usize| {
        Connection::open(&endpoint, &ids[index], false).await.map(|subscriber| subscribers.push(subscriber))
    };
    let mut figures = vec![("CONNECT p50, ms", median_millis(connect).await?)];
    let subscribe = async |index: usize| subscribers[index].subscribe(&[&ids[index]], 2).await;
    figures.push(("SUBSCRIBE p50, ms", median_millis(subscribe).await?));
    for (name, qos) in [("QoS 1 p50, ms", 1), ("QoS 2 p50, ms", 2)] {
        let exchange = async |index: usize| {
            let publishing = publisher.publish(&ids[index], &[], qos, false);
            tokio::try_join!(publishing, complete_delivery(&mut subscribers[index])).map(drop)
        };
        figures.push((name, median_millis(exchange).await?));
    }
    Ok(figures)
}

async fn median_millis(mut operation: impl AsyncFnMut(usize) -> Result<()>) -> Result<f64> {
    let mut latencies = Latencies::default();
    for index in 0..SAMPLES {
        let started = Instant::now();
        operation(index).await?;
        latencies.add_since(started);
    }
    Ok(latencies.millis(50))
}

async fn complete_delivery(client: &mut Connection) -> Result<()> {
    let Arrival { qos, packet_id, .. } = Arrival::parse(client.next_packet().await?, false)?;
    if qos == 2 {
        put_ack(&mut client.output, kind::PUBREC << 4, packet_id);
        ensure!(client.exchange().await?.kind() == kind::PUBREL, "PUBREL is missing");
    }
    put_ack(&mut client.output, if qos == 2 { kind::PUBCOMP } else { kind::PUBACK } << 4, packet_id);
    client.flush().await
}
