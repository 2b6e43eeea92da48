//! The rows whose log is in Kafka.

use super::pair::{Pace, Plan};
use super::pairs::{self, Outcome};
use super::subject::{BrokerKind, Subject};
use super::table::Figure;
use super::{pipeline, takeover};
use anyhow::Result;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Messages in flight of one pair at full speed.
const WINDOW: u64 = 20;
/// Traffic that is not measured: clients of Kafka connect, and Kafka compiles its code.
const WARM_UP: Duration = Duration::from_secs(2);

/// Pairs of persistent sessions that send `per_second` messages in total, or as many as they can. Kafka's client library
/// alone takes the place of mosquitto.
///
/// # Errors
///
/// When a message is missing, repeated or out of order.
pub async fn pairs(
    kind: &BrokerKind,
    servers: &str,
    per_second: Option<u32>,
    duration: Duration,
) -> Result<Vec<Figure>> {
    if *kind == BrokerKind::Mosquitto {
        let pace = per_second.map_or(Pace::Window(u64::from(pairs::PAIRS) * WINDOW), |per_second| {
            Pace::Every(Duration::from_secs(1) / per_second)
        });
        return Ok(figures(&pipeline::run(servers, pace, WARM_UP, duration).await?, 0.0, duration));
    }
    let subject = Subject::start(kind, &settings(servers)?).await?;
    subject.wait_until_ready().await?;
    let pace = per_second.map_or(Pace::Window(WINDOW), pairs::pace);
    let run = |persistent, duration| {
        let endpoint = subject.endpoint().clone();
        pairs::run(&subject, Plan { endpoint, qos: 1, persistent, pace, payload_bytes: 64, duration })
    };
    run(true, WARM_UP).await?;
    // Also ends the sessions, with whatever they would be sent again.
    let clean = run(false, duration).await?;
    Ok(figures(&run(true, duration).await?, clean.cpu_micros, duration))
}

/// One partition group, of two partitions as by default, with all sessions and messages.
///
/// # Errors
///
/// When the session that comes back misses a message.
pub async fn takeover(kind: &BrokerKind, servers: &str, sessions: u32, messages: u64) -> Result<Vec<Figure>> {
    let mut settings = settings(servers)?;
    settings.extend(["kafka.partitions=2", "kafka.partitionGroups=1"].map(str::to_owned));
    let cost = takeover::run(&mut Subject::start(kind, &settings).await?, sessions, messages).await?;
    Ok(vec![
        Figure::new("ms until a session is resumed", cost.resumed_millis),
        Figure::new("ms more until it has its messages", cost.drained_millis),
        Figure::new("records of the state read", cost.state_records),
    ])
}

/// What makes the log of a broker be in Kafka, in topics of its own.
fn settings(servers: &str) -> Result<Vec<String>> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros();
    Ok(vec![
        format!("kafka.bootstrapServers={servers}"),
        format!("kafka.topicPrefix=bench.{now}"),
        "kafka.replicationFactor=1".to_owned(),
        "kafka.minInSyncReplicas=1".to_owned(),
        "kafka.createTopics=true".to_owned(),
    ])
}

/// `clean_micros` is what a message costs that needs no log.
fn figures(outcome: &Outcome, clean_micros: f64, duration: Duration) -> Vec<Figure> {
    vec![
        Figure::new("CPU µs per message", outcome.cpu_micros),
        Figure::new("of these, beyond a clean session's", outcome.cpu_micros - clean_micros),
        Figure::new("messages per second", outcome.received / duration.as_secs_f64()),
        Figure::new("latency p50, µs", outcome.latencies.micros(50)),
        Figure::new("latency p99, µs", outcome.latencies.micros(99)),
    ]
}
