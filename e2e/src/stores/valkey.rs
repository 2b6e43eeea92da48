//! Valkey or Redis as a single server, with Sentinel, or as a Cluster.

mod bare;
mod node;

pub use bare::Bare;
pub use node::{Node, PASSWORD, PATIENCE};

use super::{BareClient, Database, Route, Section, ServerDirectory, Task, Topology};
use crate::broker::free_port;
use crate::environment::required;
use crate::relay::Relay;
use crate::wait::until;
use anyhow::{Result, ensure};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use tidemill_contract::config::{Sentinel, Valkey};

/// The commands that `docs/stores/valkey.md` grants to the user of the brokers.
pub const PERMISSIONS: &str = "+@hash +@stream +@sortedset +exists +unlink +time +evalsha +script|load +wait +waitaof +info +config|get +cluster|slots +memory|usage";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Product {
    Valkey,
    Redis,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Single,
    /// A primary, two replicas and three Sentinels, which monitor the name `main`.
    Sentinel,
    /// Nodes 0 to 2 are a shard with all slots from 2 on. Node 3 and its replica 5 have slot 0, and node 4 has slot 1.
    Cluster,
}

/// Brokers log in as `tidemill`, Sentinels as `sentinel`, and replicas as `node<number>`.
pub struct ValkeyServers {
    pub nodes: Vec<Node>,
    pub sentinels: Vec<Node>,
    mode: Mode,
    directory: ServerDirectory,
}

impl ValkeyServers {
    /// Starts Valkey. The replicated topology uses Sentinel.
    ///
    /// # Errors
    ///
    /// When a server does not start.
    pub async fn start(topology: Topology) -> Result<Self> {
        let mode = if topology == Topology::Single { Mode::Single } else { Mode::Sentinel };
        Self::start_with(Product::Valkey, mode).await
    }

    /// Starts the servers, with node 0 as the primary.
    ///
    /// # Errors
    ///
    /// When a server does not start.
    pub async fn start_with(product: Product, mode: Mode) -> Result<Self> {
        let variable = if product == Product::Valkey { "TIDEMILL_E2E_VALKEY" } else { "TIDEMILL_E2E_REDIS" };
        let program = PathBuf::from(required(variable)?);
        let directory = ServerDirectory::create("valkey")?;
        std::fs::write(directory.path().join("password"), PASSWORD)?;
        let mut servers = Self { nodes: Vec::new(), sentinels: Vec::new(), mode, directory };
        match mode {
            Mode::Single => servers.add_node(&program, "").await?,
            Mode::Sentinel => servers.start_with_sentinels(&program).await?,
            Mode::Cluster => servers.start_cluster(&program).await?,
        }
        servers.settled().await?;
        Ok(servers)
    }

    async fn add_node(&mut self, program: &Path, extra: &str) -> Result<()> {
        let name = format!("node{}", self.nodes.len());
        let mut settings = format!(
            "save \"\"\nappendonly yes\nappendfsync always\nmaxmemory 2gb\nrepl-diskless-sync-delay 0\n\
             repl-timeout 10\nrepl-ping-replica-period 2\nmasteruser {name}\nmasterauth {PASSWORD}\n\
             user tidemill on >{PASSWORD} ~* {PERMISSIONS}\n{extra}\n"
        );
        for user in (0..6).map(|number| format!("node{number}")).chain(["sentinel".to_owned()]) {
            settings += &format!("user {user} on >{PASSWORD} ~* &* +@all\n");
        }
        self.nodes.push(Node::start(&self.directory, program, &name, &settings).await?);
        Ok(())
    }

    async fn start_with_sentinels(&mut self, program: &Path) -> Result<()> {
        self.add_node(program, "").await?;
        let port = self.nodes[0].address.port();
        for _ in 0..2 {
            self.add_node(program, &format!("replicaof 127.0.0.1 {port}")).await?;
        }
        // Sentinel discovers later replicas only every 10 s.
        self.settled().await?;
        let settings = format!(
            "sentinel monitor main 127.0.0.1 {port} 2\nsentinel down-after-milliseconds main 2000\n\
             sentinel failover-timeout main 6000\nsentinel auth-user main sentinel\nsentinel auth-pass main {PASSWORD}"
        );
        for number in 0..3 {
            self.sentinels
                .push(Node::start(&self.directory, program, &format!("sentinel{number}"), &settings).await?);
        }
        Ok(())
    }

