//! Reads mosquitto.db in the formats 5 (Mosquitto 1.6) and 6 (Mosquitto 2).
//!
//! The file is a header and a sequence of chunks, each with a type and a length. Integers of 64 bits have the byte
//! order of the host, which must be little-endian. All other integers are big-endian.

use super::snapshot::{Session, Snapshot};
use crate::Malformed;
use bytes::{Buf, Bytes};
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::message::Message;
use tidemill_core::packet::{PublishProperties, QoS, RetainHandling, SubscriptionOptions};
use tidemill_core::topic::{SubscriptionTarget, TopicName};

const MAGIC: &[u8] = b"\x00\xB5\x00mosquitto db";
const SETTINGS: u32 = 1;
const MESSAGE: u32 = 2;
const QUEUE_ENTRY: u32 = 3;
const RETAINED: u32 = 4;
const SUBSCRIPTION: u32 = 5;
const CLIENT: u32 = 6;
/// The states of an outgoing QoS 2 message after PUBREC.
const RECEIVED_STATES: [u8; 2] = [6, 9];

struct Reader {
    version: u32,
    now_secs: u64,
    /// `None` for a message that cannot be imported.
    messages: BTreeMap<u64, Option<Arc<Message>>>,
    /// The importable messages that no queue entry or retained entry has referred to yet.
    unreferenced: BTreeSet<u64>,
    snapshot: Snapshot,
}

impl Snapshot {
    /// Parses a mosquitto.db, and omits the entries that have expired at the Unix time `now_secs`.
    ///
    /// # Errors
    ///
    /// The file has another format, or is corrupt.
    pub fn parse(mut file: Bytes, now_secs: u64) -> Result<Self, Malformed> {
        let size = file.len();
        let header = take(&mut file, MAGIC.len() + 8).filter(|header| header.starts_with(MAGIC));
        let header = header.ok_or_else(|| {
            Malformed::at("header", "not a Mosquitto persistence file; expected mosquitto.db")
        })?;
        let version = header.slice(MAGIC.len() + 4..).get_u32();
        if !matches!(version, 5 | 6) {
            let remedy = "to convert an older file, start and stop Mosquitto 2.0 with it";
            return Err(Malformed::at("header", format!("format {version} is not supported; {remedy}")));
        }
        let mut reader = Reader {
            version,
            now_secs,
            messages: BTreeMap::new(),
            unreferenced: BTreeSet::new(),
            snapshot: Self::default(),
        };
        // Queue entries precede the subscriptions that they depend on, so they are read in a second pass.
        for reads_queues in [false, true] {
            let mut rest = file.clone();
            while !rest.is_empty() {
                let offset = size - rest.len();
                reader.read_chunk(&mut rest, reads_queues).ok_or_else(|| {
                    Malformed::at(
                        format!("byte {offset}"),
                        "the file is truncated or corrupt; stop Mosquitto and copy it again",
                    )
                })?;
            }
        }
        // The file has no end marker, so this is the only indication of a truncation between two chunks.
        for _ in reader.unreferenced {
            reader.snapshot.omit("messages that are neither retained nor queued (the file may be truncated)");
        }
        Ok(reader.snapshot)
    }
}

impl Reader {
    fn read_chunk(&mut self, rest: &mut Bytes, reads_queues: bool) -> Option<()> {
        let mut head = take(rest, 8)?;
        let kind = head.get_u32();
        let mut chunk = take(rest, head.get_u32().try_into().ok()?)?;
        match kind {
            _ if reads_queues != (kind == QUEUE_ENTRY) => {}
            SETTINGS => {}
            MESSAGE => self.read_message(chunk)?,
            CLIENT => self.read_client(chunk)?,
            SUBSCRIPTION => self.read_subscription(chunk)?,
            QUEUE_ENTRY => self.read_queue_entry(chunk)?,
            RETAINED => match self.resolve(chunk.try_get_u64_le().ok()?).as_deref() {
                Some(message) => {
                    self.snapshot.retained.push(Arc::new(Message { retain: true, ..message.clone() }))
                }
                None => {
                    self.snapshot.omit("retained messages that have expired or have an unsupported topic")
                }
            },
            _ => return None,
        }
        Some(())
    }

