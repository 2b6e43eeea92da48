//! The steps that write, read and delete records. They use the same clients as the store.

use super::{Outcome, StoreCheck, TIMEOUT, UNREACHABLE};
use crate::{
    Admin, Fetch, Isolation, NativeProducer, ReaderOptions, Record, Report, TransactionalProducer,
    assigned_consumer, connect_to_leader, missing_right, watermark_probe, watermarks,
};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::OwnedMessage;
use rdkafka::producer::BaseRecord;
use rdkafka::{Message as _, Offset, Timestamp, TopicPartitionList};
use std::time::{Duration, Instant};
use tidemill_contract::topics::{RECORD_OVERHEAD_BYTES, Topic};

const POLL: Duration = Duration::from_millis(100);
const NO_TRANSACTIONS: &str = "the store requires a Kafka cluster with transactions";

impl StoreCheck<'_> {
    /// Starts a producer, which fences the previous one of this run.
    pub(super) fn producer(&self) -> Result<TransactionalProducer, String> {
        let (_, id) = self.topics.for_check(self.run);
        let started = TransactionalProducer::start(&self.settings, "state", self.message_bytes_max(), &id);
        started.and_then(|producer| producer.fence(TIMEOUT).map(|()| producer)).map_err(|error| {
            explain(
                &error,
                "Write",
                &self.topics.log(),
                &format!(
                    "{UNREACHABLE} and support transactions; check their transaction.state.log.* settings"
                ),
            )
        })
    }

    /// Returns whether records were written.
    pub(super) fn write_and_read(&self, topics: &[Topic]) -> bool {
        let log = &topics[0].name;
        let payload = vec![0; self.numbers.maximum_packet_bytes as usize];
        let written = self.producer().and_then(|producer| {
            producer.connect_to_leader(log, 0);
            let records = topics.iter().map(|topic| record(&topic.name, &payload));
            let committed = producer.write(records, TIMEOUT).and_then(|_| producer.commit(TIMEOUT));
            let remedy = "check the in-sync replicas, or reduce limits.maximumPacketBytes";
            committed.map(|()| producer).map_err(|error| explain(&error, "Write", log, remedy))
        });
        self.step("write the largest record", written.as_ref().map(drop).map_err(String::clone));
        let Ok(producer) = written else {
            (self.report)("fencing and read", Outcome::Skip("no record was written".to_owned()));
            return false;
        };
        self.step("fencing", self.fence(&producer, log));
        let read = self.read(log, Offset::Beginning, 1).and_then(|records| match &records[..] {
            [record] if record.payload() == Some(&payload) => Ok(record.timestamp()),
            _ => Err(format!("Kafka did not return exactly the committed record; {NO_TRANSACTIONS}")),
        });
        self.step("read committed", read.clone().map(drop));
        let outcome = match read {
            Ok(Timestamp::LogAppendTime(_)) => Outcome::Pass,
            Ok(_) => Outcome::Fail("Kafka ignores message.timestamp.type; use another store".to_owned()),
            Err(_) => Outcome::Skip("no record was read".to_owned()),
        };
        (self.report)("LogAppendTime", outcome);
        true
    }

    /// Writes one record with the native producer.
    pub(super) fn produce(&self, topic: &str) -> Result<(), String> {
        let (sender, reports) = std::sync::mpsc::sync_channel(16);
        let report = move |report| drop(sender.send(report));
        let (producer, _) =
            NativeProducer::start(&self.settings, "log", topic, 1, self.message_bytes_max(), report)
                .map_err(|error| error.to_string())?;
        // The record is long enough to be compressed.
        producer.send(0, 0, Record::Log { key: None, value: vec![0; 1_000].into() });
        let (mut cause, deadline) =
            ("Kafka did not acknowledge the record".to_owned(), Instant::now() + TIMEOUT);
        while let Ok(report) = reports.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            match report {
                Report::Stored { .. } => return Ok(()),
                Report::Delayed { reason } | Report::Rejected { reason, .. } => cause = reason,
                Report::Responded(_) | Report::Failed => {}
            }
        }
        Err(missing_right(&cause, "Write", topic)
            .unwrap_or_else(|| format!("{cause}; if only this step fails, set kafka.producer to librdkafka")))
    }

    fn fence(&self, previous: &TransactionalProducer, topic: &str) -> Result<(), String> {
        let written = previous.write([record(topic, b"aborted")], TIMEOUT);
        written.map_err(|error| explain(&error, "Write", topic, UNREACHABLE))?;
        self.producer()?;
        match previous.commit(TIMEOUT) {
            Ok(()) => Err(format!("a fenced producer committed its transaction; {NO_TRANSACTIONS}")),
            Err(KafkaError::Transaction(error)) if !error.is_retriable() => Ok(()),
            Err(error) => Err(format!("{error}; repeat the check")),
        }
    }

    pub(super) fn read_end(&self, topic: &str) -> Result<(), String> {
        self.read(topic, Offset::End, 0).map(drop)
    }

    /// Reads until the end after `expected` records, or until there is one record more.
    fn read(&self, topic: &str, start: Offset, expected: usize) -> Result<Vec<OwnedMessage>, String> {
        let options = ReaderOptions {
            role: "reader",
            group: &format!("{topic}.unused"),
            isolation: Isolation::Committed,
            message_bytes_max: self.message_bytes_max(),
            fetch_wait: POLL,
            fetch: Fetch::Little,
        };
        let read = || -> KafkaResult<_> {
            let consumer = assigned_consumer(&self.settings, options)?;
            connect_to_leader(consumer.client(), topic, 0);
            let mut assignment = TopicPartitionList::new();
            assignment.add_partition_offset(topic, 0, start)?;
            consumer.assign(&assignment)?;
            let (mut records, deadline) = (Vec::new(), Instant::now() + TIMEOUT);
            let mut failure = KafkaError::NoMessageReceived;
            while records.len() <= expected {
                match consumer.poll(POLL) {
                    Some(Ok(record)) => records.push(record.detach()),
                    Some(Err(KafkaError::PartitionEOF(_))) if records.len() == expected => break,
                    Some(Err(error)) => match error.rdkafka_error_code() {
                        Some(RDKafkaErrorCode::TopicAuthorizationFailed) => return Err(error),
                        // The store joins no consumer group.
                        Some(RDKafkaErrorCode::GroupAuthorizationFailed) => {}
                        Some(_) | None => failure = error,
                    },
                    None => {}
                }
                if Instant::now() > deadline {
                    return Err(failure);
                }
            }
            Ok(records)
        };
        read().map_err(|error| explain(&error, "Read", topic, UNREACHABLE))
    }

    pub(super) async fn delete_first_record(&self, admin: &Admin, topic: &str) -> Result<(), String> {
        let start = async {
            admin.delete_records(topic, 0, 1).await?;
            watermarks(&*watermark_probe(&self.settings, self.message_bytes_max())?, topic, 0)
        };
        match start.await {
            Ok((1.., _)) => Ok(()),
            Ok(_) => {
                Err("Kafka keeps deleted records, so the log would grow without limit; use another store"
                    .to_owned())
            }
            Err(error) => Err(explain(&error, "Delete", topic, "check that all replicas are available")),
        }
    }

    fn message_bytes_max(&self) -> usize {
        self.numbers.maximum_packet_bytes as usize + RECORD_OVERHEAD_BYTES as usize
    }
}

fn record<'a>(topic: &'a str, payload: &'a [u8]) -> BaseRecord<'a, [u8], [u8]> {
    BaseRecord::to(topic).partition(0).key(&b"check"[..]).payload(payload)
}

fn explain(error: &KafkaError, operation: &str, topic: &str, remedy: &str) -> String {
    missing_right(&error.to_string(), operation, topic).unwrap_or_else(|| format!("{error}; {remedy}"))
}
