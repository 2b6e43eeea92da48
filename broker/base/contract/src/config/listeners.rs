//! Where and how clients connect.

use super::sections::{is_default, plain_bool};
use crate::network::{Network, socket_address};
use crate::ports;
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The listeners; by default `mqtt`, `ws` and `http` on loopback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Listeners(pub Vec<Listener>);

impl Default for Listeners {
    fn default() -> Self {
        Self([Protocol::Mqtt, Protocol::Ws, Protocol::Http].map(Listener::local).into())
    }
}

/// An address for clients.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Listener {
    /// Unique name, which rules, logs and metrics use.
    pub name: String,
    /// Protocol.
    pub protocol: Protocol,
    /// `IP:PORT` to listen on. `localhost` is 127.0.0.1 and `::1`; `[::]` is every address of both families.
    pub address: String,
    /// Needed for `mqtts`, `wss` and `https`.
    pub tls: Option<ListenerTls>,
    /// The only path of `ws` and `wss`. Default: any.
    pub path: Option<String>,
    /// Web pages that may connect, such as `https://app.example.com`, or `*`. Default: all, unless clients get in by being on
    /// this machine or by a certificate.
    #[serde(default, skip_serializing_if = "is_default")]
    pub allowed_origins: Vec<String>,
    /// Each connection begins with a PROXY header, version 1 or 2.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub proxy_protocol: bool,
    /// The addresses that may send a PROXY header or `X-Forwarded-For`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trusted_proxies: Vec<Network>,
    /// Accepts a PROXY header from every address.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub trust_all_proxies: bool,
    /// Replaces `auth.anonymous` for this listener.
    pub anonymous: Option<bool>,
    /// Discards the username and password of every client. Requires anonymous access.
    #[serde(default, deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub ignore_credentials: bool,
    /// Idle seconds before TCP keep-alive probes a client with an MQTT Keep Alive of 0. 0 disables the probes. Default: 300.
    #[serde(default, deserialize_with = "units::secs")]
    pub tcp_keep_alive_secs: Option<u16>,
}

impl Listener {
    fn local(protocol: Protocol) -> Self {
        let address = format!("localhost:{}", protocol.default_port());
        Self { name: protocol.as_str().into(), protocol, address, ..Self::default() }
    }

    /// A default listener for WebSocket or HTTP is left out if its port is taken: configs that are older than it go on working.
    #[must_use]
    pub fn is_optional(&self) -> bool {
        matches!(self.protocol, Protocol::Ws | Protocol::Http) && *self == Self::local(self.protocol)
    }

    /// Whether only programs of this machine reach it.
    #[must_use]
    pub fn is_local(&self) -> bool {
        let has_proxy = self.proxy_protocol || !self.trusted_proxies.is_empty();
        !has_proxy && socket_address(&self.address).is_some_and(|address| address.ip().is_loopback())
    }

    /// Whether it asks clients for certificates.
    #[must_use]
    pub fn takes_certificates(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.ca_file.is_some())
    }
}

/// Protocol of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Protocol {
    /// MQTT over TCP.
    #[default]
    Mqtt,
    /// MQTT over TLS.
    Mqtts,
    /// MQTT over WebSocket.
    Ws,
    /// MQTT over WebSocket over TLS.
    Wss,
    /// Streams over HTTP.
    Http,
    /// Streams over HTTP over TLS.
    Https,
}

impl Protocol {
    /// All of them.
    pub const ALL: [Self; 6] = [Self::Mqtt, Self::Mqtts, Self::Ws, Self::Wss, Self::Http, Self::Https];

    /// The scheme of its URLs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Mqtt => "mqtt",
            Self::Mqtts => "mqtts",
            Self::Ws => "ws",
            Self::Wss => "wss",
            Self::Http => "http",
            Self::Https => "https",
        }
    }

    /// The port of a URL that names none.
    #[must_use]
    pub fn default_port(self) -> u16 {
        match self {
            Self::Mqtt => ports::MQTT,
            Self::Mqtts => ports::MQTTS,
            Self::Ws => ports::WS,
            Self::Wss => ports::WSS,
            Self::Http => ports::HTTP,
            Self::Https => ports::HTTPS,
        }
    }

    /// Whether it is encrypted.
    #[must_use]
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Mqtts | Self::Wss | Self::Https)
    }

    /// Whether it serves the HTTP calls of streams, and no MQTT.
    #[must_use]
    pub fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Https)
    }

    /// Whether packets travel in WebSocket frames.
    #[must_use]
    pub fn is_websocket(self) -> bool {
        matches!(self, Self::Ws | Self::Wss)
    }
}

/// TLS of a listener. The files are in PEM format and are read again when they change.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ListenerTls {
    /// The broker's certificate, then those of intermediate authorities.
    #[serde(default)]
    pub certificate_file: PathBuf,
    /// Its private key.
    #[serde(default)]
    pub key_file: PathBuf,
    /// The authorities of client certificates. Without it clients are not asked for one.
    pub ca_file: Option<PathBuf>,
    /// Revocation lists of these authorities.
    pub crl_file: Option<PathBuf>,
    /// Default with `caFile`: required.
    pub client_certificates: Option<ClientCertificates>,
    /// The part of a client's certificate that is its user name; it then needs no password. Default: none.
    pub user_name: Option<CertificateName>,
    /// At least 32 random bytes. Brokers that have the same resume each other's TLS sessions.
    pub ticket_key_file: Option<PathBuf>,
    /// Default: rustls.
    pub library: Option<TlsLibrary>,
}

/// TLS implementation of the listener: `rustls`, `openssl` or `opensslLegacy`. `openssl` also accepts CBC cipher
/// suites, P-521 and 1024-bit RSA keys. `opensslLegacy` adds TLS 1.0, TLS 1.1 and SHA-1. Default: `rustls`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TlsLibrary {
    /// TLS 1.2 and 1.3 with current algorithms only.
    Rustls,
    /// Also CBC cipher suites, RSA key exchange, P-521 and 1024-bit RSA keys.
    Openssl,
    /// Also TLS 1.0, TLS 1.1 and SHA-1 signatures.
    OpensslLegacy,
}

/// Whether clients must present a certificate: `required` or `optional`. Requires `caFile`. Default: `required`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ClientCertificates {
    /// The handshake fails without a certificate.
    Required,
    /// A client without a certificate authenticates as on any other listener.
    Optional,
}

/// Part of the client certificate to use as the username: `commonName` or `subject`. A client with a certificate then
/// needs no password. Requires `caFile`. Default: none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum CertificateName {
    /// `pump-7`.
    CommonName,
    /// `CN=pump-7,O=Plant`, as RFC 4514 writes it.
    Subject,
}
