//! One MQTT 5.0 client of a load. It reconnects to the next broker when it loses its connection.

use super::journal::{Journal, Kind, Role};
use crate::connection::{Connection, Hello};
use crate::crash::Stream;
use crate::crash::auditor::Violation;
use crate::mosquitto::Endpoint;
use crate::wire::{Arrival, PINGREQ, Publish, RawPacket, kind, put_ack, put_publish, put_subscribe};
use anyhow::{Result, bail, ensure};
use bytes::{Buf, BufMut, BytesMut};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

/// Between two messages of a publisher.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(200);
/// More than a link with a wrong MTU passes.
const PAYLOAD_BYTES: usize = 1_200;
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// A client leaves a broker that has sent no packet for this long.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Longer than a broker waits for the owner of a session.
const CONNECT_LIMIT: Duration = Duration::from_secs(12);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The Session Expiry Interval of one hour.
const PERSISTENT: [u8; 5] = [0x11, 0, 0, 0x0E, 0x10];

pub(super) struct Client {
    role: Role,
    journal: Arc<Mutex<Journal>>,
    /// Whether it has connected, and subscribed if it is a subscriber.
    has_started: bool,
    /// Whether a PUBLISH on the current connection is unacknowledged.
    is_in_flight: bool,
    last_packet: Instant,
}

impl Client {
    pub(super) fn new(role: Role, journal: Arc<Mutex<Journal>>) -> Self {
        Self { role, journal, has_started: false, is_in_flight: false, last_packet: Instant::now() }
    }

    /// Runs until its task is aborted.
    pub(super) async fn run(mut self, endpoints: Vec<Endpoint>) {
        let (mut broker, mut unresponsive) = (self.role.home, None);
        loop {
            if let Ok(Ok(connection)) = timeout(CONNECT_LIMIT, self.connect(&endpoints[broker])).await {
                let Err(error) = self.serve(connection).await;
                self.journal.lock().record_disconnect(&self.role, broker, format!("{error:#}"));
                unresponsive = (self.last_packet.elapsed() >= SILENCE_MAX).then_some(broker);
            } else {
                self.journal.lock().failed_connects += 1;
            }
            sleep(RECONNECT_PAUSE).await;
            if self.has_started {
                let mut others = (1..=endpoints.len()).map(|step| (broker + step) % endpoints.len());
                broker = others.find(|next| Some(*next) != unresponsive).unwrap_or(broker);
            }
        }
    }

    async fn connect(&mut self, endpoint: &Endpoint) -> Result<Connection> {
        let is_persistent = self.role.kind == Kind::Persistent;
        // The first connection replaces the session of an earlier load.
        let resumes = is_persistent && self.has_started;
        let properties: &[u8] = if is_persistent { &PERSISTENT } else { &[] };
        let hello = Hello { level: 5, client_id: &self.role.client_id, clean: !resumes, properties };
        let (mut connection, is_present) = Connection::open_as(endpoint, hello).await?;
        (self.is_in_flight, self.last_packet) = (false, Instant::now());

        let mut journal = self.journal.lock();
        if self.role.kind == Kind::Publisher {
            self.has_started = true;
            journal.record_started(&self.role);
        } else if !resumes {
            journal.record_asked(&self.role);
            let filter = format!("crash/+/1/{}", journal.topic);
            put_subscribe(&mut connection.output, true, 1, &[(&filter, self.qos())]);
        } else if !is_present {
            journal.auditor.record_violation(Violation::SessionLost { client: self.role.client_id.clone() });
        }
        Ok(connection)
    }

    /// Returns why the connection was lost.
    async fn serve(&mut self, mut connection: Connection) -> Result<std::convert::Infallible> {
        let (mut publishes, mut pings) = (interval(PUBLISH_INTERVAL), interval(PING_INTERVAL));
        publishes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while let Some(packet) = connection.input.next_packet() {
                self.last_packet = Instant::now();
                self.handle_packet(packet, &mut connection.output)?;
            }
            connection.flush().await?;
            tokio::select! {
                biased;
                read = connection.read_some() => read?,
                _ = pings.tick() => {
                    ensure!(self.last_packet.elapsed() < SILENCE_MAX, "no packet for {SILENCE_MAX:?}");
                    connection.output.put_slice(&PINGREQ);
                }
                _ = publishes.tick(), if self.role.kind == Kind::Publisher && !self.is_in_flight => {
                    self.put_message(&mut connection.output);
                }
            }
        }
    }

    fn put_message(&mut self, output: &mut BytesMut) {
        let Some((stream, sequence)) = self.journal.lock().next_message(self.role.home) else { return };
        let topic = stream.to_string();
        let publish = Publish { topic: &topic, qos: 1, retain: false, dup: false, packet_id: 1 };
        put_publish(output, publish, true, PAYLOAD_BYTES);
        output.put_u64(sequence);
        output.put_bytes(0, PAYLOAD_BYTES - size_of::<u64>());
        self.is_in_flight = true;
    }

    fn handle_packet(&mut self, packet: RawPacket, output: &mut BytesMut) -> Result<()> {
        match packet.kind() {
            kind::PINGRESP => {}
            kind::PUBACK if self.is_in_flight => {
                self.is_in_flight = false;
                // A rejected message is sent again.
                if packet.body.get(2).is_none_or(|reason| *reason < 0x80) {
                    self.journal.lock().record_acknowledged(self.role.home);
                }
            }
            kind::SUBACK => {
                ensure!(packet.body.last() == Some(&self.qos()), "SUBSCRIBE was rejected: {packet:?}");
                self.has_started = true;
                self.journal.lock().record_started(&self.role);
            }
            kind::PUBLISH => {
                let mut message = Arrival::parse(packet, true)?;
                let (stream, sequence) = (Stream::parse(&message.topic)?, message.payload.try_get_u64()?);
                self.journal.lock().record_arrived(&self.role, stream, sequence, message.qos);
                if message.qos > 0 {
                    put_ack(output, 0x40, message.packet_id);
                }
            }
            kind::DISCONNECT => bail!("DISCONNECT {:#x}", packet.body.first().unwrap_or(&0)),
            _ => bail!("unexpected packet: {packet:?}"),
        }
        Ok(())
    }

    fn qos(&self) -> u8 {
        u8::from(self.role.kind != Kind::CleanQos0)
    }
}
