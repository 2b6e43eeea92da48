//! Kafka brokers of one test: processes on 127.0.0.1 that can be frozen, killed, and cut off.
//!
//! Clients reach each broker through gates, one for each listener. A closed gate loses every packet and closes nothing,
//! as a network does that has failed.

mod clients;
mod delay;
mod files;
mod gate;
mod listener;
mod request;

pub use clients::{admin_client, client_config, read_to_end, single_replica};
pub use listener::{Listener, PLAIN, Protocol};
pub use request::{ApiKey, CutPoint, Request};

use crate::broker::READY_LIMIT;
use crate::certificates::Authority;
use crate::process::Process;
use crate::site::output_of;
use anyhow::{Context, Result};
use files::Files;
use gate::Gates;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tidemill_contract::config::Kafka;
use tokio::process::Command;

/// The part of the `server.properties` that Kafka ships which is about topics, with Kafka's defaults for what it does not
/// say.
pub const SHIPPED: [&str; 8] = [
    "auto.create.topics.enable=true",
    "num.partitions=1",
    "default.replication.factor=1",
    "offsets.topic.replication.factor=1",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
    "log.retention.hours=168",
    "log.segment.bytes=1073741824",
];

/// What a test wants to differ from a Kafka of one broker that everybody may use.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Brokers, each of which is a controller too; their ids begin at 1.
    pub brokers: u16,
    /// Further lines of `server.properties`, which override the harness's own.
    pub properties: Vec<String>,
    /// Beside [`PLAIN`], which every cluster has. Each has gates of its own, so a client with its own listener can be
    /// cut off alone.
    pub listeners: Vec<Listener>,
    /// Names and passwords for SASL PLAIN and SCRAM.
    pub users: Vec<(String, String)>,
    pub access: Access,
    pub reach: Reach,
    /// Java source of a class `Plugins`, whose nested classes `properties` can refer to.
    pub plugins: Option<&'static str>,
}

/// How clients get to the brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Through gates on loopback.
    Gated,
    /// Through gates on this machine's end of the link to the local cluster.
    FromPods,
    /// Without gates, whose cost would be measured, too. Nothing can be cut.
    Direct,
    /// With 1 ms of delay each way, also between the brokers. Nothing can be cut.
    Delayed,
}

impl Reach {
    fn host(self) -> &'static str {
        match self {
            Self::Gated | Self::Direct | Self::Delayed => "127.0.0.1",
            Self::FromPods => "198.18.88.1",
        }
    }
}

/// Who may do what.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// There is no authoriser.
    Everybody,
    /// Whoever has proven a name needs ACLs. Clients without a name may do everything, as the brokers themselves.
    Listed,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            brokers: 1,
            properties: Vec::new(),
            listeners: Vec::new(),
            users: Vec::new(),
            access: Access::Everybody,
            reach: Reach::Gated,
            plugins: None,
        }
    }
}

/// A running Kafka. All its processes and files go away when it is dropped, and when the test's process ends in whatever
/// way: it may stand in a `static` that several tests share.
pub struct KafkaCluster {
    brokers: Vec<Process>,
    gates: Gates,
    authority: Authority,
    files: Files,
}

impl KafkaCluster {
    /// Starts the brokers and waits until they serve.
    ///
    /// # Errors
    ///
    /// When `TIDEMILL_E2E_KAFKA_JARS` does not name Kafka's jars, or a broker does not start, with the end of its log.
    pub async fn start(settings: Settings) -> Result<Self> {
        let files = Files::create()?;
        let authority = Authority::create(files.folder())?;
        let mut listeners = vec![PLAIN];
        listeners.extend(&settings.listeners);
        let ports = listener::Ports::choose(settings.brokers, listeners.len())?;
        let gates = Gates::open(&listeners, &ports, settings.reach)?;
        let security = listener::security(&settings, &listeners, &authority)?;
        for id in 1..=settings.brokers {
            files.write_hosts(id, settings.reach)?;
            let own = listener::properties(id, &listeners, &ports, &gates);
            files.write_properties(id, &[&own, &security, &settings.properties])?;
        }
        if let Some(source) = settings.plugins {
            files.compile(source).await?;
        }
        files.format(&settings).await?;
        let brokers = (1..=settings.brokers).map(|id| files.spawn_broker(id)).collect::<Result<Vec<_>>>()?;
        let cluster = Self { brokers, gates, authority, files };
        for broker in &cluster.brokers {
            wait_until_started(broker).await?;
        }
        Ok(cluster)
    }

