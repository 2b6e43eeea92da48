//! The verdict on a network split: which members stay when all of them reach the API server but not each other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Cluster;
use crate::lease::{MemberState, ResourceVersion};
use crate::outbox::Lists;
use tidemill_core::member::MemberId;
use tidemill_core::time::BootTime;

/// How long a split must stay the same before the verdict.
const UNCHANGED: Duration = Duration::from_secs(10);

/// The members that each member lists as reachable in its lease.
type Links = BTreeMap<MemberId, BTreeSet<MemberId>>;

/// The members that stay. The connected side with the most members that do not drain wins, then the larger one, and then
/// that with the lowest name. A side without a member of `with_store` loses against every side with one. Members of the
/// winning side then leave one by one, until all that are left reach each other.
///
/// A link exists only if both ends list each other. Members that are not keys of `links` do not count.
fn verdict(
    links: &Links,
    with_store: &BTreeSet<MemberId>,
    draining: &BTreeSet<MemberId>,
) -> BTreeSet<MemberId> {
    let rank = |side: &BTreeSet<MemberId>| {
        (!side.is_disjoint(with_store), side.difference(draining).count(), side.len())
    };
    let mut stay = BTreeSet::new();
    let mut left: BTreeSet<&MemberId> = links.keys().collect();
    while let Some(first) = left.first().copied() {
        let mut component = BTreeSet::from([first.clone()]);
        let mut open = vec![first];
        left.remove(first);
        while let Some(member) = open.pop() {
            for peer in links.keys().filter(|peer| are_linked(links, member, peer)) {
                if left.remove(peer) {
                    component.insert(peer.clone());
                    open.push(peer);
                }
            }
        }
        // Sides are found in the order of their lowest names, so the first of the best wins.
        if rank(&component) > rank(&stay) {
            stay = component;
        }
    }
    while let Some(worst) = weakest(links, &stay, with_store, draining) {
        stay.remove(&worst);
    }
    stay
}

/// A member that lacks a link within `members`: one that drains, else that with the fewest links. Of equal ones it is
/// one without the store, and then that with the highest name. The only member that reaches the store is never chosen.
fn weakest(
    links: &Links,
    members: &BTreeSet<MemberId>,
    with_store: &BTreeSet<MemberId>,
    draining: &BTreeSet<MemberId>,
) -> Option<MemberId> {
    let count = |member: &MemberId| members.iter().filter(|peer| are_linked(links, member, peer)).count();
    let all = members.len().saturating_sub(1);
    let only_one_has_store = members.intersection(with_store).count() == 1;
    let candidates = members.iter().filter(|member| !(only_one_has_store && with_store.contains(*member)));
    let rank = |member: &MemberId| (!draining.contains(member), count(member), with_store.contains(member));
    let lacking = candidates.filter(|member| count(member) < all);
    lacking.min_by_key(|member| (rank(member), Reverse(*member))).cloned()
}

fn are_linked(links: &Links, one: &MemberId, other: &MemberId) -> bool {
    let publishes =
        |from: &MemberId, to: &MemberId| links.get(from).is_some_and(|reached| reached.contains(to));
    one != other && publishes(one, other) && publishes(other, one)
}

/// The part of a member's lease that a verdict rests on.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Published {
    version: ResourceVersion,
    /// The other members of the view that it does not list as reachable.
    unreached: BTreeSet<MemberId>,
}

/// A split that has not lasted long enough.
#[derive(Debug)]
struct Suspicion {
    noticed_at: BootTime,
    /// When a consistent list confirmed the split.
    confirmed_at: Option<BootTime>,
    view_number: u64,
    published: BTreeMap<MemberId, Published>,
}

/// The result of [`SplitDetector::check`].
pub(super) enum SplitCheck {
    NoVerdict,
    NeedsList,
    WaitUntil(BootTime),
    /// The verdict removes these members from the view.
    Remove(BTreeSet<MemberId>),
}

/// Tracks a suspected network split until it has lasted long enough for a verdict.
#[derive(Debug, Default)]
pub(super) struct SplitDetector {
    suspicion: Option<Suspicion>,
    /// The next check must compare the Leases again.
    is_stale: bool,
}

