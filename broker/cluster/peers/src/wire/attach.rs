//! Attach, detach, re-attach and takeover on the wire.

pub mod convert;

use super::group::GroupMember;
use super::in_flight::InFlight;
use super::link::MemberName;
use super::subscribe::Subscription;
use bytes::Bytes;
use tidemill_core::attach::ConnectionEpoch;
use tidemill_core::member::OwnerEpoch;

/// Identifies one connection of a client id.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Connection {
    /// Epoch of the owner that granted it.
    #[prost(uint32, tag = "1")]
    pub owner_epoch: u32,
    /// Counts the grants of that owner.
    #[prost(uint32, tag = "2")]
    pub counter: u32,
}

impl From<ConnectionEpoch> for Connection {
    fn from(epoch: ConnectionEpoch) -> Self {
        Self { owner_epoch: epoch.owner.0, counter: epoch.counter }
    }
}

impl From<Connection> for ConnectionEpoch {
    fn from(connection: Connection) -> Self {
        Self { owner: OwnerEpoch(connection.owner_epoch), counter: connection.counter }
    }
}

/// What a client asks for in CONNECT, and the broker that it is connected to.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Client {
    #[prost(string, tag = "1")]
    pub client_id: String,
    #[prost(message, optional, tag = "2")]
    pub host: Option<MemberName>,
    /// MQTT protocol level: 3, 4 or 5.
    #[prost(uint32, tag = "3")]
    pub version: u32,
    #[prost(bool, tag = "4")]
    pub clean_start: bool,
    /// Absent: the session ends with the connection; else seconds it outlives it.
    #[prost(uint32, optional, tag = "5")]
    pub expiry_secs: Option<u32>,
    /// Deliveries that may be outstanding at the host.
    #[prost(uint32, tag = "6")]
    pub window: u32,
    /// The authenticated user name.
    #[prost(string, optional, tag = "7")]
    pub user: Option<String>,
    /// The will, as [`will::encode`](tidemill_core::state::will::encode) writes it.
    #[prost(bytes = "bytes", optional, tag = "8")]
    pub will: Option<Bytes>,
}

/// The owner accepts a connection.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Grant {
    #[prost(fixed64, tag = "1")]
    pub session: u64,
    #[prost(message, optional, tag = "2")]
    pub connection: Option<Connection>,
    #[prost(bool, tag = "3")]
    pub session_present: bool,
    /// Subscriptions of a resumed session.
    #[prost(message, repeated, tag = "4")]
    pub subscriptions: Vec<Subscription>,
    /// What a resumed session has in flight.
    #[prost(message, optional, tag = "5")]
    pub in_flight: Option<InFlight>,
    /// Subscriptions to streams of the session that it replaces.
    #[prost(message, repeated, tag = "6")]
    pub discarded: Vec<Subscription>,
}

/// A connection has ended.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Detach {
    #[prost(string, tag = "1")]
    pub client_id: String,
    #[prost(message, optional, tag = "2")]
    pub connection: Option<Connection>,
    /// Set if DISCONNECT has changed it.
    #[prost(uint32, optional, tag = "3")]
    pub session_expiry_secs: Option<u32>,
    #[prost(message, optional, tag = "4")]
    pub in_flight: Option<InFlight>,
    /// What becomes of the will: 0 over, 1 there is none, 2 due, 3 due unless the client comes back.
    #[prost(uint32, tag = "7")]
    pub will: u32,
}

/// Ends that a host repeats.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Ends {
    #[prost(message, repeated, tag = "1")]
    pub ends: Vec<Detach>,
}

/// One connection that a host has.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Attachment {
    /// As in the attach.
    #[prost(message, optional, tag = "1")]
    pub client: Option<Client>,
    #[prost(fixed64, tag = "2")]
    pub session: u64,
    /// As named by the former owner.
    #[prost(message, optional, tag = "3")]
    pub connection: Option<Connection>,
    /// Offsets that the client is done with, but that may not be stored as such.
    #[prost(uint64, repeated, tag = "4")]
    pub done: Vec<u64>,
    /// Offsets that the client has in flight.
    #[prost(uint64, repeated, tag = "5")]
    pub in_flight: Vec<u64>,
    /// As it was granted.
    #[prost(message, optional, tag = "6")]
    pub first: Option<Connection>,
}

/// All attachments that a host has in a group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Reattach {
    #[prost(message, optional, tag = "1")]
    pub host: Option<MemberName>,
    #[prost(message, repeated, tag = "2")]
    pub attachments: Vec<Attachment>,
    /// Client ids that are attaching.
    #[prost(string, repeated, tag = "3")]
    pub attaching: Vec<String>,
    /// The highest connection that the host had been granted before it made its list. If absent, connections that are
    /// not listed continue.
    #[prost(message, optional, tag = "4")]
    pub granted: Option<Connection>,
    #[prost(message, repeated, tag = "5")]
    pub members: Vec<GroupMember>,
    /// Members up to this version that are not listed have left.
    #[prost(uint64, tag = "6")]
    pub members_version: u64,
}

/// The owner's answers to a [`Reattach`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Reattached {
    /// One for each attachment, in order.
    #[prost(message, repeated, tag = "1")]
    pub outcomes: Vec<ReattachOutcome>,
}

/// The owner's answer for one attachment.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ReattachOutcome {
    /// The new name of the connection; absent if it is refused.
    #[prost(message, optional, tag = "1")]
    pub connection: Option<Connection>,
    /// Why it is refused; see [`Refusal`](super::call::Refusal).
    #[prost(uint32, tag = "2")]
    pub refusal: u32,
}

/// The request of `host.take_over`: close a connection that a newer one replaced.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TakeOverRequest {
    #[prost(string, tag = "1")]
    pub client_id: String,
    #[prost(message, optional, tag = "2")]
    pub connection: Option<Connection>,
}
