//! Who may connect, and where rights come from.

mod spelling;

use super::Listener;
use super::sections::{is_default, plain_bool};
use crate::rules::one_or_more;
use crate::units;
use schemars::JsonSchema;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// Who may connect.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Default)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// Allows clients without credentials. On loopback they are allowed anyway while there is no source of users.
    pub anonymous: bool,
    /// Files with one `user:hash` on each line.
    #[serde(default, skip_serializing_if = "is_default")]
    pub password_files: Vec<PathBuf>,
    /// The files of mosquitto.
    pub mosquitto: Option<Mosquitto>,
    /// Enables the users that the admin API manages.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stored_users: bool,
    /// JSON Web Tokens.
    pub jwt: Option<Jwt>,
    /// A service that is asked.
    pub http: Option<AuthHttp>,
    /// An LDAP server.
    pub ldap: Option<Ldap>,
    /// The sources to try first. The others follow as they stand in the file.
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: Vec<AuthSource>,
}

/// An authentication source: `passwordFiles`, `mosquitto`, `storedUsers`, `jwt`, `http` or `ldap`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AuthSource {
    /// `auth.passwordFiles`.
    PasswordFiles,
    /// `auth.mosquitto.passwordFile`.
    Mosquitto,
    /// `auth.storedUsers`.
    StoredUsers,
    /// `auth.jwt`.
    Jwt,
    /// `auth.http.login`.
    Http,
    /// `auth.ldap`.
    Ldap,
}

impl Auth {
    /// The configured sources of users, in the order in which they are tried.
    #[must_use]
    pub fn sources(&self) -> Vec<AuthSource> {
        let all = [
            (AuthSource::PasswordFiles, !self.password_files.is_empty()),
            (
                AuthSource::Mosquitto,
                self.mosquitto.as_ref().is_some_and(|files| files.password_file.is_some()),
            ),
            (AuthSource::StoredUsers, self.stored_users),
            (AuthSource::Jwt, self.jwt.is_some()),
            (AuthSource::Http, self.http.as_ref().is_some_and(|http| http.login.is_some())),
            (AuthSource::Ldap, self.ldap.is_some()),
        ];
        let mut sources: Vec<_> =
            all.into_iter().filter_map(|(source, is_set)| is_set.then_some(source)).collect();
        sources
            .sort_by_key(|source| self.order.iter().position(|named| named == source).unwrap_or(usize::MAX));
        sources
    }

    /// Whether clients without credentials get in at `listener`.
    #[must_use]
    pub fn admits_anonymous(&self, listener: &Listener) -> bool {
        let has_users = listener.takes_certificates() || !self.sources().is_empty();
        listener.anonymous.unwrap_or(self.anonymous)
            || (listener.anonymous.is_none() && listener.is_local() && !has_users)
    }
}

/// By hand, because the order of the keys has a meaning.
impl<'de> Deserialize<'de> for Auth {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(AuthKeys)
    }
}

struct AuthKeys;

impl<'de> Visitor<'de> for AuthKeys {
    type Value = Auth;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("struct Auth")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Auth, A::Error> {
        #[derive(Deserialize)]
        #[serde(field_identifier, rename_all = "camelCase")]
        enum Key {
            Anonymous,
            PasswordFiles,
            Mosquitto,
            StoredUsers,
            Jwt,
            Http,
            Ldap,
            Order,
        }
        #[derive(Deserialize)]
        #[serde(transparent)]
        struct Plain(#[serde(deserialize_with = "plain_bool")] bool);
        #[derive(Deserialize)]
        #[serde(transparent)]
        struct Files(#[serde(deserialize_with = "one_or_more")] Vec<PathBuf>);

        let (mut auth, mut as_written) = (Auth::default(), Vec::new());
        while let Some(key) = map.next_key()? {
            match key {
                Key::Anonymous => auth.anonymous = map.next_value::<Plain>()?.0,
                Key::PasswordFiles => auth.password_files = map.next_value::<Files>()?.0,
                Key::Mosquitto => auth.mosquitto = map.next_value()?,
                Key::StoredUsers => auth.stored_users = map.next_value::<Plain>()?.0,
                Key::Jwt => auth.jwt = map.next_value()?,
                Key::Http => auth.http = map.next_value()?,
                Key::Ldap => auth.ldap = map.next_value()?,
                Key::Order => auth.order = map.next_value()?,
            }
            as_written.extend(auth.sources());
        }
        auth.order.extend(as_written);
        auth.order = auth.sources();
        Ok(auth)
    }
}

/// Mosquitto password and ACL files.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "has(self.passwordFile) || has(self.aclFile)",
     "message": "mosquitto requires passwordFile or aclFile"}
]))]
pub struct Mosquitto<F = PathBuf> {
    /// File in the format of Mosquitto's `password_file`.
    pub password_file: Option<F>,
    /// File in the format of Mosquitto's `acl_file`.
    pub acl_file: Option<F>,
}

