//! Judges a history by `docs/mqtt/guarantees.md`. It shares no code with the broker.
//!
//! A request takes effect between its packet and its response. Without a response, it has either outcome, but only one.

mod delivery;
mod exceptions;
mod lifetime;
mod properties;
mod session;
mod tenants;
#[cfg(test)]
mod tests;
mod topics;
mod violation;

pub(crate) use violation::Violation;

use crate::client::profile::{RETAINED_FILTER, RETAINED_TOPICS, WILL_FILTER};
use crate::history::{Content, Ending, History, Time};
use crate::routes::{DOWNLINK, ROUTES, Route};
use crate::scenario::Scenario;
use session::Session;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// Without a failure, a broker has read a packet after this time.
const READ_TIME: Duration = Duration::from_millis(60);

/// Without a failure, a message or a route has reached the other brokers after this time.
const FORWARD_TIME: Duration = Duration::from_secs(1);

/// Without a fault, a session is resumed within this time. The timeouts of a takeover are longer.
const RESUME_TIME: Duration = Duration::from_secs(3);

const READS_PER_DELIVERY_MAX: usize = 3;
/// Each new owner also reads the state.
const STATE_READS_MAX: usize = 100_000;

type Verdict = Result<(), Violation>;

/// What the checker knows besides the history.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Conditions {
    /// Without failures, QoS 0 messages must arrive too.
    pub(crate) has_failures: bool,
    pub(crate) queue_limit: Option<usize>,

    /// This many new clients must have read the retained messages.
    pub(crate) final_readers: usize,
}

impl Conditions {
    pub(crate) fn of(scenario: &Scenario) -> Self {
        Self { has_failures: scenario.has_failures(), queue_limit: scenario.queue_limit, final_readers: 0 }
    }
}

pub(crate) fn check(history: &History, conditions: Conditions) -> Verdict {
    if let Some((connection, error)) = history.protocol_errors.first() {
        return Err(Violation::new(format!("protocol error: {error}")).on(history, *connection));
    }
    tenants::check(history)?;
    lifetime::check_session_present(history)?;
    check_connections(history)?;
    check_responses(history)?;
    Session::all(history).iter().try_for_each(|session| lifetime::check_deliveries(session, conditions))?;
    ROUTES.into_iter().try_for_each(|route| check_route(history, route, conditions))?;
    check_wills(history, conditions)?;
    check_resume_times(history, conditions)?;
    check_retained(history, conditions)
}

pub(crate) fn check_reports(has_reported_loss: bool) -> Verdict {
    if has_reported_loss {
        return Err(Violation::new("report: a broker has logged lost messages, but the log is complete"));
    }
    Ok(())
}

/// The records that brokers fetch from Kafka stay within a multiple of the messages and deliveries.
pub(crate) fn check_reads(history: &History, fetched_records: usize) -> Verdict {
    let work = history.messages.len() + history.deliveries.len();
    if fetched_records > READS_PER_DELIVERY_MAX * work + STATE_READS_MAX {
        return Err(Violation::new(format!(
            "reads: {fetched_records} records for {work} messages and deliveries"
        )));
    }
    Ok(())
}

/// Each client is connected in the end.
fn check_connections(history: &History) -> Verdict {
    let (mut clients, mut connected) = (BTreeSet::new(), BTreeSet::new());
    for connection in &history.connections {
        clients.insert(connection.client);
        connected.extend(
            (connection.accepted.is_some() && connection.ended.is_none()).then_some(connection.client),
        );
    }
    match clients.difference(&connected).next() {
        Some(client) => Err(Violation::new("liveness: the client cannot connect").of(*client)),
        None if connected.is_empty() => Err(Violation::new("liveness: no broker accepts connections")),
        None => Ok(()),
    }
}

/// Without a fault or back-pressure, a reconnect does not wait for a timeout.
fn check_resume_times(history: &History, conditions: Conditions) -> Verdict {
    if conditions.has_failures || conditions.queue_limit.is_some() {
        return Ok(());
    }
    let mut with_session = BTreeSet::new();
    for connection in &history.connections {
        let Some((accepted, _)) = connection.accepted else { continue };
        let is_resumed = connection.is_persistent && !with_session.insert(connection.client);
        let due = connection.opened + RESUME_TIME;
        let is_delayed =
            |(_, time): &(_, Range<Time>)| time.start < due && connection.opened < time.end + RESUME_TIME;
        if is_resumed && accepted > due && !history.faults.iter().any(is_delayed) {
            return Err(Violation::new("latency: CONNACK is late without a fault")
                .of(connection.client)
                .at(accepted));
        }
    }
    Ok(())
}

