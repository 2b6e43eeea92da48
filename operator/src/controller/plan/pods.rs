//! The broker pods and their revisions. Pure.
//!
//! Revisions are compared, never images or resources, because admission webhooks may rewrite those.

use super::{is_ready, name, ordinal};
use crate::controller::dereference::Observed;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

const LABEL_REVISION: &str = "controller-revision-hash";
/// A new pod is unschedulable for a moment while its volume is provisioned.
const SCHEDULING_TIME: SignedDuration = SignedDuration::from_secs(5);
/// A pod that waits for its volumes for less than this is not inspected.
const MOUNT_TIME: SignedDuration = SignedDuration::from_secs(10);
/// The longest pause of the kubelet between two starts of a container is five minutes.
const CRASH_MEMORY: SignedDuration = SignedDuration::from_mins(6);

#[derive(Debug, Clone, Copy)]
pub struct BrokerPod<'a> {
    pub pod: &'a Pod,
    pub name: &'a str,
    pub ordinal: i32,
    /// The StatefulSet owns the pod, and has a newer template.
    pub is_outdated: bool,
}

/// The broker pods by ascending ordinal. Other pods may have the cluster's label, too.
#[must_use]
pub fn broker_pods<'a>(cluster: &ValidatedCluster, observed: &'a Observed) -> Vec<BrokerPod<'a>> {
    let broker = |pod: &'a Pod| {
        let name = name(&pod.metadata);
        let is_outdated = observed.stateful_set.as_ref().is_some_and(|set| is_outdated(pod, set));
        Some(BrokerPod { pod, name, ordinal: ordinal(&cluster.name, name)?, is_outdated })
    };
    let mut pods: Vec<_> = observed.pods.iter().filter_map(broker).collect();
    pods.sort_by_key(|pod| pod.ordinal);
    pods
}

fn is_outdated(pod: &Pod, set: &StatefulSet) -> bool {
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let revision = pod.metadata.labels.as_ref().and_then(|labels| labels.get(LABEL_REVISION));
    let update = set.status.as_ref().and_then(|status| status.update_revision.as_ref());
    owners.any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref())
        && revision.zip(update).is_some_and(|(revision, update)| revision != update)
}

/// The names of the spec's pods that do not exist.
#[must_use]
pub fn missing_pods(cluster: &ValidatedCluster, pods: &[BrokerPod<'_>]) -> Vec<String> {
    cluster.pods().into_iter().filter(|name| pods.iter().all(|pod| pod.name != name)).collect()
}

impl BrokerPod<'_> {
    #[must_use]
    pub fn is_terminating(&self) -> bool {
        self.pod.metadata.deletion_timestamp.is_some()
    }

    /// Ready and not terminating.
    #[must_use]
    pub fn is_available(&self) -> bool {
        is_ready(self.pod) && !self.is_terminating()
    }

    /// Whether the pod's node has stopped reporting. The node controller then sets `Ready` to false, and leaves
    /// `ContainersReady` unchanged. The kubelet does the same only for a readiness gate.
    #[must_use]
    pub fn is_on_lost_node(&self) -> bool {
        let is_reset = |ready: &PodCondition| {
            ready.status != "True" && ready.reason.as_deref() != Some("ReadinessGatesNotReady")
        };
        self.condition("Ready").is_some_and(is_reset)
            && self.condition("ContainersReady").is_some_and(|containers| containers.status == "True")
    }

    /// Whether the broker container runs or has run.
    #[must_use]
    pub fn has_started(&self) -> bool {
        let broker = self.containers().filter(|container| container.name == "broker");
        let mut states = broker.flat_map(|container| [&container.state, &container.last_state]).flatten();
        is_ready(self.pod) || states.any(|state| state.running.is_some() || state.terminated.is_some())
    }

    /// When the pod last became ready or not ready.
    #[must_use]
    pub fn readiness_changed_at(&self) -> Option<Timestamp> {
        let changed = self.condition("Ready").and_then(|ready| ready.last_transition_time.as_ref());
        changed.or(self.pod.metadata.creation_timestamp.as_ref()).map(|time| time.0)
    }

    /// Why the pod cannot start. The text stays the same while the kubelet retries.
    #[must_use]
    pub fn start_failure(&self, now: Timestamp) -> Option<String> {
        if self.is_terminating() || is_ready(self.pod) {
            return None;
        }
        let has_lasted = |condition: &PodCondition| {
            condition.last_transition_time.as_ref().is_none_or(|since| since.0 + SCHEDULING_TIME <= now)
        };
        let unscheduled = self.condition("PodScheduled").filter(|it| it.status == "False" && has_lasted(it));
        match unscheduled {
            Some(PodCondition { reason, message, .. }) => {
                let [reason, message] = [reason, message].map(|text| text.as_deref().unwrap_or_default());
                Some(format!("cannot be scheduled ({reason}): {message}"))
            }
            None => self
                .containers()
                .filter(|container| !self.was_ready_with(container))
                .find_map(|container| container_failure(container, now)),
        }
    }

    /// Whether the unready pod was ready in the container's current run. Earlier exits are then not the cause.
    fn was_ready_with(&self, container: &ContainerStatus) -> bool {
        let started = container.state.as_ref().and_then(|state| state.running.as_ref()?.started_at.as_ref());
        started.is_some_and(|started| self.readiness_changed_at() > Some(started.0))
    }

    /// For how long the pod has waited for its volumes or its sandbox. `None` during the first seconds.
    #[must_use]
    pub fn mount_delay(&self, now: Timestamp) -> Option<SignedDuration> {
        let scheduled = self.condition("PodScheduled").filter(|it| it.status == "True")?;
        let delay = now.duration_since(scheduled.last_transition_time.as_ref()?.0);
        let has_sandbox = self.condition("PodReadyToStartContainers").is_some_and(|it| it.status == "True");
        (delay >= MOUNT_TIME && !has_sandbox && !self.has_started() && !self.is_terminating())
            .then_some(delay)
    }

    pub fn containers(&self) -> impl Iterator<Item = &ContainerStatus> {
        let lists =
            self.pod.status.iter().flat_map(|it| [&it.init_container_statuses, &it.container_statuses]);
        lists.flatten().flatten()
    }

    fn condition(&self, type_: &str) -> Option<&PodCondition> {
        self.pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == type_)
    }
}

fn container_failure(container: &ContainerStatus, now: Timestamp) -> Option<String> {
    let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
    let reason = waiting.and_then(|waiting| waiting.reason.as_deref()).unwrap_or_default();
    let image = &container.image;
    match reason {
        "ErrImagePull" | "ImagePullBackOff" => Some(format!("cannot pull the image {image} (ErrImagePull)")),
        "InvalidImageName" | "ErrImageNeverPull" => Some(format!("cannot use the image {image} ({reason})")),
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => {
            let message = waiting.and_then(|waiting| waiting.message.as_deref()).unwrap_or_default();
            Some(format!("cannot start its container ({reason}): {message}"))
        }
        _ => {
            let last = container.last_state.as_ref()?.terminated.as_ref()?;
            let is_recent = last.finished_at.as_ref().is_none_or(|at| now < at.0 + CRASH_MEMORY);
            let repeats = reason == "CrashLoopBackOff" || (container.restart_count >= 2 && is_recent);
            let (cause, code) = (last.reason.as_deref().unwrap_or("Error"), last.exit_code);
            repeats.then(|| format!("exits repeatedly (CrashLoopBackOff): {cause}, exit code {code}"))
        }
    }
}
