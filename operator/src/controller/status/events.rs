//! The Events that follow from a change of the status. Pure.
//!
//! The status records what was reported, so an Event is published once, even if the operator restarts.

use super::bridges::SPEC_INVALID;
use super::conditions::{Facts, shorten};
use super::members::MAJORITY_LOST;
use super::pods::{POD_FAILING, UPGRADE_HELD};
use super::{STATE_ABSENT, kafka, store};
use crate::controller::membership::Membership;
use crate::controller::plan::Operation;
use crate::controller::topics::{KafkaObservation, lost_topics};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use tidemill_crds::{MemberStatus, MqttClusterStatus, ReportedEvents, condition};

/// The limit of the API server.
const NOTE_BYTES_MAX: usize = 1_024;

/// The content of an Event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    pub type_: &'static str,
    pub reason: &'static str,
    pub note: String,
}

impl Notice {
    #[must_use]
    pub fn normal(reason: &'static str, note: impl AsRef<str>) -> Self {
        Self { type_: "Normal", reason, note: shorten(note.as_ref(), NOTE_BYTES_MAX).to_owned() }
    }

    #[must_use]
    pub fn warning(reason: &'static str, note: impl AsRef<str>) -> Self {
        Self { type_: "Warning", ..Self::normal(reason, note) }
    }
}

/// Returns the Events that lead to `status`, and records them in it.
pub(super) fn record_events(facts: &Facts<'_>, status: &mut MqttClusterStatus) -> Vec<Notice> {
    let mut notices: Vec<_> = status.conditions.iter().filter_map(|new| of_condition(facts, new)).collect();
    let mut reported = facts.old.and_then(|old| old.reported.clone()).unwrap_or_default();
    notices.extend(api_outage(facts.membership, &mut reported));
    if let Some(verdict) = &facts.membership.verdict
        && reported.split_view.replace(verdict.view) != Some(verdict.view)
    {
        let note = format!(
            "the brokers were not all linked to each other; {} removed {} from the cluster",
            verdict.by,
            verdict.dropped.join(", ")
        );
        notices.push(Notice::warning("NetworkSplit", note));
    }
    notices.extend(store::loss_event(facts, status));
    notices.extend(failovers(facts, status, &mut reported));
    status.reported = (reported != ReportedEvents::default()).then_some(reported);
    notices
}

fn of_condition(facts: &Facts<'_>, new: &Condition) -> Option<Notice> {
    let before = facts.before(&new.type_).map_or("", |before| before.reason.as_str());
    let (reason, message) = (new.reason.as_str(), &new.message);
    if before == reason {
        return None;
    }
    match (new.type_.as_str(), reason) {
        (condition::PROGRESSING, "Rolling") => Some(Notice::normal("RolloutStarted", message)),
        (condition::PROGRESSING, "Held") => Some(Notice::warning("RolloutHeld", message)),
        (condition::PROGRESSING, UPGRADE_HELD) => Some(Notice::warning(UPGRADE_HELD, message)),
        (condition::PROGRESSING, "Stopping") => Some(Notice::warning("StoppingAllBrokers", message)),
        (condition::PROGRESSING, _) if before == "Rolling" && facts.plan.operation == Operation::Steady => {
            Some(Notice::normal("RolloutCompleted", "no broker has an outdated pod template"))
        }
        (condition::DEGRADED, POD_FAILING) => Some(Notice::warning(POD_FAILING, message)),
        (condition::DEGRADED, MAJORITY_LOST) => Some(Notice::warning(MAJORITY_LOST, message)),
        (condition::BRIDGES_READY, SPEC_INVALID) => Some(Notice::warning("BridgesRejected", message)),
        (condition::KAFKA_READY, "Reached") if kafka::is_outage(before) => {
            Some(Notice::normal("KafkaAvailable", message))
        }
        (condition::KAFKA_READY, _) if kafka::is_outage(reason) && !kafka::is_outage(before) => {
            Some(Notice::warning("KafkaUnavailable", message))
        }
        (condition::STORE_READY, _) if facts.cluster.config.store().is_database() => {
            let was_failing = facts.before(&new.type_).is_some_and(|before| before.status == "False");
            match (was_failing, new.status.as_str()) {
                (false, "False") => Some(Notice::warning("StoreUnavailable", message)),
                (true, "True") => Some(Notice::normal("StoreAvailable", message)),
                _ => None,
            }
        }
        (condition::TOPICS_READY, "Mismatch") if has_lost_topic(facts) => {
            Some(Notice::warning("TopicLost", message))
        }
        _ => None,
    }
}

