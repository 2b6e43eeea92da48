//! The rules for the deliveries of one session: loss, gaps, duplicates and order.

use super::session::{Session, Timeline};
use super::{Conditions, FORWARD_TIME, Verdict, Violation, exceptions, lifetime, properties};
use crate::history::{ConnectionId, MessageId, Time};
use std::collections::{BTreeMap, BTreeSet};

const NO_SUBSCRIPTION_EXISTED: u8 = 0x11;
/// Timelines with more violations count as equally wrong.
const COUNTED_MAX: usize = 100;

/// Passes if one outcome of the unanswered changes explains everything. Otherwise it reports the latest violation.
pub(super) fn check(session: &Session<'_>, conditions: Conditions) -> Verdict {
    let mut best: Option<(usize, Violation)> = None;
    for timeline in session.timelines() {
        let rules = Rules { session, timeline: &timeline, conditions };
        let verdicts =
            rules.unsubscriptions().chain((0..session.history.messages.len()).map(|id| rules.message(id)));
        let mut violations = verdicts.chain([rules.order()]).filter_map(Result::err);
        let Some(first) = violations.next() else { return Ok(()) };
        let count = violations.take(best.as_ref().map_or(COUNTED_MAX, |(count, _)| *count)).count();
        if best.as_ref().is_none_or(|(fewest, _)| count < *fewest) {
            best = Some((count, first));
        }
    }
    Err(best.expect("there is a timeline").1.of(session.client))
}

struct Rules<'a> {
    session: &'a Session<'a>,
    timeline: &'a Timeline<'a>,
    conditions: Conditions,
}

