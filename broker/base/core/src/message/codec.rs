//! The message encoding that log records, retained messages and peer frames share. Each of these adds its own header. A
//! will has no publisher or publish time yet, so it has a separate layout and shares only the properties.
//!
//! | field | bytes |
//! |---|---|
//! | publisher | length, text |
//! | topic | length, text; left out of a retained message, which is stored under its topic |
//! | properties | length, tagged fields; only if the head says that they follow |
//! | payload | length, bytes |
//!
//! Add new message data as a tagged field, which requires a change to this file only. Readers reject unknown tags, so a
//! broker may write a new tag only when all of its readers support it.
//!
//! A message in a peer frame: version (1), flags (bits 0-1 QoS, 2 retain, 3 properties follow), publish time (number),
//! then the fields above. Numbers and lengths are unsigned LEB128.

use super::Message;
use crate::binary::{FormatError, Reader, Writer};
use crate::packet::{PublishProperties, QoS};
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;

/// The newest format of a message alone.
const MESSAGE_VERSION: u8 = 1;
const FLAG_RETAIN: u8 = 1 << 2;
const FLAG_PROPERTIES: u8 = 1 << 3;
const FLAGS_KNOWN: u8 = 0b11 | FLAG_RETAIN | FLAG_PROPERTIES;

const PAYLOAD_FORMAT: u8 = 1;
const MESSAGE_EXPIRY: u8 = 2;
const CONTENT_TYPE: u8 = 3;
const RESPONSE_TOPIC: u8 = 4;
pub(crate) const CORRELATION_DATA: u8 = 5;
const USER_PROPERTY: u8 = 6;

/// What a head says about the message that follows it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MessageHead {
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    pub(crate) has_properties: bool,
    pub(crate) publish_time_ms: u64,
}

impl Message {
    /// Writes the message alone, in the newest format.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(MESSAGE_VERSION, 32 + self.bytes() + self.publisher.len());
        let retain = if self.retain { FLAG_RETAIN } else { 0 };
        let properties = if self.properties.is_some() { FLAG_PROPERTIES } else { 0 };
        writer.u8(self.qos as u8 | retain | properties);
        writer.number(self.publish_time_ms);
        write_message(&mut writer, self);
        writer.finish()
    }

    /// Reads what [`Self::encode`] wrote. Payload and texts share the memory of `bytes`.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the message is damaged or from a newer version.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8("message version")?;
        if version != MESSAGE_VERSION {
            return Err(FormatError::Unknown { field: "message version", value: version.into() });
        }
        let flags = reader.u8("message flags")?;
        let qos = QoS::from_number(flags & 0b11)
            .filter(|_| flags & !FLAGS_KNOWN == 0)
            .ok_or(FormatError::Unknown { field: "message flags", value: flags.into() })?;
        let head = MessageHead {
            qos,
            retain: flags & FLAG_RETAIN != 0,
            has_properties: flags & FLAG_PROPERTIES != 0,
            publish_time_ms: reader.number("publish time")?,
        };
        let message = read_message(&mut reader, head)?;
        reader.finish()?;
        Ok(message)
    }
}

impl PublishProperties {
    /// Writes the tagged fields alone, as a column of an archive has them.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::default();
        write_fields(&mut writer, self);
        writer.finish()
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: they are damaged or from a newer version.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        read_fields(bytes)
    }
}

/// Writes a message after its head.
pub(crate) fn write_message(writer: &mut Writer, message: &Message) {
    writer.text(&message.publisher);
    writer.text(message.topic.as_str());
    write_content(writer, message);
}

/// Writes a message that is stored under its topic, after its head.
pub(crate) fn write_message_without_topic(writer: &mut Writer, message: &Message) {
    writer.text(&message.publisher);
    write_content(writer, message);
}

fn write_content(writer: &mut Writer, message: &Message) {
    write_properties(writer, message.properties.as_deref());
    writer.bytes(&message.payload);
}

