//! What the clients of a load saw, as a row of the table that `make reliability` prints.

use super::journal::Kind;
use crate::crash::auditor::{Verdict, Violation};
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

#[derive(Debug)]
pub struct Report {
    pub(super) verdict: Verdict,
    pub(super) disconnects: Vec<Disconnect>,
    pub(super) failed_connects: usize,
    /// For each persistent session, the longest time without a new message. Sorted.
    pub(super) silences: Vec<Duration>,
}

impl Report {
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
        let (p99, longest) = (self.silence_secs(99), self.silence_secs(100));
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

    /// By the nearest-rank method.
    fn silence_secs(&self, percentile: usize) -> f64 {
        let rank = (self.silences.len() * percentile).div_ceil(100);
        self.silences.get(rank.saturating_sub(1)).map_or(0.0, Duration::as_secs_f64)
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

fn name(kind: Kind) -> &'static str {
    match kind {
        Kind::Publisher => "publishing",
        Kind::Persistent => "persistent",
        Kind::CleanQos1 => "clean QoS 1",
        Kind::CleanQos0 => "clean QoS 0",
    }
}
