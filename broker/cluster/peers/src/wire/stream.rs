//! The bodies of stream requests and responses.

pub(crate) mod convert;
pub mod history;

use super::request::Empty;
use super::routes::Digest;
use bytes::Bytes;
use history::{ConsumerRange, ConsumerReset, StreamConsumers, StreamHistory};

/// The request of `stream.catalog`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamCatalog {
    /// The sender's stream definitions, as JSON.
    #[prost(string, tag = "1")]
    pub catalog: String,
    /// The ids of the streams that have a full partition at the sender.
    #[prost(string, repeated, tag = "2")]
    pub full: Vec<String>,
}

/// The request of `stream.partition`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamRequest {
    #[prost(string, tag = "1")]
    pub stream: String,
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    #[prost(oneof = "StreamOperation", tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 20")]
    pub operation: Option<StreamOperation>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum StreamOperation {
    #[prost(message, tag = "3")]
    Read(ReadQuery),
    #[prost(uint64, tag = "4")]
    WatchVersion(u64),
    #[prost(message, tag = "5")]
    Settle(Settlements),
    #[prost(string, tag = "6")]
    ReclaimConsumer(String),
    #[prost(string, tag = "7")]
    DeleteConsumer(String),
    #[prost(message, tag = "8")]
    Timestamps(AppendedRecords),
    #[prost(message, tag = "9")]
    Status(Empty),
    #[prost(message, tag = "10")]
    AcceptLoss(Empty),
    #[prost(message, tag = "11")]
    ConfirmRestore(Empty),
    #[prost(message, tag = "12")]
    History(ReadQuery),
    #[prost(message, tag = "13")]
    ListConsumers(ConsumerRange),
    #[prost(message, tag = "14")]
    ResetConsumer(ConsumerReset),
    #[prost(message, tag = "15")]
    Purge(Empty),
    /// Needs the capability `stream-wake`.
    #[prost(uint64, tag = "20")]
    WatchKeys(u64),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadQuery {
    #[prost(message, optional, tag = "1")]
    pub start: Option<ReadStart>,
    #[prost(uint64, tag = "2")]
    pub messages_max: u64,
    #[prost(uint64, tag = "3")]
    pub bytes_max: u64,
    #[prost(string, optional, tag = "4")]
    pub filter: Option<String>,
    #[prost(message, optional, tag = "5")]
    pub consumer: Option<ReadConsumer>,
    #[prost(bool, tag = "6")]
    pub is_fresh: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadConsumer {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub visibility_ms: u64,
    #[prost(bool, tag = "3")]
    pub ignores_key_order: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ReadStart {
    #[prost(oneof = "StartKind", tags = "1, 2, 3, 4, 5")]
    pub kind: Option<StartKind>,
}

#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub enum StartKind {
    #[prost(message, tag = "1")]
    Earliest(Empty),
    #[prost(message, tag = "2")]
    Latest(Empty),
    #[prost(message, tag = "3")]
    AfterTimestamp(Digest),
    #[prost(message, tag = "4")]
    At(StreamPosition),
    #[prost(message, tag = "5")]
    AfterCorruption(CorruptRange),
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct StreamPosition {
    #[prost(uint32, tag = "1")]
    pub identity: u32,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct CorruptRange {
    #[prost(uint64, tag = "1")]
    pub first_offset: u64,
    #[prost(message, optional, tag = "2")]
    pub end: Option<StreamPosition>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Settlements {
    #[prost(string, tag = "1")]
    pub consumer: String,
    #[prost(message, repeated, tag = "2")]
    pub settlements: Vec<Settlement>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Settlement {
    #[prost(message, optional, tag = "1")]
    pub id: Option<DeliveryId>,
    #[prost(oneof = "SettleAction", tags = "2, 3, 4, 5")]
    pub action: Option<SettleAction>,
}

#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub enum SettleAction {
    #[prost(message, tag = "2")]
    Ack(Empty),
    #[prost(uint64, tag = "3")]
    RetryAfterMs(u64),
    #[prost(uint64, tag = "4")]
    ExtendByMs(u64),
    #[prost(message, tag = "5")]
    Release(Empty),
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct DeliveryId {
    #[prost(uint32, tag = "1")]
    pub partition: u32,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    #[prost(uint32, tag = "3")]
    pub attempt: u32,
    #[prost(uint32, tag = "4")]
    pub identity: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendedRecords {
    #[prost(message, repeated, tag = "1")]
    pub records: Vec<AppendedRecord>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct AppendedRecord {
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    #[prost(uint64, tag = "2")]
    pub random: u64,
    #[prost(message, optional, tag = "3")]
    pub unique_id: Option<Digest>,
}

/// The response of both stream methods.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamResponse {
    #[prost(oneof = "StreamOutcome", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 20")]
    pub outcome: Option<StreamOutcome>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum StreamOutcome {
    #[prost(message, tag = "1")]
    Done(Empty),
    #[prost(message, tag = "2")]
    Page(StreamPage),
    #[prost(message, tag = "3")]
    Ignored(DeliveryIds),
    #[prost(message, tag = "4")]
    Timestamps(StreamTimestamps),
    #[prost(message, tag = "5")]
    Status(PartitionStatus),
    #[prost(bool, tag = "6")]
    Changed(bool),
    #[prost(message, tag = "7")]
    NotOwner(Empty),
    #[prost(string, tag = "8")]
    Unavailable(String),
    #[prost(message, tag = "9")]
    ForeignPosition(Empty),
    #[prost(message, tag = "10")]
    TooManyConsumers(Empty),
    #[prost(message, tag = "11")]
    Corrupt(Corruption),
    #[prost(message, tag = "12")]
    History(StreamHistory),
    #[prost(message, tag = "13")]
    Consumers(StreamConsumers),
    #[prost(message, tag = "20")]
    Woken(WakeKeys),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct WakeKeys {
    #[prost(uint64, tag = "1")]
    pub version: u64,
    #[prost(fixed64, repeated, tag = "2")]
    pub keys: Vec<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamPage {
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<StreamEntry>,
    #[prost(message, optional, tag = "2")]
    pub position: Option<StreamPosition>,
    #[prost(uint64, tag = "3")]
    pub delivered_ms: u64,
    #[prost(uint64, tag = "4")]
    pub version: u64,
    #[prost(uint64, optional, tag = "5")]
    pub due_in_ms: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    pub missed_until_ms: Option<u64>,
    #[prost(bool, tag = "7")]
    pub has_more: bool,
    #[prost(bool, tag = "8")]
    pub is_repositioned: bool,
    #[prost(bool, tag = "9")]
    pub is_blocked: bool,
    #[prost(bool, tag = "10")]
    pub is_start_ignored: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamEntry {
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    #[prost(message, optional, tag = "2")]
    pub timestamp: Option<Digest>,
    /// As [`Message::encode`](tidemill_core::message::Message::encode) writes it.
    #[prost(bytes = "bytes", tag = "3")]
    pub message: Bytes,
    #[prost(uint32, tag = "4")]
    pub attempt: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct DeliveryIds {
    #[prost(message, repeated, tag = "1")]
    pub ids: Vec<DeliveryId>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct StreamTimestamps {
    #[prost(message, repeated, tag = "1")]
    pub timestamps: Vec<Digest>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct PartitionStatus {
    #[prost(uint64, tag = "1")]
    pub hot_messages: u64,
    #[prost(uint64, tag = "2")]
    pub hot_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub archived_messages: u64,
    #[prost(uint64, tag = "4")]
    pub archived_bytes: u64,
    #[prost(uint64, tag = "5")]
    pub segments: u64,
    #[prost(uint64, tag = "6")]
    pub consumers: u64,
    #[prost(message, optional, tag = "7")]
    pub last_timestamp: Option<Digest>,
    #[prost(string, optional, tag = "8")]
    pub health_issue: Option<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Corruption {
    #[prost(string, tag = "1")]
    pub reason: String,
    /// Where a reader can continue.
    #[prost(message, optional, tag = "2")]
    pub resume: Option<ReadStart>,
}
