//! Many lagging sessions at the same time: the CPU time, the reads and the memory of their catch-up.

use super::backlog::{Backlog, topic};
use crate::clients::{Publishers, concurrently, persistent, server};
use crate::cpu::Cpu;
use crate::runner::Load;
use crate::servers::{Run, Store};
use crate::table::{Figures, MIB, rate};
use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::json;
use std::ops::Range;
use std::time::{Duration, Instant};
use tidemill_e2e::usage::{peak_bytes, read_bytes};
use tidemill_e2e::wait::until_true;
use tidemill_load::client::Server;
use tidemill_load::messages::{Messages, Stamp};
use tidemill_load::pair::Pace;
use tidemill_load::peer::Peer;
use tidemill_load::wire::Arrival;
use tokio::time::sleep;

/// The sessions that are connected at the same time.
const CONNECTED_MAX: usize = 5_000;
const BROADCAST: &str = "bench/all";

/// Offline sessions with their own topics. Each has the same number of messages.
#[derive(Clone, Copy)]
pub(crate) struct Fleet {
    pub(crate) sessions: u64,
    /// A multiple of the publishers.
    pub(crate) each: u64,
    pub(crate) publishers: u64,
    /// The wildcard filters of each session that match nothing.
    pub(crate) other_filters: u64,
    /// Whether the broker restarts before the sessions return.
    pub(crate) restarts: bool,
    /// Whether the messages are moved to the backlog log first.
    pub(crate) is_old: bool,
}

pub(crate) const fn fleet(sessions: u64, each: u64) -> Fleet {
    Fleet { sessions, each, publishers: 1, other_filters: 0, restarts: false, is_old: false }
}

impl Fleet {
    async fn measure(self, run: &Run) -> Result<Figures> {
        let config = if self.is_old { json!({"sessions": {"parkAfterSecs": 1}}) } else { json!({}) };
        let (sessions, mut broker) = (run.size(self.sessions), run.standalone(config).await?);
        let publishers = self.publishers;
        let each = (run.size(self.sessions * self.each) / sessions).max(1).next_multiple_of(publishers);
        let (server, messages) = (server(broker.mqtt()), sessions * each);
        let filters = |number| {
            let others = (0..self.other_filters).map(|other| format!("bench/other/{number}/{other}/+"));
            others.chain([topic(number)]).collect()
        };
        for first in (0..sessions).step_by(CONNECTED_MAX) {
            leave(subscribe(&server, first..sessions.min(first + CONNECTED_MAX as u64), filters).await?)
                .await?;
        }
        let backlog = Backlog { sessions, publishers, messages, payload_bytes: 64 };
        backlog.fill(&server).await?;
        let mut figures = Vec::new();
        if self.is_old {
            let is_moved =
                async || Ok(broker.metric("tidemill_queue_parked_messages_total").await? >= messages as f64);
            let cpu = Cpu::start(&[broker.process_id()?])?;
            until_true("the move of all messages", Duration::from_mins(10), is_moved).await?;
            figures.push(("broker CPU µs per message until all are moved", cpu.micros_per(messages)?));
        }
        if self.restarts {
            broker.terminate_and_restart().await?;
        }
        let pid = broker.process_id()?;
        let readers =
            if run.backends.setup.store == Store::Embedded { vec![pid] } else { run.kafka()?.pids() };
        let read = || readers.iter().map(|pid| read_bytes(*pid)).sum::<Result<f64>>();
        // The owner stores its progress within a second, and reports no event for it.
        sleep(Duration::from_secs(2)).await;
        let (cpu, read_before, started) = (Cpu::start(&[pid])?, read()?, Instant::now());
        let receive = |number| {
            let client = persistent(&server, format!("bench-q{number}"));
            let check = in_order(publishers, number, sessions);
            async move {
                let mut peer = Peer::subscribe(&client, &[], 1, check).await?;
                peer.receive(each).await?;
                peer.leave().await
            }
        };
        concurrently(sessions, CONNECTED_MAX, receive).await?;
        figures.extend([
            ("broker CPU µs per message", cpu.micros_per(messages)?),
            ("bytes read per payload byte", (read()? - read_before) / (messages * 64) as f64),
            ("messages per second", rate(messages, started)),
            ("peak memory, MiB", peak_bytes(pid)? / MIB),
        ]);
        Ok(figures)
    }
}

