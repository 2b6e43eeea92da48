//! Derives a member's mode and permission to serve from the view, and computes the next view. The view changes when a
//! member joins, when a member is dead, after a network split, and when the view Lease was recreated.

use crate::timings::Mode;
use std::time::Duration;

use super::split::SplitCheck;
use super::views::ViewMembers;
use super::{Cluster, Hold};
use crate::ActiveMember;
use crate::expiry::HOLD_MARGIN;
use crate::lease::{NamedMember, ResourceVersion, Verdict, View, WriteResult};
use crate::outbox::Lists;
use crate::validity::OwnLease;
use tidemill_core::member::{Member, MemberId};
use tidemill_core::time::BootTime;

/// The living member with the lowest name takes dead members out of the view. The others do so after this time.
const OTHERS_REMOVE_DEAD: Duration = Duration::from_secs(2);
/// After this many failed writes in a row the view counts as unwritable.
const FAILURES_MAX: u32 = 3;
/// Time between two attempts to write a view that is unwritable.
const UNWRITABLE_RETRY: Duration = Duration::from_secs(5);

/// Writes of the view that have failed in a row. A conflict is no failure.
#[derive(Debug, Default)]
pub(super) struct ViewFailures {
    count: u32,
    last: BootTime,
}

impl ViewFailures {
    pub(super) fn count(&mut self, result: WriteResult, now: BootTime) {
        match result {
            WriteResult::Written(_) | WriteResult::Conflict => self.count = 0,
            WriteResult::NotFound | WriteResult::Refused | WriteResult::NoAnswer => {
                *self = Self { count: self.count.saturating_add(1), last: now };
            }
        }
    }

    fn is_unwritable(&self) -> bool {
        self.count >= FAILURES_MAX
    }
}

/// The result of [`Hold::decide_view`].
#[derive(Default)]
pub(crate) struct ViewDecision {
    /// The next view, and the version of the view Lease that it replaces.
    pub(crate) write: Option<(ResourceVersion, View)>,
    pub(crate) wake_at: Option<BootTime>,
    pub(crate) needs_list: bool,
}

impl Hold {
    /// Whether this incarnation may begin to serve. With [`holds`](Cluster::holds) it must be in the view, unless the view
    /// is missing or unwritable.
    pub(crate) fn view_lets_serve(&self, cluster: Cluster<'_>, own: &NamedMember, now: BootTime) -> bool {
        let views = &cluster.knowledge.views;
        !cluster.holds()
            || (views.lists(own) && cluster.is_counted_by_others(own, now))
            || views.newest.is_none()
            || self.view_failures.is_unwritable()
    }

    /// The lease says `hold` only while the view describes the cluster. Otherwise its majorities mean nothing: the first
    /// broker with this mode would be a view of one, and nobody could consent to its expiry.
    ///
    /// The result must not depend on time. A renewal that says `disconnect` limits the validity even without an answer,
    /// so it would end a hold.
    pub(crate) fn decide_mode(&mut self, cluster: Cluster<'_>, own: Option<&NamedMember>) {
        let is_listed = own.is_some_and(|own| cluster.knowledge.views.lists(own));
        self.is_announced = cluster.holds()
            && is_listed
            && !cluster.is_served_outside_view()
            && cluster.living_in_view().all(|named| cluster.knowledge.lives(&named.member));
    }

    /// Decides whether this broker writes the next view. Call it only while the broker's renewals are recent enough.
    pub(crate) fn decide_view(
        &mut self,
        cluster: Cluster<'_>,
        active_member: &ActiveMember,
        wants_to_serve: bool,
        lists: &Lists,
        now: BootTime,
    ) -> ViewDecision {
        let mut decision = ViewDecision::default();
        let Some(known) = &cluster.knowledge.views.newest else { return decision };
        let retry_at = self.view_failures.last + UNWRITABLE_RETRY;
        if self.view_failures.is_unwritable() && now < retry_at {
            decision.wake_at = Some(retry_at);
            return decision;
        }
        let own = &active_member.own.named;
        let named_max = cluster.knowledge.view_number_max().max(view_number_max(&active_member.own));
        let next_view = |members, dropped| cluster.next_view(named_max, members, dropped);
        if known.content.number < named_max {
            decision.write = cluster.restored_members(named_max).and_then(|members| next_view(members, None));
            return decision;
        }
        if !cluster.knowledge.views.lists(own) {
            let may_join =
                active_member.was_announced && wants_to_serve && view_number_max(&active_member.own) == 0;
            if may_join && cluster.unreached(now).next().is_none() {
                let mut members = cluster.view_without_dead();
                members.insert(own.member.id.clone(), own.clone());
                decision.write = next_view(members, None);
            }
            return decision;
        }
        let listed = known.content.members.values();
        let removals = listed.filter_map(|named| {
            Some((cluster.removes_at(named, active_member.joined_at)?, &named.member.id))
        });
        match removals.min() {
            Some((at, member)) if at <= now => {
                let mut members = cluster.view_without_dead();
                members.remove(member);
                decision.write = next_view(members, None);
                return decision;
            }
            Some((at, _)) => decision.wake_at = Some(at),
            None => {}
        }
        if cluster.is_served_outside_view() {
            // A verdict would count only a part of each side.
            self.split.reset();
            return decision;
        }
        match self.split.check(cluster, lists, now) {
            SplitCheck::NoVerdict => {}
            SplitCheck::NeedsList => decision.needs_list = true,
            SplitCheck::WaitUntil(at) => {
                decision.wake_at = Some(decision.wake_at.map_or(at, |other| other.min(at)))
            }
            SplitCheck::Remove(losers) => {
                let mut members = cluster.view_without_dead();
                let dropped = losers
                    .iter()
                    .filter_map(|member| members.remove(member))
                    .map(|named| named.member)
                    .collect();
                decision.write = next_view(members, Some(dropped));
            }
        }
        decision
    }
}