fn has_lost_topic(facts: &Facts<'_>) -> bool {
    let Some(KafkaObservation::Reached { topics }) = &facts.observed.kafka else { return false };
    !lost_topics(topics, &facts.observed.known_topics).is_empty()
}

/// The operator loses its leadership during an outage, so the evidence comes from the brokers: more than half of them
/// could not renew their Leases at the same time.
fn api_outage(membership: &Membership, reported: &mut ReportedEvents) -> Option<Notice> {
    let holders: Vec<_> = membership.members.values().filter(|member| member.state.is_some()).collect();
    let is_new = |(from, _): &(Timestamp, Timestamp)| {
        reported.api_outage_ended_at.as_ref().is_none_or(|ended| ended.0 <= *from)
    };
    let gaps: Vec<_> = holders.iter().filter_map(|member| member.renewal_gap).filter(is_new).collect();
    let is_shared = |(from, to): &&(Timestamp, Timestamp)| {
        2 * gaps.iter().filter(|other| other.0 < *to && *from < other.1).count() > holders.len()
    };
    let (from, to) = *gaps.iter().filter(is_shared).max_by_key(|(_, to)| *to)?;
    reported.api_outage_ended_at = Some(Time(to));
    let secs = to.duration_since(from).as_secs();
    let note =
        format!("the brokers could not renew their Leases in the Kubernetes API for {secs} s, until {to}");
    Some(Notice::warning("KubernetesApiOutage", note))
}

fn failovers(facts: &Facts<'_>, status: &MqttClusterStatus, reported: &mut ReportedEvents) -> Vec<Notice> {
    let mut notices = Vec::new();
    let before = facts.old.iter().flat_map(|old| &old.members);
    for MemberStatus { name, partition_groups, .. } in before.filter(|old| is_lost(facts, status, old)) {
        let note = format!(
            "broker {name} left the cluster unexpectedly; it owned {partition_groups} partition groups"
        );
        notices.push(Notice::warning("BrokerLost", note));
        if !reported.lost_brokers.contains(name) {
            reported.lost_brokers.push(name.clone());
        }
    }
    let is_owned = status.partition_groups.as_ref().is_some_and(|groups| groups.unowned == 0);
    if is_owned && !reported.lost_brokers.is_empty() {
        let lost = std::mem::take(&mut reported.lost_brokers).join(", ");
        let note = format!("every partition group has an owner after the loss of {lost}");
        notices.push(Notice::normal("FailoverCompleted", note));
    }
    notices
}

/// An expired Lease looks like a released one. A broker that stops on request drains first, or has a terminating pod.
fn is_lost(facts: &Facts<'_>, status: &MqttClusterStatus, old: &MemberStatus) -> bool {
    let new = status.members.iter().find(|new| new.name == old.name);
    let has_left = new.is_some_and(|new| new.state == STATE_ABSENT || new.epoch > old.epoch);
    let is_restarting = facts
        .before(condition::PROGRESSING)
        .is_some_and(|before| ["Rolling", "Stopping", "Shrinking"].contains(&before.reason.as_str()));
    let is_planned = match facts.pods.iter().find(|pod| pod.name == old.name) {
        Some(pod) if pod.is_terminating() => true,
        Some(pod) => is_restarting && !pod.is_outdated && pod.containers().all(|it| it.restart_count == 0),
        None => is_restarting,
    };
    old.state == "Serving" && has_left && !is_planned
}
