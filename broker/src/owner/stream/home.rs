//! A stream's partition has no lease and no fence of its own: it is owned and stored with a partition group.

use crate::log::state::{StateEntry, StateWrite};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_core::binary::FormatError;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_core::stream::key::{Address, Part, StreamKey};
use tokio::sync::{mpsc, oneshot};

/// Further ones wait at their partitions, each of which has one under way.
const WRITES_MAX: usize = 64;

pub(in crate::owner) type StreamEntries = BTreeMap<Address, Vec<(Part, Bytes)>>;

/// A group that is open.
#[derive(Debug)]
pub struct Home {
    pub(super) group: PartitionGroup,
    pub(super) epoch: OwnerEpoch,
    /// Of the partitions that have not begun.
    pub(super) entries: StreamEntries,
    pub(super) begun: BTreeSet<Address>,
    /// Closed when the group has ended.
    pub(super) writes: mpsc::Sender<StreamWrites>,
}

#[derive(Debug)]
pub(in crate::owner) struct StreamWrites {
    pub(in crate::owner) writes: Vec<StateWrite>,
    pub(in crate::owner) committed: oneshot::Sender<()>,
}

impl Home {
    pub(in crate::owner) fn new(
        group: PartitionGroup,
        epoch: OwnerEpoch,
        entries: StreamEntries,
    ) -> (Self, mpsc::Receiver<StreamWrites>) {
        let (writes, written) = mpsc::channel(WRITES_MAX);
        (Self { group, epoch, entries, begun: BTreeSet::new(), writes }, written)
    }
}

/// Takes those of streams out of the entries of a group.
pub(in crate::owner) fn take_entries(entries: &mut Vec<StateEntry>) -> Result<StreamEntries, FormatError> {
    let mut taken = StreamEntries::new();
    for entry in entries.extract_if(.., |entry| StreamKey::is_one(&entry.key)) {
        let StreamKey { address, part } = StreamKey::decode(entry.key)?;
        taken.entry(address).or_default().push((part, entry.value));
    }
    Ok(taken)
}

/// The state of one partition of a stream.
pub(super) struct Store {
    pub(super) address: Address,
    pub(super) home: Partition,
    pub(super) writes: mpsc::Sender<StreamWrites>,
    /// The parts that may have a value.
    pub(super) parts: BTreeSet<Part>,
}

impl Store {
    /// Completes when all of it is committed; never if the group ends first.
    pub(super) async fn commit(&mut self, changes: Vec<(Part, Option<Bytes>)>) {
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
