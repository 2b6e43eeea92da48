//! Three broker processes on a real store and a real Kubernetes API, without pods.

use crate::broker::Broker;
use crate::certificates::Authority;
use crate::environment::{binary, kubeconfig};
use crate::kafka::single_replica;
use crate::mosquitto::Endpoint;
use crate::site::output_of;
use crate::stores::Store;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use tempfile::TempDir;
use tidemill_contract::config::{Config, Coordination, Membership, Peers, SharedStrategy};
use tidemill_core::partition::Partitioning;
use tokio::process::Command;

const PARTITIONS: u16 = 8;
const GROUPS: u16 = 6;

/// The ShareName whose groups have the strategy `hashTopic`.
pub const SHARE_BY_TOPIC: &str = "by-topic";

/// A new cluster name that begins with `name`, because leases and topics must not be shared.
#[must_use]
pub fn unique(name: &str) -> String {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    format!("{name}-{}-{}", std::process::id(), GIVEN.fetch_add(1, Ordering::Relaxed))
}

/// One client id in each partition group; all begin with `name`.
#[must_use]
pub fn client_of_each_group(name: &str) -> Vec<String> {
    let mut groups = BTreeSet::new();
    let ids = (0..1_000).map(|number| format!("{name}-{number}"));
    ids.filter(|id| groups.insert(group_of(id))).collect()
}

/// The partition group of a session in the clusters of [`Processes`].
#[must_use]
pub fn group_of(client_id: &str) -> u16 {
    Partitioning::new(PARTITIONS, GROUPS).expect("more partitions than groups").group_of_client(client_id).0
}

/// What the brokers of one cluster live on.
pub struct Infrastructure {
    /// For each broker, how it reaches the store of the cluster.
    pub stores: Vec<Store>,
    /// How they reach the Kubernetes API.
    pub kubeconfig: PathBuf,
    pub membership: Membership,
}

impl Infrastructure {
    /// The API server of the tests, and [`quick_leases`].
    ///
    /// # Errors
    ///
    /// When there is no API server.
    pub fn of(stores: Vec<Store>) -> Result<Self> {
        Ok(Self { stores, kubeconfig: kubeconfig()?, membership: quick_leases() })
    }

    /// Like [`Self::of`], with the Kafka bootstrap servers of each broker.
    ///
    /// # Errors
    ///
    /// As [`Self::of`].
    pub fn on(kafkas: Vec<String>) -> Result<Self> {
        Self::of(kafkas.into_iter().map(Store::Kafka).collect())
    }

    /// Like [`Self::of`], with `count` brokers on [`Store::selected`].
    ///
    /// # Errors
    ///
    /// When the API server or the store is not available.
    pub async fn selected(count: usize) -> Result<Self> {
        Self::of(vec![Store::selected().await?; count])
    }
}

/// Timings with which a broker that was killed is replaced soon.
#[must_use]
pub fn quick_leases() -> Membership {
    Membership {
        renew_interval_secs: Some(2),
        stop_after_secs: Some(6),
        lease_duration_secs: Some(9),
        ..Membership::default()
    }
}

/// The brokers of one cluster, each in its own process.
pub struct Processes {
    /// By number; their member ids are `<cluster>-<number>`.
    pub brokers: Vec<Broker>,
    /// The number of partition groups.
    groups: u16,
    _folder: TempDir,
}

impl Processes {
    /// Creates the leases and certificates of a new cluster, starts `count` brokers and waits until all are ready.
    ///
    /// # Errors
    ///
    /// When a broker does not become ready, with the end of its log.
    pub async fn start(cluster: &str, count: usize) -> Result<Self> {
        Self::start_in(cluster, Infrastructure::selected(count).await?).await
    }

