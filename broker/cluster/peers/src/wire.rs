//! The frames that brokers exchange: length-delimited protobuf, one `Frame` each, on two lanes per peer.
//!
//! The message types are generated from `proto/peer.proto`. Each submodule exports its messages, and converts them to and
//! from core types. Every conversion validates its input and never panics. A frame with an unknown body closes the link.

pub mod attach;
pub mod call;
pub mod deliver;
pub mod exactly_once;
pub mod forward;
#[rustfmt::skip]
#[allow(unreachable_pub, reason = "prost-build makes the module of each oneof public")]
mod generated;
pub mod group;
pub mod in_flight;
pub mod link;
pub mod membership;
pub mod method;
pub mod part;
pub mod pause;
pub mod request;
pub mod routes;
pub mod stream;
pub mod subscribe;
mod values;

#[cfg(test)]
mod golden;

pub use generated::Frame;
pub use generated::frame::Body;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use tidemill_core::binary::FormatError;
use tidemill_core::topic::TopicError;

/// A frame is at most the largest packet plus this. At most, it adds to a packet: a topic that the packet named by its
/// alias, two names of clients, the identifiers of a session's subscriptions, or the offsets of a full window, twice.
pub const FRAME_HEADROOM_BYTES: usize = 1 << 20;

/// A varint length never has more bytes than this.
const LENGTH_BYTES_MAX: usize = 10;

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
    #[error("the frame of {bytes} bytes exceeds the limit of {bytes_max} bytes")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[error("field {field} is missing")]
    Missing { field: &'static str },
    #[error("field {field} has the unknown value {value}")]
    Value { field: &'static str, value: u64 },
    #[error("field {field} is not a valid topic: {error}")]
    Topic { field: &'static str, error: TopicError },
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

/// The value, or an error that names the missing field.
pub(crate) fn required<T>(value: Option<T>, field: &'static str) -> Result<T, WireError> {
    value.ok_or(WireError::Missing { field })
}

/// Converts a number to a narrower type, or fails.
pub(crate) fn narrow<T: TryFrom<u32>>(value: u32, field: &'static str) -> Result<T, WireError> {
    T::try_from(value).map_err(|_| WireError::Value { field, value: value.into() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic_and_never_pass_the_bound(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut input = BytesMut::from(&bytes[..]);
            while let Ok(Some((frame, size))) = take_frame(&mut input, 100) {
                prop_assert!(size <= 100 + LENGTH_BYTES_MAX);
                if let Some(body) = frame.body {
                    let _ = body.lane();
                }
            }
        }

        #[test]
        fn a_frame_is_taken_whole_wherever_the_stream_is_cut(cut in 0_usize..40) {
            let frame = Frame {
                sender_epoch: 7,
                data_sequence: 0,
                body: Some(Body::RouteAck(routes::RouteAck { sequence: 300, data_sequence: 5, wants_snapshot: false })),
            };
            let wire = frame.to_wire();
            let cut = cut.min(wire.len() - 1);
            let mut input = BytesMut::from(&wire[..cut]);

            prop_assert_eq!(take_frame(&mut input, 1_000).unwrap(), None);
            input.extend_from_slice(&wire[cut..]);
            prop_assert_eq!(take_frame(&mut input, 1_000).unwrap(), Some((frame, wire.len())));
            prop_assert!(input.is_empty());
        }
    }

    #[test]
    fn a_frame_over_the_bound_is_refused_by_its_length_alone() {
        let mut input = BytesMut::from(&[0xff, 0xff, 0x7f][..]);

        assert_eq!(
            take_frame(&mut input, 1_000),
            Err(WireError::TooLarge { bytes: 2_097_151, bytes_max: 1_000 })
        );
    }
}
