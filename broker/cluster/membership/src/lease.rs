//! The contents of leases. The API server stores them, and every write is a compare-and-swap on the resource version.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use super::log_reach::LogAccess;
use super::timings::{Mode, Timings};
use tidemill_core::member::{Incarnation, Member, MemberEpoch, MemberId, OwnerEpoch};
use tidemill_core::partition::PartitionGroup;

/// The storage format in the Lease of a member that may not use the store yet. Brokers of 0.2.0 and 0.3.0 would switch to
/// any higher format that they read.
pub const FORMAT_UNOPENED: u16 = 1;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaseKey {
    Member(MemberId),
    Group(PartitionGroup),
    /// The lease that stores the [`View`].
    View,
}

/// The version of an object in the API server. Every write to any object gets a higher one, so it also grows when an
/// object is deleted and created again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResourceVersion(pub u64);

/// A lease as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    pub key: LeaseKey,
    pub version: ResourceVersion,
    /// Of the same kind as `key`.
    pub content: LeaseContent,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a cluster has few leases")]
pub enum LeaseContent {
    Member(MemberLease),
    Group(GroupLease),
    View(View),
}

/// One start of one member in one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub member: Member,
    /// UID of the pod. Without pods it is an id of the data directory, which one process at a time can lock.
    pub pod_uid: String,
    /// Id of the container; `None` until the status of the pod shows it.
    pub container_id: Option<String>,
}

/// The names are stored in leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    /// The member has a lease and may not own groups yet.
    Joining,
    /// The member may own groups.
    Serving,
    /// The member hands its groups over and still serves clients.
    Draining,
    /// The member hands its groups over, then gives its lease up.
    Leaving,
}

/// Versions of the peer protocol that a member speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProtocolRange {
    pub min: u16,
    pub max: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberLease {
    /// `None`: the last holder has left or was expired, or the lease is new.
    pub holder: Option<Holder>,
    /// Grows with every join and every expiry. Incarnations with a lower epoch are dead.
    pub epoch: MemberEpoch,
    /// Number of the renewal. It makes sure that every renewal changes the object.
    pub renewal: u64,
    /// `host:port` under which peers reach the member.
    pub endpoint: String,
    pub state: MemberState,
    pub protocol: ProtocolRange,
    /// The members to which it has a working link.
    pub reachable: BTreeSet<MemberId>,
    /// A sum over its routes that does not depend on their order.
    pub route_digest: u128,
    /// Number of the view that the member uses; 0 without a view.
    pub view_number: u64,
    pub mode: Mode,
    pub timings: Timings,
    pub log_access: LogAccess,
    /// `false`: its requests to the store have failed for some seconds. The verdict on a network split uses this.
    pub reaches_store: bool,
    /// What keeps the member from serving its users, for people and the operator. Brokers do not read it.
    pub troubles: String,
    /// Of the streams that the holder captures, for the operator.
    pub streams_revision: u64,
    /// Of the live settings that the holder applies, for the operator.
    pub settings_hash: Option<u64>,
    /// The status of the holder's database as JSON. Empty with Kafka.
    pub store_status: String,
    /// The number of the format that the holder writes, or [`FORMAT_UNOPENED`].
    pub storage_format: u16,
    /// UID of a pod that an administrator has declared dead. Brokers only read it.
    pub declared_dead: Option<String>,
}

impl MemberLease {
    /// A lease without a holder.
    #[must_use]
    pub fn vacant(epoch: MemberEpoch) -> Self {
        Self {
            holder: None,
            epoch,
            renewal: 0,
            endpoint: String::new(),
            state: MemberState::Joining,
            protocol: ProtocolRange { min: 1, max: 1 },
            reachable: BTreeSet::new(),
            route_digest: 0,
            view_number: 0,
            mode: Mode::Disconnect,
            timings: Timings::for_members(1),
            log_access: LogAccess::AsOthers,
            reaches_store: true,
            troubles: String::new(),
            streams_revision: 0,
            settings_hash: None,
            store_status: String::new(),
            storage_format: FORMAT_UNOPENED,
            declared_dead: None,
        }
    }

    /// Whether the lease has a holder that serves clients.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.holder.is_some() && matches!(self.state, MemberState::Serving | MemberState::Draining)
    }

    /// The boot id of the holder.
    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.holder.as_ref().map(|holder| holder.member.incarnation)
    }
}

/// An incarnation of a member with the epoch at which it joined, as views and group leases name it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedMember {
    pub member: Member,
    pub epoch: MemberEpoch,
}

/// The lease of a partition group. It is not renewed, but valid until its holder is dead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLease {
    /// The owner. `None`: the group was released. With epoch 0 the lease is new, and the group may still have an owner.
    pub holder: Option<NamedMember>,
    /// The epoch of the last owner.
    pub epoch: OwnerEpoch,
}

/// The numbered list of members in which majorities are counted; see [`super::hold`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct View {
    /// Grows with every change, and is higher than every number that a member lease names.
    pub number: u64,
    pub members: BTreeMap<MemberId, NamedMember>,
    /// The newest verdict. Only for people, because `members` already reflects it.
    pub verdict: Option<Verdict>,
    /// Members of earlier views that member leases may still name.
    pub history: BTreeMap<u64, BTreeMap<MemberId, NamedMember>>,
}

/// The members that were removed from the view because of a network split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// The number of the first view with this verdict.
    pub number: u64,
    pub by: MemberId,
    pub dropped: Vec<Member>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListId(pub u64);

/// Replaces the content of `key` if its version is still `expected`. Must be sent at most once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseWrite {
    pub key: LeaseKey,
    pub expected: ResourceVersion,
    pub content: LeaseContent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteResult {
    /// The lease was written and has this version.
    Written(ResourceVersion),
    /// Not written, because the lease has another version.
    Conflict,
    /// Not written, because the lease does not exist.
    NotFound,
    /// Not written for another reason (refused, throttled, never sent).
    Refused,
    /// Unknown: the deadline has passed, the connection is broken, or the server has failed. The write may still be
    /// done later.
    NoAnswer,
}

#[allow(clippy::large_enum_variant, reason = "an event exists only for a moment")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchEvent {
    /// The lease was created or changed.
    Changed(Observed),
    /// With the version of the deletion.
    Deleted(LeaseKey, ResourceVersion),
}

/// The status of a pod that has the name of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodStatus {
    pub member: MemberId,
    pub pod_uid: String,
    /// The version of the pod. It must be comparable with those of leases, which is so if one API server stores both.
    /// Otherwise pods with another UID than the holder's must not be reported.
    pub version: ResourceVersion,
    /// Ids of the broker's containers that have ended. The phase `Failed` or a deleted pod do not prove that, so they
    /// are not reported.
    pub terminated: BTreeSet<String>,
}
