//! One row group to messages. Their texts and payloads stay in the pages that were decompressed.

use super::SegmentError;
use super::footer::Footer;
use bytes::{Buf, Bytes};
use bytestring::ByteString;
use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::{
    BoolType, ByteArray, ByteArrayType, DataType, FixedLenByteArrayType, Int32Type, Int64Type,
};
use parquet::errors::ParquetError;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::reader::{ChunkReader, Length, SerializedPageReader};
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::packet::{PublishProperties, QoS};
use tidemill_core::stream::entry::{Entry, Run};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::topic::TopicName;
use xxhash_rust::xxh3::xxh3_64;

const INVALID: SegmentError = SegmentError::Invalid { part: "row group" };

/// Decodes the group that [`Footer::find`] has named from its `bytes`.
pub(crate) fn read(footer: &Footer, index: usize, bytes: Bytes) -> Result<Run, SegmentError> {
    let group = footer.groups.get(index).ok_or(INVALID)?;
    if xxh3_64(&bytes) != group.checksum {
        return Err(SegmentError::Checksum { part: "a row group" });
    }
    let metadata = footer.metadata.row_group(index);
    let rows = usize::try_from(metadata.num_rows()).map_err(|_| INVALID)?;
    let columns = Columns { metadata, rows, excerpt: Arc::new(Excerpt { start: group.bytes.start, bytes }) };
    Ok(Run { offsets: group.offsets.clone(), entries: columns.read_all()? })
}

struct Columns<'a> {
    metadata: &'a RowGroupMetaData,
    rows: usize,
    excerpt: Arc<Excerpt>,
}

impl Columns<'_> {
    fn read_all(&self) -> Result<Vec<Entry>, SegmentError> {
        let mut timestamps = self.read::<FixedLenByteArrayType>("timestamp", None)?;
        let mut offsets = self.read::<Int64Type>("offset", None)?;
        let mut topics = self.read::<ByteArrayType>("topic", None)?;
        let mut publishers = self.read::<ByteArrayType>("publisher", None)?;
        let mut publish_times = self.read::<Int64Type>("publish_time", None)?;
        let mut qos = self.read::<Int32Type>("qos", None)?;
        let mut retains = self.read::<BoolType>("retain", None)?;
        let mut payloads = self.read::<ByteArrayType>("payload", None)?;
        let mut levels = Vec::with_capacity(self.rows);
        let mut properties = self.read::<ByteArrayType>("properties", Some(&mut levels))?;
        let text = |value: ByteArray| ByteString::try_from(Bytes::from_owner(value)).ok();
        let mut next_entry = |level: i16| {
            let message = Message {
                topic: TopicName::parse(text(topics.next()?)?).ok()?,
                payload: Bytes::from_owner(payloads.next()?),
                qos: QoS::from_number(qos.next()?.try_into().ok()?)?,
                retain: retains.next()?,
                properties: match level {
                    0 => None,
                    _ => {
                        Some(Box::new(PublishProperties::decode(Bytes::from_owner(properties.next()?)).ok()?))
                    }
                },
                publisher: text(publishers.next()?)?,
                publish_time_ms: publish_times.next()?.cast_unsigned(),
                skips_group_queues: false,
            };
            Some(Entry {
                offset: offsets.next()?.cast_unsigned(),
                timestamp: Timestamp(u128::from_be_bytes(timestamps.next()?.data().try_into().ok()?)),
                message: Arc::new(message),
            })
        };
        let mut entries = Vec::with_capacity(self.rows);
        entries.extend(levels.into_iter().map_while(&mut next_entry));
        if entries.len() == self.rows { Ok(entries) } else { Err(INVALID) }
    }

    /// For an optional column, `levels` gets a 1 for each row with a value and a 0 for the others.
    fn read<T: DataType>(
        &self,
        name: &str,
        levels: Option<&mut Vec<i16>>,
    ) -> Result<std::vec::IntoIter<T::T>, SegmentError> {
        let column = self
            .metadata
            .columns()
            .iter()
            .find(|column| column.column_descr().name() == name)
            .ok_or(INVALID)?;
        let pages = SerializedPageReader::new(Arc::clone(&self.excerpt), column, self.rows, None)?;
        let mut values = Vec::with_capacity(self.rows);
        ColumnReaderImpl::<T>::new(column.column_descr_ptr(), Box::new(pages)).read_records(
            self.rows,
            levels,
            None,
            &mut values,
        )?;
        Ok(values.into_iter())
    }
}

/// A part of a file, addressed by the positions in the whole.
struct Excerpt {
    start: u64,
    bytes: Bytes,
}

impl Length for Excerpt {
    fn len(&self) -> u64 {
        self.start + self.bytes.remaining() as u64
    }
}

impl ChunkReader for Excerpt {
    type T = <Bytes as ChunkReader>::T;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        self.bytes.get_read(start.wrapping_sub(self.start))
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.bytes.get_bytes(start.wrapping_sub(self.start), length)
    }
}
