//! The calls to the Kubernetes API. Every call has a deadline, and none is retried here.

use super::LeaseError;
use super::object::{name_of, replacement, version_of};
use futures::stream::{BoxStream, StreamExt};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::serde::de::DeserializeOwned;
use kube::ResourceExt;
use kube::api::{ListParams, PostParams};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Config, Resource};
use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidemill_contract::error_chain;
use tidemill_contract::error_chain::causes;
use tidemill_contract::names::LABEL_CLUSTER;
use tidemill_contract::watches::{WATCH_READ_TIMEOUT, WATCH_TIMEOUT_SECS};
use tidemill_membership::lease::{LeaseContent, LeaseKey, WriteResult};
use tidemill_runtime::random::random_u64;
use tokio::time::{sleep, timeout};

const STORE_HEARTBEAT: &str = "tidemill.dev/store-heartbeat";

const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause after a failed watch is random, from this to three times this.
const WATCH_RETRY: Duration = Duration::from_millis(500);

/// The events of a watch, which starts again after an error.
pub(super) type Events<T> = BoxStream<'static, Result<Event<T>, watcher::Error>>;

/// The leases and pods of one cluster in one namespace. Cheap to clone.
#[derive(Clone)]
pub struct LeaseApi {
    cluster: String,
    authorities: Arc<[Vec<u8>]>,
    leases: Api<Lease>,
    watched_leases: Api<Lease>,
    watched_pods: Api<Pod>,
    heartbeats: Arc<StoreHeartbeats>,
}

/// The write counters of a database in the Leases. They remain when all pods are deleted.
#[derive(Default)]
pub struct StoreHeartbeats {
    /// The values in the first list, which precedes the join.
    pub previous: OnceLock<Vec<String>>,
    /// Returns the value for each write of a Lease.
    pub current: OnceLock<Box<dyn Fn() -> Option<String> + Send + Sync>>,
}

impl LeaseApi {
    /// Uses the kubeconfig that `KUBECONFIG` names, or the service account of the pod. The default of `namespace` comes
    /// from there too.
    ///
    /// # Errors
    ///
    /// [`LeaseError::Access`] without a usable configuration.
    pub async fn connect(cluster: &str, namespace: Option<&str>) -> Result<Self, LeaseError> {
        let config = Config::infer().await.map_err(|error| LeaseError::Access(error.to_string()))?;
        Self::with_config(cluster, namespace, config)
    }

    /// As [`Self::connect`], with the given configuration.
    ///
    /// # Errors
    ///
    /// [`LeaseError::Access`].
    pub fn with_config(cluster: &str, namespace: Option<&str>, config: Config) -> Result<Self, LeaseError> {
        let access = |error: kube::Error| LeaseError::Access(error.to_string());
        let namespace = namespace.unwrap_or(&config.default_namespace).to_owned();
        let authorities = config.root_cert.clone().unwrap_or_default().into();
        // By default a call waits without limit and is retried inside. The lease could expire in that time.
        let mut calls = config.clone();
        calls.connect_timeout = Some(CALL_TIMEOUT);
        calls.read_timeout = Some(CALL_TIMEOUT);
        calls.write_timeout = Some(CALL_TIMEOUT);
        calls.reset_reader_on_write = true;
        calls.default_retry = false;
        let mut watches = config;
        watches.read_timeout = Some(WATCH_READ_TIMEOUT);
        watches.reset_reader_on_write = true;
        watches.connect_timeout = Some(CALL_TIMEOUT);
        watches.default_retry = false;
        let calls = Client::try_from(calls).map_err(access)?;
        let watches = Client::try_from(watches).map_err(access)?;
        Ok(Self {
            cluster: cluster.to_owned(),
            authorities,
            leases: Api::namespaced(calls, &namespace),
            watched_leases: Api::namespaced(watches.clone(), &namespace),
            watched_pods: Api::namespaced(watches, &namespace),
            heartbeats: Arc::default(),
        })
    }

    #[must_use]
    pub fn namespace(&self) -> &str {
        self.leases.namespace().unwrap_or_default()
    }

    #[must_use]
    pub fn store_heartbeats(&self) -> Arc<StoreHeartbeats> {
        Arc::clone(&self.heartbeats)
    }

