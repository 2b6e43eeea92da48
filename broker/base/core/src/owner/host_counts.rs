//! The number of clients or shared subscription members at each host. The owner checks the hosts on every tick, and must
//! not visit every client for that.

use crate::member::Member;
use std::collections::BTreeMap;

/// Invariant: no count is 0.
#[derive(Debug, Default)]
pub(super) struct HostCounts(BTreeMap<Member, usize>);

impl HostCounts {
    pub(super) fn add(&mut self, host: &Member) {
        *self.0.entry(host.clone()).or_default() += 1;
    }

    pub(super) fn remove(&mut self, host: &Member) {
        debug_assert!(self.0.contains_key(host), "a host is added before it is removed");
        match self.0.get_mut(host) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(self.0.remove(host)),
        }
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = &Member> {
        self.0.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Incarnation, MemberId};

    #[test]
    fn a_host_is_listed_until_its_last_client_is_removed() {
        let [old, new] =
            [1, 2].map(|number| Member { id: MemberId::new("a"), incarnation: Incarnation(number) });
        let mut counts = HostCounts::default();
        [&old, &old, &new].into_iter().for_each(|host| counts.add(host));

        counts.remove(&old);
        assert_eq!(counts.hosts().collect::<Vec<_>>(), [&old, &new]);
        counts.remove(&old);
        assert_eq!(counts.hosts().collect::<Vec<_>>(), [&new]);
    }
}
