//! Watches MqttClusters, their users and the objects they own, and reconciles each cluster that changed.

pub mod apply;
mod bridges;
pub(crate) mod broker_config;
pub mod build;
pub mod certificates;
pub mod dereference;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod membership;
pub(crate) mod names;
pub mod ownership;
pub mod plan;
pub mod platform;
pub mod pod;
pub mod reconcile;
pub mod rules;
pub mod status;
pub mod streams;
pub mod topics;
pub mod trigger;
mod unserved;
pub mod users;
pub mod validate;

use crate::admin::Readiness;
use crate::api_client::{watch, watch_config};
use crate::metrics::Outcome;
use futures::{Stream, StreamExt, TryStreamExt};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use kube::core::{DeserializeGuard, PartialObjectMeta};
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::events::{Event, EventType};
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::utils::Backoff;
use kube::runtime::{Predicate, WatchStreamExt, predicates, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use parking_lot::Mutex;
use reconcile::{Context, PassError};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::names::LABEL_CLUSTER;
use tidemill_contract::tls_error::readable;
use tidemill_crds::{MqttCluster, MqttUser};
use tracing::{Instrument, debug, info_span, warn};

type Guarded = DeserializeGuard<MqttCluster>;

/// Label of an `MqttCluster`: the class of the operator that reconciles it.
const LABEL_CLASS: &str = "tidemill.dev/operator-class";

/// Clusters that are reconciled at the same time.
const CONCURRENCY: u16 = 16;
/// Changes of one cluster within this time are reconciled together.
const DEBOUNCE: Duration = Duration::from_millis(300);
/// The pause after a failure doubles from the first to the last.
const BACKOFF_FIRST: Duration = Duration::from_secs(1);
const BACKOFF_LAST: Duration = Duration::from_secs(60);

/// The namespaces whose clusters are watched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    AllNamespaces,
    Namespace(String),
}

impl Scope {
    /// An empty list selects all namespaces.
    #[must_use]
    pub fn of_namespaces(namespaces: &[String]) -> Vec<Self> {
        match namespaces {
            [] => vec![Self::AllNamespaces],
            _ => namespaces.iter().cloned().map(Self::Namespace).collect(),
        }
    }

    pub(crate) fn api<K>(&self, client: &Client) -> Api<K>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
    {
        match self {
            Self::AllNamespaces => Api::all(client.clone()),
            Self::Namespace(namespace) => Api::namespaced(client.clone(), namespace),
        }
    }
}

/// The state behind the reconcile passes of one scope.
struct Passes {
    context: Arc<Context>,
    /// Only clusters with this value of [`LABEL_CLASS`] are reconciled. `None`: those without the label.
    class: Option<String>,
    /// Consecutive failures by cluster. An entry is removed by a success and by the deletion of the cluster.
    failures: Mutex<HashMap<ObjectRef<Guarded>, u32>>,
}

