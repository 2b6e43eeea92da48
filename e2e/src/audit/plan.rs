//! The clients of a load, and what each of them does in each round.

use super::stream::{HEAD_BYTES, Stream};
use crate::environment::is_soak;
use crate::processes::{SHARE_BY_TOPIC, client_of_each_group, unique};
use crate::random::Numbers;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Of a random plan.
pub(crate) const PUBLISHERS: u32 = 10;
pub(crate) const SUBSCRIBERS: u32 = 14;
/// In [`Plan::steady`], these subscribers are offline between audits. They get their messages from the store.
const OFFLINE_SUBSCRIBERS: usize = 3;
/// Most messages that one publisher sends in a round.
const QUOTA_MAX: usize = 120;
/// Messages of one publisher in the rounds after the faults: enough that a late repeat would arrive before the last one.
const LAST_WORDS: u64 = 5;
/// Between two messages of a publisher in a steady load.
const STEADY: Pace = Pace::Every(Duration::from_millis(200));

#[derive(Debug, Clone)]
pub struct Plan {
    pub(super) seed: u64,
    pub(super) clients: Vec<Profile>,
    pub(super) pace: Pace,
    pub(super) breaks: Breaks,
    /// `None` gives random sizes.
    payload_bytes: Option<u32>,
    /// A client leaves a broker that has sent no packet for this long. Without it, the clients send no PINGREQ.
    pub(super) silence_max: Option<Duration>,
    /// The shortest time between the start of a connection that fails and the next attempt.
    pub(super) retry_interval: Duration,
    /// A client starts on its home broker, and replaces the session of an earlier load. A publisher repeats a rejected
    /// message, which is otherwise a violation.
    pub(super) measures_outages: bool,
}

/// QoS 1 publishers with clean sessions, and one persistent subscriber, in MQTT 3.1.1.
#[derive(Debug, Clone)]
pub struct Load {
    /// A part of the client IDs.
    pub name: String,
    pub publishers: u32,
    /// The shortest time between two messages of a publisher.
    pub pause: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Pace {
    /// Each round has a random number of messages and random subscriber behaviours, for this many rounds.
    Rounds(u32),
    Every(Duration),
}

/// When clients close their connections without a DISCONNECT.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Breaks {
    Never,
    EachRound,
    /// Clients gather at the brokers that survive a fault. In these rounds they return to their home brokers.
    AwayFromHome {
        every: u32,
    },
}

/// One client. It is a publisher if it has streams.
#[derive(Debug, Clone, Default)]
pub(crate) struct Profile {
    pub(super) id: String,
    /// Its number among the publishers or among the subscribers.
    pub(super) number: u32,
    /// The broker that it connects to first, modulo the number of brokers.
    pub(super) home: usize,
    /// Protocol level: 4 or 5.
    pub(super) level: u8,
    pub(super) is_persistent: bool,
    /// The publisher uses them in turn. With a clean session it uses QoS 1 only.
    pub(super) streams: Vec<Stream>,
    /// How many messages may be unacknowledged.
    pub(super) window: usize,
    /// At most one for each publisher.
    pub(super) subscriptions: Vec<Subscription>,
    /// Of its subscriptions.
    pub(super) qos: u8,
    /// Sent in CONNECT, only in 5.0.
    pub(super) receive_maximum: Option<u16>,
    /// Whether it is offline while the load runs.
    is_offline: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Publisher,
    /// Subscribes in a persistent session.
    Persistent,
    /// Subscribes at QoS 1 in a clean session.
    CleanQos1,
    /// Subscribes at QoS 0 in a clean session. It may miss messages.
    CleanQos0,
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
    InTurn = 998,
    /// Keeps the order of each topic.
    ByTopic = 999,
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
pub(crate) enum About {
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

impl About {
    pub(crate) fn numbers(self, mut seed: u64, number: u32, round: u32) -> Numbers {
        // Mixed in one after the other, so that neighbouring numbers give unrelated results.
        for part in [self as u64, number.into(), round.into()] {
            seed = (seed ^ part).wrapping_mul(0xD6E8_FEB8_6659_FD93).rotate_left(29);
        }
        Numbers::new(seed)
    }
}

impl Profile {
    /// Publishes at QoS 1 in a clean session, with one message in flight.
    fn publisher(id: String, level: u8, number: u32, home: usize) -> Self {
        let streams = vec![Stream { publisher: number, qos: 1, topic: 0 }];
        Self { id, level, number, home, streams, window: 1, ..Self::default() }
    }

