//! The workloads. Each changes the plain scenario so that one kind of race is frequent.

use crate::faults::Fault;
use crate::scenario::{Deployment, Scenario, between, pick};
use clap::ValueEnum;
use fastrand::Rng;
use std::time::Duration;

/// The mean interval of an action that should not occur.
const NEVER: Duration = Duration::from_hours(1_000);

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Workload {
    Plain,
    SmallQueues,
    LargeBacklogs,
    ManyBacklogs,
    Stream,
    Bridge,
    Changes,
    Reconnects,
    CleanSessions,
    SlowSubscribers,
    PublisherDelay,
    Sessions,
    OldBacklogs,
}

/// How clients select their topics and filters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topics {
    /// All clients use the same few topics, with overlapping filters.
    Common,
    /// Each subscriber changes its subscriptions to one of this many topics. A third of the clients only publish, shortly
    /// before and after each request of a subscriber.
    Changing(usize),
    /// Each client keeps one subscription to its own topic, and publishes to the topic of the next client.
    Fixed,
}

impl Workload {
    pub(crate) fn select(random: &mut Rng) -> Self {
        let frequent = [Self::Plain, Self::Plain, Self::Changes, Self::Changes, Self::Reconnects];
        // The last one takes twenty times as long as the others, so it runs only on request.
        let (_, short) = Self::value_variants().split_last().expect("there are workloads");
        pick(random, &[short, &frequent].concat())
    }

    pub(crate) fn apply(self, plain: Scenario, random: &mut Rng) -> Scenario {
        match self {
            Self::Plain => plain,
            Self::SmallQueues => small_queues(plain, random),
            Self::LargeBacklogs => Scenario { clients: random.usize(2..=3), ..backlogs(plain, 20_000) },
            Self::ManyBacklogs => many_backlogs(plain),
            Self::Stream => Scenario { has_stream: true, ..plain },
            Self::Bridge => bridge(plain),
            Self::Changes => changes(plain, random),
            Self::Reconnects => reconnects(plain, random),
            Self::CleanSessions => clean_sessions(plain),
            Self::SlowSubscribers => slow_subscribers(plain, random),
            Self::PublisherDelay => publisher_delay(plain, random),
            Self::Sessions => sessions(plain, random),
            Self::OldBacklogs => old_backlogs(plain, random),
        }
    }
}

/// A connected queue holds ten times its limit, so it has room for all messages.
fn small_queues(plain: Scenario, random: &mut Rng) -> Scenario {
    let limit = pick(random, &[30, 100]);
    Scenario {
        queue_limit: Some(limit),
        messages_max: 9 * limit,
        messages_per_second: limit as u32 / 4,
        burst_unit: limit / 5,
        change_interval: plain.active_time,
        connection_time: plain.connection_time * 4,
        ..plain
    }
}

/// With failures, about a quarter of the faults cut the bridge.
fn bridge(mut plain: Scenario) -> Scenario {
    if plain.has_failures() {
        plain.faults.extend(vec![Fault::BridgeCut; plain.faults.len().div_ceil(3)]);
    }
    Scenario { has_bridge: true, ..plain }
}

/// Many queues of one partition lag.
fn many_backlogs(plain: Scenario) -> Scenario {
    Scenario {
        active_time: Duration::from_secs(15),
        clients: 28,
        messages_per_second: 1_000,
        ack_delays_ms: &[300],
        ..backlogs(plain, 3_500)
    }
}

/// Backlogs span several blocks of the queue index.
fn backlogs(plain: Scenario, messages_max: usize) -> Scenario {
    Scenario {
        partitions: 1,
        groups: 1,
        // With less than the smallest valid budget, a few messages per read would take longer than the recovery time.
        memory_budget: plain.memory_budget.map(|bytes| bytes.max(1 << 20)),
        active_time: Duration::from_secs(30),
        messages_max,
        messages_per_second: messages_max as u32 / 20,
        burst_unit: messages_max / 100,
        change_interval: Duration::from_mins(4),
        connection_time: plain.connection_time * 4,
        clean_share: 0.1,
        in_flight: 10,
        receive_maximums: &[5, 10],
        ack_delays_ms: &[30, 100, 300],
        ..plain
    }
}

