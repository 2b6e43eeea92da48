//! Compares and copies the start of encoded records without decoding it.

use super::{RECORD_VERSION, Record};
use crate::binary::{Writer, peek_number};
use bytes::Bytes;

/// The version, the kind and the flags.
const FIXED_BYTES: usize = 3;

/// The encoded fields of a record before its payload. They are equal for all messages of a burst.
#[derive(Debug)]
pub struct RecordPrefix(Bytes);

impl RecordPrefix {
    /// `encoded` is the encoding of `record`.
    #[must_use]
    pub fn of(record: &Record, mut encoded: Bytes) -> Self {
        let payload_bytes = record.message.payload.len();
        let length_bytes = payload_bytes.max(1).ilog2() as usize / 7 + 1;
        encoded.truncate(encoded.len() - payload_bytes - length_bytes);
        Self(encoded)
    }

    /// Appends the record with this prefix and `payload`.
    #[inline]
    pub fn write(&self, payload: &[u8], writer: &mut Writer) {
        writer.encoded(&self.0);
        writer.bytes(payload);
    }

    /// The position of the payload, if `encoded` is a complete record with this prefix.
    #[inline]
    #[must_use]
    pub fn payload_start(&self, encoded: &[u8]) -> Option<usize> {
        let (length, length_bytes) = peek_number(encoded.strip_prefix(&*self.0)?, "payload").ok()?;
        let start = self.0.len() + length_bytes;
        (length == (encoded.len() - start) as u64).then_some(start)
    }
}

/// Whether two records of version 1 have the same flags, broker and producer.
#[must_use]
pub fn have_same_producer(first: &[u8], second: &[u8]) -> bool {
    producer_prefix(first).is_some_and(|prefix| prefix[0] == RECORD_VERSION && second.starts_with(prefix))
}

fn producer_prefix(encoded: &[u8]) -> Option<&[u8]> {
    let number_at = |position| peek_number(encoded.get(position..)?, "origin").ok();
    let (member_bytes, length_bytes) = number_at(FIXED_BYTES)?;
    let producer =
        usize::try_from(member_bytes).ok()?.checked_add(FIXED_BYTES + length_bytes + size_of::<u64>())?;
    let (_, producer_bytes) = number_at(producer)?;
    encoded.get(..producer + producer_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Incarnation, Member, MemberId};
    use crate::record::Origin;
    use std::sync::Arc;

    fn record(incarnation: u64, producer: u32, sequence: u64, payload_bytes: usize) -> Record {
        let member = Member { id: MemberId::new("mq-0"), incarnation: Incarnation(incarnation) };
        let mut record = Record::filler(Origin { member, producer, sequence }, 1);
        Arc::make_mut(&mut record.message).payload = vec![7; payload_bytes].into();
        record
    }

    #[test]
    fn a_prefix_agrees_with_the_codec_for_each_payload_length() {
        let records = [0, 1, 127, 128, 16_383, 16_384].map(|bytes| record(1, 1, 0, bytes));
        for prefix in records.iter().map(|first| RecordPrefix::of(first, first.encode())) {
            for other in &records {
                let (encoded, mut writer) = (other.encode(), Writer::default());
                prefix.write(&other.message.payload, &mut writer);
                assert_eq!(writer.finish(), encoded);
                assert_eq!(encoded.slice(prefix.payload_start(&encoded).unwrap()..), other.message.payload);
                assert_eq!(prefix.payload_start(&encoded[..encoded.len() - 1]), None);
                assert_eq!(prefix.payload_start(&encoded.repeat(2)), None);
            }
            assert_eq!(prefix.payload_start(&record(1, 1, 1, 0).encode()), None);
        }
    }

    #[test]
    fn a_producer_is_identified_by_its_incarnation_and_its_number() {
        let first = record(1, 128, 0, 0).encode();
        let others = [record(1, 128, 9, 9), record(1, 256, 0, 0), record(2, 128, 0, 0)];
        assert_eq!(others.map(|other| have_same_producer(&first, &other.encode())), [true, false, false]);
        assert!((0..18).all(|length| !have_same_producer(&first[..length], &first)));
    }
}
