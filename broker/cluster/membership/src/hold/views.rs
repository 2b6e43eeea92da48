//! The views that this broker knows.

use crate::knowledge::Known;
use crate::lease::{MemberLease, NamedMember, View};
use std::collections::{BTreeMap, BTreeSet};
use tidemill_core::member::MemberId;

/// Views that are kept although no lease names them, because a renewal that names one may be under way.
const VIEWS_KEPT: usize = 8;

pub(crate) type ViewMembers = BTreeMap<MemberId, NamedMember>;
pub(crate) type ViewsByNumber = BTreeMap<u64, ViewMembers>;

#[derive(Debug, Default)]
pub(crate) struct Views {
    /// The view lease; `None` while it does not exist.
    pub(crate) newest: Option<Known<View>>,
    /// The newest view and earlier ones.
    pub(crate) by_number: ViewsByNumber,
}

impl Views {
    /// `in_use`: the numbers that member leases name.
    pub(crate) fn store(&mut self, known: Known<View>, in_use: &BTreeSet<u64>) {
        let view = &known.content;
        for (number, members) in &view.history {
            self.by_number.entry(*number).or_insert_with(|| members.clone());
        }
        if view.number > 0 {
            self.by_number.insert(view.number, view.members.clone());
        }
        self.newest = Some(known);
        let surplus = self.by_number.len().saturating_sub(VIEWS_KEPT);
        let unused = self.by_number.keys().filter(|number| !in_use.contains(number));
        let dropped: Vec<u64> = unused.take(surplus).copied().collect();
        for number in dropped {
            self.by_number.remove(&number);
        }
    }

    /// The earlier views that the view lease must go on to name: those `in_use` and the newest few.
    pub(super) fn history(&self, in_use: &BTreeSet<u64>) -> ViewsByNumber {
        let newest = self.by_number.len().saturating_sub(VIEWS_KEPT);
        self.by_number
            .iter()
            .enumerate()
            .filter(|(index, (number, _))| *index >= newest || in_use.contains(number))
            .map(|(_, (number, members))| (*number, members.clone()))
            .collect()
    }

    /// Whether the newest view lists the holder of `lease`.
    pub(super) fn lists_holder(&self, lease: &MemberLease) -> bool {
        let (Some(view), Some(holder)) = (&self.newest, &lease.holder) else { return false };
        view.content.members.get(&holder.member.id).is_some_and(|named| named.member == holder.member)
    }

    /// Whether the newest view lists this incarnation.
    pub(super) fn lists(&self, named: &NamedMember) -> bool {
        let listed = self.newest.as_ref().and_then(|view| view.content.members.get(&named.member.id));
        listed == Some(named)
    }
}
