//! Sums the observations of pairs in constant memory.

use crate::latencies::Latencies;
use crate::pair::{Observation, micros};
use serde::Serialize;
use std::time::Duration;

#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Totals {
    pub published: u64,
    pub received: u64,
    pub lost: u64,
    pub repeated: u64,
    pub out_of_order: u64,
    pub late: u64,
    pub unacknowledged: u64,
    pub skipped: u64,
    pub disconnects: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_disconnect_reason: Option<String>,
    pub acknowledgement_micros: Latencies,
    pub delivery_micros: Latencies,
    /// Since the start of the run.
    #[serde(skip)]
    pub last_arrival_micros: u64,
}

impl Totals {
    /// A message with a latency above `late` counts as late.
    pub fn add(&mut self, observation: Observation, late: Duration) {
        match observation {
            Observation::Published => self.published += 1,
            Observation::Skipped => self.skipped += 1,
            Observation::Acknowledged(timing) => self.acknowledgement_micros.add(timing.latency),
            Observation::Received(timing) => {
                self.received += 1;
                self.last_arrival_micros = timing.created + timing.latency;
                self.late += u64::from(timing.latency > micros(late));
                self.delivery_micros.add(timing.latency);
            }
            Observation::OutOfOrder => self.out_of_order += 1,
            Observation::Repeated => self.repeated += 1,
            Observation::Disconnected(error) => {
                self.disconnects += 1;
                self.last_disconnect_reason = Some(format!("{error:#}"));
            }
            Observation::Ended { lost, unacknowledged } => {
                self.lost += lost;
                self.unacknowledged += unacknowledged;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pair::Timing;

    #[test]
    fn percentiles_and_late_messages_are_computed() {
        let mut totals = Totals::default();
        for latency in (1..100).chain([1_000_000]) {
            totals.add(Observation::Received(Timing { created: 0, latency }), Duration::from_micros(97));
        }

        assert_eq!(totals.late, 3);
        assert_eq!(
            totals.delivery_micros.percentiles().map(|(_, micros)| micros),
            [50, 90, 99, 999_424].map(Some)
        );
        assert_eq!(totals.acknowledgement_micros.percentiles()[0].1, None);
    }
}
