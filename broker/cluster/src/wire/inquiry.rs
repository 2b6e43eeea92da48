//! Frames by which a broker asks a peer on behalf of an administrator.

use bytes::Bytes;

/// An inquiry, or the report that answers it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Document {
    /// Chosen by the broker that asks, repeated in the report.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// JSON: see `assembly/survey/documents.rs`.
    #[prost(bytes = "bytes", tag = "2")]
    pub content: Bytes,
}
