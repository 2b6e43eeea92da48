//! All reads of a pass. They go to the API server, not to a cache. Kafka's response is cached for some seconds.

pub mod access;
pub mod user_secrets;

use crate::clients::kafka::KafkaObserver;
use crate::clients::kafka_access::{KafkaAccess, SecretsError, secret_names};
use crate::controller::topics::{KafkaObservation, desired_topics, known_topics};
use crate::controller::validate::{Store, ValidatedCluster};
use access::{ObservedAccess, observe_access};
use futures::future::try_join_all;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ListParams;
use kube::{Api, Client};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use tidemill_contract::names;
use tidemill_crds::{MqttClusterStatus, TopicStatus};

/// The objects of a cluster as they are.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Observed {
    pub stateful_set: Option<StatefulSet>,
    /// Includes pods that are being deleted.
    pub pods: Vec<Pod>,
    /// The warnings of pods that wait for their volumes. They are read only for the status.
    pub pod_events: Vec<Event>,
    pub leases: Vec<Lease>,
    pub services: Vec<Service>,
    pub disruption_budgets: Vec<PodDisruptionBudget>,
    /// The Secret of the certificate authority.
    pub authority: Option<Secret>,
    /// The Secret with the brokers' certificates.
    pub peer_tls: Option<Secret>,
    /// The Secrets of the admin API, if the spec asks for it.
    pub admin_server: Option<Secret>,
    pub admin_client: Option<Secret>,
    /// `None` for an embedded cluster.
    pub kafka: Option<KafkaObservation>,
    /// `None` for an embedded cluster, if Secrets are missing, and if another installation uses the topics.
    pub kafka_access: Option<KafkaAccess>,
    /// The topics that the cluster had, as its status says.
    pub known_topics: Vec<TopicStatus>,
    /// The storage format in the status.
    pub known_format: Option<u16>,
    /// What has the names of the cluster's objects, whoever made it. Leases are not in it.
    pub named: Vec<Named>,
    pub access: ObservedAccess,
}

/// An object that exists under a name that the cluster uses.
#[derive(Debug, Clone, PartialEq)]
pub struct Named {
    pub kind: &'static str,
    pub metadata: ObjectMeta,
}

/// Reads everything that a pass needs to know about `cluster`, whose last status is `status`. That Kafka does not answer is an observation, not an
/// error.
///
/// # Errors
///
/// The error of the API server; the pass must be repeated.
pub async fn dereference(
    client: &Client,
    kafka: &KafkaObserver,
    user_secrets: &user_secrets::UserSecrets,
    cluster: &ValidatedCluster,
    status: Option<&MqttClusterStatus>,
) -> Result<Observed, kube::Error> {
    // The ids of topics are recorded permanently, and a new spec may restart brokers. Neither may rest on cached topics.
    let is_settled = status.is_some_and(|status| {
        !status.topics.is_empty() && status.observed_generation == Some(cluster.generation)
    });
    if let Store::Kafka { topics, .. } = &cluster.store
        && !is_settled
    {
        kafka.forget(topics);
    }
    let namespace = cluster.namespace.as_str();
    let of_cluster = ListParams::default().labels(&format!("{}={}", names::LABEL_CLUSTER, cluster.name));
    let stateful_sets = Api::<StatefulSet>::namespaced(client.clone(), namespace);
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    let authority_secret = cluster.authority_secret();
    let peer_secret = cluster.peer_secret();
    let objects = async {
        tokio::try_join!(
            stateful_sets.get_opt(&cluster.name),
            list::<Pod>(client, namespace, &of_cluster),
            list::<Lease>(client, namespace, &of_cluster),
            list::<Service>(client, namespace, &of_cluster),
            list::<PodDisruptionBudget>(client, namespace, &of_cluster),
            secrets.get_opt(&authority_secret),
            secrets.get_opt(&peer_secret),
        )
    };
    let (kafka, objects, named) = tokio::join!(
        observe_kafka(&secrets, kafka, cluster, status),
        objects,
        Box::pin(find_named(client, cluster))
    );
    let (kafka, kafka_access) = kafka?;
    let (stateful_set, pods, leases, services, disruption_budgets, authority, peer_tls) = objects?;
    let (admin_server, admin_client) = match cluster.admin_port {
        Some(_) => (
            secrets.get_opt(&cluster.admin_server_secret()).await?,
            secrets.get_opt(&cluster.admin_client_secret()).await?,
        ),
        None => (None, None),
    };
    Ok(Observed {
        stateful_set,
        pods,
        pod_events: Vec::new(),
        leases,
        services,
        disruption_budgets,
        authority,
        peer_tls,
        admin_server,
        admin_client,
        kafka,
        kafka_access,
        known_topics: known_topics(cluster, status),
        known_format: status.and_then(|status| Some(status.storage_format.as_ref()?.active)),
        named: named?,
        access: Box::pin(observe_access(client, user_secrets, cluster)).await?,
    })
}

