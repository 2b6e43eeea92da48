//! The keys and values that an owner writes to the state store. Each key and each value starts with its version.
//!
//! Key: version, kind, then the parts of the kind. A queue is its kind (one byte), its name (length, text) and its
//! session number (8 bytes).
//!
//! | kind | parts | value |
//! |---|---|---|
//! | 1 | queue, filter | [`Subscription`](crate::queue::subscription::Subscription) |
//! | 2 | queue | [`StoredCursor`](cursor::StoredCursor) |
//! | 3 | queue | [`SessionMeta`](meta::SessionMeta) |
//! | 4 | queue, offset | [`Parked`](value::Parked), only up to storage format 3 |
//! | 5 | session, packet id | [`SessionOut`](value::SessionOut) |
//! | 6 | session, packet id | [`IncomingPublish`](crate::session::in_flight::IncomingPublish) |
//! | 7 | partition | [`PartitionOwner`](value::PartitionOwner) |
//! | 8 | session, connection (owner epoch, counter) | [`StoredWill`](will::StoredWill) |
//! | 9 | session, connection (owner epoch, counter) | [`WillDue`](will::WillDue) |
//! | 10 | session, filter | only a version: [`mark`](value::mark) |
//! | 11 | session, connection (owner epoch, counter) | a will that is being published, as kind 6 |
//! | 12 | offset | a [fence](crate::fence) |
//! | 13 | queue | [`GroupLifetime`](value::GroupLifetime) |
//! | 14 | stream, partition, part | see [`crate::stream::key`] |
//! | 15 | none | the backup ID of an [unfinished import](crate::transfer::IMPORT_MARKER) |
//! | 16 | end offset | [`MovedBlock`](crate::moved::block::MovedBlock) |
//!
//! Numbers and lengths are unsigned LEB128, fixed-size integers little endian.

pub mod cursor;
pub mod key;
pub mod meta;
pub mod migrate;
pub mod value;
pub mod will;

use crate::binary::{FormatError, Reader};
use bytes::Bytes;

/// The version of all keys, and of the values that have no newer one.
pub const STATE_VERSION: u8 = 1;
/// Up to here first bytes are kept for releases to come. What other programs write rarely begins like that.
const STATE_VERSION_LAST: u8 = 7;

/// Starts to read a key or value that has only version 1.
pub(crate) fn read_version_1(bytes: Bytes, field: &'static str) -> Result<Reader, FormatError> {
    let mut reader = Reader::new(bytes);
    match reader.u8(field)? {
        STATE_VERSION => Ok(reader),
        version => Err(FormatError::Unknown { field, value: version.into() }),
    }
}

/// Reads flags and refuses unknown ones.
pub(crate) fn read_flags(reader: &mut Reader, field: &'static str, known: u8) -> Result<u8, FormatError> {
    let flags = reader.u8(field)?;
    if flags & !known == 0 { Ok(flags) } else { Err(FormatError::Unknown { field, value: flags.into() }) }
}

pub(crate) fn flag(set: bool, bit: u8) -> u8 {
    if set { bit } else { 0 }
}

#[cfg(test)]
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
