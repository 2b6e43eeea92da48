//! The storage contract: ordered and durable logs, the state of partition groups, and retained messages.
//!
//! A store implements [`logs::Logs`], [`Log`] and [`state::State`], and declares its [`Capabilities`]. It treats records,
//! state entries and messages as opaque bytes. Every store passes the suite in `conformance`.
//! `docs/internals/stores.md` explains how to add one.

mod capabilities;
pub mod congestion;
pub mod intake;
mod local_recovery;
pub mod logs;
pub mod queue_index;
pub mod retained;
pub mod seek;
pub mod state;
pub mod truncation;

#[cfg(any(test, feature = "test-util"))]
pub mod conformance;
#[cfg(any(test, feature = "test-util"))]
pub mod memory;

pub use capabilities::{Capabilities, ReadFault};
pub use local_recovery::{LEAP, LocalRecovery, Loss};

use bytes::Bytes;
use futures::future::BoxFuture;
use tidemill_core::member::Member;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::Origin;

/// Append ended without a commit. There is no "unknown": the implementation repeats until it knows.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// This record can never be stored: it is too large for the log, or its partition is refused. The publisher is closed
    /// with 0x97; others go on.
    #[error("record of {bytes} bytes rejected by partition {partition}: {reason}")]
    Refused { partition: u16, bytes: usize, reason: String },
    /// The log cannot tell whether it will be stored. Every connection with unacknowledged durable publishes is closed; the
    /// log starts a new producer number by itself.
    #[error("producer failed: {reason}")]
    ProducerFailed { reason: String },
    /// The log is closed for good: the broker is stopping, or its storage failed (see [`logs::Logs::failed`]).
    #[error("message log is closed")]
    Closed,
}

/// Called exactly once, from a thread of the log, when the append is committed or will never be. It must not block, and
/// must not own the log: the log could then be dropped by its own thread. The offset is the lowest possible one if the log
/// was not told it.
pub type AppendDone = Box<dyn FnOnce(Result<Offset, AppendError>) + Send>;

/// Builds the bytes of a record once its place in the sequence of this producer and partition is known. It runs inside
/// `append`, under the partition's order: keep it short.
pub type BuildRecord<'a> = &'a mut dyn FnMut(Sequence) -> Bytes;

/// Place of a record among the appends of one producer to one partition; goes into the record's origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sequence {
    /// Producer number of this incarnation: 1 at start, +1 after each [`AppendError::ProducerFailed`].
    pub producer: u32,
    /// 0, 1, 2, … without gaps within this producer and partition.
    pub sequence: u64,
}

/// One record as read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRecord {
    /// Where it is. Increasing within a partition; gaps are legal.
    pub offset: Offset,
    /// What was appended.
    pub bytes: Bytes,
    /// When the log took it, milliseconds since the Unix epoch, as the log says (Kafka: `LogAppendTime`).
    pub append_time_ms: u64,
}

/// What a reader yields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadEvent {
    /// Records in offset order, at least one, at most [`READ_RECORDS_MAX`] and about [`READ_BYTES_MAX`].
    Records(Vec<StoredRecord>),
    /// Everything below this offset was yielded. Yielded once each time the reader reaches the end; the next call waits
    /// for a record. A reader fetches ahead, so the log may have grown long before this call.
    End(Offset),
}

/// Most records in one [`ReadEvent::Records`].
pub const READ_RECORDS_MAX: usize = 1_024;
/// Bytes after which [`ReadEvent::Records`] takes no further record (one record may be larger).
pub const READ_BYTES_MAX: usize = 1 << 20;

/// Reading failed. Nothing is skipped: the reader stands where it stood.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The position is below the start or above the end of the log: records were lost, or this is another log. The
    /// reader must not be repositioned silently: count the loss and decide.
    #[error("offset {offset} of partition {partition} is outside {start}..{end}")]
    OutOfRange {
        partition: u16,
        /// Where the reader stood.
        offset: Offset,
        /// First offset that is there.
        start: Offset,
        /// One past the last offset that is there.
        end: Offset,
    },
    /// The log cannot be read now; calling again can succeed.
    #[error("partition {partition} cannot be read: {reason}")]
    Unavailable { partition: u16, reason: String },
    /// The stored bytes are damaged at this place.
    #[error("partition {partition} is corrupt at offset {offset}: {reason}")]
    Damaged { partition: u16, offset: Offset, reason: String },
    /// The log is closed for good.
    #[error("message log is closed")]
    Closed,
}

/// Reads one partition forward from a position.
pub trait LogReader: Send {
    /// The next records, or the end. Waits at the end until a record is committed. Cancel-safe: a dropped call loses
    /// nothing, the next call continues where the last completed one ended. After an error the position is unchanged.
    fn next(&mut self) -> BoxFuture<'_, Result<ReadEvent, ReadError>>;