/// Authentication with JSON Web Tokens.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "has(self.jwksUrl) || has(self.keysFile) || has(self.secretFile)",
     "message": "jwt requires jwksUrl, keysFile or secretFile"}
]))]
pub struct Jwt<F = PathBuf> {
    /// URL of the issuer's JSON Web Key Set (JWKS) or OpenID Connect discovery document.
    #[schemars(length(min = 1, max = 2048))]
    pub jwks_url: Option<String>,
    /// CA certificates that verify the server of `jwksUrl`. Default: public CAs.
    pub ca_file: Option<F>,
    /// Public keys that verify tokens: PEM keys, PEM certificates or a JWKS document.
    pub keys_file: Option<F>,
    /// HMAC secret that verifies HS256, HS384 and HS512 tokens.
    pub secret_file: Option<F>,
    /// Decodes the content of `secretFile` from Base64. Default: `false`.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub secret_base64: bool,
    /// CONNECT field that contains the token.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(description = "")]
    pub from: TokenPlace,
    /// Required claims and their values, such as `iss` and `aud`. Values can contain `${username}` and `${clientid}`.
    /// A list accepts any of its values. A name can be a path, such as `realm_access.roles`. `jwksUrl` requires `aud`,
    /// `azp`, `appid`, `cid` or `client_id`. Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(extend("additionalProperties" = {"x-kubernetes-preserve-unknown-fields": true}))]
    pub claims: BTreeMap<String, Value>,
    /// Allows `jwksUrl` without a claim such as `aud`. Tokens for other applications can then log in. Default: `false`.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub any_audience: bool,
    /// Claim that contains the username. Default: `sub`.
    #[schemars(length(min = 1, max = 253))]
    pub user_claim: Option<String>,
    /// Takes the username from CONNECT instead of a token claim, as EMQX does. A client with any valid token can then
    /// act as any user. Default: `false`.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub trust_user_name: bool,
    /// Claim that contains the client's permissions. Default: `acl`.
    #[schemars(length(min = 1, max = 253))]
    pub acl_claim: Option<String>,
    /// Claim that contains the name of the tenant. A token without it is rejected. Default: none.
    #[schemars(length(min = 1, max = 253))]
    pub tenant_claim: Option<String>,
    /// MQTT 5 Authentication Methods whose data is a token. A client that uses one can renew its token. Default: none.
    #[serde(default, deserialize_with = "crate::rules::one_or_more", skip_serializing_if = "is_default")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 253)))]
    pub methods: Vec<String>,
}

/// CONNECT field that contains the token: `password` or `username`. Default: `password`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TokenPlace {
    /// The password.
    #[default]
    Password,
    /// The user name.
    Username,
}

/// HTTP service for authentication and authorization.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "has(self.login) || has(self.rights)",
     "message": "http requires login or rights"}
]))]
pub struct AuthHttp<F = PathBuf> {
    /// Authentication request. The response determines whether a client may connect.
    pub login: Option<HttpCall>,
    /// Authorization request. The response determines whether a client may publish or subscribe. It is sent only if
    /// no ACL rule matches.
    pub rights: Option<HttpCall>,
    /// CA certificates that verify the HTTP service. Default: public CAs.
    pub ca_file: Option<F>,
    /// Request headers with secret values, at most 16. Maps each header name to the file that contains its value.
    /// Default: none.
    #[serde(default = "BTreeMap::<String, F>::new", skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub header_files: BTreeMap<String, F>,
    /// Request timeout in seconds, 1 to 60. Default: 5.
    #[serde(default, deserialize_with = "units::secs")]
    #[schemars(range(min = 1, max = 60))]
    pub timeout_secs: Option<u16>,
    /// Time in seconds for which a connection caches an authorization response, 1 to 86,400. Default: 60.
    #[serde(default, deserialize_with = "units::secs")]
    #[schemars(range(min = 1, max = 86400))]
    pub cache_secs: Option<u32>,
}

