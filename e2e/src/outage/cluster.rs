//! Broker processes with named faults. A fault affects only these processes, their relays and their own Kafka.

use super::DEADLINE;
use super::network::Network;
use crate::broker::READY_LIMIT;
use crate::environment::{binary, kafka};
use crate::kafka::{KafkaCluster, Listener, Protocol, Settings};
use crate::processes::{Infrastructure, Processes, unique};
use crate::relay::LinkState;
use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use std::time::{Duration, Instant};
use tidemill_contract::config::{Config, Membership};

/// Between two checks for brokers that have exited.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The names of Kafka's listeners, one for each broker.
const LISTENERS: [&str; 5] = ["ONE", "TWO", "THREE", "FOUR", "FIVE"];

/// Brokers by their numbers.
type Brokers = &'static [usize];

/// A fault lasts until [`Cluster::heal`]. A broker that has exited needs [`Cluster::restart`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Their connections to the API server are closed, and so are new ones.
    ApiUnavailable(Brokers),
    /// Their requests to the API server get no response.
    ApiHanging(Brokers),
    /// The links between the two sets lose all bytes.
    LinksCut(Brokers, Brokers),
    /// The connections between the two sets are closed, and so are new ones.
    LinksReset(Brokers, Brokers),
    /// The links between the two sets lose every write of more than 1,000 bytes.
    LinksLoseLargePackets(Brokers, Brokers),
    /// The links between the two sets have a delay of 100 ms.
    LinksSlow(Brokers, Brokers),
    /// Their connections to Kafka pass nothing. Needs [`Setup::has_own_kafka`].
    KafkaCut(Brokers),
    /// SIGSTOP.
    Frozen(usize),
    /// SIGKILL.
    Killed(usize),
    /// SIGTERM.
    Terminated(usize),
}

#[derive(Debug, Clone)]
pub struct Setup {
    /// At most five.
    pub brokers: usize,
    pub membership: Membership,
    /// Whether the cluster starts a Kafka instead of using the shared one.
    pub has_own_kafka: bool,
}

impl Default for Setup {
    fn default() -> Self {
        Self { brokers: 3, membership: Membership::default(), has_own_kafka: false }
    }
}

pub struct Cluster {
    pub name: String,
    pub processes: Processes,
    network: Network,
    kafka: Option<KafkaCluster>,
}

impl Cluster {
    /// Starts the brokers and waits until they are ready.
    ///
    /// # Errors
    ///
    /// When a service is missing, or a broker does not become ready.
    pub async fn start(setup: Setup) -> Result<Self> {
        let (name, network) = (unique("outage"), Network::open(setup.brokers).await?);
        let listeners: Vec<_> = (0..setup.brokers).map(listener).collect();
        let (kafka, kafkas) = if setup.has_own_kafka {
            let own =
                KafkaCluster::start(Settings { listeners: listeners.clone(), ..Settings::default() }).await?;
            let servers = listeners.iter().map(|listener| own.bootstrap_servers_of(*listener)).collect();
            (Some(own), servers)
        } else {
            (None, vec![kafka()?; setup.brokers])
        };
        let behind_relay = |number: usize, config: &mut Config| {
            if let Some(peers) = &mut config.peers {
                peers.address = network.peers[number].target.to_string();
                peers.advertised = Some(network.peers[number].address.to_string());
            }
        };
        let program = binary("tidemill-broker")?;
        let infrastructure = Infrastructure { membership: setup.membership, ..Infrastructure::on(kafkas)? };
        let mut processes =
            Processes::spawn(&program, &name, infrastructure, &network.kubeconfigs, behind_relay).await?;
        for (number, broker) in processes.brokers.iter().enumerate() {
            network.set_process_id(number, broker.process_id()?);
        }
        processes.wait_until_ready().await?;
        Ok(Self { name, processes, network, kafka })
    }

