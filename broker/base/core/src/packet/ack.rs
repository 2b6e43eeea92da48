//! PUBACK, PUBREC, PUBREL, PUBCOMP and DISCONNECT.

use super::{PacketId, ReasonCode, UserProperties};
use bytestring::ByteString;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AckKind {
    /// Answer to a QoS 1 PUBLISH.
    PubAck,
    /// First answer to a QoS 2 PUBLISH.
    PubRec,
    /// Answer to PUBREC.
    PubRel,
    /// Answer to PUBREL.
    PubComp,
}

/// One step in acknowledging a PUBLISH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ack {
    pub kind: AckKind,
    pub packet_id: PacketId,
    /// Always [`ReasonCode::SUCCESS`] in 3.x.
    pub reason: ReasonCode,
    /// Only in 5.0.
    pub reason_string: Option<ByteString>,
}

impl Ack {
    /// An acknowledgement without a reason string.
    #[must_use]
    pub fn new(kind: AckKind, packet_id: PacketId, reason: ReasonCode) -> Self {
        Self { kind, packet_id, reason, reason_string: None }
    }
}

/// In 3.x the reason is always [`ReasonCode::SUCCESS`], and the other fields are empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disconnect {
    pub reason: ReasonCode,
    /// From a client: replaces the session expiry of CONNECT.
    pub session_expiry_secs: Option<u32>,
    pub reason_string: Option<ByteString>,
    /// From the broker: another server to use.
    pub server_reference: Option<ByteString>,
    pub user_properties: UserProperties,
}

impl Disconnect {
    /// A DISCONNECT without properties.
    #[must_use]
    pub fn new(reason: ReasonCode) -> Self {
        Self {
            reason,
            session_expiry_secs: None,
            reason_string: None,
            server_reference: None,
            user_properties: Vec::new(),
        }
    }
}
