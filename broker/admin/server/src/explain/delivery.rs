//! Verdicts from the delivery records of the client and of the other members of its shared subscriptions.

use super::evidence::{Evidence, Subject};
use super::finding::{Finding, UNIQUE_IDS, quoted};
use super::timeline;
use tidemill_core::packet::ReasonCode;
use tidemill_diagnostics::documents::explain::{self, LinkName, Verdict};
use tidemill_diagnostics::events::truncated;
use tidemill_diagnostics::messages::{Delivery, DropReason, Outcome};

/// Returns `None` if the connection closed during the delivery, because a queue can still have the message.
pub(super) fn explain(evidence: &Evidence, delivery: &Delivery) -> Option<Finding> {
    let is_retained = evidence.subject().is_some_and(|subject| evidence.is_retained(subject));
    let message = if delivery.is_replay && is_retained { "retained message" } else { "message" };
    let (verdict, summary) = match delivery.outcome {
        Outcome::Acknowledged => (Verdict::Delivered, format!("The client acknowledged the {message}.")),
        Outcome::Sent => {
            (Verdict::Sent, format!("The {message} was sent at QoS 0, for which no acknowledgment exists."))
        }
        Outcome::InFlight => {
            (Verdict::Unacknowledged, format!("The {message} was sent. The client has not acknowledged it."))
        }
        Outcome::Waiting => {
            (Verdict::Queued, format!("The {message} is in the send buffer of the connection."))
        }
        Outcome::Rejected(code) => {
            (Verdict::RejectedByClient, format!("The client rejected the {message}: {}.", ReasonCode(code)))
        }
        Outcome::ClosedWaiting | Outcome::ClosedInFlight | Outcome::Dropped(DropReason::NoConnection) => {
            return None;
        }
        Outcome::Dropped(DropReason::NotAuthorized) => return Some(denied(evidence)),
        Outcome::Dropped(reason) => return Some(dropped(reason)),
    };
    let mut finding = Finding::new(verdict, summary);
    if matches!(verdict, Verdict::Sent | Verdict::Unacknowledged)
        && evidence.connection().is_some_and(|(_, connection)| connection.is_blocked)
    {
        finding.summary +=
            " The socket of the client is full, so the broker can still be buffering the message.";
    }
    // A device that changes its network causes the same events as a second device.
    let events = evidence.events();
    let before = &events[..events.partition_point(|event| event.first_ms <= delivery.time_ms)];
    if let Some((old, new)) =
        timeline::last_takeover(before).filter(|(old, new)| old.address() != new.address())
    {
        finding.summary += &format!(" {}", timeline::describe_takeover(old, new));
        finding.remedy = UNIQUE_IDS;
    }
    Some(finding)
}

fn denied(evidence: &Evidence) -> Finding {
    let topic = truncated(evidence.topic.as_str());
    let denials =
        evidence.events().into_iter().filter(|event| event.denies("receive") && event.filter() == topic);
    let mut finding =
        Finding::new(Verdict::ReceiveDenied, "The client is not authorized to receive the message.");
    match denials.max_by_key(|event| event.last_ms).and_then(|event| event.details.rule.as_ref()) {
        Some(rule) => finding.summary += &format!(" It was denied by {rule}."),
        None => finding.gaps.push("The events of the client do not contain the ACL rule.".into()),
    }
    finding
}

pub(super) fn dropped(reason: DropReason) -> Finding {
    let finding =
        |verdict| Finding::new(verdict, format!("The broker dropped the message: {}.", reason.description()));
    match reason {
        DropReason::Expired => finding(Verdict::Expired),
        DropReason::LargerThanClientAccepts => finding(Verdict::TooLarge),
        DropReason::NotAuthorized => finding(Verdict::ReceiveDenied),
        DropReason::Unrepresentable => finding(Verdict::Dropped).with_remedy("Connect with MQTT 5."),
        DropReason::NoConnection | DropReason::NoSharedMember | DropReason::SharedMemberLost => {
            finding(Verdict::Dropped).with_remedy("Use QoS 1 and a persistent session.")
        }
        DropReason::MailboxFull
        | DropReason::SlowClientClosed
        | DropReason::SharedBacklogFull
        | DropReason::RetainedFull
        | DropReason::SysTopic => finding(Verdict::Dropped),
    }
}

/// The connection closed during the delivery, and the message was not found in a queue.
pub(super) fn interrupted(evidence: &Evidence, delivery: &Delivery) -> Finding {
    let gaps = evidence.delivery_gaps(delivery.time_ms);
    if delivery.outcome == Outcome::ClosedInFlight {
        let summary = "The message was sent, and the connection closed without an acknowledgment.";
        return Finding {
            outcome: explain::Outcome::Unknown,
            gaps,
            ..Finding::new(Verdict::Unacknowledged, summary)
        };
    }
    let has_session = !evidence.has_owner() || evidence.brokers.iter().any(|one| one.session.is_some());
    let is_replaced =
        evidence.events().iter().any(|event| event.starts_session() && event.first_ms >= delivery.time_ms);
    if delivery.qos == 0 || (gaps.is_empty() && (!has_session || is_replaced)) {
        return dropped(DropReason::NoConnection);
    }
    Finding::unknown(
        LinkName::Queue,
        "The connection closed before the message was sent. No later attempt is recorded.",
        gaps,
    )
}

pub(super) fn to_other_member(evidence: &Evidence, subject: Subject<'_>) -> Option<Finding> {
    let matching = timeline::matching_now_or_at_publish(evidence);
    // The client gets its own copy through a subscription that is not shared.
    if matching.is_empty() || matching.iter().any(|one| !one.is_shared()) {
        return None;
    }
    let selected = |group: &str| {
        let queues = || evidence.queues.iter().filter(|queue| queue.group.as_deref() == Some(group));
        let receivers = evidence.deliveries.iter().filter_map(|report| {
            let (member, delivery) = (report.member.as_ref()?, report.lookup.record?);
            // On a busy topic, a later message replaces the record during the request.
            let is_later = delivery.id.publish_time_ms > subject.time_ms();
            let is_selected = (delivery.id == subject.publish.id || is_later)
                && !matches!(delivery.outcome, Outcome::ClosedWaiting | Outcome::ClosedInFlight)
                && queues().flat_map(|queue| &queue.members).any(|id| truncated(id) == *member);
            is_selected.then_some((is_later, member))
        });
        let (is_later, member) = receivers.min()?;
        let message = if is_later { "a later message on the topic" } else { "the message" };
        Some(format!(
            "The shared subscription {} assigned {message} to the member {}.",
            quoted(group),
            quoted(member)
        ))
    };
    let sentences: Vec<_> =
        matching.iter().map(|one| selected(&truncated(&one.filter))).collect::<Option<_>>()?;
    let mut finding = Finding::new(Verdict::OtherMember, sentences.join(" "));
    if evidence
        .delivery()
        .is_some_and(|(_, own)| own.id == subject.publish.id && own.outcome == Outcome::ClosedInFlight)
    {
        finding.summary +=
            " The message was first sent to the client, whose connection closed without an acknowledgment.";
        finding.outcome = explain::Outcome::Unknown;
        finding.remedy = "Check why the connection of the client closed.";
    }
    Some(finding)
}
