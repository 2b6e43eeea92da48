//! Pods that need attention. Pure.

use super::conditions::Facts;
use crate::controller::plan::pods::{BrokerPod, missing_pods};
use crate::controller::plan::{Operation, step::Step};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tidemill_core::format::STORAGE_FORMAT;
use tidemill_crds::condition;

pub(super) const POD_FAILING: &str = "PodFailing";
pub(super) const UPGRADE_HELD: &str = "UpgradeHeld";
const DOWNGRADE_ADVICE: &str = "set spec.image back, or restore a backup from before the upgrade into a new MqttCluster with the older image";
/// A pod that makes no progress for this long is reported, even if Kubernetes names no error.
const STUCK_AFTER: SignedDuration = SignedDuration::from_mins(2);
/// The time for the kubelet to remove a pod after its grace period.
const TERMINATION_MARGIN: SignedDuration = SignedDuration::from_secs(30);
/// Attaching a volume can fail at first, for example while it is detached from another node.
const ATTACH_TIME: SignedDuration = SignedDuration::from_mins(1);
const PODS_NAMED_MAX: usize = 4;

/// Reason and message if pods cannot start or terminate.
pub(super) fn failing_pods(facts: &Facts<'_>) -> Option<(&'static str, String)> {
    let of_pod = |pod: &BrokerPod<'_>| {
        let failure = declared_dead(facts, pod)
            .or_else(|| pod.start_failure(facts.now))
            .or_else(|| mount_failure(facts, pod))
            .or_else(|| stall(pod, facts.now))?;
        Some(format!("pod {} {failure}", pod.name))
    };
    let mut failures: Vec<_> = facts.pods.iter().filter_map(of_pod).chain(not_created(facts)).collect();
    let more = failures.len().saturating_sub(PODS_NAMED_MAX);
    failures.truncate(PODS_NAMED_MAX);
    failures.extend((more > 0).then(|| format!("{more} more pods are failing")));
    if failures.is_empty() {
        return None;
    }
    failures.extend(possible_downgrade(facts));
    Some((POD_FAILING, failures.join("; ")))
}

/// An older broker exits with status 1 on a migrated store. The operator does not read the log with the cause.
fn possible_downgrade(Facts { plan, pods, .. }: &Facts<'_>) -> Option<String> {
    let format = plan.storage_format.filter(|format| *format >= STORAGE_FORMAT)?;
    let containers =
        pods.iter().filter(|pod| !pod.is_outdated && !pod.is_available()).flat_map(BrokerPod::containers);
    let mut exits = containers.filter_map(|container| container.last_state.as_ref()?.terminated.as_ref());
    (*plan.ready_image.as_ref()? != plan.image && exits.any(|exit| exit.exit_code == 1)).then(|| {
        format!(
            "the store has storage format {format}, which older releases cannot open; if {} is one, {DOWNGRADE_ADVICE}",
            plan.image
        )
    })
}

pub(super) fn held_upgrade(Facts { plan, .. }: &Facts<'_>) -> Option<(&'static str, String)> {
    plan.holds_upgrade.then(|| {
        let format = plan.storage_format.map_or("an older or unknown storage format".to_owned(), |format| {
            format!("storage format {format}")
        });
        let message = format!(
            "the brokers keep their image and config, because the store has {format} and allowRollback prevents its \
             migration to format {STORAGE_FORMAT}; to upgrade to {}, create a backup, and then remove allowRollback",
            plan.image
        );
        (UPGRADE_HELD, message)
    })
}

pub(super) fn incompatible_image(facts: &Facts<'_>) -> Option<(&'static str, String)> {
    let Step::Incompatible { pod } = &facts.plan.step else { return None };
    let message = format!(
        "the rolling restart has stopped because the image of {pod} supports only older peer protocols than the \
         running brokers; {DOWNGRADE_ADVICE}"
    );
    Some(("IncompatibleImage", message))
}

fn declared_dead(facts: &Facts<'_>, pod: &BrokerPod<'_>) -> Option<String> {
    let uid = facts.membership.members.get(pod.name)?.dead_pod_uid.as_ref()?;
    (pod.pod.metadata.uid.as_ref() == Some(uid) && !pod.is_terminating()).then(|| {
        format!(
            "was declared dead and cannot join again, so it must be deleted: kubectl delete pod {} --namespace {}",
            pod.name, facts.cluster.namespace
        )
    })
}

fn mount_failure(facts: &Facts<'_>, pod: &BrokerPod<'_>) -> Option<String> {
    let delay = pod.mount_delay(facts.now)?;
    let failures = facts.observed.pod_events.iter().filter_map(|event| {
        let (reason, note) = (event.reason.as_deref()?, event.note.as_deref()?);
        // The kubelet sets a volume up only after it is attached.
        let is_setup = note.starts_with("MountVolume.SetUp failed");
        let counts = event.regarding.as_ref()?.uid == pod.pod.metadata.uid
            && matches!(reason, "FailedMount" | "FailedAttachVolume")
            && (is_setup || delay >= ATTACH_TIME);
        counts.then_some((!is_setup, reason, note))
    });
    // The choice does not depend on the order of the Events, so the message is stable while the kubelet retries.
    let (_, reason, note) = failures.min()?;
    Some(format!("cannot mount a volume ({reason}): {note}"))
}

fn stall(pod: &BrokerPod<'_>, now: Timestamp) -> Option<String> {
    if let Some(deadline) = &pod.pod.metadata.deletion_timestamp {
        let is_overdue = now.duration_since(deadline.0) >= TERMINATION_MARGIN;
        return is_overdue.then(|| "is still terminating after its grace period; check its node".to_owned());
    }
    if pod.is_available() || now < pod.readiness_changed_at()? + STUCK_AFTER {
        return None;
    }
    let waiting = pod.containers().find_map(|it| it.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    let advice = match waiting {
        Some(reason) => format!("({reason}); its Events name the volume or image that it waits for"),
        None => "(the readiness probe fails); check its log and its node".to_owned(),
    };
    Some(format!("has not been ready for {} minutes {advice}", STUCK_AFTER.as_mins()))
}

/// The StatefulSet controller replaces a pod within a moment, so the previous pass must have missed the pod, too.
fn not_created(facts: &Facts<'_>) -> Option<String> {
    let Facts { cluster, plan, pods, now, .. } = facts;
    let before = facts.before(condition::PROGRESSING).filter(|before| before.status == "True")?;
    let name = missing_pods(cluster, pods).into_iter().next()?;
    let is_stuck = matches!(plan.operation, Operation::Steady | Operation::Roll)
        && before.message.ends_with(&format!("{name} to be created"))
        && before.last_transition_time.0 + STUCK_AFTER <= *now;
    is_stuck.then(|| format!("pod {name} was not created; check the Events of StatefulSet {}", cluster.name))
}
