//! What the clients sent and received. A packet counts as sent when the client starts to write it.

use crate::faults::Fault;
use std::cell::{RefCell, RefMut};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;
use tidemill_simulated_system::now;

/// The time since the start of the simulation.
pub(crate) type Time = Duration;
pub(crate) type ClientId = usize;
pub(crate) type ConnectionId = usize;
pub(crate) type MessageId = usize;

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) messages: Vec<Message>,
    pub(crate) connections: Vec<Connection>,
    pub(crate) changes: Vec<Change>,
    pub(crate) deliveries: Vec<Delivery>,
    pub(crate) faults: Vec<(Fault, Range<Time>)>,
    /// When the holder of a partition group has changed.
    pub(crate) owner_changes: Vec<Time>,
    /// When a broker has closed a peer link because the peer did not respond in time.
    pub(crate) link_timeouts: Vec<Time>,
    /// The offsets of the brokers' system clocks.
    pub(crate) clock_offsets_ms: Vec<i64>,
    /// Faults and restarts. They explain a failure, and the checker ignores them.
    pub(crate) notes: Vec<(Time, String)>,
    /// Packets that MQTT does not allow.
    pub(crate) protocol_errors: Vec<(ConnectionId, String)>,
}

#[derive(Debug, Clone)]
pub(crate) struct Message {
    /// The connection of the first attempt.
    pub(crate) connection: ConnectionId,
    pub(crate) topic: &'static str,
    pub(crate) qos: u8,
    pub(crate) retain: bool,
    /// The Message Expiry Interval.
    pub(crate) expiry_secs: Option<u32>,
    pub(crate) sent: Time,
    /// The later attempts.
    pub(crate) retries: Vec<(Time, ConnectionId)>,
    pub(crate) acknowledged: Option<Time>,
}

#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub(crate) client: ClientId,
    pub(crate) tenant: Option<usize>,
    pub(crate) is_persistent: bool,
    /// Clean Start, or Clean Session in MQTT 3.x.
    pub(crate) clean_start: bool,
    /// The Session Expiry Interval. It is zero for a clean session.
    pub(crate) expiry: Duration,
    pub(crate) keep_alive: Duration,
    pub(crate) broker: usize,
    pub(crate) has_will: bool,
    /// MQTT 3.1 has no Session Present flag.
    pub(crate) reports_session: bool,
    pub(crate) opened: Time,
    /// The time of a successful CONNACK, and its Session Present flag.
    pub(crate) accepted: Option<(Time, bool)>,
    /// When the client sent its last answered PINGREQ, or else its CONNECT. The broker had not closed the connection then.
    pub(crate) last_alive: Time,
    pub(crate) ended: Option<(Time, Ending)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The client sent DISCONNECT.
    Disconnect,
    /// The client closed the socket.
    Close,
    /// The client left the socket open, and stopped using it.
    Abandon,
    /// The client waited too long for a response.
    Timeout,
    /// The broker closed the connection, with this reason code if it sent one.
    ByBroker(Option<u8>),
}

/// A SUBSCRIBE or an UNSUBSCRIBE.
#[derive(Debug, Clone)]
pub(crate) struct Change {
    pub(crate) connection: ConnectionId,
    pub(crate) filter: &'static str,
    /// `None` for an UNSUBSCRIBE.
    pub(crate) options: Option<Options>,
    /// The Subscription Identifier. No two changes have the same one.
    pub(crate) identifier: Option<usize>,
    pub(crate) sent: Time,
    /// The time of the response, and its reason code.
    pub(crate) response: Option<(Time, Option<u8>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Options {
    pub(crate) qos: u8,
    pub(crate) no_local: bool,
}

/// A message that reaches the application. The client has removed the retries of an open QoS 2 exchange.
#[derive(Debug, Clone)]
pub(crate) struct Delivery {
    pub(crate) connection: ConnectionId,
    pub(crate) content: Content,
    pub(crate) qos: u8,
    pub(crate) retain: bool,
    /// `None` in MQTT 3.x.
    pub(crate) properties: Option<Properties>,
    pub(crate) time: Time,
}

/// The properties of a PUBLISH in MQTT 5.0.
#[derive(Debug, Clone, Default)]
pub(crate) struct Properties {
    pub(crate) alias: Option<u16>,
    pub(crate) expiry_secs: Option<u32>,
    /// Only a broker sends Subscription Identifiers.
    pub(crate) identifiers: Vec<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Content {
    Message(MessageId),
    Will(ConnectionId),
}

impl Change {
    pub(crate) fn is_confirmed(&self) -> bool {
        self.response.is_some_and(|(_, code)| code < Some(0x80))
    }
}

impl Content {
    pub(crate) fn message(self) -> Option<MessageId> {
        if let Self::Message(id) = self { Some(id) } else { None }
    }
}

impl History {
    pub(crate) fn delivered(&self) -> BTreeSet<Content> {
        self.deliveries.iter().map(|delivery| delivery.content).collect()
    }

    pub(crate) fn publisher_of(&self, message: MessageId) -> ClientId {
        self.connections[self.messages[message].connection].client
    }
}

/// The history that the tasks of the clients' thread share.
#[derive(Clone, Default)]
pub(crate) struct Recorder(Rc<RefCell<History>>);

impl Recorder {
    pub(crate) fn history(&self) -> RefMut<'_, History> {
        self.0.borrow_mut()
    }

    pub(crate) fn note(&self, text: String) {
        tracing::info!("{text}");
        self.history().notes.push((now(), text));
    }

    pub(crate) fn owner_change(&self) {
        self.history().owner_changes.push(now());
    }

    pub(crate) fn fault(&self, fault: Fault, duration: Duration, text: String) {
        self.history().faults.push((fault, now()..now() + duration));
        self.note(text);
    }
}

/// Appends `item` and returns its index.
pub(crate) fn push<T>(list: &mut Vec<T>, item: T) -> usize {
    list.push(item);
    list.len() - 1
}
