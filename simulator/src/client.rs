//! An MQTT client that records what it sends and receives. `behavior` decides what it does.

mod aliases;
pub(crate) mod behavior;
mod incoming;
pub(crate) mod profile;
mod properties;

use crate::brokers::{address_of, listener_of};
use crate::history::{
    Change, ClientId, Connection, ConnectionId, Content, Ending, Message, MessageId, Options, Properties,
    Recorder, Time, push,
};
use aliases::{ALIASES_MAX, Aliases};
use bytes::{Buf, BufMut, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tidemill_load::wire::{self, Connect, Input, Publish, Will};
use tidemill_simulated_system::now;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A Session Expiry Interval that is longer than any run.
const LONG_EXPIRY_SECS: u32 = 65_536;
/// A client sends this many PINGREQ packets in each Keep Alive interval.
const PINGS_PER_KEEP_ALIVE: u32 = 12;
const SESSION_EXPIRY: u8 = 0x11;
const RECEIVE_MAXIMUM: u8 = 0x21;
const TOPIC_ALIAS_MAXIMUM: u8 = 0x22;
pub(crate) const WILL_PREFIX: &str = "will/";

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Settings {
    /// The protocol level: 3, 4 or 5.
    pub(crate) level: u8,
    pub(crate) tenant: Option<usize>,
    pub(crate) is_persistent: bool,
    /// Whether its session can end, also without the client's knowledge.
    pub(crate) ends_sessions: bool,
    /// These six need level 5. A clean session always sets Clean Start.
    pub(crate) clean_start: bool,
    pub(crate) short_expiry_secs: Option<u32>,
    pub(crate) receive_maximum: u16,
    pub(crate) has_will: bool,
    pub(crate) has_aliases: bool,
    pub(crate) has_identifiers: bool,
    /// The client gives up a connection that is silent for this time.
    pub(crate) patience: Duration,
    /// The time from a delivery to its PUBACK or PUBREC.
    pub(crate) ack_delay: Duration,
}

impl Settings {
    fn expiry_secs(self) -> u32 {
        if self.is_persistent { self.short_expiry_secs.unwrap_or(LONG_EXPIRY_SECS) } else { 0 }
    }

    /// Frequent pings let the checker determine when the expiry of a session starts.
    fn keep_alive_secs(self) -> u16 {
        if self.ends_sessions { 6 } else { 60 }
    }

    fn ping_interval(self) -> Duration {
        Duration::from_secs(self.keep_alive_secs().into()) / PINGS_PER_KEEP_ALIVE
    }

    fn connect_properties(self) -> Vec<u8> {
        let mut properties = vec![RECEIVE_MAXIMUM];
        properties.put_u16(self.receive_maximum);
        if self.has_aliases {
            properties.push(TOPIC_ALIAS_MAXIMUM);
            properties.put_u16(ALIASES_MAX);
        }
        if self.is_persistent {
            properties.push(SESSION_EXPIRY);
            properties.put_u32(self.expiry_secs());
        }
        properties
    }
}

pub(crate) struct Client {
    pub(crate) id: ClientId,
    pub(crate) settings: Settings,
    recorder: Recorder,
    last_packet_id: u16,
    /// The publishes that are not complete, in their order.
    outgoing: VecDeque<Outgoing>,
    /// The received QoS 2 messages by packet ID, until their PUBREL.
    unreleased: BTreeMap<u16, Content>,
    link: Option<Link>,
    abandoned: Vec<TcpStream>,
}

#[derive(Debug, Clone, Copy)]
struct Outgoing {
    packet_id: u16,
    message: MessageId,
    has_pubrec: bool,
}

/// The current connection.
struct Link {
    id: ConnectionId,
    socket: TcpStream,
    input: Input,
    output: BytesMut,
    is_accepted: bool,
    aliases: Option<Aliases>,
    /// The indexes of the unanswered subscription changes, by packet ID.
    changes: BTreeMap<u16, usize>,
    last_received: Instant,
    next_ping: Instant,
    /// The times of the unanswered PINGREQ packets.
    pings: VecDeque<Time>,
    paused_until: Instant,
    /// The unsent PUBACK and PUBREC packets, with their earliest times and their packet IDs.
    acknowledgments: VecDeque<(Instant, u8, u16)>,
    acknowledgments_paused_until: Instant,
}

impl Link {
    /// Writes the acknowledgments that are due, and returns the time of the next one.
    fn put_acknowledgments(&mut self, now: Instant) -> Option<Instant> {
        loop {
            let &(time, kind, packet_id) = self.acknowledgments.front()?;
            let time = time.max(self.acknowledgments_paused_until);
            if time > now {
                return Some(time);
            }
            self.acknowledgments.pop_front();
            wire::put_ack(&mut self.output, kind << 4, packet_id);
        }
    }
}

impl Client {
    pub(crate) fn new(id: ClientId, settings: Settings, recorder: Recorder) -> Self {
        let (outgoing, unreleased, abandoned) = Default::default();
        Self { id, settings, recorder, last_packet_id: 0, outgoing, unreleased, link: None, abandoned }
    }

    /// The client ID in CONNECT. One client of each tenant has the same ID.
    fn name(&self) -> String {
        format!("client-{}", self.id - self.settings.tenant.unwrap_or(0))
    }

    fn is_v5(&self) -> bool {
        self.settings.level == 5
    }

    pub(crate) fn is_open(&self) -> bool {
        self.link.is_some()
    }

    pub(crate) fn is_accepted(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_accepted)
    }

    pub(crate) fn unfinished_publishes(&self) -> usize {
        self.outgoing.len()
    }

    pub(crate) fn unanswered_changes(&self) -> usize {
        self.link.as_ref().map_or(0, |link| link.changes.len())
    }

    /// Opens a socket and sends CONNECT. Returns false if the broker is unreachable.
    pub(crate) async fn connect(&mut self, broker: usize) -> bool {
        let address = listener_of(address_of(broker), self.settings.tenant);
        let Ok(Ok(socket)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await else {
            return false;
        };
        let Settings { level, is_persistent, has_will, has_aliases, .. } = self.settings;
        let clean_start = self.settings.clean_start || !is_persistent;
        let keep_alive_secs = self.settings.keep_alive_secs();
        let connection = Connection {
            client: self.id,
            tenant: self.settings.tenant,
            is_persistent,
            clean_start,
            expiry: Duration::from_secs(self.settings.expiry_secs().into()),
            keep_alive: Duration::from_secs(keep_alive_secs.into()),
            broker,
            has_will,
            reports_session: level > 3,
            opened: now(),
            accepted: None,
            last_alive: now(),
            ended: None,
        };
        let id = push(&mut self.recorder.history().connections, connection);
        let properties = self.settings.connect_properties();
        if !is_persistent {
            self.outgoing.clear();
        }
        let (mut output, name) = (BytesMut::new(), self.name());
        let topic = format!("{WILL_PREFIX}{id}");
        let will = has_will.then_some(Will { topic: &topic, qos: 1, retain: false, delay_secs: 0 });
        Connect { properties: &properties, will, keep_alive_secs, ..Connect::new(level, &name, clean_start) }
            .write(&mut output);
        let now = Instant::now();
        self.link = Some(Link {
            id,
            socket,
            input: Input::default(),
            output,
            is_accepted: false,
            aliases: has_aliases.then(Aliases::default),
            changes: BTreeMap::new(),
            last_received: now,
            next_ping: now + self.settings.ping_interval(),
            pings: VecDeque::new(),
            paused_until: now,
            acknowledgments: VecDeque::new(),
            acknowledgments_paused_until: now,
        });
        true
    }

    fn next_packet_id(&mut self) -> u16 {
        self.last_packet_id = self.last_packet_id % u16::MAX + 1;
        self.last_packet_id
    }

    pub(crate) fn publish(&mut self, topic: &'static str, qos: u8, retain: bool, expiry_secs: Option<u32>) {
        let Some(connection) = self.link.as_ref().map(|link| link.id) else { return };
        let message = Message {
            connection,
            topic,
            qos,
            retain,
            expiry_secs,
            sent: now(),
            retries: Vec::new(),
            acknowledged: None,
        };
        let message = push(&mut self.recorder.history().messages, message);
        let outgoing = Outgoing { packet_id: self.next_packet_id(), message, has_pubrec: false };
        if qos > 0 {
            self.outgoing.push_back(outgoing);
        }
        self.put_publish(outgoing, false);
    }

    fn put_publish(&mut self, Outgoing { packet_id, message, .. }: Outgoing, dup: bool) {
        let is_v5 = self.is_v5();
        let Some(link) = &mut self.link else { return };
        let Message { topic, qos, retain, expiry_secs, retries, .. } =
            &mut self.recorder.history().messages[message];
        retries.extend(dup.then(|| (now(), link.id)));
        // Some payloads are larger than a TCP segment.
        let payload = format!("{message:width$}", width = if message % 64 == 0 { 3_000 } else { 8 });
        // Only CONNACK allows aliases.
        let aliases = link.aliases.as_mut().filter(|_| link.is_accepted);
        let (alias, topic) = aliases.map_or((None, *topic), |aliases| aliases.assign(topic));
        let publish = Publish { topic, qos: *qos, retain: *retain, dup, packet_id };
        if is_v5 {
            let properties = Properties { alias, expiry_secs: *expiry_secs, identifiers: Vec::new() };
            properties.put_publish(&mut link.output, publish, payload.len());
        } else {
            wire::put_publish(&mut link.output, publish, false, payload.len());
        }
        link.output.put_slice(payload.as_bytes());
    }

    /// Sends SUBSCRIBE, or UNSUBSCRIBE without `options`.
    pub(crate) fn change(&mut self, filter: &'static str, options: Option<Options>) {
        let (is_v5, packet_id) = (self.is_v5(), self.next_packet_id());
        let Some(link) = &mut self.link else { return };
        // Every fourth SUBSCRIBE has no identifier, so it removes that of the subscription that it replaces.
        let identifier = Some(self.recorder.history().changes.len())
            .filter(|number| self.settings.has_identifiers && options.is_some() && number % 4 > 0);
        let change = Change { connection: link.id, filter, options, identifier, sent: now(), response: None };
        link.changes.insert(packet_id, push(&mut self.recorder.history().changes, change));
        let output = &mut link.output;
        match (options.map(|Options { qos, no_local }| qos | u8::from(no_local) << 2), identifier) {
            (Some(options), Some(identifier)) => {
                properties::put_subscribe(output, packet_id, filter, options, identifier)
            }
            (Some(options), None) => wire::put_subscribe(output, is_v5, packet_id, &[(filter, options)]),
            (None, _) => wire::put_unsubscribe(output, is_v5, packet_id, filter),
        }
    }

    pub(crate) fn pause_reading(&mut self, duration: Duration) {
        if let Some(link) = &mut self.link {
            link.paused_until = Instant::now() + duration;
            link.last_received = link.paused_until;
        }
    }

    pub(crate) fn pause_acknowledgments(&mut self, duration: Duration) {
        if let Some(link) = &mut self.link {
            link.acknowledgments_paused_until = Instant::now() + duration;
        }
    }

    /// Ends the connection. It does not wait for responses.
    pub(crate) fn end(&mut self, ending: Ending) {
        let Some(mut link) = self.link.take() else { return };
        link.put_acknowledgments(Instant::now());
        if ending == Ending::Disconnect {
            link.output.put_slice(&[0xE0, 0]);
        }
        let is_written = link.socket.try_write(&link.output).is_ok_and(|count| count == link.output.len());
        let ending = if ending == Ending::Disconnect && !is_written { Ending::Close } else { ending };
        self.recorder.history().connections[link.id].ended = Some((now(), ending));
        if ending == Ending::Abandon {
            self.abandoned.push(link.socket);
        }
    }

    /// Reads and writes until `deadline`, or until a packet has arrived or the connection has ended. Cancel-safe.
    pub(crate) async fn exchange(&mut self, deadline: Instant) {
        let Some(link) = &mut self.link else { return };
        let (now, give_up) = (Instant::now(), link.last_received + self.settings.patience);
        if now >= give_up {
            return self.end(Ending::Timeout);
        }
        if now >= link.next_ping {
            link.next_ping = now + self.settings.ping_interval();
            link.pings.push_back(tidemill_simulated_system::now());
            link.output.put_slice(&wire::PINGREQ);
        }
        let deadline = link.put_acknowledgments(now).map_or(deadline, |next| next.min(deadline));
        let is_paused = now < link.paused_until;
        let wake_up = deadline.min(link.next_ping).min(if is_paused { link.paused_until } else { give_up });
        let (mut reader, mut writer) = link.socket.split();
        let is_open = tokio::select! {
            biased;
            written = writer.write(&link.output), if !link.output.is_empty() => {
                // After a failed write, the read still gets the last packets.
                let count = written.unwrap_or(link.output.len());
                link.output.advance(count);
                true
            }
            read = link.input.read_some(&mut reader), if !is_paused => read.is_ok(),
            () = sleep_until(wake_up) => true,
        };
        self.handle_packets();
        if !is_open {
            self.end(Ending::ByBroker(None));
        }
    }
}
