//! The connection of a bridge to another MQTT broker.

use super::check::{invalid, is_broker_topic, require};
use crate::config::{ConfigError, TlsLibrary};
use crate::span::ConfigDuration;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;
use std::net::Ipv6Addr;
use std::path::PathBuf;

/// The connection to the remote broker.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BridgeMqtt {
    /// `mqtt://HOST[:PORT]` or `mqtts://HOST[:PORT]`.
    pub url: String,
    /// The client ID of the persistent session on the remote broker.
    pub client_id: String,
    /// The protocol version. The default is `5`.
    pub version: Option<MqttVersion>,
    /// The use of Mosquitto's bridge bit in MQTT 3.1.1. The default is `auto`.
    pub bridge_bit: Option<BridgeBit>,
    /// The username.
    pub username: Option<String>,
    /// The file with the password. It is read for each connection.
    pub password_file: Option<PathBuf>,
    /// The certificates for `mqtts`.
    pub tls: Option<MqttTls>,
    /// The keep-alive interval. The default is `30s`.
    pub keep_alive: Option<ConfigDuration>,
    /// The maximum number of unacknowledged outbound messages. The default is 100.
    pub in_flight: Option<u16>,
    /// A topic on the remote broker. It has the retained value `1` while the bridge is connected, and `0` otherwise.
    pub state_topic: Option<String>,
    /// A topic on this broker with the same values as `stateTopic`.
    pub local_state_topic: Option<String>,
    /// The action when the remote broker denies a message. The default is `keep`.
    pub on_denied: Option<OnDenied>,
}

/// The PEM files of a TLS connection. They are read for each connection.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MqttTls {
    /// The trusted CA certificates. The default is those of the system.
    pub ca_file: Option<PathBuf>,
    /// The client certificate with its chain.
    pub certificate_file: Option<PathBuf>,
    /// The private key of the client certificate.
    pub key_file: Option<PathBuf>,
    /// The TLS implementation. The default is `rustls`.
    pub library: Option<TlsLibrary>,
    /// Whether the server certificate must match the host of the URL. The default is true.
    pub verify_hostname: Option<bool>,
}

impl MqttTls {
    /// Whether `library` is one of the OpenSSL variants.
    #[must_use]
    pub fn uses_openssl(&self) -> bool {
        self.library.is_some_and(|library| library != TlsLibrary::Rustls)
    }
}

/// Use of Mosquitto's bridge bit in MQTT 3.1.1: `auto`, `optional` or `never`. Without the bit, an outbound message
/// returns if it matches an inbound route. Default: `auto`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum BridgeBit {
    /// If the remote broker rejects the bit, the bridge connects without it, unless routes overlap.
    #[default]
    Auto,
    /// If the remote broker rejects the bit, the bridge connects without it.
    Optional,
    /// The bridge does not set the bit.
    Never,
}

/// An MQTT protocol version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, JsonSchema)]
pub enum MqttVersion {
    /// MQTT 3.1.1.
    #[serde(rename = "3.1.1")]
    V311,
    /// MQTT 5.0.
    #[default]
    #[serde(rename = "5")]
    V5,
}

/// The action when the remote broker denies a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum OnDenied {
    /// The bridge retries the message. Later messages wait.
    Retry,
    /// The message becomes a dead letter.
    DeadLetter,
    /// The message becomes a dead letter if the bridge can keep it. Otherwise the bridge retries.
    #[default]
    Keep,
}

/// The parts of [`BridgeMqtt::url`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MqttAddress<'a> {
    /// A hostname, or an IP address without brackets.
    pub host: &'a str,
    /// The TCP port.
    pub port: u16,
    /// The scheme is `mqtts`.
    pub is_tls: bool,
}

impl<'de> Deserialize<'de> for MqttVersion {
    /// YAML parses an unquoted 5 as a number.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)?.to_string().trim_matches('"') {
            "3.1.1" => Ok(Self::V311),
            "5" | "5.0" => Ok(Self::V5),
            _ => Err(de::Error::custom("expected the MQTT version 3.1.1 or 5")),
        }
    }
}

