//! Decides what this pass does, from the spec and what was read. Pure.

pub(crate) mod config_files;
pub mod pods;
mod rollout;
pub mod step;
pub mod stop;
mod upgrade;

use crate::controller::broker_config::bridges::Fallback;
use crate::controller::certificates::{AdminPlan, CertificatePlan, SINGLE, lasting, plan_certificates};
use crate::controller::dereference::Observed;
use crate::controller::membership::Membership;
use crate::controller::names::ANNOTATION_CONFIG;
use crate::controller::streams::{Catalogs, StreamPlan};
use crate::controller::topics::{KafkaObservation, manages_topics, report_topics};
use crate::controller::users::files::{check_client_cas, check_store_secrets, read_files};
use crate::controller::validate::{REPLICAS_MAX, ValidatedCluster};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::jiff::Timestamp;
use pods::{BrokerPod, broker_pods};
use std::collections::BTreeSet;
use step::Step;
use stop::StopCause;
use tidemill_contract::names;
use tidemill_contract::streams::Catalog;
use tidemill_contract::topics::{Alteration, TopicReport};

/// What happens to the brokers in this pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Nothing.
    Steady,
    Create,
    Expand,
    /// This pass removes brokers, or waits for the one before.
    Shrink,
    /// The brokers restart one by one with a new pod template.
    Roll,
    /// The StatefulSet is scaled to 0 to stop all brokers. It keeps its replicas while the stop must not begin.
    Stop(StopCause),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseToCreate {
    pub name: String,
    /// Value of the label [`names::LABEL_LEASE`].
    pub kind: &'static str,
    /// Initial `leaseTransitions`.
    pub epoch: i32,
}

/// An object to delete, by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Surplus {
    /// Of a listener or of the admin API, which the spec does not have.
    Service(String),
    /// Of a cluster with a single broker.
    DisruptionBudget(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub operation: Operation,
    /// Known when the StatefulSet is applied.
    pub step: Step,
    /// The number of partition groups that the brokers have, if the spec has more.
    pub groups_before: Option<u16>,
    /// Replicas of the StatefulSet after this pass.
    pub replicas: i32,
    pub image: String,
    pub config_hash: String,
    pub config_files: config_files::ConfigFiles,
    /// The image that the cluster returns to if its spec names none.
    pub ready_image: Option<String>,
    /// Of the store. `None` until a broker has reported it.
    pub storage_format: Option<u16>,
    /// `allowRollback` prevents the change to [`Self::image`].
    pub holds_upgrade: bool,
    /// Existing leases are not in it: only brokers write them.
    pub missing_leases: Vec<LeaseToCreate>,
    /// Names of the leases that brokers may write.
    pub granted_leases: Vec<String>,
    /// `None` for a cluster that needs none.
    pub certificates: Option<CertificatePlan>,
    /// Topics that are missing or differ from the spec.
    pub topics: TopicReport,
    /// Optional topic settings that Kafka rejected in this pass.
    pub rejected_settings: Vec<Alteration>,
    /// What is wrong with the Secrets and ConfigMaps of listeners, `auth` and `acl`.
    pub unusable_files: Vec<String>,
    /// The problems with the Secrets of a database.
    pub unusable_store_secrets: Vec<String>,
    /// Running brokers keep their config and image, because they could not start with their topics, Secrets or store.
    pub holds_brokers: bool,
    pub surplus: Vec<Surplus>,
    /// Known when the topics of streams were seen to. `None` for brokers that get no catalog.
    pub streams: Option<StreamPlan>,
}

/// `default_image` is used by clusters that name no image and have never had a ready broker.
#[must_use]
pub fn plan(cluster: &ValidatedCluster, observed: &Observed, default_image: &str, now: Timestamp) -> Plan {
    let membership = Membership::from_leases(&cluster.name, &observed.leases);
    let current = observed.stateful_set.as_ref();
    let ready_image = current.and_then(rollout::ready_image);
    let image = cluster.image.as_deref().or(ready_image.as_deref()).unwrap_or(default_image).to_owned();
    let (config_hash, config_files) = config_files::plan_config(cluster, observed, &image);
    let pods = broker_pods(cluster, observed);
    let is_unchanged = current.is_some_and(|set| has_config_and_image(set, &config_hash, &image));
    let (operation, replicas) = match current {
        None => (Operation::Create, cluster.replicas),
        Some(set) => operation(cluster, set, &pods, &membership, is_unchanged),
    };
    let storage_format = upgrade::storage_format(cluster, observed);
    let lease_names = lease_names(cluster);
    let granted_leases = lease_names
        .iter()
        .map(|(name, _)| name.clone())
        .chain(membership.lease_names.iter().cloned())
        .collect::<BTreeSet<_>>();
    Plan {
        operation,
        step: Step::Idle,
        groups_before: current.and_then(|set| stop::groups_before(cluster, set)),
        replicas,
        storage_format,
        holds_upgrade: upgrade::is_held(cluster, storage_format, &image, ready_image.as_deref()),
        image,
        config_hash,
        config_files,
        ready_image,
        missing_leases: missing_leases(lease_names, observed, &membership),
        granted_leases: granted_leases.into_iter().collect(),
        certificates: certificates(cluster, observed, replicas, now),
        topics: topic_report(cluster, observed),
        rejected_settings: Vec::new(),
        unusable_files: [
            read_files(cluster, &observed.access).faults,
            check_client_cas(cluster, &observed.access, now),
        ]
        .concat(),
        unusable_store_secrets: check_store_secrets(cluster, &observed.access),
        holds_brokers: false,
        streams: None,
        surplus: surplus(cluster, observed),
    }
}

