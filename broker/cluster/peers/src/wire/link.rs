//! Frames of the link itself: greeting, heartbeat and credit. Also the reports of appends.

use super::{Lane, WireError};
use bytes::Bytes;
use prost::Message;
use tidemill_core::member::{Incarnation, Member, MemberId};

/// The first frame of each connection, in both directions. All protocol versions share its encoding, so that a broker
/// can report the version of any peer. Tags 5, 8 and 13 are reserved.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Hello {
    #[prost(string, tag = "1")]
    pub cluster: String,
    /// The sender. Its certificate must contain the same id.
    #[prost(message, optional, tag = "2")]
    pub member: Option<MemberName>,
    #[prost(uint64, tag = "3")]
    pub member_epoch: u64,
    /// Both ends must have the same version.
    #[prost(uint32, tag = "4")]
    pub protocol: u32,
    #[prost(uint32, tag = "6")]
    pub partitions: u32,
    #[prost(uint32, tag = "7")]
    pub groups: u32,
    /// Pairs the two connections of a link. The dialing broker chooses it.
    #[prost(fixed64, tag = "9")]
    pub link: u64,
    /// 1 control, 2 data.
    #[prost(uint32, tag = "10")]
    pub lane: u32,
    /// The largest frame that the sender accepts.
    #[prost(uint64, tag = "11")]
    pub frame_bytes_max: u64,
    /// The member that the sender expects at the other end.
    #[prost(message, optional, tag = "12")]
    pub peer: Option<MemberName>,
}

/// One incarnation of a member.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MemberName {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
}

/// The heartbeat on the control lane.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Ping {
    #[prost(uint64, tag = "1")]
    pub sent_at_nanos: u64,
    /// Whether the sender can reach the store.
    #[prost(bool, tag = "2")]
    pub reaches_log: bool,
    /// The number of MQTT connections of the sender. Absent until it has counted them.
    #[prost(uint64, optional, tag = "3")]
    pub connections: Option<u64>,
    /// Whether the sender is shutting down. Unlike the Lease, this field does not need the Kubernetes API.
    #[prost(bool, tag = "4")]
    pub draining: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Pong {
    /// Copied from the ping.
    #[prost(uint64, tag = "1")]
    pub sent_at_nanos: u64,
    /// The system clock of the responding broker.
    #[prost(uint64, tag = "2")]
    pub unix_ms: u64,
}

/// The sender has processed this many bytes of a lane, so the receiver may send more.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Credit {
    /// 1 control, 2 data.
    #[prost(uint32, tag = "1")]
    pub lane: u32,
    /// The total for this lane, including the length prefixes.
    #[prost(uint64, tag = "2")]
    pub processed_bytes: u64,
}

/// The sender closes the link.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Break {
    #[prost(string, tag = "1")]
    pub reason: String,
    /// The sender acknowledges publishes that the receiver may not have received.
    #[prost(bool, tag = "2")]
    pub gives_up_forwards: bool,
}

/// The sender has appended to a log in a database. Readers also poll, so the frame may be lost.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AppendHint {
    /// The key of the log in the store.
    #[prost(uint64, tag = "1")]
    pub log: u64,
    /// Bit N is set if partition N has new records.
    #[prost(uint64, tag = "2")]
    pub partitions: u64,
}

/// Records that the sender has committed to the message log in Kafka. The owner fetches them if the frame is lost.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Appended {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub first_offset: u64,
    /// Kafka's LogAppendTime of all records.
    #[prost(uint64, tag = "3")]
    pub append_time_ms: u64,
    /// Their offsets are consecutive. Without records, the frame asks the owner to fetch.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub records: Vec<Bytes>,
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
}
