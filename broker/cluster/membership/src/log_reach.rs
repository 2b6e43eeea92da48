//! Moves partition groups away from a broker that cannot reach the store. Such a broker would otherwise keep its groups
//! without serving them.
//!
//! If store requests fail at this broker and succeed at its peers, it reports that in its Lease. All members then
//! assign its groups to other brokers. No group moves while the store is unavailable to all brokers.
//!
//! An unstable link must not move groups repeatedly. The broker therefore gets groups again only after a period of
//! successful requests. That period doubles with each recurrence, up to a limit.

use std::collections::BTreeSet;
use std::time::Duration;

use super::lease::{MemberLease, MemberState};
use super::{Membership, Phase};
use tidemill_core::member::{Member, MemberId};
use tidemill_core::time::BootTime;

/// How long requests must fail here and succeed at a peer. When the storage comes back after an outage, all brokers reach it
/// within this time.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);
/// The same for a broker whose requests have never succeeded: before the others give it groups for balance.
const NEVER_ANSWERED_AFTER: Duration = Duration::from_secs(5);
/// How long requests must succeed again. Doubles with every further time.
const TRUSTED_AFTER: Duration = Duration::from_secs(30);
const DOUBLINGS_MAX: u32 = 4;
/// After this time without being cut off, [`TRUSTED_AFTER`] counts again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3_600);
/// A broker that was cut off is trusted after this time already if no peer is better off.
const NO_PEER_FOR: Duration = Duration::from_secs(10);
/// How long requests must fail before the lease says that the store is unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(5);

/// What a member says of its requests to the log's storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogAccess {
    /// They succeed, or fail for everybody.
    AsOthers,
    /// They fail although those of others succeed: it shall own no groups.
    CutOff,
}

/// How requests to the log's storage fare, here and at the peers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogReach {
    /// Since when the requests of this broker get no answer; `None` while they do.
    pub silent_since: Option<BootTime>,
    /// The peers that say in their heartbeats that theirs succeed.
    pub peers: BTreeSet<MemberId>,
}

/// Whether this broker is cut off.
#[derive(Debug, Default)]
pub(super) struct CutOff {
    reach: LogReach,
    has_answered: bool,
    /// When the last silence ended.
    answered_since: BootTime,
    /// Whether the requests of a peer succeed that may own groups, and since when that is so.
    is_peer_better_off: bool,
    peer_since: BootTime,
    is_cut_off: bool,
    /// How often this broker was cut off lately.
    times: u32,
    ended_at: BootTime,
}

impl CutOff {
    fn learn(&mut self, reach: LogReach, now: BootTime) {
        if reach.silent_since.is_none() {
            if self.reach.silent_since.is_some() {
                self.answered_since = now;
            }
            self.has_answered = true;
        }
        self.reach = reach;
    }

    /// Decides again. Returns when time alone changes the result.
    fn decide(&mut self, is_peer_better_off: bool, now: BootTime) -> BootTime {
        if is_peer_better_off != self.is_peer_better_off {
            self.is_peer_better_off = is_peer_better_off;
            self.peer_since = now;
        }
        let due = match self.reach.silent_since {
            Some(silent_since) if !self.is_cut_off && is_peer_better_off => {
                let patience = if self.has_answered { CUT_OFF_AFTER } else { NEVER_ANSWERED_AFTER };
                silent_since.max(self.peer_since) + patience
            }
            None if self.is_cut_off => self.trusted_at(),
            Some(_) | None => return BootTime::MAX,
        };
        if now < due {
            return due;
        }
        self.is_cut_off = !self.is_cut_off;
        if self.is_cut_off {
            self.times = if now < self.ended_at + FORGOTTEN_AFTER { self.times + 1 } else { 1 };
        } else {
            self.ended_at = now;
        }
        BootTime::MAX
    }

    fn trusted_at(&self) -> BootTime {
        let doublings = self.times.saturating_sub(1).min(DOUBLINGS_MAX);
        let trusted_at = self.answered_since + TRUSTED_AFTER * (1 << doublings);
        match self.is_peer_better_off {
            true => trusted_at,
            false => trusted_at.min(self.answered_since.max(self.peer_since) + NO_PEER_FOR),
        }
    }
}

impl Membership {
    /// Takes how requests to the log's storage fare, whenever it changes.
    pub fn handle_log_reach(&mut self, reach: LogReach, now: BootTime) {
        self.cut_off.learn(reach, now);
        self.decide(now);
    }

    /// Takes what people should know of this broker, for the next renewal.
    pub fn handle_troubles(&mut self, troubles: String, now: BootTime) {
        self.troubles = troubles;
        self.decide(now);
    }

    /// Takes the revision of the streams that this broker captures, for the next renewal.
    pub fn handle_streams_revision(&mut self, revision: u64, now: BootTime) {
        self.streams_revision = revision;
        self.decide(now);
    }

    /// Takes the hash of the live settings that this broker applies, for the next renewal.
    pub fn handle_settings_hash(&mut self, hash: u64, now: BootTime) {
        self.settings_hash = Some(hash);
        self.decide(now);
    }

