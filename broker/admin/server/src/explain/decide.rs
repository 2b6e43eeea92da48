//! Derives the explanation from the evidence, without I/O. A record of the message has priority over an inference.

use super::evidence::{Evidence, Subject};
use super::finding::{Finding, quoted};
use super::{delivery, links, losses, near_miss, queue, timeline};
use std::collections::BTreeSet;
use tidemill_diagnostics::documents::explain::{ExplainedMessage, Explanation, LinkName, Outcome, Verdict};
use tidemill_diagnostics::documents::time;
use tidemill_diagnostics::messages::{Rejection, RejectionCause};

pub(super) fn decide(evidence: &Evidence) -> Explanation {
    let (mut finding, subject) = last_attempt(evidence);
    finding.gaps.extend(losses::gaps(evidence));
    let mut seen = BTreeSet::new();
    finding.gaps.retain(|gap| seen.insert(gap.clone()));
    let needs_trace = finding.outcome == Outcome::Unknown || !finding.gaps.is_empty();
    let topic = evidence.topic.to_string();
    let mut explanation = Explanation {
        client: evidence.client.clone(),
        since: evidence.since_ms.map(time),
        verdict: finding.verdict,
        outcome: finding.outcome,
        remedy: (!finding.remedy.is_empty()).then(|| finding.remedy.to_owned()),
        message: subject.map(|Subject { broker, publish }| ExplainedMessage {
            time: time(publish.id.publish_time_ms),
            publisher: publish.publisher.clone(),
            broker: broker.to_owned(),
            qos: publish.qos,
            retain: publish.retain,
            bytes: publish.payload_bytes.into(),
        }),
        losses: Vec::new(),
        links: links::build(evidence, &finding),
        summary: finding.summary,
        gaps: finding.gaps,
        trace_command: needs_trace
            .then(|| format!("tidemill trace --filter='{}'", topic.replace('\'', r"'\''"))),
        missing: evidence.missing.clone(),
        topic,
    };
    losses::add(evidence, &mut explanation);
    explanation
}

/// Explains the last publish, whether it was accepted or rejected.
fn last_attempt(evidence: &Evidence) -> (Finding, Option<Subject<'_>>) {
    let subject = evidence.subject();
    // The publish record of this delivery is lost, or the message was published during the request.
    let later = evidence.delivery().map(|(_, delivery)| delivery).filter(|delivery| {
        let time_ms = delivery.id.publish_time_ms;
        evidence.is_in_range(time_ms) && Some(time_ms) > subject.map(Subject::time_ms)
    });
    let accepted = match later.and_then(|later| Some((delivery::explain(evidence, &later)?, later))) {
        Some((finding, later)) => Some((finding, None, later.id.publish_time_ms)),
        None => subject.map(|subject| (follow(evidence, subject), Some(subject), subject.time_ms())),
    };
    let accepted = accepted.map(|(finding, subject, time_ms)| {
        let acknowledged = acknowledged_during_request(evidence, time_ms);
        acknowledged
            .filter(|_| matches!(finding.outcome, Outcome::Pending | Outcome::Unknown))
            .unwrap_or((finding, subject, time_ms))
    });
    let (mut finding, subject, time_ms) = match (evidence.rejection(), accepted) {
        (Some(rejection), None) => (rejected(rejection), None, rejection.time_ms),
        (Some(rejection), Some((earlier, _, time_ms))) if rejection.time_ms >= time_ms => {
            let mut finding = rejected(rejection);
            finding.summary +=
                &format!(" Another message was accepted at {}. {}", time(time_ms), earlier.summary);
            (finding, None, rejection.time_ms)
        }
        (_, Some(accepted)) => accepted,
        (None, None) => return (no_message(evidence, later.is_some()), None),
    };
    if subject.is_some_and(|subject| may_hide_later_message(evidence, subject)) {
        finding.summary +=
            " This applies to the retained message. The record of a later message can have been evicted.";
        if finding.outcome == Outcome::Delivered {
            finding = Finding::unknown(LinkName::Publish, finding.summary, finding.gaps);
        }
        finding.outcome = Outcome::Unknown;
    }
    finding.gaps.extend(evidence.publish_gaps(time_ms));
    let publishes = evidence.brokers.iter().filter_map(|one| one.publish.as_ref());
    if subject.is_some_and(|subject| subject.publish.is_ambiguous)
        || publishes.filter(|one| one.id.publish_time_ms == time_ms).count() > 1
    {
        finding
            .gaps
            .push("Several messages have the same publish time. The verdict applies to one of them.".into());
    }
    finding.gaps.extend(queue::gaps(evidence));
    (finding, subject)
}

/// A retained message outlasts the publish records, so it is not necessarily the last message on its topic.
fn may_hide_later_message(evidence: &Evidence, subject: Subject<'_>) -> bool {
    let mut recorded = evidence.brokers.iter().filter_map(|one| one.publish.as_ref());
    evidence.is_retained(subject)
        && recorded.all(|publish| publish.id != subject.publish.id)
        && evidence.brokers.iter().any(|one| one.publishes_since_ms > subject.time_ms().max(one.started_ms))
}

