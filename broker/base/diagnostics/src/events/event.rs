//! The types of events, and their descriptions.

use crate::documents::events::{ClientEvent, EventKind};
use crate::documents::time;
use std::net::IpAddr;
use tidemill_core::packet::ReasonCode;

/// The side that closed a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Initiator {
    Client(ReasonCode),
    Network,
    Broker(ReasonCode),
}

/// An event of one client. Callers pass `Event<&str>`, and the pool stores a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Event<S> {
    Connected {
        connection: u64,
        address: IpAddr,
        listener: S,
        user: Option<S>,
        is_persistent: bool,
        clean_start: bool,
        session_present: bool,
    },
    /// It has no username, because an unverified username can be a secret.
    Rejected {
        address: IpAddr,
        listener: S,
        code: Option<ReasonCode>,
        reason: S,
    },
    /// Includes session takeovers.
    Closed {
        connection: u64,
        address: IpAddr,
        is_persistent: bool,
        by: Initiator,
        reason: S,
    },
    Subscribed {
        filter: S,
        qos: u8,
        no_local: bool,
    },
    SubscribeFailed {
        filter: S,
        code: ReasonCode,
        reason: S,
    },
    Unsubscribed {
        filter: S,
    },
    Denied {
        action: &'static str,
        topic: S,
        rule: S,
    },
    /// `cause` is the label of the limit. `reason` describes it in lower case and names its config key.
    Dropped {
        topic: Option<S>,
        cause: &'static str,
        reason: &'static str,
    },
    SessionExpired,
    /// It has the kind `sessionExpired`, with the cause `administrator`.
    SessionDeleted,
}

impl<S: AsRef<str>> Event<S> {
    /// Converts each text.
    pub(super) fn map<'a, T>(&'a self, mut convert: impl FnMut(&'a str) -> T) -> Event<T> {
        let mut text = |text: &'a S| convert(text.as_ref());
        match *self {
            Self::Connected {
                connection,
                address,
                ref listener,
                ref user,
                is_persistent,
                clean_start,
                session_present,
            } => {
                let (listener, user) = (text(listener), user.as_ref().map(text));
                Event::Connected {
                    connection,
                    address,
                    listener,
                    user,
                    is_persistent,
                    clean_start,
                    session_present,
                }
            }
            Self::Rejected { address, ref listener, code, ref reason } => {
                Event::Rejected { address, listener: text(listener), code, reason: text(reason) }
            }
            Self::Closed { connection, address, is_persistent, by, ref reason } => {
                Event::Closed { connection, address, is_persistent, by, reason: text(reason) }
            }
            Self::Subscribed { ref filter, qos, no_local } => {
                Event::Subscribed { filter: text(filter), qos, no_local }
            }
            Self::SubscribeFailed { ref filter, code, ref reason } => {
                Event::SubscribeFailed { filter: text(filter), code, reason: text(reason) }
            }
            Self::SessionExpired => Event::SessionExpired,
            Self::SessionDeleted => Event::SessionDeleted,
            Self::Unsubscribed { ref filter } => Event::Unsubscribed { filter: text(filter) },
            Self::Denied { action, ref topic, ref rule } => {
                Event::Denied { action, topic: text(topic), rule: text(rule) }
            }
            Self::Dropped { ref topic, cause, reason } => {
                Event::Dropped { topic: topic.as_ref().map(text), cause, reason }
            }
        }
    }

    /// The topic or topic filter.
    pub fn topic(&self) -> Option<&str> {
        match self {
            Self::Connected { .. }
            | Self::Rejected { .. }
            | Self::Closed { .. }
            | Self::SessionExpired
            | Self::SessionDeleted => None,
            Self::Subscribed { filter, .. }
            | Self::SubscribeFailed { filter, .. }
            | Self::Unsubscribed { filter } => Some(filter.as_ref()),
            Self::Denied { topic, .. } => Some(topic.as_ref()),
            Self::Dropped { topic, .. } => topic.as_ref().map(S::as_ref),
        }
    }

