//! The storage that all brokers of a test share.

use super::retained::RetainedMessages;
use crate::Capabilities;
use crate::logs::StreamName;
use crate::{Bounds, LEAP, Loss, READ_BYTES_MAX, READ_RECORDS_MAX, ReadError, StoredRecord};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_core::queue::queue_index::Block;
use tokio::sync::watch;

/// How offsets follow each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offsets {
    /// 0, 1, 2, …
    Contiguous,
    /// Increasing, with gaps before records and behind the last one, as transactions and compaction leave them.
    WithGaps,
}

pub(super) struct Store {
    partitioning: Partitioning,
    offsets: Offsets,
    partitions: Vec<Mutex<PartitionLog>>,
    /// Whether records may be lost, as with a power cut.
    loses: AtomicBool,
    capabilities: Mutex<Capabilities>,
    pub(super) groups: Mutex<BTreeMap<PartitionGroup, GroupState>>,
    pub(super) retained: Mutex<RetainedMessages>,
    /// The logs of streams; only their records are used.
    streams: Mutex<BTreeMap<StreamName, Arc<Store>>>,
}

/// The state of one group: who may write it, and what is in it.
#[derive(Default)]
pub(super) struct GroupState {
    pub(super) generation: u64,
    pub(super) entries: BTreeMap<(Partition, Bytes), Bytes>,
    /// When the newest value of a partition was stored.
    pub(super) stored_ms: BTreeMap<Partition, u64>,
    pub(super) index: BTreeMap<(Partition, Offset), Block>,
}

struct PartitionLog {
    records: BTreeMap<Offset, StoredRecord>,
    damaged: BTreeSet<Offset>,
    start: Offset,
    end: watch::Sender<Offset>,
    appended: u64,
    /// Its tail was lost since the last leap.
    must_leap: bool,
}

/// Milliseconds since the Unix epoch.
pub(super) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

impl Store {
    pub(super) fn new(partitioning: Partitioning, offsets: Offsets) -> Self {
        let empty = |_| {
            Mutex::new(PartitionLog {
                records: BTreeMap::new(),
                damaged: BTreeSet::new(),
                start: 0,
                end: watch::Sender::new(0),
                appended: 0,
                must_leap: false,
            })
        };
        Self {
            partitioning,
            offsets,
            partitions: partitioning.partitions().map(empty).collect(),
            loses: AtomicBool::new(false),
            capabilities: Mutex::new(Capabilities::SHARED),
            groups: Mutex::default(),
            retained: Mutex::default(),
            streams: Mutex::default(),
        }
    }

    /// The log of a stream, empty at first.
    pub(super) fn stream(&self, name: &StreamName, partitioning: Partitioning) -> Arc<Self> {
        let mut streams = self.streams.lock();
        let empty = || {
            Arc::new(Self {
                capabilities: Mutex::new(self.capabilities()),
                ..Self::new(partitioning, self.offsets)
            })
        };
        Arc::clone(streams.entry(name.clone()).or_insert_with(empty))
    }

    pub(super) fn delete_stream(&self, name: &StreamName) {
        self.streams.lock().remove(name);
    }

    pub(super) fn partitioning(&self) -> Partitioning {
        self.partitioning
    }

    /// Whether `partition` exists.
    pub(super) fn has(&self, partition: Partition) -> bool {
        partition.0 < self.partitioning.partition_count()
    }

    fn partition(&self, partition: Partition) -> &Mutex<PartitionLog> {
        self.partitions.get(usize::from(partition.0)).expect("the caller has checked the partition")
    }

    pub(super) fn append(&self, partition: Partition, bytes: Bytes) -> Offset {
        let mut log = self.partition(partition).lock();
        let (before, behind) = match self.offsets {
            Offsets::Contiguous => (0, 0),
            Offsets::WithGaps => (log.appended % 3, u64::from(log.appended % 4 == 1)),
        };
        let offset = *log.end.borrow() + before;
        log.records.insert(offset, StoredRecord { offset, bytes, append_time_ms: now_ms() });
        log.appended += 1;
        log.end.send_replace(offset + 1 + behind);
        offset
    }

