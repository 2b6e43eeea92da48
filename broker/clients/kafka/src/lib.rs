//! Configures and creates all Kafka clients of the broker and the operator.

mod admin;
mod admission;
mod bridge_consumer;
mod check;
mod consumer;
mod context;
mod external;
mod gapless;
mod log_throttle;
mod native;
mod native_producer;
mod producer;
mod reach;
mod rebootstrap;
mod rights;
mod security;
mod settings;
pub mod state_writer;
mod statistics;
mod topics;
mod transactions;

pub use admin::{Admin, CreateError, DeleteError, DescribeError, TrimError};
pub use admission::NotAdmitted;
pub use bridge_consumer::{ExternalConsumer, FetchSize, GroupOffset, OffsetClient, OffsetError, Offsets};
pub use check::{Outcome, StoreCheck};
pub use consumer::{
    Consumer, Fetch, Isolation, ReaderOptions, assigned_consumer, connect_to_leader, end_offsets,
    rebootstrap_if_needed, serve, watermark_probe, watermarks,
};
pub use context::Context;
pub use external::{ExternalRecord, INVALID_BATCH, Timestamps};
pub use gapless::{
    GaplessProducer, LINGER, ProducerEnd, RECORD_HEADER, RecordReports, SHARED_REQUEST_BYTES_MAX,
    UNCONFIRMED_RECORDS_MAX,
};
pub use native::{FetchEvent, FetchedRecord, TopicQueue, release_freed_memory};
pub use native_producer::{NativeProducer, Record, Report, epoch_ends};
/// What a request to Kafka can end with.
pub use rdkafka::error::KafkaError;
pub use reach::{NoAnswer, PartitionsByLeader, find_leaders, probe_leaders};
pub use rights::missing_right;
pub use security::{
    AwsIam, AwsKey, Certificates, Credentials, FileError, Identity, PreviousCredentials, PrivateKey, Sasl,
    Secret, Security, Tls, TokenSource, Unusable,
};
pub use settings::{ClientSettings, FailureLog};
pub use statistics::{Requests, Statistics};
pub use topics::{TopicCreation, TopicsError, ensure_topics, observe_topics};
pub use transactions::cursor::{CursorProducer, CursorSettings, TransactionError};
pub use transactions::{Stored, TransactionalProducer};
