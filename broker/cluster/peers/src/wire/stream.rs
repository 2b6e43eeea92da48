//! The bodies of stream requests and responses.

pub(crate) mod convert;
pub mod history;

pub use super::generated::read_start::Kind as StartKind;
pub use super::generated::settlement::Action as SettleAction;
pub use super::generated::stream_request::Operation as StreamOperation;
pub use super::generated::stream_response::Outcome as StreamOutcome;
pub use super::generated::{
    AppendedRecord, AppendedRecords, CorruptRange, Corruption, DeliveryId, DeliveryIds, PartitionStatus,
    ReadConsumer, ReadQuery, ReadStart, Settlement, Settlements, StreamCatalog, StreamEntry, StreamPage,
    StreamPosition, StreamRequest, StreamResponse, StreamTimestamps, WakeKeys,
};
