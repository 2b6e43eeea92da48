//! The random decisions: who takes part, what each client does in each round, and when the broker is killed.

use super::stream::Stream;
use crate::processes::SHARE_BY_TOPIC;
use crate::random::Numbers;
use std::ops::Range;
use std::time::Duration;

/// Of a cluster.
pub const BROKERS: usize = 3;
/// One round ends with the loss, the next one when the cluster is whole again. So there is new load for both.
pub const ROUNDS_PER_LOSS: u32 = 2;
const PUBLISHERS: u32 = 10;
const SUBSCRIBERS: u32 = 14;
/// With [`Disaster::External`], these subscribers are offline between audits. They get their messages from the store.
const OFFLINE_SUBSCRIBERS: u32 = 3;
/// Most messages that one publisher sends in a round.
const QUOTA_MAX: usize = 120;
/// Messages of one publisher in the rounds after the storm: enough that a late repeat would arrive before the last one.
const LAST_WORDS: u64 = 5;

/// One run of the harness. Everything else follows from the seed.
#[derive(Debug, Clone)]
pub struct Plan {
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
    /// The test injects the faults into a cluster. The publishers take turns, with one message in each round.
    External { first_client: u32 },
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

#[derive(Debug, Clone)]
pub struct Publisher {
    /// Protocol level: 4 or 5.
    pub level: u8,
    /// Whether its session is persistent. A publisher with a clean session uses QoS 1 only.
    pub is_kept: bool,
    /// How many messages may be unacknowledged.
    pub window: usize,
    /// The publisher uses them in turn.
    pub streams: Vec<Stream>,
}

/// Its session is persistent.
#[derive(Debug, Clone)]
pub struct Subscriber {
    /// Protocol level: 4 or 5.
    pub level: u8,
    /// Of its subscriptions.
    pub qos: u8,
    /// Sent in CONNECT, only in 5.0.
    pub receive_maximum: Option<u16>,
    /// At most one for each publisher.
    pub subscriptions: Vec<Subscription>,
}

/// To all streams of one publisher.
#[derive(Debug, Clone, Copy)]
pub struct Subscription {
    pub publisher: u32,
    /// The round in which it is made.
    pub round: u32,
    pub group: Option<Group>,
}

/// A ShareName. The auditor counts all its members as one subscriber with this number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// Keeps no order.
    InTurn = 100,
    /// Keeps the order of each topic.
    ByTopic = 101,
}

impl Subscription {
    #[must_use]
    pub fn filter(&self) -> String {
        let filter = Stream::filter(self.publisher);
        match self.group {
            None => filter,
            Some(Group::InTurn) => format!("$share/in-turn/{filter}"),
            Some(Group::ByTopic) => format!("$share/{SHARE_BY_TOPIC}/{filter}"),
        }
    }
}

/// What a subscriber does in one round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behaviour {
    /// Acknowledges at once.
    Prompt,
    /// Acknowledges this many messages at a time.
    Batches(usize),
    /// Acknowledges nothing.
    Silent,
    /// Acknowledges all but PUBREL.
    NoPubcomp,
    /// Acknowledges at once, but its connection breaks after this many packets, again and again.
    Flaky(u32),
    Offline,
}

/// When the disaster of a round happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// This long after the start of the round, perhaps while the broker is still recovering.
    AfterStart(Duration),
    /// After `count` more events of this kind.
    At { event: Event, count: u64 },
}

/// What happens to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Connected,
    Subscribed,
    /// PUBACK, PUBREC or PUBCOMP.
    Acknowledged,
    /// A PUBLISH to a subscriber.
    Delivered,
}

/// Gives each kind of decision random numbers of its own.
#[derive(Clone, Copy)]
enum About {
    Publisher,
    Quota,
    Subscriber,
    Behaviour,
    Moment,
    Payload,
    Outage,
    Loss,
    Victims,
}

impl Plan {
    #[must_use]
    pub fn publishers(&self) -> Range<u32> {
        self.clients(PUBLISHERS)
    }

    #[must_use]
    pub fn subscribers(&self) -> Range<u32> {
        self.clients(SUBSCRIBERS)
    }

    #[must_use]
    pub fn publisher(&self, number: u32) -> Publisher {
        let mut numbers = self.numbers(About::Publisher, number, 0);
        let is_kept = !numbers.once_in(5);
        let qos: &[u8] = if is_kept { &[1, 2, 2] } else { &[1] };
        let topics = [0, if self.is_for_cluster() { Stream::RETAINED_TOPIC } else { 1 }];
        let streams =
            topics.into_iter().map(|topic| Stream { publisher: number, qos: numbers.one_of(qos), topic });
        let streams = streams.collect();
        // With a small window, a steady load slows down on a busy machine.
        let window_max = if self.is_steady() { 2 } else { 20 };
        let (level, window) = (numbers.one_of(&[4, 5]), 1 + numbers.below(window_max));
        Publisher { level, is_kept, window, streams }
    }

