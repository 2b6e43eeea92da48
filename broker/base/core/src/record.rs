//! The format of a record. The log stores records as opaque bytes. Version 1 is for logs and frames that other brokers read;
//! version 2 is shorter, for a log that only one broker reads and writes.
//!
//! | field | bytes |
//! |---|---|
//! | version | 1, value 1 or 2 |
//! | kind | 1, value 1 |
//! | flags | 1: bits 0-1 QoS, 2 retain, 3 mark, 4 unique id follows, 5 properties follow, 6 (version 2 only) the unique id begins with the incarnation, 7 not for queues of groups |
//! | origin: member (version 1 only; else it is empty) | length, text |
//! | origin: incarnation | 8 |
//! | origin: producer, sequence | numbers |
//! | publish time | number, milliseconds since the Unix epoch |
//! | unique id | 16, if its flag is set; with bit 6 its lower half, a number |
//! | message | as `message/codec.rs` writes it |
//!
//! Numbers and lengths are unsigned LEB128, fixed-size integers little endian.

mod prefix;

pub use prefix::{RecordPrefix, have_same_producer};

use crate::binary::{FormatError, Reader, Writer};
use crate::member::{Incarnation, Member, MemberId};
use crate::message::Message;
use crate::message::codec::{MessageHead, read_message, write_message};
use crate::packet::QoS;
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;
use std::sync::Arc;

/// The newest format of a record that other brokers read.
pub const RECORD_VERSION: u8 = 1;
/// The newest format of a record that no other broker reads.
pub const COMPACT_VERSION: u8 = 2;

/// Who appended a record, and its number among the appends to this partition. Readers detect lost records by gaps in
/// `sequence`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The broker that appended it.
    pub member: Member,
    /// Number of the producer on that broker. After a fatal error the broker goes on with a new one.
    pub producer: u32,
    /// Counts the appends of this producer to this partition, from 0, without gaps.
    pub sequence: u64,
}

/// One record of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// One bit whose meaning depends on the log: see [`Self::is_unrouted`], [`Self::is_repair`] and [`Self::is_keyed_by_content`].
    pub mark: bool,
    /// Who appended it, and when in its sequence.
    pub origin: Origin,
    /// Identifies an attempt of a publish that must not come twice: the same in all its records.
    pub unique_id: Option<u128>,
    /// What was published. Shared: a publish has a record for each partition, and a record a delivery for each receiver.
    pub message: Arc<Message>,
}

const FLAG_RETAIN: u8 = 1 << 2;
const FLAG_MARK: u8 = 1 << 3;
const FLAG_UNIQUE_ID: u8 = 1 << 4;
const FLAG_PROPERTIES: u8 = 1 << 5;
const FLAG_OWN_UNIQUE_ID: u8 = 1 << 6;
const FLAG_SKIPS_GROUP_QUEUES: u8 = 1 << 7;
const FLAGS_KNOWN: u8 =
    0b11 | FLAG_SKIPS_GROUP_QUEUES | FLAG_RETAIN | FLAG_MARK | FLAG_UNIQUE_ID | FLAG_PROPERTIES;
/// The only kind of record: a message with its payload.
const KIND_MESSAGE: u8 = 1;

impl Record {
    /// In the message log: it was appended only because the routes of the partition were unknown.
    #[must_use]
    pub fn is_unrouted(&self) -> bool {
        self.mark
    }

    /// In the retained log: it repeats a message that a late record would hide. See [`crate::retained::copy`].
    #[must_use]
    pub fn is_repair(&self) -> bool {
        self.mark
    }

    /// In the log of a stream: its unique id is an idempotency key that covers only this topic and payload, for exactly ten minutes.
    #[must_use]
    pub fn is_keyed_by_content(&self) -> bool {
        self.mark
    }

