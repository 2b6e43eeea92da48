//! SUBSCRIBE, SUBACK, UNSUBSCRIBE and UNSUBACK.

use super::{PacketId, QoS, ReasonCode, UserProperties};
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// The codec has checked that there is at least one entry. The filters are not parsed yet, because each gets a reason
/// code of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscribe {
    pub packet_id: PacketId,
    /// 5.0: sent with each matching message, 1 to 268,435,455.
    pub identifier: Option<u32>,
    pub entries: Vec<SubscribeEntry>,
    pub user_properties: UserProperties,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubscribeEntry {
    /// As sent; see `topic::SubscriptionTarget::parse`.
    pub filter: ByteString,
    pub options: SubscriptionOptions,
}

/// Subscription options (MQTT 5.0 section 3.8.3.1). For 3.x clients all but the QoS have their defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SubscriptionOptions {
    /// The highest QoS at which messages are delivered.
    pub qos: QoS,
    /// Do not deliver messages to the client that published them.
    pub no_local: bool,
    /// Keep the publisher's retain flag.
    pub retain_as_published: bool,
    pub retain_handling: RetainHandling,
}

/// When retained messages are sent to a subscription. The numbers are on the wire and in the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum RetainHandling {
    /// At every SUBSCRIBE.
    Send = 0,
    /// Only when the subscription is new.
    SendIfNew = 1,
    DoNotSend = 2,
}

impl RetainHandling {
    /// Whether a SUBSCRIBE gets the retained messages (MQTT-3.3.1-9 to -11). `is_new`: there was no such subscription.
    #[must_use]
    pub fn is_due(self, is_new: bool) -> bool {
        match self {
            Self::Send => true,
            Self::SendIfNew => is_new,
            Self::DoNotSend => false,
        }
    }
}

/// One reason code for each entry, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubAck {
    pub packet_id: PacketId,
    /// The granted QoS or a failure; 3.x clients get 0x80 for every failure.
    pub reasons: Vec<ReasonCode>,
    /// 5.0: replaces the usual words for the first failure.
    pub reason_string: Option<ByteString>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unsubscribe {
    pub packet_id: PacketId,
    /// As sent, in order; at least one.
    pub filters: Vec<ByteString>,
    pub user_properties: UserProperties,
}

/// One reason code for each filter, in order; 3.x does not send them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsubAck {
    pub packet_id: PacketId,
    pub reasons: Vec<ReasonCode>,
}
