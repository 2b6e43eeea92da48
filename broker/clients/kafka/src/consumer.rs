//! Consumers that are assigned their partitions explicitly, and queries for where a partition begins and ends. Nothing
//! here joins a consumer group or commits an offset.

use crate::context::Context;
use crate::settings::{ClientSettings, RoleConfig};
use rdkafka::client::{Client, ClientContext};
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How soon a paused fetch continues. With the default of one second a reader far behind the end would get no more than a
/// full queue per second.
const FETCH_PAUSE_MS: &str = "10";
/// Time limit of one query for watermarks, including its repeats.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before a query is repeated that failed because the leader was changing.
const QUERY_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Time limit of [`end_offsets`].
const END_OFFSETS_MAX: Duration = Duration::from_secs(2);
/// Time limit of [`connect_to_leader`]: about what it can save.
const LEADER_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Events that [`serve`] handles at most; it costs nothing where there are none.
const EVENTS_MAX: usize = 16;

/// Reads partitions that it is assigned.
pub type Consumer = BaseConsumer<Context>;

/// What a consumer sees of transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Everything, also what an open transaction wrote.
    Uncommitted,
    /// Only what was committed. The end that it reports is the last stable offset.
    Committed,
}

/// How much a consumer fetches at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fetch {
    /// Little, because a reader that looks for single records fetches in many places.
    Little,
    /// Much, for a reader that takes whole partitions.
    Much,
}

impl Fetch {
    /// Bytes that one answer brings of a partition; one batch may be larger. Then the KiB and the records that the queue of a
    /// partition holds before fetching it pauses. Each record takes about 400 bytes more than its size.
    fn limits(self) -> [usize; 3] {
        match self {
            Self::Little => [262_144, 1_024, 8_192],
            Self::Much => [1_048_576, 4_096, 100_000],
        }
    }
}

/// How an [`assigned_consumer`] reads.
#[derive(Debug, Clone, Copy)]
pub struct ReaderOptions<'a> {
    /// Kafka knows the client as `tidemill-<role>`.
    pub role: &'a str,
    /// librdkafka insists on the name of a consumer group, although none is joined.
    pub group: &'a str,
    pub isolation: Isolation,
    /// `max.message.bytes` of the topics.
    pub message_bytes_max: usize,
    /// How long Kafka holds a fetch that finds nothing. It does not delay data.
    pub fetch_wait: Duration,
    pub fetch: Fetch,
}

pub(crate) fn consumer<'a>(
    settings: &'a ClientSettings,
    role: &str,
    isolation: Isolation,
    message_bytes_max: usize,
) -> RoleConfig<'a> {
    let mut config = settings.config(role);
    let receive_bytes_max = (2 * message_bytes_max).clamp(100_000_000, 1_000_000_000);
    config
        .set(
            "isolation.level",
            match isolation {
                Isolation::Uncommitted => "read_uncommitted",
                Isolation::Committed => "read_committed",
            },
        )
        .set("auto.offset.reset", "error")
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        // A wrong one is an error of the partition. librdkafka goes on behind it, so readers have to go back.
        .set("check.crcs", "true")
        .set("receive.message.max.bytes", receive_bytes_max.to_string())
        .set("message.max.bytes", message_bytes_max.to_string());
    config
}

/// A consumer that reports the end of a partition and refuses an offset that does not exist, instead of going elsewhere.
///
/// # Errors
///
/// If librdkafka cannot start the client.
pub fn assigned_consumer(
    settings: &ClientSettings,
    options: ReaderOptions<'_>,
) -> KafkaResult<Arc<Consumer>> {
    let ReaderOptions { role, group, isolation, message_bytes_max, fetch_wait, fetch } = options;
    let [fetch_bytes, ahead_kib, ahead_records] = fetch.limits();
    // A partition that pauses is left out of the next fetch, which may take `fetch_wait`. Large records must not do that each time.
    let ahead_kib = ahead_kib + 2 * message_bytes_max / 1_024;
    let mut config = consumer(settings, role, isolation, message_bytes_max);
    config
        .set("group.id", group)
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", fetch_wait.as_millis().to_string())
        .set("fetch.message.max.bytes", fetch_bytes.to_string())
        .set("queued.max.messages.kbytes", ahead_kib.to_string())
        .set("queued.min.messages", ahead_records.to_string())
        .set("fetch.queue.backoff.ms", FETCH_PAUSE_MS);
    start(config, settings.context())
}

