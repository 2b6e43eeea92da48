//! Frames of the link itself: greeting, heartbeat and credit.

use super::{Lane, WireError};
use tidemill_core::member::{Incarnation, Member, MemberId};

/// One incarnation of a member.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MemberName {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
}

impl From<&Member> for MemberName {
    fn from(member: &Member) -> Self {
        Self { id: member.id.as_str().to_owned(), incarnation: member.incarnation.0 }
    }
}

impl From<&MemberName> for Member {
    fn from(name: &MemberName) -> Self {
        Self { id: MemberId::new(&name.id), incarnation: Incarnation(name.incarnation) }
    }
}

/// First frame of each connection, from both ends. Field number 8 must not be reused: it was the last forward received,
/// which `Resume` replaces.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Hello {
    #[prost(string, tag = "1")]
    pub cluster: String,
    /// The sender; its certificate must name the same member.
    #[prost(message, optional, tag = "2")]
    pub member: Option<MemberName>,
    #[prost(uint64, tag = "3")]
    pub member_epoch: u64,
    #[prost(uint32, tag = "4")]
    pub protocol_min: u32,
    #[prost(uint32, tag = "5")]
    pub protocol_max: u32,
    #[prost(uint32, tag = "6")]
    pub partitions: u32,
    #[prost(uint32, tag = "7")]
    pub groups: u32,
    /// Pairs the two connections of one link; chosen by the side that dials, repeated by the side that accepts.
    #[prost(fixed64, tag = "9")]
    pub link: u64,
    /// Which lane this connection is: 1 control, 2 data.
    #[prost(uint32, tag = "10")]
    pub lane: u32,
    /// Largest frame that the sender accepts.
    #[prost(uint64, tag = "11")]
    pub frame_bytes_max: u64,
    /// The member that the sender expects at the other end.
    #[prost(message, optional, tag = "12")]
    pub peer: Option<MemberName>,
    /// The additions to the protocol that the sender supports. The receiver ignores unknown names.
    #[prost(string, repeated, tag = "13")]
    pub capabilities: Vec<String>,
}

impl Hello {
    /// The lane of the connection.
    ///
    /// # Errors
    ///
    /// [`WireError::Value`] for an unknown lane.
    pub fn lane(&self) -> Result<Lane, WireError> {
        Lane::from_number(self.lane).ok_or(WireError::Value { field: "lane", value: self.lane.into() })
    }

    /// The member that sent the greeting.
    ///
    /// # Errors
    ///
    /// [`WireError::Missing`].
    pub fn speaker(&self) -> Result<Member, WireError> {
        self.member.as_ref().map(Member::from).ok_or(WireError::Missing { field: "member" })
    }

    /// Whether the sender knows a protocol version from `min` to `max`.
    #[must_use]
    pub fn speaks(&self, min: u16, max: u16) -> bool {
        self.protocol_min <= max.into() && self.protocol_max >= min.into()
    }
}

/// Heartbeat, every 500 ms on the control lane.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Ping {
    /// Sender's clock; comes back unchanged.
    #[prost(uint64, tag = "1")]
    pub sent_at_nanos: u64,
    /// Whether the log's storage answers the sender. Earlier releases do not say it.
    #[prost(bool, tag = "2")]
    pub reaches_log: bool,
    /// The sender's MQTT connections. Earlier releases do not send it.
    #[prost(uint64, optional, tag = "3")]
    pub connections: Option<u64>,
    /// Whether the sender is shutting down. Unlike its lease, this needs no Kubernetes API.
    #[prost(bool, tag = "4")]
    pub draining: bool,
}

/// Answer to [`Ping`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Pong {
    /// As in the ping.
    #[prost(uint64, tag = "1")]
    pub sent_at_nanos: u64,
    /// The system clock of the broker that answers, milliseconds since the Unix epoch.
    #[prost(uint64, tag = "2")]
    pub unix_ms: u64,
}

/// The receiver has processed this much of a lane.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Credit {
    /// 1 control, 2 data.
    #[prost(uint32, tag = "1")]
    pub lane: u32,
    /// Bytes processed on this lane of this link since its start, lengths included.
    #[prost(uint64, tag = "2")]
    pub processed_bytes: u64,
}

/// The sender gives up the link although the peer may still be running.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Break {
    /// Why, for people.
    #[prost(string, tag = "1")]
    pub reason: String,
    /// Whether the sender counts forwards that the peer did not take as delivered.
    #[prost(bool, tag = "2")]
    pub gives_up_forwards: bool,
}

/// The sender has appended to a log in a database. Readers also poll, so the frame may be lost.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct AppendHint {
    /// The key of the log in the store.
    #[prost(uint64, tag = "1")]
    pub log: u64,
    /// Bit N is set if partition N has new records.
    #[prost(uint64, tag = "2")]
    pub partitions: u64,
}

/// Records that the sender has committed to the message log in Kafka. The owner fetches them if the frame is lost.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Appended {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub first_offset: u64,
    #[prost(uint64, tag = "3")]
    pub append_time_ms: u64,
    /// Their offsets are consecutive. Without records, the frame asks the owner to fetch.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub records: Vec<bytes::Bytes>,
}
