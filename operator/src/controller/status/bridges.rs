//! The condition `BridgesReady`. Only `Degraded` depends on it. Pure.

use super::conditions::{ConditionStatus, Facts, Finding};
use super::live_settings::config_not_applied;
use crate::controller::bridges::{BUFFER_NOT_READY, SECRET_MISSING};
use crate::controller::broker_config::access::Source;
use crate::controller::broker_config::bridges::Fallback;
use crate::controller::plan::config_files::running_members;
use std::collections::BTreeSet;
use tidemill_contract::admin::trouble::Affected;
use tidemill_crds::condition;

pub(super) const SPEC_INVALID: &str = "SpecInvalid";

/// `None` if the spec has no bridges.
pub(super) fn bridges_ready(facts: &Facts<'_>) -> Option<Finding> {
    let (status, reason, message) = match &facts.cluster.bridges.rejection {
        Some(error) => {
            (ConditionStatus::False, SPEC_INVALID, format!("{error}; the previous bridges stay in use"))
        }
        None if facts.cluster.config.bridges.is_empty() && facts.cluster.bridges.fallback.is_none() => {
            return None;
        }
        None => {
            buffer_faults(facts).or_else(|| missing_secrets(facts)).unwrap_or_else(|| state_of_brokers(facts))
        }
    };
    Some(Finding::new(condition::BRIDGES_READY, status, reason, &message))
}

/// Status, reason and message.
type State = (ConditionStatus, &'static str, String);

fn buffer_faults(Facts { cluster, plan, .. }: &Facts<'_>) -> Option<State> {
    let faults = &plan.streams.as_ref()?.buffer_faults;
    // The effect comes first, because a fault can end with a command.
    let effect = match cluster.bridges.fallback {
        Some(Fallback::PreviousBridges) => "the previous bridges stay in use; ",
        Some(Fallback::NoConfig) => "brokers are not created or updated; ",
        None => "",
    };
    (!faults.is_empty())
        .then(|| (ConditionStatus::False, BUFFER_NOT_READY, format!("{effect}{}", faults.join("; "))))
}

fn missing_secrets(Facts { cluster, observed, .. }: &Facts<'_>) -> Option<State> {
    let missing: BTreeSet<_> = (cluster.bridges.credentials.values())
        .filter_map(|file| Some(observed.access.file(&Source::of(file), &file.key).err()?.to_string()))
        .collect();
    (!missing.is_empty())
        .then(|| (ConditionStatus::False, SECRET_MISSING, Vec::from_iter(missing).join("; ")))
}

fn state_of_brokers(facts: &Facts<'_>) -> State {
    let Facts { cluster, observed, .. } = facts;
    if !cluster.has_leases() {
        let message = "an embedded broker does not report its bridges to the operator; see /v1/bridges in its admin API";
        return (ConditionStatus::Unknown, "SingleBroker", message.to_owned());
    }
    let members = running_members(cluster, observed);
    if members.is_empty() {
        return (ConditionStatus::False, "NoBrokerRunning", "no broker is running".to_owned());
    }
    let hash = Some(cluster.config.live_hash());
    let (mut outdated, mut issues) = (Vec::new(), Vec::new());
    for (name, member) in &members {
        if member.settings_hash == hash {
            let own = member.troubles.iter().filter(|issue| issue.affected == Affected::Bridges);
            issues.extend(own.map(|issue| format!("{name}: {issue}")));
        } else {
            outdated.push(name.as_str());
        }
    }
    if !issues.is_empty() {
        (ConditionStatus::False, "ReportedByBrokers", issues.join("; "))
    } else if outdated.is_empty() {
        (ConditionStatus::True, "Running", "every broker runs all bridges".to_owned())
    } else if let Some((reason, message)) = config_not_applied(facts.membership) {
        (ConditionStatus::False, reason, message)
    } else {
        let message = format!(
            "waiting for {} to apply the changed settings; see the Progressing condition",
            outdated.join(", ")
        );
        (ConditionStatus::False, "Reconfiguring", message)
    }
}