    async fn start_cluster(&mut self, program: &Path) -> Result<()> {
        for (number, slots) in
            [Some("2 16383"), None, None, Some("0 0"), Some("1 1"), None].into_iter().enumerate()
        {
            let bus = free_port()?;
            let settings = format!(
                "cluster-enabled yes\ncluster-port {bus}\ncluster-node-timeout 2000\ncluster-allow-replica-migration no"
            );
            self.add_node(program, &settings).await?;
            let node = &self.nodes[number];
            if let Some(slots) = slots {
                node.run(&format!("CLUSTER ADDSLOTSRANGE {slots}")).await?;
            }
            for other in &self.nodes[..number] {
                other.run(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", node.address.port())).await?;
            }
        }
        for (replica, primary) in [(1, 0), (2, 0), (5, 3)] {
            let id: String = self.nodes[primary].query("CLUSTER MYID").await?;
            self.nodes[replica].wait_for(&format!("CLUSTER REPLICATE {id}"), "OK").await?;
        }
        Ok(())
    }

    /// Waits until all servers are ready for a failover. Returns the number of the primary.
    ///
    /// # Errors
    ///
    /// After [`PATIENCE`].
    pub async fn settled(&self) -> Result<usize> {
        until("the Valkey servers are ready for a failover", PATIENCE, || async {
            let shard = &self.nodes[..self.nodes.len().min(3)];
            for (number, node) in shard.iter().enumerate() {
                if usize::from(node.online_replicas().await?) == shard.len() - 1 {
                    self.check_agreement(node).await?;
                    return Ok(Some(number));
                }
            }
            Ok(None)
        })
        .await
    }

    async fn check_agreement(&self, primary: &Node) -> Result<()> {
        for sentinel in &self.sentinels {
            let main: HashMap<String, String> = sentinel.query("SENTINEL MASTER main").await?;
            ensure!(
                main["port"] == primary.address.port().to_string() && main["flags"] == "master",
                "{main:?}"
            );
            for list in ["REPLICAS", "SENTINELS"] {
                let peers: Vec<HashMap<String, String>> =
                    sentinel.query(&format!("SENTINEL {list} main")).await?;
                // A Sentinel can keep the flag `master_down` after a failover.
                let is_up = |flags: &str| matches!(flags, "slave" | "sentinel" | "sentinel,master_down");
                ensure!(peers.len() == 2 && peers.iter().all(|peer| is_up(&peer["flags"])), "{peers:?}");
            }
        }
        if self.mode == Mode::Cluster {
            let replica = format!("slave {}", primary.query::<String>("CLUSTER MYID").await?);
            for node in &self.nodes {
                let view: String = node.query("CLUSTER NODES").await?;
                ensure!(view.matches(&replica).count() == 2 && !view.contains("fail"), "{view}");
                ensure!(node.query::<String>("CLUSTER INFO").await?.contains("cluster_state:ok"));
            }
        }
        Ok(())
    }

    /// The content of [`Database::section`].
    #[must_use]
    pub fn config(&self, name: &str) -> Valkey {
        let addresses =
            |nodes: &[Node]| nodes.iter().map(|node| node.address.to_string()).collect::<Vec<_>>();
        let password_file = Some(self.directory.path().join("password"));
        Valkey {
            address: match self.mode {
                Mode::Single => Some(self.nodes[0].address.to_string()),
                Mode::Sentinel => None,
                // These nodes belong to other shards, so brokers must follow a redirect.
                Mode::Cluster => Some(addresses(&self.nodes[3..5]).join(",")),
            },
            sentinel: (self.mode == Mode::Sentinel).then(|| Sentinel {
                addresses: addresses(&self.sentinels),
                primary_name: "main".to_owned(),
                password_file: password_file.clone(),
                ..Sentinel::default()
            }),
            username: Some("tidemill".to_owned()),
            password_file,
            prefix: Some(name.to_owned()),
            min_replicas: (self.mode == Mode::Single).then_some(0),
            ..Valkey::default()
        }
    }

    /// Runs a command on all nodes.
    ///
    /// # Errors
    ///
    /// When the command fails.
    pub async fn run_on_all(&self, command: &str) -> Result<()> {
        for node in &self.nodes {
            node.run(command).await?;
        }
        Ok(())
    }
}

impl Database for ValkeyServers {
    fn section(&self, name: &str) -> Section {
        Section::Valkey(self.config(name))
    }

    fn route<'a>(&'a self, name: &'a str) -> Task<'a, Route> {
        Box::pin(async move {
            let relay = Relay::open(self.nodes[0].address).await?;
            let config = Valkey { address: Some(relay.address.to_string()), ..self.config(name) };
            Ok(Route::through(relay, Section::Valkey(config)))
        })
    }

    fn freeze(&self) -> Result<()> {
        self.sentinels.iter().chain(&self.nodes).try_for_each(|node| node.process.freeze())
    }

    fn thaw(&self) -> Result<()> {
        self.nodes.iter().chain(&self.sentinels).try_for_each(|node| node.process.thaw())
    }

    fn empty<'a>(&'a self, name: &'a str) -> Task<'a, ()> {
        Box::pin(async move {
            let script = "for _, key in ipairs(redis.call('KEYS', ARGV[1])) do redis.call('UNLINK', key) end";
            let mut connection = self.nodes[self.settled().await?].connect().await?;
            let pattern = format!("{{{name}}}:*");
            Ok(redis::cmd("EVAL").arg(script).arg(0).arg(pattern).exec_async(&mut connection).await?)
        })
    }

    fn set_password<'a>(&'a self, password: &'a str) -> Task<'a, ()> {
        Box::pin(async move {
            let mut pipeline = redis::pipe();
            pipeline.cmd("ACL").arg(&["SETUSER", "tidemill", "resetpass"]).arg(format!(">{password}"));
            pipeline.cmd("CLIENT").arg(&["KILL", "USER", "tidemill"]);
            for node in &self.nodes {
                pipeline.exec_async(&mut node.connect().await?).await?;
            }
            Ok(())
        })
    }

    fn set_unsafe<'a>(&'a self, _name: &'a str, is_unsafe: bool) -> Task<'a, &'static str> {
        Box::pin(async move {
            let policy = if is_unsafe { "allkeys-lru" } else { "noeviction" };
            self.run_on_all(&format!("CONFIG SET maxmemory-policy {policy}")).await?;
            Ok("maxmemory-policy noeviction")
        })
    }

    fn bare_client<'a>(&'a self, name: &'a str) -> Task<'a, Box<dyn BareClient>> {
        Box::pin(async move {
            // A rewrite would compete for the CPU with the side of the benchmark that runs at that time.
            self.run_on_all("CONFIG SET auto-aof-rewrite-percentage 0").await?;
            let primary = &self.nodes[self.settled().await?];
            let client = Bare::connect(primary, name, primary.online_replicas().await?).await?;
            Ok(Box::new(client) as Box<dyn BareClient>)
        })
    }
}
