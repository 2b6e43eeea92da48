//! The rules for the end of a session by Clean Start or expiry, and their exceptions.

use super::session::Session;
use super::{Conditions, RESUME_TIME, Verdict, Violation, delivery, properties};
use crate::history::{Connection, ConnectionId, Ending, History, MessageId, Time};
use std::time::Duration;

/// After the end of a failure, the brokers have restarted and the owners have detected the failure within this time.
const FAILOVER_TIME: Duration = Duration::from_secs(30);
/// Brokers estimate the clocks of their peers, and message expiry counts whole seconds.
const CLOCK_ERROR: Duration = Duration::from_secs(1);

/// monitoring.md, "Clock skew": expiry uses the cluster time, which can move from the clock of one broker to that of another.
pub(super) fn clock_tolerance(history: &History) -> Duration {
    let offsets = || history.clock_offsets_ms.iter().copied();
    let difference = offsets().max().unwrap_or(0).abs_diff(offsets().min().unwrap_or(0));
    Duration::from_millis(difference) + CLOCK_ERROR
}

/// The latest time at which the owner handles the CONNECT or the end of a connection.
///
/// sessions.md, "Session expiry": after a broker crash, the timer starts when the session's owner detects the failure.
pub(super) fn latest_end(history: &History, connection: &Connection) -> Time {
    let closed = match connection.ended {
        None => return Time::MAX,
        Some((time, Ending::Abandon)) => time + connection.keep_alive * 3 / 2,
        Some((time, _)) => time,
    };
    history.faults.iter().fold(closed + RESUME_TIME, |end, (fault, time)| {
        let recovery = if fault.is_failure() { FAILOVER_TIME } else { RESUME_TIME };
        if time.start < end { end.max(time.end + recovery) } else { end }
    })
}

/// sessions.md, "Ending a session during a failure": a stored session survives a clean start if the owner and the
/// connection's broker stop during an outage of the state store.
fn may_leave_stored_session(history: &History, connection: &Connection) -> bool {
    !connection.is_persistent
        && history.faults.iter().any(|(fault, time)| {
            fault.is_failure()
                && connection.opened < time.end + FAILOVER_TIME
                && time.start < latest_end(history, connection)
        })
}

/// The earlier connections of a client that determine which session its CONNECT finds.
struct Predecessors<'a> {
    history: &'a History,
    connection: &'a Connection,
    /// The last connection whose CONNECT has certainly taken effect.
    last: Option<&'a Connection>,
    /// The connections whose CONNECT can have taken effect after that of `last`, even if they were opened earlier.
    ///
    /// sessions.md, "Persistent sessions": a CONNECT that failed or timed out can have created the session.
    uncertain: Vec<&'a Connection>,
}

impl<'a> Predecessors<'a> {
    fn of(history: &'a History, id: ConnectionId) -> Self {
        let connection = &history.connections[id];
        let earlier = history.connections[..id].iter().filter(|other| other.client == connection.client);
        let (certain, mut uncertain): (Vec<_>, Vec<_>) =
            earlier.partition(|other| other.accepted.is_some() && !may_leave_stored_session(history, other));
        let last = certain.last().copied();
        uncertain.retain(|other| {
            last.is_none_or(|last| {
                other.opened > last.opened
                    || other.accepted.is_none() && latest_end(history, other) > last.last_alive
            })
        });
        Self { history, connection, last, uncertain }
    }

    fn all(&self) -> impl Iterator<Item = &'a Connection> {
        self.last.into_iter().chain(self.uncertain.iter().copied())
    }

    /// Whether a session can exist when the CONNECT arrives.
    fn may_have_session(&self) -> bool {
        self.all().filter(|other| other.is_persistent).any(|other| {
            let interval = other.expiry + clock_tolerance(self.history);
            self.connection.opened < latest_end(self.history, other).saturating_add(interval)
        })
    }

    /// Whether the session of `last` can have expired before the CONNACK. It is true without such a session.
    fn may_have_expired(&self) -> bool {
        let (Some(last), Some((accepted, _))) = (self.last, self.connection.accepted) else { return true };
        self.all().any(|other| last.last_alive + other.expiry < accepted + clock_tolerance(self.history))
    }

    /// Whether an uncertain CONNECT can have replaced the session of `last` with a new one.
    fn may_have_replaced(&self) -> bool {
        self.uncertain.iter().any(|other| other.clean_start || self.may_have_expired())
    }
}

