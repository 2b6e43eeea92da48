//! The next step of a rolling restart (docs/decisions/0031-operator-chooses-next-pod.md). Pure.

use super::pods::{BrokerPod, broker_pods, missing_pods};
use super::stop::{ProtocolGap, protocol_gap};
use super::{Operation, Plan, rollout};
use crate::controller::dereference::Observed;
use crate::controller::membership::Membership;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tidemill_contract::admin::store::StoreState;
use tidemill_contract::admin::trouble::Affected;

/// How long all other brokers must have been ready before a ready broker restarts.
const READY_MIN: SignedDuration = SignedDuration::from_secs(15);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// No rolling restart is in progress, or it is paused or held.
    Idle,
    /// One ready pod, or all outdated pods that are not ready.
    Evict(Vec<PodToEvict>),
    /// `obstacle` completes the sentence "waiting for ...".
    Wait { obstacle: String, until: Option<Timestamp> },
    /// The new image only supports older peer protocols than the running brokers.
    Incompatible { pod: String },
    /// All pods are updated and ready. With `OnDelete`, Kubernetes does not record that in `currentRevision`.
    Finish { revision: String },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodToEvict {
    pub name: String,
    pub uid: Option<String>,
}

/// `observed` must have the StatefulSet as this pass has left it.
#[must_use]
pub fn next_step(cluster: &ValidatedCluster, plan: &Plan, observed: &Observed, now: Timestamp) -> Step {
    if plan.operation != Operation::Roll || plan.holds_brokers || cluster.paused {
        return Step::Idle;
    }
    let status = observed.stateful_set.as_ref().and_then(rollout::current_status);
    let Some(revision) = status.and_then(|status| status.update_revision.clone()) else {
        return wait("the StatefulSet controller to process the new pod template".to_owned());
    };
    let membership = Membership::from_leases(&cluster.name, &observed.leases);
    let pods = broker_pods(cluster, observed);
    let outdated = || pods.iter().filter(|pod| pod.is_outdated && !pod.is_terminating());

    // A template that does not start would also break the brokers that are only restarting.
    if let Some(failing) = updated(&pods).find(|pod| pod.start_failure(now).is_some()) {
        return wait(format!("{} to become ready", failing.name));
    }
    let unready: Vec<_> = outdated().filter(|pod| !pod.is_available()).map(to_evict).collect();
    if !unready.is_empty() {
        // Kubernetes reports no error in the status of a pod that waits for a volume.
        return match updated(&pods).find(|pod| !pod.has_started()) {
            Some(pending) => wait(format!("{} to start its broker container", pending.name)),
            None => Step::Evict(unready),
        };
    }
    if let Some(ProtocolGap::Older { pod }) = protocol_gap(&pods, &membership) {
        return Step::Incompatible { pod };
    }
    if let Some(obstacle) = absent_broker(cluster, &pods) {
        return wait(obstacle);
    }
    let serves = |pod: &BrokerPod<'_>| !cluster.has_leases() || membership.is_serving(pod.name);
    let Some(next) = outdated().max_by_key(|pod| (!serves(pod), pod.ordinal)) else {
        return Step::Finish { revision };
    };
    let others = || pods.iter().filter(|pod| pod.ordinal != next.ordinal);
    if let Some(other) = others().find(|pod| !serves(pod)) {
        return wait(format!("{} to serve clients", other.name));
    }
    if let Some(name) = updated_without_store(&pods, &membership) {
        let store = if cluster.config.store().is_database() { "the database" } else { "Kafka" };
        return wait(format!("{name} to reach {store}, which brokers with the previous pod template reach"));
    }
    let unlinked = |pod: &BrokerPod<'_>| {
        let peer =
            membership.unlinked_peers(pod.name).find(|peer| others().any(|other| other.name == *peer))?;
        Some(format!("{} to link to {peer}", pod.name))
    };
    if let Some(obstacle) = others().find_map(unlinked) {
        return wait(obstacle);
    }
    if others().next().is_some() && !(0..cluster.group_count()).all(|group| membership.is_owned(group)) {
        return wait("every partition group to have an owner".to_owned());
    }
    match others().filter_map(|pod| Some((pod.readiness_changed_at()? + READY_MIN, pod.name))).max() {
        Some((until, name)) if now < until => Step::Wait {
            obstacle: format!("{name} to stay ready for {} s", READY_MIN.as_secs()),
            until: Some(until),
        },
        Some(_) | None => Step::Evict(vec![to_evict(next)]),
    }
}

fn updated<'a, 'b>(pods: &'a [BrokerPod<'b>]) -> impl Iterator<Item = &'a BrokerPod<'b>> {
    pods.iter().filter(|pod| !pod.is_outdated && !pod.is_terminating())
}

/// An updated broker that does not reach the store although an outdated one does. A broker becomes ready without its
/// store, so readiness does not reveal a wrong address.
fn updated_without_store<'a>(pods: &[BrokerPod<'a>], membership: &Membership) -> Option<&'a str> {
    let lacks_store = |pod: &BrokerPod<'_>| {
        let member = membership.members.get(pod.name);
        member.is_some_and(|it| {
            it.troubles.iter().any(|trouble| trouble.affected == Affected::Storage)
                || it.store.as_ref().is_some_and(|store| store.state != StoreState::Reached)
        })
    };
    let is_reached =
        pods.iter().any(|pod| pod.is_outdated && membership.is_serving(pod.name) && !lacks_store(pod));
    updated(pods).find(|pod| is_reached && lacks_store(pod)).map(|pod| pod.name)
}

fn absent_broker(cluster: &ValidatedCluster, pods: &[BrokerPod<'_>]) -> Option<String> {
    let leaving = pods.iter().find(|pod| pod.is_terminating() || pod.ordinal >= cluster.replicas);
    leaving
        .map(|pod| format!("{} to terminate", pod.name))
        .or_else(|| Some(format!("{} to be created", missing_pods(cluster, pods).first()?)))
        .or_else(|| Some(format!("{} to become ready", pods.iter().find(|pod| !pod.is_available())?.name)))
}

fn wait(obstacle: String) -> Step {
    Step::Wait { obstacle, until: None }
}

fn to_evict(pod: &BrokerPod<'_>) -> PodToEvict {
    PodToEvict { name: pod.name.to_owned(), uid: pod.pod.metadata.uid.clone() }
}