/// Blocks during the first token request.
pub(crate) fn start(config: RoleConfig<'_>, context: Context) -> KafkaResult<Arc<Consumer>> {
    let consumer = config.create(context.clone())?;
    context.wait_for_token();
    Ok(consumer)
}

/// Connects a new client to the leader of `partition`. A client without a known leader delays each request by half a
/// second or more. Blocks.
pub fn connect_to_leader<C: ClientContext>(client: &Client<C>, topic: &str, partition: i32) {
    // The next request reports any failure.
    let _ = client.fetch_watermarks(topic, partition, LEADER_CONNECT_TIMEOUT);
}

/// Adds the bootstrap servers to a consumer that has no brokers. Call it at least once a second while reading.
pub fn rebootstrap_if_needed(consumer: &Consumer) {
    consumer.context().rebootstrap_if_needed(consumer.client());
}

/// Handles the events of a consumer that reads nothing. Call it before each query.
pub fn serve(consumer: &Consumer) {
    rebootstrap_if_needed(consumer);
    for _ in 0..EVENTS_MAX {
        let _ = consumer.poll(Duration::ZERO);
    }
}

/// A consumer that reads nothing: for [`watermarks`], which then returns the high watermark, the end of everything
/// written, whether or not its transaction ended.
///
/// # Errors
///
/// If librdkafka cannot start the client.
pub fn watermark_probe(settings: &ClientSettings, message_bytes_max: usize) -> KafkaResult<Arc<Consumer>> {
    let mut config = consumer(settings, "probe", Isolation::Uncommitted, message_bytes_max);
    // A connection that did not answer in time is not used for the next query.
    config.set("socket.timeout.ms", QUERY_TIMEOUT.as_millis().to_string());
    start(config, settings.context())
}

/// First offset and end of `partition`, asked from its leader. The end is the high watermark for a consumer that reads
/// uncommitted, else the last stable offset. Blocks, at most about 5 s.
///
/// # Errors
///
/// The error that Kafka returns; while the leader changes, the query is repeated first.
pub fn watermarks<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    topic: &str,
    partition: i32,
) -> KafkaResult<(i64, i64)> {
    let deadline = Instant::now() + QUERY_TIMEOUT;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        match consumer.fetch_watermarks(topic, partition, left) {
            Err(error) if is_leader_changing(&error) && left > QUERY_RETRY_DELAY => {
                std::thread::sleep(QUERY_RETRY_DELAY)
            }
            answer => return answer,
        }
    }
}

/// The end offsets of `partitions`, with one request to each leader. Omits partitions with an error. Blocks for up to 2 s.
///
/// # Errors
///
/// If a leader is unknown or does not respond.
pub fn end_offsets(
    consumer: &Consumer,
    topic: &str,
    partitions: &BTreeSet<u16>,
) -> KafkaResult<BTreeMap<u16, u64>> {
    end_offsets_within(consumer, topic, partitions, END_OFFSETS_MAX)
}

pub(crate) fn end_offsets_within(
    consumer: &Consumer,
    topic: &str,
    partitions: &BTreeSet<u16>,
    limit: Duration,
) -> KafkaResult<BTreeMap<u16, u64>> {
    let mut wanted = TopicPartitionList::with_capacity(partitions.len());
    for &partition in partitions {
        wanted.add_partition_offset(topic, partition.into(), Offset::End)?;
    }
    let response = consumer.offsets_for_times(wanted, limit)?;
    let valid = response.elements().into_iter().filter(|one| one.error().is_ok());
    Ok(valid
        .filter_map(|one| Some((one.partition().try_into().ok()?, one.offset().to_raw()?.try_into().ok()?)))
        .collect())
}

/// The topics were checked when the program started, so an unknown one is unknown only temporarily.
fn is_leader_changing(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            RDKafkaErrorCode::NotLeaderForPartition
                | RDKafkaErrorCode::LeaderNotAvailable
                | RDKafkaErrorCode::OffsetNotAvailable
                | RDKafkaErrorCode::FencedLeaderEpoch
                | RDKafkaErrorCode::UnknownLeaderEpoch
                | RDKafkaErrorCode::BrokerTransportFailure
                | RDKafkaErrorCode::UnknownPartition
                | RDKafkaErrorCode::UnknownTopic
                | RDKafkaErrorCode::UnknownTopicOrPartition
        )
    )
}
