//! A large cluster on one machine: memory for each connection and route, CPU at rest, and the pauses when one broker is
//! killed and another one is stopped with SIGTERM.

pub(crate) mod load;

use crate::table::Figure;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use load::{Load, Plan};
use rustix::process::{Resource, Signal, getrlimit};
use std::cell::Cell;
use std::time::{Duration, Instant};
use tidemill_contract::config::{Config, Membership};
use tidemill_core::partition::{PartitionGroup, Partitioning};
use tidemill_e2e::broker::Broker;
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::{Processes, Surroundings, unique};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::until;

pub(crate) const ROW: &str = "scale";

/// The limit for each step of the scenario.
const PATIENCE: Duration = Duration::from_secs(600);
const REST: Duration = Duration::from_secs(20);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// Broker 0 is killed and broker 1 is stopped.
const LOST: usize = 2;
/// At least what a broker with 64 partition groups reserves for itself.
const RESERVED_DESCRIPTORS: u64 = 2_600;

/// The sizes of the benchmark `scale`.
#[derive(Debug, Clone, Copy, clap::Args)]
#[group(id = "scale")]
pub(crate) struct Sizes {
    /// Broker processes of the benchmark "scale".
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u16).range(4..=64))]
    brokers: u16,
    /// Partition groups of the benchmark "scale", with one partition each.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=64))]
    groups: u16,
    /// Client connections of the benchmark "scale", with one subscription each.
    #[arg(long, default_value_t = 250_000, value_parser = clap::value_parser!(u32).range(64..))]
    connections: u32,
}

impl Sizes {
    /// Checks that the remaining brokers can take all connections.
    fn check(self) -> Result<()> {
        let each = u64::from(self.connections).div_ceil(u64::from(self.brokers) - LOST as u64);
        let (needed, limit) = (each + RESERVED_DESCRIPTORS, getrlimit(Resource::Nofile).maximum);
        let limit = limit.unwrap_or(u64::MAX);
        ensure!(
            needed <= limit,
            "a broker needs {needed} open files, but `ulimit -Hn` is {limit}; raise it, or use more --brokers or \
             fewer --connections"
        );
        // Each broker has a port of its own, so a local port can be used once for each broker.
        let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")?;
        let bounds: Vec<u64> = range.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        let ports = bounds.last().zip(bounds.first()).map_or(0, |(last, first)| last - first + 1);
        ensure!(
            each <= ports,
            "a broker gets {each} connections, but net.ipv4.ip_local_port_range has {ports} ports; widen it, or use \
             more --brokers or fewer --connections"
        );
        Ok(())
    }
}

/// Runs the scenario once.
///
/// # Errors
///
/// When the machine's limits are too low, a message is lost, or a remaining broker disconnects a client.
pub(crate) async fn run(sizes: Sizes, kafka: &str) -> Result<Vec<Figure>> {
    sizes.check()?;
    let mut cluster = start(sizes, kafka).await?;
    let measured = measure(&mut cluster, sizes).await;
    measured.with_context(|| cluster.warnings())
}

async fn start(sizes: Sizes, kafka: &str) -> Result<Processes> {
    let kafkas = vec![kafka.to_owned(); sizes.brokers.into()];
    let surroundings = Surroundings { membership: Membership::default(), ..Surroundings::on(kafkas)? };
    let resize = |_, config: &mut Config| {
        if let Some(kafka) = &mut config.kafka {
            (kafka.partitions, kafka.partition_groups) = (sizes.groups, Some(sizes.groups));
        }
    };
    eprintln!("starting {} brokers", sizes.brokers);
    Processes::start_with(&unique("scale"), surroundings, resize).await
}

async fn measure(cluster: &mut Processes, sizes: Sizes) -> Result<Vec<Figure>> {
    wait_for_groups(&cluster.brokers, sizes.groups, sizes.groups.div_ceil(sizes.brokers)).await?;
    let (connections, brokers) = (f64::from(sizes.connections), f64::from(sizes.brokers));
    let resident =
        |cluster: &Processes| cluster.brokers.iter().map(Broker::resident_bytes).sum::<Result<f64>>();

    eprintln!("opening {} connections", sizes.connections);
    let empty = resident(cluster)?;
    let ports: Vec<u16> = cluster.brokers.iter().map(|broker| broker.mqtt().port).collect();
    let plans = (0..sizes.brokers).map(|broker| Plan {
        clients: (broker.into()..sizes.connections).step_by(sizes.brokers.into()).count(),
        port: ports[usize::from(broker)],
        fallback_ports: ports[LOST..].to_vec(),
    });
    // One process at a time. With all brokers saturated together, Kafka would get too small a share of the cores.
    let mut loads = Vec::new();
    for plan in plans {
        loads.push(Load::connect(plan).await?);
    }
    let connected = resident(cluster)?;
    eprintln!("subscribing");
    for load in &mut loads {
        load.subscribe().await?;
    }
    let (mean_cpu, highest_cpu) = cpu_at_rest(&cluster.brokers).await?;
    let subscribed = resident(cluster)?;

    eprintln!("killing a broker");
    let killed = lose(cluster, 0, Signal::KILL, &mut loads, sizes.groups).await?;
    eprintln!("stopping a broker");
    let stopped = lose(cluster, 1, Signal::TERM, &mut loads, sizes.groups).await?;
    Ok(vec![
        Figure::new("MiB per broker without clients", empty / brokers / 1_048_576.0),
        Figure::new("MiB per broker with all clients", subscribed / brokers / 1_048_576.0),
        Figure::new("bytes per connection, host and owner together", (connected - empty) / connections),
        Figure::new("bytes per route and broker", (subscribed - connected) / connections / brokers),
        Figure::new("% of a core at rest, mean of the brokers", mean_cpu),
        Figure::new("% of a core at rest, busiest broker", highest_cpu),
        Figure::new("SIGKILL: longest pause of a session at another broker, ms", killed.pause_millis),
        Figure::new("SIGKILL: its clients offline p99, ms", killed.offline_millis),
        Figure::new("SIGTERM: longest pause of a session at another broker, ms", stopped.pause_millis),
        Figure::new("SIGTERM: its clients offline p99, ms", stopped.offline_millis),
    ])
}

