//! The exceptions that the manual makes from its guarantees. Each function cites its section.

use super::session::{Session, Timeline};

use super::Conditions;
use super::topics::matches;
use crate::faults::{self, Fault};
use crate::history::{Change, Connection, ConnectionId, Delivery, Ending, History, MessageId, Time};

use std::ops::Range;
use std::time::Duration;

const WILL_WAIT: Duration = Duration::from_secs(2);
const RECONNECT_TIME: Duration = Duration::from_secs(30);
/// An owner reads a record within this time, and a new owner has its connections after it.
const OWNER_CHANGE_TIME: Duration = Duration::from_secs(3);
const LINK_RECOVERY_TIME: Duration = Duration::from_secs(5);
const OWNER_WAIT: Duration = Duration::from_secs(10);
const SLOW_COMMIT: [Fault; 2] = [Fault::SlowProduce, Fault::SlowListOffsets];
const RAISED_LIMIT_FACTOR: usize = 10;
const SESSION_TAKEN_OVER: u8 = 0x8E;

/// guarantees.md, "Guarantees by QoS and session type": at QoS 0, a persistent session misses the publishes above QoS 0 during a
/// handover that a slow store or peer link disturbs. Other faults prolong that time, and let the previous owner fall behind.
pub(super) fn may_miss_at_owner_change(session: &Session<'_>, id: MessageId) -> bool {
    let (history, message) = (session.history, &session.history.messages[id]);
    let recovery_from = |start: Time| {
        history.faults.iter().fold(start + OWNER_CHANGE_TIME, |end, (_, fault)| {
            if fault.start < end { end.max(fault.end + OWNER_CHANGE_TIME) } else { end }
        })
    };
    let read = message.acknowledged.map_or(Time::MAX, recovery_from);
    let is_near = |change: &Time| *change < read && message.sent < recovery_from(*change);
    let is_disturbed = |change: &Time| {
        is_during(history, &SLOW_COMMIT, *change) || is_during(history, &[Fault::SlowPeerLink], *change)
    };
    session.is_persistent
        && message.qos > 0
        && history.owner_changes.iter().any(|change| is_near(change) && is_disturbed(change))
}

/// guarantees.md, "Message gaps in clean sessions": a link fails if a peer does not accept a message within 2 s. A slow link
/// with small socket buffers takes longer for a burst. That counts as a failure from the start of the delay until the link is back.
pub(super) fn has_slow_link_failed(history: &History, at: Time) -> bool {
    let delays = history.faults.iter().filter(|(fault, _)| *fault == Fault::SlowPeerLink);
    delays.map(|(_, delay)| delay.start..delay.end + OWNER_CHANGE_TIME).any(|delay| {
        history.link_timeouts.iter().any(|timeout| {
            delay.contains(timeout) && (delay.start..*timeout + LINK_RECOVERY_TIME).contains(&at)
        })
    })
}

/// Whether the change of an owner overlaps one of these faults.
fn is_during(history: &History, kinds: &[Fault], change: Time) -> bool {
    history.faults.iter().any(|(fault, time)| {
        kinds.contains(fault) && (time.start..time.end + OWNER_CHANGE_TIME).contains(&change)
    })
}

/// guarantees.md, "When a subscription takes effect": deliveries follow a change before it is stored, and stand if the
/// owner fails at that time, or hands over while the store is stalled.
pub(super) fn may_precede_commit(
    session: &Session<'_>,
    id: MessageId,
    delivery: &Delivery,
    conditions: Conditions,
) -> bool {
    let is_in_progress = |change: &Change| {
        change.connection == delivery.connection
            && change.sent < delivery.time
            && change.response.is_none_or(|(time, _)| delivery.time < time)
    };
    let explains = |change: &Change| {
        // After an UNSUBSCRIBE, an overlapping subscription at QoS 0 delivers the message.
        delivery.qos <= change.options.map_or(0, |options| options.qos)
            && matches(change.filter, session.history.messages[id].topic)
    };
    // The packet identifier of a QoS 2 delivery is stored with the change or after it.
    session.is_persistent
        && delivery.qos < 2
        && session.changes.iter().any(|change| {
            is_in_progress(change)
                && explains(change)
                && change.response.is_none_or(|(response, _)| {
                    conditions.has_failures || has_stalled_handover(session.history, delivery.time..response)
                })
        })
}

/// guarantees.md, "Redelivery and duplicates": a QoS 0 publish can arrive on both connections, if the client moves to another
/// broker before that broker has received it.
pub(super) fn may_repeat_after_move(
    session: &Session<'_>,
    id: MessageId,
    first: &Delivery,
    second: &Delivery,
) -> bool {
    let broker_of = |delivery: &Delivery| session.history.connections[delivery.connection].broker;
    session.history.messages[id].qos == 0 && broker_of(first) != broker_of(second)
}

/// guarantees.md, "Redelivery and duplicates": the late first attempt of a retried QoS 1 publish can replace the retained
/// message of another publisher.
pub(super) fn may_replace_newer_value(history: &History, value: MessageId, newer: MessageId) -> bool {
    let message = &history.messages[value];
    message.qos == 1
        && !message.retries.is_empty()
        && history.publisher_of(value) != history.publisher_of(newer)
}

