//! Records for the topics of users.

use rdkafka::IntoOpaque;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::BaseRecord;
use std::time::{Duration, Instant};

/// After Kafka has rejected a timestamp, records get the current time for this long. Later records usually
/// have the same fault.
pub(crate) const RESTAMP_PERIOD: Duration = Duration::from_secs(300);

/// The errors with which Kafka permanently rejects the content of a batch.
pub const INVALID_BATCH: [RDKafkaErrorCode; 3] = [
    RDKafkaErrorCode::InvalidRecord,
    RDKafkaErrorCode::MessageSizeTooLarge,
    RDKafkaErrorCode::MessageBatchTooLarge,
];

/// A record for a topic that other programs read.
pub trait ExternalRecord: Send + Sync + 'static {
    fn key(&self) -> Option<&[u8]>;

    fn value(&self) -> Option<&[u8]>;

    /// Milliseconds since the Unix epoch.
    fn timestamp_ms(&self) -> i64;

    fn for_each_header(&self, visit: &mut dyn FnMut(&str, &[u8]));

    /// An upper limit of the size of a batch with only this record.
    fn bytes(&self) -> usize;
}

/// Decides whether records keep their own timestamps.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timestamps {
    rejected_at: Option<Instant>,
}

impl Timestamps {
    /// Kafka has rejected a timestamp.
    pub fn rejected(&mut self) {
        self.rejected_at = Some(Instant::now());
    }

    /// `None` if `record` must get the current time.
    pub fn of(self, record: &dyn ExternalRecord) -> Option<i64> {
        self.rejected_at.is_none_or(|time| time.elapsed() > RESTAMP_PERIOD).then(|| record.timestamp_ms())
    }
}

/// Without `timestamp`, the record gets the current time.
pub(crate) fn to_base_record<'a, D: IntoOpaque>(
    topic: &'a str,
    partition: i32,
    record: &'a dyn ExternalRecord,
    timestamp: Option<i64>,
    delivery_opaque: D,
) -> BaseRecord<'a, [u8], [u8], D> {
    let mut headers = Some(OwnedHeaders::new());
    record.for_each_header(&mut |key, value| {
        headers = headers.take().map(|headers| headers.insert(Header { key, value: Some(value) }));
    });
    let (key, payload) = (record.key(), record.value());
    BaseRecord { topic, partition: Some(partition), payload, key, timestamp, headers, delivery_opaque }
}