    pub(super) fn bounds(&self, partition: Partition) -> Bounds {
        let log = self.partition(partition).lock();
        let end = *log.end.borrow();
        Bounds { start: log.start, end }
    }

    /// Tells when the end of `partition` moves.
    pub(super) fn ends(&self, partition: Partition) -> watch::Receiver<Offset> {
        self.partition(partition).lock().end.subscribe()
    }

    /// Records from `position` on, none at the end, and the end.
    pub(super) fn read(
        &self,
        partition: Partition,
        position: Offset,
    ) -> Result<(Vec<StoredRecord>, Offset), ReadError> {
        let log = self.partition(partition).lock();
        let (start, end) = (log.start, *log.end.borrow());
        if !(start..=end).contains(&position) {
            return Err(ReadError::OutOfRange { partition: partition.0, offset: position, start, end });
        }
        let mut bytes = 0;
        let mut records = Vec::new();
        for record in log.records.range(position..).map(|(_, record)| record).take(READ_RECORDS_MAX) {
            if log.damaged.contains(&record.offset) && records.is_empty() {
                let (partition, offset, reason) = (partition.0, record.offset, "injected".to_owned());
                return Err(ReadError::Damaged { partition, offset, reason });
            }
            if bytes >= READ_BYTES_MAX || log.damaged.contains(&record.offset) {
                break;
            }
            bytes += record.bytes.len();
            records.push(record.clone());
        }
        Ok((records, end))
    }

    /// Loses everything of `partition` from `from` on.
    pub(super) fn lose(&self, partition: Partition, from: Offset) {
        self.loses.store(true, Ordering::Relaxed);
        let mut log = self.partition(partition).lock();
        log.records.split_off(&from);
        log.end.send_replace(from);
        log.must_leap = true;
    }

    pub(super) fn hide(self: Arc<Self>, partition: Partition, from: Offset) -> impl FnOnce() {
        let mut log = self.partition(partition).lock();
        let (records, end) = (log.records.split_off(&from), log.end.send_replace(from));
        drop(log);
        move || {
            let mut log = self.partition(partition).lock();
            log.records.extend(records);
            log.end.send_replace(end);
        }
    }

    /// See [`crate::LocalRecovery::skip_unsynced`].
    pub(super) fn leap(&self, partition: Partition, known_end: Offset) {
        let mut log = self.partition(partition).lock();
        if std::mem::take(&mut log.must_leap) {
            log.end.send_modify(|end| *end = known_end.max(*end) + LEAP);
        }
    }

    /// See [`super::MemoryLog::age`].
    pub(super) fn age(&self, partition: Partition, by: Duration) {
        let by_ms = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        for record in self.partition(partition).lock().records.values_mut() {
            record.append_time_ms = record.append_time_ms.saturating_sub(by_ms);
        }
    }

    pub(super) fn capabilities(&self) -> Capabilities {
        *self.capabilities.lock()
    }

    pub(super) fn set_capabilities(&self, capabilities: Capabilities) {
        *self.capabilities.lock() = capabilities;
    }

    /// See [`super::MemoryLog::damage`].
    pub(super) fn damage(&self, partition: Partition, offset: Offset) {
        self.partition(partition).lock().damaged.insert(offset);
    }

    /// See [`crate::LocalRecovery::skip_lost`].
    pub(super) fn skip_lost(&self, partition: Partition, until: Offset, loss: Loss) -> Result<(), ReadError> {
        let log = self.partition(partition).lock();
        let (start, end) = (log.start, *log.end.borrow());
        let may_lose = loss == Loss::Accepted || self.loses.load(Ordering::Relaxed);
        if until > end && !may_lose {
            return Err(ReadError::OutOfRange { partition: partition.0, offset: until, start, end });
        }
        log.end.send_replace(until.max(end));
        Ok(())
    }

    pub(super) fn trim(&self, partition: Partition, floor: Offset) -> Result<(), ReadError> {
        let mut log = self.partition(partition).lock();
        let (start, end) = (log.start, *log.end.borrow());
        if floor > end {
            return Err(ReadError::OutOfRange { partition: partition.0, offset: floor, start, end });
        }
        if floor > start {
            log.start = floor;
            log.records = log.records.split_off(&floor);
        }
        Ok(())
    }
}