impl BridgeMqtt {
    /// The default of `keepAlive`.
    pub const KEEP_ALIVE: ConfigDuration = ConfigDuration::from_secs(30);
    /// The default of `inFlight`.
    pub const IN_FLIGHT: u16 = 100;

    /// `None` if the URL is invalid.
    #[must_use]
    pub fn address(&self) -> Option<MqttAddress<'_>> {
        let (is_tls, default_port, rest) = match self.url.split_once("://")? {
            ("mqtt", rest) => (false, 1883, rest),
            ("mqtts", rest) => (true, 8883, rest),
            _ => return None,
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        let is_hostname = |host: &str| {
            !host.is_empty()
                && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
        };
        let (host, port) = match rest.strip_prefix('[') {
            Some(rest) => rest.split_once(']').filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok())?,
            None => Some(rest.split_at(rest.find(':').unwrap_or(rest.len())))
                .filter(|(host, _)| is_hostname(host))?,
        };
        let port = if port.is_empty() { default_port } else { port.strip_prefix(':')?.parse().ok()? };
        (port > 0).then_some(MqttAddress { host, port, is_tls })
    }

    /// Whether `topic` is valid as `localStateTopic`.
    #[must_use]
    pub fn is_local_state_topic(topic: &str) -> bool {
        let is_state =
            topic.strip_prefix("$SYS/broker/connection/").is_some_and(|rest| rest.ends_with("/state"));
        is_text(topic) && !topic.contains(['+', '#']) && (is_state || !is_broker_topic(topic))
    }

    pub(super) fn check(&self) -> Result<(), ConfigError> {
        // The URL is not quoted, because it may contain a password.
        let address = self.address();
        require(
            "url",
            address.is_some(),
            "must be mqtt://HOST[:PORT] or mqtts://HOST[:PORT], without credentials",
        )?;
        let text = "must have 1 to 1024 bytes and no control characters";
        require("clientId", is_text(&self.client_id), text)?;
        require("username", self.username.as_deref().is_none_or(is_text), text)?;
        require(
            "passwordFile",
            self.password_file.is_none() || self.username.is_some(),
            "requires username",
        )?;
        let is_v311 = self.version == Some(MqttVersion::V311);
        require("bridgeBit", self.bridge_bit.is_none() || is_v311, "requires version 3.1.1")?;
        if let Some(tls) = &self.tls {
            require("tls", address.is_some_and(|address| address.is_tls), "requires an mqtts:// URL")?;
            let is_complete = tls.certificate_file.is_some() == tls.key_file.is_some();
            require("tls", is_complete, "certificateFile and keyFile must be set together")?;
            let is_supported = tls.verify_hostname != Some(false) || tls.uses_openssl();
            require("tls.verifyHostname", is_supported, "false requires tls.library: openssl")?;
        }
        let keep_alive = ConfigDuration::from_secs(1)..=ConfigDuration::from_secs(u16::MAX.into());
        require(
            "keepAlive",
            self.keep_alive.is_none_or(|span| keep_alive.contains(&span)),
            "must be 1s to 65535s",
        )?;
        require(
            "inFlight",
            self.in_flight.is_none_or(|count| (1..=10_000).contains(&count)),
            "must be 1 to 10000",
        )?;
        require(
            "localStateTopic",
            self.local_state_topic.as_deref().is_none_or(Self::is_local_state_topic),
            "must be a topic name that the broker does not use, or $SYS/broker/connection/NAME/state",
        )?;
        let bad_topic =
            self.state_topic.as_ref().filter(|topic| !is_text(topic) || topic.contains(['+', '#']));
        bad_topic.map_or(Ok(()), |topic| Err(invalid("stateTopic", topic, "a topic name without wildcards")))
    }
}

fn is_text(text: &str) -> bool {
    (1..=1_024).contains(&text.len()) && !text.contains(char::is_control)
}
