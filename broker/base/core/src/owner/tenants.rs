//! Counts and deletes the queues of tenants in one partition group.

use super::Owner;
use crate::tenant;
use crate::time::Now;
use std::hash::BuildHasher;

/// The number of persistent sessions for each partition and tenant that `is_wanted` accepts.
pub fn session_counts<S: BuildHasher + Clone>(
    owner: &mut Owner<S>,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<(String, u64)> {
    let counts = owner.partitions().flat_map(|owned| &owned.sessions.by_tenant);
    counts.filter(|(name, _)| is_wanted(name)).map(|(name, count)| (name.clone(), *count)).collect()
}

/// Deletes the shared subscriptions of a tenant that have no connected member. Returns the number before the deletion.
pub fn delete_groups<S: BuildHasher + Clone>(owner: &mut Owner<S>, name: &str, now: Now) -> u64 {
    let mut names = Vec::new();
    for group in
        owner.groups.by_name.values_mut().filter(|group| tenant::of_queue(&group.queue) == Some(name))
    {
        group.lifetime.iter_mut().for_each(|lifetime| lifetime.until_ms = 0);
        names.push(group.queue.name.clone());
    }
    names.iter().for_each(|name| owner.groups.settle(name, &mut owner.outbox));
    owner.expire_groups(now);
    names.len() as u64
}