    /// Subscribes to all `publishers`.
    fn subscriber(id: String, level: u8, kind: Kind, publishers: &[Self]) -> Self {
        let subscribe = |to: &Self| Subscription { publisher: to.number, round: 0, group: None };
        let (is_persistent, qos) = (kind == Kind::Persistent, u8::from(kind != Kind::CleanQos0));
        Self {
            id,
            level,
            is_persistent,
            qos,
            subscriptions: publishers.iter().map(subscribe).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        match (self.streams.is_empty(), self.is_persistent, self.qos) {
            (false, ..) => Kind::Publisher,
            (true, true, _) => Kind::Persistent,
            (true, false, 0) => Kind::CleanQos0,
            (true, false, _) => Kind::CleanQos1,
        }
    }

    /// The publishers whose messages it sends or receives.
    pub(super) fn publishers(&self) -> Vec<u32> {
        let own = self.streams.first().map(|stream| stream.publisher);
        self.subscriptions.iter().map(|subscription| subscription.publisher).chain(own).collect()
    }

    /// The number under which the auditor knows its subscription to `publisher`, and the QoS that SUBACK must grant.
    pub(super) fn audited_as(&self, publisher: u32) -> (u32, u8) {
        let subscription = self.subscriptions.iter().find(|made| made.publisher == publisher);
        subscription.and_then(|made| made.group).map_or((self.number, self.qos), |group| (group as u32, 1))
    }
}

impl From<Load> for Plan {
    fn from(load: Load) -> Self {
        let (name, first) = (unique(&format!("audit-{}", load.name)), first_number());
        let publisher = |n| Profile::publisher(format!("{name}-publisher-{n}"), 4, first + n, n as usize);
        let mut clients: Vec<_> = (0..load.publishers).map(publisher).collect();
        clients.push(Profile::subscriber(format!("{name}-subscriber"), 4, Kind::Persistent, &clients));
        Self { silence_max: Some(Duration::from_secs(10)), ..Self::of(clients, Pace::Every(load.pause)) }
    }
}

impl Plan {
    fn of(clients: Vec<Profile>, pace: Pace) -> Self {
        Self {
            seed: 0,
            clients,
            pace,
            breaks: Breaks::Never,
            payload_bytes: Some(HEAD_BYTES as u32),
            silence_max: None,
            retry_interval: Duration::from_millis(100),
            measures_outages: false,
        }
    }

    /// Clean sessions that only stay connected.
    pub fn idle(clients: usize) -> Self {
        let idle = |number| Profile { id: format!("idle-{number}"), level: 5, ..Profile::default() };
        Self {
            silence_max: Some(Duration::from_secs(150)),
            ..Self::of((0..clients).map(idle).collect(), STEADY)
        }
    }

    /// Every broker has each kind of client, and persistent sessions of every partition group. Every subscriber receives
    /// the messages of all publishers. A cluster can have one such load at a time, because all have the same client IDs.
    pub(crate) fn every_kind(brokers: usize) -> Self {
        let first = first_number();
        let publisher = |home| Profile::publisher(format!("Publisher-{home}"), 5, first + home as u32, home);
        let mut clients: Vec<_> = (0..brokers).map(publisher).collect();
        for home in 0..brokers {
            let sets = 0..if is_soak() { 6 } else { 1 };
            let sessions = sets.flat_map(|set| client_of_each_group(&format!("session-{home}-{set}")));
            let clean = [Kind::CleanQos1, Kind::CleanQos0].map(|kind| (format!("{kind:?}-{home}"), kind));
            for (id, kind) in sessions.map(|id| (id, Kind::Persistent)).chain(clean) {
                let subscriber = Profile::subscriber(id, 5, kind, &clients[..brokers]);
                clients.push(Profile { number: clients.len() as u32, home, ..subscriber });
            }
        }
        Self {
            // More than a link with a wrong MTU passes.
            payload_bytes: Some(1_200),
            silence_max: Some(Duration::from_secs(5)),
            measures_outages: true,
            ..Self::of(clients, STEADY)
        }
    }