    /// The CA certificates of the API server, in DER.
    #[must_use]
    pub fn authorities(&self) -> &[Vec<u8>] {
        &self.authorities
    }

    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// All leases of the cluster. Without a resource version the API server reads them from its store and not from a
    /// cache.
    pub(super) async fn list(&self) -> Option<Vec<Lease>> {
        let parameters = ListParams::default().labels(&self.selector());
        match timeout(CALL_TIMEOUT, self.leases.list(&parameters)).await {
            Ok(Ok(list)) => {
                self.heartbeats.previous.get_or_init(|| {
                    list.iter()
                        .filter_map(|lease| lease.annotations().get(STORE_HEARTBEAT).cloned())
                        .collect()
                });
                Some(list.items)
            }
            Ok(Err(error)) => {
                tracing::warn!(error = error_chain::with_causes(&error), "cannot list leases");
                None
            }
            Err(_) => {
                tracing::warn!("cannot list leases: request timed out");
                None
            }
        }
    }

    /// Replaces the object if it still has the version of `former`. The request is sent at most once.
    pub(super) async fn replace(
        &self,
        key: &LeaseKey,
        former: &Lease,
        content: &LeaseContent,
    ) -> (WriteResult, Option<Lease>) {
        let name = name_of(&self.cluster, key);
        let mut lease = replacement(former, content);
        if let Some(heartbeat) = self.heartbeats.current.get().and_then(|current| current()) {
            lease.annotations_mut().insert(STORE_HEARTBEAT.to_owned(), heartbeat);
        }
        let parameters = PostParams::default();
        match timeout(CALL_TIMEOUT, self.leases.replace(&name, &parameters, &lease)).await {
            Ok(Ok(stored)) => match version_of(&stored) {
                Some(version) => (WriteResult::Written(version), Some(stored)),
                None => (WriteResult::NoAnswer, None),
            },
            Ok(Err(error)) => {
                let result = result_of(&error);
                if result != WriteResult::Conflict {
                    tracing::warn!(
                        lease = name,
                        error = error_chain::with_causes(&error),
                        "cannot write a lease"
                    );
                }
                (result, None)
            }
            Err(_) => {
                tracing::warn!(lease = name, "cannot write a lease: request timed out");
                (WriteResult::NoAnswer, None)
            }
        }
    }

    pub(super) fn watch_leases(&self) -> Events<Lease> {
        self.watch(self.watched_leases.clone())
    }

    pub(super) fn watch_pods(&self) -> Events<Pod> {
        self.watch(self.watched_pods.clone())
    }

    fn watch<T: Resource + Clone + DeserializeOwned + Debug + Send + 'static>(
        &self,
        api: Api<T>,
    ) -> Events<T> {
        let config = watcher::Config::default().labels(&self.selector()).timeout(WATCH_TIMEOUT_SECS);
        let pause_after_error = |event: Result<Event<T>, watcher::Error>| async {
            if event.is_err() {
                sleep(WATCH_RETRY + WATCH_RETRY * (random_u64() % 200) as u32 / 100).await;
            }
            event
        };
        watcher(api, config).then(pause_after_error).boxed()
    }

    fn selector(&self) -> String {
        format!("{LABEL_CLUSTER}={}", self.cluster)
    }
}

/// The write counts as not done only if the API server has said so, or nobody took the connection.
fn result_of(error: &kube::Error) -> WriteResult {
    let kube::Error::Api(status) = error else {
        return if is_connection_refused(error) { WriteResult::Refused } else { WriteResult::NoAnswer };
    };
    match status.code {
        409 => WriteResult::Conflict,
        404 => WriteResult::NotFound,
        400..=499 => WriteResult::Refused,
        _ => WriteResult::NoAnswer,
    }
}

/// Only a connection that is being opened can be refused, so nothing was sent.
fn is_connection_refused(error: &kube::Error) -> bool {
    causes(error)
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube::core::Status;
    use std::net::TcpListener;

    #[tokio::test]
    async fn a_write_that_found_nobody_was_not_done() {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let config = Config::new(format!("http://127.0.0.1:{port}").parse().unwrap());
        // Fails if something in this process has already installed a provider, which is fine.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let api = LeaseApi::with_config("demo", Some("default"), config).unwrap();

        let error = api.leases.get("demo.member.demo-0").await.unwrap_err();

        assert_eq!(result_of(&error), WriteResult::Refused, "{error:?}");
    }

    #[test]
    fn only_an_answer_that_says_so_means_that_a_write_was_not_done() {
        let api = |code| kube::Error::Api(Box::new(Status { code, ..Status::default() }));

        assert_eq!(result_of(&api(409)), WriteResult::Conflict);
        assert_eq!(result_of(&api(404)), WriteResult::NotFound);
        assert_eq!(result_of(&api(422)), WriteResult::Refused);
        assert_eq!(result_of(&api(429)), WriteResult::Refused);
        assert_eq!(result_of(&api(500)), WriteResult::NoAnswer);
        assert_eq!(result_of(&api(504)), WriteResult::NoAnswer);
        assert_eq!(result_of(&kube::Error::LinesCodecMaxLineLengthExceeded), WriteResult::NoAnswer);
    }
}
