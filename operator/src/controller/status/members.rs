//! Missing peer links, and brokers that vanished without proof. Pure.

use super::conditions::Facts;
use crate::controller::dereference::Observed;
use crate::controller::membership::{MemberObservation, Membership};
use crate::controller::plan::pods::broker_pods;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use tidemill_contract::names;

pub(super) const MAJORITY_LOST: &str = "MajorityLost";
/// Leaves the other brokers time to expire a Lease by themselves.
const EXPIRY_MARGIN: SignedDuration = SignedDuration::from_secs(5);
const MEMBERS_NAMED_MAX: usize = 8;

/// The membership that the status shows. In a stopped cluster, no broker expires the Leases of one that was killed.
/// Those Leases and restored ones count as released.
pub(super) fn reported_membership(cluster: &ValidatedCluster, observed: &Observed) -> Membership {
    let is_stopped = cluster.replicas == 0 && broker_pods(cluster, observed).is_empty();
    let member_prefix = names::member_lease(&cluster.name, "");
    let mut leases = observed.leases.clone();
    for lease in &mut leases {
        let is_released =
            is_stopped || (lease.name_any().starts_with(&member_prefix) && is_restored(lease, observed));
        if is_released && let Some(spec) = &mut lease.spec {
            spec.holder_identity = None;
        }
    }
    Membership::from_leases(&cluster.name, &leases)
}

/// Whether a member Lease was last renewed before it was created, and the pod of its holder does not exist.
fn is_restored(lease: &Lease, observed: &Observed) -> bool {
    let (Some(spec), Some(created)) = (&lease.spec, &lease.metadata.creation_timestamp) else { return false };
    let pod_uid = spec.holder_identity.as_deref().and_then(|holder| holder.split('_').nth(1));
    spec.renew_time.as_ref().is_some_and(|renewed| renewed.0 < created.0)
        && observed.pods.iter().all(|pod| pod.metadata.uid.as_deref() != pod_uid)
}

/// For each serving or joining broker, the serving brokers to which it has no link.
pub(super) fn missing_links(membership: &Membership, now: Timestamp) -> Vec<String> {
    let describe = |(name, member): (&String, &MemberObservation)| {
        let counts =
            matches!(member.state.as_deref(), Some("Serving" | "Joining")) && !is_overdue(member, now);
        let missing: Vec<_> = membership.unlinked_peers(name).collect();
        (counts && !missing.is_empty()).then(|| format!("{name} is not linked to {}", missing.join(", ")))
    };
    membership.members.iter().filter_map(describe).take(MEMBERS_NAMED_MAX).collect()
}

/// Reason and message if the remaining brokers are too few to expire the Leases of those that vanished.
pub(super) fn lost_majority(facts: &Facts<'_>) -> Option<(&'static str, String)> {
    let Facts { cluster, membership, pods, now, .. } = facts;
    let holders = membership.members.iter().filter(|(_, it)| it.state.is_some() && !it.is_declared_dead);
    let (overdue, renewing): (Vec<_>, Vec<_>) = holders.partition(|(_, member)| is_overdue(member, *now));
    // `renewTime` comes from the broker's clock, so a second sign is required.
    let has_vanished = |name: &String, member: &MemberObservation| match renewing[..] {
        [] => !pods.iter().any(|pod| pod.pod.metadata.uid == member.pod_uid && pod.is_available()),
        _ => !renewing.iter().any(|(_, other)| other.reachable.iter().any(|peers| peers.contains(name))),
    };
    let vanished = overdue.iter().filter(|(name, member)| member.holds && has_vanished(name, member));
    let vanished: Vec<_> = vanished.map(|(name, _)| name.as_str()).collect();
    let is_majority = 2 * vanished.len() > overdue.len() + renewing.len();
    // Without a pod that runs or starts, nothing waits for the Leases.
    (is_majority && !pods.is_empty()).then(|| {
        let message = format!(
            "more than half of the brokers have stopped renewing their Leases, so failover waits for the hold limit: \
             {}; {}",
            vanished.join(", "),
            declare_dead(cluster, membership, &vanished)
        );
        (MAJORITY_LOST, message)
    })
}

/// The advice with the complete command.
pub(super) fn declare_dead(cluster: &ValidatedCluster, membership: &Membership, members: &[&str]) -> String {
    let command = |name: &&str| {
        Some(format!(
            "kubectl annotate lease {} --namespace {} --overwrite {}={}",
            names::member_lease(&cluster.name, name),
            cluster.namespace,
            names::ANNOTATION_DECLARED_DEAD,
            membership.members.get(*name)?.pod_uid.as_ref()?
        ))
    };
    let commands: Vec<_> = members.iter().filter_map(command).collect();
    format!("if you are sure that these brokers have stopped, run: {}", commands.join(" && "))
}

fn is_overdue(member: &MemberObservation, now: Timestamp) -> bool {
    member.expires_at.is_some_and(|at| now.duration_since(at) >= EXPIRY_MARGIN)
}
