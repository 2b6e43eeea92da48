//! Encodes record batches of format 2.
//!
//! The encoder of `kafka-protocol` keeps headers in a map. It would drop a repeated MQTT user property.

use crate::{ExternalRecord, RECORD_HEADER};
use bytes::{BufMut, Bytes};
use std::io::{self, Write};
use std::sync::Arc;
use tidemill_contract::config::Compression;

pub(super) const HEADER_BYTES: usize = 61;
/// An upper limit of the lengths, deltas and header name of a log record.
const RECORD_OVERHEAD_BYTES: usize = 40;
/// The positions of the batch length and the checksum. Each covers the bytes after it.
const LENGTH: std::ops::Range<usize> = 8..12;
const CHECKSUM: std::ops::Range<usize> = 17..21;

/// A record for a [`NativeProducer`](super::NativeProducer). Cloning it copies no content.
#[derive(Clone)]
pub enum Record {
    Log {
        key: Option<Bytes>,
        value: Bytes,
    },
    /// It has no value. `header` is the value of [`RECORD_HEADER`].
    Tombstone {
        key: Bytes,
        header: Bytes,
    },
    External(Arc<dyn ExternalRecord>),
}

/// The numbers by which Kafka recognizes a repeated batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Numbers {
    pub(super) producer_id: i64,
    pub(super) epoch: i16,
    pub(super) sequence: i32,
}

pub(super) struct Batch {
    pub(super) partition: u16,
    pub(super) numbers: Numbers,
    pub(super) records: Vec<Record>,
    /// External records keep their own timestamps.
    pub(super) keeps_timestamps: bool,
}

impl Record {
    /// An upper limit of its size in a batch.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Log { key, value } => {
                key.as_ref().map_or(0, Bytes::len) + value.len() + RECORD_OVERHEAD_BYTES
            }
            Self::Tombstone { key, header } => key.len() + header.len() + RECORD_OVERHEAD_BYTES,
            Self::External(record) => record.bytes(),
        }
    }

    fn put_content(&self, out: &mut Vec<u8>) {
        let (key, value) = match self {
            Self::Log { key, value } => (key.as_deref(), Some(&value[..])),
            Self::Tombstone { key, .. } => (Some(&key[..]), None),
            Self::External(record) => (record.key(), record.value()),
        };
        put_field(out, key);
        put_field(out, value);
        let mut headers = 0;
        self.for_each_header(&mut |_, _| headers += 1);
        put_varint(out, headers);
        self.for_each_header(&mut |name, value| {
            put_field(out, Some(name.as_bytes()));
            put_field(out, Some(value));
        });
    }

    fn for_each_header(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        match self {
            Self::Log { .. } => {}
            Self::Tombstone { header, .. } => visit(RECORD_HEADER, header),
            Self::External(record) => record.for_each_header(visit),
        }
    }
}

impl Batch {
    pub(super) fn encode(&self, compression: Compression, now_ms: i64) -> Bytes {
        let timestamp = |record: &Record| match record {
            Record::External(record) if self.keeps_timestamps && record.timestamp_ms() > 0 => {
                record.timestamp_ms()
            }
            Record::External(_) | Record::Log { .. } | Record::Tombstone { .. } => now_ms,
        };
        let first_ms = self.records.first().map_or(now_ms, timestamp);
        let mut out =
            Vec::with_capacity(HEADER_BYTES + self.records.iter().map(Record::bytes).sum::<usize>());
        out.resize(HEADER_BYTES, 0);
        let mut body = Vec::new();
        for (offset_delta, record) in (0..).zip(&self.records) {
            body.clear();
            body.reserve(record.bytes());
            body.push(0);
            put_varint(&mut body, timestamp(record) - first_ms);
            put_varint(&mut body, offset_delta);
            record.put_content(&mut body);
            put_field(&mut out, Some(&body));
        }
        let mut attributes = 0;
        // Compression must not make a batch exceed the limit of the topic.
        if let Ok(Some((codec, compressed))) = compress(compression, &out[HEADER_BYTES..])
            && HEADER_BYTES + compressed.len() < out.len()
        {
            attributes = codec;
            out.truncate(HEADER_BYTES);
            out.extend(compressed);
        }

        let (count, length) = (self.records.len() as i32, (out.len() - LENGTH.end) as i32);
        let mut header = &mut out[LENGTH.start..HEADER_BYTES];
        header.put_i32(length);
        header.put_i32(-1); // leader epoch
        header.put_u8(2); // format
        header.put_u32(0); // checksum
        header.put_i16(attributes);
        header.put_i32(count - 1);
        header.put_i64(first_ms);
        header.put_i64(self.records.iter().map(timestamp).fold(first_ms, i64::max));
        header.put_i64(self.numbers.producer_id);
        header.put_i16(self.numbers.epoch);
        header.put_i32(self.numbers.sequence);
        header.put_i32(count);
        let checksum = crc32c::crc32c(&out[CHECKSUM.end..]);
        out[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
        out.into()
    }
}

/// Returns Kafka's number of the codec, and the compressed bytes.
fn compress(compression: Compression, plain: &[u8]) -> io::Result<Option<(i16, Vec<u8>)>> {
    Ok(Some(match compression {
        Compression::None => return Ok(None),
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(plain)?;
            (1, encoder.finish()?)
        }
        Compression::Snappy => (2, snap::raw::Encoder::new().compress_vec(plain)?),
        Compression::Lz4 => {
            let frame = lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max64KB);
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(frame, Vec::new());
            encoder.write_all(plain)?;
            (3, encoder.finish()?)
        }
        Compression::Zstd => (4, zstd::bulk::compress(plain, zstd::DEFAULT_COMPRESSION_LEVEL)?),
    }))
}

fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put_varint(out, field.map_or(-1, |field| field.len() as i64));
    out.extend_from_slice(field.unwrap_or_default());
}

/// With zigzag encoding.
fn put_varint(out: &mut Vec<u8>, number: i64) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::records::RecordBatchDecoder;

    #[test]
    fn another_decoder_reads_a_batch() {
        let (key, value) = (Bytes::from("key"), Bytes::from(vec![7; 20_000]));
        let records = vec![
            Record::Log { key: None, value: value.clone() },
            Record::Tombstone { key: key.clone(), header: value.clone() },
        ];
        let limit = HEADER_BYTES + records.iter().map(Record::bytes).sum::<usize>();
        let numbers = Numbers { producer_id: 5, epoch: 6, sequence: 7 };
        let mut bytes =
            Batch { partition: 0, numbers, records, keeps_timestamps: true }.encode(Compression::None, 99);
        assert!(bytes.len() <= limit);

        let [log, tombstone] = RecordBatchDecoder::decode(&mut bytes).unwrap().records.try_into().unwrap();
        assert_eq!((log.producer_id, log.producer_epoch, log.sequence, log.timestamp), (5, 6, 7, 99));
        assert_eq!((log.key, log.value), (None, Some(value.clone())));
        assert_eq!((tombstone.key, tombstone.value, tombstone.sequence), (Some(key), None, 8));
        assert_eq!(Vec::from_iter(tombstone.headers), [(RECORD_HEADER.into(), Some(value))]);
    }
}
