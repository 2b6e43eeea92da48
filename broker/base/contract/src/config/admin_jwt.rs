//! The section `admin.jwt`.

use super::Jwt;
use crate::rules::one_or_more;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The identity provider whose tokens the admin API accepts.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdminJwt {
    /// As `auth.jwt.jwksUrl`.
    pub jwks_url: String,
    /// As `auth.jwt.caFile`.
    pub ca_file: Option<PathBuf>,
    /// As `auth.jwt.claims`, without placeholders. `aud` is required.
    #[serde(default)]
    pub claims: BTreeMap<String, Value>,
    /// The request header in which a proxy sends the token. `Authorization` is accepted too.
    pub header: Option<String>,
    /// The claim that names the person. The default is `sub`.
    pub user_claim: Option<String>,
    /// The claim that contains the groups or roles of the person.
    pub role_claim: String,
    /// The values of that claim for each role.
    pub roles: AdminRoles,
}

/// Values of `roleClaim` for each role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct AdminRoles {
    /// Values that grant the role `admin`. Default: none.
    #[serde(default, deserialize_with = "one_or_more", skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub admin: Vec<String>,
    /// Values that grant the role `readOnly`. Default: none.
    #[serde(default, deserialize_with = "one_or_more", skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 253)))]
    pub read_only: Vec<String>,
}

impl AdminJwt {
    /// The settings that verify a token.
    #[must_use]
    pub fn verification(&self) -> Jwt {
        Jwt {
            jwks_url: Some(self.jwks_url.clone()),
            ca_file: self.ca_file.clone(),
            claims: self.claims.clone(),
            user_claim: Some(self.user_claim.as_deref().unwrap_or("sub").to_owned()),
            // The claim `acl` has no meaning here.
            acl_claim: Some(String::new()),
            ..Jwt::default()
        }
    }
}
