//! Limits the part of the access Secret that the users of one tenant can fill. Pure.

use super::UserRefusal;
use super::roster::Inputs;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_crds::MqttUser;

/// For each tenant with namespaces.
pub(super) struct Shares {
    free: BTreeMap<String, usize>,
    /// The users in the stored password file. A new tenant makes all shares smaller, but removes no user.
    existing: BTreeSet<String>,
    has_applied_tenants: bool,
}

impl Shares {
    /// The namespace of the cluster counts as one more tenant.
    pub(super) fn new(inputs: Inputs<'_>, bytes: usize) -> Self {
        let tenants: BTreeSet<_> = inputs.cluster.tenant_namespaces.values().collect();
        let passwords = String::from_utf8_lossy(inputs.stored_passwords);
        Self {
            free: tenants.iter().map(|name| ((*name).clone(), bytes / (tenants.len() + 1))).collect(),
            existing: tidemill_access::password_file::lines(&passwords)
                .flatten()
                .map(|(_, name, _)| name.to_owned())
                .collect(),
            has_applied_tenants: inputs.observed.has_applied_tenants,
        }
    }

    pub(super) fn check(&self, user: &MqttUser) -> Result<(), UserRefusal> {
        match user.foreign_namespace() {
            Some(_) if user.spec.external => Err(UserRefusal::ForeignExternal),
            Some(_) if !self.has_applied_tenants && !self.existing.contains(user.username()) => {
                Err(UserRefusal::TenantPending)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// `is_unchanged` means that the user is ready with its current spec.
    pub(super) fn take(&mut self, name: &str, bytes: usize, is_unchanged: bool) -> Result<(), UserRefusal> {
        let Some(free) = name.split_once('/').and_then(|(tenant, _)| self.free.get_mut(tenant)) else {
            return Ok(());
        };
        if bytes > *free && !(is_unchanged && self.existing.contains(name)) {
            return Err(UserRefusal::TenantFull);
        }
        *free = free.saturating_sub(bytes);
        Ok(())
    }
}
