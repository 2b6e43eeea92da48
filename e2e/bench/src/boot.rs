//! Restarts a killed broker that stores many messages for absent sessions.

use crate::backlog::{CONCURRENT, Plan, fill, leave_sessions, session_id};
use anyhow::{Context, Result, ensure};
use std::time::{Duration, Instant};
use tidemill_e2e::connection::Connection;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::subject::Subject;
use tidemill_e2e::wire::kind;

/// The messages are divided among these sessions.
const SESSIONS: u32 = 100;
const PUBLISHERS: u32 = 20;
const PAYLOAD_BYTES: usize = 64;
/// A broker that accepts no connection within this time has failed to start.
const BOOT_LIMIT: Duration = Duration::from_secs(120);
/// Pause between the last message and the kill. The owner stores its progress within a second; what it has not stored
/// is read again at the start, however long the backlog is.
pub(crate) const REST: Duration = Duration::from_secs(2);
/// Between two attempts to connect.
const LOOK: Duration = Duration::from_millis(1);

/// What a backlog costs on disk, and at the start.
pub(crate) struct Boot {
    /// From the start of the process to the first CONNACK.
    pub(crate) connack_millis: f64,
    /// From the CONNECT of a returning session to its first message, right after the start.
    pub(crate) first_message_millis: f64,
    /// Size of all files per message, without its topic, payload and publisher.
    pub(crate) bytes_beyond_message: f64,
    /// Bytes written to disk while the messages were published, per byte in the files.
    pub(crate) written_per_stored: f64,
    /// Messages per second while they were published.
    pub(crate) fill_per_second: f64,
}

/// Stores `messages` messages, kills the broker and starts it again.
///
/// # Errors
///
/// When a message is not acknowledged, or the broker does not start.
pub(crate) async fn run(subject: &mut Subject, messages: u64) -> Result<Boot> {
    let plan = Plan {
        endpoint: subject.endpoint().clone(),
        publishers: PUBLISHERS,
        topics: SESSIONS,
        messages,
        payload_bytes: PAYLOAD_BYTES,
        interval: None,
        epoch: Instant::now(),
    };
    leave_sessions(&plan.endpoint, SESSIONS, CONCURRENT).await?;
    let (stored_before, written_before) = (subject.stored_bytes()?, subject.written_bytes()?);
    let started = Instant::now();
    fill(&plan).await?;
    let fill_per_second = messages as f64 / started.elapsed().as_secs_f64();
    let stored = (subject.stored_bytes()? - stored_before) as f64;
    let written = subject.written_bytes()? - written_before;

    tokio::time::sleep(REST).await;
    subject.crash().await?;
    let started = Instant::now();
    let witness = first_connection(&plan.endpoint).await?;
    let connack_millis = started.elapsed().as_secs_f64() * 1e3;
    drop(witness);

    let started = Instant::now();
    let mut session = Connection::open(&plan.endpoint, &session_id(0), false).await?;
    let first = session.next_packet().await.context("a message of the backlog")?;
    ensure!(first.kind() == kind::PUBLISH, "a session got {first:?}");
    let first_message_millis = started.elapsed().as_secs_f64() * 1e3;
    Ok(Boot {
        connack_millis,
        first_message_millis,
        bytes_beyond_message: (stored - plan.message_bytes() as f64) / messages as f64,
        written_per_stored: written / stored,
        fill_per_second,
    })
}

/// Connects a clean session as soon as a broker that starts lets it in.
pub(crate) async fn first_connection(endpoint: &Endpoint) -> Result<Connection> {
    let started = Instant::now();
    loop {
        match Connection::open(endpoint, "bench-witness", true).await {
            Ok(witness) => return Ok(witness),
            Err(error) => ensure!(started.elapsed() < BOOT_LIMIT, "no CONNACK in time: {error:#}"),
        }
        tokio::time::sleep(LOOK).await;
    }
}
