//! Encodes a change or a snapshot as frames. Each frame is built when it is needed.

use super::own::Change;
use super::snapshot::Snapshot;
use crate::wire::routes::{PartitionChange, PartitionChangeKind, RouteDelta, RouteSnapshot};
use std::iter::{from_fn, once};
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::Partition;
use tidemill_core::routes::LiveRoute;
use tidemill_core::topic::TopicFilter;

/// A frame ends with the route that reaches this size.
const PART_BYTES: usize = 16 * 1024;
/// The size that a route counts in addition to its text.
pub(super) const ROUTE_BYTES: usize = 16;

pub(super) type Frames<'a, T> = Box<dyn Iterator<Item = T> + Send + 'a>;

/// The frames of a snapshot. The last one is marked.
pub(super) fn of_snapshot(snapshot: Snapshot, data_sequence: u64) -> Frames<'static, RouteSnapshot> {
    let Snapshot { sequence, digest, live, partitions } = snapshot;
    let live = live.into_iter().map(Item::LiveAdded);
    let durable = partitions.into_iter().flat_map(|(partition, (epoch, filters))| {
        let added = filters.into_iter().map(move |filter| Item::Added(partition, epoch, filter));
        once(Item::Start(header(partition, epoch, PartitionChangeKind::Replaces))).chain(added)
    });
    Box::new(split(live.chain(durable)).map(move |part| RouteSnapshot {
        sequence,
        live: part.live_added,
        partitions: part.partitions,
        digest: part.last.then_some(digest),
        last: part.last,
        data_sequence,
    }))
}

/// The frames of a change. The last one is marked.
pub(super) fn of_change(change: &Change, data_sequence: u64) -> Frames<'_, RouteDelta> {
    let added = change.delta.live.added.iter().cloned().map(Item::LiveAdded);
    let removed = change.delta.live.removed.iter().cloned().map(Item::LiveRemoved);
    let durable = change.delta.partitions.iter().flat_map(|change| {
        let (partition, epoch) = (change.partition, change.epoch);
        once(Item::Start(header(partition, epoch, change.kind)))
            .chain(change.added.iter().map(move |filter| Item::Added(partition, epoch, filter.clone())))
            .chain(change.removed.iter().map(move |filter| Item::Removed(partition, epoch, filter.clone())))
    });
    Box::new(split(added.chain(removed).chain(durable)).map(move |part| RouteDelta {
        sequence: change.sequence,
        live_added: part.live_added,
        live_removed: part.live_removed,
        partitions: part.partitions,
        digest: part.last.then_some(change.digest),
        last: part.last,
        data_sequence,
    }))
}

enum Item {
    LiveAdded(LiveRoute),
    LiveRemoved(LiveRoute),
    /// Precedes the filters of a partition.
    Start(PartitionChange),
    Added(Partition, OwnerEpoch, TopicFilter),
    Removed(Partition, OwnerEpoch, TopicFilter),
}

#[derive(Debug, Default)]
struct Part {
    live_added: Vec<LiveRoute>,
    live_removed: Vec<LiveRoute>,
    partitions: Vec<PartitionChange>,
    bytes: usize,
    last: bool,
}

impl Part {
    fn push(&mut self, item: Item) {
        self.bytes += ROUTE_BYTES
            + match &item {
                Item::LiveAdded(route) | Item::LiveRemoved(route) => route.filter.as_str().len(),
                Item::Added(_, _, filter) | Item::Removed(_, _, filter) => filter.as_str().len(),
                Item::Start(_) => 0,
            };
        match item {
            Item::LiveAdded(route) => self.live_added.push(route),
            Item::LiveRemoved(route) => self.live_removed.push(route),
            Item::Start(routes) => self.partitions.push(routes),
            Item::Added(partition, epoch, filter) => self.current(partition, epoch).added.push(filter),
            Item::Removed(partition, epoch, filter) => self.current(partition, epoch).removed.push(filter),
        }
    }

    /// A partition that began in an earlier frame continues as an amendment, which the receiver joins to it.
    fn current(&mut self, partition: Partition, epoch: OwnerEpoch) -> &mut PartitionChange {
        if self.partitions.is_empty() {
            self.partitions.push(header(partition, epoch, PartitionChangeKind::Amends));
        }
        self.partitions.last_mut().expect("one was pushed when there was none")
    }
}

fn header(partition: Partition, epoch: OwnerEpoch, kind: PartitionChangeKind) -> PartitionChange {
    PartitionChange { partition, epoch, added: Vec::new(), removed: Vec::new(), kind }
}

/// Returns at least one part.
fn split(items: impl Iterator<Item = Item>) -> impl Iterator<Item = Part> {
    let (mut items, mut has_ended) = (items.peekable(), false);
    from_fn(move || {
        if has_ended {
            return None;
        }
        let mut part = Part::default();
        while let Some(item) = items.next_if(|_| part.bytes < PART_BYTES) {
            part.push(item);
        }
        has_ended = items.peek().is_none();
        Some(Part { last: has_ended, ..part })
    })
}
