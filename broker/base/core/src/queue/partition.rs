//! All queues of one partition, with their subscriptions and their progress.

pub mod cursors;
pub mod dead_letters;
#[cfg(test)]
pub(crate) mod fixture;
pub mod inspect;
pub mod levels;
#[cfg(test)]
mod limit_tests;
pub mod lost;
#[cfg(test)]
mod model_tests;
mod moving;
pub mod offer;
mod queue_index;
mod receivers;
mod reports;
mod slots;
mod subscribe;
#[cfg(test)]
mod tests;
pub mod waiting;

use self::inspect::DropHistory;
use self::levels::Presence;
use self::queue_index::Index;
use self::reports::Reports;
use self::slots::Slots;
use super::denials::Denials;
use super::limits::{DropReason, Drops, LimitTable, QueueLimits, TenantLimits};
use super::progress::Progress;
use super::receivers::ReceiverSlot;
use super::subscription::{Interest, Subscriptions};
use crate::attach::{QueueId, ReceiverId};
use crate::claims::{Claim, Holder};
use crate::message::Message;
use crate::partition::Offset;
use crate::state::cursor::StoredCursor;
use crate::topic::TopicFilter;
use crate::trie::FilterTrie;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::sync::Arc;

/// Names a queue within its partition while it exists. Another one may get the same slot later.
pub type QueueSlot = u32;

#[derive(Debug)]
struct Queue {
    id: QueueId,
    subscriptions: Subscriptions,
    denials: Option<Box<Denials>>,
    progress: Progress,
    drops: DropHistory,
    redelivered: u64,
    /// Time of the last acknowledgement, milliseconds since the Unix epoch; 0 if there was none.
    acked_ms: u64,
    /// What is stored of it says that it waits for nothing.
    is_idle_stored: bool,
    is_near_limit: bool,
    /// It has dropped messages since it came near its limit.
    is_at_limit: bool,
    /// False if the receiver is known to use MQTT 3.x.
    is_v5: bool,
    presence: Presence,
    /// Flow control is told of every change of its backlog.
    is_observed: bool,
}

impl Queue {
    fn new(id: QueueId, progress: Progress) -> Self {
        Self {
            id,
            subscriptions: Subscriptions::default(),
            denials: None,
            progress,
            drops: DropHistory::default(),
            redelivered: 0,
            acked_ms: 0,
            is_idle_stored: false,
            is_near_limit: false,
            is_at_limit: false,
            is_v5: true,
            presence: Presence::Offline,
            is_observed: false,
        }
    }
}

/// One record for one receiver of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandOut {
    /// Which queue.
    pub slot: QueueSlot,
    /// Which of its receivers; see [`PartitionQueues::receiver`].
    pub receiver: ReceiverSlot,
    /// The record's offset.
    pub offset: Offset,
    /// How it is delivered.
    pub interest: Interest,
    /// A receiver may have seen it before.
    pub redelivery: bool,
    /// What was published.
    pub message: Arc<Message>,
}

/// A record that a queue dropped and that goes to the dead-letter topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// Which queue.
    pub slot: QueueSlot,
    /// The record's offset. It stays open in the queue until [`PartitionQueues::handle_dead_letter_stored`].
    pub offset: Offset,
    /// Why the queue dropped it.
    pub reason: DropReason,
    /// What was published.
    pub message: Arc<Message>,
}