    /// A message that has left the log, for a peer that takes messages as records. Nobody counts these records, so they
    /// have no origin.
    #[must_use]
    pub fn outside_log(message: Arc<Message>) -> Self {
        let member = Member { id: MemberId::new(""), incarnation: Incarnation(0) };
        let origin = Origin { member, producer: 0, sequence: 0 };
        Self { mark: false, origin, unique_id: None, message }
    }

    /// Writes the record in the newest format that other brokers read.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.encode_as(RECORD_VERSION)
    }

    /// Writes the record for a log that no other broker reads: without the member's id, which is always this broker's, and
    /// with a short unique id.
    #[must_use]
    pub fn encode_compact(&self) -> Bytes {
        self.encode_as(COMPACT_VERSION)
    }

    /// Appends what [`Self::encode`] returns.
    pub fn write(&self, writer: &mut Writer) {
        self.write_as(RECORD_VERSION, writer);
    }

    fn encode_as(&self, version: u8) -> Bytes {
        let mut writer = Writer::with_capacity(96 + self.message.bytes() + self.message.publisher.len());
        self.write_as(version, &mut writer);
        writer.finish()
    }

    fn write_as(&self, version: u8, writer: &mut Writer) {
        let message = &self.message;
        let is_compact = version == COMPACT_VERSION;
        let incarnation = self.origin.member.incarnation.0;
        let is_own_id = is_compact && self.unique_id.is_some_and(|id| halves(id).0 == incarnation);
        writer.u8(version);
        writer.u8(KIND_MESSAGE);
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        writer.u8(message.qos as u8
            | flag(message.retain, FLAG_RETAIN)
            | flag(self.mark, FLAG_MARK)
            | flag(message.skips_group_queues, FLAG_SKIPS_GROUP_QUEUES)
            | flag(self.unique_id.is_some(), FLAG_UNIQUE_ID)
            | flag(message.properties.is_some(), FLAG_PROPERTIES)
            | flag(is_own_id, FLAG_OWN_UNIQUE_ID));
        if !is_compact {
            writer.text(self.origin.member.id.as_str());
        }
        writer.u64(incarnation);
        writer.number(self.origin.producer.into());
        writer.number(self.origin.sequence);
        writer.number(message.publish_time_ms);
        match self.unique_id {
            Some(unique_id) if is_own_id => writer.number(halves(unique_id).1),
            Some(unique_id) => writer.u128(unique_id),
            None => {}
        }
        write_message(writer, message);
    }

    /// Reads a record of any format ever released. Payload and texts share the memory of `bytes`.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the record is damaged or from a newer version; the reader counts it and stops serving the
    /// partition rather than skip it.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = Reader::new(bytes);
        let Head { mark, skips_group_queues, origin, unique_id, message } = Head::read(&mut reader)?;
        let message = Arc::new(Message { skips_group_queues, ..read_message(&mut reader, message)? });
        reader.finish()?;
        Ok(Self { mark, origin, unique_id, message })
    }

    /// A record for nobody, which only moves the end of the log on. No queue takes a message of QoS 0.
    #[must_use]
    pub fn filler(origin: Origin, now_ms: u64) -> Self {
        let topic = TopicName::parse("lost").expect("a word is a topic");
        let message = Message::new(topic, Bytes::new(), QoS::AtMostOnce, ByteString::new(), now_ms);
        Self { mark: false, origin, unique_id: None, message: Arc::new(message) }
    }

    #[must_use]
    pub fn is_filler(&self) -> bool {
        self.message.qos == QoS::AtMostOnce
    }

    /// Reads only the origin of an encoded record, without its message.
    ///
    /// # Errors
    ///
    /// [`FormatError`] as of [`Record::decode`].
    pub fn origin_of(bytes: Bytes) -> Result<Origin, FormatError> {
        Ok(Head::read(&mut Reader::new(bytes))?.origin)
    }

    /// Reads only the unique id of an encoded record, without its message.
    ///
    /// # Errors
    ///
    /// [`FormatError`] as of [`Record::decode`].
    pub fn unique_id_of(bytes: Bytes) -> Result<Option<u128>, FormatError> {
        Ok(Head::read(&mut Reader::new(bytes))?.unique_id)
    }
}