    /// Like [`Self::next`], for a caller that needs only the records at the offsets `wanted` (at least one, increasing, none
    /// below the reader's position). No wanted record below the last one yielded is left out; others may be among them. The
    /// next call goes on behind the last one yielded.
    fn next_of<'a>(&'a mut self, wanted: &'a [Offset]) -> BoxFuture<'a, Result<ReadEvent, ReadError>> {
        debug_assert!(!wanted.is_empty(), "the caller wants something");
        self.next()
    }
}

/// First and one-past-last offset of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// Nothing below is there.
    pub start: Offset,
    /// The next append gets this offset or a higher one.
    pub end: Offset,
}

/// Ordered, durable, partitioned records.
///
/// Order: two appends to one partition from one thread get offsets in the order of the calls. Durability: an append is
/// done when it would survive what the implementation promises (Kafka: acks=all; embedded: fdatasync; memory: nothing).
pub trait Log: Send + Sync + 'static {
    /// Appends one record to `partition`; answers through `done`, first offset or fatal, after the commit. Never waits:
    /// what it cannot send yet it keeps in order, bounded by the callers' windows; see [`Log::is_congested`].
    fn append(&self, partition: Partition, build: BuildRecord<'_>, done: AppendDone);

    /// Appends one record for each entry of `done`. `build` gets the index of that entry. The batch is not atomic.
    fn append_batch(
        &self,
        partition: Partition,
        build: &mut dyn FnMut(usize, Sequence) -> Bytes,
        done: Vec<AppendDone>,
    ) {
        for (index, done) in done.into_iter().enumerate() {
            self.append(partition, &mut |sequence| build(index, sequence), done);
        }
    }

    /// The properties of this log that its users must take into account.
    fn capabilities(&self) -> Capabilities;

    /// The recovery operations of a log that has one writer. `None` if [`Capabilities::multi_writer`] is set.
    fn local_recovery(&self) -> Option<&dyn LocalRecovery> {
        None
    }

    /// Whether the clock of the append times is wrong. Records must not be deleted because of their age then.
    fn has_wrong_clock(&self) -> bool {
        false
    }

    /// If the log keeps the trimmed records of its last segment: the age at which an append starts a new segment.
    fn segment_age(&self) -> Option<std::time::Duration> {
        None
    }

    /// Whether too many appends wait (back-pressure). Connections stop reading publishes from their sockets while it is
    /// true and look again after [`Log::until_uncongested`].
    fn is_congested(&self) -> bool;

    /// Completes when the log is no longer congested (at once if it is not).
    fn until_uncongested(&self) -> BoxFuture<'static, ()>;

    /// A reader of `partition` that starts at the first record at or after `from`.
    fn reader(&self, partition: Partition, from: Offset) -> Box<dyn LogReader>;

    /// A reader for the owner of `partition`, which stays at its end. The log may pass committed records to it from
    /// memory. No [`ReadEvent::End`] follows such records.
    fn follower(&self, partition: Partition, from: Offset) -> Box<dyn LogReader> {
        self.reader(partition, from)
    }

    /// Start and end of `partition`, asked from the log, not from a cache: the end is at or beyond every append that
    /// was done before the call, by any broker.
    fn bounds(&self, partition: Partition) -> BoxFuture<'static, Result<Bounds, ReadError>>;

    /// The end of [`Log::bounds`], with the same guarantee. It can take fewer requests.
    fn end_offset(&self, partition: Partition) -> BoxFuture<'static, Result<Offset, ReadError>> {
        let bounds = self.bounds(partition);
        Box::pin(async move { Ok(bounds.await?.end) })
    }

    /// Lets the log delete everything below `floor`. A floor below an earlier one changes nothing. The caller passes only a
    /// floor that is committed in the state.
    fn trim(&self, partition: Partition, floor: Offset) -> BoxFuture<'static, Result<(), ReadError>>;
}

impl dyn Log {
    /// [`LocalRecovery::admit`], if the log has it. A log with several writers always accepts appends.
    pub fn admit(&self, partition: Partition) {
        self.local_recovery().inspect(|recovery| recovery.admit(partition));
    }

    /// [`LocalRecovery::reject`], if the log has it. A log with several writers continues to accept appends.
    pub fn reject(&self, partition: Partition, reason: &str) {
        self.local_recovery().inspect(|recovery| recovery.reject(partition, reason));
    }
}

impl Sequence {
    /// The origin of a record that `member` appends at this place.
    #[must_use]
    pub fn origin(self, member: &Member) -> Origin {
        Origin { member: member.clone(), producer: self.producer, sequence: self.sequence }
    }
}
