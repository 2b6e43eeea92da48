//! A relay for each HBase server. Each relay replaces the server addresses in the responses.

use crate::relay::Relay;
use crate::stores::{Route, Section};
use anyhow::Result;
use prost::Message;
use std::net::SocketAddr;
use tidemill_contract::config::Hbase;
use tidemill_hbase::ServerName;

pub(super) async fn open(mut config: Hbase, region_servers: &[ServerName]) -> Result<Route> {
    let mut servers = vec![config.bootstrap_servers.clone()];
    servers.extend(region_servers.iter().map(ServerName::address));
    let (mut relays, mut replacements) = (Vec::new(), Vec::new());
    for server in servers {
        let relay = Relay::open(server.parse()?).await?;
        replacements.extend(encodings(relay.target).into_iter().zip(encodings(relay.address)));
        relays.push(relay);
    }
    relays.iter().for_each(|relay| relay.rewrite(Vec::new(), replacements.clone()));
    config.bootstrap_servers = relays[0].address.to_string();
    let set_state = move |state| relays.iter().for_each(|relay| relay.set(state));
    Ok(Route { section: Section::Hbase(config), set_state: Box::new(set_state) })
}

/// An address in `hbase:meta`, and in the responses of the registry. All ports above 16383 have the same length.
fn encodings(address: SocketAddr) -> [Vec<u8>; 2] {
    let name = ServerName { host: address.ip().to_string(), port: address.port().into(), start_code: 0 };
    [name.address().into_bytes(), name.encode_to_vec()]
}
