//! The connections of this broker as receivers of the queues of shared subscriptions. What an owner hands out waits here until
//! the client has room for it, bounded by the member's window.

use super::{Registered, Registry};
use crate::mailbox::{CloseReason, LiveDelivery, WriteBatch};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_core::attach::group::{GroupLeave, GroupMember, HostMembers, partition_of, queue_of};
use tidemill_core::attach::{
    Acked, Deliver, DeliveriesDone, Delivery, OwnerNotice, QueueId, StoredSubscription,
};
use tidemill_core::packet::{QoS, ReasonCode, SubscriptionOptions};
use tidemill_core::partition::{Offset, Partition, PartitionGroup};
use tidemill_core::shared::ShareId;
use tidemill_core::shared::strategy::Strategy;
use tidemill_core::topic::{SharedFilter, SubscriptionTarget};

/// The window of a member whose keys nobody else may get, whatever its client takes at a time: the group waits when it is full.
const KEYED_WINDOW: u16 = 1_000;
/// Finished offsets that are remembered for a new owner.
const DONE_MAX: usize = 1_024;

/// How a client takes part in a group.
#[derive(Debug, Clone)]
pub struct MemberTerms {
    pub options: SubscriptionOptions,
    pub identifiers: Option<Arc<[u32]>>,
    pub strategy: Strategy,
    /// How long the queue outlives a member that has left for good; `None` if the group needs none for its own sake.
    pub keeps_secs: Option<u32>,
}

impl MemberTerms {
    /// The same for a member whose session lives on for `expiry_secs`.
    fn keeps_with(&self, expiry_secs: u32) -> Option<u32> {
        self.keeps_secs.max(Some(expiry_secs).filter(|secs| *secs > 0 && self.options.qos > QoS::AtMostOnce))
    }
}

/// The groups of one connection.
#[derive(Debug, Default)]
pub(super) struct Memberships {
    all: VecDeque<Membership>,
    next_id: u32,
}

