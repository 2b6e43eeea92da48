//! Errors of decoding and encoding.

use tidemill_core::packet::ReasonCode;

/// The client violated the protocol. The connection must be closed; see [`Codec::disconnect_for`](crate::Codec::disconnect_for).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not a packet of this version.
    #[error("malformed packet: {0}")]
    Malformed(&'static str),
    /// A valid packet that the client may not send at this point.
    #[error("protocol error: {0}")]
    Protocol(&'static str),
    /// CONNECT has an unknown protocol version.
    #[error("unsupported protocol version")]
    UnsupportedVersion,
    /// The client id is empty, and this version or session does not allow that.
    #[error("client identifier not valid")]
    ClientIdNotValid,
    /// A topic name is empty, or contains a wildcard or U+0000.
    #[error("topic name invalid")]
    TopicNameInvalid,
    /// A topic filter is not valid by section 4.7, or by the rules for `$share`.
    #[error("topic filter invalid")]
    TopicFilterInvalid,
    /// The topic alias is 0.
    #[error("topic alias invalid")]
    TopicAliasInvalid,
    /// The packet exceeds the limit. Its body was not read.
    #[error("packet of {bytes} bytes exceeds the limit of {max} bytes")]
    TooLarge {
        /// Size of the packet with its header.
        bytes: u32,
        max: u32,
    },
}

impl DecodeError {
    /// The reason code for CONNACK or DISCONNECT.
    #[must_use]
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Malformed(_) => ReasonCode::MALFORMED_PACKET,
            Self::Protocol(_) => ReasonCode::PROTOCOL_ERROR,
            Self::UnsupportedVersion => ReasonCode::UNSUPPORTED_PROTOCOL_VERSION,
            Self::ClientIdNotValid => ReasonCode::CLIENT_IDENTIFIER_NOT_VALID,
            Self::TopicNameInvalid => ReasonCode::TOPIC_NAME_INVALID,
            Self::TopicFilterInvalid => ReasonCode::TOPIC_FILTER_INVALID,
            Self::TopicAliasInvalid => ReasonCode::TOPIC_ALIAS_INVALID,
            Self::TooLarge { .. } => ReasonCode::PACKET_TOO_LARGE,
        }
    }
}

/// The packet was not encoded. The buffer is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The client does not accept packets of this size. A PUBLISH must be handled as if it had been sent
    /// (MQTT 5.0 section 3.1.2.11.4); with other packets the connection must be closed.
    #[error("packet of {bytes} bytes exceeds the client's maximum packet size of {max} bytes")]
    TooLarge {
        /// Size of the packet with its header.
        bytes: usize,
        /// The largest packet that the client accepts.
        max: usize,
    },
    /// The packet does not exist in this version, or a field is too long for it. This is a bug of the caller.
    #[error("cannot encode packet: {0}")]
    Unrepresentable(&'static str),
}