impl Cluster<'_> {
    /// Whether every member that renews with `hold` names a view that lists `own`. Only the members of that view can
    /// consent to its expiry.
    fn is_counted_by_others(&self, own: &NamedMember, now: BootTime) -> bool {
        self.living_in_view()
            .filter(|named| *named != own)
            .filter_map(|named| self.knowledge.members.get(&named.member.id))
            .filter(|known| known.content.mode == Mode::Hold && known.is_renewed(now))
            .filter_map(|known| self.knowledge.views.by_number.get(&known.content.view_number))
            .all(|view| view.get(&own.member.id) == Some(own))
    }

    /// Whether a member serves that has never been in the view. A member that was dropped from it is about to end.
    fn is_served_outside_view(&self) -> bool {
        let mut leases = self.knowledge.members.values().map(|known| &known.content);
        leases.any(|lease| {
            lease.serves() && lease.view_number == 0 && !self.knowledge.views.lists_holder(lease)
        })
    }

    /// Whether a view that is at least as new as the one this broker's lease names does not list it.
    pub(crate) fn was_dropped(&self, active_member: &ActiveMember) -> bool {
        let own = &active_member.own;
        let number = view_number_max(own);
        let newest = self.knowledge.views.newest.as_ref().map_or(0, |view| view.content.number);
        self.holds() && number > 0 && newest >= number && !self.knowledge.views.lists(&own.named)
    }

    /// The view number that this broker's lease announces: the newest view that lists it, and never less than before. 0
    /// without [`holds`](Self::holds).
    pub(crate) fn view_to_name(&self, active_member: &ActiveMember) -> u64 {
        let own = &active_member.own;
        let views = &self.knowledge.views;
        let is_listed = self.holds() && views.lists(&own.named);
        let listed = views.newest.as_ref().filter(|_| is_listed).map_or(0, |view| view.content.number);
        listed.max(view_number_max(own))
    }

    /// A member lease names a newer view than the view lease has, so that was created again or restored from a backup.
    /// Any member that remembers the newest view can write it again.
    fn restored_members(&self, named_max: u64) -> Option<ViewMembers> {
        let remembered = self.knowledge.views.by_number.get(&named_max)?.clone();
        let mut members = self.view_without_dead();
        for (member, named) in remembered {
            let known = members.get(&member).map_or(named.epoch, |listed| listed.epoch.max(named.epoch));
            if known == named.epoch && !self.knowledge.is_dead(&member, named.epoch) {
                members.insert(member, named);
            }
        }
        Some(members)
    }

    fn living_in_view(&self) -> impl Iterator<Item = &NamedMember> {
        let listed = self.knowledge.views.newest.iter().flat_map(|view| view.content.members.values());
        listed.filter(|named| !self.knowledge.is_dead(&named.member.id, named.epoch))
    }

    fn view_without_dead(&self) -> ViewMembers {
        self.living_in_view().map(|named| (named.member.id.clone(), named.clone())).collect()
    }

    /// When this broker takes `named` out of the view; `None` if it stays.
    fn removes_at(&self, named: &NamedMember, joined_at: BootTime) -> Option<BootTime> {
        let member = &named.member.id;
        if let Some(since) = self.knowledge.dead_since(named) {
            let is_first =
                self.living_in_view().next().is_some_and(|first| first.member.id == self.config.member);
            return Some(if is_first { since } else { since + OTHERS_REMOVE_DEAD });
        }
        if self.knowledge.members.contains_key(member) {
            return None;
        }
        // A deleted lease cannot be expired. Its holder has stopped after the hold limit.
        let missing_since = self.knowledge.deleted.get(member).copied().unwrap_or(joined_at);
        let announced = self.knowledge.last_held.get(member).map(|lease| lease.timings.hold_limit);
        Some(missing_since + announced.unwrap_or(self.config.hold_limit) + HOLD_MARGIN)
    }

    /// The living members of the view to which this broker has no link. Members that renew must confirm the link in
    /// their leases. A member whose lease this broker has never read has no known address, and is left out.
    pub(super) fn unreached(&self, now: BootTime) -> impl Iterator<Item = &MemberId> {
        let own = &self.config.member;
        let known = self.living_in_view().filter(|named| self.knowledge.lives(&named.member));
        known.map(|named| &named.member.id).filter(move |member| {
            let they_reach = self
                .knowledge
                .members
                .get(*member)
                .is_none_or(|known| !known.is_renewed(now) || known.content.reachable.contains(own));
            *member != own && !(self.reachable.contains(*member) && they_reach)
        })
    }

    /// `named_max` is the highest view number that any Lease may contain.
    fn next_view(
        &self,
        named_max: u64,
        members: ViewMembers,
        dropped: Option<Vec<Member>>,
    ) -> Option<(ResourceVersion, View)> {
        let known = self.knowledge.views.newest.as_ref()?;
        let mut number = named_max + 1;
        if known.content.number == 0 {
            // The lease was created again. Its version is above every earlier number, because each number took a write.
            number = number.max(known.version.0);
        }
        let by = self.config.member.clone();
        let verdict = match dropped {
            Some(dropped) => Some(Verdict { number, by, dropped }),
            None => known.content.verdict.clone(),
        };
        let history = self.knowledge.views.history(&self.knowledge.view_numbers_in_use());
        Some((known.version, View { number, members, verdict, history }))
    }
}

/// The highest view number that others may find in this broker's lease.
fn view_number_max(own: &OwnLease) -> u64 {
    own.contents().map(|content| content.lease.view_number).max().unwrap_or(0)
}
