//! The exceptions that the manual makes from its guarantees. Each function cites its section.

use super::session::{Session, Timeline};
use super::topics::matches;
use super::{Conditions, FORWARD_TIME};
use crate::faults;
use crate::history::{Connection, ConnectionId, MessageId, Time};
use std::ops::Range;
use std::time::Duration;

const WILL_WAIT: Duration = Duration::from_secs(2);
const ROUTE_WAIT: Duration = Duration::from_millis(200);
const RAISED_LIMIT_FACTOR: usize = 10;
/// A subscriber has caught up if its backlog is empty for this time.
const CAUGHT_UP_TIME: Duration = Duration::from_secs(1);

/// guarantees.md, "When a subscription takes effect": SUBACK and CONNACK wait at most 200 ms for the other brokers.
pub(super) fn may_lack_route(
    session: &Session<'_>,
    timeline: &Timeline<'_>,
    connection: ConnectionId,
    id: MessageId,
    conditions: Conditions,
) -> bool {
    let (sent, record) = (session.history.messages[id].sent, &session.history.connections[connection]);
    let adding = timeline
        .0
        .windows(2)
        .filter(|pair| session.qos_in(&pair[0], id).is_none() && session.qos_in(&pair[1], id).is_some());
    let requests = adding.map(|pair| (pair[1].earliest, pair[1].latest));
    let mut requests = requests.chain(record.accepted.map(|(time, _)| (record.opened, time)));
    let delay = if conditions.has_failures { faults::LONGEST } else { FORWARD_TIME };
    requests.any(|(start, end)| end - start >= ROUTE_WAIT && end < sent && sent - end < delay)
}

/// guarantees.md, "Message gaps in clean sessions": a broker that has missed messages disconnects only the sessions that then
/// have a subscription above QoS 0.
pub(super) fn may_miss_disconnect(timeline: &Timeline<'_>, sent: Time, conditions: Conditions) -> bool {
    conditions.has_failures && timeline.between(sent, Time::MAX).iter().any(|state| state.highest_qos() == 0)
}

/// guarantees.md, "Message ordering": a message can arrive twice while the highest subscription of its topic changes to or
/// from QoS 0, or if a subscription is restored before its backlog ends.
pub(super) fn may_repeat_in_change(
    session: &Session<'_>,
    timeline: &Timeline<'_>,
    id: MessageId,
    conditions: Conditions,
) -> bool {
    let (message, last) =
        (&session.history.messages[id], session.by_message[&id].last().expect("it was delivered").time);
    // An owner forgets when a subscription was interrupted, so a failure can repeat what was published in between.
    let until = message.acknowledged.filter(|_| !conditions.has_failures).unwrap_or(last);
    let states = timeline.between(message.sent, until);
    let is_queued = |state| session.qos_in(state, id) > Some(0);
    // A change without a response can be in effect for a while, and then be undone.
    let mut unanswered = session
        .changes
        .iter()
        .filter(|change| change.response.is_none() && matches(change.filter, message.topic));
    let is_changing = states.iter().any(is_queued) && !states.iter().all(is_queued)
        || unanswered
            .any(|change| change.sent < until && message.sent < session.next_connack(change.connection));
    session.is_persistent && is_changing
}

/// limits.md, "Flow control": after a disconnect, the normal limits of a queue apply.
pub(super) fn may_overflow_queue(session: &Session<'_>, id: MessageId, conditions: Conditions) -> bool {
    let (Some(limit), history) = (conditions.queue_limit, session.history) else { return false };
    let lost = &history.messages[id];
    let connections = || session.connections.iter().map(|id| &history.connections[*id]);
    connections().filter_map(|connection| connection.ended).any(|(left, _)| {
        let accepted = connections().filter_map(|connection| connection.accepted);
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
        lost.sent < back && attempts + wills.count() >= limit
    })
}

/// limits.md, "Flow control": a connected queue holds up to ten times its limit. Each retry of a publish counts.
pub(super) fn may_exceed_raised_limit(session: &Session<'_>, id: MessageId, conditions: Conditions) -> bool {
    let Some(limit) = conditions.queue_limit else { return false };
    let (sent, until) = (session.history.messages[id].sent, left_backlog(session, id).unwrap_or(Time::MAX));
    let newer = session
        .queued_messages()
        .filter(|(_, message)| message.sent < until && message.acknowledged.is_none_or(|time| time > sent));
    newer.map(|(_, message)| 1 + message.retries.len()).sum::<usize>() > RAISED_LIMIT_FACTOR * limit
}

/// limits.md, "Flow control": the normal limits apply to a subscriber that has used up its delay time, until it catches up.
/// If it disconnects before that, they continue to apply.
pub(super) fn may_lack_delay_time(session: &Session<'_>, id: MessageId, conditions: Conditions) -> bool {
    let Some(delay) = conditions.publisher_delay else { return false };
    let (periods, sent) = (backlog_periods(session), session.history.messages[id].sent);
    let period_at = |time| periods.iter().rfind(|period| period.start <= time);
    let is_long = |time| period_at(time).is_some_and(|period| period.end - period.start >= delay);
    let mut ends = session.connections.iter().filter_map(|id| session.history.connections[*id].ended);
    is_long(sent)
        || ends.any(|(left, _)| period_at(sent).is_some_and(|period| left < period.end) && is_long(left))
}

/// The latest time at which the message can have left the backlog. A missing message has left it when a later one arrives.
fn left_backlog(session: &Session<'_>, id: MessageId) -> Option<Time> {
    Some(session.by_message.range(id..).next()?.1.last()?.time)
}

/// The periods in which the session can have had a backlog.
fn backlog_periods(session: &Session<'_>) -> Vec<Range<Time>> {
    let mut periods: Vec<Range<Time>> = Vec::new();
    for (id, message) in session.queued_messages() {
        let end = left_backlog(session, id).unwrap_or(message.sent);
        match periods.last_mut() {
            Some(last) if message.sent < last.end + CAUGHT_UP_TIME => last.end = last.end.max(end),
            Some(_) | None => periods.push(message.sent..end),
        }
    }
    periods
}

/// features.md, "Groups with a durable queue": it has the limits of a session's queue.
pub(super) fn may_overflow_shared_queue(conditions: Conditions) -> bool {
    conditions.queue_limit.is_some()
}

/// guarantees.md, "Wills during a store outage": if the client reconnects, its CONNECT takes 2 s and the will is canceled.
pub(super) fn may_cancel_will(next: &Connection) -> bool {
    next.accepted.is_none_or(|(time, _)| time - next.opened >= WILL_WAIT)
}
