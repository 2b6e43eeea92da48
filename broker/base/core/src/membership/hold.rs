//! The mode `hold`: members keep each other valid while the API server is unavailable.
//! See `docs/decisions/0026-hold.md`.
//!
//! With [`Mode::Hold`], members agree on a numbered list of themselves, the view, which a lease of its own stores:
//! - A member that cannot renew stays valid as long as more than half of its view grants that (`grants`).
//! - Others expire it only with the consent of at least half of its view. A member that has consented grants nothing
//!   (`consent`).
//! - If members reach the API server but not each other, one connected side stays in the view, and the others stop
//!   (`split`, `view`).
//!
//! Members with and without this mode can run in one cluster. While a member serves outside the view, all leases say
//! `disconnect`.

pub mod message;
pub mod status;

pub(super) mod consent;
pub(super) mod grants;
mod split;
pub(super) mod view;
pub(super) mod views;

use super::timings::Mode;
use super::{Membership, Phase};
use crate::member::{Member, MemberId};
use crate::time::BootTime;
use consent::Promises;
use grants::Grants;
use message::PeerMessage;
use split::Suspicion;
use std::collections::BTreeMap;
use view::ViewFailures;

/// What this broker got from other members and promised to them. Matters only with [`Mode::Hold`].
#[derive(Debug, Default)]
pub(super) struct Hold {
    pub(super) grants: Grants,
    pub(super) promises: Promises,
    /// A network split that has not lasted long enough for a verdict.
    suspicion: Option<Suspicion>,
    /// Whether the next renewal says `hold`.
    is_announced: bool,
    pub(super) view_failures: ViewFailures,
    /// Since when this broker lacks the consent to expire each member.
    pub(super) lacks_consent_since: BTreeMap<MemberId, BootTime>,
}

impl Membership {
    /// Takes a message of a peer. `from` is the incarnation that the link belongs to.
    pub fn handle_message(&mut self, from: &Member, message: &PeerMessage, now: BootTime) {
        self.decide_validity(now);
        let Phase::Member(tenancy) = &self.phase else { return };
        if !self.holds() || tenancy.leave_was_sent {
            return;
        }
        match message {
            PeerMessage::GrantAsk { asked_at, progress } => {
                if self.knowledge.lives(from)
                    && !self.is_behind(*progress, now)
                    && self.hold.promises.grant(from, now)
                {
                    self.outbox.send(from.id.clone(), PeerMessage::Grant { asked_at: *asked_at });
                }
            }
            PeerMessage::Grant { asked_at } => self.hold.grants.take(from, *asked_at),
            PeerMessage::ConsentAsk { victim, version, duration } => {
                self.handle_consent_ask(from, victim, *version, *duration, now);
            }
            PeerMessage::Consent { victim, version } => {
                self.hold.promises.take_consent(from, victim, *version);
                self.decide(now);
            }
        }
    }

    /// The next message to a peer. It may get lost, for example because there is no link.
    pub fn poll_message(&mut self) -> Option<(MemberId, PeerMessage)> {
        self.outbox.poll_message()
    }

    /// The mode that the next renewal announces.
    pub(super) fn announced_mode(&self) -> Mode {
        if self.hold.is_announced { Mode::Hold } else { Mode::Disconnect }
    }

    /// The switch for everything in this module.
    pub(super) fn holds(&self) -> bool {
        self.config.mode == Mode::Hold
    }
}
