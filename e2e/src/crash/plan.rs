//! The random faults of a run, and their moments.

use crate::audit::Plan;
use crate::audit::plan::{About, Breaks, Event, PUBLISHERS, SUBSCRIBERS};
use std::time::Duration;

/// Of a cluster.
pub const BROKERS: usize = 3;
/// One round ends with the loss, the next one when the cluster is whole again. So there is new load for both.
pub const ROUNDS_PER_LOSS: u32 = 2;

/// One run of the harness. Everything else follows from the seed.
#[derive(Debug, Clone)]
pub struct Schedule {
    pub seed: u64,
    /// Rounds of load, each of which ends with a disaster.
    pub rounds: u32,
    pub disaster: Disaster,
}

/// What ends a round, at a random moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disaster {
    /// The broker is killed and started again.
    BrokerKilled,
    /// The connections of all clients break at once, but the broker keeps running.
    ConnectionsBroken,
    /// Kafka is away for a while, in one of the ways of [`Outage`].
    KafkaAway,
    /// A cluster loses brokers, each time in one of these ways. Its clients also use retained messages and shared
    /// subscriptions.
    BrokersLost(&'static [Loss]),
}

/// How a cluster loses brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// One is killed and started again at once.
    Restarted,
    /// One is killed and stays away until the others have its groups.
    Replaced,
    /// A second one is killed while the clients of the first one connect again.
    SecondDuringReconnects,
    /// A second one is killed when the lease of the first one has expired, and what waited for that goes on.
    SecondDuringRecovery,
    /// One stands still until its lease has expired, then goes on with what it was doing.
    Frozen,
    /// The links to one broker lose their frames until they time out. The next ones are slow at first.
    LinksCut,
    /// The links to one broker are slow for a round.
    LinksSlow,
}

/// How Kafka is away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    Killed,
    Frozen(Duration),
    /// Every packet to it is lost.
    OutOfReach(Duration),
}

/// When the disaster of a round happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// This long after the start of the round, perhaps while the broker is still recovering.
    AfterStart(Duration),
    /// After `count` more events of this kind.
    At { event: Event, count: u64 },
}

impl Schedule {
    pub(super) fn load(&self) -> Plan {
        let breaks = match self.disaster {
            Disaster::BrokerKilled | Disaster::KafkaAway => Breaks::Never,
            Disaster::ConnectionsBroken => Breaks::EachRound,
            // Every victim then has some clients.
            Disaster::BrokersLost(_) => Breaks::AwayFromHome { every: ROUNDS_PER_LOSS },
        };
        Plan::bursts(self.seed, self.rounds, self.is_for_cluster(), breaks)
    }

    /// When the disaster of `round` happens.
    #[must_use]
    pub fn moment(&self, round: u32) -> Moment {
        let mut numbers = About::Moment.numbers(self.seed, 0, round);
        let (event, most) = match numbers.below(10) {
            // A loss takes seconds and a run has few, so each comes while publishes are in flight.
            _ if self.is_for_cluster() => (Event::Acknowledged, PUBLISHERS * 40),
            0 | 1 => return Moment::AfterStart(Duration::from_millis(numbers.below(500) as u64)),
            2 => (Event::Connected, PUBLISHERS + SUBSCRIBERS),
            3 => (Event::Subscribed, 8),
            4..7 => (Event::Acknowledged, PUBLISHERS * 60),
            _ => (Event::Delivered, PUBLISHERS * 200),
        };
        Moment::At { event, count: 1 + numbers.below(most as usize) as u64 }
    }

    /// What happens to Kafka in `round`.
    #[must_use]
    pub fn outage(&self, round: u32) -> Outage {
        let mut numbers = About::Outage.numbers(self.seed, 0, round);
        // Kafka's controller takes a broker for dead after 9 s.
        let duration = Duration::from_secs(numbers.one_of(&[1, 4, 12]));
        numbers.one_of(&[Outage::Killed, Outage::Frozen(duration), Outage::OutOfReach(duration)])
    }

    /// The way of a cluster's loss `number`. They take turns, so that a short run has each of them.
    #[must_use]
    pub fn loss(&self, ways: &[Loss], number: u32) -> Loss {
        let first = About::Loss.numbers(self.seed, 0, 0).below(ways.len());
        ways[(first + number as usize) % ways.len()]
    }

    /// Two different brokers for a cluster's loss `number`.
    #[must_use]
    pub fn victims(&self, number: u32) -> [usize; 2] {
        let mut numbers = About::Victims.numbers(self.seed, number, 0);
        let first = numbers.below(BROKERS);
        [first, (first + 1 + numbers.below(BROKERS - 1)) % BROKERS]
    }

    fn is_for_cluster(&self) -> bool {
        matches!(self.disaster, Disaster::BrokersLost(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_decides_the_moments_and_every_kind_of_moment_occurs_in_a_few_runs() {
        let of = |seed| {
            (0..15).map(move |round| {
                Schedule { seed, rounds: 15, disaster: Disaster::BrokerKilled }.moment(round)
            })
        };
        let moments: Vec<_> = (1..=8).flat_map(of).collect();

        assert!(of(1).eq(of(1)) && of(1).ne(of(2)));
        assert!(moments.iter().any(|moment| matches!(moment, Moment::AfterStart(_))));
        for wanted in [Event::Connected, Event::Subscribed, Event::Acknowledged, Event::Delivered] {
            let is_wanted = |moment: &Moment| matches!(moment, Moment::At { event, .. } if *event == wanted);
            assert!(moments.iter().any(is_wanted), "{wanted:?}");
        }
    }
}