    pub fn kind(&self) -> EventKind {
        match self {
            Self::Connected { .. } => EventKind::Connected,
            Self::Rejected { .. } => EventKind::Rejected,
            Self::Closed { by: Initiator::Broker(ReasonCode::SESSION_TAKEN_OVER), .. } => {
                EventKind::TakenOver
            }
            Self::Closed { .. } => EventKind::Closed,
            Self::Subscribed { .. } => EventKind::Subscribed,
            Self::Unsubscribed { .. } => EventKind::Unsubscribed,
            Self::SubscribeFailed { .. } | Self::Denied { .. } => EventKind::Denied,
            Self::Dropped { .. } => EventKind::Dropped,
            Self::SessionExpired | Self::SessionDeleted => EventKind::SessionExpired,
        }
    }

    /// The description for people.
    pub fn reason(&self) -> String {
        let with_code = |reason: String, code: ReasonCode| {
            if reason.is_empty() { code.to_string() } else { format!("{reason} ({code})") }
        };
        match self.map(|text| super::cut(text).to_owned()) {
            Event::Connected { address, is_persistent, session_present, .. } => {
                let session = match (session_present, is_persistent) {
                    (true, _) => "and resumed its session",
                    (false, true) => "with a new persistent session",
                    (false, false) => "with a clean session",
                };
                format!("the client connected from {address} {session}")
            }
            Event::Rejected { code: Some(code), reason, .. }
            | Event::Closed { by: Initiator::Broker(code), reason, .. }
            | Event::SubscribeFailed { code, reason, .. } => with_code(reason, code),
            Event::Closed { by: Initiator::Client(ReasonCode::SUCCESS), .. } => {
                "the client sent DISCONNECT".to_owned()
            }
            Event::Closed { by: Initiator::Client(code), .. } => {
                format!("the client sent DISCONNECT ({code})")
            }
            Event::Rejected { reason, .. } | Event::Closed { reason, .. } => reason,
            Event::Subscribed { qos, .. } => format!("the subscription was granted with QoS {qos}"),
            Event::Unsubscribed { .. } => "the client sent UNSUBSCRIBE".to_owned(),
            Event::Denied { action, rule, .. } => {
                format!("the client is not authorized to {action} ({rule})")
            }
            Event::Dropped { reason, .. } => reason.to_owned(),
            Event::SessionExpired => "the session expiry interval elapsed".to_owned(),
            Event::SessionDeleted => "an administrator deleted the session".to_owned(),
        }
    }

    /// The document of one occurrence.
    pub fn document(&self, broker: &str, time_ms: u64) -> ClientEvent {
        let mut event = ClientEvent {
            kind: self.kind(),
            time: time(time_ms),
            last_time: time(time_ms),
            count: 1,
            broker: broker.to_owned(),
            reason: self.reason(),
            topic: self.topic().map(super::truncated),
            ..ClientEvent::default()
        };
        match self.map(super::truncated) {
            Event::Connected {
                connection,
                address,
                listener,
                user,
                is_persistent,
                clean_start,
                session_present,
            } => {
                (event.connection, event.address) = (Some(connection), Some(address.to_string()));
                (event.listener, event.user, event.persistent) = (Some(listener), user, Some(is_persistent));
                (event.clean_start, event.session_present) = (Some(clean_start), Some(session_present));
            }
            Event::Rejected { address, listener, code, .. } => {
                (event.address, event.listener) = (Some(address.to_string()), Some(listener));
                event.reason_code = code.map(|code| code.0);
            }
            Event::Closed { connection, address, is_persistent, by, .. } => {
                let (cause, code) = match by {
                    Initiator::Client(code) => ("client", Some(code.0)),
                    Initiator::Network => ("network", None),
                    Initiator::Broker(code) => ("broker", Some(code.0)),
                };
                (event.connection, event.address) = (Some(connection), Some(address.to_string()));
                (event.cause, event.reason_code) = (Some(cause.to_owned()), code);
                event.persistent = Some(is_persistent);
            }
            Event::Subscribed { qos, no_local, .. } => {
                (event.qos, event.no_local) = (Some(qos), Some(no_local))
            }
            Event::SubscribeFailed { code, .. } => {
                (event.action, event.reason_code) = (Some("subscribe".to_owned()), Some(code.0));
            }
            Event::Unsubscribed { .. } | Event::SessionExpired => {}
            Event::SessionDeleted => event.cause = Some("administrator".to_owned()),
            Event::Denied { action, rule, .. } => {
                (event.action, event.rule) = (Some(action.to_owned()), Some(rule));
                event.reason_code = Some(ReasonCode::NOT_AUTHORIZED.0);
            }
            Event::Dropped { cause, .. } => event.cause = Some(cause.to_owned()),
        }
        event
    }
}