/// Whether a record that was not decoded may be of a release to come. What other programs write rarely begins like that.
#[must_use]
pub fn is_of_newer_release(error: &FormatError) -> bool {
    matches!(error, FormatError::RecordVersion { version: 3..=7 })
}

/// The fields before the message.
struct Head {
    mark: bool,
    skips_group_queues: bool,
    origin: Origin,
    unique_id: Option<u128>,
    message: MessageHead,
}

impl Head {
    #[inline]
    fn read(reader: &mut Reader) -> Result<Self, FormatError> {
        let version = reader.u8("record version")?;
        let is_compact = version == COMPACT_VERSION;
        if !is_compact && version != RECORD_VERSION {
            return Err(FormatError::RecordVersion { version });
        }
        let kind = reader.u8("record kind")?;
        if kind != KIND_MESSAGE {
            return Err(FormatError::Unknown { field: "record kind", value: kind.into() });
        }
        let flags = reader.u8("record flags")?;
        let unknown = || FormatError::Unknown { field: "record flags", value: flags.into() };
        let known = if is_compact { FLAGS_KNOWN | FLAG_OWN_UNIQUE_ID } else { FLAGS_KNOWN };
        if flags & !known != 0 {
            return Err(unknown());
        }
        let qos = QoS::from_number(flags & 0b11).ok_or_else(unknown)?;
        let member =
            MemberId::new(&if is_compact { ByteString::new() } else { reader.text("origin member")? });
        let incarnation = Incarnation(reader.u64("origin incarnation")?);
        let producer = reader.number_u32("origin producer")?;
        let sequence = reader.number("origin sequence")?;
        let publish_time_ms = reader.number("publish time")?;
        let unique_id = match (flags & FLAG_UNIQUE_ID != 0, flags & FLAG_OWN_UNIQUE_ID != 0) {
            (false, _) => None,
            (true, false) => Some(reader.u128("unique id")?),
            (true, true) => Some(u128::from(incarnation.0) << 64 | u128::from(reader.number("unique id")?)),
        };
        let origin = Origin { member: Member { id: member, incarnation }, producer, sequence };
        let (retain, has_properties) = (flags & FLAG_RETAIN != 0, flags & FLAG_PROPERTIES != 0);
        let message = MessageHead { qos, retain, has_properties, publish_time_ms };
        let skips_group_queues = flags & FLAG_SKIPS_GROUP_QUEUES != 0;
        Ok(Self { mark: flags & FLAG_MARK != 0, skips_group_queues, origin, unique_id, message })
    }
}

