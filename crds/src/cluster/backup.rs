//! `spec.backup`, `spec.restore` and `status.backup`.

use super::file::FileSource;
use super::stream::SPAN;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// Online backups.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Location of the backups, as for an archive. `file://` needs a volume in `pod.volumeMounts` that all brokers share.
    /// Required.
    #[schemars(length(min = 1, max = 448), regex(pattern = "^(s3|gs|az|hdfs|file)://"))]
    pub url: String,
    /// URL of a compatible object store. Default: the cloud provider's endpoint.
    #[schemars(length(min = 1, max = 512))]
    pub endpoint: Option<String>,
    /// Region of the S3 bucket. Default: as for an archive.
    #[schemars(length(min = 1, max = 255))]
    pub region: Option<String>,
    /// Credentials for the object store. Default: as for an archive.
    pub credentials_file: Option<FileSource>,
    /// Interval between backups, such as `6h`. Default: only on request.
    #[schemars(length(min = 2, max = 32), regex(pattern = SPAN))]
    pub every: Option<String>,
    /// Number of backups to keep, 1 to 1,000. Default: 14.
    #[schemars(range(min = 1, max = 1000))]
    pub keep: Option<u16>,
    /// Rate at which a backup reads the store, at least 1 MiB. Default: 16777216 (16 MiB).
    #[schemars(range(min = 1_048_576, max = 9_007_199_254_740_991_u64))]
    pub bytes_per_second: Option<u64>,
}

/// The data of a new cluster.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// URL of the backup. With `fromCluster`, the location for the export. Required.
    #[schemars(length(min = 1, max = 448), regex(pattern = "^(s3|gs|az|hdfs|file)://"))]
    pub url: String,
    /// URL of a compatible object store. Default: the cloud provider's endpoint.
    #[schemars(length(min = 1, max = 512))]
    pub endpoint: Option<String>,
    /// Region of the S3 bucket. Default: as for an archive.
    #[schemars(length(min = 1, max = 255))]
    pub region: Option<String>,
    /// Credentials for the object store. Default: as for an archive.
    pub credentials_file: Option<FileSource>,
    /// Name of an `MqttCluster` in this namespace that has `replicas: 0`. It keeps its data. Default: none.
    #[schemars(length(min = 1, max = 40), regex(pattern = "^[a-z][-a-z0-9]*$"))]
    pub from_cluster: Option<String>,
    /// Confirms that the bridges of this cluster may send the restored messages. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bridges: bool,
}

/// The last complete online backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// Value for `spec.restore.url`.
    pub url: String,
    /// Start of the backup.
    pub time: Time,
}
