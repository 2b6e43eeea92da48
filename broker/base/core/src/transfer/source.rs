//! Groups the state entries of a source partition by queue.

use crate::attach::{QueueId, group};
use crate::binary::FormatError;
use crate::fence::Fences;
use crate::moved::MovedBlocks;
use crate::packet::{PacketId, QoS};
use crate::partition::{Offset, Partition, Partitioning, QueueKind};
use crate::queue::subscription::Subscriptions;
use crate::queue::versions::Versions;
use crate::state::cursor::StoredCursor;
use crate::state::key::StateKey;
use crate::state::value::{Parked, PartitionOwner, SessionOut};
use crate::topic::{SharedFilter, SubscriptionTarget};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub struct SourcePartition {
    pub owner: Option<PartitionOwner>,
    pub fences: Fences,
    pub moved: MovedBlocks,
    pub queues: Vec<SourceQueue>,
    /// The parked messages of storage formats up to 3. They become unacknowledged records of the target log.
    pub parked: BTreeMap<Offset, Bytes>,
}

/// A session, a shared subscription, or the will of a clean session.
#[derive(Debug)]
pub struct SourceQueue {
    pub id: QueueId,
    pub(super) cursor: Option<StoredCursor>,
    /// The unacknowledged messages.
    pub(crate) open: BTreeSet<Offset>,
    /// The first offset that the queue was not offered.
    pub(crate) new_from: Offset,
    pub(super) subscriptions: Vec<(SubscriptionTarget, Versions)>,
    pub(super) outgoing: Vec<(PacketId, SessionOut)>,
    /// The entries that contain no offset.
    pub(super) others: Vec<(Bytes, Bytes)>,
}

impl SourcePartition {
    /// `entries` has no key of a stream.
    ///
    /// # Errors
    ///
    /// [`FormatError`] if an entry is corrupt or from a newer release.
    pub fn parse(entries: impl IntoIterator<Item = (Bytes, Bytes)>) -> Result<Self, FormatError> {
        let (mut source, mut slots) = (Self::default(), BTreeMap::new());
        for (key, value) in entries {
            let mut slot = |id: QueueId, queues: &mut Vec<SourceQueue>| {
                *slots.entry(id).or_insert_with_key(|id| {
                    queues.push(SourceQueue::new(id.clone()));
                    queues.len() - 1
                })
            };
            let decoded = StateKey::decode(key.clone())?;
            match &decoded {
                StateKey::Owner { .. } => source.owner = Some(PartitionOwner::decode(value)?),
                StateKey::Fence { offset } => source.fences.restore(*offset, value)?,
                StateKey::Moved { end } => source.moved.restore(*end, value)?,
                StateKey::Parked { queue, offset } => {
                    let slot = slot(queue.clone(), &mut source.queues);
                    source.queues[slot].open.insert(*offset);
                    source.parked.insert(*offset, Parked::decode(value)?.record);
                }
                StateKey::Subscription { queue: id, .. }
                | StateKey::Cursor { queue: id }
                | StateKey::Meta { queue: id }
                | StateKey::Group { queue: id }
                | StateKey::SessionOut { session: id, .. }
                | StateKey::IncomingPublish { session: id, .. }
                | StateKey::Will { session: id, .. }
                | StateKey::WillDue { session: id, .. }
                | StateKey::WillAttempt { session: id, .. }
                | StateKey::RetainedDue { session: id, .. } => {
                    let slot = slot(id.clone(), &mut source.queues);
                    source.queues[slot].add(decoded, key, value)?;
                }
            }
        }
        source.queues.iter_mut().for_each(|queue| queue.resume(source.owner.unwrap_or_default()));
        source.moved.limit_to(source.owner.unwrap_or_default().moved_to);
        Ok(source)
    }

    /// The first offset that a queue can need from the log. It is [`Offset::MAX`] without queues.
    #[must_use]
    pub fn floor(&self) -> Offset {
        let needed = self.queues.iter().flat_map(|queue| {
            queue.open.iter().filter(|offset| !self.parked.contains_key(offset)).chain([&queue.new_from])
        });
        needed.copied().min().unwrap_or(Offset::MAX)
    }

    /// A shared subscription that a session has at QoS 2.
    #[must_use]
    pub fn shared_at_qos_2(&self) -> Option<&SharedFilter> {
        self.queues.iter().flat_map(|queue| &queue.subscriptions).find_map(|(target, subscription)| {
            match target {
                SubscriptionTarget::Shared(shared) if subscription.last().options.qos == QoS::ExactlyOnce => {
                    Some(shared)
                }
                SubscriptionTarget::Shared(_) | SubscriptionTarget::Filter(_) => None,
            }
        })
    }

    #[must_use]
    pub fn count(&self, kind: QueueKind) -> u64 {
        self.queues.iter().filter(|queue| queue.id.kind == kind && queue.cursor.is_some()).count() as u64
    }
}

impl SourceQueue {
    fn new(id: QueueId) -> Self {
        let (open, subscriptions, outgoing, others) = Default::default();
        Self { id, cursor: None, open, new_from: Offset::MAX, subscriptions, outgoing, others }
    }

    /// A copy of a queue whose partition is at `head`.
    pub(crate) fn of(id: QueueId, cursor: StoredCursor, subscriptions: &Subscriptions, head: Offset) -> Self {
        let subscriptions = subscriptions.targets().map(|(target, one)| (target, one.clone())).collect();
        let mut queue = Self { cursor: Some(cursor), subscriptions, ..Self::new(id) };
        queue.resume(PartitionOwner { processed: head, ..PartitionOwner::default() });
        queue
    }

    fn add(&mut self, decoded: StateKey, key: Bytes, value: Bytes) -> Result<(), FormatError> {
        if let StateKey::Subscription { target, .. } = decoded {
            self.subscriptions.reserve_exact(usize::from(self.subscriptions.is_empty()));
            self.subscriptions.push((target, Versions::decode(value)?));
        } else if let StateKey::SessionOut { packet_id, .. } = decoded {
            self.outgoing.push((packet_id, SessionOut::decode(value)?));
        } else if let StateKey::Cursor { .. } = decoded {
            self.cursor = Some(StoredCursor::decode(value)?);
        } else {
            self.others.reserve_exact(usize::from(self.others.is_empty()));
            self.others.push((key, value));
        }
        Ok(())
    }

    /// Derives the position from which a new owner would continue.
    fn resume(&mut self, owner: PartitionOwner) {
        let Some(StoredCursor { cursor, tail, backlog, .. }) = &mut self.cursor else {
            return self.open.clear();
        };
        self.new_from = cursor.head().max(if *tail { owner.processed } else { owner.trim_floor });
        self.open.extend(cursor.open().filter(|offset| *offset >= owner.trim_floor));
        for (_, released) in self.outgoing.iter().filter(|(_, out)| out.released) {
            self.open.remove(&released.offset);
        }
        self.outgoing.sort_by_key(|(_, out)| out.offset);
        // A full queue has not rejected the records that it was not offered yet.
        if let Some(backlog) = backlog
            && let Some(last) = backlog.skipped.last_mut().filter(|last| last.end == Offset::MAX)
        {
            last.end = backlog.counted_to.max(owner.processed);
        }
    }

    pub(super) fn partition_in(&self, partitioning: Partitioning) -> Partition {
        match SharedFilter::parse(&self.id.name).filter(|_| self.id.kind == QueueKind::SharedGroup) {
            Some(shared) => group::partition_of(&shared, partitioning),
            None => partitioning.partition_of(self.id.kind, &self.id.name),
        }
    }
}