    /// Random clients that send bursts and misbehave for `rounds` rounds. The clients of a cluster also use retained
    /// messages and shared subscriptions.
    pub(crate) fn bursts(seed: u64, rounds: u32, is_cluster: bool, breaks: Breaks) -> Self {
        Self { breaks, ..Self::random(seed, Pace::Rounds(rounds), 0, is_cluster) }
    }

    /// The random clients of a cluster, at a fixed rate.
    pub(crate) fn steady(seed: u64) -> Self {
        let mut plan = Self::random(seed, STEADY, first_number(), true);
        let subscribers = plan.clients.iter_mut().filter(|client| client.kind() != Kind::Publisher);
        subscribers.take(OFFLINE_SUBSCRIBERS).for_each(|client| client.is_offline = true);
        plan
    }

    fn random(seed: u64, pace: Pace, first: u32, is_cluster: bool) -> Self {
        let retry_interval = Duration::from_millis(10);
        let mut plan = Self { seed, payload_bytes: None, retry_interval, ..Self::of(Vec::new(), pace) };
        let publishers = (0..PUBLISHERS).map(|index| plan.random_publisher(first, index, is_cluster));
        let subscribers = (0..SUBSCRIBERS).map(|index| plan.random_subscriber(first, index, is_cluster));
        plan.clients = publishers.chain(subscribers).collect();
        plan
    }

    fn random_publisher(&self, first: u32, index: u32, is_cluster: bool) -> Profile {
        let (mut numbers, number) = (About::Publisher.numbers(self.seed, index, 0), first + index);
        let is_persistent = !numbers.once_in(5);
        let qos: &[u8] = if is_persistent { &[1, 2, 2] } else { &[1] };
        let topics = [0, if is_cluster { Stream::RETAINED_TOPIC } else { 1 }];
        let streams =
            topics.map(|topic| Stream { publisher: number, qos: numbers.one_of(qos), topic }).into();
        // With a small window, a steady load slows down on a busy machine.
        let window_max = if self.rounds() == 0 { 2 } else { 20 };
        let (level, window) = (numbers.one_of(&[4, 5]), 1 + numbers.below(window_max));
        let plain = Profile::publisher(format!("publisher-{number}"), level, number, index as usize);
        Profile { is_persistent, streams, window, ..plain }
    }

    fn random_subscriber(&self, first: u32, index: u32, is_cluster: bool) -> Profile {
        let (mut numbers, number) = (About::Subscriber.numbers(self.seed, index, 0), first + index);
        let (level, qos) = (numbers.one_of(&[4, 5]), numbers.one_of(&[1, 2, 2]));
        let small = (level == 5).then(|| numbers.one_of(&[1, 2, 5, 20, 1_000]));
        let receive_maximum = small.filter(|maximum| *maximum < 1_000 && self.rounds() > 0);
        let mut subscriptions = Vec::new();
        for publisher in first..first + PUBLISHERS {
            let choice = numbers.below(10);
            let group = if publisher.is_multiple_of(2) { Group::InTurn } else { Group::ByTopic };
            let group = (is_cluster && choice >= 8).then_some(group);
            if choice < 4 || group.is_some() {
                let round = if numbers.once_in(3) { numbers.below(self.rounds().max(1) as usize) } else { 0 };
                subscriptions.push(Subscription { publisher, round: round as u32, group });
            }
        }
        let plain = Profile::subscriber(format!("subscriber-{number}"), level, Kind::Persistent, &[]);
        Profile { number, home: index as usize, qos, receive_maximum, subscriptions, ..plain }
    }

    /// How many messages publisher `number` publishes in `round`.
    pub(super) fn quota(&self, number: u32, round: u32) -> u64 {
        if round >= self.rounds() {
            return LAST_WORDS;
        }
        1 + About::Quota.numbers(self.seed, number, round).below(QUOTA_MAX) as u64
    }

