//! The mode `hold`: members keep each other valid while the API server is unavailable.
//! See `docs/decisions/0026-valid-by-majority-without-kubernetes-api.md`.
//!
//! With [`Mode::Hold`], members agree on the view, a numbered member list that is stored in a separate Lease.
//! - A member that cannot renew stays valid while it has grants from more than half of its view (`grants`).
//! - To expire it before the hold limit, other members need the consent of at least half of its view. A member that has
//!   consented sends it no grants (`consent`).
//! - If members reach the API server but not each other, one connected side stays in the view. The other members stop
//!   (`split`, `view`).
//!
//! Members with and without this mode can run in one cluster. While a member serves outside the view, all Leases
//! announce `disconnect`.

pub mod message;
pub mod status;

mod consent;
mod grants;
mod split;
mod view;
pub(super) mod views;

use super::config::MembershipConfig;
use super::knowledge::Knowledge;
use super::lease::{ResourceVersion, WriteResult};
use super::timings::Mode;
use super::validity::OwnLease;
use consent::Promises;
use grants::Grants;
use message::PeerMessage;
use split::SplitDetector;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_core::member::{Member, MemberId};
use tidemill_core::time::BootTime;
use view::ViewFailures;

/// The read-only inputs of [`Hold`].
#[derive(Clone, Copy)]
pub(super) struct Cluster<'a> {
    config: &'a MembershipConfig,
    knowledge: &'a Knowledge,
    /// The members whose peer link works in both directions.
    reachable: &'a BTreeSet<MemberId>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(
        config: &'a MembershipConfig,
        knowledge: &'a Knowledge,
        reachable: &'a BTreeSet<MemberId>,
    ) -> Self {
        Self { config, knowledge, reachable }
    }

    /// Whether this broker is configured with [`Mode::Hold`].
    pub(super) fn holds(&self) -> bool {
        self.config.mode == Mode::Hold
    }
}

/// The state of the mode `hold` at one broker.
#[derive(Debug, Default)]
pub(super) struct Hold {
    grants: Grants,
    promises: Promises,
    split: SplitDetector,
    /// Whether the next renewal announces `hold`.
    is_announced: bool,
    view_failures: ViewFailures,
    /// Since when this broker lacks the consent to expire each member.
    lacks_consent_since: BTreeMap<MemberId, BootTime>,
}

impl Hold {
    /// Resets the state that belongs to one incarnation. Promises to other members remain binding.
    pub(super) fn handle_joined(&mut self) {
        self.grants = Grants::default();
        self.view_failures = ViewFailures::default();
    }

    pub(super) fn handle_lease_version(&mut self, member: &MemberId, version: ResourceVersion) {
        self.promises.saw_version(member, version);
    }

    pub(super) fn handle_view_write(&mut self, result: WriteResult, now: BootTime) {
        self.view_failures.count(result, now);
    }

    /// The Leases may show different links, members or views than at the last check for a network split.
    pub(super) fn handle_links_changed(&mut self) {
        self.split.invalidate();
    }

    /// Handles a message from a peer, and returns the reply.
    pub(super) fn handle_message(
        &mut self,
        knowledge: &Knowledge,
        from: &Member,
        message: &PeerMessage,
        renews_on_time: bool,
        now: BootTime,
    ) -> Option<PeerMessage> {
        match message {
            PeerMessage::GrantAsk { asked_at, progress } => {
                // A member that has missed a new owner or member gets no grant, because its clients would receive
                // nothing. This applies only while the renewals of this broker succeed. When the API server fails for
                // all members, some may have missed its last write. Grants then resume before the previous ones expire.
                let is_behind = renews_on_time && *progress < knowledge.progress();
                (knowledge.lives(from) && !is_behind && self.promises.grant(from, now))
                    .then_some(PeerMessage::Grant { asked_at: *asked_at })
            }
            PeerMessage::Grant { asked_at } => {
                self.grants.take(from, *asked_at);
                None
            }
            PeerMessage::ConsentAsk { victim, version, duration } => {
                let is_outdated =
                    knowledge.members.get(&victim.id).is_some_and(|known| known.version > *version);
                (!is_outdated && self.promises.withhold(victim, *version, *duration, now))
                    .then(|| PeerMessage::Consent { victim: victim.clone(), version: *version })
            }
            PeerMessage::Consent { victim, version } => {
                self.promises.take_consent(from, victim, *version);
                None
            }
        }
    }

    /// The time until which renewals and grants keep `own` valid.
    pub(super) fn valid_until(&self, own: &OwnLease, knowledge: &Knowledge) -> BootTime {
        self.grants.valid_until(own, &knowledge.views.by_number)
    }

    /// The mode that the next renewal announces.
    pub(super) fn announced_mode(&self) -> Mode {
        if self.is_announced { Mode::Hold } else { Mode::Disconnect }
    }
}
