//! Adds and removes the members of shared subscriptions. A shared subscription is one queue, and its members are the
//! receivers.
//!
//! After a change of owner, deliveries wait until the hosts have reported the in-flight messages of their members.

use super::effect::{AfterCommit, Effect, NO_WAITER, QueueEnd, Ticket};
use super::groups::{Join, keeps_secs};
use super::{Owner, Queues};
use crate::attach::group::{
    GroupLeave, GroupMember, GroupPath, HostMembers, KEEPS_SECS_MIN, partition_of, queue_of,
};
use crate::attach::{Acked, OwnerError, OwnerReply, QueueId};
use crate::member::Member;
use crate::packet::{QoS, RetainHandling, SubscriptionOptions};
use crate::partition::Offset;
use crate::queue::partition::levels::Presence;
use crate::queue::progress::ReceiverStart;
use crate::queue::subscription::Subscription;
use crate::queue::versions::Versions;
use crate::routes::AwaitedBrokers;
use crate::state::key::StateKey;
use crate::state::value::GroupLifetime;
use crate::time::Now;
use crate::topic::{SharedFilter, SubscriptionTarget};
use bytestring::ByteString;
use std::collections::BTreeSet;
use std::hash::BuildHasher;

/// Groups of one partition group; a SUBSCRIBE that needs a queue for another one is refused.
const GROUPS_MAX: usize = 100_000;
/// What a queue subscribes with. Hosts apply the options of each member.
const OPTIONS: SubscriptionOptions = SubscriptionOptions {
    qos: QoS::AtLeastOnce,
    no_local: false,
    retain_as_published: false,
    retain_handling: RetainHandling::DoNotSend,
};

impl<S: BuildHasher + Clone> Owner<S> {
    /// A SUBSCRIBE. If it fails, the host takes the member back.
    pub(super) fn handle_join(&mut self, ticket: Ticket, member: GroupMember, now: Now) {
        let (name, partition) =
            (queue_of(&member.target).name, partition_of(&member.target, self.partitioning));
        self.expire_groups(now);
        let is_served = self.queues.served(partition).is_some();
        let has_queue =
            is_served && self.groups.by_name.get(&name).is_some_and(|group| group.lifetime.is_some());
        let needs_queue = member.keeps_secs.is_some();
        if matches!(self.queues, Queues::Loading) || needs_queue && !is_served {
            return self.outbox.answer(ticket, Err(OwnerError::Unavailable));
        }
        if needs_queue
            && !has_queue
            && (self.groups.by_name.len() >= GROUPS_MAX || !self.fits(&member.target))
        {
            return self.outbox.answer(ticket, Err(OwnerError::QuotaExceeded));
        }
        self.note_member(member, false);
        if !needs_queue && !has_queue {
            return self.outbox.answer(ticket, Ok(OwnerReply::Stored));
        }
        self.groups
            .joins
            .insert(ticket, Join { name, now_ms: now.unix_ms, is_committed: false, is_routed: false });
        if has_queue {
            self.continue_join(ticket, Some(0));
        } else {
            self.outbox.push(Effect::FindLogEnd { ticket, partition, is_exact: false });
        }
    }

    fn fits(&self, target: &SharedFilter) -> bool {
        subscription_key(target).encode().len() <= self.limits.key_bytes
    }

    /// A new queue begins at `end`, where the log ended after the SUBSCRIBE had arrived.
    pub(super) fn continue_join(&mut self, ticket: Ticket, end: Option<Offset>) {
        let Some(join) = self.groups.joins.get(&ticket) else { return };
        let (name, now_ms) = (join.name.clone(), join.now_ms);
        if !end.is_some_and(|end| self.open_queue(&name, end, ticket)) {
            return self.handle_join_routed(ticket, false);
        }
        self.start_members(&name, now_ms);
        self.outbox.push(Effect::AwaitCommit(AfterCommit::Join(ticket)));
    }

    pub(super) fn handle_join_committed(&mut self, ticket: Ticket) {
        self.advance_join(ticket, |join| join.is_committed = true);
    }

    pub(super) fn handle_join_routed(&mut self, ticket: Ticket, is_routed: bool) {
        if is_routed {
            self.advance_join(ticket, |join| join.is_routed = true);
        } else if self.groups.joins.remove(&ticket).is_some() {
            self.outbox.answer(ticket, Err(OwnerError::Unavailable));
        }
    }

    fn advance_join(&mut self, ticket: Ticket, step: impl FnOnce(&mut Join)) {
        let Some(join) = self.groups.joins.get_mut(&ticket) else { return };
        step(join);
        if join.is_committed && join.is_routed {
            self.groups.joins.remove(&ticket);
            self.outbox.answer(ticket, Ok(OwnerReply::Stored));
        }
    }

