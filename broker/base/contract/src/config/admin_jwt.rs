//! The section `admin.jwt`.

use super::Jwt;
use crate::rules::one_or_more;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The identity provider of administrators.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct AdminJwt<F = PathBuf> {
    /// URL of the JWKS or of the OpenID Connect discovery document.
    #[schemars(length(min = 1, max = 2048))]
    pub jwks_url: String,
    /// CA certificates that verify the server of `jwksUrl`. Default: public CAs.
    pub ca_file: Option<F>,
    /// Required claims and their values. They must include `aud`.
    #[serde(default)]
    #[schemars(!default)]
    #[schemars(extend("additionalProperties" = {"x-kubernetes-preserve-unknown-fields": true}))]
    pub claims: BTreeMap<String, Value>,
    /// Request header in which a proxy sends the token, such as `Cf-Access-Jwt-Assertion`. A request without it can use
    /// `Authorization`. Default: `Authorization`.
    #[schemars(length(min = 1, max = 253))]
    pub header: Option<String>,
    /// Claim that names the person in the audit log. Default: `sub`.
    #[schemars(length(min = 1, max = 253))]
    pub user_claim: Option<String>,
    /// Claim with the groups of the person, or a path such as `realm_access.roles`.
    #[schemars(length(min = 1, max = 253))]
    pub role_claim: String,
    /// Values of `roleClaim` for each role.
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
