//! A limit that tenants share, so that one tenant cannot block the others.

use std::collections::BTreeMap;

/// The tenant of a client. The name is empty outside tenants.
pub(super) fn tenant_of(client_id: &str) -> &str {
    crate::tenant::split(client_id).map_or("", |(tenant, _)| tenant)
}

/// One tenant can use the whole limit. Each other tenant still gets an equal share, so the total can exceed the limit.
/// With 256 tenants, it stays below seven times the limit.
#[derive(Debug)]
pub(super) struct SharedLimit {
    max: usize,
    total: usize,
    /// Has no zeros.
    used: BTreeMap<String, usize>,
}

impl SharedLimit {
    pub(super) fn new(max: usize) -> Self {
        Self { max, total: 0, used: BTreeMap::new() }
    }

    pub(super) fn is_reached(&self, tenant: &str) -> bool {
        self.total >= self.max
            && self.used.get(tenant).is_some_and(|used| *used >= self.max / self.used.len())
    }

    pub(super) fn acquire(&mut self, tenant: &str, count: usize) {
        self.total += count;
        match self.used.get_mut(tenant) {
            Some(used) => *used += count,
            None => drop(self.used.insert(tenant.to_owned(), count)),
        }
    }

    pub(super) fn release(&mut self, tenant: &str, count: usize) {
        self.total -= count;
        let Some(used) = self.used.get_mut(tenant) else { return };
        *used -= count;
        if *used == 0 {
            self.used.remove(tenant);
        }
    }

    #[cfg(test)]
    pub(super) fn is_unused(&self) -> bool {
        self.total == 0 && self.used.is_empty()
    }
}