    /// Makes the queue of a group unless it has one, and announces its route. False if that is not possible now.
    fn open_queue(&mut self, name: &str, start: Offset, ticket: Ticket) -> bool {
        let Some(group) = self.groups.by_name.get_mut(name) else { return false };
        let (partition, filter) = (group.partition, group.target.filter().clone());
        let Some(owned) = self.queues.served(partition) else { return false };
        if group.lifetime.is_none() {
            group.lifetime = Some(GroupLifetime::default());
            let slot = owned.queues.create(group.queue.clone());
            let start = start.max(owned.queues.head());
            let subscription = Subscription { options: OPTIONS, identifier: None, start, end: None };
            owned.queues.subscribe(slot, filter.clone(), subscription);
            let cursor = owned.queues.progress(slot).map(|progress| progress.stored().encode());
            self.outbox.write(partition, StateKey::Cursor { queue: group.queue.clone() }, cursor);
            self.outbox.write(
                partition,
                subscription_key(&group.target),
                Some(Versions::from(subscription).encode()),
            );
        }
        self.outbox.push(Effect::Announce {
            ticket,
            partition,
            filters: vec![filter],
            awaited: AwaitedBrokers::All,
        });
        self.outbox.push(Effect::SetGroupPath(group.target.clone(), GroupPath::Queue));
        true
    }

    /// A resumed session is a member again, or a member has changed.
    pub(super) fn handle_member(&mut self, member: GroupMember, now: Now) {
        self.expire_groups(now);
        let name = self.note_member(member, false);
        self.serve_group(&name, now.unix_ms);
    }

    /// Takes a host's word unless a newer one is known. `is_after_gap`: deliveries may have been lost, so the same word
    /// counts again.
    fn note_member(&mut self, member: GroupMember, is_after_gap: bool) -> ByteString {
        let group = self.groups.get_or_add(&member.target, partition_of(&member.target, self.partitioning));
        let name = group.queue.name.clone();
        let age = |member: &GroupMember| (member.receiver.connection, member.version);
        let known = group.members.get(&member.receiver.client_id).map(age);
        if known < Some(age(&member)) || is_after_gap && known == Some(age(&member)) {
            group.unstarted.insert(member.receiver.client_id.clone());
            let host = member.host.clone();
            let former = group.members.insert(member.receiver.client_id.clone(), member);
            self.groups.members_by_host.add(&host);
            if let Some(former) = former {
                self.groups.members_by_host.remove(&former.host);
            }
        }
        name
    }

    /// Gives a group the queue that a member needs, and the queue its receivers.
    fn serve_group(&mut self, name: &ByteString, now_ms: u64) {
        let Some(group) = self.groups.by_name.get(name) else { return };
        if group.lifetime.is_none()
            && group.members.values().any(|member| member.keeps_secs.is_some())
            && self.fits(&group.target)
        {
            self.open_queue(name, 0, NO_WAITER);
        }
        self.start_members(name, now_ms);
    }

    fn start_members(&mut self, name: &ByteString, now_ms: u64) {
        self.groups.settle(name, &mut self.outbox);
        let group = self
            .groups
            .by_name
            .get_mut(name)
            .filter(|group| !group.unstarted.is_empty() && !self.reattachment.is_open());
        let Some(group) = group else { return };
        let Some(owned) = self.queues.served(group.partition) else { return };
        let Some(slot) = owned.queues.slot(&group.queue) else { return };
        owned.queues.set_presence(slot, Presence::Connected);
        for client_id in std::mem::take(&mut group.unstarted) {
            let Some(member) = group.members.get_mut(&client_id) else { continue };
            let (done, in_flight) = (std::mem::take(&mut member.done), std::mem::take(&mut member.in_flight));
            let start = ReceiverStart {
                id: &member.receiver,
                window: member.window,
                done: &done,
                in_flight: &in_flight,
            };
            owned.queues.share(slot, member.strategy);
            owned.queues.add_receiver(slot, start, now_ms);
        }
        self.outbox.push(Effect::ResetReader { partition: group.partition, slot });
    }

    pub(super) fn handle_group_acked(&mut self, acked: &Acked, now: Now) {
        let Acked { receiver, queue, partition, done } = acked;
        if let Some(group) = self.groups.by_name.get_mut(&queue.name)
            && group.unstarted.contains(&receiver.client_id)
            && let Some(member) = group.members.get_mut(&receiver.client_id)
        {
            member.done.extend(&done.finished);
        }
        if let Some(owned) = self.queues.served(*partition)
            && let Some(slot) = owned.queues.slot(queue)
        {
            owned.queues.handle_done(slot, &done.finished, Some(receiver), now.unix_ms);
            if let Some(messages) = done.other_load {
                owned.queues.note_other_load(slot, receiver, messages);
            }
        }
    }

