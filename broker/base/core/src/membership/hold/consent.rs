//! Consent to the expiry of a member that may still hold.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::message::PeerMessage;
use crate::member::{Member, MemberId};
use crate::membership::Membership;
use crate::membership::expiry::Judgement;
use crate::membership::lease::{MemberLease, NamedMember, ResourceVersion};
use crate::time::BootTime;

/// Time between two questions for consent.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// Grants given, promises to give none, and consents of others.
#[derive(Debug, Default)]
pub(in crate::membership) struct Promises {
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
    pub(in crate::membership) fn saw_version(&mut self, member: &MemberId, version: ResourceVersion) {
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

impl Membership {
    /// Whether at least half of the view that `lease` names refuses the holder any grant.
    pub(in crate::membership) fn has_consents(
        &self,
        lease: &MemberLease,
        version: ResourceVersion,
        now: BootTime,
    ) -> bool {
        let Some(holder) = &lease.holder else { return false };
        if lease.view_number == 0 {
            // Without a view there is nobody to grant anything.
            return true;
        }
        let Some(view) = self.knowledge.views.by_number.get(&lease.view_number) else { return false };
        let own = self.own();
        let duration = lease.timings.duration;
        let consents = |named: &NamedMember| {
            let itself = named.member == holder.member;
            let is_own = own.as_ref() == Some(named);
            let is_dead = self.knowledge.dead_since(named).is_some_and(|since| since + duration <= now);
            let promised = is_own && self.hold.promises.withheld.contains_key(&holder.member);
            !itself
                && (is_dead
                    || promised
                    || self.hold.promises.has_consent(&named.member, &holder.member, version))
        };
        2 * view.values().filter(|named| consents(named)).count() >= view.len()
    }

    pub(in crate::membership) fn ask_consent(&mut self, member: &MemberId, now: BootTime) {
        let Some(version) = self.knowledge.members.get(member).map(|known| known.version) else { return };
        let Some(lease) = self.lease_to_judge(member) else { return };
        let Some(victim) = lease.holder.as_ref().map(|holder| holder.member.clone()) else { return };
        let (duration, view_number) = (lease.timings.duration, lease.view_number);
        if self.hold.promises.withhold(&victim, version, duration, now)
            && self.judge(member, now) == Judgement::MayExpire
        {
            self.expire(member, now);
            return;
        }
        if let Some(view) = self.knowledge.views.by_number.get(&view_number)
            && self.hold.promises.is_asking
        {
            let own = &self.config.member;
            for asked in view.keys().filter(|asked| *asked != own && **asked != victim.id) {
                let message = PeerMessage::ConsentAsk { victim: victim.clone(), version, duration };
                self.outbox.send(asked.clone(), message);
            }
        }
        self.wake_at(self.hold.promises.last_round + ASK_INTERVAL);
    }

    /// Decides whether it is time to ask for consents again. Called once per decision, so that all questions go out
    /// together.
    pub(in crate::membership) fn start_consent_round(&mut self, now: BootTime) {
        let promises = &mut self.hold.promises;
        promises.is_asking = now >= promises.last_round + ASK_INTERVAL;
        if promises.is_asking {
            promises.last_round = now;
        }
    }

    /// The sender wants to expire `victim`.
    pub(super) fn handle_consent_ask(
        &mut self,
        from: &Member,
        victim: &Member,
        version: ResourceVersion,
        duration: Duration,
        now: BootTime,
    ) {
        let known = self.knowledge.members.get(&victim.id);
        if known.is_some_and(|known| known.version > version) {
            return;
        }
        if self.hold.promises.withhold(victim, version, duration, now) {
            self.outbox.send(from.id.clone(), PeerMessage::Consent { victim: victim.clone(), version });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Incarnation;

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