/// Reads what [`write_message`] wrote.
#[inline]
pub(crate) fn read_message(reader: &mut Reader, head: MessageHead) -> Result<Message, FormatError> {
    let publisher = reader.text("publisher")?;
    let topic = TopicName::parse(reader.text("topic")?).map_err(|_| FormatError::Text { field: "topic" })?;
    read_content(reader, head, publisher, topic)
}

/// Reads what [`write_message_without_topic`] wrote.
pub(crate) fn read_message_of_topic(
    reader: &mut Reader,
    head: MessageHead,
    topic: TopicName,
) -> Result<Message, FormatError> {
    let publisher = reader.text("publisher")?;
    read_content(reader, head, publisher, topic)
}

#[inline]
fn read_content(
    reader: &mut Reader,
    head: MessageHead,
    publisher: ByteString,
    topic: TopicName,
) -> Result<Message, FormatError> {
    let MessageHead { qos, retain, has_properties, publish_time_ms } = head;
    let properties = read_properties(reader, has_properties)?;
    let payload = reader.bytes("payload")?;
    Ok(Message {
        topic,
        payload,
        qos,
        retain,
        properties,
        publisher,
        publish_time_ms,
        skips_group_queues: false,
    })
}

/// Writes properties with their length, in a fixed order; nothing if there are none, which the head has to say.
pub(crate) fn write_properties(writer: &mut Writer, properties: Option<&PublishProperties>) {
    if let Some(properties) = properties {
        let mut fields = Writer::default();
        write_fields(&mut fields, properties);
        writer.bytes(&fields.finish());
    }
}

/// Reads what [`write_properties`] wrote, if the head says that they follow.
#[inline]
pub(crate) fn read_properties(
    reader: &mut Reader,
    has_properties: bool,
) -> Result<Option<Box<PublishProperties>>, FormatError> {
    if !has_properties {
        return Ok(None);
    }
    Ok(Some(Box::new(read_fields(reader.bytes("properties")?)?)))
}

fn write_fields(writer: &mut Writer, properties: &PublishProperties) {
    // Names every property, so that the compiler asks what becomes of a new one.
    let PublishProperties {
        payload_is_utf8,
        message_expiry_secs,
        content_type,
        response_topic,
        correlation_data,
        // They belong to a delivery, not to the message.
        subscription_identifiers: _,
        user_properties,
    } = properties;
    if let Some(is_utf8) = payload_is_utf8 {
        writer.u8(PAYLOAD_FORMAT);
        writer.u8(u8::from(*is_utf8));
    }
    if let Some(secs) = message_expiry_secs {
        writer.u8(MESSAGE_EXPIRY);
        writer.number((*secs).into());
    }
    if let Some(text) = content_type {
        writer.u8(CONTENT_TYPE);
        writer.text(text);
    }
    if let Some(text) = response_topic {
        writer.u8(RESPONSE_TOPIC);
        writer.text(text);
    }
    if let Some(data) = correlation_data {
        writer.u8(CORRELATION_DATA);
        writer.bytes(data);
    }
    for (name, value) in user_properties {
        writer.u8(USER_PROPERTY);
        writer.text(name);
        writer.text(value);
    }
}

