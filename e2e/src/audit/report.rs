//! What the clients of a load saw.

use super::auditor::{Verdict, Violation};
use super::plan::Kind;
use super::world::World;
use anyhow::{Result, ensure};
use std::collections::BTreeMap;
use std::time::Duration;

const HEADER: &str = "| Fault | Reaction of the cluster | Disconnects | Failed connection attempts | Lost | \
                      Out of order | Duplicates | Silence, p99 | Silence, longest |\n\
                      |---|---|---|--:|--:|--:|--:|--:|--:|";

#[derive(Debug, Clone)]
pub(super) struct Disconnect {
    /// The broker on which the client started.
    pub(super) home: usize,
    /// The broker of the lost connection.
    pub(super) broker: usize,
    pub(super) kind: Kind,
    pub(super) cause: String,
}

/// A row of the table that `make reliability` prints.
#[derive(Debug)]
pub struct Report {
    verdict: Verdict,
    disconnects: Vec<Disconnect>,
    failed_connects: usize,
    /// For each persistent session, the longest time without a new message. Sorted.
    silences: Vec<Duration>,
}

#[derive(Debug, Clone, Copy)]
pub struct Reconnects {
    /// The mean number of disconnects of a client.
    pub per_client: f64,
    /// Attempts to connect that failed or were rejected.
    pub failed_attempts: usize,
    /// The 99th percentile of the time from a disconnect to the next CONNACK.
    pub offline_p99_millis: f64,
}

impl Reconnects {
    /// `None` while a client is disconnected.
    pub(super) fn of(world: &World) -> Option<Self> {
        let mut journal = world.journal.lock();
        journal.offline.sort();
        (journal.offline.len() >= journal.disconnects.len()).then(|| Self {
            per_client: journal.disconnects.len() as f64 / journal.clients.len() as f64,
            failed_attempts: journal.failed_connects,
            offline_p99_millis: percentile_secs(&journal.offline, 99) * 1e3,
        })
    }
}

impl Report {
    pub(super) fn of(world: &World) -> Self {
        let (verdict, silences) = (world.verdict(), world.pauses(Kind::Persistent));
        let journal = world.journal.lock();
        Self {
            verdict,
            disconnects: journal.disconnects.clone(),
            failed_connects: journal.failed_connects,
            silences,
        }
    }

    /// Prints the header and the row of the table, and checks the outcome. `may_disconnect` gets the broker on which
    /// a client started, and its kind.
    ///
    /// # Errors
    ///
    /// When the auditor found a violation, or another client lost its connection.
    pub fn conclude(
        &self,
        fault: &str,
        reaction: &str,
        may_disconnect: impl Fn(usize, Kind) -> bool,
    ) -> Result<()> {
        let Verdict { violations, repeated, .. } = &self.verdict;
        let (mut lost, mut reordered) = (0, 0);
        for violation in violations {
            if let Violation::Lost { count, .. } = violation {
                lost += count;
            }
            reordered += usize::from(matches!(violation, Violation::Reordered { .. }));
        }
        let (disconnects, failed) = (self.describe_disconnects(), self.failed_connects);
        let [p99, longest] = [99, 100].map(|percentile| percentile_secs(&self.silences, percentile));
        println!(
            "\n{HEADER}\n| {fault} | {reaction} | {disconnects} | {failed} | {lost} | {reordered} | {repeated} | \
             {p99:.1} s | {longest:.1} s |"
        );

        ensure!(violations.is_empty(), "{fault}: {violations:#?}");
        let unexpected = self.disconnects.iter().filter(|one| !may_disconnect(one.home, one.kind));
        let unexpected: Vec<_> = unexpected
            .map(|one| {
                format!("{:?} of broker {} at broker {}: {}", one.kind, one.home, one.broker, one.cause)
            })
            .collect();
        ensure!(unexpected.is_empty(), "{fault}: unexpected disconnects: {unexpected:#?}");
        Ok(())
    }

    fn describe_disconnects(&self) -> String {
        let mut counts: BTreeMap<usize, BTreeMap<Kind, usize>> = BTreeMap::new();
        for one in &self.disconnects {
            *counts.entry(one.broker).or_default().entry(one.kind).or_default() += 1;
        }
        let describe = |(broker, kinds): (usize, BTreeMap<Kind, usize>)| {
            let kinds: Vec<_> =
                kinds.into_iter().map(|(kind, count)| format!("{count} {}", name(kind))).collect();
            format!("Broker {broker}: {}", kinds.join(", "))
        };
        let brokers: Vec<_> = counts.into_iter().map(describe).collect();
        if brokers.is_empty() { "None".into() } else { brokers.join(". ") }
    }
}

/// By the nearest-rank method.
fn percentile_secs(sorted: &[Duration], percentile: usize) -> f64 {
    let rank = (sorted.len() * percentile).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).map_or(0.0, Duration::as_secs_f64)
}

fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Publisher => "publishing",
        Kind::Persistent => "persistent",
        Kind::CleanQos1 => "clean QoS 1",
        Kind::CleanQos0 => "clean QoS 0",
    }
}
