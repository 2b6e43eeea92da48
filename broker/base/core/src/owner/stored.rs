//! Rebuilds the partitions of a partition group from their state entries.

use super::OwnedPartition;
use super::prepared::PreparedPartition;
use super::sessions::Session;
use super::wills::LeftWill;
use crate::attach::{ConnectionEpoch, QueueId};
use crate::binary::FormatError;
use crate::fence::Fences;
use crate::member::{Incarnation, OwnerEpoch};
use crate::moved::MovedBlocks;
use crate::partition::{Offset, Partition, QueueKind};
use crate::queue::limits::QueueLimits;
use crate::queue::versions::Versions;
use crate::session::exactly_once::ExactlyOnce;
use crate::session::in_flight::IncomingPublish;
use crate::state::cursor::StoredCursor;
use crate::state::key::StateKey;
use crate::state::meta::SessionMeta;
use crate::state::value::{GroupLifetime, PartitionOwner, SessionOut, read_mark};
use crate::state::will::{StoredWill, WillDue};
use crate::topic::{SubscriptionTarget, TopicFilter};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Range;

/// What is stored of one queue.
#[derive(Debug, Default)]
pub(super) struct StoredQueue {
    subscriptions: Vec<(SubscriptionTarget, Versions)>,
    cursor: Option<StoredCursor>,
    meta: Option<SessionMeta>,
    exactly_once: Option<Box<ExactlyOnce>>,
    /// Offsets whose PUBREC is stored; their cursor may be older.
    released: Vec<Offset>,
    retained_dues: Vec<TopicFilter>,
}

impl StoredQueue {
    /// Whether its cursor alone determines its progress.
    pub(super) fn has_only_cursor_progress(&self) -> bool {
        self.released.is_empty()
    }
}

/// What is stored of one will.
#[derive(Debug, Default)]
struct WillEntries {
    stored: Option<StoredWill>,
    due: Option<WillDue>,
    attempt: Option<IncomingPublish>,
}

/// What is stored of one partition.
#[derive(Debug, Default)]
struct StoredPartition {
    owner: Option<PartitionOwner>,
    queues: BTreeMap<QueueId, StoredQueue>,
    /// One past the highest offset of this partition that an outgoing QoS 2 exchange names.
    exchanges_end: Offset,
    /// One past the highest offset that a queue of the [`PreparedPartition`] names.
    prepared_end: Offset,
    wills: BTreeMap<(QueueId, ConnectionEpoch), WillEntries>,
    groups: Vec<(QueueId, GroupLifetime)>,
    fences: Fences,
    moved: MovedBlocks,
}

/// Who deletes records of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deletion {
    /// Only the owner: if more is missing, the log is damaged, and its partition is refused.
    ByOwner,
    /// Also administrators and their tools: what they delete is lost, and the queues go on behind it.
    ByOthers,
}

/// What is stored of a group.
#[derive(Debug, Default)]
pub struct StoredGroup(BTreeMap<Partition, StoredPartition>);

/// A group as it was left by its last owner.
#[derive(Debug)]
pub struct LoadedGroup<S> {
    /// Above the epoch of every earlier owner.
    pub epoch: OwnerEpoch,
    /// The partitions, also those that are refused.
    pub partitions: BTreeMap<Partition, OwnedPartition<S>>,
    pub(super) wills: Vec<LeftWill>,
    pub(super) groups: Vec<(QueueId, GroupLifetime)>,
    /// Partitions whose log does not match their state, and why. They are not served.
    pub refused: Vec<(Partition, String)>,
}

impl StoredGroup {
    /// Adds one key with its value.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; the group must not be served.
    pub fn add(&mut self, partition: Partition, key: Bytes, value: Bytes) -> Result<(), FormatError> {
        self.0.entry(partition).or_default().add(partition, StateKey::decode(key)?, value)
    }

    /// Records that the queues of `partition` are in `prepared`, and not among the added keys.
    pub fn add_prepared<S: BuildHasher + Clone>(
        &mut self,
        partition: Partition,
        prepared: &PreparedPartition<S>,
    ) {
        if let Some(end) = prepared.known_end() {
            self.0.entry(partition).or_default().prepared_end = end;
        }
    }

    #[must_use]
    pub fn queue_count(&self) -> usize {
        self.0.values().map(|stored| stored.queues.len()).sum()
    }

    /// Whether an owner has ever stored something of `partition`.
    #[must_use]
    pub fn has(&self, partition: Partition) -> bool {
        self.0.contains_key(&partition)
    }