    /// Size of the filling of a message. Most random ones are small.
    pub(super) fn filling_bytes(&self, stream: Stream, sequence: u64) -> u32 {
        let about = stream.publisher << 8 | u32::from(stream.qos) << 4 | stream.topic;
        let mut numbers = About::Payload.numbers(self.seed, about, sequence as u32);
        let random = if numbers.once_in(60) { numbers.below(60_000) } else { numbers.below(300) };
        self.payload_bytes.map_or(random as u32, |bytes| bytes - HEAD_BYTES as u32)
    }

    pub(super) fn behaviour(&self, client: &Profile, round: u32) -> Behaviour {
        if client.is_offline {
            return Behaviour::Offline;
        }
        if round >= self.rounds() || client.kind() == Kind::Publisher {
            return Behaviour::Prompt;
        }
        let mut numbers = About::Behaviour.numbers(self.seed, client.number, round);
        match numbers.below(12) {
            0 | 1 => Behaviour::Offline,
            2 => Behaviour::Silent,
            3 => Behaviour::NoPubcomp,
            4 | 5 => Behaviour::Flaky(1 + u32::try_from(numbers.below(80)).unwrap_or(0)),
            6 | 7 => Behaviour::Batches(2 + numbers.below(10)),
            _ => Behaviour::Prompt,
        }
    }

    fn rounds(&self) -> u32 {
        if let Pace::Rounds(rounds) = self.pace { rounds } else { 0 }
    }
}

/// The first of 1,000 client numbers that no other load of this process has. So it shares no topic with an earlier load.
fn first_number() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(1_000);
    NEXT.fetch_add(1_000, Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(seed: u64, is_cluster: bool) -> Plan {
        Plan::bursts(seed, 15, is_cluster, Breaks::Never)
    }

    fn behaviours(plan: &Plan) -> Vec<Behaviour> {
        plan.clients.iter().flat_map(|client| (0..15).map(|round| plan.behaviour(client, round))).collect()
    }

    #[test]
    fn a_seed_decides_everything_and_another_one_decides_otherwise() {
        let told = |seed| format!("{:?} {:?}", plan(seed, false).clients, behaviours(&plan(seed, false)));

        assert_eq!(told(1), told(1));
        assert_ne!(told(1), told(2));
    }

    #[test]
    fn the_clients_of_a_cluster_retain_messages_and_are_members_of_both_groups() {
        let clients = plan(1, true).clients;

        let made: Vec<_> = clients.iter().flat_map(|client| &client.subscriptions).collect();

        assert!(clients[0].streams.iter().any(Stream::is_retained));
        for wanted in [None, Some(Group::InTurn), Some(Group::ByTopic)] {
            assert!(made.iter().any(|subscription| subscription.group == wanted), "{wanted:?}");
        }
    }

    #[test]
    fn every_kind_of_client_and_behaviour_takes_part_in_a_few_runs() {
        let plans: Vec<_> = (1..=8).map(|seed| plan(seed, false)).collect();
        let clients = plans.iter().flat_map(|plan| &plan.clients);
        let (publishers, subscribers): (Vec<_>, Vec<_>) =
            clients.partition(|one| one.kind() == Kind::Publisher);
        let behaviours: Vec<_> = plans.iter().flat_map(behaviours).collect();

        for level in [4, 5] {
            assert!(publishers.iter().any(|publisher| publisher.level == level));
            assert!(subscribers.iter().any(|subscriber| subscriber.level == level));
        }
        assert!(publishers.iter().any(|publisher| !publisher.is_persistent));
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
        for wanted in [Behaviour::Prompt, Behaviour::Offline, Behaviour::Silent, Behaviour::NoPubcomp] {
            assert!(behaviours.contains(&wanted), "{wanted:?}");
        }
        assert!(behaviours.iter().any(|behaviour| matches!(behaviour, Behaviour::Flaky(_))));
        assert!(behaviours.iter().any(|behaviour| matches!(behaviour, Behaviour::Batches(_))));
    }
}
