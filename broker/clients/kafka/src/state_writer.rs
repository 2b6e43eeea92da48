//! Identifies the broker that last wrote to a state topic.
//!
//! The header `tidemill.writer` has the text `1 <installation> <incarnation in hexadecimal> <member ID>`.

use crate::consumer::{Consumer, Fetch, Isolation, ReaderOptions, assigned_consumer, watermarks};
use crate::settings::ClientSettings;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers as _, Message as _};
use rdkafka::{Offset, TopicPartitionList};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::names::Topics;
use tidemill_runtime::clock::calendar_ms;

pub const WRITER_HEADER: &str = "tidemill.writer";
/// A record with only this header is from release 0.2.0 or earlier.
pub const STAMP_HEADER: &str = "tidemill.stamp";
/// A running installation writes to partition 0 within this time, also during a failover with the default timings.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// The numbers of offsets that are read, backwards from the end. Journal records have no header.
const WINDOWS: [i64; 4] = [32, 1 << 10, 1 << 15, 1 << 20];
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// The brokers that may share a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Installation(String);

impl Installation {
    /// All standalone brokers count as one installation, so the newest one fences the others.
    #[must_use]
    pub fn standalone() -> Self {
        Self("standalone".to_owned())
    }

    /// The CA certificates of the API server distinguish equal names in two Kubernetes clusters.
    #[must_use]
    pub fn cluster(namespace: &str, name: &str, api_authorities: &[Vec<u8>]) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, &api_authorities.concat());
        Self(format!("{namespace}/{name}@{}", hex::encode(&digest.as_ref()[..4])))
    }
}

/// One broker process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writer {
    pub installation: Installation,
    pub member: String,
    pub incarnation: u64,
}

impl Writer {
    #[must_use]
    pub fn encode(&self) -> String {
        format!("1 {} {:x} {}", self.installation.0, self.incarnation, self.member)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (installation, rest) = str::from_utf8(bytes).ok()?.strip_prefix("1 ")?.split_once(' ')?;
        let (incarnation, member) = rest.split_once(' ')?;
        Some(Self {
            installation: Installation(installation.to_owned()),
            member: member.to_owned(),
            incarnation: u64::from_str_radix(incarnation, 16).ok()?,
        })
    }

    /// The message for another installation that is configured with these topics.
    #[must_use]
    pub fn conflict(&self, topics: &Topics) -> String {
        format!(
            "{} is in use by another installation, {self}; set another kafka.topicPrefix, or stop that installation",
            topics.state()
        )
    }
}

impl fmt::Display for Writer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} (broker {})", self.installation.0.escape_debug(), self.member.escape_debug())
    }
}

/// The last record of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastWrite {
    pub writer: Writer,
    pub offset: i64,
    /// Compares the append time with the clock of this process.
    pub age: Duration,
}

/// Returns `None` if the partition is empty, or if its last writer did not identify itself. Blocks.
///
/// # Errors
///
/// If the partition cannot be read.
pub fn last_write(
    settings: &ClientSettings,
    topics: &Topics,
    partition: i32,
    message_bytes_max: usize,
) -> KafkaResult<Option<LastWrite>> {
    // A killed broker can leave a transaction open.
    let reader = BackwardReader::start(settings, topics, Isolation::Uncommitted, message_bytes_max)?;
    let (mut last, mut identified) = (None, None);
    reader.search(partition, |record| {
        last = last.max(Some((record.offset(), record.timestamp().to_millis().unwrap_or_default())));
        let header = |key| record.headers()?.iter().find(|header| header.key == key)?.value;
        if header(WRITER_HEADER).or(header(STAMP_HEADER)).is_some() {
            identified = Some(header(WRITER_HEADER).and_then(Writer::decode));
        }
        identified.is_some()
    })?;
    Ok(identified.flatten().zip(last).map(|(writer, (offset, time_ms))| {
        let age = Duration::from_millis(calendar_ms().saturating_sub(time_ms.cast_unsigned()));
        LastWrite { writer, offset, age }
    }))
}

/// Reads the last records of the partitions of a state topic.
pub struct BackwardReader {
    /// `None` only during the drop.
    consumer: Option<Arc<Consumer>>,
    topic: String,
}

impl BackwardReader {
    /// # Errors
    ///
    /// If librdkafka cannot start the client.
    pub fn start(
        settings: &ClientSettings,
        topics: &Topics,
        isolation: Isolation,
        message_bytes_max: usize,
    ) -> KafkaResult<Self> {
        let options = ReaderOptions {
            role: "state-reader",
            group: &format!("{}.unused", topics.log()),
            isolation,
            message_bytes_max,
            fetch_wait: Duration::from_millis(20),
            fetch: Fetch::Much,
        };
        Ok(Self { consumer: Some(assigned_consumer(settings, options)?), topic: topics.state() })
    }

