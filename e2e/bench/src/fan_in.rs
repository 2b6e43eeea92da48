//! Many publishers, one persistent session that is online.

use crate::backlog::{Plan, Reader, topic_name};
use anyhow::Result;
use std::time::{Duration, Instant};
use tidemill_e2e::connection::Connection;
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::subject::Subject;

/// So many that each publisher is idle most of the time.
const PUBLISHERS: u32 = 50;

pub(crate) struct FanIn {
    /// Messages delivered per second, up to the last one.
    pub(crate) per_second: f64,
    /// CPU µs of the broker per message.
    pub(crate) cpu_micros: f64,
    /// From publisher to subscriber.
    pub(crate) latencies: Latencies,
}

/// Publishes `per_second` messages per second for `duration` to one topic, at QoS 1.
///
/// # Errors
///
/// When a message is missing, repeated or out of order.
pub(crate) async fn run(subject: &Subject, per_second: u32, duration: Duration) -> Result<FanIn> {
    let interval = Duration::from_secs(PUBLISHERS.into()) / per_second;
    let each = u64::try_from(duration.as_micros() / interval.as_micros())?.max(1);
    let plan = Plan {
        endpoint: subject.endpoint().clone(),
        publishers: PUBLISHERS,
        topics: 1,
        messages: each * u64::from(PUBLISHERS),
        payload_bytes: 64,
        interval: Some(interval),
        epoch: Instant::now(),
    };
    let mut connection = Connection::open(&plan.endpoint, "bench-in", false).await?;
    connection.subscribe(&[&topic_name(0)], 1).await?;
    let mut reader = Reader::new(connection, &plan);
    let (before, started) = (subject.cpu_micros()?, Instant::now());
    let (filled, read) = tokio::join!(super::backlog::fill(&plan), reader.read_until(plan.messages));
    filled?;
    read?;
    let took = started.elapsed();
    let messages = plan.messages as f64;
    Ok(FanIn {
        per_second: messages / took.as_secs_f64(),
        cpu_micros: (subject.cpu_micros()? - before) / messages,
        latencies: Latencies::new(reader.latencies_micros),
    })
}
