//! One process of a broker: a minimal shell around the membership, with a clock of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidemill_core::member::{Member, MemberId, OwnerEpoch};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::time::BootTime;
use tidemill_membership::Membership;
use tidemill_membership::event::InvalidReason;
use tidemill_membership::lease::NamedMember;
use tidemill_membership::log_reach::LogReach;

use super::happening::Input;

/// A clock that is wrong in origin and in rate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    pub(crate) origin: u64,
    /// Parts per million faster than true time.
    pub(crate) ppm: i64,
}

impl Clock {
    pub(crate) fn local(self, at: Duration) -> BootTime {
        let true_nanos = i128::try_from(at.as_nanos()).unwrap();
        let local = true_nanos + true_nanos * i128::from(self.ppm) / 1_000_000 + i128::from(self.origin);
        BootTime(u64::try_from(local).unwrap())
    }

    /// The first moment of true time at which the clock shows at least `local`.
    pub(crate) fn truth(self, local: BootTime) -> Duration {
        let nanos = (i128::from(local.0) - i128::from(self.origin)).max(0);
        let truth = nanos * 1_000_000 / (1_000_000 + i128::from(self.ppm)) + 1;
        Duration::from_nanos(u64::try_from(truth).unwrap_or(u64::MAX))
    }
}

/// How the shell breaks a rule of the protocol, to show that the checker sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mutation {
    /// It continues after its validity has ended, and renews the lease as if nothing had happened (F1).
    RenewsAfterItsEnd,
    /// It consents to every expiry and grants all the same.
    ConsentsToEverything,
    /// It grants whatever the asking member has missed.
    GrantsToEverybody,
    /// It keeps owning a group after it has sent the release.
    ServesAfterRelease,
}

#[derive(Debug)]
pub(crate) struct Process {
    /// Which member it is, as an index.
    pub(crate) slot: usize,
    pub(crate) pod_uid: String,
    pub(crate) container_id: String,
    pub(crate) clock: Clock,
    pub(crate) membership: Membership,
    pub(crate) is_alive: bool,
    pub(crate) is_paused: bool,
    /// What happened to it while it was paused.
    pub(crate) backlog: Vec<Input>,
    /// Groups that it serves, with the epoch.
    pub(crate) owned: BTreeMap<PartitionGroup, OwnerEpoch>,
    /// What it believed after the last input: the value that the hot path reads.
    pub(crate) valid_until: BootTime,
    /// Who it was after the last input.
    pub(crate) own: Option<NamedMember>,
    pub(crate) was_serving: bool,
    pub(crate) has_left: bool,
    pub(crate) watch_position: usize,
    pub(crate) timer: u64,
    pub(crate) timer_due: BootTime,
    /// Timeouts in a row after which something was due at once.
    pub(crate) idle_timeouts: u32,
    /// The incarnations to which it accepts links.
    pub(crate) known: BTreeSet<Member>,
    pub(crate) members_changed: bool,
    /// Since when it has not known the owner of each group.
    pub(crate) behind_since: BTreeMap<PartitionGroup, Duration>,
    /// When it last heard each process.
    pub(crate) heard: BTreeMap<usize, Duration>,
    pub(crate) reachable: BTreeSet<MemberId>,
    pub(crate) log_reach: LogReach,
    /// Its identity when a mutation made it continue after its end.
    pub(crate) undead: Option<NamedMember>,
    pub(crate) lists_asked: usize,
    pub(crate) joins: Vec<Member>,
    /// Every start of a group, with the epoch of the claim.
    pub(crate) starts: Vec<(PartitionGroup, OwnerEpoch)>,
    pub(crate) ends: Vec<InvalidReason>,
}

impl Process {
    pub(crate) fn now(&self, at: Duration) -> BootTime {
        self.clock.local(at)
    }

    /// Whether both know the present incarnation of the other, which a link needs.
    pub(crate) fn may_link(&self, other: &Self) -> bool {
        let knows =
            |one: &Self, other: &Self| other.own.as_ref().is_some_and(|own| one.known.contains(&own.member));
        knows(self, other) && knows(other, self)
    }

    /// Whether it may act at `at`, as far as it knows. A paused process counts: it may be about to act.
    pub(crate) fn is_valid(&self, at: Duration) -> bool {
        self.is_alive && self.now(at) < self.valid_until
    }
}