impl Rules<'_> {
    /// An UNSUBACK of MQTT 5.0 says whether the subscription existed.
    fn unsubscriptions(&self) -> impl Iterator<Item = Verdict> {
        self.timeline.0.windows(2).filter_map(|pair| {
            let change = pair[1].change.filter(|change| change.options.is_none())?;
            let existed = change.response?.1? != NO_SUBSCRIPTION_EXISTED;
            let violation = || {
                Violation::new(format!("session: UNSUBACK is wrong about {}", change.filter)).at(change.sent)
            };
            (existed != pair[0].has(change.filter)).then(|| Err(violation()))
        })
    }

    fn message(&self, id: MessageId) -> Verdict {
        let violation = match self.session.by_message.get(&id) {
            None => self.missing(id),
            Some(_) => self.unrequested(id).or_else(|| self.duplicate(id)),
        };
        violation.map_or(Ok(()), |text| Err(Violation::new(text).about(id)))
    }

    /// The latest time at which a broker can have matched the message against the subscriptions.
    fn routed(&self, id: MessageId) -> Option<Time> {
        let messages = &self.session.history.messages;
        if messages[id].qos > 0 {
            return messages[id].acknowledged;
        }
        let later = messages[id..].iter().filter(|later| later.connection == messages[id].connection);
        Some(
            later.filter(|later| later.retries.is_empty()).find_map(|later| later.acknowledged)?
                + FORWARD_TIME,
        )
    }

    /// The QoS at which the session must get the message, whatever the order of the requests was.
    fn required_qos(&self, id: MessageId) -> Option<u8> {
        let (message, routed) = (&self.session.history.messages[id], self.routed(id)?);
        let states = self.timeline.between(message.sent, routed);
        Some(states.iter().map(|state| self.session.qos_in(state, id)).min()??.min(message.qos))
    }

    fn missing(&self, id: MessageId) -> Option<&'static str> {
        let (session, message) = (self.session, &self.session.history.messages[id]);
        let conditions = self.conditions_at(message.sent);
        if message.retain || message.qos == 0 && conditions.has_failures {
            return None;
        }
        let connection = self.connection_at(message.sent);
        if !session.is_persistent && connection.is_none() {
            return None;
        }
        let qos = self.required_qos(id)?;
        if qos > 0 && session.is_persistent {
            let is_lost = !self.may_be_dropped(id) && !lifetime::may_end_before_delivery(session, id);
            return is_lost.then_some("loss: a persistent session did not receive the message");
        }
        let connection = connection.filter(|_| qos > 0 || !conditions.has_failures)?;
        let is_gap = self.went_on_without(connection, id)
            && !properties::may_have_expired(session, id)
            && !exceptions::may_miss_at_owner_change(session, id)
            && !exceptions::may_miss_disconnect(self.timeline, message.sent, conditions);
        is_gap.then_some("gap: a connected client did not receive the message")
    }

    fn conditions_at(&self, time: Time) -> Conditions {
        let has_failures =
            self.conditions.has_failures || exceptions::has_slow_link_failed(self.session.history, time);
        Conditions { has_failures, ..self.conditions }
    }

    fn may_be_dropped(&self, id: MessageId) -> bool {
        exceptions::may_overflow_queue(self.session, id, self.conditions)
            || exceptions::may_exceed_raised_limit(self.session, id, self.conditions)
            || properties::may_have_expired(self.session, id)
    }

    fn connection_at(&self, time: Time) -> Option<ConnectionId> {
        self.session.connections.iter().copied().rfind(|id| {
            let connection = &self.session.history.connections[*id];
            connection.accepted.is_some_and(|(start, _)| start < time)
                && connection.ended.is_none_or(|(end, _)| time < end)
        })
    }

    /// Whether the connection is still open, or received a message that must come after this one.
    fn went_on_without(&self, connection: ConnectionId, id: MessageId) -> bool {
        let history = self.session.history;
        let follows = |later: MessageId| {
            self.sequence_of(later) == self.sequence_of(id)
                && history.messages[later].connection == history.messages[id].connection
                && history.messages[later].retries.is_empty()
        };
        // A QoS 0 delivery overtakes those that wait for the client's Receive Maximum.
        let states = self.timeline.between(history.messages[id].sent, self.routed(id).unwrap_or(Time::MAX));
        let may_wait = history.messages[id].qos > 0
            && states.iter().any(|state| self.session.qos_in(state, id) > Some(0));
        if may_wait && self.session.is_persistent && lifetime::may_end_before_delivery(self.session, id) {
            return false;
        }
        let later = self.session.by_message.range(id..).filter(|(later, _)| follows(**later));
        let mut deliveries = later.flat_map(|(_, deliveries)| deliveries).filter(|delivery| {
            if self.session.is_persistent { delivery.qos == 0 } else { delivery.qos > 0 || !may_wait }
        });
        history.connections[connection].ended.is_none()
            || history.messages[id].retries.is_empty()
                && deliveries.any(|delivery| delivery.connection == connection)
    }

    fn unrequested(&self, id: MessageId) -> Option<&'static str> {
        let message = &self.session.history.messages[id];
        let is_requested = self.session.by_message[&id].iter().all(|delivery| {
            let states = self.timeline.between(message.sent, delivery.time);
            let highest = states.iter().filter_map(|state| self.session.qos_in(state, id)).max();
            highest.is_some_and(|highest| delivery.qos <= highest.min(message.qos))
                || exceptions::may_precede_commit(self.session, id, delivery, self.conditions)
        });
        (!is_requested).then_some("delivery: no subscription matches the message at its QoS")
    }

    fn duplicate(&self, id: MessageId) -> Option<&'static str> {
        let (history, deliveries) = (self.session.history, &self.session.by_message[&id]);
        let message = &history.messages[id];
        let is_published_once = message.retries.is_empty()
            || message.qos == 2 && deliveries.iter().all(|delivery| delivery.qos == 2);
        let is_duplicate = deliveries.windows(2).any(|pair| {
            // The acknowledgment of a QoS 1 delivery can be lost with the connection, or with the owner.
            let may_repeat = pair[0].qos == 1
                && (pair[0].connection != pair[1].connection
                    || self.conditions_at(pair[1].time).has_failures
                    || exceptions::may_repeat_after_handover(history, pair[0], pair[1]));
            !may_repeat
                && !exceptions::may_precede_commit(self.session, id, pair[0], self.conditions)
                && !exceptions::may_repeat_after_move(self.session, id, pair[0], pair[1])
        });

        (is_published_once && is_duplicate).then_some("duplicate: the message arrived twice")
    }

    fn sequence_of(&self, id: MessageId) -> (usize, &'static str, u8) {
        let message = &self.session.history.messages[id];
        (self.session.history.publisher_of(id), message.topic, message.qos)
    }

    /// The first deliveries of one publisher, topic and QoS are in order.
    fn order(&self) -> Verdict {
        let (messages, mut seen, mut newest) =
            (&self.session.history.messages, BTreeSet::new(), BTreeMap::new());
        for &(id, delivery) in self.session.deliveries.iter().filter(|(id, _)| seen.insert(*id)) {
            let later: &mut MessageId = newest.entry((self.sequence_of(id), delivery.qos)).or_default();
            let (message, next) = (&messages[id], &messages[*later]);
            // The client cannot know the order of a publish that it gave up. If the subscriber could miss one attempt, another
            // one can arrive late.
            let is_ordered = (message.connection == next.connection
                || message.acknowledged.is_some_and(|time| time < next.sent))
                && (message.retries.is_empty()
                    || id < *later && self.required_qos(id) > Some(0) && !self.may_be_dropped(id));
            if id < *later && is_ordered {
                return Err(Violation::new("order: a later message arrived first").about(id).about(*later));
            }
            *later = id.max(*later);
        }
        Ok(())
    }
}
