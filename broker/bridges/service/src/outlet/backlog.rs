//! The records of one Kafka topic that are not acknowledged.

use crate::dead_letter::Reason;
use crate::pending::Pending;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_mapping::KafkaRecord;
use tidemill_server::mailbox::monotonic_us;
use tidemill_store::AppendError;
use tidemill_store::congestion::Congestion;

/// Delivery callbacks own this, so it must not own the producer.
pub(super) struct Backlog {
    pub(super) topic: String,
    pub(super) congestion: Congestion,
    /// The number of records for each millisecond of arrival, by the monotonic clock.
    arrivals: Mutex<BTreeMap<u64, u64>>,
    /// The records that a closed producer did not write.
    returned: Mutex<Vec<Entry>>,
}

pub(super) struct Entry {
    pub(super) record: Arc<SizedRecord>,
    pub(super) pending: Pending,
    arrival_ms: u64,
}

pub(crate) struct SizedRecord {
    pub(crate) record: KafkaRecord,
    pub(crate) bytes: usize,
}

impl Backlog {
    pub(super) fn new(topic: &str) -> Self {
        let (congestion, arrivals, returned) = Default::default();
        Self { topic: topic.to_owned(), congestion, arrivals, returned }
    }

    pub(super) fn add(&self, record: SizedRecord, pending: Pending) -> Entry {
        let arrival_ms = monotonic_us() / 1_000;
        self.congestion.add(pending.bytes);
        *self.arrivals.lock().entry(arrival_ms).or_default() += 1;
        Entry { record: Arc::new(record), pending, arrival_ms }
    }

    pub(super) fn remove(&self, Entry { pending, arrival_ms, .. }: Entry) -> Pending {
        self.congestion.remove(1, pending.bytes);
        let mut arrivals = self.arrivals.lock();
        match arrivals.get_mut(&arrival_ms) {
            Some(count @ 2..) => *count -= 1,
            Some(_) | None => drop(arrivals.remove(&arrival_ms)),
        }
        pending
    }

    pub(super) fn reject(&self, entry: Entry, reason: &str) {
        self.remove(entry).reject(Reason::Rejected, format!("Kafka topic {}: {reason}", self.topic));
    }

    pub(super) fn complete(&self, entry: Entry, outcome: Result<u64, AppendError>) {
        match outcome {
            Ok(_) => self.remove(entry).acknowledge(),
            Err(AppendError::Refused { reason, .. }) => self.reject(entry, &reason),
            Err(AppendError::Closed | AppendError::ProducerFailed { .. }) => self.returned.lock().push(entry),
        }
    }

    pub(super) fn take_returned(&self) -> Vec<Entry> {
        std::mem::take(&mut self.returned.lock())
    }

    /// The number of records, and the age of the oldest.
    pub(super) fn size_and_age(&self) -> (u64, Duration) {
        let arrivals = self.arrivals.lock();
        let age_ms =
            arrivals.keys().next().map_or(0, |oldest| (monotonic_us() / 1_000).saturating_sub(*oldest));
        (arrivals.values().sum(), Duration::from_millis(age_ms))
    }
}

#[cfg(feature = "kafka")]
impl tidemill_kafka::ExternalRecord for SizedRecord {
    fn key(&self) -> Option<&[u8]> {
        self.record.key.as_deref().map(str::as_bytes)
    }

    fn value(&self) -> Option<&[u8]> {
        self.record.value().map(|value| &value[..])
    }

    fn timestamp_ms(&self) -> i64 {
        tidemill_runtime::clock::to_calendar_ms(self.record.message.publish_time_ms).cast_signed()
    }

    fn for_each_header(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        self.record.for_each_header(visit);
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}