/// Clients stay offline until their messages were moved to the backlog log. An owner in a cluster moves nothing in its
/// first ten minutes, so most faults follow a move.
fn old_backlogs(plain: Scenario, random: &mut Rng) -> Scenario {
    let is_cluster = matches!(plain.deployment, Deployment::Cluster(_));
    let active_time = Duration::from_mins(if is_cluster { 28 } else { 10 });
    Scenario {
        park_after_secs: Some(pick(random, &[1, 20, 90])),
        absence_max: active_time * 2 / 3,
        has_properties: random.bool(),
        active_time,
        clients: pick(random, &[4, 6, 10]),
        messages_per_second: pick(random, &[2, 5]),
        change_interval: between(random, 10_000, 200_000),
        connection_time: between(random, 3_000, 120_000),
        fault_interval: if is_cluster { Duration::from_hours(1) } else { Duration::from_mins(3) },
        clean_share: 0.1,
        sensor_share: 0.0,
        ack_delays_ms: &[0, 0, 50, 300],
        ..plain
    }
}

/// Connections stay open, so the checker knows which QoS 0 deliveries are due.
fn changes(plain: Scenario, random: &mut Rng) -> Scenario {
    Scenario {
        topics: Topics::Changing(pick(random, &[2, 6, 6])),
        active_time: Duration::from_secs(30),
        clients: 9,
        messages_per_second: 5,
        change_interval: between(random, 500, 3_000),
        connection_time: NEVER,
        fault_interval: between(random, 1_000, 5_000),
        clean_share: 0.1,
        sensor_share: 0.0,
        in_flight: 2,
        receive_maximums: &[2, 2, 100],
        ack_delays_ms: &[0, 0, 0, 500],
        ..plain
    }
}

fn reconnects(plain: Scenario, random: &mut Rng) -> Scenario {
    Scenario {
        topics: Topics::Changing(6),
        change_interval: Duration::from_secs(20),
        connection_time: between(random, 1_000, 5_000),
        sensor_share: 0.4,
        ack_delays_ms: &[0],
        ..changes(plain, random)
    }
}

/// Sessions end by Clean Start and by expiry, often with a backlog.
fn sessions(plain: Scenario, random: &mut Rng) -> Scenario {
    Scenario {
        topics: Topics::Changing(2),
        ends_sessions: true,
        has_tenants: random.u8(..3) == 0,
        has_properties: true,
        active_time: Duration::from_mins(1),
        clients: 10,
        messages_per_second: 40,
        bursts: &[1, 1, 2, 5],
        change_interval: Duration::from_secs(5),
        connection_time: between(random, 2_000, 15_000),
        fault_interval: between(random, 2_000, 30_000),
        clean_share: 0.0,
        sensor_share: pick(random, &[0.0, 0.2]),
        ack_delays_ms: &[0, 0, 50, 200],
        ..changes(plain, random)
    }
}

/// Messages are always in flight to clean sessions that disconnect only if a broker requires it.
fn clean_sessions(plain: Scenario) -> Scenario {
    Scenario {
        topics: Topics::Fixed,
        active_time: Duration::from_secs(20),
        clients: 8,
        messages_per_second: 100,
        bursts: &[1],
        change_interval: NEVER,
        connection_time: NEVER,
        clean_share: 1.0,
        sensor_share: 0.0,
        ack_delays_ms: &[0],
        ..plain
    }
}

/// Connected queues are often above their limit.
fn slow_subscribers(plain: Scenario, random: &mut Rng) -> Scenario {
    Scenario {
        topics: Topics::Fixed,
        active_time: Duration::from_secs(40),
        queue_limit: Some(20),
        clients: 6,
        messages_per_second: 60,
        bursts: &[1, 1, 5, 30, 50, 70],
        change_interval: NEVER,
        connection_time: pick(random, &[Duration::from_secs(10), NEVER]),
        clean_share: 0.0,
        sensor_share: 0.0,
        in_flight: 2,
        receive_maximums: &[2],
        ack_delays_ms: &[20, 100, 300],
        ..plain
    }
}

/// Subscribers use up their delay time and catch up again. Faults are rare, so partition groups move back for balance.
fn publisher_delay(plain: Scenario, random: &mut Rng) -> Scenario {
    Scenario {
        publisher_delay: Duration::from_secs(2),
        active_time: Duration::from_mins(2),
        clients: 8,
        messages_per_second: 60,
        bursts: &[40],
        connection_time: NEVER,
        fault_interval: Duration::from_secs(20),
        pause_interval: Duration::from_secs(8),
        slow_share: 1.0,
        ack_delays_ms: &[0],
        ..slow_subscribers(plain, random)
    }
}
