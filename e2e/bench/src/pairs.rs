//! The default load: pairs of one publisher and one subscriber.

use crate::clients::clean;
use crate::cpu::Cpu;
use crate::loads::on_kafka;
use crate::runner::Load;
use crate::servers::{Brokers, Run};
use crate::table::{Figures, rate};
use anyhow::{Result, bail, ensure};
use futures::future::{LocalBoxFuture, try_join_all};
use std::time::{Duration, Instant};
use tidemill_e2e::connection::PATIENCE;
use tidemill_load::client::Client;
use tidemill_load::latencies::Latencies;
use tidemill_load::pair::{Observation, Pace, Pair, Plan};
use tokio::task::JoinSet;

/// Earlier messages do not count for the latency, because the connections are still starting.
pub(crate) const EXCLUDED: Duration = Duration::from_millis(200);
/// The time for the commits that follow a run on shared brokers.
pub(crate) const PAUSE: Duration = Duration::from_millis(700);

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Pairs {
    pub(crate) count: u32,
    pub(crate) qos: u8,
    pub(crate) subscription_qos: u8,
    /// The total messages per second. `None` is a saturated load.
    pub(crate) rate: Option<u32>,
    pub(crate) persistent: bool,
    pub(crate) payload_bytes: usize,
    /// How many brokers a publisher is after its subscriber. With `None` they are independent, as with a load balancer.
    pub(crate) hops: Option<u64>,
    /// An unmeasured run before each run.
    pub(crate) warm_up: Option<Duration>,
}

pub(crate) const fn saturated(qos: u8) -> Pairs {
    Pairs {
        count: 50,
        qos,
        subscription_qos: qos,
        rate: None,
        persistent: false,
        payload_bytes: 64,
        hops: None,
        warm_up: None,
    }
}

/// At QoS 1.
pub(crate) const fn paced(per_second: u32) -> Pairs {
    Pairs { rate: Some(per_second), ..saturated(1) }
}

/// Every message has arrived once and in order.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) received: u64,
    /// Until the last message has arrived.
    pub(crate) per_second: f64,
    pub(crate) deliveries: Latencies,
    pub(crate) acks: Latencies,
    /// Per message, after all pairs have subscribed.
    pub(crate) cpu_micros: f64,
    /// The same for other processes, such as Kafka.
    pub(crate) other_cpu_micros: f64,
}

impl Pairs {
    pub(crate) const fn persistent(self) -> Self {
        Self { persistent: true, ..self }
    }

    pub(crate) const fn warm_up(self, millis: u64) -> Self {
        Self { warm_up: Some(Duration::from_millis(millis)), ..self }
    }

    /// The messages in flight of one saturated pair.
    pub(crate) fn window(self) -> u64 {
        if self.qos == 0 { 100 } else { 20 }
    }

    pub(crate) async fn measure(self, brokers: &Brokers, duration: Duration) -> Result<Outcome> {
        self.measure_with(brokers, &[], duration).await
    }

    /// Also measures the CPU time of the processes `others`.
    pub(crate) async fn measure_with(
        self,
        brokers: &Brokers,
        others: &[u32],
        duration: Duration,
    ) -> Result<Outcome> {
        let mut total = Outcome::default();
        for duration in self.warm_up.into_iter().chain([duration]) {
            let pairs =
                try_join_all((0..self.count).map(|number| self.connect(brokers, number, duration))).await?;
            let (cpu, other_cpu) = (Cpu::start(&brokers.pids)?, Cpu::start(others)?);
            let started = Instant::now();
            total = Outcome::default();
            for outcome in pairs.into_iter().map(run_pair).collect::<JoinSet<_>>().join_all().await {
                let Outcome { received, deliveries, acks, .. } = outcome?;
                total.received += received;
                total.deliveries.merge(&deliveries);
                total.acks.merge(&acks);
            }
            ensure!(total.received > 0, "no message was sent");
            total.per_second = rate(total.received, started);
            total.cpu_micros = cpu.micros_per(total.received)?;
            total.other_cpu_micros = other_cpu.micros_per(total.received)?;
        }
        if brokers.is_shared {
            tokio::time::sleep(PAUSE).await;
        }
        Ok(total)
    }

    async fn connect(self, brokers: &Brokers, number: u32, duration: Duration) -> Result<Pair> {
        let index = u64::from(number);
        let subscriber =
            Client { persistent: self.persistent, ..clean(brokers.at(index), subscriber_id(number)) };
        if brokers.is_shared {
            subscriber.clone().delete_session().await?;
        }
        let publisher_at = self.hops.map_or(index / brokers.servers.len() as u64, |hops| index + hops);
        let interval = self.rate.map(|rate| Duration::from_secs(self.count.into()) / rate);
        Pair::connect(Plan {
            publisher: clean(brokers.at(publisher_at), format!("bench-p{number}")),
            subscriber,
            topic: format!("bench/{number}"),
            qos: self.qos,
            subscription_qos: self.subscription_qos,
            pace: interval.map_or(Pace::Window(self.window()), Pace::Every),
            offset: interval.unwrap_or_default() * number / self.count,
            payload_bytes: self.payload_bytes,
            duration,
            wait: PATIENCE,
            stop: Default::default(),
        })
        .await
    }

    /// The CPU time includes the connections.
    async fn without_kafka(self, run: &Run) -> Result<Figures> {
        let brokers = run.brokers().await?;
        let cpu = Cpu::start(&brokers.pids)?;
        let Outcome { received, deliveries, acks, .. } = self.measure(brokers, run.duration).await?;
        let mut figures = vec![("broker CPU µs per message", cpu.micros_per(received)?)];
        figures.extend(match self.rate {
            None => vec![("messages per second", received as f64 / run.duration.as_secs_f64())],
            Some(_) => vec![
                ("latency p99, µs", deliveries.micros(99)),
                ("PUBACK p50, µs", acks.micros(50)),
                ("PUBACK p99, µs", acks.micros(99)),
            ],
        });
        Ok(figures)
    }
}

impl Load for Pairs {
    fn run<'a>(&'a self, run: &'a Run) -> LocalBoxFuture<'a, Result<Figures>> {
        match run.kafka() {
            Ok(_) => Box::pin(on_kafka::pairs(run, *self)),
            Err(_) => Box::pin(self.without_kafka(run)),
        }
    }
}

pub(crate) fn subscriber_id(number: u32) -> String {
    format!("bench-s{number}")
}

/// Any anomaly is an error.
async fn run_pair(pair: Pair) -> Result<Outcome> {
    let (mut outcome, mut anomaly) = (Outcome::default(), None);
    let excluded = EXCLUDED.as_micros() as u64;
    let observe = |observation| match observation {
        Observation::Acknowledged(timing) if timing.created >= excluded => outcome.acks.add(timing.latency),
        Observation::Received(timing) => {
            outcome.received += 1;
            if timing.created >= excluded {
                outcome.deliveries.add(timing.latency);
            }
        }
        Observation::Published
        | Observation::Acknowledged(_)
        | Observation::Ended { lost: 0, unacknowledged: 0 } => {}
        Observation::Skipped
        | Observation::OutOfOrder
        | Observation::Repeated
        | Observation::Disconnected(_)
        | Observation::Ended { .. } => {
            anomaly.get_or_insert(observation);
        }
    };
    pair.run(observe).await?;
    match anomaly {
        Some(anomaly) => bail!("a pair reported {anomaly:?}"),
        None => Ok(outcome),
    }
}
