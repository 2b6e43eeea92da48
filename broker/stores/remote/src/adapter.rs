//! What a database must implement. An adapter neither retries nor queues, and it treats all bytes as opaque.
//!
//! A write is *confirmed* when it has the configured durability. A database can show data that no replica has, so a
//! response counts only after a confirmed write on the same connection.

use bytes::Bytes;
use futures::future::BoxFuture;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_store::{Bounds, Capabilities};

/// The number of lanes of a process. Each lane has one connection.
pub const LANES: usize = 8;
/// No offset, ID, token or call number is larger, so all of them fit a signed integer and a Lua number.
pub const NUMBER_MAX: u64 = (1 << 53) - 1;
/// A [`Connection::read`] adds no further entry to any page when all pages together have this many bytes.
pub const READ_CALL_BYTES: usize = 4 << 20;
/// A [`Page`] gets no further entry when it has this many.
pub const PAGE_ENTRIES: usize = 1_024;

/// A call failed. The texts are shown to users, and must not contain secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The call may or may not have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// Like `Unknown`. The cause is that too few replicas are online.
    #[error("{0}")]
    TooFewReplicas(String),
    /// The database has no space for the call. The connection stays in use.
    #[error("{0}")]
    Full(String),
    /// An administrator must act. The text names the setting or the config key, and the remedy, in about 200 bytes.
    #[error("{0}")]
    Unusable(String),
    /// The partition group has another token. The connection stays in use.
    #[error("another owner has opened the partition group")]
    Fenced,
    /// A check of [`Call`] failed. The next [`Connection::inspect`] shows what has changed.
    #[error("the store was replaced or has lost confirmed writes")]
    Changed,
}

/// The result of a call. If the caller drops it before it completes, the caller also drops the connection.
pub type Reply<'a, T> = BoxFuture<'a, Result<T, CallError>>;

/// One store in one database.
pub trait Adapter: Send + Sync + 'static {
    /// The name of the config section.
    fn kind(&self) -> &'static str;

    /// Finds the primary, connects and authenticates. It reads the credential files each time.
    fn connect(&self) -> Reply<'_, Box<dyn Connection>>;

    /// Whether [`Connection::append_to_reserve`] can succeed while the store is full.
    fn has_reserve(&self) -> bool {
        false
    }

    /// The default suits a database in which the logs and the state can only be rolled back together.
    fn capabilities(&self) -> Capabilities {
        Capabilities::SHARED
    }
}

/// Identifies a call. A lane is a series of calls of one process, one at a time, with increasing numbers.
///
/// Every method that takes a `Call` performs these steps atomically with its own work:
///
/// 1. If the store is missing or has another epoch, fail with [`CallError::Changed`].
/// 2. If the stored number of the lane, or 0, is below `confirmed`, fail with [`CallError::Changed`].
/// 3. If it is above `number`, fail with [`CallError::Unknown`]. The call was delayed, and nobody waits for it.
/// 4. Store `number` and the time, even if the number is stored already. Respond when that write is confirmed.
///
/// Methods that are marked as read-only omit step 4. A database that shows only durable data and has no transactions
/// across rows needs these steps only in [`Connection::ping`]. It must still detect repeated and delayed appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call {
    /// See [`StoreRecord::epoch`].
    pub epoch: u64,
    /// A random ID of the process.
    pub process: u64,
    /// Below [`LANES`].
    pub lane: u8,
    /// At least 1. Numbers can have gaps. Only a repeated append has the number of the call before it.
    pub number: u64,
    /// The number of the last confirmed call of this lane, or 0.
    pub confirmed: u64,
}

impl Call {
    /// The lane of all calls of [`Connection::ping`]. It carries no other numbered call.
    pub const PROBE_LANE: u8 = 0;
}

/// The identity of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreRecord {
    /// A random number that changes with each [`Connection::replace`] and [`Connection::rewrite`].
    pub epoch: u64,
    /// JSON that the adapter does not interpret.
    pub document: String,
}

/// The result of [`Connection::inspect`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Inspection {
    /// `None` if the store has not been created.
    pub record: Option<StoreRecord>,
    /// The stored number of each lane of the process, or 0. [`NUMBER_MAX`] for a lane that the adapter never stores.
    pub lanes: [u64; LANES],
    /// The current time of the clock behind [`Entry::time_ms`].
    pub now_ms: u64,
    /// The product and its version, such as `Valkey 9.1.0`.
    pub version: String,
    /// The number of replicas that a write waits for.
    pub replicas: Option<u16>,
    /// The memory or disk space in use.
    pub used_bytes: Option<u64>,
    /// The limit of `used_bytes`. The caller warns above 80 %.
    pub limit_bytes: Option<u64>,
    /// Texts without changing numbers, because each change is written to a Lease.
    pub warnings: Vec<String>,
}