/// Puts the previous bridges into the config if a buffer is not released. Returns whether that is the case.
fn withhold_bridges(cluster: &mut ValidatedCluster, observed: &Observed, catalogs: &Catalogs) -> bool {
    if cluster.config.buffer_streams().iter().all(|buffer| catalogs.is_released(&buffer.name)) {
        return false;
    }
    cluster.bridges.fallback = Some(Fallback::NoConfig);
    if let Some(previous) = config_files::template_config(cluster, observed) {
        cluster.config.bridges = previous.bridges;
        if cluster.config.check().is_ok() {
            cluster.bridges.fallback = Some(Fallback::PreviousBridges);
        }
    }
    true
}

impl Plan {
    /// Adds the plan of the streams. If it does not release a buffer of `next`, the config gets the previous bridges.
    pub(crate) fn with_streams(
        mut self,
        streams: StreamPlan,
        next: Catalog,
        cluster: &mut ValidatedCluster,
        observed: &Observed,
        default_image: &str,
        now: Timestamp,
    ) -> Self {
        if withhold_bridges(cluster, observed, &Catalogs { released: streams.released.clone(), next }) {
            let Self { topics, unusable_files, .. } = self;
            self = Self { topics, unusable_files, ..plan(cluster, observed, default_image, now) };
        }
        self.topics.problems.extend_from_slice(&streams.refusals);
        Self { streams: Some(streams), ..self }
    }

    /// Whether the operator has to create or alter topics, and the spec lets it.
    #[must_use]
    pub fn changes_topics(&self, cluster: &ValidatedCluster) -> bool {
        let TopicReport { missing, alterations, shortfalls, improvements, problems: _ } = &self.topics;
        let differ = !missing.is_empty()
            || [alterations, shortfalls, improvements].iter().any(|list| !list.is_empty());
        differ && manages_topics(cluster)
    }

    /// Decides whether the brokers may restart. Called when topics that had to change have changed.
    pub fn decide_restarts(&mut self, cluster: &ValidatedCluster, observed: &Observed) {
        let is_refused = !self.topics.refusals().is_empty();
        let is_missing = !self.topics.missing.is_empty() && !manages_topics(cluster);
        let has_no_credentials = matches!(observed.kafka, Some(KafkaObservation::NoCredentials { .. }))
            || !self.unusable_store_secrets.is_empty();
        self.holds_brokers = self.operation != Operation::Create
            && (self.holds_upgrade
                || is_refused
                || is_missing
                || has_no_credentials
                || !self.unusable_files.is_empty());
        self.decide_stop(cluster);
    }

    /// Brokers that could not start again are not stopped. The Leases of new partition groups are created together with
    /// the config that has them.
    fn decide_stop(&mut self, cluster: &ValidatedCluster) {
        match self.operation {
            Operation::Stop(StopCause::MoreGroups | StopCause::NewerProtocol) if self.holds_brokers => {
                (self.operation, self.replicas) = (Operation::Roll, cluster.replicas);
            }
            Operation::Stop(StopCause::MoreGroups) => self.holds_brokers = true,
            Operation::Stop(StopCause::NewerProtocol | StopCause::OutdatedPods)
            | Operation::Steady
            | Operation::Create
            | Operation::Expand
            | Operation::Shrink
            | Operation::Roll => {}
        }
        if let Some(before) = self.groups_before.filter(|_| self.holds_brokers) {
            let new: BTreeSet<_> = (before..cluster.group_count())
                .map(|group| names::group_lease(&cluster.name, group))
                .collect();
            self.missing_leases.retain(|lease| !new.contains(&lease.name));
        }
    }
}