/// Template of an HTTP request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct HttpCall {
    /// Request URL, with the scheme `http` or `https`. The path and query can contain placeholders such as
    /// `${username}`. Required.
    #[schemars(length(min = 1, max = 2048))]
    pub url: String,
    /// HTTP method.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(description = "")]
    pub method: HttpMethod,
    /// Encoding of a POST body.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(description = "")]
    pub encoding: HttpEncoding,
    /// Request fields, which can be nested in JSON.
    /// Values can contain placeholders such as `${username}`. Default: one field for each standard
    /// placeholder, with the placeholder's name.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(extend("additionalProperties" = {"x-kubernetes-preserve-unknown-fields": true}))]
    pub body: BTreeMap<String, Value>,
    /// Request headers. Values can contain placeholders. Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(extend("additionalProperties" = {
        "description": "A string value.", "type": "string", "minLength": 0, "maxLength": 4096
    }))]
    pub headers: BTreeMap<String, String>,
}

/// HTTP method. `post` sends the fields in the body, and `get` sends them in the query. Default: `post`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum HttpMethod {
    /// The fields are the body.
    #[default]
    #[serde(alias = "POST")]
    Post,
    /// The fields are the query.
    #[serde(alias = "GET")]
    Get,
}

/// Encoding of a POST body: `json` or `form`. Default: `json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum HttpEncoding {
    /// `application/json`.
    #[default]
    Json,
    /// `application/x-www-form-urlencoded`.
    Form,
}

/// Authentication with an LDAP bind.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Ldap<F = PathBuf> {
    /// Server URL: `ldap://HOST[:PORT]` or `ldaps://HOST[:PORT]`. Required.
    #[schemars(length(min = 1, max = 2048))]
    pub url: String,
    /// Upgrades an `ldap://` connection to TLS. With `false`, passwords are sent in clear text. Default: `true`.
    pub start_tls: Option<bool>,
    /// CA certificates that verify the LDAP server. Default: public CAs.
    pub ca_file: Option<F>,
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
    pub bind_password_file: Option<F>,
    /// Attribute that contains the username. Default: the first attribute of `userDn`, or `uid`.
    #[schemars(length(min = 1, max = 253))]
    pub user_attribute: Option<String>,
    /// Additional LDAP filter that the user's entry must match. It can contain `${username}`. Default: none.
    #[schemars(length(min = 1, max = 2048))]
    pub filter: Option<String>,
    /// Timeout of one authentication in seconds, 1 to 60. Default: 5.
    #[serde(default, deserialize_with = "units::secs")]
    #[schemars(range(min = 1, max = 60))]
    pub timeout_secs: Option<u16>,
    /// Maximum number of concurrent LDAP connections of each broker, 1 to 256. Default: 16.
    #[schemars(range(min = 1, max = 256))]
    pub connections: Option<u16>,
}

impl Ldap {
    /// The only placeholder of `userDn` and `filter`.
    pub const USERNAME: &str = "${username}";

    /// Whether connections use LDAPS or `StartTLS`.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.url.starts_with("ldaps:") || self.start_tls != Some(false)
    }

    /// The attribute that contains the username.
    #[must_use]
    pub fn attribute(&self) -> &str {
        let of_dn = || Some(self.user_dn.as_ref()?.split_once('=')?.0.trim());
        self.user_attribute.as_deref().or_else(of_dn).unwrap_or("uid")
    }
}

/// What clients may publish and receive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Acl {
    /// Files of [rules](crate::rules), tried in this order.
    #[serde(default, deserialize_with = "one_or_more", skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<PathBuf>,
    /// What holds where nothing decides. Default: deny if the client came with rules or the config has any, else allow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub otherwise: Option<Permission>,
    /// Whether rules refuse.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mode: AclMode,
}

/// Decision if no rule matches: `allow` or `deny`. Default: `deny`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Permission {
    /// Yes.
    Allow,
    /// No.
    Deny,
}

/// `enforce` applies the ACL. `report` is a dry run: brokers allow every action, and log and count those that the ACL
/// would deny. Default: `enforce`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AclMode {
    /// Denied actions fail.
    #[default]
    Enforce,
    /// Denied actions are only logged and counted.
    Report,
}