/// Upper half (the incarnation of the broker that gave it) and lower half (a counter) of a unique id.
#[must_use]
pub fn halves(unique_id: u128) -> (u64, u64) {
    let half = |bits: u128| u64::try_from(bits & u128::from(u64::MAX)).expect("the upper half is cut off");
    (half(unique_id >> 64), half(unique_id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packet::PublishProperties;
    use proptest::prelude::*;

    fn record(properties: Option<Box<PublishProperties>>, unique_id: Option<u128>) -> Record {
        Record {
            mark: unique_id.is_some(),
            origin: Origin {
                member: Member {
                    id: MemberId::new("broker-0"),
                    incarnation: Incarnation(0x0102_0304_0506_0708),
                },
                producer: 1,
                sequence: 300,
            },
            unique_id,
            message: Arc::new(Message {
                topic: TopicName::parse("a/b").unwrap(),
                payload: Bytes::from_static(b"hi"),
                qos: QoS::AtLeastOnce,
                retain: false,
                properties,
                publisher: "pub".into(),
                publish_time_ms: 1_700_000_000_000,
                skips_group_queues: false,
            }),
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn version_1_keeps_its_bytes() {
        let plain = record(None, None);
        let full = record(
            Some(Box::new(PublishProperties {
                payload_is_utf8: Some(true),
                message_expiry_secs: Some(60),
                content_type: Some("t".into()),
                response_topic: Some("r".into()),
                correlation_data: Some(Bytes::from_static(&[9])),
                subscription_identifiers: Vec::new(),
                user_properties: vec![("k".into(), "v".into())],
            })),
            Some(7),
        );

        let stored = [
            (
                plain,
                "010101086272 6f6b65722d30 0807060504030201 01 ac02 80d095ffbc31 03707562 03612f62 026869",
            ),
            (
                full,
                "010139086272 6f6b65722d30 0807060504030201 01 ac02 80d095ffbc31 07000000000000000000000000000000 \
                 03707562 03612f62 12 0101 023c 030174 040172 050109 06016b0176 026869",
            ),
        ];
        for (record, bytes) in stored {
            assert_eq!(hex(&record.encode()), bytes.replace(' ', ""));
            assert_eq!(Record::unique_id_of(record.encode()), Ok(record.unique_id));
            assert_eq!(Record::decode(record.encode()), Ok(record));
        }
    }

    /// As a broker reads it that wrote it in version 2.
    fn nameless(mut record: Record) -> Record {
        record.origin.member.id = MemberId::new("");
        record
    }

    #[test]
    fn version_2_keeps_its_bytes() {
        let own = 0x0102_0304_0506_0708_u128 << 64 | 300;
        let stored = [
            (record(None, None), "020101 0807060504030201 01 ac02 80d095ffbc31 03707562 03612f62 026869"),
            (
                record(None, Some(own)),
                "020159 0807060504030201 01 ac02 80d095ffbc31 ac02 03707562 03612f62 026869",
            ),
            (
                record(None, Some(7)),
                "020119 0807060504030201 01 ac02 80d095ffbc31 07000000000000000000000000000000 \
                 03707562 03612f62 026869",
            ),
        ];
        for (record, bytes) in stored {
            assert_eq!(hex(&record.encode_compact()), bytes.replace(' ', ""));
            assert_eq!(Record::unique_id_of(record.encode_compact()), Ok(record.unique_id));
            assert_eq!(Record::decode(record.encode_compact()), Ok(nameless(record)));
        }
    }

    #[test]
    fn a_compact_record_costs_at_most_36_bytes_beyond_what_the_client_sent() {
        let own = 0x0102_0304_0506_0708_u128 << 64 | u128::from(u32::MAX);
        for unique_id in [None, Some(own)] {
            let record = record(None, unique_id);
            let sent = record.message.bytes() + record.message.publisher.len();

            let cost = record.encode_compact().len() - sent;
            assert!(cost <= 36, "{cost}");
        }
    }

    #[test]
    fn a_damaged_record_is_refused_at_every_length() {
        for bytes in [record(None, Some(1)).encode(), record(None, Some(1)).encode_compact()] {
            for length in 0..bytes.len() {
                assert!(Record::decode(bytes.slice(..length)).is_err(), "cut to {length} bytes");
            }
        }
    }

    #[test]
    fn a_record_of_another_kind_is_refused_by_name() {
        for record in [record(None, None).encode(), record(None, None).encode_compact()] {
            let mut bytes = record.to_vec();
            bytes[1] = 2;

            let unknown = FormatError::Unknown { field: "record kind", value: 2 };
            assert_eq!(Record::decode(bytes.into()), Err(unknown));
        }
    }

    #[test]
    fn only_the_next_record_versions_count_as_a_newer_release() {
        for (version, is_newer) in [(0, false), (3, true), (7, true), (8, false)] {
            let error = Record::decode(vec![version].into()).unwrap_err();

            assert_eq!(is_of_newer_release(&error), is_newer, "{error}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..96)) {
            for version in [RECORD_VERSION, COMPACT_VERSION] {
                let mut versioned = vec![version];
                versioned.extend(&bytes);
                let _ = Record::decode(versioned.into());
            }
            let _ = Record::decode(bytes.into());
        }
    }
}
