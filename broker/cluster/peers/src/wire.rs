//! The frames that brokers exchange: length-delimited protobuf, one [`Frame`] each, on two lanes per peer.
//!
//! The link's own frames, and those that are sent for each message, are protobuf messages. All other values are core
//! types, which [`encode`] writes as MessagePack. Decoding validates its input and never panics. A frame with an unknown
//! body closes the link.

pub mod call;
pub mod deliver;
pub mod forward;
pub mod link;
pub mod method;
pub mod part;
pub mod request;
pub mod routes;
pub(crate) mod stream;

#[cfg(test)]
mod golden;
#[cfg(test)]
mod tests;

use bytes::{Buf, Bytes, BytesMut};
use prost::{Message, Oneof};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tidemill_core::binary::FormatError;
use tidemill_core::topic::TopicError;

/// A frame is at most the largest packet plus this. At most, it adds to a packet: a topic that the packet named by its
/// alias, two names of clients, the identifiers of a session's subscriptions, or the offsets of a full window, twice.
pub const FRAME_HEADROOM_BYTES: usize = 1 << 20;

/// A varint length never has more bytes than this.
const LENGTH_BYTES_MAX: usize = 10;

/// The deepest nesting that [`decode`] accepts, also in a field that it skips.
const DEPTH_MAX: usize = 32;

/// On the wire, each frame follows its length as a varint. Tags 24 to 37, 41, 44, 49 to 51 and 64 to 67 are reserved.
#[derive(Clone, PartialEq, Message)]
pub struct Frame {
    /// The sender's member epoch. The receiver drops frames of an older epoch than the link's.
    #[prost(uint64, tag = "1")]
    pub sender_epoch: u64,
    /// Counts the frames on the data lane of this link, from 1. It is 0 on the control lane.
    #[prost(uint64, tag = "2")]
    pub data_sequence: u64,
    #[prost(
        oneof = "Body",
        tags = "8, 9, 10, 11, 12, 16, 17, 18, 40, 42, 43, 45, 48, 52, 53, 60, 61, 62, 63, 68, 69"
    )]
    pub body: Option<Body>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum Body {
    #[prost(message, tag = "8")]
    Hello(link::Hello),
    #[prost(message, tag = "9")]
    Ping(link::Ping),
    #[prost(message, tag = "10")]
    Pong(link::Pong),
    #[prost(message, tag = "11")]
    Credit(link::Credit),
    #[prost(message, tag = "12")]
    Break(link::Break),
    /// An encoded [`routes::RouteSnapshot`].
    #[prost(bytes = "bytes", tag = "16")]
    RouteSnapshot(Bytes),
    /// An encoded [`routes::RouteDelta`].
    #[prost(bytes = "bytes", tag = "17")]
    RouteDelta(Bytes),
    #[prost(message, tag = "18")]
    RouteAck(routes::RouteAck),
    #[prost(message, tag = "40")]
    Deliver(deliver::Deliver),
    #[prost(message, tag = "42")]
    Forward(deliver::Forward),
    #[prost(message, tag = "43")]
    ForwardAck(deliver::ForwardAck),
    #[prost(message, tag = "45")]
    Release(deliver::Release),
    #[prost(message, tag = "48")]
    Resume(deliver::Resume),
    #[prost(message, tag = "52")]
    Tell(call::Tell),
    #[prost(message, tag = "53")]
    Part(part::Part),
    /// An encoded [`tidemill_membership::hold::message::PeerMessage`].
    #[prost(bytes = "bytes", tag = "60")]
    Membership(Bytes),
    #[prost(message, tag = "61")]
    AppendHint(link::AppendHint),
    #[prost(message, tag = "62")]
    Appended(link::Appended),
    /// An encoded [`tidemill_cluster_api::flow::Pause`].
    #[prost(bytes = "bytes", tag = "63")]
    Pause(Bytes),
    #[prost(message, tag = "68")]
    Request(request::Request),
    #[prost(message, tag = "69")]
    Response(request::Response),
}

/// The two lanes of a link, each with its own credit. Control never waits behind data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Lane {
    /// Routes, attach, acknowledgements, heartbeats.
    Control = 1,
    /// Messages.
    Data = 2,
}

impl Lane {
    /// Reads the number on the wire.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        match number {
            1 => Some(Self::Control),
            2 => Some(Self::Data),
            _ => None,
        }
    }
}

