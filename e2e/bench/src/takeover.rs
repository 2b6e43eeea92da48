//! A new owner opens a partition group in Kafka that has many absent sessions, and many messages for them.

use crate::backlog::{Plan, fill, leave_sessions, session_id, topic_name};
use crate::boot::{REST, first_connection};
use anyhow::{Context, Result, ensure};
use std::time::Instant;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::subject::Subject;
use tidemill_e2e::wire::{Arrival, put_ack};

const PUBLISHERS: u32 = 10;
/// Sessions that are set up at the same time, and so share transactions.
const CONCURRENT: usize = 1_000;

pub(crate) struct Takeover {
    /// From the moment at which the new owner has the group, and admits a clean session, to the CONNACK of a stored one.
    pub(crate) resumed_millis: f64,
    /// From then until that session has all its messages, which are spread over the whole log.
    pub(crate) drained_millis: f64,
    pub(crate) state_records: f64,
}

/// Stores `messages` messages for `sessions` sessions, kills the broker and starts another one.
///
/// # Errors
///
/// When a message is not acknowledged, or the session that comes back misses one.
pub(crate) async fn run(subject: &mut Subject, sessions: u32, messages: u64) -> Result<Takeover> {
    let plan = Plan {
        endpoint: subject.endpoint().clone(),
        publishers: PUBLISHERS,
        topics: sessions,
        messages,
        payload_bytes: 64,
        interval: None,
        epoch: Instant::now(),
    };
    subject.wait_until_ready().await?;
    leave_sessions(&plan.endpoint, sessions, CONCURRENT).await?;
    fill(&plan).await?;
    tokio::time::sleep(REST).await;
    subject.crash().await?;

    first_connection(&plan.endpoint).await?;
    let started = Instant::now();
    let mut session = Connection::open(&plan.endpoint, &session_id(0), false).await?;
    let resumed = Instant::now();
    for _ in 0..messages / u64::from(sessions) {
        let arrival = Arrival::parse(session.exchange().await.context("a message of the backlog")?, false)?;
        ensure!(arrival.topic == topic_name(0), "a session got the message of another one");
        put_ack(&mut session.output, 0x40, arrival.packet_id);
    }
    Ok(Takeover {
        resumed_millis: (resumed - started).as_secs_f64() * 1e3,
        drained_millis: resumed.elapsed().as_secs_f64() * 1e3,
        state_records: subject.metric("tidemill_state_loaded_records_total").await?.unwrap_or(f64::NAN),
    })
}