    /// For each partition with state: one past the highest offset that is stored anywhere. Its log has ended there or
    /// above. Partitions whose log is known to have lost its end are left out.
    pub fn known_ends(&self) -> impl Iterator<Item = (Partition, Offset)> + '_ {
        let whole = self.0.iter().filter(|(_, stored)| !stored.owner.is_some_and(|owner| owner.is_end_lost));
        whole.map(|(partition, stored)| (*partition, stored.known_end()))
    }

    /// The log of a partition has lost everything from `from` on. The partition is refused until somebody accepts that.
    pub fn mark_truncated(&mut self, partition: Partition, from: Offset) {
        if let Some(owner) = self.0.get_mut(&partition).and_then(|stored| stored.owner.as_mut()) {
            owner.mark_truncated(from);
        }
    }

    /// That of the lease, or the lowest that is above every one that was stored.
    #[must_use]
    pub fn next_epoch(&self, lease_epoch: OwnerEpoch) -> OwnerEpoch {
        let highest = self.0.values().filter_map(|stored| stored.owner.map(|owner| owner.epoch.0)).max();
        OwnerEpoch(lease_epoch.0.max(highest.unwrap_or(0).saturating_add(1)))
    }

    /// Adds the partitions of `other`.
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Takes one partition out, to be rebuilt by itself.
    #[must_use]
    pub fn split_off(&mut self, partition: Partition) -> Self {
        Self(self.0.remove_entry(&partition).into_iter().collect())
    }

    /// Rebuilds the partitions whose logs have these bounds, with [`Self::next_epoch`].
    /// Moves the queues out of `prepared`. See [`Self::add_prepared`].
    pub fn build<S: BuildHasher + Clone>(
        mut self,
        prepared: &mut BTreeMap<Partition, PreparedPartition<S>>,
        logs: &BTreeMap<Partition, Range<Offset>>,
        deletion: Deletion,
        lease_epoch: OwnerEpoch,
        limits: QueueLimits,
        hasher: &S,
    ) -> LoadedGroup<S> {
        let epoch = self.next_epoch(lease_epoch);
        let mut group = LoadedGroup::empty(epoch);
        for (partition, log) in logs {
            let mut stored = self.0.remove(partition).unwrap_or_default();
            group.wills.extend(stored.take_wills());
            group.groups.append(&mut stored.groups);
            let handed_over_at =
                stored.owner.filter(|owner| owner.is_handed_over).map(|owner| owner.processed);
            let mut queues = stored.build(*partition, log, epoch, limits, hasher);
            if let Some(prepared) = prepared.get_mut(partition) {
                prepared.move_into(&mut queues);
            }
            let boundary = queues.stored().moved_to;
            queues.change_moved(|moved| moved.limit_to(boundary));
            queues.queues.start_qos_0_at(handed_over_at.unwrap_or(log.end));
            if deletion == Deletion::ByOthers {
                queues.handle_log_start(log.start);
            }
            if let Some(reason) = misfit(log, &queues, deletion) {
                queues.refuse();
                group.refused.push((*partition, reason));
            }
            group.partitions.insert(*partition, queues);
        }
        group
    }
}

impl<S: BuildHasher + Clone> LoadedGroup<S> {
    #[must_use]
    pub fn empty(epoch: OwnerEpoch) -> Self {
        Self {
            epoch,
            partitions: BTreeMap::new(),
            wills: Vec::new(),
            groups: Vec::new(),
            refused: Vec::new(),
        }
    }

    /// Adds the partitions of `other`, which has the same epoch.
    #[must_use]
    pub fn join(mut self, other: Self) -> Self {
        debug_assert_eq!(self.epoch, other.epoch);
        self.partitions.extend(other.partitions);
        self.wills.extend(other.wills);
        self.groups.extend(other.groups);
        self.refused.extend(other.refused);
        self
    }

    /// Does not serve `partition` until somebody accepts what is lost.
    pub fn refuse(&mut self, partition: Partition, reason: &str) {
        if self.partitions.get_mut(&partition).is_some_and(OwnedPartition::refuse) {
            self.refused.push((partition, reason.to_owned()));
        }
    }