/// Waits until `brokers` serve all partition groups, and none serves more than `each_max`.
async fn wait_for_groups(brokers: &[Broker], groups: u16, each_max: u16) -> Result<()> {
    until("an owner for every partition group", PATIENCE, || async {
        // The default interval between the checks would be a noticeable load on so many brokers.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let statuses = try_join_all(brokers.iter().map(Broker::status)).await?;
        let served = statuses
            .iter()
            .map(|status| status.partition_groups.iter().filter(|group| group.serving).count());
        let served: Vec<usize> = served.collect();
        let is_complete = served.iter().sum::<usize>() == usize::from(groups);
        ensure!(is_complete && served.iter().all(|count| *count <= usize::from(each_max)), "{served:?}");
        Ok(Some(()))
    })
    .await
}

/// The mean and the highest CPU use of the brokers, in percent of a core.
async fn cpu_at_rest(brokers: &[Broker]) -> Result<(f64, f64)> {
    let used = || brokers.iter().map(Broker::cpu_micros).collect::<Result<Vec<_>>>();
    // The last routes may still be in flight.
    tokio::time::sleep(REST / 4).await;
    let (before, since) = (used()?, Instant::now());
    tokio::time::sleep(REST).await;
    let percent = |(after, before): (f64, f64)| (after - before) / since.elapsed().as_secs_f64() / 1e4;
    let percents: Vec<f64> = used()?.into_iter().zip(before).map(percent).collect();
    Ok((percents.iter().sum::<f64>() / percents.len() as f64, percents.into_iter().fold(0.0, f64::max)))
}

struct Pauses {
    pause_millis: f64,
    offline_millis: f64,
}

/// Ends broker `number`. Completes when its partition groups are served and its clients have subscribed again.
async fn lose(
    cluster: &mut Processes,
    number: usize,
    signal: Signal,
    loads: &mut [Load],
    groups: u16,
) -> Result<Pauses> {
    // Traffic in all partition groups would saturate two cores by itself.
    let owned = cluster.brokers[number].status().await?.partition_groups;
    ensure!(!owned.is_empty(), "broker {number} owns no partition group to measure; use more --groups");
    let owned = owned.iter().map(|owned| PartitionGroup(owned.group));
    let mut probes = Probe::of_groups(&cluster.endpoints()[LOST..], groups, owned, number).await?;
    let is_over = Cell::new(false);
    let failure = async {
        cluster.brokers[number].signal(signal)?;
        cluster.brokers[number].wait_for_end(PATIENCE).await?;
        wait_for_groups(&cluster.brokers[number + 1..], groups, groups).await?;
        let offline = loads[number].wait_for_reconnects().await?;
        is_over.set(true);
        Ok(offline)
    };
    let probing = try_join_all(probes.iter_mut().map(|probe| probe.longest_pause(&is_over)));
    let (offline, pauses) = tokio::try_join!(failure, probing)?;
    for load in loads {
        let disconnects = load.take_offline_micros().await?.len();
        ensure!(disconnects == 0, "{disconnects} clients of a remaining broker were disconnected");
    }
    Ok(Pauses {
        pause_millis: pauses.into_iter().max().unwrap_or_default().as_secs_f64() * 1e3,
        offline_millis: Latencies::new(offline).micros(99) / 1e3,
    })
}

/// A persistent session and its publisher, at two brokers that keep running.
struct Probe {
    topic: String,
    subscriber: RawClient,
    publisher: RawClient,
    sent: u32,
}

impl Probe {
    async fn of_groups(
        endpoints: &[Endpoint],
        groups: u16,
        probed: impl Iterator<Item = PartitionGroup>,
        round: usize,
    ) -> Result<Vec<Self>> {
        let partitioning = Partitioning::new(groups, groups)?;
        let ids = probed.filter_map(|group| {
            (0..u32::MAX)
                .map(|number| format!("probe-{round}-{number}"))
                .find(|id| partitioning.group_of_client(id) == group)
        });
        let at = |number: usize| &endpoints[number % endpoints.len()];
        let probes = ids.enumerate().map(async |(number, id)| {
            let (mut subscriber, _) = RawClient::connect(at(number), 4, &id, false).await?;
            let (mut publisher, _) = RawClient::connect(at(number + 1), 4, &format!("{id}-p"), true).await?;
            subscriber.set_patience(PATIENCE);
            publisher.set_patience(PATIENCE);
            ensure!(subscriber.subscribe(&id, 1).await? == 1, "SUBSCRIBE was rejected");
            Ok(Self { topic: id, subscriber, publisher, sent: 0 })
        });
        try_join_all(probes).await
    }

    /// The longest time from a PUBLISH to its delivery.
    async fn longest_pause(&mut self, is_over: &Cell<bool>) -> Result<Duration> {
        let mut longest = Duration::ZERO;
        while !is_over.get() {
            self.sent += 1;
            let (payload, started) = (self.sent.to_be_bytes(), Instant::now());
            self.publisher.publish(&self.topic, &payload, 1, false).await?;
            // A new owner may deliver earlier messages again.
            while self.subscriber.next_delivery().await?.payload[..] != payload {}
            longest = longest.max(started.elapsed());
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        Ok(longest)
    }
}