    /// The section `kafka` of a broker's config, for a cluster with the topics `<prefix>.*`, through [`PLAIN`]. The
    /// broker creates them, as safe as this Kafka can keep them.
    ///
    /// # Errors
    ///
    /// When the replication factor is out of range.
    pub fn config(&self, prefix: &str) -> Result<Kafka> {
        let copies = self.brokers.len().min(3).try_into()?;
        let section = single_replica(self.bootstrap_servers(), prefix, 8, Some(4));
        Ok(Kafka { replication_factor: copies, min_in_sync_replicas: copies.min(2), ..section })
    }

    /// The addresses of the listener [`PLAIN`].
    #[must_use]
    pub fn bootstrap_servers(&self) -> String {
        self.gates.bootstrap_servers(PLAIN)
    }

    /// The addresses of one of the listeners of the settings.
    #[must_use]
    pub fn bootstrap_servers_of(&self, listener: Listener) -> String {
        self.gates.bootstrap_servers(listener)
    }

    /// Signs the certificates of the brokers, and those that clients prove their name with: `User:CN=<name>`.
    #[must_use]
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The folder with the partitions of broker `id`, each in a folder of its own.
    #[must_use]
    pub fn data(&self, id: u16) -> PathBuf {
        self.files.data(id)
    }

    /// The process IDs of the running brokers.
    #[must_use]
    pub fn process_ids(&self) -> Vec<u32> {
        self.brokers.iter().flat_map(Process::id).collect()
    }

    /// Stops broker `id` where it stands (SIGSTOP), as a long garbage collection or a suspended machine does.
    ///
    /// # Errors
    ///
    /// When it does not run.
    pub fn freeze(&self, id: u16) -> Result<()> {
        self.broker(id)?.signal(rustix::process::Signal::STOP)
    }

    /// Lets a frozen broker go on.
    ///
    /// # Errors
    ///
    /// When it does not run.
    pub fn thaw(&self, id: u16) -> Result<()> {
        self.broker(id)?.signal(rustix::process::Signal::CONT)
    }

    /// Freezes broker `id` for this long.
    ///
    /// # Errors
    ///
    /// When it does not run.
    pub async fn freeze_for(&self, id: u16, duration: Duration) -> Result<()> {
        self.freeze(id)?;
        tokio::time::sleep(duration).await;
        self.thaw(id)
    }

    /// Kills broker `id` with SIGKILL.
    ///
    /// # Errors
    ///
    /// When it does not run.
    pub fn kill(&self, id: u16) -> Result<()> {
        self.broker(id)?.kill()
    }

    /// Sends SIGTERM to broker `id` and waits for its end.
    ///
    /// # Errors
    ///
    /// When it does not run, or not end within 60 s.
    pub async fn stop(&self, id: u16) -> Result<()> {
        self.broker(id)?.end(rustix::process::Signal::TERM).await.map(drop)
    }

    /// Starts broker `id`, which has ended, on the same data and ports, and waits until it serves.
    ///
    /// # Errors
    ///
    /// When it does not start, with the end of its log.
    pub async fn restart(&self, id: u16) -> Result<()> {
        let broker = self.broker(id)?;
        broker.relaunch()?;
        wait_until_started(broker).await
    }

    /// Loses every packet between broker `id` and the clients of `listener` from now on.
    ///
    /// # Errors
    ///
    /// When there is no such broker or listener.
    pub fn cut(&self, listener: Listener, id: u16) -> Result<()> {
        self.gates.gate(listener, id)?.set_open(false)
    }

    /// As [`Self::cut`], at the next matching request on a listener without TLS. The future returns that request.
    ///
    /// # Errors
    ///
    /// When there is no such broker or listener. The future fails if no client sends the request.
    pub fn cut_at(
        &self,
        listener: Listener,
        id: u16,
        point: CutPoint,
    ) -> Result<impl Future<Output = Result<Request>>> {
        let request = self.gates.close_at(listener, id, point)?;
        Ok(async move {
            let request = tokio::time::timeout(READY_LIMIT, request).await;
            Ok(request.with_context(|| format!("no request for the cut {point:?}"))??)
        })
    }

    /// Delivers an `InitProducerId` or `EndTxn` request of [`Self::cut_at`] to broker `id`, and returns Kafka's error
    /// code. [`Self::heal`] does not show when or whether Kafka processes the request.
    ///
    /// # Errors
    ///
    /// When Kafka does not respond.
    pub async fn deliver(&self, id: u16, request: &Request) -> Result<i16> {
        tokio::time::timeout(READY_LIMIT, request.send(self.gates.address(PLAIN, id))).await?
    }

