//! What a seed selects: the cluster, its clients and its faults.

use crate::faults::Fault;
use crate::workload::{Topics, Workload};
use clap::ValueEnum;
use fastrand::Rng;
use std::fmt;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deployment {
    /// One broker on the embedded store.
    Standalone,
    /// One broker on Kafka, without Leases.
    StandaloneOnKafka,
    /// This many brokers on Kafka.
    Cluster(usize),
}

/// The choices that the command line makes instead of the seed.
#[derive(Debug, clap::Args)]
pub(crate) struct Selection {
    /// Inject only these faults.
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Use only this workload.
    #[arg(long)]
    workload: Option<Workload>,
    /// Use this many brokers. A single broker is standalone.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    brokers: Option<u8>,
    /// Use this many clients.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..))]
    clients: Option<u8>,
}

impl Selection {
    /// The arguments that select the same again.
    pub(crate) fn arguments(&self) -> Vec<String> {
        fn name(value: &impl ValueEnum) -> Option<String> {
            Some(value.to_possible_value()?.get_name().to_owned())
        }
        let faults = self.faults.iter().filter_map(name).map(|fault| format!("--faults={fault}"));
        faults
            .chain(self.workload.as_ref().and_then(name).map(|workload| format!("--workload={workload}")))
            .chain(self.brokers.map(|brokers| format!("--brokers={brokers}")))
            .chain(self.clients.map(|clients| format!("--clients={clients}")))
            .collect()
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Scenario {
    pub(crate) deployment: Deployment,
    pub(crate) partitions: u16,
    pub(crate) groups: u16,
    pub(crate) connection_threads: u16,
    /// Sets the sizes of the caches. The brokers do not compare their memory with it.
    pub(crate) memory_budget: Option<u64>,
    /// `kafka.producer`.
    pub(crate) producer: &'static str,
    pub(crate) has_stream: bool,
    /// An MQTT bridge connects the brokers to a standalone broker, which has one more client.
    pub(crate) has_bridge: bool,
    /// The clients belong to isolated tenants, which use the same client IDs and topics.
    pub(crate) has_tenants: bool,
    /// `sessions.queue.messages`, if it is small.
    pub(crate) queue_limit: Option<usize>,
    /// `limits.publisherDelayMs`, if the queue limit is small.
    pub(crate) publisher_delay: Duration,
    /// `sessions.parkAfterSecs`, if it is short.
    pub(crate) park_after_secs: Option<u32>,
    /// Every second client often stays offline for up to this time.
    pub(crate) absence_max: Duration,
    /// `limits.inFlight`.
    pub(crate) in_flight: u16,
    /// Clients publish and faults occur for this time.
    pub(crate) active_time: Duration,
    pub(crate) clients: usize,
    pub(crate) topics: Topics,
    /// Subscribers use Clean Start and short Session Expiry Intervals.
    pub(crate) ends_sessions: bool,
    /// Clients of MQTT 5.0 use Message Expiry Intervals and Subscription Identifiers.
    pub(crate) has_properties: bool,
    /// The share of the clients that have clean sessions.
    pub(crate) clean_share: f32,
    /// The share of the clients that sometimes stop reading or acknowledging.
    pub(crate) slow_share: f32,
    /// The share of the connections that publish and disconnect without waiting for CONNACK.
    pub(crate) sensor_share: f32,
    /// Each client has one of these values.
    pub(crate) receive_maximums: &'static [u16],
    /// Each client delays its acknowledgments by one of these times.
    pub(crate) ack_delays_ms: &'static [u64],
    /// Of all clients together.
    pub(crate) messages_per_second: u32,
    pub(crate) messages_max: usize,
    /// The sizes of bursts, as multiples of `burst_unit` messages.
    pub(crate) bursts: &'static [usize],
    pub(crate) burst_unit: usize,
    /// The mean time between two pauses of a slow client.
    pub(crate) pause_interval: Duration,
    /// The mean time between two subscription changes of a client.
    pub(crate) change_interval: Duration,
    /// The mean time for which a client keeps its connection.
    pub(crate) connection_time: Duration,
    pub(crate) faults: Vec<Fault>,
    /// The mean time between two faults.
    pub(crate) fault_interval: Duration,
    /// The longest time in which Kafka usually commits a batch.
    pub(crate) commit_time: Duration,
    pub(crate) latency: Duration,
    pub(crate) scheduling_delay: Duration,
    pub(crate) socket_bytes: usize,
}

pub(crate) fn pick<T: Copy>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())]
}

/// The time to the next event, if events are independent and `mean` apart.
pub(crate) fn interval(random: &mut Rng, mean: Duration) -> Duration {
    mean.mul_f64(-(1.0 - random.f64()).ln())
}

/// A duration of which each order of magnitude in the range is equally likely.
pub(crate) fn between(random: &mut Rng, shortest_ms: u32, longest_ms: u32) -> Duration {
    let ratio = f64::from(longest_ms) / f64::from(shortest_ms);
    Duration::from_millis(shortest_ms.into()).mul_f64(ratio.powf(random.f64()))
}

impl Deployment {
    pub(crate) fn brokers(self) -> usize {
        if let Self::Cluster(brokers) = self { brokers } else { 1 }
    }
}

