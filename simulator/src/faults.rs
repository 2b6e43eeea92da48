//! The faults, and the task that injects them.

use crate::brokers::{Broker, HUB, address_of};
use crate::history::Recorder;
use crate::kafka::{self, Delay, Kafka};
use crate::kubernetes::{self, Kubernetes};
use crate::requests::Requests;
use crate::run::CLIENTS;
use crate::scenario::{Deployment, Scenario, between, interval, pick};
use crate::workload::Topics;
use fastrand::Rng;
use kafka_protocol::messages::ApiKey;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tidemill_simulated_system::{Process, cut, reset, slow_down};
use tokio::time::{sleep, timeout};

/// The longest fault. It exceeds the Lease duration and the timeouts of requests.
pub(crate) const LONGEST: Duration = Duration::from_secs(20);
/// A second fault often starts within this time, before a timeout has detected the first.
const OVERLAP_TIME: Duration = Duration::from_secs(2);
/// An owner has committed and trimmed after a move within this time.
const MOVE_TIME: Duration = Duration::from_secs(1);
/// Without faults, a cluster has started after this time.
const START_TIME: Duration = Duration::from_millis(1_500);

macro_rules! faults {
    ($($name:ident $text:literal,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
        pub(crate) enum Fault { $($name,)* }

        impl Fault {
            pub(crate) const ALL: [Self; [$($text,)*].len()] = [$(Self::$name,)*];
        }

        impl fmt::Display for Fault {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(match self { $(Self::$name => $text,)* })
            }
        }
    };
}

// `is_failure` and `applies_to` depend on this order.
faults! {
    SlowPeerLink "slow peer link",
    SlowProduce "slow Produce",
    SlowFetch "slow Fetch",
    SlowListOffsets "slow ListOffsets",
    Crash "crash",
    Drain "SIGTERM",
    Freeze "frozen broker",
    StalledThread "stalled thread",
    ClientCut "cut to the clients",
    ClientReset "reset of client connections",
    BridgeCut "cut to the remote broker of a bridge",
    KafkaCut "cut to Kafka",
    KafkaReset "reset of Kafka connections",
    KafkaFreeze "frozen Kafka node",
    LeaderChange "change of Kafka leaders",
    NodeLoss "lost node",
    NodePause "paused node",
    PeerCut "one-way cut between peers",
    PeerReset "reset of a peer link",
    Isolation "cut to all peers",
    ApiCut "cut to the Kubernetes API",
    ApiFreeze "frozen Kubernetes API",
    LeaseDeletion "deleted Lease",
}

impl Fault {
    /// Whether it can close a connection or a link. The others only delay.
    pub(crate) fn is_failure(self) -> bool {
        self >= Self::Crash
    }

    pub(crate) fn applies_to(self, deployment: Deployment) -> bool {
        match deployment {
            Deployment::Standalone => (Self::Crash..=Self::BridgeCut).contains(&self),
            Deployment::StandaloneOnKafka => (Self::SlowProduce..=Self::LeaderChange).contains(&self),
            Deployment::Cluster(_) => true,
        }
    }
}

pub(crate) struct Injector {
    pub(crate) brokers: Vec<Rc<Broker>>,
    pub(crate) kafka: Kafka,
    pub(crate) kubernetes: Kubernetes,
    pub(crate) recorder: Recorder,
    pub(crate) requests: Requests,
    pub(crate) random: Rng,
}

impl Injector {
    /// Injects faults until it is dropped.
    pub(crate) async fn run(&mut self, scenario: &Scenario) {
        // An early fault can delay the start for most of the run.
        if self.random.u8(..8) > 0 {
            sleep(START_TIME).await;
        }
        while !scenario.faults.is_empty() {
            let pause = interval(&mut self.random, scenario.fault_interval);
            let mut broker = match timeout(pause, self.during_move()).await {
                Ok(mover) => mover,
                Err(_) => self.pick_broker(),
            };
            if matches!(scenario.topics, Topics::Changing(_)) {
                let requested = self.requests.next().await;
                if self.random.bool() {
                    broker = Rc::clone(&self.brokers[requested]);
                }
            }
            // Many races need a second fault during the first, mostly at the same broker.
            while let Some(process) = broker.process() {
                let fault = pick(&mut self.random, &scenario.faults);
                let shortest_ms = pick(&mut self.random, &[100, 100, 2_000, 2_000, 10_000]);
                let duration = between(&mut self.random, shortest_ms, LONGEST.as_millis() as u32);
                let detail = self.inject(fault, &broker, process, duration);
                self.recorder.fault(
                    fault,
                    duration,
                    format!("{fault} at {}, {duration:.2?}{detail}", broker.name),
                );
                if self.random.bool() {
                    break;
                }
                let longest = pick(&mut self.random, &[duration, duration.min(OVERLAP_TIME)]);
                sleep(longest.mul_f64(self.random.f64().powi(2))).await;
                if self.random.bool() {
                    broker = self.pick_broker();
                }
            }
        }
        std::future::pending().await
    }