    /// Permanently blocks each connection that sends a small Produce request for `topic`. Kafka does not receive the
    /// request. After `None`, no further connection is blocked. The listener must not use TLS.
    ///
    /// # Errors
    ///
    /// When there is no such broker or listener.
    pub fn block_produce(&self, listener: Listener, id: u16, topic: Option<String>) -> Result<()> {
        *self.gates.gate(listener, id)?.blocked_topic.lock() = topic;
        Ok(())
    }

    /// The number of ListOffsets requests that the clients of `listener` have sent. The listener must not use TLS.
    #[must_use]
    pub fn offset_queries(&self, listener: Listener) -> usize {
        self.gates.offset_queries(listener)
    }

    /// The number of small Produce requests that broker `id` has received on a listener without TLS.
    ///
    /// # Errors
    ///
    /// When there is no such broker or listener.
    pub fn produce_requests(&self, listener: Listener, id: u16) -> Result<usize> {
        Ok(self.gates.gate(listener, id)?.produces.lock().requests)
    }

    /// Closes the connection instead of delivering the response, for the next `count` of [`Self::produce_requests`].
    ///
    /// # Errors
    ///
    /// When there is no such broker or listener.
    pub fn lose_produce_responses(&self, listener: Listener, id: u16, count: usize) -> Result<()> {
        self.gates.gate(listener, id)?.produces.lock().responses_to_lose = count;
        Ok(())
    }

    /// Reports these requests as unsupported to new clients of `listener`. The listener must not use TLS.
    ///
    /// # Errors
    ///
    /// When there is no such broker or listener.
    pub fn hide(&self, listener: Listener, id: u16, keys: &[ApiKey]) -> Result<()> {
        *self.gates.gate(listener, id)?.hidden.lock() = keys.to_vec();
        Ok(())
    }

    /// Limits the total traffic between broker `id` and the clients of `listener`. `None` removes the limit.
    ///
    /// # Errors
    ///
    /// When there is no such broker or listener.
    pub async fn limit_rate(&self, listener: Listener, id: u16, bytes_per_second: Option<u32>) -> Result<()> {
        *self.gates.gate(listener, id)?.bytes_per_second.lock().await = bytes_per_second;
        Ok(())
    }

    /// Lets packets pass again.
    ///
    /// # Errors
    ///
    /// When there is no such broker or listener.
    pub fn heal(&self, listener: Listener, id: u16) -> Result<()> {
        self.gates.gate(listener, id)?.set_open(true)
    }

    /// Loses every packet for this long.
    ///
    /// # Errors
    ///
    /// When there is no such broker or listener.
    pub async fn cut_for(&self, listener: Listener, id: u16, duration: Duration) -> Result<()> {
        self.cut(listener, id)?;
        tokio::time::sleep(duration).await;
        self.heal(listener, id)
    }

    /// Loses every packet between broker `id` and the other brokers, while clients still reach it.
    ///
    /// # Errors
    ///
    /// When there is no such broker.
    pub fn isolate(&self, id: u16) -> Result<()> {
        self.gates.set_peers_open(id, false)
    }

    /// Ends what [`Self::isolate`] began.
    ///
    /// # Errors
    ///
    /// When there is no such broker.
    pub fn reunite(&self, id: u16) -> Result<()> {
        self.gates.set_peers_open(id, true)
    }

    /// Runs one of Kafka's own tools, such as `org.apache.kafka.tools.AclCommand`, against [`PLAIN`] and returns what
    /// it says.
    ///
    /// # Errors
    ///
    /// When it fails, with its output.
    pub async fn tool(&self, class: &str, arguments: &[&str]) -> Result<String> {
        let mut command = self.files.java()?;
        command.arg(class).args(["--bootstrap-server", &self.bootstrap_servers()]).args(arguments);
        output_of(Command::from(command).stdin(Stdio::null()).kill_on_drop(true)).await
    }

    fn broker(&self, id: u16) -> Result<&Process> {
        let index = usize::from(id).checked_sub(1).context("the ids of Kafka brokers begin at 1")?;
        self.brokers.get(index).with_context(|| format!("there is no Kafka broker {id}"))
    }
}

/// Waits for the line that Kafka logs once it can take partitions. Its port opens before that.
async fn wait_until_started(broker: &Process) -> Result<()> {
    broker.wait_for_log("Kafka Server started", READY_LIMIT).await.map(drop)
}
