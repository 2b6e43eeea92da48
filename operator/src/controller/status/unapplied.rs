//! Sets `Degraded` if a part of the spec is not in effect. `Ready` does not depend on these problems. Pure.

use super::{ConditionStatus, Finding, amended_status, find};
use crate::controller::validate::annotations::DELETE_STREAMS;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use tidemill_crds::{MqttCluster, MqttClusterStatus, condition};

/// The time that a cloud provider may take to create a load balancer.
const ADDRESS_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
/// Reasons that end without an administrator.
const TRANSIENT: [&str; 3] = ["Reconfiguring", "NoBrokerRunning", "Expanding"];
const PARTS: [(&str, &str); 5] = [
    (condition::ACCESS_READY, "AccessNotReady"),
    (condition::BRIDGES_READY, "BridgesNotReady"),
    (condition::BACKUP_READY, "BackupNotReady"),
    (condition::MONITORING_READY, "MonitoringNotReady"),
    (condition::VOLUME_RESIZED, "VolumeNotResized"),
];

/// Sets `AccessReady` to false if an ACL test prevents the denial of `users`.
pub(crate) fn report_undenied(
    status: MqttClusterStatus,
    resource: &MqttCluster,
    users: &[String],
    now: Timestamp,
) -> MqttClusterStatus {
    if users.is_empty() || find(&status, condition::ACCESS_READY, ConditionStatus::False).is_some() {
        return status;
    }
    let message = format!(
        "deleted or rejected users keep their rules because of an ACL test; remove the tests of {users:?}"
    );
    let finding = Finding::new(condition::ACCESS_READY, ConditionStatus::False, "UserNotDenied", &message);
    amended_status(status, resource, vec![finding], now)
}

/// Sets `Degraded` if an embedded broker has health issues, or if they are unknown.
pub(crate) fn report_embedded(
    status: MqttClusterStatus,
    resource: &MqttCluster,
    affected: Option<&[&str]>,
    now: Timestamp,
) -> MqttClusterStatus {
    if matches!(affected, Some([])) || find(&status, condition::DEGRADED, ConditionStatus::True).is_some() {
        return status;
    }
    let Some(affected) = affected else {
        let message = "the operator cannot read port 8080 of the broker; check networkPolicy.metrics";
        let unknown =
            Finding::new(condition::DEGRADED, ConditionStatus::Unknown, "BrokerUnreachable", message);
        return amended_status(status, resource, vec![unknown], now);
    };
    let message =
        format!("the broker has health issues ({}); run kubectl tidemill status", affected.join(", "));
    let degraded = Finding::new(condition::DEGRADED, ConditionStatus::True, "ReportedByBrokers", &message);
    amended_status(status, resource, vec![degraded], now)
}

/// A problem that `Degraded` already reports has precedence.
pub(crate) fn report(
    status: MqttClusterStatus,
    resource: &MqttCluster,
    services: &[Service],
    now: Timestamp,
) -> MqttClusterStatus {
    let is_progressing = find(&status, condition::PROGRESSING, ConditionStatus::True).is_some();
    let of_parts = PARTS.into_iter().filter_map(|(type_, reason)| {
        let part = find(&status, type_, ConditionStatus::False)?;
        // A broker that has just started reports that its bridges are connecting.
        let is_expected =
            TRANSIENT.contains(&&*part.reason) || (is_progressing && part.reason == "ReportedByBrokers");
        (!is_expected).then(|| (reason, part.message.clone()))
    });
    let of_services = services.iter().filter(|service| lacks_address(service, now)).map(|service| {
        (
            "LoadBalancerPending",
            format!("Service {} has no load balancer address; check its Events", service.name_any()),
        )
    });
    let (reasons, messages): (Vec<_>, Vec<_>) =
        of_parts.chain(of_services).chain(removed_streams(&status)).unzip();
    if reasons.is_empty() || find(&status, condition::DEGRADED, ConditionStatus::True).is_some() {
        return status;
    }
    let degraded = Finding::new(condition::DEGRADED, ConditionStatus::True, reasons[0], &messages.join("; "));
    amended_status(status, resource, vec![degraded], now)
}