/// On a busy topic, the newest message is always in flight. This explains an acknowledged message instead, if it is
/// not older than the last message at the start of the request.
fn acknowledged_during_request(
    evidence: &Evidence,
    newest_ms: u64,
) -> Option<(Finding, Option<Subject<'_>>, u64)> {
    let recorded = evidence
        .brokers
        .iter()
        .filter_map(|one| Some(Subject { broker: &one.broker, publish: one.publish.as_ref()? }));
    let (last, acknowledged) = (recorded.max_by_key(|one| one.time_ms())?, evidence.acknowledged()?);
    let (time_ms, is_last) = (acknowledged.id.publish_time_ms, acknowledged.id == last.publish.id);
    let applies = (is_last || time_ms > last.time_ms())
        && time_ms < newest_ms
        && evidence.is_in_range(time_ms)
        && evidence.publish_gaps(time_ms).is_empty();
    let finding = delivery::explain(evidence, &acknowledged).filter(|_| applies)?;
    Some((finding, is_last.then_some(last), time_ms))
}

fn follow(evidence: &Evidence, subject: Subject<'_>) -> Finding {
    let own = evidence.delivery().map(|(_, own)| own).filter(|own| own.id == subject.publish.id);
    let delivered = own.and_then(|own| delivery::explain(evidence, &own));
    let queued = queue::find(evidence, subject);
    // Of two messages with the same ID, the message in the queue is the later one.
    let recorded = if subject.publish.is_ambiguous { queued.or(delivered) } else { delivered.or(queued) };
    if let Some(finding) = recorded {
        return finding;
    }
    let elsewhere =
        delivery::to_other_member(evidence, subject).or_else(|| queue::find_open(evidence, subject, own));
    if let Some(own) = own {
        let known = elsewhere.or_else(|| queue::infer_drop(evidence, subject));
        return known.unwrap_or_else(|| delivery::interrupted(evidence, &own));
    }
    match timeline::explain(evidence, subject) {
        Some(mut finding) if finding.verdict != Verdict::Unknown => {
            let gaps = evidence.delivery_gaps(subject.time_ms());
            if evidence.is_retained(subject) && !gaps.is_empty() {
                finding.summary += " An earlier delivery of the retained message cannot be excluded.";
                (finding.outcome, finding.gaps) = (Outcome::Unknown, gaps);
            }
            if finding.verdict == Verdict::SubscribedLater
                && subject.publish.retain
                && !evidence.is_retained(subject)
            {
                let (cause, remedy) = retained_removal(evidence, subject);
                finding.summary += cause;
                finding.remedy = remedy;
            }
            finding
        }
        Some(unknown) => elsewhere.unwrap_or(unknown),
        None => elsewhere
            .or_else(|| queue::infer_drop(evidence, subject))
            .or_else(|| timeline::undelivered_at_session_end(evidence, subject))
            .unwrap_or_else(|| no_record(evidence, subject)),
    }
}

/// Why a message with the RETAIN flag is not retained, and the remedy.
fn retained_removal(evidence: &Evidence, subject: Subject<'_>) -> (&'static str, &'static str) {
    let age_secs = evidence.now_ms.saturating_sub(subject.time_ms()) / 1_000;
    if subject.publish.payload_bytes == 0 {
        (" The empty payload deleted the retained message.", "Publish a retained message with a payload.")
    } else if subject.publish.expiry_secs.is_some_and(|secs| u64::from(secs) <= age_secs) {
        (" The retained message has expired.", "Increase the Message Expiry Interval.")
    } else {
        (
            " The message had the RETAIN flag, but it is not retained.",
            "Check limits.retainedBytes, and check whether an administrator deleted the retained message.",
        )
    }
}

pub(super) fn rejected(rejection: &Rejection) -> Finding {
    let start = format!("The publish of {} at {} was", quoted(&rejection.publisher), time(rejection.time_ms));
    match &rejection.cause {
        RejectionCause::Denied(rule) => {
            Finding::new(Verdict::PublishDenied, format!("{start} denied by {rule}."))
        }
        RejectionCause::Other(reason) => {
            Finding::new(super::quotas::of_publish(reason), format!("{start} rejected: {reason}."))
        }
    }
}

fn no_message(evidence: &Evidence, has_delivery: bool) -> Finding {
    let from_ms = evidence.since_ms.unwrap_or_else(|| {
        evidence.brokers.iter().map(|one| one.started_ms).max().unwrap_or(evidence.now_ms)
    });
    let mut finding = if evidence.publish_gaps(from_ms).is_empty() && !has_delivery {
        Finding::new(
            Verdict::NothingPublished,
            format!("Nothing was published to the topic since {}.", time(from_ms)),
        )
    } else {
        Finding::new(Verdict::Unknown, "No publish to the topic is recorded, but the records are incomplete.")
    };
    finding.gaps = evidence.publish_gaps(evidence.since_ms.unwrap_or(0));
    let near_topics = evidence.near_topics.iter().map(String::as_str);
    if let Some(near) = near_miss::describe(near_topics, evidence.topic.as_str()) {
        finding.summary += &format!(" A message was published to {near}.");
    }
    finding
}

fn no_record(evidence: &Evidence, subject: Subject<'_>) -> Finding {
    let mut gaps = evidence.delivery_gaps(subject.time_ms());
    if subject.publish.has_store_failed {
        gaps.push(
            "An append of the message to the message log failed. The publisher got no acknowledgment.".into(),
        );
    } else if evidence.may_be_in_transit(subject) {
        gaps.push("The message can still be in transit. Repeat the request.".into());
    }
    if !evidence.has_owner() {
        gaps.push(timeline::NO_OWNER.into());
    }
    if evidence.matching().any(|one| one.is_shared()) {
        gaps.push(
            "Deliveries to members that are offline or have several matching subscriptions were not read."
                .into(),
        );
    }
    Finding::unknown(
        LinkName::Queue,
        "A subscription matched, but no queue or connection has a record of the message.",
        gaps,
    )
}
