//! Grants, which keep a member valid while it cannot renew its Lease.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::message::PeerMessage;
use super::views::{ViewMembers, ViewsByNumber};
use super::{Cluster, Hold};
use crate::lease::NamedMember;
use crate::outbox::Outbox;
use crate::timings::Mode;
use crate::validity::{Announced, OwnLease};
use tidemill_core::member::{Member, MemberId};
use tidemill_core::time::BootTime;

/// Questions for grants per self-stop time. That is one every 500 ms in a small cluster.
const ASKS_PER_STOP_AFTER: u32 = 12;
const ASK_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The grants that this incarnation has received.
#[derive(Debug, Default)]
pub(super) struct Grants {
    /// When the newest grant of each member was asked for.
    asked_at: BTreeMap<Member, BootTime>,
    last_round: BootTime,
}

impl Grants {
    /// A grant counts from the question and not from the answer, because the granter may consent to the expiry of this
    /// member one lease duration after it has answered.
    pub(super) fn take(&mut self, from: &Member, asked_at: BootTime) {
        let newest = self.asked_at.entry(from.clone()).or_default();
        *newest = asked_at.max(*newest);
    }

    /// Drops grants of members that are in none of the `views`.
    fn retain(&mut self, views: &ViewsByNumber) {
        self.asked_at.retain(|member, _| {
            views.values().any(|view| view.get(&member.id).is_some_and(|named| named.member == *member))
        });
    }

    /// Until when `own` is valid by renewals and grants. Every content that the API server may have stored must allow
    /// it.
    pub(super) fn valid_until(&self, own: &OwnLease, views: &ViewsByNumber) -> BootTime {
        let until = |content| self.content_until(own, content, views);
        own.contents().map(until).min().unwrap_or(BootTime::ZERO)
    }

    fn content_until(&self, own: &OwnLease, content: &Announced, views: &ViewsByNumber) -> BootTime {
        match content.lease.mode {
            Mode::Disconnect => content.stops_at(),
            Mode::Hold => {
                let timings = content.lease.timings;
                let granted = views
                    .get(&content.lease.view_number)
                    .map_or(BootTime::ZERO, |view| self.majority_until(view, &own.named, timings.stop_after));
                let limit = own.confirmed.started + timings.hold_limit;
                content.stops_at().max(granted.min(limit))
            }
        }
    }

    /// Until when more than half of `view` grants, if each grant counts for `counts_for`. A member that is listed
    /// counts itself.
    fn majority_until(&self, view: &ViewMembers, own: &NamedMember, counts_for: Duration) -> BootTime {
        let mut asked: Vec<BootTime> = view
            .values()
            .filter_map(|named| {
                if named == own { Some(BootTime::MAX) } else { self.asked_at.get(&named.member).copied() }
            })
            .collect();
        asked.sort_unstable_by(|a, b| b.cmp(a));
        // The oldest of the newest `len / 2 + 1` grants limits the majority.
        asked.get(view.len() / 2).map_or(BootTime::ZERO, |asked_at| *asked_at + counts_for)
    }
}

