//! A transactional producer. Kafka commits either all records of a transaction or none.

pub(crate) mod cursor;

use crate::context::Context;
use crate::external::INVALID_BATCH;
use crate::producer::durable;
use crate::settings::{ClientSettings, RoleConfig};
use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::Message as _;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer as _, ProducerContext};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Kafka aborts a transaction that takes longer, and then treats its producer as if another one had taken its place. So a
/// partition may well be without a leader for a moment.
const TRANSACTION_MAX_MS: &str = "60000";
/// Pause between two polls for delivery reports. The client's own flush polls only every 100 ms.
const FLUSH_PAUSE: Duration = Duration::from_micros(500);
/// Pause before fencing is tried again.
const FENCE_PAUSE: Duration = Duration::from_millis(50);

/// Writes in transactions. It works until its first error: what became of that transaction only a new producer can find
/// out, by fencing this one.
pub struct TransactionalProducer {
    producer: Arc<BaseProducer<Reports>>,
    stored: Arc<Mutex<Stored>>,
}

/// Where the records of a transaction were stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stored {
    /// The first and the last offset, by topic and partition.
    offsets: BTreeMap<String, BTreeMap<i32, RangeInclusive<i64>>>,
    /// Kafka did not tell all offsets, because it got some records twice.
    pub is_incomplete: bool,
}

impl Stored {
    /// The first and the last offset that records got in this partition.
    #[must_use]
    pub fn offsets(&self, topic: &str, partition: i32) -> Option<&RangeInclusive<i64>> {
        self.offsets.get(topic)?.get(&partition)
    }
}

impl TransactionalProducer {
    /// Starts the client, which Kafka knows as `tidemill-<role>`. Before its first transaction it has to [`Self::fence`].
    ///
    /// # Errors
    ///
    /// If librdkafka cannot start the client.
    pub fn start(
        settings: &ClientSettings,
        role: &str,
        message_bytes_max: usize,
        transactional_id: &str,
    ) -> KafkaResult<Self> {
        let mut config = durable(settings, role, message_bytes_max);
        // Every commit would wait for a longer time.
        config.enforce("linger.ms", "0");
        Self::create(settings, config, transactional_id)
    }

    fn create(
        settings: &ClientSettings,
        mut config: RoleConfig<'_>,
        transactional_id: &str,
    ) -> KafkaResult<Self> {
        config.set("transactional.id", transactional_id).set("transaction.timeout.ms", TRANSACTION_MAX_MS);
        let stored = Arc::new(Mutex::new(Stored::default()));
        let context = settings.context();
        let reports =
            Reports { context: context.clone(), stored: Arc::clone(&stored), failure: Mutex::default() };
        let producer = config.create(reports)?;
        context.wait_for_token();
        Ok(Self { producer, stored })
    }

    /// As [`crate::connect_to_leader`].
    pub fn connect_to_leader(&self, topic: &str, partition: i32) {
        crate::connect_to_leader(self.producer.client(), topic, partition);
    }