/// Session Present is 0 after Clean Start and well after the expiry. Before the expiry, it is 1.
pub(super) fn check_session_present(history: &History) -> Verdict {
    for (id, connection) in history.connections.iter().enumerate() {
        let Some((_, is_present)) = connection.accepted.filter(|_| connection.reports_session) else {
            continue;
        };
        let text = match (connection.clean_start, is_present) {
            (true, true) => "session: Session Present is 1 after Clean Start",
            (false, true) if !Predecessors::of(history, id).may_have_session() => {
                "session: Session Present is 1, but the session has ended or never existed"
            }
            (false, false) if !Predecessors::of(history, id).may_have_expired() => {
                "session: Session Present is 0 before the session can have expired"
            }
            _ => continue,
        };
        return Err(Violation::new(text).of(connection.client).at(connection.opened));
    }
    Ok(())
}

/// A connection that can be the first accepted one of a new persistent session.
struct Start {
    connection: ConnectionId,
    is_certain: bool,
}

impl Start {
    fn at(history: &History, id: ConnectionId) -> Option<Self> {
        let connection = &history.connections[id];
        let (_, is_present) = connection.accepted?;
        let predecessors = Predecessors::of(history, id);
        let is_certain = connection.reports_session && !is_present
            || predecessors.last.is_none_or(|last| !last.is_persistent);
        (is_certain || predecessors.may_have_replaced()).then_some(Self { connection: id, is_certain })
    }
}

/// Divides the connections of a client into consecutive sessions, and applies the delivery rules to each. It passes if one
/// outcome of the uncertain CONNECT packets explains everything.
pub(super) fn check_deliveries(whole: &Session<'_>, conditions: Conditions) -> Verdict {
    let history = whole.history;
    let accepted = whole.connections.iter().filter(|id| history.connections[**id].accepted.is_some());
    let starts = accepted.skip(1).filter_map(|id| Start::at(history, *id));
    // The connections before each of these have an explanation.
    let mut candidates = vec![0];
    for start in starts.chain([Start { connection: ConnectionId::MAX, is_certain: true }]) {
        let mut verdicts = candidates.iter().map(|first| {
            let session = whole.part(*first..start.connection);
            check_old_messages(&session)?;
            delivery::check(&session, conditions)?;
            properties::check(&session)
        });
        let first = verdicts.next().expect("there is a candidate");
        let is_explained = first.is_ok() || verdicts.any(|verdict| verdict.is_ok());
        if start.is_certain {
            if !is_explained {
                return first;
            }
            candidates.clear();
        }
        candidates.extend(is_explained.then_some(start.connection));
    }
    Ok(())
}

/// A session that replaces a persistent one receives no message that was acknowledged before its first CONNECT.
fn check_old_messages(session: &Session<'_>) -> Verdict {
    let (history, first) = (session.history, session.connections[0]);
    let mut earlier = history.connections[..first].iter();
    if !earlier.any(|other| other.client == session.client && other.is_persistent) {
        return Ok(());
    }
    let is_old = |id: &&MessageId| {
        let message = &history.messages[**id];
        // guarantees.md, "Redelivery and duplicates": the first attempt of a retried publish can still arrive.
        message.retries.is_empty()
            && message.acknowledged.is_some_and(|time| time < history.connections[first].opened)
    };
    session.by_message.keys().find(is_old).map_or(Ok(()), |id| {
        Err(Violation::new("session: a message is older than the session").of(session.client).about(*id))
    })
}

/// guarantees.md, "Guarantees by QoS and session type": a persistent session loses its messages if it ends. A later delivery
/// proves that the message was due before that.
pub(super) fn may_end_before_delivery(session: &Session<'_>, id: MessageId) -> bool {
    let has_ended = session.connections.iter().all(|id| session.history.connections[*id].ended.is_some());
    has_ended && session.first_delivery_after(id).is_none()
}