    /// Visits ranges of offsets from the end backward, and the records of each range forward. Stops after the range in
    /// which `visit` returns true. Blocks.
    ///
    /// # Errors
    ///
    /// If the partition cannot be read.
    pub fn search(
        &self,
        partition: i32,
        mut visit: impl FnMut(&BorrowedMessage<'_>) -> bool,
    ) -> KafkaResult<()> {
        let consumer = self.consumer.as_ref().expect("the reader is not dropped");
        let (start, mut end) = watermarks(consumer, &self.topic, partition)?;
        let mut is_found = false;
        for window in WINDOWS {
            let from = start.max(end - window);
            if from >= end || is_found {
                break;
            }
            read(consumer, &self.topic, partition, from..end, |record| is_found |= visit(record))?;
            end = from;
        }
        Ok(())
    }
}

impl Drop for BackwardReader {
    /// Closing the client takes 100 ms.
    fn drop(&mut self) {
        let consumer = self.consumer.take();
        std::thread::spawn(move || drop(consumer));
    }
}

fn read(
    consumer: &Consumer,
    topic: &str,
    partition: i32,
    offsets: Range<i64>,
    mut visit: impl FnMut(&BorrowedMessage<'_>),
) -> KafkaResult<()> {
    use RDKafkaErrorCode::{AutoOffsetReset, OperationTimedOut, TopicAuthorizationFailed};
    let mut assigned = TopicPartitionList::new();
    assigned.add_partition_offset(topic, partition, Offset::Offset(offsets.start))?;
    consumer.assign(&assigned)?;
    let mut progress = Instant::now();
    while progress.elapsed() < STALL_TIMEOUT {
        match consumer.poll(POLL_TIMEOUT) {
            Some(Ok(record)) if record.offset() < offsets.end => {
                visit(&record);
                progress = Instant::now();
            }
            Some(Ok(_) | Err(KafkaError::PartitionEOF(_))) => return Ok(()),
            Some(Err(error @ KafkaError::MessageConsumption(AutoOffsetReset | TopicAuthorizationFailed))) => {
                return Err(error);
            }
            // The client also reports failed connections to other Kafka brokers.
            Some(Err(_)) | None => {}
        }
    }
    Err(KafkaError::MessageConsumption(OperationTimedOut))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rdkafka::message::{Header, OwnedHeaders};
    use rdkafka::mocking::MockCluster;
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

    const HEADER: &str = "1 mq/demo@ba7816bf ff demo 0";

    fn writer() -> Writer {
        let installation = Installation::cluster("mq", "demo", &[b"abc".to_vec()]);
        Writer { installation, member: "demo 0".to_owned(), incarnation: 255 }
    }

    #[test]
    fn the_header_has_a_fixed_format() {
        assert_eq!(writer().encode(), HEADER);
        assert_eq!(Writer::decode(HEADER.as_bytes()), Some(writer()));
        for invalid in ["", "2 a ff b", "1 a", "1 a x b"] {
            assert_eq!(Writer::decode(invalid.as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn the_newest_header_identifies_the_writer() {
        let kafka = MockCluster::new(1).unwrap();
        kafka.create_topic("t.state", 1, 1).unwrap();
        let producer: BaseProducer = rdkafka::ClientConfig::new()
            .set("bootstrap.servers", kafka.bootstrap_servers())
            .create()
            .unwrap();
        let append = |count, key, value: &str| {
            for _ in 0..count {
                let headers = OwnedHeaders::new().insert(Header { key, value: Some(value) });
                producer
                    .send(BaseRecord::to("t.state").key("key").payload("value").headers(headers))
                    .unwrap();
            }
            producer.flush(STALL_TIMEOUT).unwrap();
        };
        let settings = ClientSettings::plaintext(kafka.bootstrap_servers());
        let last = || {
            last_write(&settings, &Topics::new("t"), 0, 1 << 20)
                .unwrap()
                .map(|last| (last.writer, last.offset))
        };
        assert_eq!(last(), None);

        append(1, WRITER_HEADER, "1 standalone 1 previous");
        append(1, WRITER_HEADER, HEADER);
        append(2_000, "other", "");
        assert_eq!(last(), Some((writer(), 2_001)));

        append(1, STAMP_HEADER, "1 0 2 1 ");
        assert_eq!(last(), None);
    }
}
