//! A TCP relay on loopback that can delay, stall, drop, close or rewrite connections. Opening one fails when no port is
//! free.
#![allow(clippy::missing_errors_doc, reason = "the module comment lists the errors")]

use anyhow::{Context, Result, bail};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

/// Bytes of one read.
const CHUNK_BYTES: usize = 64 << 10;
/// Delayed reads that are in transit in one direction.
const CHUNKS_MAX: usize = 1_024;

/// A connection that has lost bytes passes nothing more, and is closed when its state changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// Bytes arrive after this delay.
    Open(Duration),
    /// The relay stops reading. Bytes arrive when the state changes.
    Stalled,
    /// Only the client's bytes are stalled, on the newest connection and on later ones. The newest connection of a peer
    /// link is its data lane.
    DataStalled,
    /// Bytes are lost.
    Cut,
    /// Only the connections that exist now are cut.
    ExistingCut,
    /// A write of more bytes is lost, as with a wrong MTU.
    WritesUpTo(usize),
    /// Existing and new connections are closed.
    Closed,
}

impl LinkState {
    pub const HEALTHY: Self = Self::Open(Duration::ZERO);
}

/// Byte strings and their replacements, which have the same length.
pub type Replacements = Vec<(Vec<u8>, Vec<u8>)>;

/// A state, and the number of the newest connection at the time when it was set.
type Setting = (LinkState, usize);

/// Its listener and its connections are closed when it is dropped.
pub struct Relay {
    /// Where clients connect.
    pub address: SocketAddr,
    /// Where the first server listens.
    pub target: SocketAddr,
    shared: Arc<Shared>,
    _serving: JoinSet<()>,
}

struct Shared {
    targets: Vec<SocketAddr>,
    /// One for each source of connections.
    settings: Vec<watch::Sender<Setting>>,
    source_of: Box<dyn Fn(u16, u16) -> Option<usize> + Send + Sync>,
    accepted: AtomicUsize,
    /// For requests and for responses.
    replacements: Mutex<[Replacements; 2]>,
}

impl Relay {
    /// A relay with one state for all connections.
    pub async fn open(target: SocketAddr) -> Result<Self> {
        Self::balance(vec![target]).await
    }

    /// Passes each connection to the next of `targets`, as a load balancer does.
    pub async fn balance(targets: Vec<SocketAddr>) -> Result<Self> {
        Self::open_for(targets, 1, |_, _| Some(0)).await
    }

    /// A relay with a state for each of `sources`. `source_of` gets the ports of the client and of the relay, and may
    /// block. A connection without a source is closed.
    pub async fn open_for(
        targets: Vec<SocketAddr>,
        sources: usize,
        source_of: impl Fn(u16, u16) -> Option<usize> + Send + Sync + 'static,
    ) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let (address, target) = (listener.local_addr()?, targets[0]);
        let shared = Arc::new(Shared {
            targets,
            settings: (0..sources).map(|_| watch::Sender::new((LinkState::HEALTHY, 0))).collect(),
            source_of: Box::new(source_of),
            accepted: AtomicUsize::new(0),
            replacements: Mutex::default(),
        });
        let serving = JoinSet::from_iter([serve(listener, Arc::clone(&shared))]);
        Ok(Self { address, target, shared, _serving: serving })
    }

    /// Sets the state of all connections.
    pub fn set(&self, state: LinkState) {
        (0..self.shared.settings.len()).for_each(|source| self.set_from(source, state));
    }

    pub fn set_from(&self, source: usize, state: LinkState) {
        self.shared.settings[source].send_replace((state, self.shared.accepted.load(Ordering::Relaxed)));
    }

    /// Replaces byte strings on later connections. A direction with replacements must consist of frames that begin with
    /// their length in four bytes, as in Kafka and HBase.
    pub fn rewrite(&self, requests: Replacements, responses: Replacements) {
        let is_same_length = requests.iter().chain(&responses).all(|(old, new)| old.len() == new.len());
        assert!(is_same_length, "a replacement has another length: {requests:?}, {responses:?}");
        *self.shared.replacements.lock() = [requests, responses];
    }
}