/// Identifies a log in a store. Stream logs have random keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogKey(pub u64);

impl LogKey {
    /// The message log of the cluster.
    pub const MESSAGES: Self = Self(0);
    /// The retained messages, in one partition. Each entry has one record. Only this log gets [`Connection::forget`].
    pub const RETAINED: Self = Self(1);
}

/// A log and its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogInfo {
    pub key: LogKey,
    pub partitions: u16,
}

/// One partition of one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPartition {
    pub log: LogKey,
    pub partition: Partition,
}

/// New entries for one partition. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Append {
    pub at: LogPartition,
    pub entries: Vec<NewEntry>,
}

/// Consecutive records: up to 64 KiB, or one record of up to 9 MiB.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewEntry {
    /// The number of offsets that the entry takes, at least 1.
    pub count: u32,
    pub bytes: Bytes,
}

/// A stored entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The offset after its last record. This is its key.
    pub end: Offset,
    /// The time of the append in Unix milliseconds. It never decreases within a partition.
    pub time_ms: u64,
    pub bytes: Bytes,
}

/// Requests the entries that end above `from`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Read {
    pub at: LogPartition,
    pub from: Offset,
    /// The page gets no further entry when it has this many bytes. With 0, only the bounds are requested.
    pub bytes: usize,
    /// The call must be confirmed if the partition ends above this offset, or if this is `None`.
    pub confirmed_end: Option<Offset>,
}

impl Read {
    /// Whether the call must be confirmed if the partition ends at `end`.
    #[must_use]
    pub fn needs_confirmation(&self, end: Offset) -> bool {
        self.confirmed_end.is_none_or(|confirmed| end > confirmed)
    }
}

/// The response to a [`Read`]. The bounds and the entries are consistent with each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    pub bounds: Bounds,
    /// In order, without omissions, and none above `bounds.end`. Ignored if `from` is outside the bounds.
    pub entries: Vec<Entry>,
    /// A limit was reached, so further entries may exist. If false, the caller treats missing offsets as a gap.
    pub is_partial: bool,
}

/// Whether a bounded deletion must be called again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    Done,
    More,
}

/// The right to write the state of a partition group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ownership {
    pub group: PartitionGroup,
    /// Random, and never 0.
    pub token: u64,
}

/// The last commit of a partition group. Both fields are 0 for a new group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LastCommit {
    /// It continues across owners.
    pub number: u64,
    /// By the clock of [`Entry::time_ms`].
    pub time_ms: u64,
}

/// A part of the state of a partition group, of a few MiB at most.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StatePage {
    /// Keys and values in any order. A key may occur in several pages.
    pub entries: Vec<(Bytes, Bytes)>,
    /// The cursor for the next page. `None` on the last page.
    pub next: Option<Bytes>,
}

/// One commit. Each key occurs once. Keys have 2 to 60,002 bytes, and values have up to 9 MiB and can be empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Changes {
    /// One more than the number of the last commit.
    pub number: u64,
    pub puts: Vec<(Bytes, Bytes)>,
    pub deletes: Vec<Bytes>,
    /// Deletes the index blocks that end at or below the offset, before `blocks` are added. Each partition occurs once.
    /// After [`NUMBER_MAX`], new blocks can have any end.
    pub trims: Vec<(Partition, Offset)>,
    /// In order within a partition. A block replaces a stored block with the same end.
    pub blocks: Vec<(Partition, StoredBlock)>,
}

/// A block of the queue index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredBlock {
    /// Its key.
    pub end: Offset,
    pub bytes: Bytes,
}

/// What [`Connection::clean`] deletes, by the clock of [`Entry::time_ms`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// The data of logs that were deleted at least this long ago.
    pub deleted_logs: Duration,
    /// The lanes of processes that have written none of their lanes for this long.
    pub lanes: Duration,
}

