//! One address for several brokers, as a Service gives it.

use crate::mosquitto::Endpoint;
use anyhow::Result;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Passes each connection to the next broker in turn, until it is dropped.
pub struct Balancer {
    pub endpoint: Endpoint,
    _serving: JoinSet<()>,
}

impl Balancer {
    /// Listens on a free port of loopback.
    ///
    /// # Errors
    ///
    /// When there is none.
    pub async fn start(brokers: Vec<Endpoint>) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let endpoint = Endpoint::new("127.0.0.1", listener.local_addr()?.port());
        Ok(Self { endpoint, _serving: JoinSet::from_iter([serve(listener, brokers)]) })
    }
}

async fn serve(listener: TcpListener, brokers: Vec<Endpoint>) {
    let mut connections = JoinSet::new();
    for broker in brokers.into_iter().cycle() {
        let Ok((client, _)) = listener.accept().await else { return };
        connections.spawn(pass(client, broker));
        while connections.try_join_next().is_some() {}
    }
}

async fn pass(mut client: TcpStream, broker: Endpoint) -> std::io::Result<()> {
    let mut broker = TcpStream::connect((broker.host, broker.port)).await?;
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut broker).await.map(drop)
}
