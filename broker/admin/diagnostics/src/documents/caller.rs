//! The document of `/v1/caller`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The authenticated sender of an admin API request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Caller {
    /// `local`, `token`, `read-only-token`, or `certificate:` followed by the common name.
    pub name: String,
    pub role: Role,
}

/// The permissions of a caller. `readOnly` cannot change any state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    Admin,
    ReadOnly,
}