impl Scenario {
    pub(crate) fn new(random: &mut Rng, selection: &Selection) -> Self {
        let plain = Self::plain(random, selection.brokers);
        let workload = Workload::select(random);
        let mut scenario = selection.workload.unwrap_or(workload).apply(plain, random);
        if !selection.faults.is_empty() {
            scenario.faults.clone_from(&selection.faults);
        }
        scenario.faults.retain(|fault| {
            fault.applies_to(scenario.deployment) && (scenario.has_bridge || *fault != Fault::BridgeCut)
        });
        Self { clients: selection.clients.map_or(scenario.clients, usize::from), ..scenario }
    }

    fn plain(random: &mut Rng, brokers: Option<u8>) -> Self {
        let deployment = match random.u8(..16) {
            0 | 1 => Deployment::Standalone,
            2 => Deployment::StandaloneOnKafka,
            _ => Deployment::Cluster(pick(random, &[2, 2, 2, 2, 2, 3, 3, 3, 3, 3, 4, 5])),
        };
        let deployment = match brokers {
            None => deployment,
            Some(1) => pick(random, &[Deployment::Standalone, Deployment::StandaloneOnKafka]),
            Some(brokers) => Deployment::Cluster(brokers.into()),
        };
        // Each seed has only some kinds of faults, so that those are frequent.
        let (has_failures, share) = (random.u8(..3) > 0, pick(random, &[0.15, 0.4, 1.0]));
        let is_possible =
            |fault: &Fault| fault.applies_to(deployment) && (has_failures || !fault.is_failure());
        let faults = Fault::ALL.into_iter().filter(is_possible);
        let groups = random.u16(1..=4);
        Self {
            deployment,
            faults: faults
                .filter(|fault| random.f64() < if fault.is_failure() { share } else { 0.6 })
                .collect(),
            partitions: groups * random.u16(1..=2),
            groups,
            connection_threads: random.u16(1..=2),
            producer: pick(random, &["native", "native", "native", "librdkafka"]),
            memory_budget: pick(random, &[None, None, Some(100_000), Some(4_000_000)]),
            has_stream: false,
            has_bridge: false,
            has_tenants: false,
            queue_limit: None,
            park_after_secs: None,
            absence_max: Duration::ZERO,
            // A pause whose end is lost with a peer link lasts this long, so it must be below the recovery time.
            publisher_delay: Duration::from_mins(1),
            in_flight: pick(random, &[10, 100]),
            active_time: Duration::from_mins(1),
            topics: Topics::Common,
            ends_sessions: false,
            has_properties: false,
            clean_share: 0.33,
            slow_share: 0.33,
            sensor_share: 0.125,
            receive_maximums: &[2, 10, 100, u16::MAX],
            ack_delays_ms: &[0, 0, 0, 0, 5, 50],
            pause_interval: Duration::from_secs(15),
            messages_max: usize::MAX,
            bursts: &[1, 1, 1, 1, 2, 3, 7, 24],
            burst_unit: 1,
            clients: pick(random, &[3, 3, 4, 4, 6, 10, 20]),
            messages_per_second: pick(random, &[10, 30, 100]),
            change_interval: between(random, 200, 5_000),
            connection_time: between(random, 2_000, 200_000),
            fault_interval: between(random, 1_000, 10_000),
            commit_time: Duration::from_millis(pick(random, &[0, 3, 30])),
            latency: Duration::from_micros(pick(random, &[200, 1_000, 5_000])),
            scheduling_delay: Duration::from_millis(pick(random, &[0, 2, 20])),
            socket_bytes: pick(random, &[16, 64, 1_024]) * 1_024,
        }
    }

    /// The remote broker of the bridge.
    pub(crate) fn of_hub(&self) -> Self {
        Self { deployment: Deployment::Standalone, has_bridge: false, ..self.clone() }
    }

    /// Whether brokers or links fail. Otherwise there are only delays.
    pub(crate) fn has_failures(&self) -> bool {
        self.faults.iter().any(|fault| fault.is_failure())
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.deployment {
            Deployment::Standalone => write!(formatter, "a standalone broker")?,
            Deployment::StandaloneOnKafka => write!(formatter, "a standalone broker on Kafka")?,
            Deployment::Cluster(brokers) => write!(formatter, "{brokers} brokers on Kafka")?,
        }
        let Self { partitions, groups, clients, messages_per_second, .. } = self;
        write!(
            formatter,
            ", {partitions} partitions in {groups} groups, {clients} clients, {messages_per_second} messages/s"
        )?;
        if let Some(limit) = self.queue_limit {
            write!(formatter, ", a queue limit of {limit}")?;
        }
        let features = [
            (self.burst_unit > 1, "large bursts"),
            (self.topics != Topics::Common, "separate topics"),
            (self.ends_sessions, "sessions that end"),
            (self.park_after_secs.is_some(), "old backlogs"),
            (self.has_tenants, "tenants"),
            (self.memory_budget.is_some(), "small caches"),
            (self.has_stream, "a stream"),
            (self.has_bridge, "a bridge"),
            (
                self.producer != "native" && self.deployment != Deployment::Standalone,
                "the librdkafka producer",
            ),
        ];
        features.iter().filter(|(has, _)| *has).try_for_each(|(_, text)| write!(formatter, ", {text}"))?;
        write!(formatter, ", {}", if self.has_failures() { "failures" } else { "only delays" })
    }
}
