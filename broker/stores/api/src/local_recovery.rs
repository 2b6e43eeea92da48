//! Recovery of a log that has one writer. Such a log can lose unsynced records in a power failure. Its broker can block
//! appends and move its end, so offsets are never reused.

use crate::ReadError;
use futures::future::BoxFuture;
use tidemill_core::partition::{Offset, Partition};

/// How far [`LocalRecovery::skip_unsynced`] moves the end. A power failure loses at most one segment, which has fewer
/// records than this.
pub const LEAP: Offset = 1 << 26;

/// Why acknowledged records may be treated as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The log decides. It agrees if its durability setting allows such a loss.
    Foreseen,
    /// An administrator has accepted the loss.
    Accepted,
}

/// See [`crate::Log::local_recovery`].
pub trait LocalRecovery: Send + Sync {
    /// Moves the end of `partition` up to `until`, an offset that the state refers to. Readers skip the offsets in
    /// between, and no record gets them. Changes nothing if the log does not end below `until`.
    ///
    /// # Errors
    ///
    /// `OutOfRange` for [`Loss::Foreseen`] if this log never loses acknowledged records. Log and state then do not belong
    /// together, and the partition must not be served.
    fn skip_lost(
        &self,
        partition: Partition,
        until: Offset,
        loss: Loss,
    ) -> BoxFuture<'static, Result<(), ReadError>>;

    /// If a power failure may have truncated `partition`, syncs the state and moves the end by [`LEAP`] beyond both the
    /// current end and `known_end`. No offset that a reader has seen is then reused. A second call changes nothing. Call
    /// it before [`Self::admit`].
    fn skip_unsynced(
        &self,
        partition: Partition,
        known_end: Offset,
    ) -> BoxFuture<'static, Result<(), ReadError>>;

    /// Completes when all committed state would survive a power failure.
    fn sync_state(&self) -> BoxFuture<'static, Result<(), ReadError>>;

    /// Allows appends to `partition`. The log may hold them from its start until the owner has checked log and state.
    fn admit(&self, partition: Partition);

    /// Fails further appends to `partition` with [`crate::AppendError::Refused`], until [`Self::admit`]. New records
    /// would hide which records are missing.
    fn reject(&self, partition: Partition, reason: &str);
}