/// A connection to the primary. The caller limits the duration of each call, and drops the connection after an error.
pub trait Connection: Send {
    /// Checks the role, the settings and the replicas of the server, and reads the identity and the lanes of `process`.
    /// It is the first call on each connection, and the probe repeats it every 5 s. It writes nothing.
    ///
    /// It fails with `TooFewReplicas` if no write could be confirmed, so that the data of a former primary is not
    /// mistaken for a loss. It fails with `Unusable` if only a part of the store exists.
    fn inspect(&mut self, process: u64) -> Reply<'_, Inspection>;

    /// Creates the store with the two fixed logs, unless it exists. Several brokers can call it at the same time.
    /// The write is confirmed.
    fn create<'a>(&'a mut self, record: &'a StoreRecord, partitioning: Partitioning) -> Reply<'a, ()>;

    /// If the store has the epoch `former`, replaces its record. In the same step, it sets the end of every partition to
    /// `(end / LEAP + 2) * LEAP`, so that lost offsets are not used again. The write is confirmed.
    fn replace<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()>;

    /// Like [`Self::replace`], but the ends of the partitions do not change.
    fn rewrite<'a>(&'a mut self, former: u64, record: &'a StoreRecord) -> Reply<'a, ()>;

    /// Performs only the steps of [`Call`]. The probe calls it every second.
    fn ping(&mut self, call: Call) -> Reply<'_, ()>;

    /// Appends at the end of each partition, and returns the former ends. `appends` is sorted by `at`, which is unique.
    /// The result is `None` for a partition that does not exist. A repeated call returns the result of the first one.
    fn append<'a>(&'a mut self, call: Call, appends: &'a [Append]) -> Reply<'a, Vec<Option<Offset>>>;

    /// Like [`Self::append`], but it may exceed the limit of the store by a bounded amount.
    fn append_to_reserve<'a>(
        &'a mut self,
        call: Call,
        appends: &'a [Append],
    ) -> Reply<'a, Vec<Option<Offset>>> {
        self.append(call, appends)
    }

    /// Returns one page for each of up to 1,024 reads, or `None` if the partition does not exist. A partition can occur
    /// more than once. Read-only unless [`Read::needs_confirmation`] is true for a returned page.
    fn read<'a>(&'a mut self, call: Call, reads: &'a [Read]) -> Reply<'a, Vec<Option<Page>>>;

    /// Raises the start to `floor`, unless `floor` is above the end. Then deletes a limited number of the entries that end
    /// at or below the start. Returns the new bounds, or `None` if the partition does not exist.
    fn trim(&mut self, call: Call, at: LogPartition, floor: Offset) -> Reply<'_, Option<(Bounds, Progress)>>;

    /// Deletes up to 1,024 entries of [`LogKey::RETAINED`] by their ends. The bounds do not change.
    fn forget<'a>(&'a mut self, call: Call, ends: &'a [Offset]) -> Reply<'a, ()>;

    /// Returns the log with this name. If there is none, creates `proposed` with empty partitions at offset 0.
    fn open_log<'a>(&'a mut self, call: Call, name: &'a str, proposed: LogInfo) -> Reply<'a, LogInfo>;

    /// Removes the name, if it exists. The log stays usable by its key until [`Self::clean`] deletes it.
    fn delete_log<'a>(&'a mut self, call: Call, name: &'a str) -> Reply<'a, ()>;

    /// Deletes a limited amount of expired data.
    fn clean(&mut self, call: Call, expiry: Expiry) -> Reply<'_, Progress>;

    /// Reads the token of the group, and then replaces it in a second request if it is unchanged. A delayed request thus
    /// cannot fence a later owner. Fails with `Unknown` if the token has changed in between.
    fn fence(&mut self, call: Call, owner: Ownership) -> Reply<'_, LastCommit>;

    /// Returns a page of the state, or `Fenced` if the token differs after the page was read. Read-only.
    fn load(&mut self, call: Call, owner: Ownership, cursor: Option<Bytes>) -> Reply<'_, StatePage>;

    /// Applies all changes atomically, and stores their number and the time. Fails with `Fenced` if the token differs.
    /// If the number is that of the last commit, succeeds without changes. Any other unexpected number is `Fenced`.
    fn commit<'a>(&'a mut self, call: Call, owner: Ownership, changes: &'a Changes) -> Reply<'a, ()>;

    /// Returns the blocks that end above `from` in order, until they have `BLOCKS_BYTES_MAX` bytes or number
    /// [`PAGE_ENTRIES`]. Read-only.
    fn blocks(
        &mut self,
        call: Call,
        group: PartitionGroup,
        partition: Partition,
        from: Offset,
    ) -> Reply<'_, Vec<StoredBlock>>;
}