async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        let number = shared.accepted.fetch_add(1, Ordering::Relaxed) + 1;
        connections.spawn(pass(client, number, Arc::clone(&shared)));
        while connections.try_join_next().is_some() {}
    }
}

async fn pass(client: TcpStream, number: usize, shared: Arc<Shared>) -> Result<()> {
    let (from, to, known) = (client.peer_addr()?.port(), client.local_addr()?.port(), Arc::clone(&shared));
    let source = spawn_blocking(move || (known.source_of)(from, to)).await?;
    let settings = &shared.settings[source.context("an unknown source")?];
    let [requests, responses] = shared.replacements.lock().clone();
    let direction =
        |is_from_client, replacements| Direction { number, is_from_client, replacements, settings };
    let both_ways = async {
        let server = TcpStream::connect(shared.targets[(number - 1) % shared.targets.len()]).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
        let upstream = direction(true, requests).pass(from_client, to_server);
        tokio::try_join!(upstream, direction(false, responses).pass(from_server, to_client)).map(drop)
    };
    let mut closing = settings.subscribe();
    tokio::select! {
        biased;
        _ = closing.wait_for(|(state, _)| *state == LinkState::Closed) => Ok(()),
        passed = both_ways => passed,
    }
}

/// One direction of the connection `number`.
struct Direction<'a> {
    number: usize,
    is_from_client: bool,
    replacements: Replacements,
    settings: &'a watch::Sender<Setting>,
}

impl Direction<'_> {
    async fn pass(self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> Result<()> {
        let (chunks, mut in_transit) = mpsc::channel::<(Instant, Bytes)>(CHUNKS_MAX);
        let read = async move {
            loop {
                let chunk = self.read(&mut from).await?;
                // The state is read after the bytes, so nothing passes that was sent after a change.
                let delay = self.admit(chunk.len()).await?;
                if chunk.is_empty() {
                    return anyhow::Ok(());
                }
                chunks.send((Instant::now() + delay, chunk)).await?;
                if delay.is_zero() {
                    // Without a delay nothing is buffered, so a slow receiver slows the sender down.
                    drop(chunks.reserve_many(CHUNKS_MAX).await?);
                }
            }
        };
        let write = async {
            while let Some((due, chunk)) = in_transit.recv().await {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                to.write_all(&chunk).await?;
            }
            Ok(to.shutdown().await?)
        };
        tokio::try_join!(read, write).map(drop)
    }

    /// Reads the available bytes, or one frame if there are replacements.
    async fn read(&self, from: &mut OwnedReadHalf) -> Result<Bytes> {
        if self.replacements.is_empty() {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
            from.read_buf(&mut chunk).await?;
            return Ok(chunk.freeze());
        }
        let Ok(length) = from.read_u32().await else { return Ok(Bytes::new()) };
        let mut frame = length.to_be_bytes().to_vec();
        from.take(length.into()).read_to_end(&mut frame).await?;
        for (old, new) in &self.replacements {
            while let Some(start) = frame.windows(old.len()).position(|window| window == old) {
                frame[start..start + old.len()].copy_from_slice(new);
            }
        }
        Ok(frame.into())
    }

    /// Waits while the direction is stalled, and returns the delay of a read of `bytes`.
    async fn admit(&self, bytes: usize) -> Result<Duration> {
        let mut settings = self.settings.subscribe();
        let state = self.state(*settings.wait_for(|next| self.state(*next) != LinkState::Stalled).await?);
        if let LinkState::Open(delay) = state {
            return Ok(delay);
        }
        if matches!(state, LinkState::WritesUpTo(max) if bytes <= max) {
            return Ok(Duration::ZERO);
        }
        settings.wait_for(|next| self.state(*next) != state).await?;
        bail!("the connection has lost bytes")
    }

    /// Resolves the states that apply only to some connections.
    fn state(&self, setting: Setting) -> LinkState {
        match setting {
            (LinkState::DataStalled, newest) if self.is_from_client && self.number >= newest => {
                LinkState::Stalled
            }
            (LinkState::ExistingCut, newest) if self.number <= newest => LinkState::Cut,
            (LinkState::DataStalled | LinkState::ExistingCut, _) => LinkState::HEALTHY,
            (state, _) => state,
        }
    }
}