/// Each request that a client has not given up has a response.
fn check_responses(history: &History) -> Verdict {
    let is_open = |connection: usize| history.connections[connection].ended.is_none();
    for (id, message) in history.messages.iter().enumerate() {
        let is_awaited = history.connections[message.connection].is_persistent || is_open(message.connection);
        if message.qos > 0 && message.acknowledged.is_none() && is_awaited {
            return Err(Violation::new("liveness: a publish is not acknowledged")
                .on(history, message.connection)
                .about(id));
        }
    }
    match history.changes.iter().find(|change| change.response.is_none() && is_open(change.connection)) {
        Some(change) => {
            Err(Violation::new("liveness: a subscription change has no response")
                .on(history, change.connection))
        }
        None => Ok(()),
    }
}

/// The time from which a filter that clients never unsubscribe from is in effect.
fn subscribed_since(history: &History, filter: &str) -> Time {
    let responses =
        history.changes.iter().filter(|change| change.filter == filter).filter_map(|change| change.response);
    responses.filter(|(_, code)| *code == Some(1)).map(|(time, _)| time).min().unwrap_or(Time::MAX)
}

/// Each acknowledged message reaches at least one subscriber.
fn check_route(history: &History, route: Route, conditions: Conditions) -> Verdict {
    let delivered = history.delivered();
    let messages = || history.messages.iter().enumerate().filter(|(_, message)| message.topic == route.topic);
    let mut since = subscribed_since(history, route.filter);
    if route == DOWNLINK {
        // The first delivery shows that the bridge has subscribed.
        let arrivals = history.deliveries.iter().filter(|delivery| {
            delivery.content.message().is_some_and(|id| history.messages[id].topic == route.topic)
        });
        since = since.max(arrivals.map(|delivery| delivery.time).next().unwrap_or(Time::MAX));
    }
    let mut due = messages().filter(|(_, message)| message.sent > since && message.acknowledged.is_some());
    match due.find(|(id, _)| !delivered.contains(&Content::Message(*id))) {
        Some((id, _)) if !exceptions::may_overflow_shared_queue(conditions) => {
            Err(Violation::new(format!("loss: {} did not deliver the message", route.name)).about(id))
        }
        Some(_) | None => Ok(()),
    }
}

/// Without failures, a will is published if and only if the connection ends without DISCONNECT.
fn check_wills(history: &History, conditions: Conditions) -> Verdict {
    if conditions.has_failures || conditions.queue_limit.is_some() {
        return Ok(());
    }
    let (since, delivered) = (subscribed_since(history, WILL_FILTER), history.delivered());
    for (id, connection) in
        history.connections.iter().enumerate().filter(|(_, connection)| connection.has_will)
    {
        let next = history.connections[id + 1..].iter().find(|next| next.client == connection.client);
        let was_read = |time| next.is_none_or(|next| next.opened > time + READ_TIME);
        let is_due = match connection.ended {
            None => false,
            Some((time, Ending::Disconnect)) if was_read(time) => false,
            Some((time, Ending::Close))
                if was_read(time) && time > since && connection.accepted.is_some() =>
            {
                true
            }
            Some(_) => continue,
        };
        if delivered.contains(&Content::Will(id)) != is_due
            && !(is_due
                && (next.is_some_and(|next| exceptions::may_cancel_will(history, next))
                    || exceptions::may_be_closed_by_broker(history, id, next)))
        {
            let text =
                if is_due { "will: it is not published" } else { "will: it is published without a cause" };
            return Err(Violation::new(format!("{text} for connection {id}")).on(history, id));
        }
    }
    Ok(())
}

/// In the end, all brokers have the same retained value, and no acknowledged publish is newer.
fn check_retained(history: &History, conditions: Conditions) -> Verdict {
    let readers =
        history.changes.iter().filter(|change| change.filter == RETAINED_FILTER && change.response.is_some());
    let readers: Vec<_> = readers
        .map(|change| change.connection)
        .filter(|id| history.connections[*id].ended.is_none())
        .collect();
    if readers.len() < conditions.final_readers {
        return Err(Violation::new("liveness: a broker accepts no new client"));
    }
    for topic in RETAINED_TOPICS {
        let value_of = |reader| {
            let received = history.deliveries.iter().rev().filter(|delivery| delivery.connection == reader);
            received
                .filter_map(|delivery| delivery.content.message())
                .find(|id| history.messages[*id].topic == topic)
        };
        for &reader in &readers {
            let value = value_of(reader);
            let stored =
                value.map_or(Some(Time::ZERO), |id| history.messages[id].acknowledged).unwrap_or(Time::MAX);
            let newer = history.messages.iter().enumerate().position(|(id, message)| {
                message.topic == topic
                    && message.acknowledged.is_some()
                    && message.sent > stored
                    && !value.is_some_and(|value| exceptions::may_replace_newer_value(history, value, id))
            });
            if let Some(newer) = newer {
                let violation =
                    Violation::new("retained: a new subscriber lacks the newest message").on(history, reader);
                return Err(value.into_iter().fold(violation.about(newer), Violation::about));
            }
            if value != value_of(readers[0]) {
                let text =
                    format!("retained: brokers have the messages {value:?} and {:?}", value_of(readers[0]));
                return Err(Violation::new(text).on(history, reader));
            }
        }
    }
    Ok(())
}
