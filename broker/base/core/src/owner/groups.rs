//! The members and queue lifetimes of the shared subscriptions in a partition group.
//!
//! Tracking members does not need the message log or the state store. Members are also tracked while a subscription has
//! no queue, so that all of them receive messages once it has one.

use super::effect::{Outbox, Ticket};
use super::host_counts::HostCounts;
use crate::attach::group::{GroupMember, KEEPS_SECS_MIN, queue_of};
use crate::attach::{QueueId, ReceiverId};
use crate::member::Member;
use crate::partition::Partition;
use crate::state::key::StateKey;
use crate::state::value::GroupLifetime;
use crate::topic::SharedFilter;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub(super) struct Group {
    pub(super) target: SharedFilter,
    pub(super) queue: QueueId,
    pub(super) partition: Partition,
    /// By client id.
    pub(super) members: BTreeMap<ByteString, GroupMember>,
    /// Members whose last word the queue has not heard yet.
    pub(super) unstarted: BTreeSet<ByteString>,
    /// `None` without a queue.
    pub(super) lifetime: Option<GroupLifetime>,
    /// What was last written of it.
    pub(super) written: Option<GroupLifetime>,
}

/// A SUBSCRIBE that waits for the queue of its group.
#[derive(Debug)]
pub(super) struct Join {
    pub(super) name: ByteString,
    pub(super) now_ms: u64,
    pub(super) is_committed: bool,
    pub(super) is_routed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Groups {
    /// By the name of the queue.
    pub(super) by_name: BTreeMap<ByteString, Group>,
    pub(super) joins: BTreeMap<Ticket, Join>,
    /// Counts the members of all groups.
    pub(super) members_by_host: HostCounts,
    /// The queues without members, by the time of their end.
    ending: BTreeSet<(u64, ByteString)>,
}

impl Groups {
    pub(super) fn get_or_add(&mut self, target: &SharedFilter, partition: Partition) -> &mut Group {
        let queue = queue_of(target);
        self.by_name.entry(queue.name.clone()).or_insert_with(|| Group {
            target: target.clone(),
            queue,
            partition,
            members: BTreeMap::new(),
            unstarted: BTreeSet::new(),
            lifetime: None,
            written: None,
        })
    }

    pub(super) fn members(&self) -> impl Iterator<Item = (&Group, &GroupMember)> {
        self.by_name.values().flat_map(|group| group.members.values().map(move |member| (group, member)))
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &Member> {
        self.members_by_host.hosts()
    }

    pub(super) fn host_of(&self, name: &str, receiver: &ReceiverId) -> Option<&Member> {
        let member = self.by_name.get(name)?.members.get(&receiver.client_id)?;
        (member.receiver == *receiver).then_some(&member.host)
    }

    /// Follows a change of a group: writes its lifetime, or forgets it if it has neither members nor a queue.
    pub(super) fn settle(&mut self, name: &ByteString, outbox: &mut Outbox) {
        let Some(group) = self.by_name.get_mut(name) else { return };
        if let Some(written) = group.written {
            self.ending.remove(&(written.until_ms, name.clone()));
        }
        let Some(lifetime) = &mut group.lifetime else {
            if group.members.is_empty() {
                self.by_name.remove(name);
            }
            return;
        };
        lifetime.keeps_secs = group.members.values().map(keeps_secs).max().unwrap_or(0);
        if group.members.is_empty() {
            self.ending.insert((lifetime.until_ms, name.clone()));
        }
        if group.written.replace(*lifetime) != Some(*lifetime) {
            outbox.write(
                group.partition,
                StateKey::Group { queue: group.queue.clone() },
                Some(lifetime.encode()),
            );
        }
    }

    /// The groups whose queues have ended.
    pub(super) fn ended(&self, now_ms: u64) -> Vec<ByteString> {
        self.ending.iter().take_while(|(at_ms, _)| *at_ms <= now_ms).map(|(_, name)| name.clone()).collect()
    }
}

/// How long a queue outlives this member.
pub(super) fn keeps_secs(member: &GroupMember) -> u32 {
    member.keeps_secs.unwrap_or(0).max(KEEPS_SECS_MIN)
}
