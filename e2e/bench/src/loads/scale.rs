//! A large cluster on one machine: its memory, its CPU use at rest, and the pauses when a broker is killed or stopped.

pub(crate) mod idle;

use crate::clients::{Publishers, listen, persistent, server, subscriber};
use crate::cpu::Cpu;
use crate::runner::Load;
use crate::servers::{Brokers, Run};
use crate::table::{Figures, MIB};
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use idle::{IdleClients, Plan};
use rustix::process::{Resource, Signal, getrlimit};
use std::time::Duration;
use tidemill_core::partition::Partitioning;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::wait::until;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::messages::Messages;
use tidemill_load::pair::Pace;

/// Each has one partition.
pub(crate) const GROUPS: u16 = 64;
/// The limit for each step of the scenario.
const TIMEOUT: Duration = Duration::from_secs(600);
const REST: Duration = Duration::from_secs(20);
/// Broker 0 is killed and broker 1 is stopped.
const LOST: usize = 2;
/// At least what a broker with 64 partition groups reserves for itself.
const RESERVED_DESCRIPTORS: u64 = 2_600;

/// Each connection has a clean session with one subscription.
pub(crate) fn cluster(connections: u64) -> impl Load {
    async move |run: &Run| {
        let (brokers, connections) =
            (run.size(run.backends.setup.brokers.into()).max(4), run.size(connections));
        let needed = connections.div_ceil(brokers - LOST as u64) + RESERVED_DESCRIPTORS;
        let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        ensure!(needed <= limit, "a broker needs {needed} open files, but `ulimit -Hn` is {limit}; raise it");
        let mut cluster = run.start_cluster(brokers.try_into()?).await?;
        measure(&mut cluster.brokers, connections / brokers).await.with_context(|| cluster.warnings())
    }
}

async fn measure(brokers: &mut [Broker], clients_each: u64) -> Result<Figures> {
    wait_for_groups(brokers, usize::from(GROUPS).div_ceil(brokers.len())).await?;
    let (all, count) = (Brokers::of(&*brokers)?, brokers.len() as f64);
    let (empty, ports) =
        (all.resident_bytes()?, Vec::from_iter(all.servers.iter().map(|server| server.port)));
    // One process at a time. With all brokers saturated together, Kafka would get too small a share of the cores.
    let mut clients = Vec::new();
    for &port in &ports {
        clients.push(
            IdleClients::start(Plan { clients: clients_each, port, fallback: ports[LOST..].to_vec() })
                .await?,
        );
    }
    // The last routes may still be in flight.
    tokio::time::sleep(REST / 4).await;
    let (cpu, subscribed) = (Cpu::percent(&all.pids, REST).await?, all.resident_bytes()?);
    let killed = lose(brokers, 0, Signal::KILL, &mut clients).await?;
    let stopped = lose(brokers, 1, Signal::TERM, &mut clients).await?;
    Ok(vec![
        ("MiB per broker without clients", empty / count / MIB),
        ("MiB per broker with all clients", subscribed / count / MIB),
        ("% of a core at rest, mean of the brokers", cpu / count),
        ("SIGKILL: longest pause of a session at another broker, ms", killed.0),
        ("SIGKILL: its clients offline p99, ms", killed.1),
        ("SIGTERM: longest pause of a session at another broker, ms", stopped.0),
        ("SIGTERM: its clients offline p99, ms", stopped.1),
    ])
}

/// Waits until `brokers` serve all partition groups, and none serves more than `each_max`.
async fn wait_for_groups(brokers: &[Broker], each_max: usize) -> Result<()> {
    until("an owner for every partition group", TIMEOUT, || async {
        // The default interval between the checks would be a noticeable load on so many brokers.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let statuses = try_join_all(brokers.iter().map(Broker::status)).await?;
        let served = statuses
            .iter()
            .map(|status| status.partition_groups.iter().filter(|group| group.serving).count());
        let served: Vec<usize> = served.collect();
        let is_complete = served.iter().sum::<usize>() == usize::from(GROUPS);
        ensure!(is_complete && served.iter().all(|count| *count <= each_max), "{served:?}");
        Ok(Some(()))
    })
    .await
}

/// Ends broker `number`, and waits until its partition groups are served and its clients have subscribed again. Returns
/// the longest pause of its persistent sessions and the offline time of its clients, in milliseconds.
async fn lose(
    brokers: &mut [Broker],
    number: usize,
    signal: Signal,
    clients: &mut [IdleClients],
) -> Result<(f64, f64)> {
    // Each of its partition groups gets one session. Traffic in all groups would saturate two cores by itself.
    let mut servers = Vec::from_iter(brokers[LOST..].iter().map(|broker| server(broker.mqtt())));
    let (partitioning, mut sessions) = (Partitioning::new(GROUPS, GROUPS)?, Vec::new());
    // A new owner may deliver messages again.
    let inbox = Inbox::new(Order::AllowsDuplicates, 64);
    for (owned, server) in brokers[number].status().await?.partition_groups.iter().zip(servers.iter().cycle())
    {
        let mut ids = (0..u32::MAX).map(|suffix| format!("probe-{number}-{suffix}"));
        let id = ids.find(|id| partitioning.group_of_client(id).0 == owned.group).context("a client ID")?;
        let topic = format!("probe/{number}/{}", sessions.len());
        sessions.push(subscriber(&persistent(server, id), &topic, 1, (&inbox, 0)).await?);
    }
    ensure!(!sessions.is_empty(), "broker {number} owns no partition group");
    servers.rotate_left(1);
    let mut publishers = Publishers::connect(&servers, sessions.len() as u64).await?;
    let (_sessions, pace) = (listen(sessions, &inbox), Pace::Every(Duration::from_millis(100)));
    let probes = Messages { pace, wait: TIMEOUT, ..Messages::to(&format!("probe/{number}/{{}}")) };
    let failover = async {
        brokers[number].signal(signal)?;
        brokers[number].wait_for_end(TIMEOUT).await?;
        wait_for_groups(&brokers[number + 1..], GROUPS.into()).await
    };
    let recovery = async {
        let _stop = probes.stop.clone().drop_guard();
        tokio::try_join!(failover, clients[number].wait_for_reconnects())
    };
    let ((sent, _), ((), offline)) = tokio::try_join!(publishers.send(&probes), recovery)?;
    inbox.wait_for(sent).await?;
    for others in clients {
        ensure!(!others.has_reconnected().await, "a client of a remaining broker was disconnected");
    }
    Ok((inbox.take_latencies().millis(100), offline.millis(99)))
}
