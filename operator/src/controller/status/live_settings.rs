//! What the conditions report about settings that brokers apply without a restart. Pure.

use super::conditions::{ConditionStatus, Facts, Finding};
use crate::controller::membership::Membership;
use crate::controller::plan::config_files::members_with_other_settings;
use tidemill_contract::admin::trouble::Affected;
use tidemill_crds::condition;

/// `Progressing`, while brokers have not applied the live settings of the spec.
pub(super) fn reconfiguring(Facts { cluster, plan, observed, .. }: &Facts<'_>) -> Option<Finding> {
    let members = members_with_other_settings(cluster, observed);
    if members.is_empty() {
        return None;
    }
    let cause = if plan.holds_brokers {
        "the ConfigMap is not updated until the problem in AccessReady, KafkaReady or TopicsReady is fixed"
    } else {
        "the kubelet updates the config file in its next periodic sync"
    };
    let message = format!("waiting for {} to apply the changed settings; {cause}", members.join(", "));
    Some(Finding::new(condition::PROGRESSING, ConditionStatus::True, "Reconfiguring", &message))
}

/// Reason and message for `Degraded` if brokers cannot apply their config file.
pub(super) fn config_not_applied(membership: &Membership) -> Option<(&'static str, String)> {
    let of_members = membership.members.iter().flat_map(|(name, member)| {
        let troubles = member.troubles.iter().filter(|trouble| trouble.affected == Affected::Config);
        troubles.map(move |trouble| format!("{name}: {trouble}"))
    });
    let messages: Vec<_> = of_members.collect();
    (!messages.is_empty()).then(|| ("ConfigNotApplied", messages.join("; ")))
}