    /// Like [`Self::start`], with a [`unique`] name. `change` gets the config of each broker.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub async fn configured(name: &str, count: usize, change: impl Fn(&mut Config)) -> Result<Self> {
        Self::start_with(&unique(name), Infrastructure::selected(count).await?, |_, config| change(config))
            .await
    }

    /// Like [`Self::start`], with one broker for each of `kafkas`, the bootstrap servers at which it reaches the same Kafka.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub async fn start_on(cluster: &str, kafkas: &[String]) -> Result<Self> {
        Self::start_in(cluster, Infrastructure::on(kafkas.to_vec())?).await
    }

    /// Like [`Self::start`], with one broker for each of the stores.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub async fn start_in(cluster: &str, infrastructure: Infrastructure) -> Result<Self> {
        Self::start_with(cluster, infrastructure, |_, _| {}).await
    }

    /// Like [`Self::start_in`]; `change` gets number and config of each broker.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub async fn start_with(
        cluster: &str,
        infrastructure: Infrastructure,
        change: impl Fn(usize, &mut Config),
    ) -> Result<Self> {
        // No load balancer has to notice that a broker stops.
        let change = |number, config: &mut Config| {
            config.drain.delay_secs = Some(0);
            change(number, config);
        };
        Self::start_program(&binary("tidemill-broker")?, cluster, infrastructure, change).await
    }

    /// Like [`Self::start_with`], with another build of the broker.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub async fn start_program(
        program: &Path,
        cluster: &str,
        infrastructure: Infrastructure,
        change: impl Fn(usize, &mut Config),
    ) -> Result<Self> {
        let mut processes = Self::spawn(program, cluster, infrastructure, &[], change).await?;
        processes.wait_until_ready().await?;
        Ok(processes)
    }

    /// Like [`Self::start_program`], but does not wait. A broker uses its element of `kubeconfigs`, if it has one.
    ///
    /// # Errors
    ///
    /// When the Leases cannot be created, or a process cannot be started.
    pub async fn spawn(
        program: &Path,
        cluster: &str,
        infrastructure: Infrastructure,
        kubeconfigs: &[PathBuf],
        change: impl Fn(usize, &mut Config),
    ) -> Result<Self> {
        let Infrastructure { stores, kubeconfig, membership } = infrastructure;
        let folder = tempfile::tempdir()?;
        let authority = Authority::create(folder.path())?;
        let members: Vec<_> = (0..stores.len()).map(|number| format!("{cluster}-{number}")).collect();
        let configs = members.iter().zip(&stores).map(|(member, store)| {
            let config = config(cluster, member, &authority, store)?;
            let membership = Membership { namespace: Some("default".into()), ..membership.clone() };
            Ok(Config { membership, ..config })
        });
        let mut configs: Vec<_> = configs.collect::<Result<_>>()?;
        let mut for_leases = configs.first().context("a cluster has a broker")?.clone();
        configs.iter_mut().enumerate().for_each(|(number, config)| change(number, config));
        // Each partition group has a lease, and `change` may set their number.
        if let (Some(kafka), Some(changed)) = (&mut for_leases.kafka, &configs[0].kafka) {
            (kafka.partitions, kafka.partition_groups) = (changed.partitions, changed.partition_groups);
        }
        for_leases.valkey.clone_from(&configs[0].valkey);
        for_leases.postgres.clone_from(&configs[0].postgres);
        for_leases.hbase.clone_from(&configs[0].hbase);
        create_leases(folder.path(), &for_leases, &members).await?;

        let mut brokers = Vec::new();
        for (member, config) in members.iter().zip(configs) {
            let kubeconfig = kubeconfigs.get(brokers.len()).unwrap_or(&kubeconfig);
            let kubeconfig = kubeconfig.to_str().context("a path in UTF-8")?;
            brokers.push(Broker::spawn_program(
                program,
                &folder.path().join(member),
                config,
                &[("KUBECONFIG", kubeconfig)],
            )?);
        }
        Ok(Self { brokers, groups: for_leases.group_count(), _folder: folder })
    }

    /// Waits until all brokers are ready.
    ///
    /// # Errors
    ///
    /// As [`Broker::wait_until_ready`].
    pub async fn wait_until_ready(&mut self) -> Result<()> {
        try_join_all(self.brokers.iter_mut().map(Broker::wait_until_ready)).await.map(drop)
    }

    /// Where clients connect to each broker.
    #[must_use]
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.brokers.iter().map(|broker| broker.mqtt().clone()).collect()
    }

    /// Waits until every partition group is served. Some move 10 to 20 s after the start, until the shares are equal.
    ///
    /// # Errors
    ///
    /// As [`Self::owner_of`].
    pub async fn wait_for_owners(&self) -> Result<()> {
        for group in 0..self.groups {
            self.owner_of(group).await?;
        }
        Ok(())
    }

    /// Waits until every broker serves its share of the partition groups.
    ///
    /// # Errors
    ///
    /// When one does not within the time that a broker may take to become ready.
    pub async fn wait_for_balance(&self) -> Result<()> {
        crate::wait::until_ok("equal shares", crate::broker::READY_LIMIT, || self.check_balance()).await
    }

    /// Checks that all partition groups are served, and that the shares of the brokers differ by at most one.
    pub(crate) async fn check_balance(&self) -> Result<()> {
        let mut served = Vec::new();
        for broker in &self.brokers {
            let groups = broker.status().await?.partition_groups;
            served.push(groups.iter().filter(|group| group.serving).count());
        }
        let least = usize::from(self.groups) / served.len();
        let is_even = served.iter().all(|share| (least..=least + 1).contains(share));
        ensure!(
            is_even && served.iter().sum::<usize>() == usize::from(self.groups),
            "the shares are {served:?}"
        );
        Ok(())
    }

    /// Waits until the lease of broker `lost` has expired: the others do not count it as a member, and serve all groups.
    ///
    /// # Errors
    ///
    /// When they do not within the time that a broker may take to become ready.
    pub async fn wait_until_replaced(&self, lost: usize) -> Result<()> {
        crate::wait::until("all groups at the other brokers", crate::broker::READY_LIMIT, || async {
            let mut served = 0;
            for (_, broker) in self.brokers.iter().enumerate().filter(|(number, _)| *number != lost) {
                let status = broker.status().await?;
                ensure!(status.members.len() < self.brokers.len(), "{:?}", status.members);
                served += status.partition_groups.iter().filter(|group| group.serving).count();
            }
            Ok((served == usize::from(self.groups)).then_some(()))
        })
        .await
    }

    /// The sum of a metric without labels over all brokers.
    ///
    /// # Errors
    ///
    /// When a broker does not answer or has no such metric.
    pub async fn metric(&self, name: &str) -> Result<f64> {
        let values = try_join_all(self.brokers.iter().map(|broker| broker.metric(name))).await?;
        Ok(values.iter().sum())
    }

    /// The last warnings and errors of each broker, newest first.
    #[must_use]
    pub fn warnings(&self) -> String {
        let brokers = self.brokers.iter().enumerate();
        brokers.map(|(number, broker)| format!("broker {number}:\n{}\n", broker.warnings())).collect()
    }

    /// The number of the broker that owns partition group `group`.
    ///
    /// # Errors
    ///
    /// When no broker serves it within the time that a broker may take to become ready.
    pub async fn owner_of(&self, group: u16) -> Result<usize> {
        crate::wait::until("an owner of the group", crate::broker::READY_LIMIT, || async {
            for (number, broker) in self.brokers.iter().enumerate() {
                if let Ok(status) = broker.status().await
                    && status.partition_groups.iter().any(|owned| owned.group == group && owned.serving)
                {
                    return Ok(Some(number));
                }
            }
            Ok(None)
        })
        .await
    }
}

