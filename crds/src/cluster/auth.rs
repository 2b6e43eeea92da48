//! Who may connect.

use super::file::FileSource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use tidemill_contract::config::{AuthHttp, AuthSource, Jwt, Ldap, Mosquitto};

/// Client authentication.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// Allows clients to connect without credentials. Default: `false`.
    #[serde(default)]
    pub anonymous: bool,
    /// Enables the `MqttUser` resources that refer to this cluster. Default: `true`, or `false` if `anonymous` is
    /// true.
    pub mqtt_users: Option<bool>,
    /// Password files with one `user:hash` entry per line, at most 16. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub password_files: Vec<FileSource>,
    /// Unmodified Mosquitto password and ACL files. Set at least one of them.
    pub mosquitto: Option<Mosquitto<FileSource>>,
    /// Enables users that are kept in the store and managed through the admin API. Default: `false`.
    pub stored_users: Option<bool>,
    /// Authentication with JSON Web Tokens (JWT). Set at least one of `jwksUrl`, `keysFile` and `secretFile`.
    #[serde(default, deserialize_with = "super::tenant::shared_section")]
    pub jwt: Option<Jwt<FileSource>>,
    /// EMQX-compatible HTTP service for authentication and authorization. Set at least one of `login` and `rights`.
    pub http: Option<AuthHttp<FileSource>>,
    /// Authentication with an LDAP bind. Set exactly one of `userDn` and `baseDn`.
    pub ldap: Option<Ldap<FileSource>>,
    /// Authentication sources to try first, in this order. `passwordFiles` includes `MqttUser` resources. Default:
    /// `passwordFiles`, `mosquitto`, `storedUsers`, `jwt`, `http`, `ldap`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 6))]
    pub order: Vec<AuthSource>,
}
