//! The records of the index topic: one for each block, without a key.
//!
//! Value: version, the topic ID of the message log, the block's first offset and end offset, then its length-prefixed
//! bytes. Without the topic ID, the blocks of a deleted log would hide the records of a recreated one.

use bytes::Bytes;
use bytestring::ByteString;
use tidemill_core::binary::{FormatError, Reader, Writer};
use tidemill_core::queue::queue_index::Block;

const VERSION: u8 = 1;
/// Bytes of a record in addition to those of its block, at most.
pub(super) const OVERHEAD_BYTES: usize = 48;

/// The id of the log's topic; empty if this Kafka gives none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LogTopic(pub(super) ByteString);

pub(super) fn encode(log: &LogTopic, block: &Block) -> Bytes {
    let mut writer = Writer::versioned(VERSION, OVERHEAD_BYTES + block.bytes.len());
    writer.text(&log.0);
    writer.u64(block.first);
    writer.u64(block.end);
    writer.bytes(&block.bytes);
    writer.finish()
}

pub(super) fn decode(record: Bytes) -> Result<(LogTopic, Block), FormatError> {
    let mut reader = Reader::new(record);
    let version = reader.u8("index version")?;
    if version != VERSION {
        return Err(FormatError::Unknown { field: "index version", value: version.into() });
    }
    let log = LogTopic(reader.text("log of a block")?);
    let (first, end) = (reader.u64("first offset")?, reader.u64("end of a block")?);
    let bytes = reader.bytes("block")?;
    reader.finish()?;
    Ok((log, Block { first, end, bytes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_keeps_its_bytes() {
        let block = Block { first: 0x0102, end: 0x0203, bytes: Bytes::from_static(b"b") };
        let log = LogTopic("id".into());

        let record = encode(&log, &block);

        assert_eq!(record, b"\x01\x02id\x02\x01\0\0\0\0\0\0\x03\x02\0\0\0\0\0\0\x01b"[..]);
        assert_eq!(decode(record.clone()), Ok((log, block)));
        assert!(decode(record.slice(..record.len() - 1)).is_err());
        assert!(decode(Bytes::from_static(b"a line of text")).is_err());
    }
}