    /// Returns a message, and marks it as referenced.
    fn resolve(&mut self, number: u64) -> Option<Arc<Message>> {
        self.unreferenced.remove(&number);
        self.messages.get(&number).cloned().flatten()
    }

    /// `None` if `time` is 0, which means that it is not set.
    fn remaining_secs(&self, time: u64) -> Option<u32> {
        (time != 0).then(|| u32::try_from(time.saturating_sub(self.now_secs)).unwrap_or(u32::MAX))
    }

    fn read_message(&mut self, mut chunk: Bytes) -> Option<()> {
        let mut head = take(&mut chunk, 32)?;
        let (number, expiry, payload_bytes) = (head.get_u64_le(), head.get_u64_le(), head.get_u32());
        let [_packet_id, id_bytes, user_bytes, topic_bytes, _port] = std::array::from_fn(|_| head.get_u16());
        let (qos, retain) = (QoS::from_number(head.get_u8())?, head.get_u8() != 0);
        let publisher = text(&mut chunk, id_bytes)?;
        take(&mut chunk, user_bytes.into())?;
        let topic = TopicName::parse(text(&mut chunk, topic_bytes)?).ok();
        let payload = take(&mut chunk, payload_bytes.try_into().ok()?)?;
        let properties =
            PublishProperties { message_expiry_secs: self.remaining_secs(expiry), ..read_properties(chunk)? };
        let topic = topic.filter(|topic| {
            !topic.is_of_broker() && !is_stream(topic.as_str()) && properties.message_expiry_secs != Some(0)
        });
        let message = topic.map(|topic| Message {
            topic,
            payload,
            qos,
            retain,
            properties: (properties != PublishProperties::default()).then(|| Box::new(properties)),
            publisher,
            publish_time_ms: self.now_secs * 1000,
            skips_group_queues: false,
        });
        self.unreferenced.extend(message.is_some().then_some(number));
        // The copy does not keep the whole file in memory.
        self.messages.insert(number, message.map(|message| Arc::new(message.to_compact())));
        Some(())
    }

    fn read_client(&mut self, mut chunk: Bytes) -> Option<()> {
        let mut head = take(&mut chunk, if self.version == 5 { 16 } else { 20 })?;
        let (expiry, interval) = (head.get_u64_le(), head.get_u32());
        let [_packet_id, id_bytes, port, user_bytes] =
            std::array::from_fn(|_| head.try_get_u16().unwrap_or(0));
        // The padding depends on the platform.
        chunk.advance(chunk.len().checked_sub(usize::from(id_bytes) + usize::from(user_bytes))?);
        let client_id = text(&mut chunk, id_bytes).filter(|id| !id.is_empty())?;
        let username = Some(text(&mut chunk, user_bytes)?).filter(|name| !name.is_empty());
        let expiry_secs = self.remaining_secs(expiry).filter(|_| interval != u32::MAX).unwrap_or(interval);
        if port == 0 && client_id.starts_with("local.") {
            self.snapshot.omit("local sessions of Mosquitto's bridges");
        } else if expiry_secs == 0 {
            self.snapshot.omit("expired sessions");
        } else {
            self.snapshot
                .sessions
                .insert(client_id, Session { username, port, expiry_secs, ..Session::default() });
        }
        Some(())
    }

