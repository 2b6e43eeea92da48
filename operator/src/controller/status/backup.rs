//! `status.backup`, and the conditions `BackupReady` and `Restored`. Pure.

use super::{ConditionStatus, Finding, amended_status, find};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use tidemill_crds::{BackupStatus, MqttCluster, MqttClusterStatus, condition};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RestoreState {
    Running(String),
    /// An administrator must act.
    Failed(String),
    /// The brokers start in the next pass.
    Imported,
    Finished,
}

/// Whether the brokers must stay stopped. Without a status, running brokers prove that the import has finished.
pub(crate) fn is_restoring(resource: &MqttCluster, has_brokers: bool) -> bool {
    let has =
        |state| resource.status.as_ref().is_some_and(|old| find(old, condition::RESTORED, state).is_some());
    resource.spec.restore.is_some()
        && (has(ConditionStatus::False) || !(has_brokers || has(ConditionStatus::True)))
}

pub(crate) fn report_restore(
    status: MqttClusterStatus,
    resource: &MqttCluster,
    state: &RestoreState,
    now: Timestamp,
) -> MqttClusterStatus {
    use ConditionStatus::{False, True};
    use condition::{DEGRADED, PROGRESSING, READY, RESTORED};
    let finished = "the import has finished";
    let (reason, message, conditions): (_, &str, &[_]) = match state {
        RestoreState::Running(message) => {
            ("Restoring", message, &[(RESTORED, False), (READY, False), (PROGRESSING, True)])
        }
        RestoreState::Failed(message) => {
            ("RestoreFailed", message, &[(RESTORED, False), (READY, False), (DEGRADED, True)])
        }
        RestoreState::Imported => {
            ("Imported", finished, &[(RESTORED, True), (READY, False), (PROGRESSING, True)])
        }
        RestoreState::Finished => ("Imported", finished, &[(RESTORED, True)]),
    };
    let findings =
        conditions.iter().map(|(type_, status)| Finding::new(type_, *status, reason, message)).collect();
    amended_status(status, resource, findings, now)
}

/// `metrics` are those of the coordinating broker, if the operator has read them.
pub(crate) fn report_backups(
    mut status: MqttClusterStatus,
    resource: &MqttCluster,
    metrics: Option<&str>,
    now: Timestamp,
) -> MqttClusterStatus {
    let Some(settings) = &resource.spec.backup else { return status };
    let series = |name: &str| metrics?.lines().find_map(|line| line.strip_prefix(name));
    let time = |secs: &str| Timestamp::from_second(secs.parse().ok().filter(|secs| *secs > 0)?).ok();
    let last = series("tidemill_backup_last_timestamp_seconds{id=\"").and_then(|rest| {
        let (id, secs) = rest.split_once("\"} ")?;
        Some(BackupStatus {
            url: format!("{}/{id}", settings.url.trim_end_matches('/')),
            time: Time(time(secs)?),
        })
    });
    let (state, reason, message) = if metrics.is_none() {
        (
            ConditionStatus::Unknown,
            "BrokerUnreachable",
            "the operator cannot read port 8080 of the owner of partition group 0",
        )
    } else if series("tidemill_troubles{affected=\"backups\"} ").is_some_and(|count| count != "0") {
        (
            ConditionStatus::False,
            "BackupFailed",
            "the last backup or its retention failed; run kubectl tidemill status",
        )
    } else if series("tidemill_backup_deadline_timestamp_seconds ")
        .and_then(time)
        .is_some_and(|deadline| now > deadline)
    {
        (
            ConditionStatus::False,
            "BackupOverdue",
            "no backup is newer than twice backup.every; check backup.bytesPerSecond",
        )
    } else if last.is_none() {
        (ConditionStatus::Unknown, "NoBackup", "this cluster has no complete backup yet")
    } else {
        (ConditionStatus::True, "BackupComplete", "the last backup is complete")
    };
    status.backup = last.or_else(|| resource.status.as_ref()?.backup.clone());
    amended_status(status, resource, vec![Finding::new(condition::BACKUP_READY, state, reason, message)], now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixtures::{kafka_cluster, now, with};
    use serde_json::json;

    #[test]
    fn the_condition_follows_the_metrics_and_the_last_backup_stays() {
        let mut resource = with(kafka_cluster(), json!({"backup": {"url": "s3://bucket/"}}));
        let last = "tidemill_backup_last_timestamp_seconds{id=\"1\"} 5\ntidemill_backup_deadline_timestamp_seconds 0";
        for (metrics, reason) in [
            (Some(last), "BackupComplete"),
            (Some("tidemill_backup_deadline_timestamp_seconds 9"), "BackupOverdue"),
            (Some("tidemill_troubles{affected=\"backups\"} 1"), "BackupFailed"),
            (Some(""), "NoBackup"),
            (None, "BrokerUnreachable"),
        ] {
            let status = report_backups(MqttClusterStatus::default(), &resource, metrics, now());
            assert_eq!(
                (&*status.conditions[0].reason, &*status.backup.as_ref().unwrap().url),
                (reason, "s3://bucket/1")
            );
            resource.status = Some(status);
        }
    }

    #[test]
    fn only_a_finished_import_lets_the_brokers_start() {
        let mut resource = with(kafka_cluster(), json!({"restore": {"url": "s3://bucket"}}));
        assert!(is_restoring(&resource, false) && !is_restoring(&resource, true));
        for (state, waits) in [(RestoreState::Failed(String::new()), true), (RestoreState::Imported, false)] {
            resource.status = Some(report_restore(MqttClusterStatus::default(), &resource, &state, now()));
            assert_eq!([is_restoring(&resource, false), is_restoring(&resource, true)], [waits; 2]);
        }
    }
}
