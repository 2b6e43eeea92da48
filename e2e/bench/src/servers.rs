//! Starts the brokers and the stores of a run.

use crate::clients::server;
use crate::competitors::Competitor;
use crate::kafka::Kafka;
use crate::loads::on_kafka::warm_up;
use crate::pairs::Pairs;
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::any::Any;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config::{Config, Membership};
use tidemill_e2e::broker::{Broker, free_port};
use tidemill_e2e::kafka::Reach;
use tidemill_e2e::processes::{Infrastructure, Processes, quick_leases, unique};
use tidemill_e2e::site::Site;
use tidemill_e2e::stores::{Database, Kind, Topology, store_name};
use tidemill_e2e::usage::resident_bytes;
use tidemill_load::client::Server;
use tokio::sync::OnceCell;

/// The servers of a benchmark.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Setup {
    /// More than one form a cluster. With 0, the load does not use [`Run::program`].
    pub(crate) brokers: u16,
    pub(crate) store: Store,
    /// Also the replication factor. With another store, Kafka is the target of bridges.
    pub(crate) kafka_nodes: u16,
    pub(crate) reach: Reach,
    pub(crate) has_quick_leases: bool,
    /// Whether consecutive runs use the same [`Run::brokers`].
    pub(crate) is_shared: bool,
    /// The unmeasured load after the start of [`Run::brokers`] on Kafka.
    pub(crate) warm_up: Option<Pairs>,
    pub(crate) has_competitors: bool,
    /// The default of `--seconds`.
    pub(crate) seconds: u16,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Store {
    Embedded,
    Kafka {
        partitions: u16,
        groups: u16,
    },
    /// With replication.
    Database(Kind),
}

#[derive(Clone)]
pub(crate) enum Program {
    Tidemill(PathBuf),
    Competitor(Competitor),
}

/// The servers of a setup, other than its brokers.
pub(crate) struct Backends {
    pub(crate) setup: Setup,
    kafka: Option<Kafka>,
    database: Option<Arc<dyn Database>>,
}

impl Backends {
    pub(crate) async fn start(setup: Setup, existing_kafka: Option<&str>) -> Result<Self> {
        let kafka = match (setup.kafka_nodes, existing_kafka) {
            (0, _) => None,
            (1, Some(servers)) => Some(Kafka::existing(servers)),
            (nodes, _) => Some(Kafka::start(nodes, setup.reach).await?),
        };
        let database = match setup.store {
            Store::Database(kind) => Some(kind.start(Topology::Replicated).await?.into()),
            Store::Embedded | Store::Kafka { .. } => None,
        };
        Ok(Self { setup, kafka, database })
    }
}

/// What a load receives.
pub(crate) struct Run {
    /// From 0.
    pub(crate) number: u32,
    pub(crate) duration: Duration,
    pub(crate) shrink: u64,
    pub(crate) program: Program,
    pub(crate) brokers: Rc<OnceCell<Brokers>>,
    pub(crate) backends: Rc<Backends>,
    /// A temporary directory with certificates.
    pub(crate) site: Site,
}

impl Run {
    /// Applies `--shrink` to a number of messages or clients.
    pub(crate) fn size(&self, count: u64) -> u64 {
        count.div_ceil(self.shrink)
    }

    pub(crate) fn kafka(&self) -> Result<&Kafka> {
        self.backends.kafka.as_ref().context("the setup has no Kafka")
    }

    pub(crate) fn database(&self) -> Result<&Arc<dyn Database>> {
        self.backends.database.as_ref().context("the setup has no database")
    }

    pub(crate) fn tidemill(&self) -> Result<&Path> {
        let Program::Tidemill(path) = &self.program else { bail!("the load needs Tidemill") };
        Ok(path)
    }

    /// The brokers of the setup, with their default config. The first call starts them.
    pub(crate) async fn brokers(&self) -> Result<&Brokers> {
        Box::pin(self.brokers.get_or_try_init(async || {
            let brokers = self.start_brokers().await?;
            if let Some(pairs) = self.backends.setup.warm_up {
                warm_up(self.kafka()?, &brokers, pairs).await.context("warm-up")?;
            }
            Ok(brokers)
        }))
        .await
    }

    async fn start_brokers(&self) -> Result<Brokers> {
        if self.backends.setup.brokers > 1 {
            let cluster = self.cluster().await?;
            return Ok(Brokers {
                is_shared: self.backends.setup.is_shared,
                ..Brokers::of(&cluster.brokers)?
            }
            .owning(cluster));
        }
        let directory = tempfile::tempdir()?;
        let Program::Competitor(competitor) = self.program else {
            let broker = self.start_in(directory.path(), json!({})).await?;
            return Ok(Brokers { is_shared: self.backends.setup.is_shared, ..Brokers::of([&broker])? }
                .owning((broker, directory)));
        };
        let port = free_port()?;
        let process = self.site.serve(&mut competitor.command(directory.path(), port)?, port).await?;
        let (servers, pid) =
            (vec![server(&process.endpoint)], process.child.id().context("the broker exited")?);
        Ok(Brokers { servers, pids: vec![pid], is_shared: false, owned: Box::new((process, directory)) })
    }

