//! TCP proxies that can lose everything without closing anything.

use super::Reach;
use super::listener::{Listener, Ports};
use super::request::{ApiKey, CutPoint, Request, requests};
use anyhow::{Context, Result, bail};
use bytes::BytesMut;
use parking_lot::Mutex;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

/// Bytes that one direction of a connection reads at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// Bytes that a connection sends in one turn on a gate with a rate limit.
const PACKET_BYTES: usize = 4 << 10;

/// The host name that brokers advertise to each other. Each broker resolves it to its own [`peers_address`].
/// Separate ports in `controller.quorum.voters` would not suffice: a follower also uses the leader's advertised endpoint.
pub(super) const PEERS_HOST: &str = "kafka-peers";

/// The address of the gates from broker `from` to all brokers. Each gate has the same port as its target.
pub(super) fn peers_address(from: u16, reach: Reach) -> Ipv4Addr {
    let [high, low] = from.to_be_bytes();
    if reach == Reach::Direct { Ipv4Addr::LOCALHOST } else { Ipv4Addr::new(127, 1, high, low) }
}

/// All ways from a client to a broker, and from one broker to another.
pub(super) struct Gates {
    /// For each listener, those of the brokers 1, 2, …
    by_listener: Vec<(Listener, Vec<Gate>)>,
    /// For replication and the controller quorum, with the brokers that they lead from and to.
    peers: Vec<(u16, u16, Gate)>,
    /// Of its own, because the cluster may outlive the test that started it. `None` only while it is dropped.
    runtime: Option<Runtime>,
}

#[derive(Clone)]
pub(super) struct Gate {
    address: SocketAddr,
    is_open: watch::Sender<bool>,
    cut: Arc<Mutex<Option<PendingCut>>>,
    pub(super) hidden: Arc<Mutex<Vec<ApiKey>>>,
    pub(super) blocked_topic: Arc<Mutex<Option<String>>>,
    offset_queries: Arc<AtomicUsize>,
    pub(super) produces: Arc<Mutex<Produces>>,
    /// A connection holds the lock during its turn, so all connections share the rate.
    pub(super) bytes_per_second: Arc<tokio::sync::Mutex<Option<u32>>>,
}

#[derive(Default)]
pub(super) struct Produces {
    pub(super) requests: usize,
    pub(super) responses_to_lose: usize,
}

impl Produces {
    /// Counts the requests in `bytes`. Returns whether the next response must be lost.
    fn count(&mut self, bytes: &[u8]) -> bool {
        let count = requests(ApiKey::Produce, bytes).count();
        let lost = count.min(self.responses_to_lose);
        self.requests += count;
        self.responses_to_lose -= lost;
        lost > 0
    }
}

struct PendingCut {
    point: CutPoint,
    reached: oneshot::Sender<Request>,
}

impl Gates {
    pub(super) fn open(listeners: &[Listener], ports: &[Ports], reach: Reach) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("kafka-gates")
            .enable_all()
            .build()?;
        let any_port = SocketAddr::new(reach.host().parse()?, 0);
        let mut by_listener = Vec::new();
        for (index, listener) in listeners.iter().enumerate() {
            let gates =
                ports.iter().map(|ports| Gate::open(&runtime, any_port, ports.listeners[index], reach));
            by_listener.push((*listener, gates.collect::<Result<_>>()?));
        }
        let mut peers = Vec::new();
        for from in 1..=u16::try_from(ports.len())? {
            for (to, ports) in (1..).zip(ports) {
                for port in [ports.controller, ports.replication] {
                    let address = (peers_address(from, reach), port).into();
                    peers.push((from, to, Gate::open(&runtime, address, port, reach)?));
                }
            }
        }
        Ok(Self { by_listener, peers, runtime: Some(runtime) })
    }

    pub(super) fn bootstrap_servers(&self, listener: Listener) -> String {
        let addresses: Vec<_> = self.of(listener).iter().map(|gate| gate.address.to_string()).collect();
        addresses.join(",")
    }

    /// # Panics
    ///
    /// When there is no such broker.
    pub(super) fn address(&self, listener: Listener, id: u16) -> SocketAddr {
        self.of(listener)[usize::from(id) - 1].address
    }

    /// The receiver gets the request after the gate has closed.
    pub(super) fn close_at(
        &self,
        listener: Listener,
        id: u16,
        point: CutPoint,
    ) -> Result<oneshot::Receiver<Request>> {
        let (reached, request) = oneshot::channel();
        *self.gate(listener, id)?.cut.lock() = Some(PendingCut { point, reached });
        Ok(request)
    }

    pub(super) fn offset_queries(&self, listener: Listener) -> usize {
        self.of(listener).iter().map(|gate| gate.offset_queries.load(Ordering::Relaxed)).sum()
    }

    pub(super) fn gate(&self, listener: Listener, id: u16) -> Result<&Gate> {
        let gate = usize::from(id).checked_sub(1).and_then(|index| self.of(listener).get(index));
        gate.with_context(|| format!("broker {id} has no gate for {}", listener.name))
    }

    /// Opens or closes the gates between broker `id` and the other brokers, in both directions.
    pub(super) fn set_peers_open(&self, id: u16, is_open: bool) -> Result<()> {
        let mut gates = self.peers.iter().filter(|(from, to, _)| (*from == id) != (*to == id)).peekable();
        gates.peek().with_context(|| format!("broker {id} has no gate to another broker"))?;
        gates.try_for_each(|(_, _, gate)| gate.set_open(is_open))
    }

    fn of(&self, wanted: Listener) -> &[Gate] {
        let found = self.by_listener.iter().find(|(listener, _)| *listener == wanted);
        found.map_or(&[], |(_, gates)| gates)
    }
}

