//! The storage format in the status. Pure. The brokers decide about the switch (docs/decisions/0020-format-gate.md).

use crate::controller::membership::Membership;
use crate::controller::validate::{Store, ValidatedCluster};
use tidemill_crds::StorageFormatStatus;

/// The newest format of this release's brokers for the cluster's store.
fn latest(cluster: &ValidatedCluster) -> u16 {
    if matches!(cluster.store, Store::Kafka { .. }) { 3 } else { 2 }
}

/// The active format never decreases: brokers that restart together announce format 1 until they have read the store.
pub(super) fn build_storage_format(
    old: Option<&StorageFormatStatus>,
    cluster: &ValidatedCluster,
    membership: &Membership,
) -> Option<StorageFormatStatus> {
    let running = membership.members.values().filter(|member| member.state.is_some());
    let active = running.map(|member| member.formats.active).chain(old.map(|old| old.active)).max()?;
    let waiting_for = if active < latest(cluster) { reasons(cluster, membership) } else { Vec::new() };
    Some(StorageFormatStatus { active, waiting_for })
}

fn reasons(cluster: &ValidatedCluster, membership: &Membership) -> Vec<String> {
    let mut reasons = Vec::new();
    if cluster.allow_rollback {
        reasons.push("allowRollback is set".to_owned());
    }
    let pods = cluster.pods();
    for (name, member) in &membership.members {
        if member.state.is_none() {
            if member.epoch > 0 && pods.contains(name) {
                reasons.push(format!("{name} has stopped and may run an older release"));
            }
        } else if member.formats.supported < latest(cluster) {
            reasons.push(format!("{name} runs an older release"));
        } else if member.formats.accepted < latest(cluster) && !cluster.allow_rollback {
            reasons.push(format!("{name} still runs with allowRollback"));
        }
    }
    if reasons.is_empty() {
        reasons.push(
            "the brokers have not switched yet; a removed broker delays that for up to 10 minutes".to_owned(),
        );
    }
    reasons
}