    /// How many messages publisher `number` publishes in `round`.
    #[must_use]
    pub fn quota(&self, number: u32, round: u32) -> u64 {
        if self.is_steady() {
            return u64::from(round % PUBLISHERS == number % PUBLISHERS);
        }
        if round >= self.rounds {
            return LAST_WORDS;
        }
        let quota = 1 + self.numbers(About::Quota, number, round).below(QUOTA_MAX);
        u64::try_from(quota).unwrap_or(1)
    }

    /// Size of the filling of a message; most are small.
    #[must_use]
    pub fn filling_bytes(&self, stream: Stream, sequence: u64) -> u32 {
        let round = u32::try_from(sequence).unwrap_or(0);
        let about = stream.publisher << 8 | u32::from(stream.qos) << 4 | stream.topic;
        let mut numbers = self.numbers(About::Payload, about, round);
        let bytes = if numbers.once_in(60) { numbers.below(60_000) } else { numbers.below(300) };
        u32::try_from(bytes).unwrap_or(0)
    }

    #[must_use]
    pub fn subscriber(&self, number: u32) -> Subscriber {
        let mut numbers = self.numbers(About::Subscriber, number, 0);
        let (level, qos) = (numbers.one_of(&[4, 5]), numbers.one_of(&[1, 2, 2]));
        let small = (level == 5).then(|| numbers.one_of(&[1, 2, 5, 20, 1_000]));
        let receive_maximum = small.filter(|maximum| *maximum < 1_000 && !self.is_steady());
        let mut subscriptions = Vec::new();
        for publisher in self.publishers() {
            let choice = numbers.below(10);
            let group = if publisher.is_multiple_of(2) { Group::InTurn } else { Group::ByTopic };
            let group = (self.is_for_cluster() && choice >= 8).then_some(group);
            if choice < 4 || group.is_some() {
                let later = numbers.once_in(3);
                let round = if later { numbers.below(self.rounds.max(1) as usize) } else { 0 };
                subscriptions.push(Subscription {
                    publisher,
                    round: u32::try_from(round).unwrap_or(0),
                    group,
                });
            }
        }
        Subscriber { level, qos, receive_maximum, subscriptions }
    }

    /// What subscriber `number` does in `round`.
    #[must_use]
    pub fn behaviour(&self, number: u32, round: u32) -> Behaviour {
        if self.is_steady() && self.clients(OFFLINE_SUBSCRIBERS).contains(&number) {
            return Behaviour::Offline;
        }
        if round >= self.rounds {
            return Behaviour::Prompt;
        }
        let mut numbers = self.numbers(About::Behaviour, number, round);
        match numbers.below(12) {
            0 | 1 => Behaviour::Offline,
            2 => Behaviour::Silent,
            3 => Behaviour::NoPubcomp,
            4 | 5 => Behaviour::Flaky(1 + u32::try_from(numbers.below(80)).unwrap_or(0)),
            6 | 7 => Behaviour::Batches(2 + numbers.below(10)),
            _ => Behaviour::Prompt,
        }
    }

    /// When the disaster of `round` happens.
    #[must_use]
    pub fn moment(&self, round: u32) -> Moment {
        let mut numbers = self.numbers(About::Moment, 0, round);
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
        let mut numbers = self.numbers(About::Outage, 0, round);
        // Kafka's controller takes a broker for dead after 9 s.
        let duration = Duration::from_secs(numbers.one_of(&[1, 4, 12]));
        numbers.one_of(&[Outage::Killed, Outage::Frozen(duration), Outage::OutOfReach(duration)])
    }

    /// The way of a cluster's loss `number`. They take turns, so that a short run has each of them.
    #[must_use]
    pub fn loss(&self, ways: &[Loss], number: u32) -> Loss {
        let first = self.numbers(About::Loss, 0, 0).below(ways.len());
        ways[(first + number as usize) % ways.len()]
    }

    /// Two different brokers for a cluster's loss `number`.
    #[must_use]
    pub fn victims(&self, number: u32) -> [usize; 2] {
        let mut numbers = self.numbers(About::Victims, number, 0);
        let first = numbers.below(BROKERS);
        [first, (first + 1 + numbers.below(BROKERS - 1)) % BROKERS]
    }

