//! A TCP relay on loopback that can delay, drop or close the connections to one server.

use anyhow::{Context, Result, bail};
use bytes::{Bytes, BytesMut};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

/// Bytes of one read.
const CHUNK_BYTES: usize = 64 << 10;
/// Reads that are in transit in one direction.
const CHUNKS_MAX: usize = 1_024;

/// A connection that has lost bytes passes nothing more, and is closed when the state changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// Bytes arrive after this delay.
    Open(Duration),
    /// Bytes are lost.
    Cut,
    /// A write of more bytes is lost, as with a wrong MTU.
    WritesUpTo(usize),
    /// Existing and new connections are closed.
    Closed,
}

impl LinkState {
    pub const HEALTHY: Self = Self::Open(Duration::ZERO);
}

pub struct Relay {
    /// Where clients connect.
    pub address: SocketAddr,
    /// Where the server listens.
    pub(crate) target: SocketAddr,
    /// One for each source of connections.
    states: Vec<watch::Sender<LinkState>>,
    _serving: JoinSet<()>,
}

impl Relay {
    /// A relay with one state for all connections.
    ///
    /// # Errors
    ///
    /// When no port is free.
    pub async fn open(target: SocketAddr) -> Result<Self> {
        Self::open_for(target, 1, |_, _| Some(0)).await
    }

    /// A relay with a state for each of `sources`. `source_of` gets the ports of the client and of the relay, and may
    /// block. A connection without a source is closed.
    pub(crate) async fn open_for(
        target: SocketAddr,
        sources: usize,
        source_of: impl Fn(u16, u16) -> Option<usize> + Send + Sync + 'static,
    ) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = listener.local_addr()?;
        let states: Vec<_> = (0..sources).map(|_| watch::Sender::new(LinkState::HEALTHY)).collect();
        let (senders, source_of) = (states.clone(), Arc::new(source_of));
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, from)) = listener.accept().await {
                let (senders, source_of) = (senders.clone(), Arc::clone(&source_of));
                connections.spawn(async move {
                    let source = spawn_blocking(move || source_of(from.port(), address.port())).await?;
                    let states = senders[source.context("an unknown source")?].subscribe();
                    let mut closing = states.clone();
                    tokio::select! {
                        biased;
                        _ = closing.wait_for(|state| *state == LinkState::Closed) => Ok(()),
                        passed = pass(client, target, states) => passed,
                    }
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, target, states, _serving: serving })
    }

    /// Sets the state of all connections.
    pub fn set(&self, state: LinkState) {
        (0..self.states.len()).for_each(|source| self.set_from(source, state));
    }

    pub(crate) fn set_from(&self, source: usize, state: LinkState) {
        self.states[source].send_replace(state);
    }
}

/// A free address on loopback, for a server behind a relay.
pub(crate) fn free_address() -> Result<SocketAddr> {
    Ok(SocketAddr::from(([127, 0, 0, 1], crate::broker::free_port()?)))
}

async fn pass(client: TcpStream, target: SocketAddr, states: watch::Receiver<LinkState>) -> Result<()> {
    let server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
    tokio::try_join!(
        pass_one_way(from_client, to_server, states.clone()),
        pass_one_way(from_server, to_client, states)
    )?;
    Ok(())
}

async fn pass_one_way(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut states: watch::Receiver<LinkState>,
) -> Result<()> {
    let (chunks, mut in_transit) = mpsc::channel::<(Instant, Bytes)>(CHUNKS_MAX);
    let read = async move {
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
            let count = from.read_buf(&mut chunk).await?;
            let state = *states.borrow();
            let delay = match state {
                LinkState::Open(delay) => delay,
                LinkState::WritesUpTo(bytes) if count <= bytes => Duration::ZERO,
                LinkState::Cut | LinkState::WritesUpTo(_) | LinkState::Closed => {
                    states.wait_for(|next| *next != state).await?;
                    bail!("the connection has lost bytes");
                }
            };
            if count == 0 {
                return Ok(());
            }
            chunks.send((Instant::now() + delay, chunk.freeze())).await?;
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
