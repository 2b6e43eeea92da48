//! The interface between client connections and streams. The crate `tidemill-streams` implements it.

use bytestring::ByteString;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Serialize;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::streams::Stream;
use tidemill_core::message::Message;
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::topic::TopicFilter;
use tokio_util::sync::CancellationToken;

/// Most messages of one send.
pub const SEND_MAX: usize = 1_000;
/// Most messages of one answer, and ids of one acknowledgement.
pub const RECEIVE_MAX: usize = 10_000;
/// An answer takes no further message after so many bytes.
pub const ANSWER_BYTES_MAX: usize = 8 << 20;
pub const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long one receive of an MQTT subscription waits in storage format 2.
pub const SUBSCRIPTION_WAIT: Duration = Duration::from_secs(600);
/// Leaves a message to the other members of a consumer group, because one member cannot get it. It counts as an attempt.
pub const PASS_ON: Verdict = Verdict::Retry { delay_ms: 1_000 };

/// The operations on streams that MQTT subscriptions need. Every future has its own timeout and may be dropped.
pub trait StreamService: fmt::Debug + Send + Sync + 'static {
    /// Whether any stream is defined.
    fn has_streams(&self) -> bool;

    fn definition(&self, name: &str) -> Option<Stream>;

    /// Completes when the stream exists.
    fn created(&self, name: String) -> BoxFuture<'static, ()>;

    /// Receives messages. `stop` ends the wait for new messages, but does not interrupt a delivery.
    fn receive_until<'a>(
        &'a self,
        name: &'a str,
        request: Receive,
        stop: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<Received, StreamError>>;

    /// Stores acknowledgements. Returns the receipts that were ignored.
    fn settle<'a>(
        &'a self,
        name: &'a str,
        consumer: &'a str,
        verdicts: Vec<(Receipt, Verdict)>,
    ) -> BoxFuture<'a, Result<Vec<Receipt>, StreamError>>;

    /// Makes all unacknowledged messages of a consumer available for redelivery.
    fn reclaim<'a>(&'a self, name: &'a str, consumer: &'a str) -> BoxFuture<'a, Result<(), StreamError>>;

    /// Deletes a consumer if it exists.
    fn forget<'a>(&'a self, name: &'a str, consumer: &'a str) -> BoxFuture<'a, Result<(), StreamError>>;
}

/// Each text names the stream and the cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    #[error("stream {stream:?} does not exist")]
    Unknown { stream: String },
    /// Only administrators get this error. For clients, a buffer is unknown.
    #[error("stream {stream} is the buffer of bridge {bridge}; it has no consumers and cannot be purged")]
    Buffer { stream: String, bridge: String },
    /// The request is wrong.
    #[error("stream {stream}: {reason}")]
    Invalid { stream: String, reason: String },
    /// The definition cannot be changed like this, or not here.
    #[error("stream {stream}: {reason}")]
    Conflict { stream: String, reason: String },
    #[error("stream {stream}: {reason}")]
    TooLarge { stream: String, reason: String },
    /// Too many consumers, or receives that wait.
    #[error("stream {stream}: {reason}")]
    TooMany { stream: String, reason: String },
    /// Trying again can succeed: no owner, log, state or archive now, or the stream is full.
    #[error("stream {stream} is unavailable: {reason}")]
    Unavailable { stream: String, reason: String },
    /// Whoever receives with this `last`, as a consumer or not, goes on behind the damage.
    #[error("stream {stream}: {reason}")]
    Damaged { stream: String, reason: String, last: String },
}

/// One message of a send.
#[derive(Debug, Clone)]
pub struct Outgoing {
    /// Its guarantee is a user property.
    pub message: Arc<Message>,
    /// A message with the id of one of the last ten minutes is a repeat.
    pub unique_id: Option<u128>,
}

#[derive(Debug, Clone)]
pub struct Receive {
    /// Without one, nothing is marked.
    pub consumer: Option<Consumer>,
    /// `earliest`, which is the default, `latest`, a time, a timestamp or a token. A consumer begins there if it is new.
    pub last: Option<String>,
    /// With 0 the answer has only `last`, and a new consumer is made.
    pub max: usize,
    pub bytes_max: usize,
    pub wait: Duration,
    pub filter: Option<TopicFilter>,
}

#[derive(Debug, Clone)]
pub struct Consumer {
    pub name: ByteString,
    /// Default: that of the stream.
    pub visibility_timeout: Option<Duration>,
    /// One connection gets all messages in order, so none waits for another of its key.
    pub is_alone: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Received {
    pub last: String,
    /// In the order of their timestamps.
    pub messages: Vec<Delivered>,
    /// There may be more already.
    pub has_more: bool,
    /// Retention has deleted messages behind `last`, up to this time.
    pub missed_until_ms: Option<u64>,
    /// `last` was beyond the end; reading goes on at its time.
    pub is_repositioned: bool,
    /// Messages wait until the consumer ends others: of their key, or because it has too many.
    pub is_blocked: bool,
    /// The consumer existed before the final read of this request, so that read did not use `last`.
    pub is_last_ignored: bool,
}

#[derive(Debug, Clone)]
pub struct Delivered {
    pub id: Receipt,
    pub timestamp: Timestamp,
    pub delivered_ms: u64,
    pub message: Arc<Message>,
}

/// The definition and the status of a stream.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StreamStatus {
    /// The definition of the stream.
    pub definition: Stream,
    /// The revision of the stream definitions.
    pub revision: u64,
    /// Whether all brokers have the definition.
    pub capturing: bool,
    /// The status of each partition.
    pub partitions: Vec<PartitionStatus>,
}

/// The status of one partition of a stream.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
pub struct PartitionStatus {
    /// The partition number.
    pub partition: u16,
    /// The member ID of the broker that owns the partition, or null if it has no owner.
    pub owner: Option<String>,
    /// The number of messages in the message log.
    pub hot_messages: u64,
    /// The size of the messages in the message log in bytes.
    pub hot_bytes: u64,
    /// The number of messages in the archive.
    pub archived_messages: u64,
    /// The size of the messages in the archive in bytes.
    pub archived_bytes: u64,
    /// The number of archive segments.
    pub segments: u64,
    /// The number of consumers.
    pub consumers: u64,
    /// The timestamp of the latest message, or null if none is known.
    #[schemars(extend("format" = "uuid"))]
    pub last_timestamp: Option<String>,
    /// The health issue of the partition, if it has one. If the owner does not respond, the counts and sizes
    /// are 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}
