//! A session returns to a long backlog while other clients exchange messages.

use crate::backlog::{CONCURRENT, Plan, Reader, fill, leave_sessions, session_id};
use crate::pair;
use crate::pairs;
use anyhow::Result;
use std::time::{Duration, Instant};
use tidemill_e2e::connection::Connection;
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::subject::Subject;

/// Live messages per second during the drain.
const LIVE_PER_SECOND: u32 = 1_000;
const PUBLISHERS: u32 = 10;

pub(crate) struct Drain {
    /// Messages per second from CONNECT until the last one was there.
    pub(crate) per_second: f64,
    /// CPU µs of the broker per message of the backlog, including the live messages of that time.
    pub(crate) cpu_micros: f64,
    /// Latency of live messages before the drain.
    pub(crate) before: Latencies,
    /// Latency of live messages during the drain, from its start.
    pub(crate) meanwhile: Latencies,
}

/// Makes one session miss `messages` messages, then reconnects it.
///
/// # Errors
///
/// When a message is missing, repeated or out of order.
pub(crate) async fn run(subject: &Subject, messages: u64, duration: Duration) -> Result<Drain> {
    let plan = Plan {
        endpoint: subject.endpoint().clone(),
        publishers: PUBLISHERS,
        topics: 1,
        messages,
        payload_bytes: 64,
        interval: None,
        epoch: Instant::now(),
    };
    let live = pair::Plan {
        endpoint: subject.endpoint().clone(),
        qos: 1,
        persistent: false,
        pace: pairs::pace(LIVE_PER_SECOND),
        payload_bytes: 64,
        duration,
    };
    leave_sessions(&plan.endpoint, 1, CONCURRENT).await?;
    fill(&plan).await?;
    let before = pairs::run(subject, live.clone()).await?.latencies;

    let (cpu_before, started) = (subject.cpu_micros()?, Instant::now());
    let drain = async {
        let connection = Connection::open(&plan.endpoint, &session_id(0), false).await?;
        let mut reader = Reader::new(connection, &plan);
        reader.read_until(plan.messages).await?;
        anyhow::Ok((started.elapsed(), subject.cpu_micros()? - cpu_before))
    };
    let (drained, meanwhile) = tokio::join!(drain, pairs::run(subject, live));
    let (took, cpu) = drained?;
    Ok(Drain {
        per_second: messages as f64 / took.as_secs_f64(),
        cpu_micros: cpu / messages as f64,
        before,
        meanwhile: meanwhile?.latencies,
    })
}
