//! A fleet of devices with persistent sessions. docs/performance.md#fleet describes the workload.

use crate::clients::{Publishers, concurrently, listen, persistent, subscriber};
use crate::cpu::Cpu;
use crate::servers::{Brokers, Run};
use crate::table::{Figure, Figures, MIB};
use anyhow::{Result, bail};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_e2e::processes::unique;
use tidemill_load::client::Client;
use tidemill_load::inbox::{Inbox, Order};
use tidemill_load::messages::Messages;
use tidemill_load::pair::Pace;
use tidemill_load::peer::Peer;
use tidemill_load::wire::Arrival;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const DEVICES: u64 = 10_000;
const CONNECTING_MAX: usize = 200;
const PAYLOAD_BYTES: usize = 200;
/// Each device publishes once in this time.
const PERIOD: Duration = Duration::from_secs(10);

struct Fleet {
    /// The prefix of client IDs and topics.
    name: String,
    devices: u64,
    telemetry: Arc<Inbox>,
    commands: Arc<Inbox>,
    broadcast: Arc<Inbox>,
    reconnect: CancellationToken,
    stop: CancellationToken,
    connecting: Semaphore,
    /// Each device adds one permit.
    reconnected: Semaphore,
}

/// Only creates the sessions of the devices.
pub(crate) async fn sessions(run: &Run) -> Result<Figures> {
    let (_, connected) = Fleet::new(run).connect_devices(run.brokers().await?).await?;
    // The brokers store the disconnects.
    sleep(Duration::from_secs(6)).await;
    Ok(vec![connected])
}

pub(crate) async fn traffic(run: &Run) -> Result<Figures> {
    let (fleet, brokers) = (Fleet::new(run), run.brokers().await?);
    let (name, (devices, connected), mut members) =
        (&fleet.name, fleet.connect_devices(brokers).await?, Vec::new());
    for number in 0..3 {
        let client = persistent(brokers.at(number), format!("{name}-member-{number}"));
        let filter = format!("$share/back-end/{name}/telemetry/+");
        members.push(subscriber(&client, &filter, 1, (&fleet.telemetry, 0)).await?);
    }
    let _members = listen(members, &fleet.telemetry);
    let mut commander = Peer::connect(&persistent(brokers.at(0), format!("{name}-commander"))).await?;
    let commands = Messages {
        topics: (0..fleet.devices).map(|number| format!("{name}/command/{number}")).collect(),
        ..fleet.messages("", Duration::from_millis(10))
    };
    let start =
        |(number, peer)| Arc::clone(&fleet).run_device(number, peer, fleet.device(brokers, number, 1));
    let mut devices: JoinSet<_> = devices.into_iter().map(start).collect();
    let phases = async {
        let figures = tokio::select! {
            figures = fleet.run_phases(brokers) => figures?,
            Some(ended) = devices.join_next() => ended?.and_then(|_| bail!("a device stopped early"))?,
        };
        fleet.stop.cancel();
        anyhow::Ok(figures)
    };
    let (figures, _) = tokio::try_join!(phases, commander.publish(&commands))?;
    let devices = devices.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
    let (published, _devices) = (devices.iter().map(Peer::published).sum(), listen(devices, &fleet.commands));
    tokio::try_join!(fleet.telemetry.wait_for(published), fleet.commands.wait_for(commander.published()))?;
    Ok([vec![connected], figures].concat())
}

impl Fleet {
    fn new(run: &Run) -> Arc<Self> {
        let [telemetry, commands, broadcast] = [(); 3].map(|()| Inbox::new(Order::Any, PAYLOAD_BYTES));
        Arc::new(Self {
            name: unique("fleet"),
            devices: run.size(DEVICES),
            telemetry,
            commands,
            broadcast,
            reconnect: CancellationToken::new(),
            stop: CancellationToken::new(),
            connecting: Semaphore::new(CONNECTING_MAX),
            reconnected: Semaphore::new(0),
        })
    }

    /// Each reconnect uses the next broker.
    fn device(&self, brokers: &Brokers, number: u64, reconnects: u64) -> Client {
        persistent(brokers.at(number + reconnects), format!("{}-Device-{number}", self.name))
    }

    fn messages(&self, topic: &str, interval: Duration) -> Messages {
        let (pace, stop, wait) = (Pace::Every(interval), self.stop.clone(), Duration::from_secs(240));
        Messages {
            payload_bytes: PAYLOAD_BYTES,
            pace,
            stop,
            wait,
            ..Messages::to(&format!("{}/{topic}", self.name))
        }
    }

    async fn connect_devices(self: &Arc<Self>, brokers: &Brokers) -> Result<(Vec<(u64, Peer)>, Figure)> {
        let started = Instant::now();
        let connect = |number: u64| {
            let (fleet, client) = (Arc::clone(self), self.device(brokers, number, 0));
            let filters = [format!("{}/command/{number}", self.name), format!("{}/all", self.name)];
            let check = move |Arrival { topic, payload, .. }| match topic.ends_with("/all") {
                true => fleet.broadcast.record(number as u32, &payload).map(drop),
                false => fleet.commands.record(0, &payload).map(drop),
            };
            async move { Ok((number, Peer::subscribe(&client, &filters, 1, check).await?)) }
        };
        let devices = concurrently(self.devices, CONNECTING_MAX, connect).await?;
        Ok((devices, ("s until all have connected and subscribed", started.elapsed().as_secs_f64())))
    }

    async fn run_device(self: Arc<Self>, number: u64, mut peer: Peer, next: Client) -> Result<Peer> {
        let telemetry = Messages {
            source: number.try_into()?,
            offset: PERIOD.mul_f64(number as f64 / self.devices as f64),
            ..self.messages(&format!("telemetry/{number}"), PERIOD)
        };
        peer.publish(&Messages { stop: self.reconnect.clone(), ..telemetry.clone() }).await?;
        peer.abort().await?;
        let permit = self.connecting.acquire().await?;
        peer.resume(&next).await?;
        drop(permit);
        self.reconnected.add_permits(1);
        peer.publish(&telemetry).await.map(|_| peer)
    }

    async fn run_phases(&self, brokers: &Brokers) -> Result<Figures> {
        let take_latencies = || [&self.telemetry, &self.commands].map(|inbox| inbox.take_latencies());
        // The first period is the warm-up.
        sleep(PERIOD).await;
        take_latencies();
        let cpu = Cpu::percent(&brokers.pids, 2 * PERIOD).await?;
        let ([telemetry, commands], bytes) = (take_latencies(), brokers.resident_bytes()?);

        let mut publisher = Publishers::connect(&brokers.servers, 1).await?;
        let started = Instant::now();
        publisher.send(&Messages { count: 1, pace: Pace::Window(1), ..self.messages("all", PERIOD) }).await?;
        self.broadcast.wait_for(self.devices).await?;
        let (broadcast, started) = (started.elapsed(), Instant::now());
        self.reconnect.cancel();
        self.reconnected.acquire_many(self.devices.try_into()?).await?.forget();
        Ok(vec![
            ("telemetry p50, ms", telemetry.millis(50)),
            ("telemetry p99, ms", telemetry.millis(99)),
            ("command p99, ms", commands.millis(99)),
            ("CPU of all brokers, % of a core", cpu),
            ("memory of all brokers, MiB", bytes / MIB),
            ("s until all have the broadcast", broadcast.as_secs_f64()),
            ("s until all have reconnected", started.elapsed().as_secs_f64()),
        ])
    }
}
