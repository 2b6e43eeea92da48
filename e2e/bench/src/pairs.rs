//! Many pairs at the same time, and what they cost the broker.

use crate::pair::{self, Pace, Plan, Tally};
use anyhow::{Context, Result, ensure};
use std::time::Duration;
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::subject::Subject;
use tokio::task::JoinSet;

/// Pairs in each row of the table.
pub(crate) const PAIRS: u32 = 50;

pub(crate) struct Outcome {
    /// Messages received, which are all that were sent.
    pub(crate) received: f64,
    /// CPU µs of the broker per message.
    pub(crate) cpu_micros: f64,
    /// From publisher to subscriber.
    pub(crate) latencies: Latencies,
    /// From publisher to PUBACK or PUBCOMP.
    pub(crate) acks: Latencies,
}

/// The pace of each pair if all pairs together send `per_second` messages.
#[must_use]
pub(crate) fn pace(per_second: u32) -> Pace {
    Pace::Every(Duration::from_secs(PAIRS.into()) / per_second)
}

/// Runs [`PAIRS`] pairs as `plan` says.
///
/// # Errors
///
/// When a message is missing, repeated or out of order.
pub(crate) async fn run(subject: &Subject, plan: Plan) -> Result<Outcome> {
    let pairs = (0..PAIRS).map(|number| pair::run(plan.clone(), plan.endpoint.clone(), number));
    measure(pairs, || subject.cpu_micros()).await
}

/// Runs `pairs` at the same time. `cpu_micros` tells what the brokers have used so far.
pub(crate) async fn measure(
    pairs: impl Iterator<Item = impl Future<Output = Result<Tally>> + Send + 'static>,
    cpu_micros: impl Fn() -> Result<f64>,
) -> Result<Outcome> {
    let before = cpu_micros()?;
    let mut running: JoinSet<_> = pairs.collect();
    let (mut received, mut latencies, mut acks) = (0, Vec::new(), Vec::new());
    while let Some(tally) = running.join_next().await {
        let mut tally = tally??;
        received += tally.received;
        latencies.append(&mut tally.latencies_micros);
        acks.append(&mut tally.ack_micros);
    }
    let used = cpu_micros()? - before;
    ensure!(received > 0, "nothing was sent");
    let received = f64::from(u32::try_from(received).context("fewer messages than that in seconds")?);
    let (latencies, acks) = (Latencies::new(latencies), Latencies::new(acks));
    Ok(Outcome { received, cpu_micros: used / received, latencies, acks })
}