/// Runs until `shutdown` completes, then finishes the passes under way. A watch that fails is repeated with back-off.
pub async fn run(
    scope: Scope,
    class: Option<String>,
    context: Arc<Context>,
    readiness: Arc<Readiness>,
    shutdown: impl Future<Output = ()> + Send + Sync + 'static,
) {
    let passes = Arc::new(Passes { context: context.clone(), class, failures: Mutex::default() });
    let client = context.client.clone();
    let (reader, writer) = reflector::store::<Guarded>();
    let clusters = watch(scope.api::<Guarded>(&client), watch_config())
        .backoff(WatchPause)
        .reflect(writer)
        .inspect_ok({
            let passes = passes.clone();
            move |event| forget_deleted(event, &passes)
        })
        .applied_objects()
        .predicate_filter(
            predicates::generation.combine(predicates::annotations).combine(predicates::labels),
            Default::default(),
        );
    let leases =
        trigger::lease_changes(watch(scope.api::<Lease>(&client), of_clusters()).backoff(WatchPause));
    let (user_reader, user_writer) = reflector::store();
    let users = watch(scope.api::<DeserializeGuard<MqttUser>>(&client), watch_config())
        .backoff(WatchPause)
        .modify(|user| user.0.iter_mut().for_each(dereference::access::shrink))
        .reflect(user_writer)
        .touched_objects()
        .filter(|change| std::future::ready(!change.as_ref().is_err_and(is_undefined)));
    let controller =
        Controller::for_stream(without_errors("MqttCluster", &context, clusters), reader.clone())
            .owns_stream(without_errors("StatefulSet", &context, owned::<StatefulSet>(&scope, &client)))
            .owns_stream(without_errors("Service", &context, owned::<Service>(&scope, &client)))
            .owns_stream(without_errors("ConfigMap", &context, owned::<ConfigMap>(&scope, &client)))
            .owns_stream(without_errors("Lease", &context, leases))
            .watches_stream(without_errors("Pod", &context, owned::<Pod>(&scope, &client)), |pod| {
                Some(ObjectRef::new(pod.labels().get(LABEL_CLUSTER)?).within(&pod.namespace()?))
            })
            .watches_stream(without_errors("MqttUser", &context, users), |user| {
                user.0.as_ref().ok().map(unserved::cluster_of)
            })
            .with_config(Config::default().debounce(DEBOUNCE).concurrency(CONCURRENCY))
            .graceful_shutdown_on(shutdown)
            .run(reconcile_guarded, after_failure, passes)
            .for_each(|passed| {
                match passed {
                    Ok((cluster, _)) => debug!(%cluster, "reconciled"),
                    Err(error) => debug!(%error, "not reconciled"),
                }
                std::future::ready(())
            });
    let reports = async {
        report_first_list(reader.clone(), readiness).await;
        unserved::report(&client, &reader, &user_reader).await
    };
    tokio::select! {
        () = controller => {}
        never = reports => match never {},
    }
}

/// The definition of the resource is not installed. The watch begins when it is.
fn is_undefined(error: &watcher::Error) -> bool {
    matches!(
        error,
        watcher::Error::InitialListFailed(kube::Error::Api(status))
            | watcher::Error::WatchStartFailed(kube::Error::Api(status)) if status.code == 404
    )
}

async fn report_first_list(reader: Store<Guarded>, readiness: Arc<Readiness>) {
    // The only error is that the watch has ended, and that ends the process.
    if reader.wait_until_ready().await.is_ok() {
        readiness.handle_first_list();
    }
}

fn of_clusters() -> watcher::Config {
    watch_config().labels(LABEL_CLUSTER)
}

/// Changes of owned objects. Only their metadata is fetched: a pass reads the objects itself.
fn owned<K: dereference::Namespaced + Send + Sync + 'static>(
    scope: &Scope,
    client: &Client,
) -> impl Stream<Item = Result<PartialObjectMeta<K>, watcher::Error>> + Send + 'static {
    watch(scope.api::<PartialObjectMeta<K>>(client), of_clusters()).backoff(WatchPause).touched_objects()
}

/// The pause before a watch that has failed is repeated. When the API server is back, the operator hears of changes within
/// seconds.
struct WatchPause;

impl Iterator for WatchPause {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(Duration::from_secs(1))
    }
}

impl Backoff for WatchPause {
    fn reset(&mut self) {}
}

/// The changes alone. The controller would hold back those of all kinds after an error of one.
fn without_errors<K: Send + 'static>(
    kind: &'static str,
    context: &Arc<Context>,
    stream: impl Stream<Item = Result<K, watcher::Error>> + Send + 'static,
) -> impl Stream<Item = Result<K, watcher::Error>> + Send + 'static {
    let context = context.clone();
    stream.filter_map(move |change| {
        if let Err(error) = &change {
            warn!(kind, error = readable(error), "watch failed; retrying");
            context.metrics.count_watch_error(kind);
        }
        std::future::ready(change.ok().map(Ok))
    })
}

