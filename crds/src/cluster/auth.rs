//! Who may connect.

use super::file::FileSource;
use super::settings::Text;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use std::collections::BTreeMap;
use tidemill_contract::config::{AuthSource, HttpEncoding, TokenPlace};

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
    pub mosquitto: Option<Mosquitto>,
    /// Enables users that are kept in the store and managed through the admin API. Default: `false`.
    pub stored_users: Option<bool>,
    /// Authentication with JSON Web Tokens (JWT). Set at least one of `jwksUrl`, `keysFile` and `secretFile`.
    pub jwt: Option<Jwt>,
    /// EMQX-compatible HTTP service for authentication and authorization. Set at least one of `login` and `rights`.
    pub http: Option<AuthHttp>,
    /// Authentication with an LDAP bind. Set exactly one of `userDn` and `baseDn`.
    pub ldap: Option<Ldap>,
    /// Authentication sources to try first, in this order. `passwordFiles` includes `MqttUser` resources. Default:
    /// `passwordFiles`, `mosquitto`, `storedUsers`, `jwt`, `http`, `ldap`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 6))]
    pub order: Vec<AuthSource>,
}

/// Mosquitto password and ACL files.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.passwordFile) || has(self.aclFile)")
        .message("mosquitto requires passwordFile or aclFile")
)]
#[serde(rename_all = "camelCase")]
pub struct Mosquitto {
    /// File in the format of Mosquitto's `password_file`.
    pub password_file: Option<FileSource>,
    /// File in the format of Mosquitto's `acl_file`.
    pub acl_file: Option<FileSource>,
}

/// Authentication with JSON Web Tokens.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.jwksUrl) || has(self.keysFile) || has(self.secretFile)")
        .message("jwt requires jwksUrl, keysFile or secretFile")
)]
#[serde(rename_all = "camelCase")]
pub struct Jwt {
    /// URL of the issuer's JSON Web Key Set (JWKS) or OpenID Connect discovery document.
    #[schemars(length(min = 1, max = 2048))]
    pub jwks_url: Option<String>,
    /// CA certificates that verify the server of `jwksUrl`. Default: public CAs.
    pub ca_file: Option<FileSource>,
    /// Public keys that verify tokens: PEM keys, PEM certificates or a JWKS document.
    pub keys_file: Option<FileSource>,
    /// HMAC secret that verifies HS256, HS384 and HS512 tokens.
    pub secret_file: Option<FileSource>,
    /// Decodes the content of `secretFile` from Base64. Default: `false`.
    pub secret_base64: Option<bool>,
    /// CONNECT field that contains the token.
    pub from: Option<TokenPlace>,
    /// Required claims and their values, such as `iss` and `aud`. Values can contain `${username}` and `${clientid}`.
    /// A list accepts any of its values. A name can be a path, such as `realm_access.roles`. `jwksUrl` requires `aud`,
    /// `azp`, `appid`, `cid` or `client_id`. Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, TemplateValue>,
    /// Allows `jwksUrl` without a claim such as `aud`. Tokens for other applications can then log in. Default: `false`.
    pub any_audience: Option<bool>,
    /// Claim that contains the username. Default: `sub`.
    #[schemars(length(min = 1, max = 253))]
    pub user_claim: Option<String>,
    /// Takes the username from CONNECT instead of a token claim, as EMQX does. A client with any valid token can then
    /// act as any user. Default: `false`.
    pub trust_user_name: Option<bool>,
    /// Claim that contains the client's permissions. Default: `acl`.
    #[schemars(length(min = 1, max = 253))]
    pub acl_claim: Option<String>,
    /// Claim that contains the name of the tenant. A token without it is rejected. Default: none.
    #[serde(default, deserialize_with = "super::tenant::null_as_blank")]
    #[schemars(length(min = 1, max = 253))]
    pub tenant_claim: Option<String>,
    /// MQTT 5 Authentication Methods whose data is a token. A client that uses one can renew its token. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 253)))]
    pub methods: Vec<String>,
}

