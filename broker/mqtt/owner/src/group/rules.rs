//! Applies changed queue rules to a running partition group.

use super::Group;
use crate::parts::QueueRules;
use tokio::sync::watch;

/// The group's own copy of the rules, so that a turn takes no lock.
pub(super) struct Rules {
    pub(super) current: QueueRules,
    changes: watch::Receiver<QueueRules>,
}

impl Rules {
    pub(super) fn new(changes: &watch::Receiver<QueueRules>) -> Self {
        let mut changes = changes.clone();
        let current = changes.borrow_and_update().clone();
        Self { current, changes }
    }
}

impl Group {
    /// Applies the newest rules. A change does not wake the group, because rules matter only when it handles an input.
    pub(super) fn follow_rules(&mut self) {
        let Rules { current, changes } = &mut self.rules;
        if changes.has_changed().unwrap_or(false) {
            *current = changes.borrow_and_update().clone();
            self.owner.set_subscriptions_max(current.subscriptions_max);
        }
        let has_users = self.parts.context.has_users();
        // Unconditional, because the rules may have changed while a partition was loading.
        for owned in self.owner.partitions() {
            owned.queues.set_limits(current.limits);
            owned.queues.set_tenant_limits(current.tenants.clone());
            owned.has_users = has_users;
            if owned.acl.is_none() {
                owned.acl = self.parts.context.offline_acl();
            }
        }
    }
}
