//! Builds the status of a cluster from what was read and planned. Pure. Nothing in it changes by itself, because every
//! write of the status triggers another pass.

pub(crate) mod backup;
mod bridges;
mod conditions;
pub mod events;
mod kafka;
mod live_settings;
mod loading;
mod members;
mod pods;
mod store;
pub(crate) mod unapplied;
pub(crate) mod zones;

use crate::controller::dereference::Observed;
use crate::controller::membership::Membership;
use crate::controller::names::user_secret;
use crate::controller::plan::Plan;
use crate::controller::plan::pods::{BrokerPod, broker_pods};
use crate::controller::topics::{KafkaObservation, remember_topics};
use crate::controller::users::UserRefusal;
use crate::controller::validate::{Refusal, ValidatedCluster};
use bridges::SPEC_INVALID;
use conditions::Facts;
pub(crate) use conditions::NOT_POWER_LOSS_DURABLE;
pub use conditions::{ConditionStatus, Finding};
use events::Notice;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
pub(crate) use kafka::QUIET_PERIOD;
use kube::ResourceExt;
pub(crate) use loading::next_load_report;
use tidemill_contract::admin::trouble::Affected;
use tidemill_crds::{
    Endpoint, MemberStatus, MqttCluster, MqttClusterStatus, MqttUser, MqttUserStatus, PartitionGroupsStatus,
    StorageFormatStatus, StreamStatus, condition,
};

/// State of a member without a lease.
const STATE_ABSENT: &str = "Absent";

/// The status after a complete pass, and the Events to publish once it is stored.
#[must_use]
pub fn build_report(
    old: Option<&MqttClusterStatus>,
    cluster: &ValidatedCluster,
    plan: &Plan,
    observed: &Observed,
    now: Timestamp,
) -> (MqttClusterStatus, Vec<Notice>) {
    let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
    let membership = members::reported_membership(cluster, observed);
    let pods = broker_pods(cluster, observed);
    let replicas = Replicas::of(observed.stateful_set.as_ref(), &pods);
    let facts = Facts { cluster, plan, observed, membership: &membership, pods: &pods, replicas, old, now };
    let (kafka_ready, recovered_at) =
        observed.kafka.as_ref().map(|seen| kafka::kafka_ready(&facts, seen)).unzip();
    let mut findings = conditions::findings(&facts, kafka_ready);
    let streams = plan.streams.as_ref().map(|streams| streams.statuses.clone()).unwrap_or_default();
    add_streams(&mut findings, &streams, facts.reported(|issue| issue.affected == Affected::Streams));
    findings.extend(bridges::bridges_ready(&facts));
    let mut status = MqttClusterStatus {
        kafka_recovered_at: recovered_at.flatten().map(Time),
        reported: None,
        // If the CRD is rolled back during a pass, the API server rejects a status with this field.
        schema_v3: Some(true),
        valid_generation: None,
        backup: None,
        store: Some(store::build_store(&facts)),
        streams,
        removed_streams: plan.streams.iter().flat_map(|streams| streams.removed.clone()).collect(),
        observed_generation: Some(cluster.generation),
        replicas: replicas.present,
        ready_replicas: replicas.ready,
        updated_replicas: replicas.updated,
        selector: Some(selector(cluster)),
        endpoints: endpoints(cluster, &observed.services),
        default_user_secret_name: cluster.default_user_secret(),
        topics: match &observed.kafka {
            Some(KafkaObservation::Reached { topics }) => {
                remember_topics(cluster, topics, &observed.known_topics)
            }
            Some(
                KafkaObservation::Unreachable { .. }
                | KafkaObservation::NoCredentials { .. }
                | KafkaObservation::InUse { .. },
            )
            | None => observed.known_topics.clone(),
        },
        members: members(cluster, &membership),
        partition_groups: cluster.has_leases().then(|| partition_groups(cluster, &membership)),
        storage_format: plan.storage_format.map(StorageFormatStatus::new),
        conditions: merge_conditions(
            old.map_or(&[], |old| &old.conditions),
            findings,
            cluster.generation,
            now,
        ),
    };
    let notices = events::record_events(&facts, &mut status);
    (status, notices)
}

/// The status without its Events.
#[cfg(test)]
pub(crate) fn build_status(
    old: Option<&MqttClusterStatus>,
    cluster: &ValidatedCluster,
    plan: &Plan,
    observed: &Observed,
    now: Timestamp,
) -> MqttClusterStatus {
    build_report(old, cluster, plan, observed, now).0
}