impl Memberships {
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = StoredSubscription> {
        self.all.iter().filter(|one| one.stage == Stage::Receiving).map(|one| StoredSubscription {
            target: SubscriptionTarget::Shared(one.target.clone()),
            options: one.terms.options,
            identifier: one.terms.identifiers.as_ref().and_then(|all| all.first().copied()),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Its messages wait for the SUBACK.
    Joining,
    Receiving,
    /// It has unsubscribed, and keeps what it was sent.
    Leaving,
}

#[derive(Debug)]
struct Membership {
    id: ShareId,
    target: SharedFilter,
    queue: QueueId,
    partition: Partition,
    terms: MemberTerms,
    stage: Stage,
    version: u64,
    waiting: VecDeque<Delivery>,
    /// The stamp of each message, including those that wait.
    in_flight: BTreeMap<Offset, u32>,
    done: VecDeque<Offset>,
    /// As last reported.
    other_load: Option<u16>,
}

impl Registry {
    /// Adds a client to a group, or changes its terms. Returns what to tell which owner. It gets no messages before
    /// [`Self::confirm_joins`].
    pub fn join(
        &self,
        client: &Registered,
        target: &SharedFilter,
        terms: MemberTerms,
    ) -> (PartitionGroup, GroupMember) {
        let mut memberships = client.memberships.lock();
        let Memberships { all, next_id } = &mut **memberships.get_or_insert_default();
        let known = all.iter().position(|one| one.target == *target).and_then(|place| all.remove(place));
        let mut one = known.unwrap_or_else(|| {
            *next_id = next_id.wrapping_add(1);
            Membership {
                id: ShareId(*next_id),
                target: target.clone(),
                queue: queue_of(target),
                partition: partition_of(target, self.partitioning),
                terms: terms.clone(),
                stage: Stage::Joining,
                version: 0,
                waiting: VecDeque::new(),
                in_flight: BTreeMap::new(),
                done: VecDeque::new(),
                other_load: None,
            }
        });
        if one.stage != Stage::Receiving || one.terms.options.qos != terms.options.qos {
            (one.stage, one.version) = (Stage::Joining, self.next_version());
        }
        one.terms = terms;
        let told = (self.group_of(&one), self.describe(client, &one));
        all.push_back(one);
        told
    }

    /// Changes strategy and queue lifetime of a client's memberships, and reports those that differ to their owners.
    pub fn update_terms(&self, client: &Registered, update: impl Fn(&SharedFilter, &mut MemberTerms)) {
        self.change_memberships(client, |one| {
            let before = (one.terms.strategy, one.terms.keeps_secs);
            update(&one.target, &mut one.terms);
            if one.stage != Stage::Leaving && before != (one.terms.strategy, one.terms.keeps_secs) {
                one.version = self.next_version();
                self.tell(self.group_of(one), OwnerNotice::Member(Box::new(self.describe(client, one))));
            }
        });
    }

    /// Wakes the connections that are members of a group.
    pub fn wake_members(&self) {
        for client in self.all() {
            let is_member = client.memberships.lock().is_some();
            if is_member {
                client.mailbox.wake_task();
            }
        }
    }

    /// The client has its SUBACK or CONNACK. Where it is not subscribed, it has failed to join.
    pub fn confirm_joins(&self, client: &Registered, is_subscribed: impl Fn(&SharedFilter) -> bool) {
        self.change_memberships(client, |one| match one.stage {
            Stage::Joining if is_subscribed(&one.target) => one.stage = Stage::Receiving,
            Stage::Joining => self.begin_leave(client, one),
            Stage::Receiving | Stage::Leaving => {}
        });
    }

    /// UNSUBSCRIBE: the member is gone when it has acknowledged what it was sent.
    pub fn leave(&self, client: &Registered, target: &SharedFilter) {
        self.change_memberships(client, |one| {
            if one.target == *target {
                self.begin_leave(client, one);
            }
        });
    }

    fn begin_leave(&self, client: &Registered, one: &mut Membership) {
        (one.stage, one.version) = (Stage::Leaving, self.next_version());
        for delivery in one.waiting.drain(..) {
            one.in_flight.remove(&delivery.offset);
        }
        if !one.in_flight.is_empty() {
            self.tell(self.group_of(one), OwnerNotice::Member(Box::new(self.describe(client, one))));
        }
    }

    /// The connection has ended, and its session lives on for `expiry_secs`.
    pub fn leave_all(&self, client: &Registered, expiry_secs: u32, is_interrupted: bool) {
        self.serve_member(client);
        let mut memberships = client.memberships.lock();
        for one in memberships.take().iter().flat_map(|memberships| &memberships.all) {
            self.tell_leave(
                client,
                one,
                if one.stage == Stage::Leaving { 0 } else { expiry_secs },
                is_interrupted,
            );
        }
    }

    /// Sends a client what waits for it, and reports what it has acknowledged. False if it is in no group.
    pub fn serve_member(&self, client: &Registered) -> bool {
        self.change_memberships(client, |_| {})
    }

    pub(super) fn deliver_to_member(&self, deliver: Deliver) {
        let Deliver { receiver, queue, partition, deliveries, .. } = deliver;
        let (version, mut deliveries) = (self.members_version.load(Ordering::SeqCst), Some(deliveries));
        if let Some(client) =
            self.find(&receiver.client_id).filter(|client| client.first == receiver.connection)
        {
            self.change_memberships(&client, |one| {
                // The owner learns that a leaving member does not have them.
                if let Some(deliveries) = deliveries.take_if(|_| one.queue == queue)
                    && one.stage != Stage::Leaving
                {
                    for delivery in deliveries {
                        match one.in_flight.insert(delivery.offset, delivery.message.stamp()) {
                            None => one.waiting.push_back(delivery),
                            Some(stamp) if stamp == delivery.message.stamp() => {}
                            Some(_) => {
                                client.mailbox.close(CloseReason::Broker(ReasonCode::UNSPECIFIED_ERROR));
                                self.report_rollback(partition);
                            }
                        }
                    }
                }
            });
        }
        // Its leave may have overtaken its join.
        if deliveries.is_some()
            && let Some(target) = SharedFilter::parse(&queue.name)
        {
            self.tell(
                self.partitioning.group_of(partition),
                OwnerNotice::Leave(GroupLeave {
                    target,
                    receiver,
                    version,
                    keeps_secs: 0,
                    is_interrupted: true,
                }),
            );
        }
    }

    /// Changes each membership, then serves them. False if none is left.
    fn change_memberships(&self, client: &Registered, change: impl FnMut(&mut Membership)) -> bool {
        let mut memberships = client.memberships.lock();
        let Some(Memberships { all, .. }) = memberships.as_deref_mut() else { return false };
        all.iter_mut().for_each(change);
        let (mut batch, mut done) = (WriteBatch::begin(&self.metrics), Vec::new());
        let mut has_sent = false;
        for one in all.iter_mut().filter(|one| one.stage == Stage::Receiving) {
            has_sent |= one.send(client, &mut done, &mut batch);
        }
        // Each group is first in turn.
        all.rotate_left(usize::from(has_sent));
        done.extend(client.mailbox.take_done_of_groups());
        all.retain_mut(|one| {
            let finished: Vec<_> =
                done.iter().filter(|(id, _)| *id == one.id).map(|(_, offset)| *offset).collect();
            one.finish(&finished);
            let other_load = one.other_load(client);
            if std::mem::replace(&mut one.other_load, other_load) != other_load || !finished.is_empty() {
                self.tell_finished(client, one, finished);
            }
            let has_left = one.stage == Stage::Leaving && one.in_flight.is_empty();
            if has_left {
                self.tell_leave(client, one, 0, false);
            }
            !has_left
        });
        let is_member = memberships.take_if(|memberships| memberships.all.is_empty()).is_none();
        drop(memberships);
        batch.finish_with_round();
        is_member
    }

    /// The members of the shared subscriptions in `group`, for its new owner.
    #[must_use]
    pub fn members(&self, group: PartitionGroup) -> HostMembers {
        // Read first: a member gets its version under the lock that lists it.
        let mut members =
            HostMembers { version: self.members_version.load(Ordering::SeqCst), listed: Vec::new() };
        self.visit_members(group, |client, one| members.listed.push(self.describe(client, one)));
        members
    }

    /// The owner has taken `told`. What was reported since the list was made may have come too early for it.
    pub fn rejoined(&self, group: PartitionGroup, told: &HostMembers) {
        let mut listed: BTreeMap<_, _> = told.listed.iter().map(|member| (member.version, member)).collect();
        self.visit_members(group, |client, one| match listed.remove(&one.version) {
            Some(member) => {
                let finished =
                    member.in_flight.iter().copied().filter(|offset| !one.in_flight.contains_key(offset));
                self.tell_finished(client, one, finished.collect());
            }
            None => self.tell(group, OwnerNotice::Member(Box::new(self.describe(client, one)))),
        });
        for GroupMember { target, receiver, version, keeps_secs, .. } in listed.into_values().cloned() {
            self.tell(
                group,
                OwnerNotice::Leave(GroupLeave {
                    target,
                    receiver,
                    version,
                    keeps_secs: keeps_secs.unwrap_or(0),
                    is_interrupted: true,
                }),
            );
        }
    }

    fn visit_members(&self, group: PartitionGroup, mut visit: impl FnMut(&Registered, &Membership)) {
        // No client of this broker has ever joined a shared subscription.
        if self.members_version.load(Ordering::SeqCst) == 0 {
            return;
        }
        for client in self.all() {
            let memberships = client.memberships.lock();
            let all = memberships.iter().flat_map(|memberships| &memberships.all);
            all.filter(|one| self.group_of(one) == group).for_each(|one| visit(&client, one));
        }
    }

    fn describe(&self, client: &Registered, one: &Membership) -> GroupMember {
        let window = if one.terms.strategy.has_keys() { KEYED_WINDOW } else { client.request.window };
        GroupMember {
            target: one.target.clone(),
            receiver: client.member_id(),
            host: self.own.clone(),
            version: one.version,
            window: if one.stage == Stage::Leaving { 0 } else { window },
            strategy: one.terms.strategy,
            keeps_secs: one.terms.keeps_with(client.request.lifetime.expiry_secs()),
            in_flight: one.in_flight.keys().copied().collect(),
            done: one.done.iter().copied().collect(),
        }
    }

    fn tell_finished(&self, client: &Registered, one: &Membership, finished: Vec<Offset>) {
        let done = DeliveriesDone { finished, other_load: one.other_load, ..DeliveriesDone::default() };
        if !done.is_empty() {
            let acked = Acked {
                receiver: client.member_id(),
                queue: one.queue.clone(),
                partition: one.partition,
                done,
            };
            self.tell(self.group_of(one), OwnerNotice::Acked(acked));
        }
    }

    fn tell_leave(&self, client: &Registered, one: &Membership, expiry_secs: u32, is_interrupted: bool) {
        let keeps_secs = one.terms.keeps_with(expiry_secs).unwrap_or(0);
        let leave = GroupLeave {
            target: one.target.clone(),
            receiver: client.member_id(),
            version: one.version,
            keeps_secs,
            is_interrupted,
        };
        self.tell(self.group_of(one), OwnerNotice::Leave(leave));
    }

    fn group_of(&self, one: &Membership) -> PartitionGroup {
        self.partitioning.group_of(one.partition)
    }

    fn next_version(&self) -> u64 {
        self.members_version.fetch_add(1, Ordering::SeqCst) + 1
    }
}

impl Membership {
    /// Sends what there is room for; true if there was any. At QoS 0 a message is `done` with that.
    fn send(
        &mut self,
        client: &Registered,
        done: &mut Vec<(ShareId, Offset)>,
        batch: &mut WriteBatch,
    ) -> bool {
        let (options, waited) = (self.terms.options, self.waiting.len());
        while let Some(Delivery { offset, message, qos, .. }) = self.waiting.front() {
            let (qos, retain) = (options.qos.min(*qos), message.retain && options.retain_as_published);
            let delivery =
                LiveDelivery { message, qos, retain, identifiers: self.terms.identifiers.as_ref() };
            if !client.mailbox.deliver_of_group(delivery, self.id, *offset, batch) {
                break;
            }
            done.extend((qos == QoS::AtMostOnce).then_some((self.id, *offset)));
            self.waiting.pop_front();
        }
        self.waiting.len() < waited
    }

    /// What the client has in flight from elsewhere, if the owner needs that to select a member.
    fn other_load(&self, client: &Registered) -> Option<u16> {
        let (load, window) = (client.mailbox.load(), client.request.window);
        let other = load.saturating_sub(self.in_flight.len() - self.waiting.len());
        let other = u16::try_from(other).unwrap_or(u16::MAX);
        if self.terms.strategy == Strategy::LeastInFlight {
            return Some(other);
        }
        // Each change costs a notice, so the other strategies report only a full window.
        let has_queue =
            !self.done.is_empty() || self.terms.keeps_with(client.request.lifetime.expiry_secs()).is_some();
        let is_busy = other > 0 && load >= usize::from(window);
        if is_busy && has_queue && !self.terms.strategy.has_affinity() {
            Some(other.min(window))
        } else {
            self.other_load.and(Some(0))
        }
    }

    fn finish(&mut self, offsets: &[Offset]) {
        self.done.extend(offsets.iter().filter(|offset| self.in_flight.remove(offset).is_some()));
        self.done.drain(..self.done.len().saturating_sub(DONE_MAX));
    }
}