fn lacks_address(service: &Service, now: Timestamp) -> bool {
    let applied = service.managed_fields().iter().filter(|entry| entry.operation.as_deref() == Some("Apply"));
    let changed = applied.filter_map(|entry| entry.time.as_ref()).max();
    let ingress = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    service.spec.as_ref().and_then(|spec| spec.type_.as_deref()) == Some("LoadBalancer")
        && ingress.is_none_or(Vec::is_empty)
        && changed.is_some_and(|changed| now.duration_since(changed.0) >= ADDRESS_TIMEOUT)
}

fn removed_streams(status: &MqttClusterStatus) -> Option<(&'static str, String)> {
    let ids = status.removed_streams.join(",");
    let message = format!(
        "removed streams or buffers still exist; restore their entries in the spec, or delete their messages with the \
         annotation {DELETE_STREAMS}={ids}"
    );
    (!ids.is_empty()).then_some(("StreamsRemoved", message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixtures::{kafka_cluster, now};
    use serde_json::json;

    fn reason(status: MqttClusterStatus, services: &[Service]) -> Option<String> {
        let status = report(status, &kafka_cluster(), services, now());
        Some(find(&status, condition::DEGRADED, ConditionStatus::True)?.reason.clone())
    }

    #[test]
    fn rejected_and_failing_bridges_degrade_a_cluster_and_a_rollout_does_not() {
        for (of_bridges, progressing, expected) in [
            ("SpecInvalid", ConditionStatus::True, Some("BridgesNotReady")),
            ("ReportedByBrokers", ConditionStatus::False, Some("BridgesNotReady")),
            ("ReportedByBrokers", ConditionStatus::True, None),
            ("Reconfiguring", ConditionStatus::True, None),
        ] {
            let findings = vec![
                Finding::new(condition::BRIDGES_READY, ConditionStatus::False, of_bridges, ""),
                Finding::new(condition::PROGRESSING, progressing, "", ""),
            ];
            let status = amended_status(MqttClusterStatus::default(), &kafka_cluster(), findings, now());

            assert_eq!(reason(status, &[]).as_deref(), expected, "{of_bridges}");
        }
    }

    #[test]
    fn an_unreachable_embedded_broker_is_not_reported_as_healthy() {
        for (affected, expected) in
            [(None, ConditionStatus::Unknown), (Some(&["storage"][..]), ConditionStatus::True)]
        {
            let status = report_embedded(MqttClusterStatus::default(), &kafka_cluster(), affected, now());
            assert!(find(&status, condition::DEGRADED, expected).is_some());
        }
    }

    #[test]
    fn a_load_balancer_without_an_address_is_reported_after_the_timeout() {
        for (minutes, ingress, expected) in [
            (4, json!([]), None),
            (5, json!([]), Some("LoadBalancerPending")),
            (5, json!([{"ip": "192.0.2.1"}]), None),
        ] {
            let service = json!({
                "metadata": {"managedFields": [{"operation": "Apply", "time": now() - SignedDuration::from_mins(minutes)}]},
                "spec": {"type": "LoadBalancer"},
                "status": {"loadBalancer": {"ingress": ingress}},
            });
            let services = [serde_json::from_value(service).unwrap()];

            assert_eq!(reason(MqttClusterStatus::default(), &services).as_deref(), expected);
        }
    }

    #[test]
    fn a_removed_stream_is_reported_with_a_constant_status() {
        let status = MqttClusterStatus { removed_streams: vec!["chat".to_owned()], ..Default::default() };
        let mut resource = kafka_cluster();
        resource.status = Some(report(status.clone(), &resource, &[], now()));

        assert_eq!(reason(status.clone(), &[]).unwrap(), "StreamsRemoved");
        assert_eq!(Some(report(status, &resource, &[], now() + ADDRESS_TIMEOUT)), resource.status);
    }
}