    /// Fences every former producer with the same transactional id, and ends what it has left open. Blocks, at most about
    /// `limit`.
    ///
    /// # Errors
    ///
    /// The error that Kafka returns. The producer cannot be used.
    pub fn fence(&self, limit: Duration) -> KafkaResult<()> {
        let deadline = Instant::now() + limit;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.producer.init_transactions(left) {
                Err(KafkaError::Transaction(error)) if error.is_retriable() && left > FENCE_PAUSE => {
                    std::thread::sleep(FENCE_PAUSE);
                }
                answer => return answer,
            }
        }
    }

    /// Begins a transaction and writes `records`. Blocks as long as Kafka confirms some of them within each `stall_timeout`.
    ///
    /// # Errors
    ///
    /// A new producer has to fence this one.
    pub fn write<'a>(
        &self,
        records: impl IntoIterator<Item = BaseRecord<'a, [u8], [u8]>>,
        stall_timeout: Duration,
    ) -> KafkaResult<Stored> {
        *self.stored.lock() = Stored::default();
        self.rebootstrap_if_needed();
        self.producer.begin_transaction()?;
        for record in records {
            self.send(record, stall_timeout)?;
        }
        self.flush(stall_timeout)?;
        Ok(std::mem::take(&mut *self.stored.lock()))
    }

    /// Commits what was written. Blocks, at most about `stall_timeout`.
    ///
    /// # Errors
    ///
    /// The transaction may or may not be stored. A new producer has to fence this one.
    pub fn commit(&self, stall_timeout: Duration) -> KafkaResult<()> {
        self.producer.commit_transaction(stall_timeout)
    }

    fn send(&self, mut record: BaseRecord<'_, [u8], [u8]>, stall_timeout: Duration) -> KafkaResult<()> {
        let deadline = Instant::now() + stall_timeout;
        while let Err((error, refused)) = self.producer.send(record) {
            if error.rdkafka_error_code() != Some(RDKafkaErrorCode::QueueFull) || Instant::now() > deadline {
                return Err(error);
            }
            record = refused;
            self.producer.poll(Duration::from_millis(1));
        }
        Ok(())
    }

    fn rebootstrap_if_needed(&self) {
        self.producer.context().context.rebootstrap_if_needed(self.producer.client());
    }

    /// Waits until everything sent is reported.
    fn flush(&self, stall_timeout: Duration) -> KafkaResult<()> {
        let mut left = i32::MAX;
        let mut progress = Instant::now();
        loop {
            self.producer.poll(Duration::ZERO);
            self.rebootstrap_if_needed();
            let in_flight = self.producer.in_flight_count();
            if in_flight == 0 {
                return Ok(());
            }
            if let Some((code, _)) = self.producer.client().fatal_error() {
                return Err(KafkaError::Global(code));
            }
            if in_flight < left {
                (left, progress) = (in_flight, Instant::now());
            } else if progress.elapsed() > stall_timeout {
                return Err(KafkaError::Flush(RDKafkaErrorCode::OperationTimedOut));
            } else {
                std::thread::sleep(FLUSH_PAUSE);
            }
        }
    }
}

/// Notes where records were stored.
struct Reports {
    context: Context,
    /// The first error that rejects the content of a batch, or else the first error. It includes the topic.
    failure: Mutex<Option<(RDKafkaErrorCode, String)>>,
    stored: Arc<Mutex<Stored>>,
}

impl ClientContext for Reports {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        self.context.log(level, facility, text);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.context.error(error, reason);
    }
}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    /// A record that was not stored makes the end of its transaction fail.
    fn delivery(&self, report: &DeliveryResult<'_>, (): ()) {
        let message = match report {
            Ok(message) => message,
            Err((error, message)) => {
                let is_rejection =
                    |code: &_| INVALID_BATCH.contains(code) || *code == RDKafkaErrorCode::InvalidTimestamp;
                let mut first = self.failure.lock();
                if let Some(code) = error.rdkafka_error_code()
                    && first.as_ref().is_none_or(|(known, _)| !is_rejection(known) && is_rejection(&code))
                {
                    *first = Some((code, message.topic().to_owned()));
                }
                return;
            }
        };
        let mut stored = self.stored.lock();
        if message.offset() < 0 {
            stored.is_incomplete = true;
            return;
        }
        let offset = message.offset();
        let partitions = stored.offsets.entry(message.topic().to_owned()).or_default();
        let offsets = partitions.entry(message.partition()).or_insert(offset..=offset);
        *offsets = offset.min(*offsets.start())..=offset.max(*offsets.end());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rdkafka::mocking::MockCluster;

    #[test]
    fn a_commit_does_not_wait_for_the_linger_time_of_the_user() {
        let kafka = MockCluster::new(1).unwrap();
        kafka.create_topic("state", 1, 1).unwrap();
        let timeout = Duration::from_secs(20);
        for name in ["linger.ms", "queue.buffering.max.ms"] {
            let mut settings = ClientSettings::plaintext(kafka.bootstrap_servers());
            settings.further.insert(name.to_owned(), "50000".to_owned());
            let producer = TransactionalProducer::start(&settings, "state", 1_000, name).unwrap();
            producer.connect_to_leader("state", 0);
            producer.fence(timeout).unwrap();

            let stored = producer.write([BaseRecord::to("state").partition(0).payload(&b"x"[..])], timeout);

            assert!(stored.unwrap().offsets("state", 0).is_some());
            producer.commit(timeout).unwrap();
        }
    }
}