    pub(super) fn handle_leave(&mut self, leave: &GroupLeave, now: Now) {
        let (name, client_id) = (queue_of(&leave.target).name, &leave.receiver.client_id);
        let Some(group) = self.groups.by_name.get_mut(&name) else { return };
        let is_meant =
            |member: &GroupMember| member.receiver == leave.receiver && member.version <= leave.version;
        if !group.members.get(client_id).is_some_and(is_meant) {
            return;
        }
        if let Some(member) = group.members.remove(client_id) {
            self.groups.members_by_host.remove(&member.host);
        }
        group.unstarted.remove(client_id);
        if let Some(lifetime) = &mut group.lifetime {
            lifetime.extend(leave.keeps_secs.max(KEEPS_SECS_MIN), now.unix_ms);
        }
        // Also of a refused partition, which must not come back with a receiver that is gone.
        if let Queues::Loaded(partitions) = &mut self.queues
            && let Some(owned) = partitions.get_mut(&group.partition)
            && let Some(slot) = owned.queues.slot(&group.queue)
        {
            owned.queues.remove_receiver(slot, client_id);
            if group.members.is_empty() {
                let presence =
                    if leave.is_interrupted { Presence::Interrupted(now.unix_ms) } else { Presence::Offline };
                owned.queues.set_presence(slot, presence);
            }
            self.outbox.push(Effect::ResetReader { partition: group.partition, slot });
        }
        self.groups.settle(&name, &mut self.outbox);
    }

    /// The hosts of all members.
    #[must_use]
    pub fn member_hosts(&self) -> BTreeSet<&Member> {
        self.groups.hosts().collect()
    }

    /// Gives what the members at these hosts have to others. They join again with the next re-attach.
    pub fn handle_unreachable_hosts(&mut self, hosts: &BTreeSet<Member>, now: Now) {
        if self.groups.hosts().any(|host| hosts.contains(host)) {
            self.remove_members(|member| hosts.contains(&member.host), now);
        }
    }

    fn remove_members(&mut self, is_gone: impl Fn(&GroupMember) -> bool, now: Now) {
        let gone = self.groups.members().map(|(_, member)| member).filter(|member| is_gone(member));
        let leave = |member: &GroupMember| GroupLeave {
            target: member.target.clone(),
            receiver: member.receiver.clone(),
            version: member.version,
            keeps_secs: keeps_secs(member),
            is_interrupted: true,
        };
        for leave in gone.map(leave).collect::<Vec<_>>() {
            self.handle_leave(&leave, now);
        }
    }

    /// All members of a host, after a change of owner or on a new link.
    pub(super) fn handle_host_members(&mut self, host: &Member, members: HostMembers, now: Now) {
        let HostMembers { listed, version } = members;
        let named: BTreeSet<_> = listed.iter().map(|member| (&member.target, &member.receiver)).collect();
        self.remove_members(
            |member| {
                member.host == *host
                    && member.version <= version
                    && !named.contains(&(&member.target, &member.receiver))
            },
            now,
        );
        let names: BTreeSet<_> = listed.into_iter().map(|member| self.note_member(member, true)).collect();
        names.iter().for_each(|name| self.serve_group(name, now.unix_ms));
    }

    /// Delivers again to the members that joined or changed after the host had made its list.
    pub(super) fn restart_unlisted_members(&mut self, host: &Member, members: &HostMembers, now: Now) {
        let newer = self.groups.members().map(|(_, member)| member);
        let newer = newer.filter(|member| member.host == *host && member.version > members.version);
        for member in newer.cloned().collect::<Vec<_>>() {
            let name = self.note_member(member, true);
            self.serve_group(&name, now.unix_ms);
        }
    }

    /// Takes the stored groups. Members that they had may have left at this moment.
    pub(super) fn restore_groups(&mut self, stored: Vec<(QueueId, GroupLifetime)>, now: Now) {
        for (queue, mut lifetime) in stored {
            let Some(target) = SharedFilter::parse(&queue.name) else { continue };
            let group = self.groups.get_or_add(&target, partition_of(&target, self.partitioning));
            group.written = Some(lifetime);
            lifetime.extend(lifetime.keeps_secs, now.unix_ms);
            group.lifetime = Some(lifetime);
            if let Some(owned) = self.queues.served(group.partition)
                && let Some(slot) = owned.queues.slot(&queue)
            {
                owned.queues.set_presence(slot, Presence::Interrupted(now.unix_ms));
            }
            self.outbox.push(Effect::SetGroupPath(target, GroupPath::Queue));
        }
        self.start_groups(now);
    }

    pub(super) fn start_groups(&mut self, now: Now) {
        for name in self.groups.by_name.keys().cloned().collect::<Vec<_>>() {
            self.serve_group(&name, now.unix_ms);
        }
    }

    /// Deletes the queues that no member can come back to.
    pub(super) fn expire_groups(&mut self, now: Now) {
        for name in self.groups.ended(now.unix_ms) {
            if let Some(group) = self.groups.by_name.get_mut(&name)
                && let Some(owned) = self.queues.served(group.partition)
            {
                owned.delete_queue(
                    &group.queue,
                    QueueEnd::NoMember,
                    vec![StateKey::Group { queue: group.queue.clone() }],
                    &mut self.outbox,
                );
                group.lifetime = None;
                self.outbox.push(Effect::SetGroupPath(group.target.clone(), GroupPath::Memory));
                self.groups.settle(&name, &mut self.outbox);
            }
        }
    }
}

fn subscription_key(target: &SharedFilter) -> StateKey {
    StateKey::Subscription {
        queue: queue_of(target),
        target: SubscriptionTarget::Filter(target.filter().clone()),
    }
}
