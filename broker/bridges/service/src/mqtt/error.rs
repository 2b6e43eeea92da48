//! Why a connection failed or ended.

use bytestring::ByteString;
use rustls::{AlertDescription, CertificateError};
use std::time::Duration;
use std::{fmt, io};
use tidemill_codec::{DecodeError, EncodeError};
use tidemill_contract::tls_error::readable;
use tidemill_core::packet::ReasonCode;

/// Another client with the same ID is expected to reconnect within this time.
const TAKEOVER_INTERVAL: Duration = Duration::from_secs(60);
const TAKEOVERS_REPORTED: u32 = 3;
pub(super) const USE_OPENSSL: &str =
    "; mqtt.tls.library: openssl accepts more certificates and cipher suites";

/// A reason code with its reason string.
#[derive(Debug, Clone)]
pub(super) struct Response(pub(super) ReasonCode, pub(super) Option<ByteString>);

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Settings(String),
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("TLS failed: {}{}", readable(.0), tls_remedy(.0))]
    Tls(io::Error),
    #[error("the connection failed: {0}")]
    Io(io::Error),
    #[error("the remote broker closed the connection")]
    Closed,
    #[error("the remote broker closed the connection before CONNACK")]
    NoConnAck,
    #[error("the remote broker closed the connection before it acknowledged {0}")]
    Unanswered(String),
    #[error("the remote broker rejected the connection: {0}")]
    Refused(Response),
    #[error("the remote broker sent DISCONNECT: {0}")]
    Disconnected(Response),
    #[error("timed out waiting for {0}")]
    Timeout(&'static str),
    #[error("the remote broker sent an invalid packet: {0}")]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error(
        "{cause}; the bridge requires MQTT 5 or the bridge bit of MQTT 3.1.1, because the remote topics of out[{out}] \
         and in[{inbound}] overlap; to connect and receive those messages back, set mqtt.bridgeBit: optional"
    )]
    Overlap { cause: Box<Self>, out: usize, inbound: usize },
    #[error("the cluster membership of this broker has expired")]
    NotMember,
    #[error("the remote broker does not read its acknowledgements")]
    NotReading,
    #[error("the inbound queue was full; the bridge reconnects to receive the remaining messages")]
    Overflow,
    #[error("an inbound message was not stored; the bridge reconnects to receive it again")]
    NotStored,
}

/// Counts consecutive short connections that the remote broker closed.
#[derive(Default)]
pub(super) struct Takeovers(u32);

impl Response {
    /// Whether the remote broker will never accept the message.
    pub(super) fn is_permanent(&self) -> bool {
        [ReasonCode::TOPIC_NAME_INVALID, ReasonCode::PAYLOAD_FORMAT_INVALID, ReasonCode::PACKET_TOO_LARGE]
            .contains(&self.0)
    }
}

impl fmt::Display for Response {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.0)?;
        self.1.iter().try_for_each(|text| write!(formatter, " ({text:?})"))
    }
}

fn tls_remedy(error: &io::Error) -> &'static str {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "; set mqtt.tls.caFile to the CA certificate of the remote broker"
        }
        Some(rustls::Error::AlertReceived(AlertDescription::CertificateRequired)) => {
            "; set mqtt.tls.certificateFile and mqtt.tls.keyFile"
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForName)) => {
            "; use a name from the certificate in mqtt.url, or set mqtt.tls.verifyHostname: false"
        }
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {
            "; correct mqtt.url, or see mqtt.tls.library and mqtt.tls.verifyHostname"
        }
        Some(
            rustls::Error::InvalidCertificate(CertificateError::Other(_))
            | rustls::Error::AlertReceived(AlertDescription::HandshakeFailure),
        ) => USE_OPENSSL,
        Some(
            rustls::Error::InvalidCertificate(CertificateError::UnsupportedSignatureAlgorithmContext {
                ..
            })
            | rustls::Error::PeerIncompatible(_),
        ) => "; mqtt.tls.library: opensslLegacy accepts older algorithms and TLS versions",
        Some(_) | None => "",
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, UnexpectedEof};
        if [BrokenPipe, ConnectionReset, UnexpectedEof].contains(&error.kind()) {
            Self::Closed
        } else if error.kind() == InvalidData {
            Self::Tls(error)
        } else {
            Self::Io(error)
        }
    }
}

impl Failure {
    pub(super) fn is_takeover(&self) -> bool {
        matches!(self, Self::Disconnected(Response(ReasonCode::SESSION_TAKEN_OVER, _)))
    }

    /// Some brokers send no CONNACK for an unknown protocol level.
    pub(super) fn may_refuse_bridge_bit(&self) -> bool {
        matches!(self, Self::NoConnAck | Self::Refused(Response(ReasonCode::UNSUPPORTED_PROTOCOL_VERSION, _)))
    }

    /// Whether a PUBLISH can be the cause.
    pub(super) fn may_deny_message(&self) -> bool {
        let Self::Disconnected(response) = self else { return matches!(self, Self::Closed) };
        let denials = [ReasonCode::MALFORMED_PACKET, ReasonCode::PROTOCOL_ERROR, ReasonCode::NOT_AUTHORIZED];
        response.is_permanent() || denials.contains(&response.0)
    }
}

impl Takeovers {
    /// MQTT 3.1.1 has no reason code for a takeover.
    pub(super) fn record(&mut self, failure: &Failure, connected_for: Duration, has_other_cause: bool) {
        let is_possible = failure.is_takeover() || (matches!(failure, Failure::Closed) && !has_other_cause);
        self.0 = if is_possible && connected_for < TAKEOVER_INTERVAL { self.0.saturating_add(1) } else { 0 };
    }

    pub(super) fn error(&self) -> Option<String> {
        (self.0 >= TAKEOVERS_REPORTED).then(|| {
            format!("the last {} connections were short, so the client ID may be in use elsewhere", self.0)
        })
    }
}
