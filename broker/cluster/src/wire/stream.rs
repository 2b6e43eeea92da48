//! Frames about streams.

use bytes::Bytes;

/// A call, or a piece of its answer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Piece {
    /// Chosen by the broker that calls, repeated in the answer.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// See `tidemill_core::stream::call`.
    #[prost(bytes = "bytes", tag = "2")]
    pub content: Bytes,
    /// Another piece of the same answer follows.
    #[prost(bool, tag = "3")]
    pub more: bool,
}