/// guarantees.md, "Redelivery and duplicates": a handover does not wait long for a slow store, and then has the effect of a
/// failover on the acknowledgments.
pub(super) fn may_repeat_after_handover(history: &History, first: &Delivery, second: &Delivery) -> bool {
    has_stalled_handover(history, first.time..second.time)
}

fn has_stalled_handover(history: &History, times: Range<Time>) -> bool {
    history
        .owner_changes
        .iter()
        .any(|change| times.contains(change) && is_during(history, &SLOW_COMMIT, *change))
}

/// guarantees.md, "Message gaps in clean sessions": a broker that has missed messages disconnects only the sessions that then
/// have a subscription above QoS 0.
pub(super) fn may_miss_disconnect(timeline: &Timeline<'_>, sent: Time, conditions: Conditions) -> bool {
    conditions.has_failures && timeline.between(sent, Time::MAX).iter().any(|state| state.highest_qos() == 0)
}

/// sessions.md, "How the limits are applied": the normal limits apply after a DISCONNECT, and 30 s after another end of the
/// connection. A fault can hide that end from the client.
pub(super) fn may_overflow_queue(session: &Session<'_>, id: MessageId, conditions: Conditions) -> bool {
    let (Some(limit), history) = (conditions.queue_limit, session.history) else { return false };
    let lost = &history.messages[id];
    let connections = || session.connections.iter().map(|id| &history.connections[*id]);
    connections().any(|previous| {
        let Some((left, ending)) = previous.ended else { return false };
        // A CONNECT without a response can take over a later connection.
        let may_be_taken_over = |next: &Connection| {
            previous.accepted.is_none()
                && matches!(next.ended, Some((_, Ending::ByBroker(None | Some(SESSION_TAKEN_OVER)))))
        };
        let accepted = connections().filter(|next| !may_be_taken_over(next)).filter_map(|next| next.accepted);
        let back = accepted.map(|(time, _)| time).find(|time| *time > left).unwrap_or(Time::MAX);
        let newer = session.queued_messages().filter(|(other, message)| {
            let is_in_order = (message.connection, message.topic, message.qos)
                == (lost.connection, lost.topic, lost.qos)
                && message.retries.is_empty();
            message.sent < back
                && message.acknowledged.is_none_or(|time| time > lost.sent)
                && !(is_in_order && *other < id)
                && session.by_message.get(other).is_none_or(|deliveries| deliveries[0].time > left)
        });
        let attempts: usize = newer.map(|(_, message)| 1 + message.retries.len()).sum();
        // The first client also receives the wills.
        let wills = history
            .connections
            .iter()
            .filter(|connection| session.client == 0 && connection.has_will && connection.opened < back);
        let hidden = if conditions.has_failures { faults::LONGEST } else { Duration::ZERO };
        let is_offline = ending == Ending::Disconnect || back >= left + RECONNECT_TIME.saturating_sub(hidden);
        is_offline && lost.sent < back && attempts + wills.count() >= limit
    })
}

/// sessions.md, "How the limits are applied": a connected queue holds up to ten times its limit. Each retry of a publish counts.
pub(super) fn may_exceed_raised_limit(session: &Session<'_>, id: MessageId, conditions: Conditions) -> bool {
    let Some(limit) = conditions.queue_limit else { return false };
    let (sent, until) = (session.history.messages[id].sent, left_backlog(session, id).unwrap_or(Time::MAX));
    let newer = session
        .queued_messages()
        .filter(|(_, message)| message.sent < until && message.acknowledged.is_none_or(|time| time > sent));
    newer.map(|(_, message)| 1 + message.retries.len()).sum::<usize>() > RAISED_LIMIT_FACTOR * limit
}

/// The latest time at which the message can have left the backlog. A missing message has left it when a later one arrives.
fn left_backlog(session: &Session<'_>, id: MessageId) -> Option<Time> {
    Some(session.by_message.range(id..).next()?.1.last()?.time)
}

/// features.md, "Groups with a durable queue": it has the limits of a session's queue.
pub(super) fn may_overflow_shared_queue(conditions: Conditions) -> bool {
    conditions.queue_limit.is_some()
}

/// guarantees.md, "Wills during a store outage": if the client reconnects, its CONNECT takes up to 2 s and the will is canceled.
/// A handover ends the wait early.
pub(super) fn may_cancel_will(history: &History, next: &Connection) -> bool {
    next.accepted.is_none_or(|(time, _)| {
        time - next.opened >= WILL_WAIT || has_stalled_handover(history, next.opened..time)
    })
}

/// guarantees.md, "Wills after a broker failure or restart": a reconnect cancels the will if the broker has closed the
/// connection. It does so when a subscription change fails, and the client may not have read that yet, or may have left
/// while the change waited.
pub(super) fn may_be_closed_by_broker(
    history: &History,
    id: ConnectionId,
    next: Option<&Connection>,
) -> bool {
    let Some((left, _)) = history.connections[id].ended else { return false };
    let end = next.map_or(left, |next| next.opened);
    history
        .changes
        .iter()
        .any(|change| change.connection == id && change.response.is_none() && change.sent + OWNER_WAIT <= end)
}