/// The objects that exist under the names that the cluster uses.
async fn find_named(client: &Client, cluster: &ValidatedCluster) -> Result<Vec<Named>, kube::Error> {
    let name = || Some(cluster.name.clone());
    let of_peers = |name: String| cluster.has_leases().then_some(name);
    let of_admin = |name: String| cluster.admin_port.map(|_| name);
    let services = cluster.listeners.iter().map(|listener| Some(cluster.listener_service(listener)));
    let services = services.chain([
        Some(cluster.peer_service()),
        of_admin(cluster.admin_service()),
        cluster.console_service(),
    ]);
    let services = try_join_all(services.map(|name| get_named::<Service>(client, cluster, name)));
    let secrets = [
        cluster.has_authority().then(|| cluster.authority_secret()),
        of_peers(cluster.peer_secret()),
        of_admin(cluster.admin_server_secret()),
        of_admin(cluster.admin_client_secret()),
        cluster.access_secret(),
        (!cluster.streams.credentials.is_empty() || !cluster.bridges.credentials.is_empty())
            .then(|| cluster.archives_secret()),
        cluster.default_user_secret(),
    ];
    let secrets = try_join_all(secrets.map(|name| get_named::<Secret>(client, cluster, name)));
    let (set, account, role, binding, config, budget, secrets, services) = tokio::try_join!(
        get_named::<StatefulSet>(client, cluster, name()),
        get_named::<ServiceAccount>(client, cluster, name()),
        get_named::<Role>(client, cluster, name().and_then(of_peers)),
        get_named::<RoleBinding>(client, cluster, name().and_then(of_peers)),
        get_named::<ConfigMap>(client, cluster, Some(cluster.config_map())),
        get_named::<PodDisruptionBudget>(client, cluster, name().filter(|_| cluster.replicas >= 2)),
        secrets,
        services,
    )?;
    let policy = cluster.network_policy.as_ref().and_then(|_| name());
    let policy = get_named::<NetworkPolicy>(client, cluster, policy).await?;
    let all = [set, account, role, binding, config, budget, policy];
    Ok(all.into_iter().chain(secrets).chain(services).flatten().collect())
}

/// A typed object in a namespace.
pub(crate) trait Namespaced:
    kube::Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned
{
}

impl<K: kube::Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned>
    Namespaced for K
{
}

/// The object `name`; `None` as well for an object that the cluster does not need.
async fn get_named<K: Namespaced + k8s_openapi::Resource>(
    client: &Client,
    cluster: &ValidatedCluster,
    name: Option<String>,
) -> Result<Option<Named>, kube::Error> {
    let Some(name) = name else { return Ok(None) };
    let api = Api::<K>::namespaced(client.clone(), &cluster.namespace);
    let found = api.get_metadata_opt(&name).await?;
    Ok(found.map(|found| Named { kind: <K as k8s_openapi::Resource>::KIND, metadata: found.metadata }))
}

async fn list<K: Namespaced>(
    client: &Client,
    namespace: &str,
    params: &ListParams,
) -> Result<Vec<K>, kube::Error> {
    Ok(Api::<K>::namespaced(client.clone(), namespace).list(params).await?.items)
}

/// What is to be seen of Kafka, and how to reach it.
async fn observe_kafka(
    secrets: &Api<Secret>,
    observer: &KafkaObserver,
    cluster: &ValidatedCluster,
    status: Option<&MqttClusterStatus>,
) -> Result<(Option<KafkaObservation>, Option<KafkaAccess>), kube::Error> {
    let (Store::Kafka { kafka, topics: names }, Some(config)) = (&cluster.store, &cluster.config.kafka)
    else {
        return Ok((None, None));
    };
    let mut found = BTreeMap::new();
    for name in secret_names(kafka) {
        found.extend(secrets.get_opt(&name).await?.map(|secret| (name, secret)));
    }
    let identity_servers = observer.identity_servers(&cluster.namespace);
    let access = match KafkaAccess::new(kafka, config.clone(), &found, &identity_servers) {
        Ok(access) => access,
        Err(error @ SecretsError(_)) => {
            return Ok((Some(KafkaObservation::NoCredentials { reason: error.to_string() }), None));
        }
    };
    let topics = desired_topics(cluster).into_iter().map(|topic| topic.name).collect();
    let seen = observer.observe(&access, names, topics).await;
    // A ready broker has made the same check.
    let is_new =
        known_topics(cluster, status).is_empty() && status.is_none_or(|status| status.ready_replicas == 0);
    if is_new
        && matches!(&seen, KafkaObservation::Reached { topics } if topics.contains_key(&names.state()))
        && let Some(other) = observer.other_writer(&access, names, &cluster.namespace, &cluster.name).await
    {
        return Ok((Some(KafkaObservation::InUse { reason: other.conflict(names) }), None));
    }
    Ok((Some(seen), Some(access)))
}