/// Checks that each publisher's messages `first`, `first + stride` and so on arrive once and in order.
fn in_order(publishers: u64, first: u64, stride: u64) -> impl FnMut(Arrival) -> Result<()> + use<> {
    let mut expected = vec![first; publishers as usize];
    move |message| {
        let Stamp { source, sequence, .. } = Stamp::read(&message.payload)?;
        let expected = &mut expected[source as usize];
        ensure!(sequence == *expected, "message {sequence} arrived instead of message {expected}");
        *expected += stride;
        Ok(())
    }
}

async fn subscribe(
    server: &Server,
    numbers: Range<u64>,
    filters: impl Fn(u64) -> Vec<String>,
) -> Result<Vec<Peer>> {
    let connect = |index| {
        let number = numbers.start + index;
        let (client, filters) = (persistent(server, format!("bench-q{number}")), filters(number));
        async move { Peer::subscribe(&client, &filters, 1, in_order(1, 0, 1)).await }
    };
    concurrently(numbers.end - numbers.start, 500, connect).await
}

async fn leave(peers: Vec<Peer>) -> Result<()> {
    try_join_all(peers.into_iter().map(Peer::leave)).await.map(drop)
}

async fn broadcast(server: &Server, count: u64, payload_bytes: usize) -> Result<()> {
    let messages = Messages { payload_bytes, count, pace: Pace::Window(10), ..Messages::to(BROADCAST) };
    Publishers::connect(std::slice::from_ref(server), 1).await?.send(&messages).await.map(drop)
}

/// The sessions return together. The CPU time includes their connections.
pub(crate) fn together(fleet: Fleet) -> impl Load {
    async move |run: &Run| fleet.measure(run).await
}

/// 500 subscribers of 3,000 messages of 1 KB, with a window of 10. Slow ones acknowledge one window per second for 10 s.
pub(crate) fn subscribers(are_slow: bool) -> impl Load {
    const MESSAGES: u64 = 3_000;
    async move |run: &Run| {
        let broker = run.standalone(json!({"limits": {"inFlight": 10}})).await?;
        let server = server(broker.mqtt());
        let peers = subscribe(&server, 0..run.size(500), |_| vec![BROADCAST.to_owned()]).await?;
        let receive = async |mut peer: Peer| {
            for window in (1..=10).filter(|_| are_slow) {
                peer.receive(10 * window).await?;
                sleep(Duration::from_secs(1)).await;
            }
            peer.receive(MESSAGES).await
        };
        let receiving = try_join_all(peers.into_iter().map(receive));
        tokio::try_join!(broadcast(&server, MESSAGES, 1_000), receiving)?;
        Ok(vec![("peak memory, MiB", peak_bytes(broker.process_id()?)? / MIB)])
    }
}

/// 1,000 devices return to eight messages of 1 MB, and read nothing for 5 s. The memory budget is that of a container of
/// 256 MiB.
pub(crate) async fn firmware(run: &Run) -> Result<Figures> {
    let broker = run.standalone(json!({"limits": {"memoryBytes": (256 << 20) / 10 * 9}})).await?;
    download(run, &server(broker.mqtt())).await?;
    Ok(vec![("peak memory, MiB", peak_bytes(broker.process_id()?)? / MIB)])
}

/// The same devices connect to one broker of a cluster, which has no memory budget.
pub(crate) async fn cluster_firmware(run: &Run) -> Result<Figures> {
    let brokers = run.brokers().await?;
    download(run, brokers.at(0)).await?;
    let peak =
        brokers.pids.iter().try_fold(0.0, |peak, pid| peak_bytes(*pid).map(|bytes| bytes.max(peak)))?;
    Ok(vec![("highest peak memory, MiB", peak / MIB)])
}

async fn download(run: &Run, server: &Server) -> Result<()> {
    let devices = 0..run.size(1_000);
    leave(subscribe(server, devices.clone(), |_| vec![BROADCAST.to_owned()]).await?).await?;
    broadcast(server, 8, 1_000_000).await?;
    let peers = subscribe(server, devices, |_| Vec::new()).await?;
    sleep(Duration::from_secs(5)).await;
    try_join_all(peers.into_iter().map(async |mut peer| peer.receive(8).await)).await.map(drop)
}