fn config(cluster: &str, member: &str, authority: &Authority, store: &Store) -> Result<Config> {
    let peers = format!("127.0.0.1:{}", crate::broker::free_port()?);
    let shared =
        serde_json::json!({ "groups": [{ "name": SHARE_BY_TOPIC, "strategy": SharedStrategy::HashTopic }] });
    let mut config = Config {
        member: Some(member.to_owned()),
        cluster: tidemill_contract::config::ClusterName(cluster.to_owned()),
        coordination: Coordination::Kubernetes,
        peers: Some(Peers {
            address: peers.clone(),
            advertised: Some(peers),
            tls: authority.member(member)?,
        }),
        shared_subscriptions: serde_json::from_value(shared)?,
        ..Config::default()
    };
    match store {
        Store::Kafka(servers) => {
            config.kafka =
                Some(single_replica(servers.clone(), &format!("e2e.{cluster}"), PARTITIONS, Some(GROUPS)));
        }
        Store::Database(section) => section.clone().with_partitions(PARTITIONS, GROUPS).apply(&mut config),
    }
    Ok(config)
}

/// Runs `tidemill-operator leases`, which creates the leases of a cluster without an operator.
async fn create_leases(folder: &Path, config: &Config, members: &[String]) -> Result<()> {
    let file = folder.join("leases.yaml");
    std::fs::write(&file, serde_json::to_string(config)?)?;
    let mut command = Command::new(binary("tidemill-operator")?);
    command.args(["leases", "--new-cluster", "--members", &members.join(","), "--config"]).arg(&file);
    output_of(command.env("KUBECONFIG", kubeconfig()?)).await.map(drop)
}