    /// QoS 2 publishes that were under way when their host died, and that may or may not be in the log: their unique
    /// ids, and since when they were under way.
    #[must_use]
    pub fn unsettled(&self) -> BTreeMap<u128, u64> {
        let sessions = self.partitions.values().flat_map(|queues| queues.sessions.iter_unordered());
        let incoming =
            sessions.flat_map(|session| session.exactly_once.iter().flat_map(|one| one.unsettled()));
        // The fence search handles the others. A record after a fence must not count as found.
        let incoming = incoming.filter(|(_, incoming)| !incoming.may_be_fenced());
        incoming.map(|(_, incoming)| (incoming.attempt_id, incoming.since_ms)).collect()
    }

    /// Applies the result of the search for them: unique ids, and the partitions that have a record, as bits.
    /// Returns what to write.
    pub fn handle_found(&mut self, found: &BTreeMap<u128, u64>) -> Vec<(Partition, StateKey, Option<Bytes>)> {
        self.change_sessions(|session| {
            session.note_found(|unique_id| found.get(&unique_id).copied().unwrap_or(0))
        })
    }

    /// Abandons the attempts that another broker than `own` had under way. Returns what to write.
    pub fn abandon_publishes_of_others(
        &mut self,
        own: Incarnation,
    ) -> Vec<(Partition, StateKey, Option<Bytes>)> {
        self.change_sessions(|session| {
            let unsettled = session.exactly_once.iter().flat_map(|all| all.unsettled());
            let others = unsettled.filter(|(_, publish)| publish.host() != own);
            let abandoned: Vec<_> =
                others.filter_map(|(id, publish)| Some((id, publish.abandoned()?))).collect();
            session.advance_incoming(Vec::new(), Vec::new(), abandoned)
        })
    }

    fn change_sessions(
        &mut self,
        change: impl Fn(&mut Session) -> Vec<(StateKey, Option<Bytes>)>,
    ) -> Vec<(Partition, StateKey, Option<Bytes>)> {
        let mut writes = Vec::new();
        for (partition, queues) in &mut self.partitions {
            for client_id in queues.sessions.client_ids(|session| session.exactly_once.is_some()) {
                let Some(session) = queues.sessions.get_mut(&client_id) else { continue };
                writes.extend(change(session).into_iter().map(|(key, value)| (*partition, key, value)));
            }
        }
        writes
    }
}

/// Why a partition is refused whose log has lost everything from `from` on.
#[must_use]
pub fn truncation_reason(from: Offset) -> String {
    format!("the message log lost acknowledged records starting at offset {from}")
}

/// Why a log is not the one that the state belongs to, or has lost records.
fn misfit<S: BuildHasher + Clone>(
    log: &Range<Offset>,
    queues: &OwnedPartition<S>,
    deletion: Deletion,
) -> Option<String> {
    let (owner, head) = (queues.stored(), queues.queues.head());
    if let Some(from) = queues.lost_from() {
        return Some(truncation_reason(from));
    }
    if log.end < head {
        return Some(format!(
            "the message log ends at offset {}, before offset {head}: records were lost or the log was replaced",
            log.end
        ));
    }
    (deletion == Deletion::ByOwner && log.start > owner.log_floor()).then(|| {
        format!("the message log starts at offset {}, after the trim point {}", log.start, owner.log_floor())
    })
}

impl StoredPartition {
    fn known_end(&self) -> Offset {
        let owner = self.owner.map_or(0, |owner| owner.processed.max(owner.trim_floor));
        let cursors = self.queues.values().filter_map(|queue| Some(queue.cursor.as_ref()?.known_end()));
        let subscriptions = self.queues.values().flat_map(|queue| &queue.subscriptions);
        let subscriptions = subscriptions.map(|(_, subscription)| subscription.last_offset());
        cursors.chain(subscriptions).fold(owner.max(self.exchanges_end).max(self.prepared_end), Offset::max)
    }

    /// The wills. A deadline without a will is left over from a deletion.
    fn take_wills(&mut self) -> Vec<LeftWill> {
        let wills = std::mem::take(&mut self.wills).into_iter();
        let left = wills.filter_map(|((session, connection), WillEntries { stored, due, attempt })| {
            Some(LeftWill { session, connection, stored: stored?, due, attempt })
        });
        left.collect()
    }

