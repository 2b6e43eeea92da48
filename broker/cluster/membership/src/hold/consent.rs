//! Collects and gives consent to the expiry of a member that grants may still keep valid.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::message::PeerMessage;
use super::{Cluster, Hold};
use crate::knowledge::Knowledge;
use crate::lease::{MemberLease, NamedMember, ResourceVersion};
use crate::outbox::Outbox;
use tidemill_core::member::{Member, MemberId};
use tidemill_core::time::BootTime;

/// Time between two questions for consent.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// Grants given, promises to give none, and consents of others.
#[derive(Debug, Default)]
pub(super) struct Promises {
    /// When this incarnation last sent each member a grant.
    granted_at: BTreeMap<Member, BootTime>,
    /// Members that get no grant while their lease has this version.
    withheld: BTreeMap<Member, ResourceVersion>,
    /// Who has consented to the expiry of a member, and the version of its lease.
    consents: BTreeMap<Member, (ResourceVersion, BTreeSet<Member>)>,
    last_round: BootTime,
    /// Whether the present decision asks for consents.
    is_asking: bool,
}

impl Promises {
    /// Whether `to` may get a grant. If so, it counts as sent.
    pub(super) fn grant(&mut self, to: &Member, now: BootTime) -> bool {
        let may = !self.withheld.contains_key(to);
        if may {
            self.granted_at.insert(to.clone(), now);
        }
        may
    }

    /// Promises to send `victim` no grant while its lease has `version`. Returns `false`, and promises nothing, if the
    /// last grant is less than `duration` old.
    pub(super) fn withhold(
        &mut self,
        victim: &Member,
        version: ResourceVersion,
        duration: Duration,
        now: BootTime,
    ) -> bool {
        let may = self.granted_at.get(victim).is_none_or(|granted_at| *granted_at + duration <= now);
        if may {
            let promised = self.withheld.entry(victim.clone()).or_insert(version);
            *promised = version.max(*promised);
        }
        may
    }

    pub(super) fn take_consent(&mut self, from: &Member, victim: &Member, version: ResourceVersion) {
        let (known, givers) = self.consents.entry(victim.clone()).or_insert((version, BTreeSet::new()));
        if *known < version {
            *known = version;
            givers.clear();
        }
        if *known == version {
            givers.insert(from.clone());
        }
    }

    fn has_consent(&self, from: &Member, victim: &Member, version: ResourceVersion) -> bool {
        self.consents.get(victim).is_some_and(|(known, givers)| *known == version && givers.contains(from))
    }

    /// The lease of `member` has `version`. Promises and consents for an earlier version end.
    pub(super) fn saw_version(&mut self, member: &MemberId, version: ResourceVersion) {
        self.withheld.retain(|victim, promised| victim.id != *member || *promised >= version);
        self.consents.retain(|victim, (known, _)| victim.id != *member || *known >= version);
    }

    /// Drops grants and consents for incarnations that have ended. A promise stays until a newer version of the lease
    /// is seen, because it may be about an incarnation that this broker does not know yet.
    pub(super) fn retain(&mut self, lives: impl Fn(&Member) -> bool) {
        self.granted_at.retain(|member, _| lives(member));
        self.consents.retain(|member, _| lives(member));
    }
}

impl Hold {
    /// Whether at least half of the view that `lease` names refuses the holder any grant.
    pub(crate) fn has_consents(
        &self,
        knowledge: &Knowledge,
        own: Option<&NamedMember>,
        lease: &MemberLease,
        version: ResourceVersion,
        now: BootTime,
    ) -> bool {
        let Some(holder) = &lease.holder else { return false };
        if lease.view_number == 0 {
            // Without a view there is nobody to grant anything.
            return true;
        }
        let Some(view) = knowledge.views.by_number.get(&lease.view_number) else { return false };
        let duration = lease.timings.duration;
        let consents = |named: &NamedMember| {
            let itself = named.member == holder.member;
            let is_own = own == Some(named);
            let is_dead = knowledge.dead_since(named).is_some_and(|since| since + duration <= now);
            let promised = is_own && self.promises.withheld.contains_key(&holder.member);
            !itself
                && (is_dead || promised || self.promises.has_consent(&named.member, &holder.member, version))
        };
        2 * view.values().filter(|named| consents(named)).count() >= view.len()
    }

