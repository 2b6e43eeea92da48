//! The properties that a client keeps for a whole run.

use super::Settings;
use crate::brokers::TENANTS;
use crate::history::ClientId;
use crate::routes::{DOWNLINK, SHARED, STREAM, UPLINK};
use crate::scenario::{Scenario, pick};
use crate::workload::Topics;
use fastrand::Rng;
use std::time::Duration;

// Few topics and overlapping filters make conflicts frequent.
const TOPICS: [&str; 3] = ["a/1", "a/2", "b/1"];
const FILTERS: [&str; 5] = ["a/1", "a/2", "b/1", "a/#", "+/1"];
/// With large bursts, each persistent client starts with this subscription.
const BACKLOG_FILTER: &str = "a/#";
pub(crate) const RETAINED_TOPICS: [&str; 2] = ["retained/1", "retained/2"];
pub(crate) const RETAINED_FILTER: &str = "retained/#";
pub(crate) const WILL_FILTER: &str = "will/#";

const SUBSCRIPTION_LEVELS: [&[Option<u8>]; 4] = [
    &[None, Some(1)],
    &[Some(0), Some(1)],
    &[None, Some(0), Some(1), Some(2)],
    &[None, Some(1), Some(2), Some(2)],
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Ordinary,
    /// The client of the remote broker of a bridge.
    Remote,
    /// It keeps its connection, and publishes around the requests of subscribers.
    Publisher,
    /// It announces its requests, which affect this topic.
    Subscriber(&'static str),
}

pub(super) struct Profile {
    pub(super) role: Role,
    pub(super) settings: Settings,
    /// The filters that it subscribes to first, with their QoS.
    pub(super) first_filters: Vec<(&'static str, u8)>,
    pub(super) topics: Vec<&'static str>,
    pub(super) qos_levels: &'static [u8],
    /// The filters that it changes. With many subscriptions, one would hide the faults of another.
    pub(super) filters: Vec<&'static str>,
    /// `None` stands for UNSUBSCRIBE.
    pub(super) subscription_levels: &'static [Option<u8>],
    /// The share of its subscriptions that have the option No Local.
    pub(super) no_local_share: f32,
    /// Whether it sometimes stops reading or acknowledging.
    pub(super) is_slow: bool,
}

/// A topic that no common filter matches.
fn numbered_topic(number: usize) -> &'static str {
    format!("device/{number}/value").leak()
}

impl Profile {
    pub(super) fn new(id: ClientId, scenario: &Scenario, random: &mut Rng) -> Self {
        let level = pick(random, &[3, 4, 4, 5, 5, 5, 5, 5]);
        let settings = Settings {
            level,
            tenant: scenario.has_tenants.then_some(id % TENANTS),
            is_persistent: id == 0 || random.f32() >= scenario.clean_share,
            ends_sessions: false,
            clean_start: false,
            short_expiry_secs: None,
            receive_maximum: pick(random, scenario.receive_maximums),
            has_will: level == 5 && random.bool() && !scenario.ends_sessions,
            has_aliases: level == 5 && random.bool(),
            has_identifiers: level == 5 && scenario.has_properties,
            patience: Duration::from_secs(pick(random, &[7, 15, 45])),
            ack_delay: Duration::from_millis(pick(random, scenario.ack_delays_ms)),
        };
        let base = Self {
            role: Role::Ordinary,
            settings,
            first_filters: if id == 0 { vec![(WILL_FILTER, 1)] } else { Vec::new() },
            topics: Vec::new(),
            qos_levels: pick(random, &[&[1][..], &[0, 1], &[0, 1, 1, 2], &[1, 2]]),
            filters: Vec::new(),
            subscription_levels: pick(random, &SUBSCRIPTION_LEVELS),
            no_local_share: 0.0,
            is_slow: random.f32() < scenario.slow_share,
        };
        match scenario.topics {
            _ if id == scenario.clients => base.remote(),
            Topics::Common => base.with_common_topics(id, scenario, random),
            Topics::Changing(topics) if id < scenario.clients.div_ceil(3) => base.publisher(topics),
            Topics::Changing(topics) if scenario.ends_sessions => {
                base.ending_sessions(random.usize(..topics))
            }
            Topics::Changing(topics) => base.subscriber(id % topics, random),
            Topics::Fixed => base.with_fixed_topics(id, scenario.clients, random),
        }
    }

    fn remote(self) -> Self {
        Self {
            role: Role::Remote,
            settings: Settings { is_persistent: true, has_will: false, ..self.settings },
            first_filters: vec![(UPLINK.filter, 1)],
            topics: vec![DOWNLINK.topic],
            ..self
        }
    }

    fn with_common_topics(mut self, id: ClientId, scenario: &Scenario, random: &mut Rng) -> Self {
        let is_persistent = self.settings.is_persistent;
        let mut is_member = || is_persistent && random.u8(..3) == 0;
        let filters = [
            (id == 0 && scenario.has_bridge, DOWNLINK.filter),
            (is_member(), SHARED.filter),
            (scenario.has_stream && (id == 0 || is_member()), STREAM.filter),
            (scenario.burst_unit > 1 && is_persistent, BACKLOG_FILTER),
        ];
        let topics = [
            (true, SHARED.topic),
            (random.bool(), pick(random, &RETAINED_TOPICS)),
            (scenario.has_stream, STREAM.topic),
            (scenario.has_bridge, UPLINK.topic),
        ];
        let selected = |choices: [(bool, &'static str); 4]| {
            choices.into_iter().filter(|(is, _)| *is).map(|(_, text)| text)
        };
        self.first_filters.extend(selected(filters).map(|filter| (filter, 1)));
        Self {
            topics: selected(topics).chain(TOPICS).chain(TOPICS).collect(),
            filters: (0..pick(random, &[1, 1, 2, 2, 3, 6])).map(|_| pick(random, &FILTERS)).collect(),
            no_local_share: match random.u8(..32) {
                0 => 0.5,
                1..8 => 1.0,
                _ => 0.0,
            },
            ..self
        }
    }

    fn publisher(self, topics: usize) -> Self {
        Self {
            role: Role::Publisher,
            topics: (0..topics).map(numbered_topic).collect(),
            is_slow: false,
            ..self
        }
    }

    fn subscriber(mut self, number: usize, random: &mut Rng) -> Self {
        let topic = numbered_topic(number);
        if random.u8(..3) == 0 {
            self.first_filters.push((format!("device/{number}/#").leak(), 0));
        }
        Self { role: Role::Subscriber(topic), topics: vec![topic], filters: vec![topic], ..self }
    }

    /// It does not publish, because a retry in a new session would repeat a QoS 2 message.
    fn ending_sessions(self, number: usize) -> Self {
        let topic = numbered_topic(number);
        Self {
            role: Role::Subscriber(topic),
            settings: Settings { ends_sessions: true, ..self.settings },
            filters: vec![topic, topic, format!("device/{number}/#").leak(), "device/+/value"],
            ..self
        }
    }

    fn with_fixed_topics(self, id: ClientId, clients: usize, random: &mut Rng) -> Self {
        Self {
            settings: Settings { has_will: false, ..self.settings },
            first_filters: vec![(numbered_topic(id), pick(random, &[1, 1, 2]))],
            topics: vec![numbered_topic((id + 1) % clients)],
            qos_levels: pick(random, &[&[1][..], &[1], &[2]]),
            ..self
        }
    }
}
