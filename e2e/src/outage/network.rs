//! The relays between the brokers of one cluster, and between each broker and the API server.

use crate::broker::free_address;
use crate::environment::kubeconfig;
use crate::relay::{LinkState, Relay};
use anyhow::{Context, Result};
use kube::config::Kubeconfig;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// Each vector has one element for each broker.
pub(super) struct Network {
    /// In front of the peer ports, with a state for each dialing broker.
    pub(super) peers: Vec<Relay>,
    api: Vec<Relay>,
    /// They name the relays in `api`.
    pub(super) kubeconfigs: Vec<PathBuf>,
    process_ids: Arc<Mutex<Vec<u32>>>,
    _directory: TempDir,
}

impl Network {
    pub(super) async fn open(brokers: usize) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let process_ids = Arc::new(Mutex::new(vec![0; brokers]));
        let (mut peers, mut api, mut kubeconfigs) = (Vec::new(), Vec::new(), Vec::new());
        for number in 0..brokers {
            // A broker advertises one address to all peers, so the relay identifies a peer by its socket.
            let process_ids = Arc::clone(&process_ids);
            let dialer = move |from, to| {
                let socket = find_socket(from, to)?;
                let process_ids = process_ids.lock().clone();
                process_ids.iter().position(|id| has_descriptor(*id, &socket))
            };
            peers.push(Relay::open_for(vec![free_address()?], brokers, dialer).await?);

            let file = directory.path().join(format!("kubeconfig-{number}.yaml"));
            api.push(open_api_relay(&file, "default").await?);
            kubeconfigs.push(file);
        }
        Ok(Self { peers, api, kubeconfigs, process_ids, _directory: directory })
    }

    /// Must be called after each start of a broker. The relays close the connections of unknown processes.
    pub(super) fn set_process_id(&self, broker: usize, id: u32) {
        self.process_ids.lock()[broker] = id;
    }

    pub(super) fn set_api(&self, brokers: &[usize], state: LinkState) {
        brokers.iter().for_each(|broker| self.api[*broker].set(state));
    }

    /// Sets the state of every link between a broker of `one` and a broker of `other`.
    pub(super) fn set_links(&self, one: &[usize], other: &[usize], state: LinkState) {
        for &first in one {
            for &second in other {
                self.peers[first].set_from(second, state);
                self.peers[second].set_from(first, state);
            }
        }
    }

    pub(super) fn heal(&self) {
        self.peers.iter().chain(&self.api).for_each(|relay| relay.set(LinkState::HEALTHY));
    }
}

/// Opens a relay to the API server of the tests. It writes a kubeconfig for that relay and `namespace` to `file`.
///
/// # Errors
///
/// When there is no API server.
pub async fn open_api_relay(file: &Path, namespace: &str) -> Result<Relay> {
    let mut config = Kubeconfig::read_from(kubeconfig()?)?;
    let cluster = config.clusters.first_mut().and_then(|named| named.cluster.as_mut());
    let cluster = cluster.context("the kubeconfig has no cluster")?;
    let server = cluster.server.as_deref().and_then(|url| url.strip_prefix("https://"));
    let server: Option<SocketAddr> = server.and_then(|address| address.trim_end_matches('/').parse().ok());
    let server = server.context("the kubeconfig's server is not https://IP:PORT")?;
    let relay = Relay::open(server).await?;
    cluster.server = Some(format!("https://{}", relay.address));
    cluster.tls_server_name = Some(server.ip().to_string());
    for context in config.contexts.iter_mut().filter_map(|named| named.context.as_mut()) {
        context.namespace = Some(namespace.to_owned());
    }
    std::fs::write(file, serde_json::to_string(&config)?)?;
    Ok(relay)
}

/// The name that `/proc/PID/fd` has for the socket that connects port `from` to port `to`. See proc_net(5).
fn find_socket(from: u16, to: u16) -> Option<PathBuf> {
    let (from, to) = (format!(":{from:04X}"), format!(":{to:04X}"));
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    table.lines().find_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let (local, remote, inode) = (fields.get(1)?, fields.get(2)?, fields.get(9)?);
        (local.ends_with(&from) && remote.ends_with(&to)).then(|| format!("socket:[{inode}]").into())
    })
}

fn has_descriptor(process_id: u32, name: &Path) -> bool {
    let mut descriptors = std::fs::read_dir(format!("/proc/{process_id}/fd")).into_iter().flatten().flatten();
    descriptors.any(|descriptor| std::fs::read_link(descriptor.path()).is_ok_and(|target| target == name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_connection_is_attributed_to_the_process_that_opened_it() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).unwrap();

        // The table is not read atomically, so a line can be missing while other sockets close.
        let port = client.local_addr().unwrap().port();
        let socket = (0..100).find_map(|_| find_socket(port, server.port())).unwrap();

        assert!(has_descriptor(std::process::id(), &socket));
        assert!(!has_descriptor(0, &socket));
    }
}
