//! A segment as a Parquet file. The state has the checksum of the footer and the footer those of the row groups, so no
//! byte reaches a decoder unchecked.

pub(crate) mod footer;
pub(crate) mod reader;
pub(crate) mod writer;

/// `time`, `deliveries` and `content_type` repeat parts of other columns for other tools, and are not read here.
const SCHEMA: &str = "message segment {
    required fixed_len_byte_array(16) timestamp (UUID);
    required int64 time (TIMESTAMP(MILLIS, true));
    required int64 offset;
    required binary topic (STRING);
    required binary publisher (STRING);
    required int64 publish_time (TIMESTAMP(MILLIS, true));
    required int32 qos;
    required boolean retain;
    optional binary deliveries (STRING);
    optional binary content_type (STRING);
    required binary payload;
    optional binary properties;
}";

#[derive(Debug, thiserror::Error)]
pub(crate) enum SegmentError {
    #[error("checksum mismatch in {part}")]
    Checksum { part: &'static str },
    #[error("cannot decode the {part}")]
    Invalid { part: &'static str },
    #[error("a segment was written by a newer version of the broker")]
    Newer,
    #[error(transparent)]
    Parquet(#[from] parquet::errors::ParquetError),
}
