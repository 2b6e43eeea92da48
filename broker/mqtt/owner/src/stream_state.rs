//! State storage for stream partitions. A stream partition uses the Lease, the fencing and the state of a partition
//! group.

use crate::release::Release;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_core::binary::FormatError;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_core::stream::key::{Address, Part, StreamKey};
use tidemill_store::state::{StateEntry, StateWrite};
use tokio::sync::{mpsc, oneshot};

/// Further ones wait at their partitions, each of which has one under way.
const WRITES_MAX: usize = 64;

pub type StreamEntries = BTreeMap<Address, Vec<(Part, Bytes)>>;

/// A group that is open.
#[derive(Debug)]
pub struct Home {
    pub group: PartitionGroup,
    pub epoch: OwnerEpoch,
    /// Of the partitions that have not begun.
    pub entries: StreamEntries,
    pub begun: BTreeSet<Address>,
    pub release: Release,
    /// Closed when the group has ended.
    pub writes: mpsc::Sender<StreamWrites>,
}

#[derive(Debug)]
pub struct StreamWrites {
    pub writes: Vec<StateWrite>,
    pub committed: oneshot::Sender<()>,
}

impl Home {
    pub fn new(
        group: PartitionGroup,
        epoch: OwnerEpoch,
        entries: StreamEntries,
        release: Release,
    ) -> (Self, mpsc::Receiver<StreamWrites>) {
        let (writes, written) = mpsc::channel(WRITES_MAX);
        (Self { group, epoch, entries, begun: BTreeSet::new(), release, writes }, written)
    }

    /// The same group with the entries whose stream name starts with `prefix`. They are removed from this value.
    #[must_use]
    pub fn split_off(&mut self, prefix: &str) -> Self {
        let entries = self.entries.extract_if(.., |address, _| address.stream.starts_with(prefix)).collect();
        Self {
            entries,
            begun: BTreeSet::new(),
            release: self.release.clone(),
            writes: self.writes.clone(),
            ..*self
        }
    }
}

/// Takes those of streams out of the entries of a group.
///
/// # Errors
///
/// [`FormatError`] if a key of a stream is corrupt.
pub fn take_entries(entries: &mut Vec<StateEntry>) -> Result<StreamEntries, FormatError> {
    let mut taken = StreamEntries::new();
    for entry in entries.extract_if(.., |entry| StreamKey::is_one(&entry.key)) {
        let StreamKey { address, part } = StreamKey::decode(entry.key)?;
        taken.entry(address).or_default().push((part, entry.value));
    }
    Ok(taken)
}

/// The state of one partition of a stream.
pub struct Store {
    pub address: Address,
    pub home: Partition,
    pub writes: mpsc::Sender<StreamWrites>,
    /// The parts that may have a value.
    pub parts: BTreeSet<Part>,
}

impl Store {
    /// Completes when all of it is committed; never if the group ends first.
    pub async fn commit(&mut self, changes: Vec<(Part, Option<Bytes>)>) {
        let Ok(permit) = self.writes.reserve().await else { return std::future::pending().await };
        let write = |(part, value): (Part, Option<Bytes>)| {
            if value.is_some() {
                self.parts.insert(part.clone())
            } else {
                self.parts.remove(&part)
            };
            StateWrite {
                partition: self.home,
                key: StreamKey { address: self.address.clone(), part }.encode(),
                value,
            }
        };
        let (committed, is_committed) = oneshot::channel();
        permit.send(StreamWrites { writes: changes.into_iter().map(write).collect(), committed });
        if is_committed.await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
