//! One pass over the records of a source partition. It adds one block to each target partition.
//!
//! Only the offsets in the state are translated, so the memory does not depend on the size of the backlog.

use super::matcher::Need;
use super::{Matcher, SourceQueue, Target};
use crate::cursor::Cursor;
use crate::message::Message;
use crate::partition::{Offset, Partition};
use crate::queue::backlog::{Backlog, CountedMessage, SKIPPED_MAX, Skipped};
use crate::queue::limits::QueueLimits;
use crate::queue::partition::QueueSlot;
use crate::queue::queue_index::{BLOCK_OFFSETS, OpenBlock};
use crate::session::exactly_once::NO_RECORD;
use crate::state::cursor::StoredCursor;
use crate::state::key::StateKey;
use crate::state::value::SessionOut;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

/// The skipped ranges within a block. The later blocks, a duplicate and a full queue each need one more.
const INNER_RANGES_MAX: usize = SKIPPED_MAX - 3;
/// A released QoS 2 delivery has no record. Offsets from this one keep the order of the PUBREL packets.
const RELEASED_FROM: Offset = 1 << 62;

pub struct Relocation<S> {
    matcher: Matcher<S>,
    moved: Vec<MovedQueue>,
    /// The starts and ends of subscriptions, before and after their translation.
    pending: BTreeSet<(Offset, Partition)>,
    translated: BTreeMap<(Offset, Partition), Offset>,
    indexes: Vec<(OpenBlock, Vec<usize>)>,
    deferred: Vec<SourceQueue>,
}

struct MovedQueue {
    partition: Partition,
    /// Its position among the queues of the target partition.
    slot: QueueSlot,
    /// The target offset of each unacknowledged source offset.
    open: BTreeMap<Offset, Offset>,
    backlog: Option<Box<Backlog>>,
    has_skipped: bool,
}

impl<S: BuildHasher + Clone> Relocation<S> {
    pub fn new(queues: Vec<SourceQueue>, target: &Target, hasher: S) -> Self {
        let mut indexes: Vec<_> =
            target.logs.iter().map(|log| (OpenBlock::new(log.end, BLOCK_OFFSETS), Vec::new())).collect();
        let (mut pending, mut moved) = (BTreeSet::new(), Vec::with_capacity(queues.len()));
        for (index, queue) in queues.iter().enumerate() {
            let partition = queue.partition_in(target.partitioning);
            let edges = queue.subscriptions.iter().flat_map(|(_, one)| one.offsets());
            pending.extend(edges.map(|offset| (offset, partition)));
            let slots = &mut indexes[usize::from(partition.0)].1;
            let slot = slots.len().try_into().expect("a partition has fewer than 2^32 queues");
            slots.push(index);
            moved.push(MovedQueue {
                partition,
                slot,
                open: BTreeMap::new(),
                backlog: None,
                has_skipped: false,
            });
        }
        Self {
            matcher: Matcher::new(queues, hasher),
            moved,
            pending,
            translated: BTreeMap::new(),
            indexes,
            deferred: Vec::new(),
        }
    }

    /// Takes the next source record. The caller appends it to the returned partitions.
    pub fn place(&mut self, offset: Offset, message: &Message, target: &mut Target) -> Vec<Partition> {
        self.translate_through(offset, target);
        self.matcher.offer(offset, message);
        let wanted = self.matcher.needs.iter().filter(|(_, need)| *need != Need::Skipped);
        let mut partitions: Vec<_> = wanted.map(|(index, _)| self.moved[*index].partition).collect();
        partitions.sort_unstable();
        partitions.dedup();
        for &(index, need) in &self.matcher.needs {
            let queue = &mut self.moved[index];
            let at = target.end(queue.partition);
            match need {
                Need::Skipped => {
                    queue.has_skipped |= queue.backlog.is_some() && partitions.contains(&queue.partition);
                    continue;
                }
                Need::Unacknowledged => drop(queue.open.insert(offset, at)),
                Need::Waiting | Need::Dropped(_) => queue.count(at, message, need),
            }
            self.indexes[usize::from(queue.partition.0)].0.note(at, queue.slot);
        }
        for partition in &partitions {
            target.logs[usize::from(partition.0)].end += 1;
            if self.indexes[usize::from(partition.0)].0.is_full(target.end(*partition)) {
                self.end_index_block(*partition, target);
            }
        }
        partitions
    }