    /// Starts a new standalone broker on the store of the setup.
    pub(crate) async fn standalone(&self, config: Value) -> Result<Broker> {
        Box::pin(self.start_in(self.site.path(&unique("broker")).as_ref(), config)).await
    }

    async fn start_in(&self, directory: &Path, mut config: Value) -> Result<Broker> {
        // Some benchmarks store more messages for one session than the default limits allow.
        config["sessions"]["queue"]["messages"] = json!(100_000_000);
        config["sessions"]["queue"]["bytes"] = json!(1_u64 << 40);
        let mut config = serde_json::from_value(config)?;
        self.store_config(&unique("bench"))?(&mut config);
        let mut broker = Broker::spawn_program(self.tidemill()?, directory, config, &[])?;
        broker.wait_until_ready().await?;
        Ok(broker)
    }

    /// Starts a new cluster on the store of the setup, and waits until its partition groups are balanced.
    pub(crate) async fn cluster(&self) -> Result<Processes> {
        let cluster = self.start_cluster(self.backends.setup.brokers).await?;
        cluster.wait_for_balance().await?;
        Ok(cluster)
    }

    pub(crate) async fn start_cluster(&self, brokers: u16) -> Result<Processes> {
        let name = unique("bench");
        let store = match &self.backends.database {
            Some(database) => database.section(&store_name("bench")).into(),
            None => tidemill_e2e::stores::Store::Kafka(self.kafka()?.servers.clone()),
        };
        let membership =
            if self.backends.setup.has_quick_leases { quick_leases() } else { Membership::default() };
        let infrastructure =
            Infrastructure { membership, ..Infrastructure::of(vec![store; brokers.into()])? };
        let set_store = self.store_config(&name)?;
        let configure = |_, config: &mut Config| {
            config.drain.delay_secs = Some(0);
            set_store(config);
        };
        Box::pin(Processes::start_program(self.tidemill()?, &name, infrastructure, configure)).await
    }

    /// Returns a function that writes the section of a new store into a config.
    fn store_config(&self, name: &str) -> Result<impl Fn(&mut Config) + use<>> {
        let section = self.backends.database.as_ref().map(|database| database.section(&store_name("bench")));
        let kafka = match self.backends.setup.store {
            Store::Kafka { partitions, groups } => Some(self.kafka()?.store(name, partitions, groups)),
            Store::Embedded | Store::Database(_) => None,
        };
        Ok(move |config: &mut Config| match &section {
            Some(section) => section.apply(config),
            None => config.kafka.clone_from(&kafka),
        })
    }
}

/// The listeners and the processes of any MQTT brokers.
pub(crate) struct Brokers {
    pub(crate) servers: Vec<Server>,
    pub(crate) pids: Vec<u32>,
    pub(crate) is_shared: bool,
    owned: Box<dyn Any>,
}

impl Brokers {
    pub(crate) fn of<'a>(brokers: impl IntoIterator<Item = &'a Broker>) -> Result<Self> {
        let parts = brokers.into_iter().map(|broker| Ok((server(broker.mqtt()), broker.process_id()?)));
        let (servers, pids) = parts.collect::<Result<_>>()?;
        Ok(Self { servers, pids, is_shared: false, owned: Box::new(()) })
    }

    fn owning(self, owned: impl Any) -> Self {
        Self { owned: Box::new(owned), ..self }
    }

    pub(crate) fn cluster(&self) -> Result<&Processes> {
        self.owned.downcast_ref().context("the setup has no cluster")
    }

    /// The listeners are used in turn.
    pub(crate) fn at(&self, number: u64) -> &Server {
        &self.servers[number as usize % self.servers.len()]
    }

    pub(crate) fn resident_bytes(&self) -> Result<f64> {
        self.pids.iter().map(|pid| resident_bytes(*pid)).sum()
    }
}

/// Replaces the config file atomically. Does not wait until the broker has read it.
pub(crate) fn edit_config(broker: &Broker, edit: impl FnOnce(&mut Value)) -> Result<()> {
    let (current, next) = (broker.config_file(), broker.config_file().with_extension("next"));
    let mut config = serde_json::from_slice(&std::fs::read(current)?)?;
    edit(&mut config);
    std::fs::write(&next, config.to_string())?;
    Ok(std::fs::rename(next, current)?)
}

/// Adds one worker thread and one partition to a config, so that small differences in cost are measurable.
pub(crate) fn single_threaded(mut config: Value) -> Value {
    (config["threads"], config["embedded"]) = (json!(1), json!({"partitions": 1}));
    config
}
