//! Who may connect.

use super::file::FileSource;
use super::settings::Text;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Who may connect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// Allows clients without credentials.
    #[serde(default)]
    pub anonymous: bool,
    /// Takes the `MqttUser` resources that name this cluster. Default: true, unless `anonymous` is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mqtt_users: Option<bool>,
    /// Files with one `user:hash` on each line.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub password_files: Vec<FileSource>,
    /// The files of mosquitto, as they are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mosquitto: Option<Mosquitto>,
    /// JSON Web Tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwt: Option<Jwt>,
    /// A service that answers as those for EMQX do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<AuthHttp>,
    /// The sources to try first. Default: `passwordFiles` (with `MqttUser` resources), `mosquitto`, `jwt`, `http`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4))]
    pub order: Vec<AuthSource>,
}

/// A source of users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AuthSource {
    /// `passwordFiles`, then `MqttUser` resources.
    PasswordFiles,
    /// `mosquitto.passwordFile`.
    Mosquitto,
    /// `jwt`.
    Jwt,
    /// `http.login`.
    Http,
}

/// The files of mosquitto.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.passwordFile) || has(self.aclFile)")
        .message("mosquitto needs passwordFile or aclFile")
)]
#[serde(rename_all = "camelCase")]
pub struct Mosquitto {
    /// Its `password_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<FileSource>,
    /// Its `acl_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl_file: Option<FileSource>,
}

/// JSON Web Tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.jwksUrl) || has(self.keysFile) || has(self.secretFile)")
        .message("jwt needs jwksUrl, keysFile or secretFile")
)]
#[serde(rename_all = "camelCase")]
pub struct Jwt {
    /// Where the issuer publishes its keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2048))]
    pub jwks_url: Option<String>,
    /// The authorities of `jwksUrl`. Default: public authorities.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<FileSource>,
    /// Public keys or certificates in PEM format, or a JWKS document.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_file: Option<FileSource>,
    /// The secret for HS256, HS384 and HS512.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<FileSource>,
    /// The field of CONNECT that has the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<TokenPlace>,
    /// What claims must be, such as `iss` and `aud`. Values may have `${username}` and `${clientid}`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, Text>,
    /// The claim that names the user. Default: `sub`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub user_claim: Option<String>,
    /// The user is whom CONNECT names, as in EMQX: the holder of any token can be any user. Default: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trust_user_name: Option<bool>,
    /// The claim with the client's rights. Default: `acl`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub acl_claim: Option<String>,
}

/// The field of CONNECT that has the token: `password` or `username`. Default: `password`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TokenPlace {
    /// The password.
    Password,
    /// The user name.
    Username,
}

/// A service that is asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.login) || has(self.rights)")
        .message("http needs login or rights")
)]
#[serde(rename_all = "camelCase")]
pub struct AuthHttp {
    /// Asks whether a client may connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<HttpCall>,
    /// Asks whether it may publish or subscribe, where no rule decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rights: Option<HttpCall>,
    /// The authorities of the service. Default: public authorities.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<FileSource>,
    /// Headers whose values are secret: name of the header, file with its value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub header_files: BTreeMap<String, FileSource>,
    /// Time limit of a request. Default: 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 60))]
    pub timeout_secs: Option<u16>,
    /// How long a connection remembers an answer about rights. Default: 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 86400))]
    pub cache_secs: Option<u32>,
}

/// The template of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HttpCall {
    /// `http` or `https`. Path and query may have placeholders.
    #[schemars(length(min = 1, max = 2048))]
    pub url: String,
    /// Method.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<HttpMethod>,
    /// How POST sends the fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<HttpEncoding>,
    /// Fields, with placeholders such as `${username}`. Default: the usual placeholders, each under its own name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub body: BTreeMap<String, Text>,
    /// Headers, with placeholders.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, Text>,
}

/// `post` or `get`. Default: `post`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum HttpMethod {
    /// The fields are the body.
    Post,
    /// The fields are the query.
    Get,
}

/// How POST sends the fields: `json` or `form`. Default: `json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum HttpEncoding {
    /// `application/json`.
    Json,
    /// `application/x-www-form-urlencoded`.
    Form,
}
