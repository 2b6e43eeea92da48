//! The zones of the members, and the condition `ZoneRedundant`. No other condition depends on it. Pure.

use super::{ConditionStatus, Finding, amended_status};
use k8s_openapi::jiff::Timestamp;
use tidemill_crds::{MqttCluster, MqttClusterStatus, condition};

/// Where a broker pod runs.
pub(crate) struct Placement {
    pub(crate) pod: String,
    pub(crate) node: String,
    pub(crate) zone: Option<String>,
}

pub(crate) fn report(
    mut status: MqttClusterStatus,
    resource: &MqttCluster,
    pods: &[Placement],
    now: Timestamp,
) -> MqttClusterStatus {
    if pods.is_empty() {
        return status;
    }
    for member in &mut status.members {
        member.zone =
            pods.iter().find(|placed| placed.pod == member.name).and_then(|placed| placed.zone.clone());
    }
    let finding = judge(pods, status.members.len().max(pods.len()));
    amended_status(status, resource, vec![finding], now)
}

fn judge(pods: &[Placement], total: usize) -> Finding {
    let finding =
        |status, reason, message: &str| Finding::new(condition::ZONE_REDUNDANT, status, reason, message);
    let zones: Vec<_> = pods.iter().flat_map(|pod| &pod.zone).collect();
    let nodes: Vec<_> = pods.iter().map(|pod| &pod.node).collect();
    for (kind, reason, names) in [("node", "NodeMajority", &nodes), ("zone", "ZoneMajority", &zones)] {
        let counts = names.iter().map(|name| (names.iter().filter(|other| *other == name).count(), name));
        if let Some((count, name)) = counts.max().filter(|(count, _)| 2 * count > total) {
            let message = format!(
                "{kind} {name} has {count} of {total} brokers, so a failover after its loss waits for the hold limit; \
                 spread the brokers with pod.topologySpreadConstraints"
            );
            return finding(ConditionStatus::False, reason, &message);
        }
    }
    if zones.len() < total {
        let message =
            "a pod is not scheduled, its node has no zone label, or the operator may not read nodes";
        return finding(ConditionStatus::Unknown, "ZoneUnknown", message);
    }
    finding(ConditionStatus::True, "Spread", "no zone has more than half of the brokers")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_in_one_zone_or_on_one_node_is_reported() {
        for (nodes, zones, expected) in [
            ("123", "abc", "Spread"),
            ("123", "aab", "ZoneMajority"),
            ("112", "---", "NodeMajority"),
            ("123", "ab-", "ZoneUnknown"),
            ("1", "a", "ZoneUnknown"),
        ] {
            let place = |(node, zone): (char, char)| Placement {
                pod: String::new(),
                node: node.into(),
                zone: (zone != '-').then(|| zone.into()),
            };
            let pods: Vec<_> = nodes.chars().zip(zones.chars()).map(place).collect();
            assert_eq!(judge(&pods, 3).reason, expected, "{nodes} {zones}");
        }
    }
}