/// `None` for a cluster that needs no certificates.
pub(crate) fn certificates(
    cluster: &ValidatedCluster,
    observed: &Observed,
    replicas: i32,
    now: Timestamp,
) -> Option<CertificatePlan> {
    if !cluster.has_authority() {
        return None;
    }
    // A broker keeps its certificate while it drains.
    let of_pods = broker_pods(cluster, observed).into_iter().map(|pod| pod.ordinal.saturating_add(1));
    let certified = of_pods.fold(replicas.max(cluster.replicas), i32::max).min(REPLICAS_MAX);
    let peers = if cluster.has_leases() { certified } else { 0 };
    let pods: Vec<_> = (0..peers).map(|ordinal| cluster.pod(ordinal)).collect();
    let plan = plan_certificates(&pods, observed.authority.as_ref(), observed.peer_tls.as_ref(), now);
    let keep = |secret: Option<&Secret>| lasting(plan.authority.as_ref()?, secret?, SINGLE, now);
    let admin = cluster.admin_port.map(|_| AdminPlan {
        hosts: cluster.admin_hosts(),
        server: keep(observed.admin_server.as_ref()),
        client: keep(observed.admin_client.as_ref()),
    });
    Some(CertificatePlan { admin, ..plan })
}

fn topic_report(cluster: &ValidatedCluster, observed: &Observed) -> TopicReport {
    match &observed.kafka {
        Some(KafkaObservation::Reached { topics }) => report_topics(cluster, topics, &observed.known_topics),
        Some(
            KafkaObservation::Unreachable { .. }
            | KafkaObservation::NoCredentials { .. }
            | KafkaObservation::InUse { .. },
        )
        | None => TopicReport::default(),
    }
}

pub(crate) fn template_hash(stateful_set: &StatefulSet) -> Option<&String> {
    stateful_set.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref()?.get(ANNOTATION_CONFIG)
}

pub(crate) fn current_replicas(stateful_set: &StatefulSet) -> i32 {
    stateful_set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1)
}

/// The operation, and the replicas of the StatefulSet after this pass. Scaling comes before a rolling restart.
fn operation(
    cluster: &ValidatedCluster,
    set: &StatefulSet,
    pods: &[BrokerPod<'_>],
    membership: &Membership,
    is_unchanged: bool,
) -> (Operation, i32) {
    let present = current_replicas(set);
    if let Some(cause) = stop::stop_cause(cluster, set, pods, membership, is_unchanged) {
        (Operation::Stop(cause), stop::replicas(cluster, cause, present, pods))
    } else if cluster.replicas > present {
        // After a stop, each new pod starts as soon as its predecessor has terminated.
        let is_restart = present == 0 && pods.iter().any(|pod| pod.is_outdated);
        (if is_restart { Operation::Roll } else { Operation::Expand }, cluster.replicas)
    } else if last_ready_broker(cluster, present, pods).is_some() {
        // A new template may repair the brokers that stay.
        let is_repairable = pods.iter().any(|pod| pod.is_outdated && !is_ready(pod.pod));
        (if is_repairable { Operation::Roll } else { Operation::Shrink }, present)
    } else if cluster.replicas < present {
        (Operation::Shrink, fewer_replicas(cluster, present, pods, membership))
    } else if is_unchanged && is_settled(set) && !pods.iter().any(|pod| pod.is_outdated) {
        (Operation::Steady, present)
    } else {
        (Operation::Roll, present)
    }
}

/// The next broker of a scale-in, if no other broker is ready. Its removal would disconnect all clients.
pub(crate) fn last_ready_broker<'a>(
    cluster: &ValidatedCluster,
    present: i32,
    pods: &[BrokerPod<'a>],
) -> Option<&'a str> {
    let first = pods.iter().find(|pod| pod.is_available())?;
    ((1..present).contains(&cluster.replicas) && first.ordinal == present - 1).then_some(first.name)
}