impl Drop for Gates {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Gate {
    fn open(runtime: &Runtime, address: SocketAddr, port: u16, reach: Reach) -> Result<Self> {
        let (is_open, open) = watch::channel(true);
        let (cut, hidden, blocked_topic, offset_queries, produces, bytes_per_second) = Default::default();
        let at = |address| Self {
            address,
            is_open,
            cut,
            hidden,
            blocked_topic,
            offset_queries,
            produces,
            bytes_per_second,
        };
        if reach == Reach::Direct {
            return Ok(at(SocketAddr::new(address.ip(), port)));
        }
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let gate = at(listener.local_addr()?);
        let _context = runtime.enter();
        let listener = TcpListener::from_std(listener)?;
        if reach == Reach::Delayed {
            runtime.spawn(super::delay::serve(listener, port));
        } else {
            runtime.spawn(serve(listener, port, gate.clone(), open));
        }
        Ok(gate)
    }

    pub(super) fn set_open(&self, is_open: bool) -> Result<()> {
        self.is_open.send(is_open).context("this Kafka is reached without gates")
    }

    fn is_blocked(&self, bytes: &[u8]) -> bool {
        self.blocked_topic.lock().as_ref().is_some_and(|topic| {
            requests(ApiKey::Produce, bytes).any(|request| String::from_utf8_lossy(request).contains(topic))
        })
    }

    /// Replaces the hidden keys in an ApiVersions v3 response with unassigned ones.
    fn hide_in(&self, response: &mut [u8]) {
        let Some(([.., count], entries)) = response.split_first_chunk_mut::<11>() else { return };
        for entry in entries.as_chunks_mut::<7>().0.iter_mut().take(count.saturating_sub(1).into()) {
            if self.hidden.lock().iter().any(|key| entry.starts_with(&[0, *key as u8])) {
                entry[0] = 1;
            }
        }
    }

    /// Waits for the rate limit. Returns how many of `bytes` may pass.
    async fn admit(&self, bytes: usize) -> usize {
        let turn = self.bytes_per_second.lock().await;
        let Some(rate) = *turn else { return bytes };
        let bytes = bytes.min(PACKET_BYTES);
        tokio::time::sleep(Duration::from_secs(bytes as u64) / rate).await;
        bytes
    }

    /// Closes the gate if `request` is its cut point. Completes when the request may pass.
    async fn inspect(&self, request: &[u8]) -> Result<()> {
        self.offset_queries.fetch_add(requests(ApiKey::ListOffsets, request).count(), Ordering::Relaxed);
        if self.is_blocked(request) {
            return std::future::pending().await;
        }
        if matches!(self.close_at_cut(request), Some(CutPoint::Before(_))) {
            self.is_open.subscribe().wait_for(|open| *open).await?;
        }
        Ok(())
    }

    fn close_at_cut(&self, bytes: &[u8]) -> Option<CutPoint> {
        let mut cut = self.cut.lock();
        let request = cut.as_ref()?.point.find(bytes)?;
        let PendingCut { point, reached } = cut.take()?;
        self.is_open.send_replace(false);
        drop(reached.send(request));
        Some(point)
    }
}

async fn serve(listener: TcpListener, port: u16, gate: Gate, open: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        connections.spawn(pass(client, port, gate.clone(), open.clone()));
        while connections.try_join_next().is_some() {}
    }
}

/// Passes bytes in both directions until both sides have closed, or one connection breaks.
async fn pass(client: TcpStream, port: u16, gate: Gate, mut open: watch::Receiver<bool>) -> Result<()> {
    open.wait_for(|open| *open).await?;
    let kafka = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true)?;
    kafka.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_kafka, to_kafka) = kafka.into_split();
    let loses_response = AtomicBool::new(false);
    tokio::try_join!(
        pass_one_way(from_client, to_kafka, &gate, &loses_response, true),
        pass_one_way(from_kafka, to_client, &gate, &loses_response, false),
    )?;
    Ok(())
}

/// While the gate is closed nothing is read, so the sender notices what it would in a network that has failed. What it
/// has sent arrives late, as TCP would repeat it.
async fn pass_one_way(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    gate: &Gate,
    loses_response: &AtomicBool,
    has_requests: bool,
) -> Result<()> {
    let mut open = gate.is_open.subscribe();
    let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
    let mut is_first = true;
    loop {
        buffer.reserve(CHUNK_BYTES);
        let count = from.read_buf(&mut buffer).await;
        open.wait_for(|open| *open).await?;
        if count? == 0 {
            return Ok(to.shutdown().await?);
        }
        if has_requests {
            gate.inspect(&buffer).await?;
            loses_response.fetch_or(gate.produces.lock().count(&buffer), Ordering::Relaxed);
        } else if loses_response.load(Ordering::Relaxed) {
            bail!("the response is lost");
        } else if std::mem::take(&mut is_first) {
            gate.hide_in(&mut buffer);
        }
        while !buffer.is_empty() {
            let count = gate.admit(buffer.len()).await;
            to.write_all(&buffer.split_to(count)).await?;
        }
    }
}
