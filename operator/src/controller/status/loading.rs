//! Partition groups whose new owner loads their state. This is part of every rollout, so only a long load is reported. Pure.

use crate::controller::dereference::Observed;
use crate::controller::membership::Membership;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::time::Duration;
use tidemill_contract::admin::trouble::{Affected, HealthIssue};

const LOADING: &str = "the state is loading";
const LOAD_TIME: SignedDuration = SignedDuration::from_secs(15);

/// The time until `trouble` is reported. `None` if it is reported now.
pub(super) fn remaining_load_time(trouble: &HealthIssue, now: Timestamp) -> Option<Duration> {
    let age = now.duration_since(trouble.since.parse::<Timestamp>().ok()?);
    // A broker clock that is far ahead must not hide a load that is stuck.
    let is_recent = age.abs() < LOAD_TIME;
    let is_loading = trouble.affected == Affected::PartitionGroups && trouble.reason == LOADING;
    (is_loading && is_recent).then(|| (LOAD_TIME - age).unsigned_abs())
}

/// The time until the first load in progress is reported.
pub(crate) fn next_load_report(
    cluster: &ValidatedCluster,
    observed: &Observed,
    now: Timestamp,
) -> Option<Duration> {
    let membership = Membership::from_leases(&cluster.name, &observed.leases);
    let troubles = membership.members.values().flat_map(|member| &member.troubles);
    troubles.filter_map(|trouble| remaining_load_time(trouble, now)).min()
}
