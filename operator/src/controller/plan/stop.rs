//! Changes for which all brokers must stop together. Pure.
//!
//! The StatefulSet records the progress: it has 0 replicas until the brokers may start again.

use super::pods::BrokerPod;
use super::{current_replicas, rollout};
use crate::controller::dereference::Observed;
use crate::controller::membership::Membership;
use crate::controller::names::ANNOTATION_PARTITION_GROUPS;
use crate::controller::validate::{Refusal, ValidatedCluster};
use k8s_openapi::api::apps::v1::StatefulSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopCause {
    /// Brokers with different numbers of partition groups would own the same partition. The StatefulSet and the config
    /// stay unchanged until no broker runs.
    MoreGroups,
    /// The updated brokers share no peer protocol with the others.
    NewerProtocol,
    /// The StatefulSet has 0 replicas, but pods with an earlier template are not terminating yet.
    OutdatedPods,
}

/// An updated broker shares no peer protocol with an outdated broker that is ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ProtocolGap {
    Newer,
    Older { pod: String },
}

/// `is_unchanged`: the config and the image stay the same in this pass.
pub(super) fn stop_cause(
    cluster: &ValidatedCluster,
    set: &StatefulSet,
    pods: &[BrokerPod<'_>],
    membership: &Membership,
    is_unchanged: bool,
) -> Option<StopCause> {
    let is_current = rollout::current_status(set).is_some();
    let is_scaled_to_zero = current_replicas(set) == 0;
    if groups_before(cluster, set).is_some() {
        let has_stopped = is_scaled_to_zero && is_current && pods.is_empty();
        return (!has_stopped || !unproven_holders(cluster, membership).is_empty())
            .then_some(StopCause::MoreGroups);
    }
    if is_scaled_to_zero {
        // A broker waits for members with an older protocol by itself, so its pod can start while they terminate.
        let mut running = pods.iter().filter(|pod| !pod.is_terminating());
        let remain = running.any(|pod| pod.is_outdated || !is_current || !is_unchanged);
        return (remain && cluster.replicas > 0).then_some(StopCause::OutdatedPods);
    }
    (is_unchanged && is_current && protocol_gap(pods, membership) == Some(ProtocolGap::Newer))
        .then_some(StopCause::NewerProtocol)
}

/// The replicas of the StatefulSet for a stop. They are above 0 while the stop must not begin.
///
/// A stop for more partition groups cannot be reverted, and lasts until the last pod is gone.
pub(super) fn replicas(
    cluster: &ValidatedCluster,
    cause: StopCause,
    present: i32,
    pods: &[BrokerPod<'_>],
) -> i32 {
    let is_optional = cause == StopCause::MoreGroups && present > 0 && cluster.replicas > 0;
    if is_optional && lingering_pod(pods).is_some() { present.max(cluster.replicas) } else { 0 }
}

/// A pod that may never terminate. The text completes the sentence "waiting for ...".
#[must_use]
pub fn lingering_pod(pods: &[BrokerPod<'_>]) -> Option<String> {
    pods.iter().find_map(|pod| {
        if pod.is_terminating() {
            Some(format!("{} to terminate", pod.name))
        } else {
            pod.is_on_lost_node().then(|| format!("the node of {} to report its status", pod.name))
        }
    })
}

/// The number of partition groups that the brokers were given, if the spec has more.
pub(super) fn groups_before(cluster: &ValidatedCluster, set: &StatefulSet) -> Option<u16> {
    recorded_groups(set).filter(|before| *before < cluster.group_count())
}

/// The members that still hold a Lease, if a deleted pod does not prove that its broker has stopped.
#[must_use]
pub fn unproven_holders<'a>(cluster: &ValidatedCluster, membership: &'a Membership) -> Vec<&'a str> {
    let holders = membership.members.iter().filter(|(_, member)| member.state.is_some());
    let unproven =
        holders.filter(|(_, member)| cluster.config.membership.strict_identity && !member.is_declared_dead);
    unproven.map(|(name, _)| name.as_str()).collect()
}

/// Repeats a rule of the CRD against the number that the brokers have.
///
/// # Errors
///
/// [`Refusal`] if the spec has fewer partition groups.
pub fn check_groups(cluster: &ValidatedCluster, observed: &Observed) -> Result<(), Refusal> {
    let wanted = cluster.group_count();
    match observed.stateful_set.as_ref().and_then(recorded_groups) {
        Some(before) if wanted != before && cluster.config.store().is_database() => Err(Refusal::Value {
            key: "partitionGroups",
            reason: format!(
                "cannot change from {before} to {wanted}, because the database records the number"
            ),
        }),
        Some(before) if wanted < before => Err(Refusal::Value {
            key: "kafka.partitionGroups",
            reason: format!(
                "cannot decrease from {before} to {wanted}, because the owners of the removed groups would not be \
                 fenced in Kafka"
            ),
        }),
        Some(_) | None => Ok(()),
    }
}

fn recorded_groups(set: &StatefulSet) -> Option<u16> {
    rollout::annotation(&set.metadata, ANNOTATION_PARTITION_GROUPS)?.parse().ok()
}

pub(super) fn protocol_gap(pods: &[BrokerPod<'_>], membership: &Membership) -> Option<ProtocolGap> {
    // The Lease may still be that of the pod's predecessor.
    let protocols = |pod: &BrokerPod<'_>| {
        let member = membership.members.get(pod.name)?;
        member.protocols.clone().filter(|_| member.pod_uid == pod.pod.metadata.uid)
    };
    let outdated: Vec<_> =
        pods.iter().filter(|pod| pod.is_outdated && pod.is_available()).filter_map(protocols).collect();
    pods.iter().filter(|pod| !pod.is_outdated && !pod.is_terminating()).find_map(|pod| {
        let updated = protocols(pod)?;
        if outdated.iter().any(|other| updated.end() < other.start()) {
            Some(ProtocolGap::Older { pod: pod.name.to_owned() })
        } else {
            outdated.iter().any(|other| other.end() < updated.start()).then_some(ProtocolGap::Newer)
        }
    })
}