/// A peer violated the protocol. Its link is broken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    #[error("frame is not valid protobuf: {0}")]
    Protobuf(#[from] prost::DecodeError),
    #[error("cannot decode a value: {0}")]
    MessagePack(String),
    #[error("the frame of {bytes} bytes exceeds the limit of {bytes_max} bytes")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[error("field {field} is missing")]
    Missing { field: &'static str },
    #[error("field {field} has the unknown value {value}")]
    Value { field: &'static str, value: u64 },
    #[error("topic filter is invalid: {0}")]
    Topic(#[from] TopicError),
    #[error("message is malformed: {0}")]
    Record(#[from] FormatError),
}

impl Body {
    /// The lane that this body travels on; `Hello` opens both.
    #[must_use]
    pub fn lane(&self) -> Lane {
        match self {
            Self::Response(response) if response.data_lane => Lane::Data,
            Self::Deliver(_) | Self::Forward(_) | Self::Release(_) | Self::Resume(_) | Self::Appended(_) => {
                Lane::Data
            }
            Self::Hello(_)
            | Self::Ping(_)
            | Self::Pong(_)
            | Self::Credit(_)
            | Self::Break(_)
            | Self::RouteSnapshot(_)
            | Self::RouteDelta(_)
            | Self::RouteAck(_)
            | Self::ForwardAck(_)
            | Self::Tell(_)
            | Self::Membership(_)
            | Self::AppendHint(_)
            | Self::Pause(_)
            | Self::Request(_)
            | Self::Response(_)
            | Self::Part(_) => Lane::Control,
        }
    }
}

impl Frame {
    /// The encoded frame, length first.
    #[must_use]
    pub fn to_wire(&self) -> Bytes {
        self.encode_length_delimited_to_vec().into()
    }

    /// Appends what [`Self::to_wire`] returns.
    pub fn write(&self, output: &mut Vec<u8>) {
        self.encode_length_delimited(output).expect("a Vec grows as needed");
    }
}

/// Takes the next frame out of `input` and returns it with its size; `None` while it is incomplete.
///
/// # Errors
///
/// [`WireError::TooLarge`] before the frame has arrived, [`WireError::Protobuf`]; the link must be closed.
pub fn take_frame(input: &mut BytesMut, bytes_max: usize) -> Result<Option<(Frame, usize)>, WireError> {
    let mut ahead = &input[..input.len().min(LENGTH_BYTES_MAX)];
    let length = match prost::encoding::decode_varint(&mut ahead) {
        Ok(length) => usize::try_from(length).unwrap_or(usize::MAX),
        Err(_) if input.len() < LENGTH_BYTES_MAX && input.iter().all(|byte| byte & 0x80 != 0) => {
            return Ok(None);
        }
        Err(error) => return Err(error.into()),
    };
    if length > bytes_max {
        return Err(WireError::TooLarge { bytes: length, bytes_max });
    }
    let head = input.len().min(LENGTH_BYTES_MAX) - ahead.len();
    if input.len() < head + length {
        input.reserve(head + length - input.len());
        return Ok(None);
    }
    input.advance(head);
    let frame = Frame::decode(input.split_to(length).freeze())?;
    Ok(Some((frame, head + length)))
}

/// Writes `value` as MessagePack, with the names of its fields and variants.
pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    rmp_serde::to_vec_named(value).expect("the callers encode skipped variants as protobuf").into()
}

/// Reads what [`encode`] writes, and skips unknown fields. The result does not share the memory of `bytes`.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    T::deserialize(&mut deserializer).map_err(|error| WireError::MessagePack(error.to_string()))
}

/// The value, or an error that names the missing field.
pub(crate) fn required<T>(value: Option<T>, field: &'static str) -> Result<T, WireError> {
    value.ok_or(WireError::Missing { field })
}

/// Converts a number to a narrower type, or fails.
pub(crate) fn narrow<T: TryFrom<u32>>(value: u32, field: &'static str) -> Result<T, WireError> {
    T::try_from(value).map_err(|_| WireError::Value { field, value: value.into() })
}

/// Protobuf has no 128-bit numbers. This reverses [`tidemill_core::record::halves`].
fn from_halves(high: u64, low: u64) -> u128 {
    u128::from(high) << 64 | u128::from(low)
}
