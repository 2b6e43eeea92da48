//! The rules for the Message Expiry Interval and for Subscription Identifiers, and their exceptions.

use super::lifetime::{clock_tolerance, latest_end};
use super::session::Session;
use super::topics::matches;
use super::{Verdict, Violation};
use crate::history::{Change, Delivery, MessageId, Time};
use std::time::Duration;

pub(super) fn check(session: &Session<'_>) -> Verdict {
    session.deliveries.iter().try_for_each(|&(id, delivery)| {
        let text = wrong_expiry(session, id, delivery).or_else(|| wrong_identifiers(session, id, delivery));
        text.map_or(Ok(()), |text| Err(Violation::new(text).of(session.client).about(id)))
    })
}

/// guarantees.md, "Guarantees by QoS and session type": the broker drops a message that has expired. A later delivery proves
/// that the message was due before that.
pub(super) fn may_have_expired(session: &Session<'_>, id: MessageId) -> bool {
    let (history, message) = (session.history, &session.history.messages[id]);
    let Some(seconds) = message.expiry_secs else { return false };
    let now = || history.connections.iter().map(|connection| connection.last_alive).max();
    let due = session.first_delivery_after(id).or_else(now).unwrap_or(Time::ZERO);
    message.sent + Duration::from_secs(seconds.into()) < due + clock_tolerance(history)
}

/// The interval of a delivery is at most that of the publish. A message that expired while the client was offline is dropped.
fn wrong_expiry(session: &Session<'_>, id: MessageId, delivery: &Delivery) -> Option<&'static str> {
    let (history, message) = (session.history, &session.history.messages[id]);
    if let Some(properties) = &delivery.properties
        && (properties.expiry_secs > message.expiry_secs
            || properties.expiry_secs.is_some() != message.expiry_secs.is_some())
    {
        return Some("expiry: the Message Expiry Interval is missing or too long");
    }
    // guarantees.md, "Redelivery and duplicates": the first attempt of a retried publish can still arrive.
    let received = message.acknowledged.filter(|_| message.retries.is_empty())?;
    let expired = received + Duration::from_secs(message.expiry_secs?.into()) + clock_tolerance(history);
    // The same section: unacknowledged messages are redelivered, even if they have expired since.
    let mut connections = session.connections.iter().map(|id| &history.connections[*id]);
    let may_be_sent = connections
        .any(|connection| connection.opened < expired && message.sent < latest_end(history, connection));
    (!may_be_sent).then_some("expiry: the message expired while the client was offline")
}

/// MQTT 5.0, section 3.3.4: a delivery has the identifiers of the matching subscriptions, and no others.
fn wrong_identifiers(session: &Session<'_>, id: MessageId, delivery: &Delivery) -> Option<&'static str> {
    let (identifiers, message) = (&delivery.properties.as_ref()?.identifiers, &session.history.messages[id]);
    let is_before_publish = |change: &Change| change.response.is_some_and(|(time, _)| time < message.sent);
    let mut explained = 0;
    for (index, change) in session.changes.iter().enumerate() {
        let Some(identifier) = change.identifier else { continue };
        if !matches(change.filter, message.topic) || change.sent > delivery.time {
            continue;
        }
        let mut replacements =
            session.changes[index + 1..].iter().filter(|later| later.filter == change.filter);
        if identifiers.contains(&identifier) {
            explained += usize::from(!replacements.any(|later| is_before_publish(later)));
        } else if is_before_publish(change) && replacements.all(|later| later.sent > delivery.time) {
            return Some("identifier: the identifier of a matching subscription is missing");
        }
    }
    (explained < identifiers.len()).then_some("identifier: no matching subscription has the identifier")
}