    /// # Errors
    ///
    /// When the fault is a signal for a broker that has exited, or needs a Kafka that the cluster does not have.
    pub async fn inject(&mut self, fault: Fault) -> Result<()> {
        let (network, brokers) = (&self.network, &self.processes.brokers);
        match fault {
            Fault::ApiUnavailable(affected) => network.set_api(affected, LinkState::Closed),
            Fault::ApiHanging(affected) => network.set_api(affected, LinkState::Cut),
            Fault::LinksCut(one, other) => network.set_links(one, other, LinkState::Cut),
            Fault::LinksReset(one, other) => network.set_links(one, other, LinkState::Closed),
            Fault::LinksLoseLargePackets(one, other) => {
                network.set_links(one, other, LinkState::WritesUpTo(1_000));
            }
            Fault::LinksSlow(one, other) => {
                network.set_links(one, other, LinkState::Open(Duration::from_millis(100)));
            }
            Fault::KafkaCut(affected) => {
                let kafka = self.kafka.as_ref().context("the cluster uses the shared Kafka")?;
                affected.iter().try_for_each(|number| kafka.cut(listener(*number), 1))?;
            }
            Fault::Frozen(number) => brokers[number].signal(Signal::STOP)?,
            Fault::Killed(number) => brokers[number].end(Signal::KILL).await.map(drop)?,
            Fault::Terminated(number) => brokers[number].signal(Signal::TERM)?,
        }
        Ok(())
    }

    /// Ends all faults.
    ///
    /// # Errors
    ///
    /// When a signal cannot be sent.
    pub fn heal(&mut self) -> Result<()> {
        self.network.heal();
        for (number, broker) in self.processes.brokers.iter().enumerate() {
            if let Some(kafka) = &self.kafka {
                kafka.heal(listener(number), 1)?;
            }
            if broker.is_running() {
                broker.signal(Signal::CONT)?;
            }
        }
        Ok(())
    }

    /// Waits until a broker exits with an error, and restarts it as the kubelet would.
    ///
    /// # Errors
    ///
    /// When it keeps running, or exits with 0.
    pub async fn restart_after_failure(&mut self, number: usize) -> Result<()> {
        let exited = self.processes.brokers[number].wait_for_end(DEADLINE).await;
        ensure!(
            !exited.with_context(|| format!("broker {number}"))?.success(),
            "broker {number} exited with 0"
        );
        self.restart(number)
    }

    /// Starts a broker that has exited. It does not wait for readiness.
    ///
    /// # Errors
    ///
    /// When the process cannot be started.
    pub fn restart(&mut self, number: usize) -> Result<()> {
        let broker = &self.processes.brokers[number];
        broker.relaunch()?;
        self.network.set_process_id(number, broker.process_id()?);
        Ok(())
    }

    /// Restarts every broker that exits during this time.
    ///
    /// # Errors
    ///
    /// As [`Self::restart`].
    pub async fn supervise(&mut self, duration: Duration) -> Result<()> {
        let started = Instant::now();
        while started.elapsed() < duration {
            tokio::time::sleep(CHECK_INTERVAL).await;
            for number in 0..self.processes.brokers.len() {
                if !self.processes.brokers[number].is_running() {
                    self.restart(number)?;
                }
            }
        }
        Ok(())
    }

    /// Ends all faults, and supervises the brokers until all are ready and serve their share of the partition groups.
    ///
    /// # Errors
    ///
    /// When they do not within [`READY_LIMIT`].
    pub async fn recover(&mut self) -> Result<()> {
        self.heal()?;
        let started = Instant::now();
        loop {
            self.supervise(CHECK_INTERVAL).await?;
            let checked = self.check_health().await;
            if checked.is_ok() || started.elapsed() > READY_LIMIT {
                return checked.context("the cluster does not recover");
            }
        }
    }

    async fn check_health(&self) -> Result<()> {
        for broker in &self.processes.brokers {
            let status = broker.status().await?;
            let linked = status.members.iter().filter(|member| member.reachable && member.state == "Serving");
            ensure!(status.ready && linked.count() == self.processes.brokers.len(), "{status:?}");
        }
        self.processes.check_balance().await
    }
}

fn listener(broker: usize) -> Listener {
    Listener { name: LISTENERS[broker], protocol: Protocol::Plaintext }
}