/// A cluster with a stream that is not ready does not run its spec yet.
fn add_streams(findings: &mut Vec<Finding>, streams: &[StreamStatus], of_brokers: Vec<String>) {
    let faults: Vec<_> = streams
        .iter()
        .filter_map(|stream| Some(format!("stream {}: {}", stream.name, stream.message.as_ref()?)))
        .chain(of_brokers)
        .collect();
    let (status, reason, message) = match streams.first() {
        None => return,
        Some(_) if !faults.is_empty() => (ConditionStatus::False, "StreamsNotReady", &*faults.join("; ")),
        Some(StreamStatus { ready: None, .. }) => (
            ConditionStatus::Unknown,
            "SingleBroker",
            "an embedded broker does not report its streams; it applies changes when the kubelet updates its files",
        ),
        Some(_) => (ConditionStatus::True, "Capturing", "every broker captures all streams"),
    };
    let is_ready =
        |finding: &&mut Finding| finding.type_ == condition::READY && finding.status == ConditionStatus::True;
    if !faults.is_empty()
        && let Some(ready) = findings.iter_mut().find(is_ready)
    {
        *ready = Finding::new(condition::READY, status, reason, message);
    }
    findings.push(Finding::new(condition::STREAMS_READY, status, reason, message));
}

/// The status of a cluster with an invalid spec. All but the conditions stays as it was. `access` is the message of
/// `AccessReady`.
#[must_use]
pub fn refused_status(
    cluster: &MqttCluster,
    refusal: &Refusal,
    access: &str,
    now: Timestamp,
) -> MqttClusterStatus {
    let message = refusal.to_string();
    let mut findings = invalid_spec(&message, &message);
    findings.push(Finding::new(condition::ACCESS_READY, ConditionStatus::Unknown, SPEC_INVALID, access));
    amended_status(cluster.status.clone().unwrap_or_default(), cluster, findings, now)
}

/// Adds `refusal` to the status of a pass with the last valid spec.
pub(crate) fn with_refusal(
    status: MqttClusterStatus,
    cluster: &MqttCluster,
    refusal: &Refusal,
    now: Timestamp,
) -> MqttClusterStatus {
    let message = refusal.to_string();
    let other = find(&status, condition::DEGRADED, ConditionStatus::True);
    let all = other.map_or_else(|| message.clone(), |other| format!("{message}; {}", other.message));
    amended_status(status, cluster, invalid_spec(&message, &all), now)
}

fn invalid_spec(ready: &str, degraded: &str) -> Vec<Finding> {
    vec![
        Finding::new(condition::READY, ConditionStatus::False, SPEC_INVALID, ready),
        Finding::new(condition::DEGRADED, ConditionStatus::True, SPEC_INVALID, degraded),
    ]
}

fn find<'a>(status: &'a MqttClusterStatus, type_: &str, wanted: ConditionStatus) -> Option<&'a Condition> {
    status.conditions.iter().find(|it| it.type_ == type_ && it.status == wanted.as_str())
}

/// The status after a failed pass. All but the conditions stays as it was; whether the cluster is ready is unknown.
#[must_use]
pub fn failed_status(cluster: &MqttCluster, error: &str, now: Timestamp) -> MqttClusterStatus {
    let findings = vec![
        Finding::new(condition::READY, ConditionStatus::Unknown, "ReconcileFailed", error),
        Finding::new(condition::DEGRADED, ConditionStatus::True, "ReconcileFailed", error),
    ];
    amended_status(cluster.status.clone().unwrap_or_default(), cluster, findings, now)
}

/// Replaces conditions of `status`. Their transition times follow the stored status of `cluster`.
fn amended_status(
    mut status: MqttClusterStatus,
    cluster: &MqttCluster,
    findings: Vec<Finding>,
    now: Timestamp,
) -> MqttClusterStatus {
    let generation = cluster.metadata.generation.unwrap_or_default();
    let stored = cluster.status.as_ref().map_or(&[][..], |old| &old.conditions);
    let amended = merge_conditions(stored, findings, generation, now);
    let kept = status.conditions.into_iter().filter(|old| amended.iter().all(|new| new.type_ != old.type_));
    status.conditions = amended.iter().cloned().chain(kept).collect();
    status.conditions.sort_by(|left, right| left.type_.cmp(&right.type_));
    status.observed_generation = Some(generation);
    status
}

/// The status of a user that is in the files of its cluster, or has been refused.
#[must_use]
pub fn user_status(user: &MqttUser, refusal: Option<&UserRefusal>, now: Timestamp) -> MqttUserStatus {
    let ready = match refusal {
        None => Finding::new(
            condition::READY,
            ConditionStatus::True,
            "Written",
            "the user is in the cluster's access Secret",
        ),
        Some(refusal) => {
            Finding::new(condition::READY, ConditionStatus::False, refusal.reason(), &refusal.to_string())
        }
    };
    let old = user.status.as_ref().map_or(&[][..], |old| &old.conditions);
    MqttUserStatus {
        observed_generation: user.metadata.generation,
        secret_name: user_secret(user).filter(|_| refusal.is_none()),
        conditions: merge_conditions(old, vec![ready], user.metadata.generation.unwrap_or_default(), now),
    }
}