/// The queues of one partition.
#[derive(Debug)]
pub struct PartitionQueues<S> {
    /// The log has nothing below, although queues may have needed it.
    log_start: Offset,
    /// The boundary of the moved records.
    moved_to: Offset,
    head: Offset,
    /// A previous owner may have delivered the records below at QoS 0.
    qos_0_from: Offset,
    limits: LimitTable,
    queues: Slots,
    by_id: BTreeMap<QueueId, QueueSlot>,
    /// The subscriptions that have a route.
    routed: FilterTrie<(QueueSlot, TopicFilter), S>,
    /// The others that have an ended version, which the head may not have passed.
    ended: FilterTrie<(QueueSlot, TopicFilter), S>,
    dirty: BTreeSet<QueueSlot>,
    /// Queues whose cursor is unchanged, but not what was counted for them.
    counted: BTreeSet<QueueSlot>,
    /// For each queue with ended versions, a lower bound of their ends.
    first_ends: BTreeMap<QueueSlot, Offset>,
    lagging: BTreeSet<QueueSlot>,
    changed_levels: BTreeSet<QueueSlot>,
    hand_outs: VecDeque<HandOut>,
    dead_letters: VecDeque<DeadLetter>,
    dropped: Vec<(QueueSlot, Offset)>,
    reports: Reports,
    index: Option<Index>,
    /// Empty between two records; keeps its memory.
    matching: Vec<(QueueSlot, TopicFilter)>,
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Starts without queues. The first record is at `head` or later. The hasher must be seeded, because clients choose
    /// the filters.
    #[must_use]
    pub fn new(head: Offset, hasher: S) -> Self {
        Self {
            log_start: 0,
            moved_to: 0,
            head,
            qos_0_from: 0,
            limits: LimitTable { default: QueueLimits::NONE, tenants: TenantLimits::default() },
            queues: Slots::default(),
            by_id: BTreeMap::new(),
            routed: FilterTrie::with_hasher(hasher.clone()),
            ended: FilterTrie::with_hasher(hasher),
            dirty: BTreeSet::new(),
            counted: BTreeSet::new(),
            first_ends: BTreeMap::new(),
            lagging: BTreeSet::new(),
            changed_levels: BTreeSet::new(),
            hand_outs: VecDeque::new(),
            dead_letters: VecDeque::new(),
            dropped: Vec::new(),
            reports: Reports::default(),
            index: None,
            matching: Vec::new(),
        }
    }

    /// Sets the limits of each queue. Without them there are none.
    #[must_use]
    pub fn with_limits(mut self, limits: QueueLimits) -> Self {
        self.set_limits(limits);
        self
    }

    /// Changes the limits. A queue above a lowered limit keeps its size.
    pub fn set_limits(&mut self, limits: QueueLimits) {
        self.limits.default = limits;
    }

    /// The same for the queues of tenants.
    pub fn set_tenant_limits(&mut self, tenants: TenantLimits) {
        self.limits.tenants = tenants;
    }

    /// Applies a higher trim floor to queues that were only restored so far. Looks at all queues.
    pub(crate) fn raise_restored_floor(&mut self, trim_floor: Offset) {
        for slot in self.queues.range() {
            if let Some(queue) = self.queue_mut(slot) {
                queue.progress = Progress::restore(&queue.progress.stored(), trim_floor);
                self.note_lag(slot);
            }
        }
    }

    /// Sets the head of queues that were only restored so far.
    pub(crate) fn start_at(&mut self, head: Offset) {
        self.head = head;
    }

    /// A previous owner may have read the log up to `offset`. A QoS 0 delivery must not be repeated, so none is made below it.
    pub(crate) fn start_qos_0_at(&mut self, offset: Offset) {
        self.qos_0_from = offset;
    }

    /// Whether no owner has read a record at or above the head.
    pub(crate) fn is_past_previous_owners(&self) -> bool {
        self.head >= self.qos_0_from
    }

    /// The log has nothing below this offset, as far as is known.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// Every record below this offset was offered to all queues.
    #[must_use]
    pub fn head(&self) -> Offset {
        self.head
    }

    /// Number of queues.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there is no queue.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Adds a new queue at the head. Its cursor is to be stored.
    pub fn create(&mut self, id: QueueId) -> QueueSlot {
        let slot = self.add(id, Progress::new(self.head));
        self.dirty.insert(slot);
        slot
    }

    /// Adds a stored queue. Nothing below `trim_floor` is needed by any queue.
    pub fn restore(&mut self, id: QueueId, stored: &StoredCursor, trim_floor: Offset) -> QueueSlot {
        let slot = self.add(id, Progress::restore(stored, trim_floor));
        if let Some(queue) = self.queue_mut(slot) {
            queue.is_idle_stored = stored.is_idle();
        }
        // Even without a receiver it may need records to make dead letters of them.
        self.note_lag(slot);
        slot
    }

    fn add(&mut self, id: QueueId, progress: Progress) -> QueueSlot {
        let slot = self.queues.insert(Queue::new(id.clone(), progress));
        self.by_id.insert(id, slot);
        slot
    }

    fn queue(&self, slot: QueueSlot) -> Option<&Queue> {
        self.queues.get(slot)
    }

    fn queue_mut(&mut self, slot: QueueSlot) -> Option<&mut Queue> {
        self.queues.get_mut(slot)
    }