    /// Adds the queues to `target`. Returns another pass if a queue has too many skipped ranges to share its block.
    pub fn finish(mut self, target: &mut Target, hasher: S) -> Option<Self> {
        self.translate_through(Offset::MAX, target);
        target.partitioning.partitions().for_each(|partition| self.end_index_block(partition, target));
        for (queue, moved) in self.matcher.queues.into_iter().zip(self.moved) {
            if moved.backlog.as_ref().is_some_and(|backlog| backlog.skipped.len() > INNER_RANGES_MAX) {
                self.deferred.push(queue);
            } else {
                moved.store(queue, &self.translated, target);
            }
        }
        let mut used = BTreeSet::new();
        let (next, deferred): (Vec<_>, _) =
            self.deferred.into_iter().partition(|queue| used.insert(queue.partition_in(target.partitioning)));
        (!next.is_empty()).then(|| Self { deferred, ..Self::new(next, target, hasher) })
    }

    fn translate_through(&mut self, offset: Offset, target: &Target) {
        while let Some(edge) = self.pending.first().copied().filter(|edge| edge.0 <= offset) {
            self.pending.pop_first();
            self.translated.insert(edge, target.end(edge.1));
        }
    }

    fn end_index_block(&mut self, partition: Partition, target: &mut Target) {
        let (open, slots) = &mut self.indexes[usize::from(partition.0)];
        let block =
            open.end(target.end(partition), |slot| Some(&self.matcher.queues[slots[slot as usize]].id));
        target.blocks.extend(block.map(|block| (partition, block)));
    }
}

impl MovedQueue {
    fn count(&mut self, offset: Offset, message: &Message, need: Need) {
        let backlog = self.backlog.get_or_insert_with(|| Box::new(Backlog::new(offset)));
        if std::mem::take(&mut self.has_skipped) {
            backlog.skipped.push(Skipped { start: backlog.counted_to, end: offset });
        }
        let (bytes, publish_ms) = (message.queue_bytes() as u64, message.publish_time_ms);
        backlog.count(CountedMessage { offset, bytes, publish_ms }, &QueueLimits::NONE);
        if let Need::Dropped(reason) = need {
            (backlog.dropped, backlog.reason) = (backlog.dropped + 1, Some(reason));
        }
    }

    fn store(
        self,
        source: SourceQueue,
        translated: &BTreeMap<(Offset, Partition), Offset>,
        target: &mut Target,
    ) {
        let (Self { partition, open, backlog, .. }, id) = (self, source.id);
        target.writes.extend(source.others.into_iter().map(|(key, value)| (partition, key, value)));
        let Some(previous) = source.cursor else { return };
        for (filter, mut subscription) in source.subscriptions {
            subscription.translate(|offset| translated[&(offset, partition)]);
            let key = StateKey::Subscription { queue: id.clone(), target: filter };
            target.writes.push((partition, key.encode(), subscription.encode()));
        }
        for (order, (packet_id, out)) in (RELEASED_FROM..).zip(source.outgoing) {
            let out = match open.get(&out.offset) {
                Some(&offset) => SessionOut { partition, offset, ..out },
                None if out.offset == NO_RECORD => out,
                None => SessionOut { offset: order, ..SessionOut::without_record(out.queue) },
            };
            target.writes.push((
                partition,
                StateKey::SessionOut { session: id.clone(), packet_id }.encode(),
                out.encode(),
            ));
        }
        let head = backlog.as_ref().map_or(Offset::MAX, |backlog| backlog.marks[0].offset);
        let stored = StoredCursor {
            cursor: Cursor::restore(head, open.values().copied()),
            tail: backlog.is_none(),
            backlog: backlog.map(|backlog| *backlog),
            dead: previous
                .dead
                .iter()
                .filter_map(|(offset, reason)| Some((*open.get(offset)?, *reason)))
                .collect(),
        };
        target.add_cursor(partition, StateKey::Cursor { queue: id }.encode(), &stored);
    }
}
