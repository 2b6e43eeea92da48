//! A proxy in front of the peer port of a broker, which can cut and slow the links that other brokers dial.

use anyhow::{Result, bail};
use bytes::{Bytes, BytesMut};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Bytes of one read.
const CHUNK_BYTES: usize = 64 << 10;
/// Reads that are in transit in one direction.
const CHUNKS_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkState {
    /// Bytes arrive after this delay.
    Open(Duration),
    /// Bytes are lost. A connection that has lost some is closed when the cut ends.
    Cut,
}

impl LinkState {
    pub(super) const HEALTHY: Self = Self::Open(Duration::ZERO);
}

pub(super) struct LinkProxy {
    /// Where peers dial.
    pub(super) address: SocketAddr,
    /// Where the broker listens.
    pub(super) target: SocketAddr,
    state: watch::Sender<LinkState>,
    _serving: JoinSet<()>,
}

impl LinkProxy {
    pub(super) async fn open() -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let address = listener.local_addr()?;
        let target = SocketAddr::new(address.ip(), crate::broker::free_port()?);
        let (state, states) = watch::channel(LinkState::HEALTHY);
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((peer, _)) = listener.accept().await {
                connections.spawn(pass(peer, target, states.clone()));
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, target, state, _serving: serving })
    }

    pub(super) fn set(&self, state: LinkState) {
        self.state.send_replace(state);
    }
}

async fn pass(peer: TcpStream, target: SocketAddr, states: watch::Receiver<LinkState>) -> Result<()> {
    let broker = TcpStream::connect(target).await?;
    peer.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    let ((from_peer, to_peer), (from_broker, to_broker)) = (peer.into_split(), broker.into_split());
    tokio::try_join!(
        pass_one_way(from_peer, to_broker, states.clone()),
        pass_one_way(from_broker, to_peer, states)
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
            let LinkState::Open(delay) = state else {
                states.wait_for(|state| *state != LinkState::Cut).await?;
                bail!("the connection has lost bytes");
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