    /// Returns a broker shortly after it has sent records to the backlog log: before, during or after their commit.
    async fn during_move(&mut self) -> Rc<Broker> {
        loop {
            let address = self.kafka.next_move().await;
            let mover = self.brokers.iter().find(|broker| address == Some((*broker.address.ip()).into()));
            if let Some(mover) = mover.filter(|_| self.random.u8(..6) == 0).cloned() {
                sleep(MOVE_TIME.mul_f64(self.random.f64().powi(2))).await;
                return mover;
            }
        }
    }

    fn pick_broker(&mut self) -> Rc<Broker> {
        Rc::clone(&self.brokers[self.random.usize(..self.brokers.len())])
    }

    /// Returns the further choices that it has made.
    fn inject(&mut self, fault: Fault, broker: &Broker, process: Process, duration: Duration) -> String {
        let own = *broker.address.ip();
        let peers: Vec<_> =
            self.brokers.iter().map(|peer| *peer.address.ip()).filter(|peer| *peer != own).collect();
        let peer = self.random.choice(&peers).copied().unwrap_or(own);
        let (node, api) = (self.random.usize(..kafka::NODES.len()), *kubernetes::ADDRESS.ip());
        match fault {
            Fault::SlowPeerLink => {
                let delay = between(&mut self.random, 10, 400);
                slow_down(own, peer, delay, duration);
                return format!(", by {delay:.0?} to {peer}");
            }
            Fault::SlowProduce => return self.delay(ApiKey::Produce, own, duration),
            Fault::SlowFetch => return self.delay(ApiKey::Fetch, own, duration),
            Fault::SlowListOffsets => return self.delay(ApiKey::ListOffsets, own, duration),
            Fault::Crash => process.kill(),
            Fault::Drain => {
                broker.replace_pod_after(duration);
                broker.terminate();
            }
            Fault::Freeze => process.freeze(duration),
            Fault::StalledThread => process.stall_thread(duration),
            Fault::ClientCut => return self.cut(own, &[CLIENTS], duration),
            Fault::ClientReset => reset(own, CLIENTS),
            Fault::BridgeCut => return self.cut(own, &[*address_of(HUB).ip()], duration),
            Fault::KafkaCut => return self.cut(own, &kafka::NODES, duration),
            Fault::KafkaReset => kafka::NODES.into_iter().for_each(|node| reset(own, node)),
            Fault::KafkaFreeze => self.kafka.processes[node].freeze(duration),
            Fault::LeaderChange => {
                self.kafka.move_leaders(node, duration);
                if self.random.bool() {
                    // The other brokers cannot reach the previous leader, so they find the new one first.
                    for other in peers {
                        reset(other, kafka::NODES[node]);
                        cut(other, kafka::NODES[node], duration);
                    }
                    return ", and only this broker reaches the previous leader".to_owned();
                }
            }
            Fault::NodeLoss => {
                cut_off(own, &peers, duration);
                broker.replace_pod_after(duration);
                process.kill();
            }
            Fault::NodePause => {
                cut_off(own, &peers, duration);
                process.freeze(duration);
            }
            Fault::PeerCut => {
                cut(own, peer, duration);
                return format!(", to {peer}");
            }
            Fault::PeerReset => {
                reset(own, peer);
                return format!(", to {peer}");
            }
            Fault::Isolation => return self.cut(own, &peers, duration),
            Fault::ApiCut => return self.cut(own, &[api], duration),
            Fault::ApiFreeze => self.kubernetes.process.freeze(duration),
            Fault::LeaseDeletion => return self.delete_lease(duration),
        }
        String::new()
    }

    /// The operator recreates the Lease after `duration`.
    fn delete_lease(&mut self, duration: Duration) -> String {
        let leases = self.kubernetes.leases.clone();
        let Some(name) = self.random.choice(leases.names()) else { return String::new() };
        leases.delete(&name);
        let lease = kubernetes::new_lease(&name, 0);
        tokio::task::spawn_local(async move {
            sleep(duration).await;
            leases.store(lease);
        });
        format!(", {name}")
    }

    fn cut(&mut self, own: Ipv4Addr, others: &[Ipv4Addr], duration: Duration) -> String {
        let directions = [(true, false, ", outgoing"), (false, true, ", incoming"), (true, true, "")];
        let (is_outgoing, is_incoming, text) = pick(&mut self.random, &directions);
        others.iter().filter(|_| is_outgoing).for_each(|other| cut(own, *other, duration));
        others.iter().filter(|_| is_incoming).for_each(|other| cut(*other, own, duration));
        text.to_owned()
    }

    fn delay(&mut self, api: ApiKey, own: Ipv4Addr, duration: Duration) -> String {
        let (client, is_of_response) = ((self.random.u8(..4) > 0).then_some(own), self.random.bool());
        self.kafka.delay(Delay { api, client, is_of_response, until: Instant::now() + duration });
        let scope = if client.is_some() { "" } else { " of all brokers" };
        format!(", {}{scope}", if is_of_response { "responses" } else { "requests" })
    }
}

/// Cuts all links of a broker in both directions.
fn cut_off(own: Ipv4Addr, peers: &[Ipv4Addr], duration: Duration) {
    for &other in peers.iter().chain(&kafka::NODES).chain([&CLIENTS, kubernetes::ADDRESS.ip()]) {
        cut(own, other, duration);
        cut(other, own, duration);
    }
}