    /// Takes the status of this broker's database, for the next renewal.
    pub fn handle_store_status(&mut self, status: String, now: BootTime) {
        self.store_status = status;
        self.decide(now);
    }

    pub(super) fn decide_log_access(&mut self, now: BootTime) {
        let own = &self.config.member;
        let is_peer_better_off = self.serving(now).any(|(member, lease)| {
            member.id != *own
                && lease.log_access == LogAccess::AsOthers
                && self.cut_off.reach.peers.contains(&member.id)
        });
        let due = self.cut_off.decide(is_peer_better_off, now);
        self.wake_at(due);
    }

    /// What the next renewal says.
    pub(super) fn log_access(&self) -> LogAccess {
        if self.cut_off.is_cut_off { LogAccess::CutOff } else { LogAccess::AsOthers }
    }

    /// Whether the next renewal says that the store is reachable. Unlike [`Self::log_access`], it does not depend on peers.
    pub(super) fn reaches_store(&self, now: BootTime) -> bool {
        self.cut_off.reach.silent_since.is_none_or(|since| now < since + UNREACHABLE_AFTER)
    }

    /// The members that should own groups. Those that are cut off are left out, unless nobody else serves.
    pub(super) fn future_owners(&self, now: BootTime) -> BTreeSet<Member> {
        let serving: Vec<_> = self.serving(now).collect();
        let reaching = serving.iter().filter(|(_, lease)| lease.log_access == LogAccess::AsOthers);
        let reaching: BTreeSet<Member> = reaching.map(|(member, _)| (*member).clone()).collect();
        if reaching.is_empty() {
            return serving.into_iter().map(|(member, _)| member.clone()).collect();
        }
        reaching
    }

    /// The members that serve and renew.
    fn serving(&self, now: BootTime) -> impl Iterator<Item = (&Member, &MemberLease)> {
        let known = self.knowledge.members.values().filter(move |known| known.is_renewed(now));
        let serving = known.map(|known| &known.content).filter(|lease| lease.state == MemberState::Serving);
        serving.filter_map(|lease| Some((&lease.holder.as_ref()?.member, lease)))
    }

    /// Whether this broker has said that it is cut off, and hands its groups over without waiting.
    pub(super) fn is_known_as_cut_off(&self) -> bool {
        let Phase::Member(active_member) = &self.phase else { return false };
        active_member.own.confirmed.lease.log_access == LogAccess::CutOff
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// One broker beside peers, asked every second.
    #[derive(Default)]
    struct Run {
        cut_off: CutOff,
        now: u64,
        changes: Vec<(u64, bool)>,
    }

    impl Run {
        /// For some seconds, requests succeed here or not, and at a peer or not.
        fn run(&mut self, secs: u64, here: bool, there: bool) {
            for _ in 0..secs {
                let now = BootTime(self.now * SECOND);
                let silent_since = (!here).then(|| self.cut_off.reach.silent_since.unwrap_or(now));
                self.cut_off.learn(LogReach { silent_since, peers: BTreeSet::new() }, now);
                let was = self.cut_off.is_cut_off;
                self.cut_off.decide(there, now);
                if was != self.cut_off.is_cut_off {
                    self.changes.push((self.now, !was));
                }
                self.now += 1;
            }
        }
    }

    #[test]
    fn a_broker_is_cut_off_when_its_requests_fail_for_10_s_while_those_of_a_peer_succeed() {
        let mut run = Run::default();
        run.run(20, true, true);
        run.run(9, false, true);
        run.run(1, true, true);
        run.run(11, false, true);

        assert_eq!(run.changes, [(40, true)]);
    }

    #[test]
    fn nothing_changes_while_the_storage_is_away_for_everybody_nor_when_it_comes_back() {
        let mut run = Run::default();
        run.run(20, true, true);
        run.run(300, false, false);
        run.run(9, false, true);
        run.run(60, true, true);

        assert_eq!(run.changes, []);
    }

    #[test]
    fn a_broker_that_never_had_an_answer_is_cut_off_before_it_is_given_groups() {
        let mut run = Run::default();
        run.run(10, false, true);

        assert_eq!(run.changes, [(5, true)]);
    }

    #[test]
    fn a_link_that_comes_and_goes_is_trusted_later_each_time() {
        let mut run = Run::default();
        run.run(20, true, true);
        for _ in 0..60 {
            run.run(15, false, true);
            run.run(45, true, true);
        }

        let cut_offs = run.changes.iter().filter(|(_, is_cut_off)| *is_cut_off).count();
        assert_eq!(cut_offs, 2, "{:?}", run.changes);
        run.run(500, true, true);
        assert!(!run.cut_off.is_cut_off);
    }

    #[test]
    fn a_broker_whose_requests_succeed_again_is_trusted_soon_when_those_of_nobody_else_do() {
        let mut run = Run::default();
        run.run(20, true, true);
        run.run(15, false, true);
        run.run(20, false, false);
        run.run(20, true, false);

        assert_eq!(run.changes, [(30, true), (65, false)]);
    }
}
