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

/// The files of mosquitto, as they are.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Mosquitto {
    /// Its `password_file`.
    pub password_file: Option<PathBuf>,
    /// Its `acl_file`.
    pub acl_file: Option<PathBuf>,
}

/// JSON Web Tokens. One of `jwksUrl`, `keysFile` and `secretFile` is needed.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Jwt {
    /// The issuer's JWKS endpoint or OpenID Connect discovery document.
    pub jwks_url: Option<String>,
    /// The authorities of `jwksUrl`. Default: those of the system.
    pub ca_file: Option<PathBuf>,
    /// Public keys or certificates in PEM format, or a JWKS document.
    pub keys_file: Option<PathBuf>,
    /// The secret for HS256, HS384 and HS512.
    pub secret_file: Option<PathBuf>,
    /// Whether `secretFile` is Base64-encoded.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub secret_base64: bool,
    /// The field of CONNECT that has the token.
    #[serde(default, skip_serializing_if = "is_default")]
    pub from: TokenPlace,
    /// Required claims, each with a value or a list of alternatives. Values may have `${username}` and `${clientid}`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub claims: BTreeMap<String, Value>,
    /// Accepts the tokens of every application of the issuer at `jwksUrl`.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub any_audience: bool,
    /// The claim that names the user. Default: `sub`.
    pub user_claim: Option<String>,
    /// The user is whom CONNECT names, as in EMQX: the holder of any token can be any user.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub trust_user_name: bool,
    /// The claim with the client's rights. Default: `acl`.
    pub acl_claim: Option<String>,
    /// The claim with the name of the tenant. A token without it is rejected.
    pub tenant_claim: Option<String>,
    /// The MQTT 5 Authentication Methods whose Authentication Data is a token.
    #[serde(default, deserialize_with = "crate::rules::one_or_more", skip_serializing_if = "is_default")]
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

/// A service that answers as those for EMQX do.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuthHttp {
    /// Asks whether a client may connect.
    pub login: Option<HttpCall>,
    /// Asks whether it may publish or subscribe, where no rule decides.
    pub rights: Option<HttpCall>,
    /// The authorities of the service. Default: those of the system.
    pub ca_file: Option<PathBuf>,
    /// Headers whose values are secret: name of the header, file with its value.
    #[serde(default, skip_serializing_if = "is_default")]
    pub header_files: BTreeMap<String, PathBuf>,
    /// Time limit of a request. Default: 5.
    #[serde(default, deserialize_with = "units::secs")]
    pub timeout_secs: Option<u16>,
    /// How long a connection remembers an answer about rights. Default: 60.
    #[serde(default, deserialize_with = "units::secs")]
    pub cache_secs: Option<u32>,
}

/// The template of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HttpCall {
    /// `http` or `https`. Path and query may have placeholders.
    pub url: String,
    /// Method.
    #[serde(default, skip_serializing_if = "is_default")]
    pub method: HttpMethod,
    /// How POST sends the fields.
    #[serde(default, skip_serializing_if = "is_default")]
    pub encoding: HttpEncoding,
    /// Fields, with placeholders such as `${username}`. Default: the usual placeholders, each under its own name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub body: BTreeMap<String, Value>,
    /// Headers, with placeholders.
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: BTreeMap<String, String>,
}

/// Method of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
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

/// Authentication with an LDAP bind. Exactly one of `userDn` and `baseDn` is required.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Ldap {
    /// Server URL: `ldap://HOST[:PORT]` or `ldaps://HOST[:PORT]`. Required.
    pub url: String,
    /// Upgrades an `ldap://` connection to TLS. With `false`, passwords are sent in clear text. Default: `true`.
    pub start_tls: Option<bool>,
    /// CA certificates that verify the LDAP server. Default: public CAs.
    pub ca_file: Option<PathBuf>,
    /// Template for the DN of a user, such as `uid=${username},ou=people,dc=example,dc=com`.
    pub user_dn: Option<String>,
    /// DN of the subtree in which the broker searches for the user.
    pub base_dn: Option<String>,
    /// DN of the service account that searches `baseDn`. Default: an anonymous search.
    pub bind_dn: Option<String>,
    /// Password of `bindDn`.
    pub bind_password_file: Option<PathBuf>,
    /// Attribute that contains the username. Default: the first attribute of `userDn`, or `uid`.
    pub user_attribute: Option<String>,
    /// Additional LDAP filter that the user's entry must match. It can contain `${username}`. Default: none.
    pub filter: Option<String>,
    /// Timeout of one authentication in seconds, 1 to 60. Default: 5.
    #[serde(default, deserialize_with = "units::secs")]
    pub timeout_secs: Option<u16>,
    /// Maximum number of concurrent LDAP connections of each broker, 1 to 256. Default: 16.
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
