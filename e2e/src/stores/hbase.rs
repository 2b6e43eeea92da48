//! HBase in one process on local files, or with HDFS, ZooKeeper, a master and two region servers.

mod admin;
mod bare;
mod route;
mod site;

pub use admin::Admin;

use super::{BareClient, Database, Process, Route, Section, Task, Topology};
use crate::broker::free_port;
use crate::wait::until;
use anyhow::{Context, Result, bail, ensure};
use site::Site;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tidemill_contract::config::{Hbase, PeerTls};
use tidemill_store_hbase::HbaseAdapter;

/// `host:port` of a running single-process HBase that replaces a new one. It saves the start time during development.
const RUNNING_SERVER: &str = "TIDEMILL_E2E_HBASE_SERVER";
const START_LIMIT: Duration = Duration::from_secs(600);
const MASTER: &str = "master";
const MASTER_READY: &str = "Master has completed initialization";
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

pub struct HbaseServers {
    config: Hbase,
    /// The name of a region server is its address.
    processes: Vec<(String, Process)>,
    _site: Option<Site>,
}

impl HbaseServers {
    /// Starts the servers on the loopback address.
    ///
    /// # Errors
    ///
    /// When HBase is not installed or does not start.
    pub async fn start(topology: Topology) -> Result<Self> {
        match std::env::var(RUNNING_SERVER) {
            Ok(bootstrap_servers) if topology == Topology::Single => Ok(Self {
                config: Hbase { bootstrap_servers, ..Hbase::default() },
                processes: Vec::new(),
                _site: None,
            }),
            Ok(_) | Err(_) => Self::start_at(topology, LOOPBACK).await,
        }
    }

    /// Starts servers that listen on and announce the local address `host`.
    ///
    /// # Errors
    ///
    /// Those of [`Self::start`].
    pub async fn start_at(topology: Topology, host: IpAddr) -> Result<Self> {
        Self::launch(topology, host, None).await
    }

    /// Starts one process that requires TLS and client certificates. The certificate must be valid for 127.0.0.1.
    ///
    /// # Errors
    ///
    /// Those of [`Self::start`].
    pub async fn start_with_tls(tls: PeerTls) -> Result<Self> {
        Self::launch(Topology::Single, LOOPBACK, Some(tls)).await
    }

    async fn launch(topology: Topology, host: IpAddr, tls: Option<PeerTls>) -> Result<Self> {
        let site = Site::create(topology, host, tls.as_ref())?;
        let mut processes = Vec::new();
        if topology == Topology::Replicated {
            processes = start_dependencies(&site).await?;
            for port in [free_port()?, free_port()?] {
                let arguments = [
                    "org.apache.hadoop.hbase.regionserver.HRegionServer",
                    &format!("-Dhbase.regionserver.port={port}"),
                    "start",
                ];
                processes.push(site.spawn(&format!("{host}:{port}"), &arguments)?);
            }
        }
        processes.push(site.spawn(MASTER, &["org.apache.hadoop.hbase.master.HMaster", "start"])?);
        let tls = tls.map(crate::certificates::store_tls);
        let config =
            Hbase { bootstrap_servers: format!("{host}:{}", site.master_port), tls, ..Hbase::default() };
        let servers = Self { config, processes, _site: Some(site) };
        servers.master()?.wait_for_log(MASTER_READY, START_LIMIT).await?;
        Ok(servers)
    }

    /// The config section for a table.
    #[must_use]
    pub fn config(&self, table: &str) -> Hbase {
        Hbase { table: Some(table.to_owned()), ..self.config.clone() }
    }

    /// Connects to a table, which need not exist.
    ///
    /// # Errors
    ///
    /// When HBase is unavailable.
    pub async fn admin(&self, table: &str) -> Result<Admin> {
        Ok(Admin { table: HbaseAdapter::new(&self.config, table).open_table().await? })
    }

    /// The process of the master.
    ///
    /// # Errors
    ///
    /// When the test did not start it.
    pub fn master(&self) -> Result<&Process> {
        self.process(MASTER)
    }

    /// The process of the region server with the address `name`.
    ///
    /// # Errors
    ///
    /// When the test did not start it.
    pub fn process(&self, name: &str) -> Result<&Process> {
        let found = self.processes.iter().find(|(other, _)| other == name);
        Ok(&found.with_context(|| format!("the test did not start {name}"))?.1)
    }

    /// Starts the master and the region servers that have exited, and waits until they are ready.
    ///
    /// # Errors
    ///
    /// When a server does not start.
    pub async fn restart_exited(&self) -> Result<()> {
        for (name, process) in &self.processes {
            if !process.is_running() {
                process.relaunch()?;
                process
                    .wait_for_log(if name == MASTER { MASTER_READY } else { "Serving as" }, START_LIMIT)
                    .await?;
            }
        }
        Ok(())
    }
}

/// Starts ZooKeeper and HDFS.
async fn start_dependencies(site: &Site) -> Result<Vec<(String, Process)>> {
    const NAME_NODE: &str = "org.apache.hadoop.hdfs.server.namenode.NameNode";
    let zookeeper =
        site.spawn("zookeeper", &["org.apache.zookeeper.server.ZooKeeperServerMain", "zoo.cfg"])?;
    let (_, format) = site.spawn("format", &[NAME_NODE, "-format"])?;
    format.wait_for_log("successfully formatted", START_LIMIT).await?;
    until("HDFS is formatted", START_LIMIT, || async { Ok((!format.is_running()).then_some(())) }).await?;
    let name_node = site.spawn("namenode", &[NAME_NODE])?;
    let data_node = site.spawn("datanode", &["org.apache.hadoop.hdfs.server.datanode.DataNode"])?;
    name_node.1.wait_for_log("NameNode RPC up", START_LIMIT).await?;
    data_node.1.wait_for_log("successfully registered", START_LIMIT).await?;
    Ok(vec![zookeeper, name_node, data_node])
}

impl Database for HbaseServers {
    fn section(&self, name: &str) -> Section {
        Section::Hbase(self.config(name))
    }

    fn route<'a>(&'a self, name: &'a str) -> Task<'a, Route> {
        Box::pin(async {
            let servers = self.admin(name).await?.table.client.status().await?.servers;
            route::open(self.config(name), &servers).await
        })
    }

    fn freeze(&self) -> Result<()> {
        ensure!(!self.processes.is_empty(), "this test needs its own server; unset {RUNNING_SERVER}");
        self.processes.iter().try_for_each(|(_, process)| process.freeze())
    }

    fn thaw(&self) -> Result<()> {
        self.processes.iter().try_for_each(|(_, process)| process.thaw())
    }

    fn empty<'a>(&'a self, name: &'a str) -> Task<'a, ()> {
        Box::pin(async { self.admin(name).await?.delete().await })
    }

    fn set_password<'a>(&'a self, _: &'a str) -> Task<'a, ()> {
        Box::pin(async { bail!("HBase has no passwords") })
    }

    fn set_unsafe<'a>(&'a self, name: &'a str, is_unsafe: bool) -> Task<'a, &'static str> {
        Box::pin(async move { self.admin(name).await?.set_ttl(is_unsafe).await.map(|()| "TTL") })
    }

    fn bare_client<'a>(&'a self, name: &'a str) -> Task<'a, Box<dyn BareClient>> {
        Box::pin(async { bare::connect(self.admin(name).await?).await })
    }
}