fn read_fields(bytes: Bytes) -> Result<PublishProperties, FormatError> {
    let mut reader = Reader::new(bytes);
    let mut properties = PublishProperties::default();
    while !reader.is_empty() {
        match reader.u8("property")? {
            PAYLOAD_FORMAT => properties.payload_is_utf8 = Some(reader.u8("payload format")? == 1),
            MESSAGE_EXPIRY => properties.message_expiry_secs = Some(reader.number_u32("message expiry")?),
            CONTENT_TYPE => properties.content_type = Some(reader.text("content type")?),
            RESPONSE_TOPIC => properties.response_topic = Some(reader.text("response topic")?),
            CORRELATION_DATA => properties.correlation_data = Some(reader.bytes("correlation data")?),
            USER_PROPERTY => {
                let name = reader.text("user property")?;
                properties.user_properties.push((name, reader.text("user property")?));
            }
            tag => return Err(FormatError::Unknown { field: "property", value: tag.into() }),
        }
    }
    Ok(properties)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attach::ConnectionEpoch;
    use crate::member::{Incarnation, Member, MemberId, OwnerEpoch};
    use crate::packet::{Version, Will};
    use crate::record::{Origin, Record};
    use crate::retained::stored;
    use crate::state::hex;
    use crate::state::meta::SessionMeta;
    use crate::state::will::{self, StoredWill};
    use proptest::prelude::*;
    use std::sync::Arc;

    /// A message with every property there is.
    fn full() -> Message {
        let properties = PublishProperties {
            payload_is_utf8: Some(true),
            message_expiry_secs: Some(60),
            content_type: Some("t".into()),
            response_topic: Some("r".into()),
            correlation_data: Some(Bytes::from_static(&[9])),
            subscription_identifiers: Vec::new(),
            user_properties: vec![("k".into(), "v".into())],
        };
        Message {
            topic: TopicName::parse("a/b").unwrap(),
            payload: Bytes::from_static(b"hi"),
            qos: QoS::ExactlyOnce,
            retain: true,
            properties: Some(Box::new(properties)),
            publisher: "pub".into(),
            publish_time_ms: 1_700_000_000_000,
            skips_group_queues: false,
        }
    }

    #[test]
    fn every_property_is_kept_wherever_a_message_is_written() {
        let message = full();
        let member = Member { id: MemberId::new(""), incarnation: Incarnation(1) };
        let origin = Origin { member, producer: 1, sequence: 2 };
        let record = Record { mark: false, origin, unique_id: None, message: Arc::new(message.clone()) };
        let will = Will {
            topic: message.topic.clone(),
            payload: message.payload.clone(),
            qos: message.qos,
            retain: message.retain,
            delay_secs: 3,
            author: None,
            properties: message.properties.clone(),
        };
        let stored_will = StoredWill { session_expiry_secs: 300, will: will.clone() };
        let session = SessionMeta {
            expiry_secs: 300,
            disconnected_at_ms: None,
            user: None,
            is_anonymous: false,
            is_interrupted: false,
            version: Version::V5,
            created_at_ms: 5,
            connection: ConnectionEpoch { owner: OwnerEpoch(2), counter: 9 },
            will: Some(Box::new(will.clone())),
        };

        assert_eq!(Record::decode(record.encode()).unwrap(), record);
        assert_eq!(Record::decode(record.encode_compact()).unwrap(), record);
        assert_eq!(stored::decode(message.topic.clone(), stored::encode(&message)).unwrap(), message);
        assert_eq!(Message::decode(message.encode()).unwrap(), message, "in a frame");
        assert_eq!(will::decode(will::encode(&will)).unwrap(), will, "in a frame");
        assert_eq!(StoredWill::decode(stored_will.encode()).unwrap(), stored_will);
        assert_eq!(SessionMeta::decode(session.encode()).unwrap(), session);
    }

    #[test]
    fn a_message_alone_keeps_its_bytes() {
        let plain = Message { properties: None, retain: false, ..full() };
        let written = [
            (
                full(),
                "010e 80d095ffbc31 03707562 03612f62 12 0101 023c 030174 040172 050109 06016b0176 026869",
            ),
            (plain, "0102 80d095ffbc31 03707562 03612f62 026869"),
        ];

        for (message, bytes) in written {
            assert_eq!(hex(&message.encode()), bytes.replace(' ', ""));
            assert_eq!(Message::decode(message.encode()), Ok(message));
        }
    }

    #[test]
    fn a_damaged_message_is_refused_at_every_length() {
        let bytes = full().encode();
        for length in 0..bytes.len() {
            assert!(Message::decode(bytes.slice(..length)).is_err(), "cut to {length} bytes");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..96)) {
            let mut versioned = vec![MESSAGE_VERSION];
            versioned.extend(&bytes);
            let _ = Message::decode(versioned.into());
            let _ = Message::decode(bytes.into());
        }
    }
}
