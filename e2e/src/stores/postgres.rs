//! PostgreSQL for tests: one server, or a primary that waits for one of two standbys.

mod bare;
mod node;
mod pooler;

pub use node::Node;

use super::{BareClient, Database, Route, Section, ServerDirectory, Task, Topology};
use crate::relay::{LinkState, Relay};
use crate::wait::until;
use anyhow::{Context, Result};
use node::{DATABASE, LIMIT};
use tidemill_contract::config::Postgres;

/// The role of the brokers. Its only privilege is CREATE on the database.
const USER: &str = "tidemill";
const PASSWORD: &str = "first-password";

pub struct PostgresServers {
    pub nodes: Vec<Node>,
    primary: usize,
    /// The replication link of each node that is a standby.
    links: Vec<Option<Relay>>,
    directory: ServerDirectory,
}

impl PostgresServers {
    /// Node 0 is the first primary.
    ///
    /// # Errors
    ///
    /// When PostgreSQL is not installed or does not start.
    pub async fn start(topology: Topology) -> Result<Self> {
        let directory = ServerDirectory::create("postgres")?;
        std::fs::write(directory.path().join("password"), PASSWORD)?;
        let count = if topology == Topology::Single { 1 } else { 3 };
        let mut nodes = (0..count).map(|number| Node::new(&directory, number)).collect::<Result<Vec<_>>>()?;
        nodes[0].start_as_primary(&directory).await?;
        let role = format!(
            "CREATE USER {USER} PASSWORD '{PASSWORD}'; GRANT CREATE ON DATABASE {DATABASE} TO {USER}"
        );
        nodes[0].execute(&role).await?;
        if count > 1 {
            nodes[0].set("synchronous_standby_names", "ANY 1 (n0, n1, n2)").await?;
        }
        let mut servers = Self { nodes, primary: 0, links: (0..count).map(|_| None).collect(), directory };
        for standby in 1..count {
            servers.rebuild(standby).await?;
        }
        Ok(servers)
    }

    /// The config section, with the addresses of all nodes.
    #[must_use]
    pub fn config(&self, schema: &str) -> Postgres {
        let addresses: Vec<_> = self.nodes.iter().map(|node| node.address.to_string()).collect();
        Postgres {
            address: addresses.join(","),
            database: DATABASE.into(),
            username: Some(USER.into()),
            password_file: Some(self.directory.path().join("password")),
            schema: Some(schema.into()),
            min_replicas: (self.nodes.len() == 1).then_some(0),
            ..Postgres::default()
        }
    }

    #[must_use]
    pub fn primary(&self) -> &Node {
        &self.nodes[self.primary]
    }

    #[must_use]
    pub fn standbys(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.links[*node].is_some()).collect()
    }

    /// Sets the state of the replication link of one standby.
    pub fn set_link(&self, standby: usize, state: LinkState) {
        self.links[standby].iter().for_each(|link| link.set(state));
    }

    /// Sets the state of all replication links.
    pub fn set_links(&self, state: LinkState) {
        self.links.iter().flatten().for_each(|link| link.set(state));
    }

    /// Detaches the standbys, promotes the most advanced one, and attaches the other one to it. Returns the previous
    /// primary, which it does not stop.
    ///
    /// # Errors
    ///
    /// When a standby does not respond.
    pub async fn fail_over(&mut self) -> Result<usize> {
        self.set_links(LinkState::Closed);
        let mut positions = Vec::new();
        for standby in self.standbys() {
            let node = &self.nodes[standby];
            node.wait_for("NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')").await?;
            positions
                .push((node.value::<i64>("(pg_last_wal_receive_lsn() - '0/0')::bigint").await?, standby));
        }
        let previous = self.promote(positions.iter().max().context("there is no standby")?.1).await?;
        for standby in self.standbys() {
            let source = self.open_link(standby).await?;
            self.nodes[standby].set("primary_conninfo", &source).await?;
            self.wait_for_standby(standby).await?;
        }
        Ok(previous)
    }

    /// Promotes a standby, and changes no other node. Returns the previous primary.
    ///
    /// # Errors
    ///
    /// When the standby does not respond.
    pub async fn promote(&mut self, standby: usize) -> Result<usize> {
        self.links[standby] = None;
        self.nodes[standby].execute("SELECT pg_promote()").await?;
        Ok(std::mem::replace(&mut self.primary, standby))
    }

    /// Replaces a node with a new standby of the primary.
    ///
    /// # Errors
    ///
    /// When the base backup fails, or the standby does not start.
    pub async fn rebuild(&mut self, node: usize) -> Result<()> {
        let source = self.open_link(node).await?;
        self.nodes[node].start_as_standby(&self.directory, &source).await?;
        self.wait_for_standby(node).await
    }

    /// Closes the connections of the brokers.
    ///
    /// # Errors
    ///
    /// When the primary does not respond.
    pub async fn disconnect_brokers(&self) -> Result<()> {
        let sql = format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{USER}'");
        self.primary().execute(&sql).await
    }

    /// Returns the connection string of the new link.
    async fn open_link(&mut self, standby: usize) -> Result<String> {
        let link = Relay::open(self.primary().address).await?;
        let port = self.links[standby].insert(link).address.port();
        Ok(format!("host=127.0.0.1 port={port} user=admin application_name=n{standby}"))
    }

    async fn wait_for_standby(&self, standby: usize) -> Result<()> {
        let streaming = "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming'";
        self.primary().wait_for(&format!("'n{standby}' IN ({streaming})")).await
    }
}

impl Database for PostgresServers {
    fn section(&self, name: &str) -> Section {
        Section::Postgres(self.config(name))
    }

    fn route<'a>(&'a self, name: &'a str) -> Task<'a, Route> {
        Box::pin(async move {
            let relay = Relay::open(self.primary().address).await?;
            let config = Postgres { address: relay.address.to_string(), ..self.config(name) };
            Ok(Route::through(relay, Section::Postgres(config)))
        })
    }

    fn freeze(&self) -> Result<()> {
        self.nodes.iter().try_for_each(|node| node.process().freeze())
    }

    fn thaw(&self) -> Result<()> {
        self.nodes.iter().try_for_each(|node| node.process().thaw())
    }

    fn empty<'a>(&'a self, name: &'a str) -> Task<'a, ()> {
        // Calls lock `store` first. A deadlock with an inspection is still possible.
        Box::pin(until("the schema is dropped", LIMIT, move || async move {
            self.primary().execute(&format!("LOCK {name}.store; DROP SCHEMA {name} CASCADE")).await.map(Some)
        }))
    }

    fn set_password<'a>(&'a self, password: &'a str) -> Task<'a, ()> {
        Box::pin(async move {
            self.primary().execute(&format!("ALTER USER {USER} PASSWORD $text${password}$text$")).await?;
            self.disconnect_brokers().await
        })
    }

    fn set_unsafe<'a>(&'a self, _: &'a str, is_unsafe: bool) -> Task<'a, &'static str> {
        Box::pin(async move {
            self.primary().set("fsync", if is_unsafe { "off" } else { "on" }).await?;
            Ok("set fsync = on")
        })
    }

    fn bare_client<'a>(&'a self, name: &'a str) -> Task<'a, Box<dyn BareClient>> {
        Box::pin(bare::connect(self.primary(), name))
    }
}