    fn read_subscription(&mut self, mut chunk: Bytes) -> Option<()> {
        let mut head = take(&mut chunk, 12)?;
        let identifier = Some(head.get_u32()).filter(|identifier| (1..1 << 28).contains(identifier));
        let (client_id, filter) = (text(&mut chunk, head.get_u16())?, text(&mut chunk, head.get_u16())?);
        let (qos, flags) = (QoS::from_number(head.get_u8())?, head.get_u8());
        let options = SubscriptionOptions {
            qos,
            no_local: flags & 4 != 0,
            retain_as_published: flags & 8 != 0,
            retain_handling: RetainHandling::DoNotSend,
        };
        match (self.snapshot.sessions.get_mut(&client_id), SubscriptionTarget::parse(&filter)) {
            (Some(session), Ok(target @ SubscriptionTarget::Filter(_))) if !is_stream(&filter) => {
                session.subscriptions.push(StoredSubscription { target, options, identifier });
            }
            (Some(_), _) => self.snapshot.omit("subscriptions with a shared or unsupported filter"),
            (None, _) => {}
        }
        Some(())
    }

    fn read_queue_entry(&mut self, mut chunk: Bytes) -> Option<()> {
        let mut head = take(&mut chunk, 16)?;
        let (number, _packet_id) = (head.get_u64_le(), head.get_u16());
        let client_id = text(&mut chunk, head.get_u16())?;
        let [qos, state, flags, direction] = std::array::from_fn(|_| head.get_u8());
        let (message, session) = (self.resolve(number), self.snapshot.sessions.get_mut(&client_id));
        let omission = match (session, message) {
            _ if direction == 0 => "incoming QoS 2 messages that wait for PUBREL",
            _ if RECEIVED_STATES.contains(&state) => return Some(()),
            (None, _) => "queued messages of omitted sessions",
            (_, None) => "queued messages that have expired or have an unsupported topic",
            (_, Some(message)) if qos == 0 || message.qos == QoS::AtMostOnce => "queued QoS 0 messages",
            (Some(session), Some(message)) => {
                let is_match = |one: &&StoredSubscription| {
                    one.options.qos > QoS::AtMostOnce && one.target.filter().matches(&message.topic)
                };
                let mut matching = session.subscriptions.iter().filter(is_match).peekable();
                if matching.peek().is_none() {
                    "queued messages without a matching subscription"
                } else if flags >> 4 != 0 && !matching.any(|one| one.options.retain_as_published) {
                    // Such a message is older than its subscription, so it has no position in the publish order.
                    "unacknowledged copies of retained messages"
                } else {
                    session.queue.insert(number, message);
                    return Some(());
                }
            }
        };
        self.snapshot.omit(omission);
        Some(())
    }
}

/// The rest of a message chunk is empty, or has properties in the encoding of MQTT 5.
fn read_properties(mut input: Bytes) -> Option<PublishProperties> {
    let string = |input: &mut Bytes| input.try_get_u16().ok().and_then(|bytes| text(input, bytes));
    let mut properties = PublishProperties::default();
    // The Property Length is redundant.
    while input.try_get_u8().is_ok_and(|byte| byte >= 0x80) {}
    while let Ok(identifier) = input.try_get_u8() {
        match identifier {
            0x01 => properties.payload_is_utf8 = Some(input.try_get_u8().ok()? != 0),
            0x02 => properties.message_expiry_secs = Some(input.try_get_u32().ok()?),
            0x03 => properties.content_type = Some(string(&mut input)?),
            0x08 => properties.response_topic = Some(string(&mut input)?),
            0x09 => {
                let bytes = input.try_get_u16().ok()?;
                properties.correlation_data = Some(take(&mut input, bytes.into())?);
            }
            0x26 => properties.user_properties.push((string(&mut input)?, string(&mut input)?)),
            _ => return None,
        }
    }
    Some(properties)
}

fn is_stream(topic: &str) -> bool {
    topic.starts_with("$stream/")
}

fn take(input: &mut Bytes, bytes: usize) -> Option<Bytes> {
    (bytes <= input.len()).then(|| input.split_to(bytes))
}

fn text(input: &mut Bytes, bytes: u16) -> Option<ByteString> {
    std::str::from_utf8(&take(input, bytes.into())?).ok().map(ByteString::from)
}
