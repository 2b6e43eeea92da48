//! What stands in the spec where the config file of a broker names a file.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

pub(crate) const OBJECT_NAME: &str = "^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$";

/// Reference to a key of a Secret or ConfigMap in the cluster's namespace. Brokers reload changed content without a
/// restart.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.secretName) != has(self.configMapName)")
        .message("exactly one of secretName and configMapName must be set")
)]
#[serde(rename_all = "camelCase")]
pub struct FileSource {
    /// Name of the Secret. Set exactly one of `secretName` and `configMapName`.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// Name of the ConfigMap. Set exactly one of `secretName` and `configMapName`.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub config_map_name: Option<String>,
    /// Key of the Secret or ConfigMap that contains the file. Required.
    #[schemars(length(min = 1, max = 253), regex(pattern = "^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$"))]
    pub key: String,
}