impl SplitDetector {
    pub(super) fn invalidate(&mut self) {
        self.is_stale = true;
    }

    /// Restarts the waiting time of a split.
    pub(super) fn reset(&mut self) {
        *self = Self { suspicion: None, is_stale: true };
    }

    /// The split must be the same in two consistent lists at least [`UNCHANGED`] apart, and in everything read between
    /// them. The verdict covers only members that have renewed their Leases in that time. A member that the verdict
    /// would remove does not issue it.
    pub(super) fn check(&mut self, cluster: Cluster<'_>, lists: &Lists, now: BootTime) -> SplitCheck {
        if std::mem::take(&mut self.is_stale) {
            self.suspicion = cluster.suspect(self.suspicion.take(), now);
        }
        let Some(suspicion) = &mut self.suspicion else { return SplitCheck::NoVerdict };
        if !lists.covers(suspicion.noticed_at) {
            return SplitCheck::NeedsList;
        }
        let confirmed_at = *suspicion.confirmed_at.get_or_insert(now);
        let renewals = cluster.knowledge.members.values().map(|known| known.content.timings.renew);
        let ends = confirmed_at + UNCHANGED.max(renewals.max().unwrap_or_default() * 3 / 2);
        if now < ends {
            return SplitCheck::WaitUntil(ends);
        }
        if !lists.covers(ends) {
            return SplitCheck::NeedsList;
        }
        let losers = cluster.losers(suspicion, now);
        // The split can outlast this attempt.
        self.reset();
        if losers.is_empty() || losers.contains(&cluster.config.member) {
            SplitCheck::NoVerdict
        } else {
            SplitCheck::Remove(losers)
        }
    }
}