fn forget_deleted(event: &watcher::Event<Guarded>, passes: &Passes) {
    if let watcher::Event::Delete(cluster) = event {
        forget(cluster, passes);
    }
}

fn forget(cluster: &Guarded, passes: &Passes) {
    let namespace = cluster.meta().namespace.clone().unwrap_or_default();
    passes.context.metrics.forget(&namespace, &cluster.name_any());
    passes.failures.lock().remove(&ObjectRef::from_obj(cluster));
}

async fn reconcile_guarded(guarded: Arc<Guarded>, passes: Arc<Passes>) -> Result<Action, PassError> {
    // The watch has the clusters of all classes, because the status of a user depends on whether its cluster exists.
    if guarded.labels().get(LABEL_CLASS).filter(|class| !class.is_empty()) != passes.class.as_ref() {
        forget(&guarded, &passes);
        return Ok(Action::await_change());
    }
    let namespace = guarded.meta().namespace.clone().unwrap_or_default();
    let span = info_span!("reconcile", %namespace, cluster = guarded.name_any());
    let cluster = match &guarded.0 {
        Ok(cluster) => cluster,
        Err(unreadable) => {
            report_unreadable(&guarded, &unreadable.error, &passes.context).instrument(span.clone()).await;
            Box::pin(reconcile::fallback::update_credentials(guarded.meta(), &passes.context))
                .instrument(span)
                .await;
            return Ok(Action::requeue(reconcile::RECHECK_UNSETTLED));
        }
    };
    let again = Box::pin(reconcile::reconcile(cluster, &passes.context)).instrument(span).await?;
    passes.failures.lock().remove(&ObjectRef::from_obj(guarded.as_ref()));
    Ok(again.map_or_else(Action::await_change, Action::requeue))
}

/// Reports a resource that does not parse. Without the guard one such resource would stop the watch of all clusters.
async fn report_unreadable(guarded: &Guarded, error: &str, context: &Context) {
    warn!(%error, "cannot parse the MqttCluster; skipping it");
    context.metrics.count_pass(Outcome::Unreadable, 0.0);
    let event = Event {
        type_: EventType::Warning,
        reason: "Unreadable".to_owned(),
        note: Some(format!("cannot parse the MqttCluster: {error}").chars().take(1_000).collect()),
        action: "Reconcile".to_owned(),
        secondary: None,
    };
    if let Err(error) = context.recorder.publish(&event, &guarded.object_ref(&())).await {
        warn!(%error, "cannot publish the event");
    }
}

fn after_failure(guarded: Arc<Guarded>, error: &PassError, passes: Arc<Passes>) -> Action {
    let reference = ObjectRef::from_obj(guarded.as_ref());
    let pause = {
        let mut failures = passes.failures.lock();
        let count = failures.entry(reference.clone()).or_default();
        *count = count.saturating_add(1);
        backoff(*count)
    };
    warn!(cluster = %reference, error = readable(error), pause_secs = pause.as_secs(), "reconcile failed; retrying with back-off");
    Action::requeue(pause)
}

fn backoff(failures: u32) -> Duration {
    let doublings = failures.saturating_sub(1).min(10);
    BACKOFF_FIRST.saturating_mul(1 << doublings).min(BACKOFF_LAST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_minute() {
        let pauses: Vec<_> =
            [1, 2, 3, 7, 8, 1_000].into_iter().map(|count| backoff(count).as_secs()).collect();

        assert_eq!(pauses, [1, 2, 4, 60, 60, 60]);
    }

    #[test]
    fn a_resource_that_does_not_parse_is_kept_apart_from_the_others() {
        let list = serde_json::json!([
            {"metadata": {"name": "broken"}, "spec": {"replicas": "three"}},
            {"metadata": {"name": "fine"}, "spec": {"replicas": 3}},
        ]);

        let read: Vec<Guarded> = serde_json::from_value(list).unwrap();

        assert!(read[0].0.is_err());
        assert_eq!(read[0].name_any(), "broken");
        assert!(read[1].0.is_ok());
    }
}
