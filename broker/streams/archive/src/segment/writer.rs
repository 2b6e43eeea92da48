//! Messages to a Parquet file.

use super::footer::{self, Group};
use super::{SCHEMA, SegmentError};
use bytes::Bytes;
use bytestring::ByteString;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::data_type::{
    BoolType, ByteArray, ByteArrayType, DataType, FixedLenByteArrayType, Int32Type, Int64Type,
};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;
use std::ops::Range;
use std::sync::Arc;
use tidemill_core::partition::Offset;
use tidemill_core::stream::entry::{Entry, Guarantee, Run};
use tidemill_core::stream::segment::Seal;
use xxhash_rust::xxh3::xxh3_64;

/// A row group ends with the message that fills this much memory: a reader decodes all of it for any one message.
const GROUP_BYTES: usize = 4 << 20;
/// What a message counts beside its texts. It also limits a group to 32,768 rows.
const ROW_BYTES: usize = 128;
/// A message that was read keeps its whole page in memory.
const PAGE_BYTES: usize = 256 << 10;

pub(crate) fn write(offsets: Range<Offset>, runs: &[Arc<Run>]) -> Result<(Bytes, Seal), SegmentError> {
    let schema = Arc::new(parse_message_type(SCHEMA)?);
    let mut file = SerializedFileWriter::new(Vec::new(), schema, Arc::new(build_properties()?))?;
    let mut entries =
        runs.iter().flat_map(|run| &run.entries).filter(|entry| offsets.contains(&entry.offset)).peekable();
    let mut groups = Vec::new();
    let (mut first_offset, mut first_byte) = (offsets.start, 0);
    loop {
        let rows = take_group(&mut entries);
        let Some(last) = rows.last() else { break };
        Columns { group: file.next_row_group()?, rows: &rows }.write_all()?;
        file.flush().map_err(ParquetError::from)?;
        let (end_offset, end_byte) =
            (entries.peek().map_or(offsets.end, |next| next.offset), file.inner().len());
        groups.push(Group {
            offsets: first_offset..end_offset,
            bytes: first_byte as u64..end_byte as u64,
            checksum: xxh3_64(&file.inner()[first_byte..]),
            last: last.timestamp,
        });
        (first_offset, first_byte) = (end_offset, end_byte);
    }
    for pair in footer::build_keys(&groups) {
        file.append_key_value_metadata(pair);
    }
    let bytes = file.into_inner()?;
    let seal = footer::seal_of(&bytes)?;
    Ok((bytes.into(), seal))
}

fn take_group<'a>(entries: &mut impl Iterator<Item = &'a Entry>) -> Vec<&'a Entry> {
    let (mut rows, mut bytes) = (Vec::new(), 0);
    while bytes < GROUP_BYTES
        && let Some(entry) = entries.next()
    {
        bytes += ROW_BYTES + entry.message.queue_bytes();
        rows.push(entry);
    }
    rows
}

fn build_properties() -> Result<WriterProperties, ParquetError> {
    // Indexes of pages would lie between the last group and the footer, where no checksum covers them.
    let mut builder = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(1)?))
        .set_data_page_size_limit(PAGE_BYTES)
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::Chunk)
        .set_offset_index_disabled(true);
    for column in ["topic", "publisher", "qos", "deliveries", "content_type"] {
        builder = builder.set_column_dictionary_enabled(column.into(), true);
    }
    for column in ["payload", "properties"] {
        builder = builder.set_column_statistics_enabled(column.into(), EnabledStatistics::None);
    }
    Ok(builder.set_column_encoding("offset".into(), Encoding::DELTA_BINARY_PACKED).build())
}

struct Columns<'a> {
    group: SerializedRowGroupWriter<'a, Vec<u8>>,
    rows: &'a [&'a Entry],
}

impl Columns<'_> {
    /// In the order of [`SCHEMA`].
    fn write_all(mut self) -> Result<(), ParquetError> {
        let text = |text: &ByteString| ByteArray::from(text.as_bytes().clone());
        self.required::<FixedLenByteArrayType>(|row| row.timestamp.0.to_be_bytes().to_vec().into())?;
        self.required::<Int64Type>(|row| row.timestamp.ms().cast_signed())?;
        self.required::<Int64Type>(|row| row.offset.cast_signed())?;
        self.required::<ByteArrayType>(|row| text(row.message.topic.text()))?;
        self.required::<ByteArrayType>(|row| text(&row.message.publisher))?;
        self.required::<Int64Type>(|row| row.message.publish_time_ms.cast_signed())?;
        self.required::<Int32Type>(|row| row.message.qos as i32)?;
        self.required::<BoolType>(|row| row.message.retain)?;
        self.optional(|row| Some(Guarantee::of(&row.message)?.to_string().into_bytes().into()))?;
        self.optional(|row| row.message.properties.as_ref()?.content_type.as_ref().map(text))?;
        self.required::<ByteArrayType>(|row| row.message.payload.clone().into())?;
        self.optional(|row| Some(row.message.properties.as_ref()?.encode().into()))?;
        self.group.close().map(drop)
    }

    fn required<T: DataType>(&mut self, value: impl Fn(&Entry) -> T::T) -> Result<(), ParquetError> {
        let values: Vec<_> = self.rows.iter().copied().map(value).collect();
        self.write_next::<T>(&values, None)
    }

    fn optional(&mut self, value: impl Fn(&Entry) -> Option<ByteArray>) -> Result<(), ParquetError> {
        let (mut values, mut levels) = (Vec::new(), Vec::with_capacity(self.rows.len()));
        for value in self.rows.iter().copied().map(value) {
            levels.push(value.is_some().into());
            values.extend(value);
        }
        self.write_next::<ByteArrayType>(&values, Some(&levels))
    }

    fn write_next<T: DataType>(
        &mut self,
        values: &[T::T],
        levels: Option<&[i16]>,
    ) -> Result<(), ParquetError> {
        let mut column = self.group.next_column()?.expect("the schema has every column that is written");
        column.typed::<T>().write_batch(values, levels, None)?;
        column.close()
    }
}