    /// The slot of a queue.
    #[must_use]
    pub fn slot(&self, id: &QueueId) -> Option<QueueSlot> {
        self.by_id.get(id).copied()
    }

    /// The id of the queue in a slot.
    #[must_use]
    pub fn id(&self, slot: QueueSlot) -> Option<&QueueId> {
        Some(&self.queue(slot)?.id)
    }

    /// The subscriptions of a queue.
    #[must_use]
    pub fn subscriptions(&self, slot: QueueSlot) -> Option<&Subscriptions> {
        Some(&self.queue(slot)?.subscriptions)
    }

    /// The progress of a queue.
    #[must_use]
    pub fn progress(&self, slot: QueueSlot) -> Option<&Progress> {
        Some(&self.queue(slot)?.progress)
    }

    /// The connection of a receiver that is there.
    #[must_use]
    pub fn receiver(&self, slot: QueueSlot, receiver: ReceiverSlot) -> Option<&ReceiverId> {
        self.queue(slot)?.progress.receivers().id(receiver)
    }

    /// Removes a queue. Returns the filters to which no other queue of the partition subscribes.
    pub fn remove(&mut self, slot: QueueSlot) -> Vec<TopicFilter> {
        self.note_level(slot);
        let Some(queue) = self.queues.remove(slot) else { return Vec::new() };
        self.by_id.remove(&queue.id);
        self.dirty.remove(&slot);
        self.counted.remove(&slot);
        self.reports.forget(slot, &queue);
        self.forget_dropped(slot);
        self.first_ends.remove(&slot);
        self.lagging.remove(&slot);
        self.hand_outs.retain(|hand_out| hand_out.slot != slot);
        let mut orphans = Vec::new();
        for (filter, _) in queue.subscriptions.iter() {
            let key = (slot, filter.clone());
            self.ended.remove(filter, &key);
            let had = self.routed.remove(filter, &key);
            if had && !self.routed.contains_filter(filter) {
                orphans.push(filter.clone());
            }
        }
        orphans
    }

    /// The next record to send to a receiver.
    pub fn poll_hand_out(&mut self) -> Option<HandOut> {
        self.hand_outs.pop_front()
    }

    /// Number of records that are still to be polled.
    #[must_use]
    pub fn hand_out_count(&self) -> usize {
        self.hand_outs.len()
    }

    /// The first queue after `after` that needs records behind the head and has room for them.
    #[must_use]
    pub fn next_lagging(&mut self, after: Option<QueueSlot>) -> Option<QueueSlot> {
        let from = after.map_or(0, |slot| slot + 1);
        while let Some(slot) = self.lagging.range(from..).next().copied() {
            if self.wanted_from(slot).is_some() {
                return Some(slot);
            }
            self.lagging.remove(&slot);
        }
        None
    }

    /// Excludes a queue from [`Self::next_lagging`] until it changes or is resumed, because it waits for a read.
    pub fn suspend(&mut self, slot: QueueSlot) {
        self.lagging.remove(&slot);
    }

    /// Reverts [`Self::suspend`].
    pub fn resume(&mut self, slot: QueueSlot) {
        self.note_lag(slot);
    }

    /// From where a queue needs records behind the head; `None` if it needs none or has no room for them.
    #[must_use]
    pub fn wanted_from(&self, slot: QueueSlot) -> Option<Offset> {
        let progress = &self.queue(slot)?.progress;
        let dead_from = progress.dead_from(self.limits.default.policy);
        progress.wanted_from().into_iter().chain(dead_from).chain(progress.idle_from()).min()
    }

    /// Excludes the idle queues from later scans, until they change.
    pub fn deactivate_idle(&mut self) {
        self.queues.deactivate_idle();
    }

    /// The claim of the active queue that is furthest behind. Idle queues need nothing below the head.
    #[must_use]
    pub fn claim(&self) -> Option<Claim> {
        let floors = self.queues.active().map(|(_, queue)| (queue.progress.floor(self.head), &queue.id));
        let (from, id) = floors.min_by_key(|(from, _)| *from)?;
        Some(Claim { holder: Holder::Queue(id.clone()), from })
    }

    /// The lowest offset that a queue needs.
    #[must_use]
    pub fn floor(&self) -> Offset {
        self.claim().map_or(self.head, |claim| claim.from)
    }

    /// Messages dropped since last asked.
    pub fn take_drops(&mut self) -> Drops {
        self.reports.take_drops()
    }
}
