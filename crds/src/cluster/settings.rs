//! The volume of each broker, and a string with a limited length.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// A string value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Text(#[schemars(length(min = 0, max = 4096))] pub String);

/// The data volume of each broker.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Size of the volume as a Kubernetes quantity, such as `8Gi`. Default: `8Gi` with `embedded`, otherwise `1Gi`.
    #[schemars(
        length(min = 1, max = 32),
        regex(pattern = "^[0-9]+(\\.[0-9]+)?(m|k|M|G|T|P|E|Ki|Mi|Gi|Ti|Pi|Ei)?$")
    )]
    pub size: Option<String>,
    /// StorageClass of the PersistentVolumeClaim. Requires `embedded`. Cannot change. Default: the default
    /// StorageClass.
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}