/// All surplus brokers drain together, so that their clients and partition groups move only to brokers that stay.
///
/// If a broker that stays is down, they are removed one by one: the next one goes only after
/// the pod before is deleted and its partition groups have other owners. If no broker is ready, none could take the
/// groups over, and the operator does not wait for that.
fn fewer_replicas(
    cluster: &ValidatedCluster,
    present: i32,
    pods: &[BrokerPod<'_>],
    membership: &Membership,
) -> i32 {
    let serves = |name: &String| {
        membership.is_serving(name) && pods.iter().any(|pod| pod.name == name && pod.is_available())
    };
    if cluster.replicas == 0 || cluster.pods().iter().all(serves) {
        return cluster.replicas;
    }
    let leaving = |member: &str| ordinal(&cluster.name, member).is_some_and(|ordinal| ordinal >= present);
    let pods_gone = pods.iter().all(|pod| pod.ordinal < present);
    let groups_moved = !membership.groups.values().flatten().any(|owner| leaving(owner));
    let nobody_ready = !pods.iter().any(|pod| is_ready(pod.pod));
    if pods_gone && (groups_moved || nobody_ready) { present - 1 } else { present }
}

fn has_config_and_image(set: &StatefulSet, hash: &str, image: &str) -> bool {
    template_hash(set).is_some_and(|it| it == hash) && rollout::template_image(set) == Some(image)
}

/// Whether the last rolling restart has finished.
fn is_settled(stateful_set: &StatefulSet) -> bool {
    let Some(status) = &stateful_set.status else { return false };
    status.update_revision.is_none() || status.update_revision == status.current_revision
}

/// The leases that the spec needs, with the values of their kind label.
fn lease_names(cluster: &ValidatedCluster) -> Vec<(String, &'static str)> {
    if !cluster.has_leases() {
        return Vec::new();
    }
    let members =
        cluster.pods().into_iter().map(|pod| (names::member_lease(&cluster.name, &pod), names::LEASE_MEMBER));
    let groups = (0..cluster.group_count())
        .map(|group| (names::group_lease(&cluster.name, group), names::LEASE_GROUP));
    members.chain(groups).chain([(names::view_lease(&cluster.name), names::LEASE_VIEW)]).collect()
}

/// Whether the pods of a deleted cluster of the same name are still terminating. Nothing is created until they are gone,
/// because brokers wait two lease durations for group leases that were created beside a running broker. A pod that
/// outlasts its grace period, for example on a lost node, delays nothing further.
#[must_use]
pub fn awaits_former_pods(observed: &Observed, now: Timestamp) -> bool {
    let is_ending = |pod: &Pod| match &pod.metadata.deletion_timestamp {
        Some(deadline) => now < deadline.0,
        // The garbage collector has not reached it yet. An orphaned pod has no owner, and keeps running.
        None => pod.metadata.owner_references.as_ref().is_some_and(|owners| !owners.is_empty()),
    };
    observed.stateful_set.is_none() && observed.pods.iter().any(is_ending)
}

/// A group lease that is created while no broker exists starts at epoch 1, which lets brokers claim it at once.
/// Otherwise it may replace a deleted lease whose owner still runs: it starts at epoch 0, and brokers wait before they
/// claim it.
fn missing_leases(
    wanted: Vec<(String, &'static str)>,
    observed: &Observed,
    membership: &Membership,
) -> Vec<LeaseToCreate> {
    let nobody_runs = observed.pods.is_empty()
        && observed
            .stateful_set
            .as_ref()
            .is_none_or(|set| current_replicas(set) == 0 && rollout::current_status(set).is_some());
    wanted
        .into_iter()
        .filter(|(name, _)| !membership.lease_names.contains(name))
        .map(|(name, kind)| {
            let epoch = i32::from(kind == names::LEASE_GROUP && nobody_runs);
            LeaseToCreate { name, kind, epoch }
        })
        .collect()
}

fn surplus(cluster: &ValidatedCluster, observed: &Observed) -> Vec<Surplus> {
    let mut wanted: BTreeSet<_> =
        cluster.listeners.iter().map(|listener| cluster.listener_service(listener)).collect();
    wanted.insert(cluster.peer_service());
    wanted.extend(cluster.admin_port.map(|_| cluster.admin_service()));
    wanted.extend(cluster.console_service());
    // Others may have copied the labels.
    let own = |metadata: &ObjectMeta| cluster.owns(metadata).then(|| name(metadata).to_owned());
    let services = observed.services.iter().filter(|service| !has_listener(service, &observed.pods));
    let services = services.filter_map(|service| own(&service.metadata));
    let services = services.filter(|name| !wanted.contains(name));
    let budgets = observed.disruption_budgets.iter().filter_map(|budget| own(&budget.metadata));
    let budgets = budgets.filter(|_| cluster.replicas < 2);
    services.map(Surplus::Service).chain(budgets.map(Surplus::DisruptionBudget)).collect()
}

/// Whether a pod still has the listener of `service`. Only the Service of a listener has a port with the name of its target.
fn has_listener(service: &Service, pods: &[Pod]) -> bool {
    let Some(port) = service.spec.as_ref().and_then(|spec| spec.ports.as_ref()?.first()) else {
        return false;
    };
    let of_pods = pods.iter().filter_map(|pod| config_files::broker(pod.spec.as_ref()?)?.ports.as_ref());
    port.target_port == port.name.clone().map(IntOrString::String)
        && of_pods.flatten().any(|it| it.name == port.name)
}

fn name(metadata: &ObjectMeta) -> &str {
    metadata.name.as_deref().unwrap_or_default()
}

fn ordinal(cluster: &str, member: &str) -> Option<i32> {
    member.strip_prefix(cluster)?.strip_prefix('-')?.parse().ok()
}

/// Whether the pod has the condition `Ready`.
#[must_use]
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.is_some_and(|all| all.iter().any(|one| one.type_ == "Ready" && one.status == "True"))
}

#[cfg(test)]
mod tests;
