//! MQTT control packets, independent of the protocol version. The codec crate converts them from and to bytes.

mod ack;
mod connect;
mod publish;
mod reason;
mod reason_strings;
mod subscribe;

pub use ack::{Ack, AckKind, Disconnect};
pub use connect::{Auth, ConnAck, ConnAckProperties, Connect, Will, WillAuthor};
pub use publish::{PublishPacket, PublishProperties};
pub use reason::ReasonCode;
pub use reason_strings::{Answer, reason_string};
pub use subscribe::{
    RetainHandling, SubAck, Subscribe, SubscribeEntry, SubscriptionOptions, UnsubAck, Unsubscribe,
};

use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Version {
    /// MQTT 3.1 (`MQIsdp`).
    V3_1,
    V3_1_1,
    V5,
}

impl Version {
    /// Whether packets carry properties and reason codes.
    #[must_use]
    pub fn is_v5(self) -> bool {
        self == Self::V5
    }
}

/// Quality of service. The numbers are on the wire and in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum QoS {
    AtMostOnce = 0,
    AtLeastOnce = 1,
    ExactlyOnce = 2,
}

impl QoS {
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::AtMostOnce),
            1 => Some(Self::AtLeastOnce),
            2 => Some(Self::ExactlyOnce),
            _ => None,
        }
    }

    /// The reason code in SUBACK for a subscription that is granted this QoS.
    #[must_use]
    pub fn granted(self) -> ReasonCode {
        match self {
            Self::AtMostOnce => ReasonCode::SUCCESS,
            Self::AtLeastOnce => ReasonCode::GRANTED_QOS_1,
            Self::ExactlyOnce => ReasonCode::GRANTED_QOS_2,
        }
    }
}

/// Packet identifier, 1 to 65,535. Packet ids are reused, so they never mark a position in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PacketId(pub NonZeroU16);

impl PacketId {
    pub const MIN: Self = Self(NonZeroU16::MIN);

    /// `None` for 0.
    #[must_use]
    pub fn new(number: u16) -> Option<Self> {
        NonZeroU16::new(number).map(Self)
    }

    #[must_use]
    pub fn get(self) -> u16 {
        self.0.get()
    }
}

/// User properties in the order in which they were sent; a name may occur more than once.
pub type UserProperties = Vec<(ByteString, ByteString)>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet {
    Connect(Box<Connect>),
    ConnAck(Box<ConnAck>),
    Publish(PublishPacket),
    /// PUBACK, PUBREC, PUBREL or PUBCOMP.
    Ack(Ack),
    Subscribe(Subscribe),
    SubAck(SubAck),
    Unsubscribe(Unsubscribe),
    UnsubAck(UnsubAck),
    PingReq,
    PingResp,
    /// The broker sends it only in 5.0.
    Disconnect(Disconnect),
    /// Enhanced authentication, only in 5.0.
    Auth(Box<Auth>),
}
