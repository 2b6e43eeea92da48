//! CONNECT, CONNACK and AUTH.

use super::{PublishProperties, QoS, ReasonCode, UserProperties, Version};
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;
use std::num::{NonZeroU16, NonZeroU32};

/// For 3.x, the 5.0-only fields have the values that 5.0 gives to absent properties.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connect {
    pub version: Version,
    /// As sent; may be empty.
    pub client_id: ByteString,
    /// Called clean session in 3.x.
    pub clean_start: bool,
    /// 0: no keep alive.
    pub keep_alive_secs: u16,
    pub user_name: Option<ByteString>,
    /// Never logged.
    pub password: Option<Bytes>,
    pub will: Option<Box<Will>>,
    /// `None` in 3.x, and in 5.0 if it is absent or 0.
    pub session_expiry_secs: Option<u32>,
    /// How many QoS > 0 publishes the client accepts unacknowledged; `None` means 65,535.
    pub receive_maximum: Option<NonZeroU16>,
    /// Largest packet that the client accepts; `None` means any size.
    pub maximum_packet_bytes: Option<NonZeroU32>,
    /// How many topic aliases the client accepts.
    pub topic_alias_maximum: u16,
    pub request_response_information: bool,
    /// Whether failures may have reason strings and user properties; true if absent.
    pub request_problem_information: bool,
    pub authentication_method: Option<ByteString>,
    pub authentication_data: Option<Bytes>,
    pub user_properties: UserProperties,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Will {
    pub topic: TopicName,
    pub payload: Bytes,
    pub qos: QoS,
    pub retain: bool,
    /// Between the end of the connection and the publish; 0 in 3.x.
    pub delay_secs: u32,
    pub properties: Option<Box<PublishProperties>>,
    /// Set by the broker if access is checked again when the will is published.
    pub author: Option<Box<WillAuthor>>,
}

/// What rules know of the client of a will, beside its client id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WillAuthor {
    pub user: Option<ByteString>,
    pub address: ByteString,
    pub listener: ByteString,
    /// The permissions of the login or its alias have allowed the will, so the owner does not apply the ACL.
    pub skips_acl: bool,
}

impl Will {
    /// Memory that the will takes until it is published or cancelled.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let properties = self.properties.as_ref().map_or(0, |properties| properties.held_bytes());
        self.topic.as_str().len() + self.payload.len() + properties
    }
}

/// For 3.x clients the codec converts the reason code to a return code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnAck {
    pub session_present: bool,
    pub reason: ReasonCode,
    pub properties: ConnAckProperties,
}

/// Properties of a 5.0 CONNACK. `None` and defaults are not sent; the fields `…_available` are set only for what this
/// broker does not support.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConnAckProperties {
    /// Set if it differs from what the client asked for.
    pub session_expiry_secs: Option<u32>,
    /// How many QoS > 0 publishes the broker accepts unacknowledged.
    pub receive_maximum: Option<NonZeroU16>,
    /// Set if below 2.
    pub maximum_qos: Option<QoS>,
    pub retain_available: Option<bool>,
    pub maximum_packet_bytes: Option<u32>,
    /// Set if the broker chose the client id.
    pub assigned_client_id: Option<ByteString>,
    pub topic_alias_maximum: u16,
    pub reason_string: Option<ByteString>,
    pub wildcard_subscription_available: Option<bool>,
    pub subscription_identifiers_available: Option<bool>,
    pub shared_subscription_available: Option<bool>,
    /// Replaces the client's keep alive.
    pub server_keep_alive_secs: Option<u16>,
    /// From which the client may form response topics, if it asked for it.
    pub response_information: Option<ByteString>,
    /// Repeats the method of an accepted CONNECT.
    pub authentication_method: Option<ByteString>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Auth {
    pub reason: ReasonCode,
    pub method: Option<ByteString>,
    /// Never logged.
    pub data: Option<Bytes>,
}
