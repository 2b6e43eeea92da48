//! A relay for each HBase server. A proxy behind each relay replaces the server addresses in the responses.

use crate::relay::Relay;
use crate::stores::{Route, Section};
use anyhow::{Result, ensure};
use prost::Message;
use std::net::SocketAddr;
use tidemill_contract::config::Hbase;
use tidemill_hbase::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Byte strings and their replacements, which have the same length.
type Replacements = Vec<(Vec<u8>, Vec<u8>)>;

pub(super) async fn open(mut config: Hbase, region_servers: &[ServerName]) -> Result<Route> {
    let mut servers = vec![config.bootstrap_servers.clone()];
    servers.extend(region_servers.iter().map(ServerName::address));
    let (mut relays, mut listeners, mut replacements) = (Vec::new(), Vec::new(), Replacements::new());
    for server in servers {
        let (server, listener) = (server.parse()?, TcpListener::bind("127.0.0.1:0").await?);
        let relay = Relay::open(listener.local_addr()?).await?;
        replacements.extend(encodings(server).into_iter().zip(encodings(relay.address)));
        relays.push(relay);
        listeners.push((listener, server));
    }
    ensure!(replacements.iter().all(|(old, new)| old.len() == new.len()), "all ports must be above 16383");
    let proxies: JoinSet<_> = listeners
        .into_iter()
        .map(|(listener, server)| serve(listener, server, replacements.clone()))
        .collect();
    config.bootstrap_servers = relays[0].address.to_string();
    let set_state = move |state| {
        let _running = &proxies;
        relays.iter().for_each(|relay| relay.set(state));
    };
    Ok(Route { section: Section::Hbase(config), set_state: Box::new(set_state) })
}

/// An address in `hbase:meta`, and in the responses of the registry.
fn encodings(address: SocketAddr) -> [Vec<u8>; 2] {
    let name = ServerName { host: address.ip().to_string(), port: address.port().into(), start_code: 0 };
    [name.address().into_bytes(), name.encode_to_vec()]
}

async fn serve(listener: TcpListener, server: SocketAddr, replacements: Replacements) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        connections.spawn(proxy(client, server, replacements.clone()));
        while connections.try_join_next().is_some() {}
    }
}

async fn proxy(mut client: TcpStream, server: SocketAddr, replacements: Replacements) -> std::io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((mut requests, to_client), (responses, mut to_server)) = (client.split(), server.split());
    tokio::select! {
        result = tokio::io::copy(&mut requests, &mut to_server) => result.map(drop),
        result = rewrite(responses, to_client, &replacements) => result,
    }
}

async fn rewrite(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    replacements: &Replacements,
) -> std::io::Result<()> {
    loop {
        let length = from.read_u32().await?;
        let mut frame = vec![0; length as usize];
        from.read_exact(&mut frame).await?;
        for (old, new) in replacements {
            while let Some(at) = frame.windows(old.len()).position(|window| window == old) {
                frame[at..at + new.len()].copy_from_slice(new);
            }
        }
        to.write_all(&[&length.to_be_bytes()[..], &frame].concat()).await?;
    }
}