    fn is_for_cluster(&self) -> bool {
        matches!(self.disaster, Disaster::BrokersLost(_) | Disaster::External { .. })
    }

    fn is_steady(&self) -> bool {
        matches!(self.disaster, Disaster::External { .. })
    }

    fn clients(&self, count: u32) -> Range<u32> {
        let first = if let Disaster::External { first_client } = self.disaster { first_client } else { 0 };
        first..first + count
    }

    fn numbers(&self, about: About, number: u32, round: u32) -> Numbers {
        let mut seed = self.seed;
        // Mixed in one after the other, so that neighbouring numbers give unrelated results.
        for part in [about as u64, number.into(), round.into()] {
            seed = (seed ^ part).wrapping_mul(0xD6E8_FEB8_6659_FD93).rotate_left(29);
        }
        Numbers::new(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> Plan {
        Plan { seed: 1, rounds: 15, disaster: Disaster::BrokerKilled }
    }

    #[test]
    fn a_seed_decides_everything_and_another_one_decides_otherwise() {
        let told = |seed| {
            let plan = Plan { seed, ..plan() };
            let clients: Vec<_> =
                (0..10).map(|number| (plan.publisher(number), plan.subscriber(number))).collect();
            let rounds: Vec<_> =
                (0..15).map(|round| (plan.moment(round), plan.behaviour(3, round))).collect();
            format!("{clients:?} {rounds:?}")
        };

        assert_eq!(told(1), told(1));
        assert_ne!(told(1), told(2));
    }

    #[test]
    fn the_clients_of_a_cluster_retain_messages_and_are_members_of_both_groups() {
        let plan = Plan { disaster: Disaster::BrokersLost(&[Loss::Restarted]), ..plan() };

        let made: Vec<_> =
            (0..SUBSCRIBERS).flat_map(|number| plan.subscriber(number).subscriptions).collect();

        assert!(plan.publisher(0).streams.iter().any(Stream::is_retained));
        for wanted in [None, Some(Group::InTurn), Some(Group::ByTopic)] {
            assert!(made.iter().any(|subscription| subscription.group == wanted), "{wanted:?}");
        }
    }

    #[test]
    fn every_kind_of_client_behaviour_and_moment_takes_part_in_a_few_runs() {
        let plans: Vec<_> = (1..=8).map(|seed| Plan { seed, ..plan() }).collect();
        let (mut publishers, mut subscribers, mut behaviours, mut moments) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for plan in &plans {
            publishers.extend(plan.publishers().map(|number| plan.publisher(number)));
            subscribers.extend(plan.subscribers().map(|number| plan.subscriber(number)));
            moments.extend((0..plan.rounds).map(|round| plan.moment(round)));
            for number in plan.subscribers() {
                behaviours.extend((0..plan.rounds).map(|round| plan.behaviour(number, round)));
            }
        }

        for level in [4, 5] {
            assert!(publishers.iter().any(|publisher| publisher.level == level));
            assert!(subscribers.iter().any(|subscriber| subscriber.level == level));
        }
        assert!(publishers.iter().any(|publisher| !publisher.is_kept));
        for qos in [1, 2] {
            assert!(
                publishers.iter().flat_map(|publisher| &publisher.streams).any(|stream| stream.qos == qos)
            );
            assert!(subscribers.iter().any(|subscriber| subscriber.qos == qos));
        }
        assert!(subscribers.iter().any(|subscriber| subscriber.receive_maximum.is_some_and(|max| max <= 5)));
        assert!(
            subscribers.iter().flat_map(|subscriber| &subscriber.subscriptions).any(|made| made.round > 0)
        );
        assert!(moments.iter().any(|moment| matches!(moment, Moment::AfterStart(_))));
        for wanted in [Event::Connected, Event::Subscribed, Event::Acknowledged, Event::Delivered] {
            let is_wanted = |moment: &Moment| matches!(moment, Moment::At { event, .. } if *event == wanted);
            assert!(moments.iter().any(is_wanted), "{wanted:?}");
        }
        for wanted in [Behaviour::Prompt, Behaviour::Offline, Behaviour::Silent, Behaviour::NoPubcomp] {
            assert!(behaviours.contains(&wanted), "{wanted:?}");
        }
        assert!(behaviours.iter().any(|behaviour| matches!(behaviour, Behaviour::Flaky(_))));
        assert!(behaviours.iter().any(|behaviour| matches!(behaviour, Behaviour::Batches(_))));
    }
}
