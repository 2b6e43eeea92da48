//! A client that writes without waiting for acknowledgments, and reads at the same time.

use super::script::{Action, CHANGING, CLIENTS, Profile, Script, Step};
use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, BufMut};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::raw_client::SESSION_EXPIRY;
use tidemill_e2e::wire::{
    Arrival, Connect, Publish, RawPacket, kind, put_ack, put_publish, put_subscribe, put_unsubscribe,
};
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

const PAYLOAD_BYTES: usize = 100;
/// Unacknowledged packets of an MQTT 5 client. This is within the Receive Maximum of both brokers.
const V5_WINDOW: usize = 64;
/// Each client ends a round with one message of each QoS on this topic.
const END_TOPIC: &str = "end";
const SILENCE_LIMIT: Duration = Duration::from_secs(40);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

/// Identifies messages that must stay in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Flow {
    pub(super) topic: String,
    published_qos: u8,
    qos: u8,
    retain: bool,
}

/// The numbers of the received messages.
pub(super) type Inbox = BTreeMap<Flow, Vec<u32>>;

pub(super) struct Client {
    connection: Connection,
    profile: Profile,
    prefix: String,
    unsent: VecDeque<Step>,
    unacknowledged: BTreeSet<u16>,
    last_packet_id: u16,
    /// The messages on [`END_TOPIC`] in this round.
    ends: usize,
    pub(super) inbox: Inbox,
}

impl Client {
    pub(super) async fn connect(endpoint: &Endpoint, script: &Script, index: usize) -> Result<Self> {
        let (profile, prefix) = (script.profiles[index], script.prefix.clone());
        let (level, client_id) = (if profile.is_v5 { 5 } else { 4 }, format!("{prefix}{index}"));
        let properties: &[u8] = if profile.is_clean { &[] } else { &SESSION_EXPIRY };
        let hello = Connect { properties, ..Connect::new(level, &client_id, profile.is_clean) };
        let filters = script.subscriptions[index].iter().cloned().chain([(END_TOPIC.to_owned(), 2)]);
        let mut client = Self {
            connection: Connection::open_as(endpoint, hello).await?.0,
            profile,
            prefix,
            unsent: filters.map(|(topic, qos)| Step { topic, action: Action::Subscribe { qos } }).collect(),
            unacknowledged: BTreeSet::new(),
            last_packet_id: 0,
            ends: 0,
            inbox: Inbox::new(),
        };
        client.run_until(Self::is_idle).await?;
        Ok(client)
    }

    /// Sends `steps`, and receives until all clients have ended the round.
    pub(super) async fn run_round(&mut self, steps: &[Step]) -> Result<()> {
        let end = |qos| Step {
            topic: END_TOPIC.to_owned(),
            action: Action::Publish { qos, retain: false, number: 0 },
        };
        self.unsent.extend(steps.iter().cloned().chain((0..3).map(end)));
        self.ends = 0;
        self.run_until(|client| client.is_idle() && client.ends >= 3 * CLIENTS).await
    }

    /// Waits for late messages, because MQTT does not order different topics. The comparison reports missing messages.
    pub(super) async fn catch_up(&mut self, count: usize) -> Result<()> {
        timeout(CATCH_UP_LIMIT, self.run_until(|client| client.received() >= count)).await.unwrap_or(Ok(()))
    }

    pub(super) fn received(&self) -> usize {
        self.inbox.values().map(Vec::len).sum()
    }

    fn is_idle(&self) -> bool {
        self.unsent.is_empty() && self.unacknowledged.is_empty() && self.connection.output.is_empty()
    }

    async fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<()> {
        while !is_done(self) {
            self.transfer().await.with_context(|| {
                let (profile, received, open) = (self.profile, self.received(), self.unacknowledged.len());
                format!("{profile:?} received {received} messages and waits for {open} acknowledgments")
            })?;
        }
        Ok(())
    }

    /// Writes or reads once.
    async fn transfer(&mut self) -> Result<()> {
        while (!self.profile.is_v5 || self.unacknowledged.len() < V5_WINDOW)
            && let Some(step) = self.unsent.pop_front()
        {
            self.encode(&step);
        }
        let Connection { stream, input, output } = &mut self.connection;
        let (mut reader, mut writer) = stream.split();
        let has_output = !output.is_empty();
        tokio::select! {
            biased;
            written = writer.write_buf(output), if has_output => return written.map(drop).context("write"),
            read = timeout(SILENCE_LIMIT, input.read_some(&mut reader)) => read.context("packets are missing")??,
        }
        while let Some(packet) = self.connection.input.next_packet() {
            self.handle(packet)?;
        }
        if self.profile.pause_ms > 0 {
            sleep(Duration::from_millis(self.profile.pause_ms)).await;
        }
        Ok(())
    }

    fn encode(&mut self, step: &Step) {
        if !matches!(step.action, Action::Publish { qos: 0, .. }) {
            self.last_packet_id += 1;
            self.unacknowledged.insert(self.last_packet_id);
        }
        let (output, is_v5, packet_id) =
            (&mut self.connection.output, self.profile.is_v5, self.last_packet_id);
        let topic: &str = &format!("{}{}", self.prefix, step.topic);
        match step.action {
            Action::Subscribe { qos } => put_subscribe(output, is_v5, packet_id, &[(topic, qos)]),
            Action::Unsubscribe => put_unsubscribe(output, is_v5, packet_id, topic),
            Action::Publish { qos, retain, number } => {
                put_publish(
                    output,
                    Publish { topic, qos, retain, dup: false, packet_id },
                    is_v5,
                    PAYLOAD_BYTES,
                );
                output.put_u32(number);
                output.put_bytes(qos, PAYLOAD_BYTES - size_of::<u32>());
            }
        }
    }

    fn handle(&mut self, mut packet: RawPacket) -> Result<()> {
        match packet.kind() {
            kind::PUBLISH => return self.receive(Arrival::parse(packet, self.profile.is_v5)?),
            kind::PUBREC => put_ack(&mut self.connection.output, 0x62, packet.body.try_get_u16()?),
            kind::PUBREL => put_ack(&mut self.connection.output, 0x70, packet.body.try_get_u16()?),
            kind::PUBACK | kind::PUBCOMP | kind::SUBACK | kind::UNSUBACK => {
                ensure!(
                    self.unacknowledged.remove(&packet.body.try_get_u16()?),
                    "unknown packet ID in {packet:?}"
                );
            }
            kind::DISCONNECT => bail!("DISCONNECT with reason {:#04x}", packet.body.try_get_u8()?),
            _ => bail!("unexpected {packet:?}"),
        }
        Ok(())
    }

    fn receive(&mut self, message: Arrival) -> Result<()> {
        let Arrival { topic, qos, retain, packet_id, mut payload, .. } = message;
        if qos > 0 {
            put_ack(&mut self.connection.output, if qos == 1 { 0x40 } else { 0x50 }, packet_id);
        }
        let topic = topic.strip_prefix(&self.prefix).context("a topic of another script")?.to_owned();
        let (number, published_qos) = (payload.try_get_u32()?, payload.try_get_u8()?);
        if let Some(name) = topic.strip_prefix("request/") {
            let action = Action::Publish { qos, retain: false, number };
            self.unsent.push_front(Step { topic: format!("response/{name}"), action });
        }
        self.ends += usize::from(topic == END_TOPIC);
        if !(retain && topic.starts_with(CHANGING)) {
            self.inbox.entry(Flow { topic, published_qos, qos, retain }).or_default().push(number);
        }
        Ok(())
    }
}
