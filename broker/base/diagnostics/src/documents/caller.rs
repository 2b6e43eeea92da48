//! The document of `/v1/caller`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The authenticated sender of an admin API request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Caller {
    /// `local`, `token`, `read-only-token`, `certificate:` and the common name, or `jwt:` and the person.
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
