//! The messages from hosts to the owner of a shared subscription. The ShareName determines that owner, which can differ
//! from the owner of a member's session.

use super::{QueueId, ReceiverId, SessionNumber};
use crate::member::Member;
use crate::partition::{Offset, Partition, Partitioning, QueueKind};
use crate::shared::strategy::Strategy;
use crate::topic::SharedFilter;
use serde::{Deserialize, Serialize};

/// The least time for which a queue outlives its last member: all of them may be moving to other brokers.
pub const KEEPS_SECS_MIN: u32 = 30;

/// One connection in one group, as its host knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    pub target: SharedFilter,
    /// With the name that the connection was granted with, which stays when its session changes the owner.
    pub receiver: ReceiverId,
    pub host: Member,
    /// Grows with every change of any member at the host, because requests and reports may overtake each other.
    pub version: u64,
    /// Messages that it takes at a time; 0 if it has unsubscribed and only finishes what it has.
    pub window: u16,
    pub strategy: Strategy,
    /// How long the queue shall outlive this connection; `None` if the member needs no queue.
    pub keeps_secs: Option<u32>,
    pub in_flight: Vec<Offset>,
    /// What it has finished lately.
    pub done: Vec<Offset>,
}

/// A member has left; what it has not finished goes to others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupLeave {
    pub target: SharedFilter,
    pub receiver: ReceiverId,
    /// A member with a higher version has joined since.
    pub version: u64,
    /// How long the queue shall live from now on.
    pub keeps_secs: u32,
    /// The client sent neither UNSUBSCRIBE nor DISCONNECT, so it may reconnect soon.
    pub is_interrupted: bool,
}

/// The members that a host has in the groups of one owner.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HostMembers {
    pub listed: Vec<GroupMember>,
    /// Members up to this version that are not listed have left.
    pub version: u64,
}

/// How messages above QoS 0 reach the members of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupPath {
    Memory,
    Queue,
}

/// The queue of a group. It needs no number: a later one of the same name begins at a higher offset.
#[must_use]
pub fn queue_of(target: &SharedFilter) -> QueueId {
    QueueId { kind: QueueKind::SharedGroup, name: target.to_string().into(), number: SessionNumber(0) }
}

#[must_use]
pub fn partition_of(target: &SharedFilter, partitioning: Partitioning) -> Partition {
    partitioning.partition_of(QueueKind::SharedGroup, target.share())
}
