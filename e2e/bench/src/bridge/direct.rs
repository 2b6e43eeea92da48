//! A direct bridge from MQTT to Kafka, compared with a plain librdkafka producer that writes the same records.

use super::broker::BridgeBroker;
use super::producer::PlainProducer;
use super::publishers::Publishers;
use super::topic::Topic;
use super::{BRIDGED_TOPIC, Comparison, PUBLISHERS, Phase, Run, UNROUTED_TOPIC, fixed_rate, p99_millis};
use crate::pair::Pace;
use crate::table::Figure;
use anyhow::{Result, ensure};
use std::time::Duration;
use tokio::task::block_in_place;

/// Per publisher. The total is below the backlog limit of a Kafka topic.
const SATURATED: Pace = Pace::Window(10);
const WARM_UP: Duration = Duration::from_secs(2);

/// The results of the bridge or of the plain producer in one run.
struct Outcome {
    acknowledged: usize,
    per_second: f64,
    cpu_micros: f64,
    added_cpu_micros: f64,
    p99_millis: f64,
}

impl Outcome {
    fn new(warm_up: &Phase, saturated: &Phase, fixed_rate: Phase, unrouted_cpu_micros: f64) -> Self {
        Self {
            acknowledged: warm_up.ack_micros.len() + saturated.ack_micros.len() + fixed_rate.ack_micros.len(),
            per_second: saturated.ack_micros.len() as f64 / saturated.elapsed.as_secs_f64(),
            cpu_micros: saturated.cpu_micros_per_message(),
            added_cpu_micros: saturated.cpu_micros_per_message() - unrouted_cpu_micros,
            p99_millis: p99_millis(fixed_rate.ack_micros),
        }
    }

    fn figures(&self) -> Vec<Figure> {
        vec![
            Figure::new("messages per second", self.per_second),
            Figure::new("CPU µs per message", self.cpu_micros),
            Figure::new("CPU µs beyond an unrouted publish", self.added_cpu_micros),
            Figure::new("acknowledgment p99 at 1,000/s, ms", self.p99_millis),
        ]
    }

    fn compared_with(&self, plain: &Self) -> Vec<Figure> {
        vec![
            Figure::new(
                "added CPU / librdkafka (target: at most 1.5)",
                self.added_cpu_micros / plain.cpu_micros,
            ),
            Figure::new("rate / librdkafka (target: at least 0.8)", self.per_second / plain.per_second),
            Figure::new("p99 above librdkafka, ms (target: at most 3)", self.p99_millis - plain.p99_millis),
        ]
    }
}

pub(super) async fn compare(run: Run, servers: &str) -> Result<Comparison> {
    let [bridge, plain] = run
        .both(async |is_bridge| {
            let topic = Topic::new(servers)?;
            topic.create().await?;
            let outcome = if is_bridge {
                run_bridge(&topic, run.duration).await?
            } else {
                block_in_place(|| run_producer(&topic, run.duration))?
            };
            let (stored, acknowledged) = (topic.count_offsets()?, outcome.acknowledged);
            ensure!(stored == acknowledged, "Kafka has {stored} records for {acknowledged} acknowledgments");
            Ok(outcome)
        })
        .await?;
    Ok(Comparison {
        bridge: bridge.figures(),
        baseline: plain.figures(),
        targets: bridge.compared_with(&plain),
    })
}

async fn run_bridge(topic: &Topic, duration: Duration) -> Result<Outcome> {
    let broker = BridgeBroker::start(&[topic.outbound_bridge()]).await?;
    let mut publishers = Publishers::connect(broker.process.mqtt(), PUBLISHERS).await?;
    let warm_up = publishers.run(&broker, BRIDGED_TOPIC, SATURATED, WARM_UP).await?;
    let saturated = publishers.run(&broker, BRIDGED_TOPIC, SATURATED, duration).await?;
    let paced = publishers.run(&broker, BRIDGED_TOPIC, fixed_rate(PUBLISHERS), duration).await?;
    let unrouted = publishers.run(&broker, UNROUTED_TOPIC, SATURATED, duration).await?;
    Ok(Outcome::new(&warm_up, &saturated, paced, unrouted.cpu_micros_per_message()))
}

fn run_producer(topic: &Topic, duration: Duration) -> Result<Outcome> {
    let mut producer = PlainProducer::start(topic, PUBLISHERS, None)?;
    let warm_up = producer.run(SATURATED, WARM_UP)?;
    let saturated = producer.run(SATURATED, duration)?;
    Ok(Outcome::new(&warm_up, &saturated, producer.run(fixed_rate(PUBLISHERS), duration)?, 0.0))
}
