//! Runs one pair of the load generator. Any anomaly is an error, and all latencies are kept.

pub(crate) use tidemill_load::pair::Pace;

use anyhow::{Result, bail};
use std::time::Duration;
use tidemill_e2e::connection::PATIENCE;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_load::client::{Client, Server};
use tidemill_load::pair::{self, Observation, Pair, Timing};
use tokio::time::{Interval, MissedTickBehavior};

/// Earlier messages do not count for the latency, because the connections are still starting.
pub(crate) const WARM_UP_MICROS: u64 = 200_000;
/// Longer than any run. rumqttd rejects a keep alive of 0.
const KEEP_ALIVE_SECS: u16 = 3_600;

#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) endpoint: Endpoint,
    /// Of the publishes and the subscription.
    pub(crate) qos: u8,
    pub(crate) persistent: bool,
    pub(crate) pace: Pace,
    /// Payload bytes, at least 16.
    pub(crate) payload_bytes: usize,
    /// How long messages are published.
    pub(crate) duration: Duration,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Tally {
    /// Number of messages received. Every message that was sent arrived once and in order.
    pub(crate) received: u64,
    /// From before the publisher's write until the subscriber has read the message, in µs, in order of arrival, without
    /// the messages of the first 200 ms.
    pub(crate) latencies_micros: Vec<u32>,
    /// From before the publisher's write until it has read PUBACK or PUBCOMP, with the same unit, order and start.
    pub(crate) ack_micros: Vec<u32>,
}

/// Runs pair `number`: connects, subscribes, publishes for the planned time and waits for what is in flight. The
/// subscriber is at the endpoint of the plan.
///
/// # Errors
///
/// When a message is missing, repeated or out of order, or the broker does not answer for 20 s.
pub(crate) async fn run(plan: Plan, publisher_at: Endpoint, number: u32) -> Result<Tally> {
    run_connected(connect(plan, publisher_at, number).await?, number).await
}

/// The first half of [`run`]: connects and subscribes.
pub(crate) async fn connect(plan: Plan, publisher_at: Endpoint, number: u32) -> Result<Pair> {
    let client = |Endpoint { host, port }, id, persistent| Client {
        server: Server { host, port, keep_alive_secs: KEEP_ALIVE_SECS, ..Server::default() },
        id,
        persistent,
    };
    let plan = pair::Plan {
        publisher: client(publisher_at, format!("bench-p{number}"), false),
        subscriber: client(plan.endpoint, subscriber_id(number), plan.persistent),
        topic: format!("bench/{number}"),
        qos: plan.qos,
        pace: plan.pace,
        offset: if let Pace::Every(interval) = plan.pace { offset(interval, number) } else { Duration::ZERO },
        payload_bytes: plan.payload_bytes,
        duration: plan.duration,
        wait: PATIENCE,
        stop: Default::default(),
    };
    Pair::connect(plan).await
}

/// The second half of [`run`].
pub(crate) async fn run_connected(pair: Pair, number: u32) -> Result<Tally> {
    let (mut tally, mut anomaly) = (Tally::default(), None);
    let latency = |timing: Timing| {
        (timing.created >= WARM_UP_MICROS).then(|| u32::try_from(timing.latency).unwrap_or(u32::MAX))
    };
    let observe = |observation| match observation {
        Observation::Published | Observation::Ended { lost: 0, unacknowledged: 0 } => {}
        Observation::Acknowledged(timing) => tally.ack_micros.extend(latency(timing)),
        Observation::Received(timing) => {
            tally.received += 1;
            tally.latencies_micros.extend(latency(timing));
        }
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
        Some(anomaly) => bail!("pair {number}: {anomaly:?}"),
        None => Ok(tally),
    }
}

pub(crate) fn subscriber_id(number: u32) -> String {
    format!("bench-s{number}")
}

/// Spreads the ticks of many pairs, so that they do not coincide.
pub(crate) fn spread(interval: Duration, number: u32) -> Interval {
    let offset = offset(interval, number);
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + offset, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    ticks
}

fn offset(interval: Duration, number: u32) -> Duration {
    interval * (number % 50) / 50
}