impl Hold {
    /// Requests grants from the members of all views that `own` may refer to. Returns the time of the next round.
    pub(crate) fn request_grants(
        &mut self,
        cluster: Cluster<'_>,
        own: &OwnLease,
        stop_after: Duration,
        outbox: &mut Outbox,
        now: BootTime,
    ) -> BootTime {
        let Cluster { config, knowledge, .. } = cluster;
        let interval = ASK_INTERVAL_MIN.max(stop_after / ASKS_PER_STOP_AFTER);
        let next_round = self.grants.last_round + interval;
        if now < next_round {
            return next_round;
        }
        let views = &knowledge.views.by_number;
        let named = own.contents().filter_map(|content| views.get(&content.lease.view_number));
        let asked: BTreeSet<MemberId> = named.flat_map(|view| view.keys().cloned()).collect();
        let progress = knowledge.progress();
        for member in asked.into_iter().filter(|member| *member != config.member) {
            outbox.send(member, PeerMessage::GrantAsk { asked_at: now, progress });
        }
        self.grants.last_round = now;
        self.grants.retain(views);
        let is_newest = |member: &Member| knowledge.last_incarnation(&member.id) == Some(member.incarnation);
        self.promises.retain(is_newest);
        now + interval
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::{MemberLease, WriteId};
    use crate::timings::Timings;
    use tidemill_core::member::{Incarnation, MemberEpoch};

    const SECOND: u64 = 1_000_000_000;

    fn named(name: &str, incarnation: u64) -> NamedMember {
        let member = Member { id: MemberId::new(name), incarnation: Incarnation(incarnation) };
        NamedMember { member, epoch: MemberEpoch(1) }
    }

    fn view(members: &[NamedMember]) -> ViewMembers {
        members.iter().map(|named| (named.member.id.clone(), named.clone())).collect()
    }

    fn announced(started_secs: u64, mode: Mode, view_number: u64, members: usize) -> Announced {
        let lease = MemberLease {
            mode,
            view_number,
            timings: Timings::for_members(members),
            ..MemberLease::vacant(MemberEpoch(1))
        };
        Announced { started: BootTime(started_secs * SECOND), lease }
    }

    fn own(confirmed: Announced) -> OwnLease {
        OwnLease { named: named("a", 1), confirmed, unanswered: Vec::new() }
    }

    fn secs(secs: u64) -> BootTime {
        BootTime(secs * SECOND)
    }

    #[test]
    fn without_grants_validity_ends_the_self_stop_time_after_the_start_of_the_last_renewal() {
        let own = own(announced(10, Mode::Hold, 1, 3));

        let views = ViewsByNumber::from([(1, view(&[named("a", 1), named("b", 2)]))]);

        assert_eq!(Grants::default().valid_until(&own, &views), secs(16));
    }

    #[test]
    fn grants_count_from_the_ask_and_only_from_more_than_half_of_the_view() {
        let own = own(announced(10, Mode::Hold, 1, 3));
        let views =
            ViewsByNumber::from([(1, view(&[named("a", 1), named("b", 2), named("c", 3), named("d", 4)]))]);
        let mut grants = Grants::default();

        grants.take(&named("b", 2).member, secs(20));
        assert_eq!(grants.valid_until(&own, &views), secs(16));
        grants.take(&named("c", 3).member, secs(18));

        assert_eq!(grants.valid_until(&own, &views), secs(24));
    }

    #[test]
    fn a_grant_of_another_incarnation_than_the_view_lists_does_not_count() {
        let own = own(announced(10, Mode::Hold, 1, 3));
        let views = ViewsByNumber::from([(1, view(&[named("a", 1), named("b", 2)]))]);
        let mut grants = Grants::default();

        grants.take(&named("b", 9).member, secs(20));

        assert_eq!(grants.valid_until(&own, &views), secs(16));
    }

    #[test]
    fn a_member_that_its_view_does_not_list_does_not_count_itself() {
        let own = own(announced(10, Mode::Hold, 1, 3));
        let views = ViewsByNumber::from([(1, view(&[named("b", 2)]))]);
        let mut grants = Grants::default();
        assert_eq!(grants.valid_until(&own, &views), secs(16));

        grants.take(&named("b", 2).member, secs(20));

        assert_eq!(grants.valid_until(&own, &views), secs(26));
    }

    #[test]
    fn no_hold_lasts_longer_than_the_hold_limit_after_the_last_renewal() {
        let own = own(announced(10, Mode::Hold, 1, 3));
        let views = ViewsByNumber::from([(1, view(&[named("a", 1), named("b", 2)]))]);
        let mut grants = Grants::default();

        grants.take(&named("b", 2).member, secs(9_000));

        assert_eq!(grants.valid_until(&own, &views), secs(310));
    }

    #[test]
    fn an_unanswered_renewal_binds_by_its_mode_its_view_and_its_timings() {
        let views = ViewsByNumber::from([
            (1, view(&[named("a", 1), named("b", 2)])),
            (2, view(&[named("a", 1), named("b", 2), named("c", 3), named("d", 4)])),
        ]);
        let mut grants = Grants::default();
        grants.take(&named("b", 2).member, secs(30));
        let with = |unanswered| {
            let mut own = own(announced(10, Mode::Hold, 1, 20));
            own.unanswered.push((WriteId(1), unanswered));
            grants.valid_until(&own, &views)
        };

        assert_eq!(with(announced(12, Mode::Disconnect, 1, 20)), secs(27));
        assert_eq!(with(announced(12, Mode::Hold, 2, 20)), secs(27));
        assert_eq!(with(announced(12, Mode::Hold, 1, 3)), secs(36));
        assert_eq!(with(announced(12, Mode::Hold, 1, 20)), secs(45));
    }
}