impl Cluster<'_> {
    /// The split that the leases show; `former` if it is still the same.
    fn suspect(&self, former: Option<Suspicion>, now: BootTime) -> Option<Suspicion> {
        let view_number = self.knowledge.views.newest.as_ref()?.content.number;
        let published = self.published(now);
        if !published.values().flat_map(|said| &said.unreached).any(|peer| published.contains_key(peer)) {
            return None;
        }
        // A member that has stopped renewing is no change.
        let is_unchanged = |(member, said): (&MemberId, &Published)| {
            published.get(member).is_none_or(|latest| latest.unreached == said.unreached)
        };
        // A member that renews again must be judged too. Otherwise the verdict would count only a part of its side.
        let former =
            former.filter(|former| published.keys().all(|member| former.published.contains_key(member)));
        let same = former
            .filter(|former| former.view_number == view_number && former.published.iter().all(is_unchanged));
        Some(same.unwrap_or(Suspicion { noticed_at: now, confirmed_at: None, view_number, published }))
    }

    fn losers(&self, suspicion: &Suspicion, now: BootTime) -> BTreeSet<MemberId> {
        let (mut links, mut with_store, mut draining) = (Links::new(), BTreeSet::new(), BTreeSet::new());
        for (member, first) in &suspicion.published {
            let Some(known) = self.knowledge.members.get(member) else { continue };
            let is_listed = self.knowledge.views.lists_holder(&known.content);
            if is_listed && known.is_renewed(now) && known.version > first.version {
                links.insert(member.clone(), known.content.reachable.clone());
                with_store.extend(known.content.reaches_store.then(|| member.clone()));
                let is_draining = matches!(known.content.state, MemberState::Draining | MemberState::Leaving);
                draining.extend(is_draining.then(|| member.clone()));
            }
        }
        let stay = verdict(&links, &with_store, &draining);
        links.into_keys().filter(|member| !stay.contains(member)).collect()
    }

    /// The leases of the members of the view that renew.
    fn published(&self, now: BootTime) -> BTreeMap<MemberId, Published> {
        let Some(view) = &self.knowledge.views.newest else { return BTreeMap::new() };
        let listed: BTreeSet<MemberId> = view.content.members.keys().cloned().collect();
        let mut published = BTreeMap::new();
        for member in &listed {
            let Some(known) = self.knowledge.members.get(member) else { continue };
            if self.knowledge.views.lists_holder(&known.content) && known.is_renewed(now) {
                let unreached = listed.difference(&known.content.reachable).filter(|peer| *peer != member);
                let said = Published { version: known.version, unreached: unreached.cloned().collect() };
                published.insert(member.clone(), said);
            }
        }
        published
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `links`: who publishes whom, as pairs of letters; `both` adds both directions.
    fn links(members: &str, both: &[&str], one_way: &[&str]) -> Links {
        let id = |letter: char| MemberId::new(&letter.to_string());
        let mut links: Links = members.chars().map(|letter| (id(letter), BTreeSet::new())).collect();
        for (pair, is_both) in
            both.iter().map(|pair| (pair, true)).chain(one_way.iter().map(|pair| (pair, false)))
        {
            let (from, to) = (pair.chars().next().unwrap(), pair.chars().nth(1).unwrap());
            links.get_mut(&id(from)).unwrap().insert(id(to));
            if is_both {
                links.get_mut(&id(to)).unwrap().insert(id(from));
            }
        }
        links
    }

    fn stay(links: &Links) -> String {
        stay_with_store(links, "abcdef")
    }

    fn stay_with_store(links: &Links, with_store: &str) -> String {
        let with_store = with_store.chars().map(|letter| MemberId::new(&letter.to_string())).collect();
        verdict(links, &with_store, &BTreeSet::new()).iter().map(MemberId::as_str).collect()
    }

    #[test]
    fn a_side_without_the_store_loses_unless_no_side_reaches_it() {
        let links = links("abc", &["ab"], &[]);

        assert_eq!(stay_with_store(&links, "c"), "c");
        assert_eq!(stay_with_store(&links, "bc"), "ab");
        assert_eq!(stay_with_store(&links, ""), "ab");
    }

    #[test]
    fn the_only_member_that_reaches_the_store_stays() {
        assert_eq!(stay_with_store(&links("abcd", &["ab", "ac", "bc", "cd"], &[]), "d"), "cd");
    }

    #[test]
    fn the_largest_of_three_components_stays() {
        assert_eq!(stay(&links("abcdef", &["bc", "bd", "cd", "ef"], &[])), "bcd");
    }

    #[test]
    fn of_components_of_one_size_the_one_with_the_lowest_name_stays() {
        assert_eq!(stay(&links("abc", &[], &[])), "a");
        assert_eq!(stay(&links("abcd", &["ad", "bc"], &[])), "ad");
    }

    #[test]
    fn of_a_chain_the_end_with_the_highest_name_leaves() {
        assert_eq!(stay(&links("abc", &["ab", "bc"], &[])), "ab");
    }

    #[test]
    fn members_with_the_fewest_links_leave_first() {
        assert_eq!(stay(&links("abcd", &["ab", "bc", "cd", "bd"], &[])), "bcd");
    }

    #[test]
    fn a_link_that_only_one_side_publishes_is_none() {
        assert_eq!(stay(&links("abc", &["bc"], &["ab", "ac"])), "bc");
    }

    #[test]
    fn who_is_not_judged_does_not_count() {
        let mut known = links("ab", &["ab"], &[]);
        known.get_mut(&MemberId::new("a")).unwrap().insert(MemberId::new("z"));

        assert_eq!(stay(&known), "ab");
    }

    #[test]
    fn whoever_stays_reaches_everybody_who_stays() {
        // All graphs of five members.
        let pairs = ["ab", "ac", "ad", "ae", "bc", "bd", "be", "cd", "ce", "de"];
        for graph in 0u32..1 << pairs.len() {
            let there: Vec<&str> = pairs
                .iter()
                .enumerate()
                .filter(|(index, _)| graph & (1 << index) != 0)
                .map(|(_, pair)| *pair)
                .collect();
            let links = links("abcde", &there, &[]);
            let stay = verdict(&links, &BTreeSet::new(), &BTreeSet::from([MemberId::new("b")]));
            assert!(!stay.is_empty());
            for one in &stay {
                assert!(stay.iter().all(|other| one == other || are_linked(&links, one, other)), "{there:?}");
            }
        }
    }
}
