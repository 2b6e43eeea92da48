//! The invariants that must hold at every moment.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_core::member::{MemberEpoch, MemberId};
use tidemill_membership::lease::{LeaseContent, LeaseKey, MemberLease, WatchEvent};
use tidemill_membership::timings::Mode;

use super::api::Api;
use super::happening::ApiPath;
use super::process::Process;
use super::world::{World, member, slot_of};

#[derive(Debug, Default)]
pub(crate) struct Checker {
    pub(crate) violation: Option<String>,
    /// Highest epoch that a member lease ever had: an incarnation with a lower one is dead.
    epochs: BTreeMap<MemberId, MemberEpoch>,
    log_read: usize,
    saw_deletion: bool,
    /// Members that may be expired while they run, because they were declared dead or are too old to join. The checks
    /// skip them.
    pub(crate) excused: Vec<MemberId>,
}

impl Checker {
    pub(crate) fn check(&mut self, at: Duration, processes: &[Process], api: &Api) {
        self.read_log(api);
        let mut owners = BTreeMap::new();
        let mut valid = [false; 200];
        for process in processes.iter().filter(|process| process.is_valid(at)) {
            let name = member(process.slot);
            if self.excused.contains(&name) {
                continue;
            }
            for group in process.owned.keys() {
                if let Some(other) = owners.insert(*group, process.slot) {
                    self.violation = Some(format!("{at:?}: {} and {name} own {group:?}", member(other)));
                }
            }
            if std::mem::replace(&mut valid[process.slot], true) {
                self.violation = Some(format!("{at:?}: two incarnations of {name} are valid"));
            }
            let epoch =
                process.undead.as_ref().or(process.own.as_ref()).map(|own| own.epoch).unwrap_or_default();
            if self.epochs.get(&name).is_some_and(|highest| *highest > epoch) {
                self.violation = Some(format!("{at:?}: {name} is valid under {epoch:?} but was expired"));
            }
        }
    }

    fn read_log(&mut self, api: &Api) {
        while let Some(event) = api.log.get(self.log_read) {
            self.log_read += 1;
            self.saw_deletion |= matches!(event, WatchEvent::Deleted(..));
            if let WatchEvent::Changed(observed) = event
                && let (LeaseKey::Member(name), LeaseContent::Member(lease)) =
                    (&observed.key, &observed.content)
            {
                let highest = self.epochs.entry(name.clone()).or_default();
                *highest = lease.epoch.max(*highest);
            }
        }
    }
}

impl World {
    /// No valid member misses the owner of a group for longer than it can renew without reading, plus its self-stop time.
    /// That is 15 s with the timings of a small cluster that holds.
    pub(crate) fn check_owners_are_known(&mut self) {
        let valid = || self.processes.iter().filter(|process| process.is_valid(self.at));
        let owners: Vec<_> = valid()
            .flat_map(|process| process.owned.keys().map(|group| (*group, process.own.clone())))
            .collect();
        for index in 0..self.processes.len() {
            let process = &self.processes[index];
            let mut behind_since = BTreeMap::new();
            if let Some(LeaseContent::Member(lease)) = self.api.get(&LeaseKey::Member(member(process.slot)))
                && process.is_valid(self.at)
                && self.must_know_owners(lease)
            {
                let known = process.membership.owners();
                for (group, owner) in &owners {
                    if known.get(group).map(|(known, _)| known) != owner.as_ref() {
                        behind_since
                            .insert(*group, process.behind_since.get(group).copied().unwrap_or(self.at));
                    }
                }
                let limit = lease.timings.duration + lease.timings.stop_after;
                if let Some((group, since)) = behind_since.iter().find(|(_, since)| self.at - **since > limit)
                {
                    let name = member(process.slot);
                    self.checker.violation = Some(format!(
                        "{:?}: {name} has missed the owner of {group:?} since {since:?}",
                        self.at
                    ));
                }
            }
            self.processes[index].behind_since = behind_since;
        }
    }

    /// Only members whose renewals succeed deny grants, and a deleted lease lowers the progress that they compare.
    fn must_know_owners(&self, lease: &MemberLease) -> bool {
        if self.setup.is_noisy || self.checker.saw_deletion {
            return false;
        }
        let view = self.view();
        let named = view.history.get(&lease.view_number).unwrap_or(&view.members);
        let may_grant = |slot: &usize| self.path[*slot] != ApiPath::Works || self.watch_is_stuck[*slot];
        lease.mode == Mode::Disconnect
            || 2 * named.keys().filter_map(slot_of).filter(may_grant).count() <= named.len()
    }
}