    /// Gives this broker's own consent to the expiry of `victim`. Returns `false` if its last grant is too recent.
    pub(crate) fn consent(
        &mut self,
        victim: &Member,
        version: ResourceVersion,
        duration: Duration,
        now: BootTime,
    ) -> bool {
        self.promises.withhold(victim, version, duration, now)
    }

    /// Sends `request` to the other members of the victim's view if a round is due. Returns the time of the next round.
    pub(crate) fn request_consents(
        &self,
        cluster: Cluster<'_>,
        victim: &MemberId,
        view_number: u64,
        request: &PeerMessage,
        outbox: &mut Outbox,
    ) -> BootTime {
        if let Some(view) = cluster.knowledge.views.by_number.get(&view_number)
            && self.promises.is_asking
        {
            for asked in view.keys().filter(|asked| **asked != cluster.config.member && *asked != victim) {
                outbox.send(asked.clone(), request.clone());
            }
        }
        self.promises.last_round + ASK_INTERVAL
    }

    /// Decides whether it is time to ask for consents again. Called once per decision, so that all questions go out
    /// together.
    pub(crate) fn start_consent_round(&mut self, now: BootTime) {
        let promises = &mut self.promises;
        promises.is_asking = now >= promises.last_round + ASK_INTERVAL;
        if promises.is_asking {
            promises.last_round = now;
        }
    }

    /// Replaces the set of members whose expiry lacks consent. A member that stays in the set keeps its start time.
    pub(crate) fn set_lacking_consent(&mut self, members: Vec<MemberId>, now: BootTime) {
        let previous = std::mem::take(&mut self.lacks_consent_since);
        for member in members {
            let since = previous.get(&member).copied().unwrap_or(now);
            self.lacks_consent_since.insert(member, since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::member::Incarnation;

    const DURATION: Duration = Duration::from_secs(9);

    fn victim() -> Member {
        Member { id: MemberId::new("a"), incarnation: Incarnation(1) }
    }

    fn secs(secs: u64) -> BootTime {
        BootTime(secs * 1_000_000_000)
    }

    #[test]
    fn consent_is_given_only_one_duration_after_the_last_grant() {
        let mut promises = Promises::default();
        assert!(promises.grant(&victim(), secs(10)));

        assert!(!promises.withhold(&victim(), ResourceVersion(5), DURATION, secs(18)));
        assert!(promises.withhold(&victim(), ResourceVersion(5), DURATION, secs(19)));
    }

    #[test]
    fn who_consented_grants_nothing_until_a_newer_version_of_the_lease_is_seen() {
        let mut promises = Promises::default();
        promises.withhold(&victim(), ResourceVersion(5), DURATION, secs(1));

        promises.saw_version(&victim().id, ResourceVersion(5));
        assert!(!promises.grant(&victim(), secs(2)));
        promises.saw_version(&victim().id, ResourceVersion(6));

        assert!(promises.grant(&victim(), secs(3)));
    }

    #[test]
    fn a_promise_about_an_incarnation_that_is_not_known_yet_is_kept() {
        let mut promises = Promises::default();
        promises.withhold(&victim(), ResourceVersion(5), DURATION, secs(1));

        promises.retain(|_| false);

        assert!(!promises.grant(&victim(), secs(2)));
    }

    #[test]
    fn a_consent_is_bound_to_the_version_of_the_lease() {
        let mut promises = Promises::default();
        let from = Member { id: MemberId::new("b"), incarnation: Incarnation(2) };
        promises.take_consent(&from, &victim(), ResourceVersion(5));

        assert!(promises.has_consent(&from, &victim(), ResourceVersion(5)));
        assert!(!promises.has_consent(&from, &victim(), ResourceVersion(6)));
    }
}
