//! The events that [`Membership`](super::Membership) reports to its caller.

use super::lease::MemberLease;
use std::borrow::Cow;
use tidemill_core::member::{Member, MemberEpoch, MemberId, OwnerEpoch};
use tidemill_core::partition::PartitionGroup;

/// Events come in the order in which they became true.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipEvent {
    /// This broker has joined under a new boot id and is valid. [`super::Membership::members`] and
    /// [`super::Membership::owners`] are complete, because a list was read after the join. The broker may use the store,
    /// because there are no [`super::Membership::incompatible_members`].
    Joined { member: Member, epoch: MemberEpoch },
    /// This broker's lease says `Serving`.
    Serving,
    /// This broker owns the group. The shell opens its state. If that has a higher epoch, it calls
    /// [`super::Membership::handle_epoch_raised`].
    StartGroup {
        group: PartitionGroup,
        /// Above every earlier epoch that this broker knows.
        epoch: OwnerEpoch,
    },
    /// This broker intends to hand the group over. The shell asks `successor` to prepare, and calls
    /// [`super::Membership::handle_group_prepared`] within a time limit. The owner keeps running.
    PrepareGroup { group: PartitionGroup, successor: MemberId },
    /// The shell must stop the owner of the group for good and then call [`super::Membership::handle_group_stopped`].
    /// From that call on nothing may be acknowledged for the group.
    StopGroup { group: PartitionGroup, urgency: StopUrgency },
    /// [`super::Membership::members`] or [`super::Membership::owners`] has changed.
    MembersChanged,
    /// This incarnation has ended. The shell must close all clients and stop all groups at once, without acknowledging
    /// anything, and then call [`super::Membership::handle_closed`].
    Invalid { reason: InvalidReason },
    /// The lease was given up after [`super::Membership::handle_leave`]. The process may end.
    Left,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopUrgency {
    /// This broker still owns the group: flush, then stop.
    Handover,
    /// This broker does not own the group any more: stop at once.
    Lost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvalidReason {
    /// It could not renew its lease in time.
    ValidityEnded,
    /// Its lease has a higher epoch or another holder.
    Expired,
    /// A verdict on a network split removed it from the view.
    Dropped,
    /// An administrator has declared its pod dead.
    DeclaredDead,
    /// A member without a common peer protocol started at the same time, and serves.
    IncompatibleMember,
    /// An older member runs, and `allowRollback` forbids the upgrade.
    AllowsRollback,
}

/// A member whose lease has a holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownMember<'a> {
    pub member: Member,
    pub epoch: MemberEpoch,
    pub renewed: Renewed,
    /// Borrowed, because each lease lists all peers and the members are read after every change.
    pub lease: Cow<'a, MemberLease>,
}

/// Whether a lease has changed within its duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewed {
    Lately,
    /// The holder may be dead, or only unable to reach the API server.
    NotLately,
}