/// HTTP service for authentication and authorization.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.login) || has(self.rights)")
        .message("http requires login or rights")
)]
#[serde(rename_all = "camelCase")]
pub struct AuthHttp {
    /// Authentication request. The response determines whether a client may connect.
    pub login: Option<HttpCall>,
    /// Authorization request. The response determines whether a client may publish or subscribe. It is sent only if
    /// no ACL rule matches.
    pub rights: Option<HttpCall>,
    /// CA certificates that verify the HTTP service. Default: public CAs.
    pub ca_file: Option<FileSource>,
    /// Request headers with secret values, at most 16. Maps each header name to the file that contains its value.
    /// Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub header_files: BTreeMap<String, FileSource>,
    /// Request timeout in seconds, 1 to 60. Default: 5.
    #[schemars(range(min = 1, max = 60))]
    pub timeout_secs: Option<u16>,
    /// Time in seconds for which a connection caches an authorization response, 1 to 86,400. Default: 60.
    #[schemars(range(min = 1, max = 86400))]
    pub cache_secs: Option<u32>,
}

/// Template of an HTTP request.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HttpCall {
    /// Request URL, with the scheme `http` or `https`. The path and query can contain placeholders such as
    /// `${username}`. Required.
    #[schemars(length(min = 1, max = 2048))]
    pub url: String,
    /// HTTP method.
    pub method: Option<HttpMethod>,
    /// Encoding of a POST body.
    pub encoding: Option<HttpEncoding>,
    /// Request fields, which can be nested in JSON.
    /// Values can contain placeholders such as `${username}`. Default: one field for each standard
    /// placeholder, with the placeholder's name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub body: BTreeMap<String, TemplateValue>,
    /// Request headers. Values can contain placeholders. Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, Text>,
}

/// HTTP method. `post` sends the fields in the body, and `get` sends them in the query. Default: `post`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum HttpMethod {
    /// The fields are the body.
    Post,
    /// The fields are the query.
    Get,
}

/// A string, or a list or map of values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TemplateValue(pub serde_json::Value);

impl JsonSchema for TemplateValue {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "TemplateValue".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"x-kubernetes-preserve-unknown-fields": true})
    }
}

/// Authentication with an LDAP bind.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Ldap {
    /// Server URL: `ldap://HOST[:PORT]` or `ldaps://HOST[:PORT]`. Required.
    #[schemars(length(min = 1, max = 2048))]
    pub url: String,
    /// Upgrades an `ldap://` connection to TLS. With `false`, passwords are sent in clear text. Default: `true`.
    pub start_tls: Option<bool>,
    /// CA certificates that verify the LDAP server. Default: public CAs.
    pub ca_file: Option<FileSource>,
    /// Template for the DN of a user, such as `uid=${username},ou=people,dc=example,dc=com`.
    #[schemars(length(min = 1, max = 2048))]
    pub user_dn: Option<String>,
    /// DN of the subtree in which the broker searches for the user.
    #[schemars(length(min = 1, max = 2048))]
    pub base_dn: Option<String>,
    /// DN of the service account that searches `baseDn`. Default: an anonymous search.
    #[schemars(length(min = 1, max = 2048))]
    pub bind_dn: Option<String>,
    /// Password of `bindDn`.
    pub bind_password_file: Option<FileSource>,
    /// Attribute that contains the username. Default: the first attribute of `userDn`, or `uid`.
    #[schemars(length(min = 1, max = 253))]
    pub user_attribute: Option<String>,
    /// Additional LDAP filter that the user's entry must match. It can contain `${username}`. Default: none.
    #[schemars(length(min = 1, max = 2048))]
    pub filter: Option<String>,
    /// Timeout of one authentication in seconds, 1 to 60. Default: 5.
    #[schemars(range(min = 1, max = 60))]
    pub timeout_secs: Option<u16>,
    /// Maximum number of concurrent LDAP connections of each broker, 1 to 256. Default: 16.
    #[schemars(range(min = 1, max = 256))]
    pub connections: Option<u16>,
}
