//! The condition `StoreReady`, `status.store` and their Events. Pure. The operator does not connect to a database, so
//! it uses the reports in the Leases of the brokers.

use super::conditions::{ConditionStatus, Facts, Finding, STOPPED};
use super::events::Notice;
use super::kafka::{NOT_REACHED, UNREACHABLE};
use crate::controller::validate::Store;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_contract::admin::store::{StoreState, StoreStatus as Report};
use tidemill_crds::{MqttClusterStatus, StoreLoss, StoreStatus, condition};

pub(super) const CONNECTING: &str = "Connecting";
const REFUSED: &str = "Refused";

/// `of_kafka` contains `KafkaReady` and `TopicsReady`. An embedded cluster has no such condition.
pub(super) fn store_ready(facts: &Facts<'_>, of_kafka: &[Finding]) -> Option<Finding> {
    if facts.cluster.store == Store::Database {
        return Some(database_ready(facts));
    }
    let [kafka, topics] = of_kafka else { return None };
    let (source, reason) = match (kafka.reason, topics.reason) {
        (_, "Mismatch" | "Missing" | "InUse") => (topics, REFUSED),
        (NOT_REACHED, _) => (kafka, UNREACHABLE),
        (reason, _) => (kafka, reason),
    };
    Some(Finding::new(condition::STORE_READY, source.status, reason, &source.message))
}

fn database_ready(facts: &Facts<'_>) -> Finding {
    let finding =
        |status, reason, message: &str| Finding::new(condition::STORE_READY, status, reason, message);
    if !facts.plan.unusable_store_secrets.is_empty() {
        return finding(
            ConditionStatus::False,
            "SecretUnusable",
            &facts.plan.unusable_store_secrets.join("; "),
        );
    }
    if facts.cluster.replicas == 0 {
        return finding(ConditionStatus::Unknown, "Stopped", STOPPED);
    }
    let reports = reports(facts);
    for (state, reason) in [
        (StoreState::Refused, REFUSED),
        (StoreState::TooFewReplicas, "TooFewReplicas"),
        (StoreState::Unreachable, UNREACHABLE),
    ] {
        let mut brokers_by_cause = BTreeMap::<_, Vec<_>>::new();
        for (name, report) in reports.iter().filter(|(_, report)| report.state == state) {
            brokers_by_cause.entry(report.reason.as_deref().unwrap_or(reason)).or_default().push(*name);
        }
        let causes: Vec<_> =
            brokers_by_cause.iter().map(|(cause, names)| format!("{}: {cause}", names.join(", "))).collect();
        if !causes.is_empty() {
            return finding(ConditionStatus::False, reason, &causes.join("; "));
        }
    }
    if reports.values().all(|report| report.state == StoreState::Connecting) {
        return finding(ConditionStatus::Unknown, CONNECTING, "no broker has connected to the database yet");
    }
    let warnings: BTreeSet<_> = reports.values().flat_map(|report| &report.warnings).collect();
    let message = warnings
        .into_iter()
        .fold("the database confirms writes".to_owned(), |text, warning| text + "; warning: " + warning);
    finding(ConditionStatus::True, "Reached", &message)
}

/// The report of each broker. A Lease that has outlasted its pod is ignored.
fn reports<'a>(facts: &Facts<'a>) -> BTreeMap<&'a str, &'a Report> {
    let reports = facts.pods.iter().filter_map(|pod| {
        let member = facts.membership.members.get(pod.name)?;
        Some((pod.name, member.store.as_ref().filter(|_| member.pod_uid == pod.pod.metadata.uid)?))
    });
    reports.collect()
}

/// The recorded values stay while no broker reports, so that a store that is emptied in that time is detected.
pub(super) fn build_store(facts: &Facts<'_>) -> StoreStatus {
    let config = facts.cluster.config.store();
    let old = StoreStatus {
        kind: config.kind().to_owned(),
        guarantee: config.guarantee().to_owned(),
        ..facts.old.and_then(|old| old.store.clone()).unwrap_or_default()
    };
    let is_new = |loss: &StoreLoss| old.last_loss.as_ref().is_none_or(|known| known.time.0 < loss.time.0);
    // The recorded ID stays until no broker reports it. Otherwise two IDs could alternate.
    let in_use = reports(facts).into_values().filter(|report| report.id.is_some());
    let Some(report) = in_use.max_by_key(|report| (report.id == old.id, report.generation)) else {
        // Kafka has no ID, and each broker reports only the loss that it has detected.
        let latest = reports(facts).into_values().filter_map(reported_loss).max_by_key(|loss| loss.time.0);
        return StoreStatus { last_loss: latest.filter(is_new).or(old.last_loss), ..old };
    };
    let new_loss = reported_loss(report).filter(is_new).or_else(|| inferred_loss(&old, report, facts.now));
    StoreStatus {
        id: report.id.clone(),
        generation: report.generation.max(old.generation.filter(|_| report.id == old.id)),
        version: report.version.clone().or(old.version),
        last_loss: new_loss.or(old.last_loss),
        ..old
    }
}

fn reported_loss(report: &Report) -> Option<StoreLoss> {
    let loss = report.last_loss.clone()?;
    // The status stores whole seconds.
    let time = Timestamp::from_second(loss.time.parse::<Timestamp>().ok()?.as_second()).ok()?;
    Some(StoreLoss { time: Time(time), member: Some(loss.member), reason: loss.reason })
}

fn inferred_loss(old: &StoreStatus, report: &Report, now: Timestamp) -> Option<StoreLoss> {
    let (before, after) = old.id.as_ref().zip(report.id.as_ref())?;
    let reason = if before == after {
        let generation = report.generation.filter(|_| report.generation > old.generation)?;
        format!("the store was rolled back, and its generation increased to {generation}")
    } else {
        format!("the store was emptied or replaced, and its ID changed from {before} to {after}")
    };
    Some(StoreLoss { time: Time(now), member: None, reason })
}

pub(super) fn loss_event(facts: &Facts<'_>, status: &MqttClusterStatus) -> Option<Notice> {
    let known = facts.old.and_then(|old| old.store.as_ref()?.last_loss.as_ref());
    let loss = status.store.as_ref()?.last_loss.as_ref().filter(|loss| known != Some(*loss))?;
    let note = format!("a loss of acknowledged data was detected at {}: {}", loss.time.0, loss.reason);
    Some(Notice::warning("StoreDataLost", note))
}