/// Numbers of broker pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Replicas {
    pub(crate) present: i32,
    pub(crate) ready: i32,
    pub(crate) updated: i32,
    /// Whether the StatefulSet controller has processed the newest spec.
    pub(crate) current: bool,
}

impl Replicas {
    fn of(stateful_set: Option<&StatefulSet>, pods: &[BrokerPod<'_>]) -> Self {
        let observed = stateful_set.and_then(|set| set.status.as_ref()?.observed_generation);
        let current = observed.is_some() && observed == stateful_set.and_then(|set| set.metadata.generation);
        Self {
            present: count(pods.len()),
            ready: count(pods.iter().filter(|pod| pod.is_available()).count()),
            updated: count(pods.iter().filter(|pod| !pod.is_outdated).count()),
            current,
        }
    }
}

fn selector(cluster: &ValidatedCluster) -> String {
    cluster.selector().iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

fn endpoints(cluster: &ValidatedCluster, services: &[Service]) -> Vec<Endpoint> {
    let endpoint = |listener: &tidemill_crds::Listener| {
        let name = cluster.listener_service(listener);
        let service = services.iter().find(|service| service.name_any() == name);
        let port = service.and_then(|service| service.spec.as_ref()?.ports.as_ref()?.first());
        let ingress = service
            .and_then(|service| service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref())
            .into_iter()
            .flatten();
        let scheme = listener.protocol.as_str();
        let number = listener.service.port.unwrap_or(listener.port);
        let path = listener.path.as_deref().unwrap_or_default();
        Endpoint {
            name: listener.name.clone(),
            url: format!("{scheme}://{name}.{}.svc:{number}{path}", cluster.namespace),
            node_port: port.and_then(|port| port.node_port),
            load_balancer: ingress
                .filter_map(|one| one.ip.clone().or_else(|| one.hostname.clone()))
                .collect(),
        }
    };
    cluster.listeners.iter().map(endpoint).collect()
}

fn members(cluster: &ValidatedCluster, membership: &Membership) -> Vec<MemberStatus> {
    if !cluster.has_leases() {
        return Vec::new();
    }
    // Brokers that the spec removes are listed until they have given up their lease and their partition groups.
    let mut names = cluster.pods();
    let leaving = membership
        .members
        .iter()
        .filter(|(name, member)| member.state.is_some() || membership.owns_any(name))
        .map(|(name, _)| name.clone());
    names.extend(leaving.filter(|name| !cluster.pods().contains(name)).collect::<Vec<_>>());
    let member = |name: String| {
        let observed = membership.members.get(&name);
        MemberStatus {
            epoch: observed.map(|member| member.epoch).unwrap_or_default(),
            state: observed
                .and_then(|member| member.state.clone())
                .unwrap_or_else(|| STATE_ABSENT.to_owned()),
            partition_groups: count(membership.group_count_of(&name)),
            zone: None,
            name,
        }
    };
    names.into_iter().map(member).collect()
}

fn partition_groups(cluster: &ValidatedCluster, membership: &Membership) -> PartitionGroupsStatus {
    let total = cluster.group_count();
    let owned = (0..total).filter(|group| membership.is_owned(*group)).count();
    let total = i32::from(total);
    PartitionGroupsStatus { total, owned: count(owned), unowned: total - count(owned) }
}

fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

/// A condition whose status is the same as before keeps its transition time.
pub(crate) fn merge_conditions(
    old: &[Condition],
    findings: Vec<Finding>,
    generation: i64,
    now: Timestamp,
) -> Vec<Condition> {
    let whole_seconds = Timestamp::from_second(now.as_second()).unwrap_or(now);
    let mut conditions: Vec<_> = findings
        .into_iter()
        .map(|finding| {
            let before = old
                .iter()
                .find(|condition| condition.type_ == finding.type_)
                .filter(|before| before.status == finding.status.as_str());
            Condition {
                last_transition_time: before
                    .map_or_else(|| Time(whole_seconds), |before| before.last_transition_time.clone()),
                message: finding.message,
                observed_generation: Some(generation),
                reason: finding.reason.to_owned(),
                status: finding.status.as_str().to_owned(),
                type_: finding.type_.to_owned(),
            }
        })
        .collect();
    conditions.sort_by(|left, right| left.type_.cmp(&right.type_));
    conditions
}

#[cfg(test)]
mod tests;