    fn add(&mut self, partition: Partition, key: StateKey, value: Bytes) -> Result<(), FormatError> {
        match key {
            StateKey::Subscription { queue, target } => {
                self.queue(queue).subscriptions.push((target, Versions::decode(value)?));
            }
            StateKey::Cursor { queue } => self.queue(queue).cursor = Some(StoredCursor::decode(value)?),
            StateKey::Meta { queue } => self.queue(queue).meta = Some(SessionMeta::decode(value)?),
            // The load converts them first, with `state::migrate`.
            StateKey::Parked { offset, .. } => {
                return Err(FormatError::Unknown { field: "parked message", value: offset });
            }
            StateKey::Moved { end } => self.moved.restore(end, value)?,
            StateKey::SessionOut { session, packet_id } => {
                let out = SessionOut::decode(value)?;
                if out.partition == partition {
                    self.exchanges_end = self.exchanges_end.max(out.offset + 1);
                }
                let queue = self.queue(session);
                let exactly_once = queue.exactly_once.get_or_insert_default();
                exactly_once.restore_outgoing(packet_id, out.offset, out.released);
                queue.released.extend(out.released.then_some(out.offset));
            }
            StateKey::IncomingPublish { session, packet_id } => {
                let publish = IncomingPublish::decode(value)?;
                self.queue(session).exactly_once.get_or_insert_default().set_incoming(packet_id, publish);
            }
            StateKey::Will { session, connection } => {
                self.wills.entry((session, connection)).or_default().stored =
                    Some(StoredWill::decode(value)?);
            }
            StateKey::WillDue { session, connection } => {
                self.wills.entry((session, connection)).or_default().due = Some(WillDue::decode(value)?);
            }
            StateKey::RetainedDue { session, filter } => {
                read_mark(value)?;
                self.queue(session).retained_dues.push(filter);
            }
            StateKey::WillAttempt { session, connection } => {
                self.wills.entry((session, connection)).or_default().attempt =
                    Some(IncomingPublish::decode(value)?);
            }
            StateKey::Fence { offset } => self.fences.restore(offset, value)?,
            StateKey::Group { queue } => self.groups.push((queue, GroupLifetime::decode(value)?)),
            StateKey::Owner { .. } => self.owner = Some(PartitionOwner::decode(value)?),
        }
        Ok(())
    }

    fn queue(&mut self, id: QueueId) -> &mut StoredQueue {
        self.queues.entry(id).or_default()
    }

    fn build<S: BuildHasher + Clone>(
        self,
        partition: Partition,
        log: &Range<Offset>,
        epoch: OwnerEpoch,
        limits: QueueLimits,
        hasher: &S,
    ) -> OwnedPartition<S> {
        // A partition that never had an owner has no queue either: nobody needs what is in it.
        let fresh = PartitionOwner { trim_floor: log.start, processed: log.end, ..PartitionOwner::default() };
        let owner = PartitionOwner { epoch, is_handed_over: false, ..self.owner.unwrap_or(fresh) };
        let known_end = self.known_end();
        let mut queues = OwnedPartition::new(partition, owner, known_end, limits, hasher.clone());
        queues.fences = self.fences;
        queues.change_moved(|moved| *moved = self.moved);
        for (id, queue) in self.queues {
            add_queue(&mut queues, id, queue);
        }
        queues
    }
}

/// Decodes the entries of one queue. Also returns one past the highest offset that they name.
pub(super) fn decode_queue(
    partition: Partition,
    entries: &[(Bytes, Bytes)],
) -> Result<(StoredQueue, Offset), FormatError> {
    let mut stored = StoredPartition::default();
    for (key, value) in entries {
        stored.add(partition, StateKey::decode(key.clone())?, value.clone())?;
    }
    let known_end = stored.known_end();
    Ok((stored.queues.into_values().next().unwrap_or_default(), known_end))
}

/// Adds a queue. A client id has one session: a new one is stored in the same commit that deletes the one before.
pub(super) fn add_queue<S: BuildHasher + Clone>(
    partition: &mut OwnedPartition<S>,
    id: QueueId,
    stored: StoredQueue,
) {
    let StoredQueue { subscriptions, cursor, meta, exactly_once, released, retained_dues } = stored;
    // Without a cursor, nothing was ever handed out: this is a remnant of a session that is gone.
    let Some(cursor) = cursor else { return };
    let trim_floor = partition.stored().trim_floor;
    let queues = &mut partition.queues;
    let slot = queues.restore(id.clone(), &cursor, trim_floor);
    if let Some(meta) = &meta {
        queues.set_presence(slot, meta.presence());
    }
    for (target, versions) in subscriptions {
        queues.set_subscription(slot, target, Some(versions));
    }
    partition.retained_dues.restore(slot, retained_dues);
    if id.kind == QueueKind::Session
        && let Some(meta) = meta
    {
        partition.queues.handle_done(slot, &released, None, 0);
        partition.sessions.insert(Session::restored(id, slot, meta, exactly_once));
    }
}
