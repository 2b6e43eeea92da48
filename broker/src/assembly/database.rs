//! Starts a store on Valkey, PostgreSQL or HBase, and connects it to readiness, the member lease and the peer links.

mod id_file;
mod lease;
mod settings;

pub(super) use settings::check;

use id_file::IdFile;
use std::sync::Arc;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster::wire::link::AppendHint;
use tidemill_cluster_api::Coordination;
use tidemill_contract::admin::store::{StoreState, StoreStatus};
use tidemill_contract::config::{Config, Store};
use tidemill_core::format::OlderFormat;
use tidemill_core::partition::Partitioning;
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_store_remote::adapter::Adapter;
use tidemill_store_remote::{Hint, RemoteStore, Settings};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A store in a database. It is not accessed before [`Self::follow_membership`].
#[derive(Clone)]
pub(super) struct Database {
    pub(super) store: Arc<RemoteStore>,
    id_file: IdFile,
    admission: watch::Sender<Admission>,
}

impl Database {
    /// `None` if the config selects another store.
    pub(super) fn start(
        config: &Config,
        directory: &DataDirectory,
        partitioning: Partitioning,
        older_format: OlderFormat,
    ) -> Option<Self> {
        let (section, namespace, cluster) = (config.store(), config.store_namespace(), &config.cluster.0);
        let name = section.name(namespace, cluster)?;
        let adapter = adapter(section, &name)?;
        tracing::info!(
            store = section.kind(),
            name,
            guarantee = section.guarantee(),
            "connecting to the store"
        );
        settings::warn(section);
        let cluster = namespace.map_or_else(|| cluster.clone(), |namespace| format!("{namespace}/{cluster}"));
        let id_file = IdFile::new(directory.path(), section.kind(), &name);
        let mut settings =
            Settings::new(&cluster, config.member.as_deref().unwrap_or_default(), partitioning);
        settings.previous_id = id_file.read();
        settings.older_format = older_format;
        let store = RemoteStore::start(adapter, settings);
        if let Some(text) = id_file.read_heartbeat() {
            store.add_previous_heartbeat(&text);
        }
        Some(Self { store, id_file, admission: watch::Sender::new(Admission::Connecting) })
    }

    /// Starts to use the store. The broker must have joined, so that the view contains the leases of all members.
    pub(super) fn follow_membership(&self, coordination: &Arc<dyn Coordination>, tasks: &mut JoinSet<()>) {
        // All standalone brokers count as one installation. A cluster member has already set its own.
        self.store.set_installation(0);
        let (database, coordination) = (self.clone(), Arc::clone(coordination));
        tasks.spawn(async move {
            tokio::join!(
                lease::follow_peers(&database.store, coordination.view()),
                lease::announce(database.store.status(), |text| coordination.set_store_status(text)),
                database.follow_startup(),
                database.save_heartbeats(),
            );
        });
    }

    /// Exchanges append hints with the peers.
    pub(super) fn exchange_hints(&self, node: &Arc<ClusterNode>, tasks: &mut JoinSet<()>) {
        let store = Arc::clone(&self.store);
        node.on_append_hint(move |AppendHint { log, partitions }| store.wake(Hint { log, partitions }));
        let (store, node) = (Arc::clone(&self.store), Arc::clone(node));
        tasks.spawn(async move {
            loop {
                for Hint { log, partitions } in store.appended().await {
                    node.send_append_hint(AppendHint { log, partitions });
                }
            }
        });
    }

    /// What readiness waits for.
    pub(super) fn waiting_for(&self) -> Option<&'static str> {
        match *self.admission.borrow() {
            Admission::Connecting => Some("the first response of the store"),
            // `/readyz` needs no authentication, so it does not show the reason.
            Admission::Refused => Some("a usable store (see store.reason in GET /v1/status)"),
            Admission::Admitted => None,
        }
    }

    /// Completes when the store no longer prevents readiness.
    pub(super) async fn admitted(&self) {
        drop(self.admission.subscribe().wait_for(|admission| *admission == Admission::Admitted).await);
    }

    async fn save_heartbeats(&self) {
        let mut beats = self.store.heartbeat();
        while beats.changed().await.is_ok() {
            if let Some(text) = self.store.heartbeat_text() {
                let file = self.id_file.clone();
                drop(tokio::task::spawn_blocking(move || file.write_heartbeat(&text)).await);
            }
        }
    }

    /// Updates the admission until the store is in use, and then saves its ID.
    async fn follow_startup(&self) {
        let mut statuses = self.store.status();
        loop {
            let status = statuses.borrow_and_update().clone();
            if let Some(id) = status.id.clone() {
                let file = self.id_file.clone();
                drop(tokio::task::spawn_blocking(move || file.write(&id)).await);
            }
            self.admission.send_modify(|admission| *admission = admission.after(&status));
            if status.id.is_some() || statuses.changed().await.is_err() {
                return;
            }
        }
    }
}

#[cfg(feature = "databases")]
fn adapter(section: Store<'_>, name: &str) -> Option<Arc<dyn Adapter>> {
    Some(match section {
        Store::Valkey(valkey) => Arc::new(tidemill_store_valkey::ValkeyAdapter::new(valkey, name)),
        Store::Postgres(postgres) => Arc::new(tidemill_store_postgres::PostgresAdapter::new(postgres, name)),
        Store::Hbase(hbase) => Arc::new(tidemill_store_hbase::HbaseAdapter::new(hbase, name)),
        Store::Embedded(_) | Store::Kafka(_) => return None,
    })
}

#[cfg(not(feature = "databases"))]
fn adapter(section: Store<'_>, _: &str) -> Option<Arc<dyn Adapter>> {
    assert!(!section.is_database(), "features::check rejects a database");
    None
}

/// Whether the store lets a starting broker become ready. A wrong config must halt a rollout, but an outage must not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Admission {
    Connecting,
    Refused,
    Admitted,
}

impl Admission {
    fn after(self, status: &StoreStatus) -> Self {
        match status.state {
            _ if status.id.is_some() => Self::Admitted,
            _ if self == Self::Refused => self,
            StoreState::Connecting => self,
            StoreState::Refused => Self::Refused,
            StoreState::Reached | StoreState::Unreachable | StoreState::TooFewReplicas => Self::Admitted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use StoreState::{Connecting, Reached, Refused, TooFewReplicas, Unreachable};

    pub(super) fn status(state: StoreState, id: Option<&str>) -> StoreStatus {
        serde_json::from_value(serde_json::json!({"kind": "valkey", "state": state, "id": id})).unwrap()
    }

    #[test]
    fn only_a_refusal_before_the_first_use_prevents_readiness() {
        let after = |steps: &[(StoreState, Option<&str>)]| {
            steps
                .iter()
                .fold(Admission::Connecting, |admission, (state, id)| admission.after(&status(*state, *id)))
        };

        assert_eq!(after(&[(Connecting, None)]), Admission::Connecting);
        assert_eq!(after(&[(Unreachable, None)]), Admission::Admitted);
        assert_eq!(after(&[(TooFewReplicas, None)]), Admission::Admitted);
        assert_eq!(after(&[(Unreachable, None), (Refused, None), (Unreachable, None)]), Admission::Refused);
        assert_eq!(
            after(&[(Refused, None), (Reached, Some("a")), (Refused, Some("a"))]),
            Admission::Admitted
        );
    }
}
