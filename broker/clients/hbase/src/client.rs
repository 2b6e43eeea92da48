//! Connections to the servers of one HBase cluster, and queries to its connection registry.

use crate::rpc::{Channel, Stream};
use crate::{Error, ServerName};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use prost::Message;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const CLIENT_SERVICE: &str = "ClientService";
const REGISTRY_SERVICE: &str = "ClientMetaService";
/// The next server is also queried if no response has arrived after this time.
const HEDGE_AFTER: Duration = Duration::from_millis(250);

/// Opens a connection to `host:port`.
pub type Connector = Box<dyn Fn(String) -> BoxFuture<'static, Result<Stream, Error>> + Send + Sync>;

/// The settings that all clients of an HBase cluster share.
pub struct Cluster {
    connector: Connector,
    bootstrap_servers: Vec<String>,
    user: String,
    /// The region servers of the last located table. They serve the registry while the bootstrap servers are unavailable.
    pub(crate) known_servers: Mutex<BTreeSet<String>>,
}

impl Cluster {
    #[must_use]
    pub fn new(connector: Connector, bootstrap_servers: Vec<String>, user: &str) -> Arc<Self> {
        Arc::new(Self {
            connector,
            bootstrap_servers,
            user: user.to_owned(),
            known_servers: Mutex::default(),
        })
    }
}

/// Keeps one connection to each service of each server that it has called. All methods are cancel-safe.
pub struct Client {
    pub(crate) cluster: Arc<Cluster>,
    idle: Mutex<HashMap<(String, &'static str), Channel>>,
    /// The address of the master, if its last call succeeded.
    pub(crate) master: Mutex<Option<String>>,
}

impl Client {
    #[must_use]
    pub fn new(cluster: &Arc<Cluster>) -> Self {
        Self { cluster: Arc::clone(cluster), idle: Mutex::default(), master: Mutex::default() }
    }

    pub(crate) async fn call<R: Message + Default>(
        &self,
        address: &str,
        service: &'static str,
        method: &str,
        request: &impl Message,
    ) -> Result<R, Error> {
        let key = (address.to_owned(), service);
        let idle = self.idle.lock().remove(&key);
        let mut channel = match idle {
            Some(channel) => channel,
            None => Channel::new(
                (self.cluster.connector)(address.to_owned()).await?,
                address,
                service,
                &self.cluster.user,
            ),
        };
        let response = channel.call(method, request).await?;
        if service != REGISTRY_SERVICE {
            self.idle.lock().insert(key, channel);
        }
        Ok(response)
    }

    /// Returns the first response of any server, or the first error if all servers fail.
    pub(crate) async fn query_registry<R: Message + Default>(&self, method: &str) -> Result<R, Error> {
        let mut servers = self.cluster.bootstrap_servers.clone();
        servers.extend(self.cluster.known_servers.lock().iter().cloned());
        let (mut remaining, mut calls, mut first_error) = (servers.iter(), FuturesUnordered::new(), None);
        loop {
            if let Some(address) = remaining.next() {
                calls.push(self.call(address, REGISTRY_SERVICE, method, &()));
            }
            match tokio::time::timeout(HEDGE_AFTER, calls.next()).await {
                Ok(Some(Ok(response))) => return Ok(response),
                Ok(Some(Err(error))) => first_error = first_error.or(Some(error)),
                Ok(None) => break,
                Err(_) => {}
            }
        }
        Err(first_error.unwrap_or_else(|| Error::Unavailable("no bootstrap server is configured".to_owned())))
    }
}

impl ServerName {
    /// `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}
