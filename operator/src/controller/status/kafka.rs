//! The condition `KafkaReady`. Pure. It becomes false at once, and true only after a quiet period, so that it does not
//! flap while Kafka is slow.

use super::conditions::{ConditionStatus, Facts, Finding};
use crate::controller::topics::KafkaObservation;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tidemill_contract::admin::trouble::{Affected, HealthIssue};
use tidemill_crds::condition;

pub(super) const SLOW: &str = "Slow";
pub(super) const NOT_REACHED: &str = "NotReachedByBrokers";
pub(super) const UNREACHABLE: &str = "Unreachable";
const RECOVERING: &str = "Recovering";
/// Kafka must work for this long before the condition becomes true again.
pub(crate) const QUIET_PERIOD: SignedDuration = SignedDuration::from_secs(15);
/// A Kafka that was slow counts as unreachable after this long without a response.
const SLOW_MAX: SignedDuration = SignedDuration::from_secs(10);

/// Whether `KafkaReady` has this reason during an outage or directly after it.
pub(super) fn is_outage(reason: &str) -> bool {
    [SLOW, NOT_REACHED, UNREACHABLE, RECOVERING].contains(&reason)
}

/// Whether a broker waits for Kafka to acknowledge writes.
pub(super) fn is_stalled_write(trouble: &HealthIssue) -> bool {
    // The producer reports single partitions in the same category as the owners do.
    trouble.affected == Affected::Appends
        || (trouble.affected == Affected::Partitions && trouble.reason.starts_with("appends are "))
}

/// The condition, and the start of the quiet period while it lasts.
pub(super) fn kafka_ready(facts: &Facts<'_>, seen: &KafkaObservation) -> (Finding, Option<Timestamp>) {
    let failing =
        |reason, message: &str| Finding::new(condition::KAFKA_READY, ConditionStatus::False, reason, message);
    match seen {
        KafkaObservation::Unreachable { reason } => return (failing(UNREACHABLE, reason), None),
        KafkaObservation::NoCredentials { reason } => return (failing("SecretUnusable", reason), None),
        KafkaObservation::Reached { .. } | KafkaObservation::InUse { .. } => {}
    }
    let before = facts.before(condition::KAFKA_READY).filter(|before| is_outage(&before.reason));
    let still_slow =
        before.filter(|before| before.reason == SLOW).map(|before| failing(SLOW, &before.message));
    let quiet_since = facts.old.and_then(|old| old.kafka_recovered_at.as_ref()).map(|since| since.0);
    let is_intermittent = still_slow.is_some() || (before.is_some() && quiet_since.is_some());
    let is_silent = |trouble: &HealthIssue| trouble.affected == Affected::Storage;
    let is_down = |trouble: &HealthIssue| {
        let is_brief = trouble.since.parse().is_ok_and(|since| facts.now.duration_since(since) < SLOW_MAX);
        is_silent(trouble) && !(is_intermittent && is_brief)
    };
    if !facts.reported(is_down).is_empty() {
        return (failing(NOT_REACHED, &facts.reported(is_silent).join("; ")), None);
    }
    // Missing or wrong topics block writes as well. `TopicsReady` reports those.
    let has_topics = facts.plan.topics.missing.is_empty() && facts.plan.topics.refusals().is_empty();
    let stalled = facts.reported(|trouble| is_silent(trouble) || (has_topics && is_stalled_write(trouble)));
    if let Some(first) = stalled.first() {
        let message =
            format!("Kafka is reachable, but responds slowly or rejects writes; first report: {first}");
        return (still_slow.unwrap_or_else(|| failing(SLOW, &message)), None);
    }
    let since = quiet_since.unwrap_or(facts.now);
    // A new cluster that has waited for Kafka to start has nothing to confirm.
    let was_in_use = !facts.observed.known_topics.is_empty();
    if was_in_use && before.is_some() && facts.now.duration_since(since) < QUIET_PERIOD {
        let message = format!("Kafka responds again; waiting {} s to confirm that", QUIET_PERIOD.as_secs());
        return (still_slow.unwrap_or_else(|| failing(RECOVERING, &message)), Some(since));
    }
    (Finding::new(condition::KAFKA_READY, ConditionStatus::True, "Reached", "Kafka is reachable"), None)
}
