//! The HTTP services of a bridge: its target and its Schema Registry.

use super::check::{invalid, is_reserved_header, require};
use super::not_null;
use crate::config::ConfigError;
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The address of an HTTP service, and the login.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HttpEndpoint {
    /// An `http` or `https` URL.
    pub url: String,
    /// The username for Basic authentication.
    pub username: Option<String>,
    /// The file with the password.
    pub password_file: Option<PathBuf>,
    /// The file with a bearer token.
    pub token_file: Option<PathBuf>,
    /// The certificates for `https`.
    pub tls: Option<HttpTls>,
}

/// The HTTP target of a bridge.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BridgeHttp {
    /// The URL of the POST requests. Its path and its query can have placeholders.
    pub url: String,
    /// The username for Basic authentication.
    pub username: Option<String>,
    /// The file with the password.
    pub password_file: Option<PathBuf>,
    /// The file with a bearer token.
    pub token_file: Option<PathBuf>,
    /// The certificates for `https`.
    pub tls: Option<HttpTls>,
    /// Additional headers. Each value is a template.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Sends JSON arrays. The default is one request for each message.
    #[serde(default, deserialize_with = "not_null")]
    pub batch: Option<HttpBatch>,
}

/// The PEM files of an HTTPS connection.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HttpTls {
    /// The trusted CAs. The default is those of the system.
    pub ca_file: Option<PathBuf>,
    /// The client certificate.
    pub certificate_file: Option<PathBuf>,
    /// Its private key.
    pub key_file: Option<PathBuf>,
}

/// The limits of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields)]
pub struct HttpBatch {
    /// The maximum number of messages.
    #[schemars(range(min = 1, max = 10_000))]
    pub messages: u16,
    /// The maximum size of the body. A larger message is sent alone.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 1, max = 16_777_216))]
    pub bytes: u32,
}

impl Default for HttpBatch {
    fn default() -> Self {
        Self { messages: 100, bytes: 1 << 20 }
    }
}

impl HttpEndpoint {
    /// The scheme, the host and the port. The rest of a URL can contain a secret.
    #[must_use]
    pub fn origin(&self) -> &str {
        let start = self.url.find("://").map_or(0, |end| end + 3);
        self.url[start..].find(['/', '?']).map_or(&self.url, |end| &self.url[..start + end])
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let origin = self.origin();
        let is_https = origin.starts_with("https://");
        let is_valid = (is_https || origin.starts_with("http://"))
            && url::Url::parse(origin).is_ok()
            && !self.url.contains(|one: char| one.is_control() || " #\\".contains(one));
        require("url", !origin.contains(['$', '@']), "the host cannot have placeholders or credentials")?;
        require("url", is_valid, "must be an http:// or https:// URL without spaces or a fragment")?;
        require(
            "passwordFile",
            self.password_file.is_some() == self.username.is_some(),
            "a username and a password must be set together",
        )?;
        require(
            "tokenFile",
            self.token_file.is_none() || self.username.is_none(),
            "cannot be combined with username",
        )?;
        let Some(tls) = &self.tls else { return Ok(()) };
        require("tls", is_https, "requires an https:// URL")?;
        require(
            "tls",
            tls.certificate_file.is_some() == tls.key_file.is_some(),
            "certificateFile and keyFile must be set together",
        )
    }
}

impl BridgeHttp {
    /// The settings of the connection.
    #[must_use]
    pub fn endpoint(&self) -> HttpEndpoint {
        let Self { url, username, password_file, token_file, tls, .. } = self.clone();
        HttpEndpoint { url, username, password_file, token_file, tls }
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let HttpBatch { messages, bytes } = self.batch.unwrap_or_default();
        require("batch.messages", (1..=10_000).contains(&messages), "must be 1 to 10000")?;
        require("batch.bytes", (1..=16 << 20).contains(&bytes), "must be 1 to 16777216")?;
        check_headers(&self.headers)?;
        self.endpoint().check()
    }
}

pub(super) fn check_headers(headers: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    require("headers", headers.len() <= 32, "at most 32 headers are allowed")?;
    for (name, value) in headers {
        let is_token = (1..=255).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let is_own = ["connection", "content-length", "host", "transfer-encoding"]
            .iter()
            .any(|own| own.eq_ignore_ascii_case(name));
        if !is_token || is_own || is_reserved_header(name) {
            return Err(invalid("headers", name, "an HTTP header name that the bridge does not set itself"));
        }
        require("headers", !value.contains(char::is_control), "a value cannot have control characters")?;
    }
    Ok(())
}
