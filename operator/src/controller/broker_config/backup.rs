//! The section `backup` of the config file, and the checks of `spec.backup` and `spec.restore`.

use super::access::Mounts;
use serde_json::json;
use std::path::Path;
use tidemill_contract::config::{Backup, Config};
use tidemill_crds::MqttClusterSpec;

/// Adds the section to `config`, and its credentials to `mounts`. An error has the field and the reason.
pub(crate) fn add_backup(
    config: &mut Config,
    spec: &MqttClusterSpec,
    mounts: &mut Mounts,
) -> Result<(), (&'static str, String)> {
    if let Some(backup) = &spec.backup {
        check_volume("backup.url", &backup.url, spec)?;
        let mut section = json!(backup);
        section["credentialsFile"] = json!(mounts.add_optional(backup.credentials_file.as_ref()));
        config.backup = Some(serde_json::from_value(section).map_err(|error| ("backup", error.to_string()))?);
    }
    let Some(restore) = spec.restore.clone() else { return Ok(()) };
    check_volume("restore.url", &restore.url, spec)?;
    if restore.from_cluster.as_ref() == Some(&config.cluster.0) {
        return Err(("restore.fromCluster", "must name another MqttCluster".to_owned()));
    }
    let location =
        Backup { url: restore.url, endpoint: restore.endpoint, region: restore.region, ..Backup::default() };
    location.check_location("").map_err(|error| ("restore", error.to_string()))
}

fn check_volume(
    field: &'static str,
    url: &str,
    spec: &MqttClusterSpec,
) -> Result<(), (&'static str, String)> {
    let (Some(path), pod) = (url.strip_prefix("file://"), json!(spec.pod)) else { return Ok(()) };
    let mut mounted =
        pod["volumeMounts"].as_array().into_iter().flatten().filter_map(|mount| mount["mountPath"].as_str());
    match mounted.any(|directory| Path::new(path).starts_with(directory)) {
        true => Ok(()),
        false => Err((field, "a file:// URL must be in a volume of pod.volumeMounts".to_owned())),
    }
}
