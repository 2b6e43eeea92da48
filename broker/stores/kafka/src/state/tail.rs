//! Reads one partition of the state topic sequentially. Other partitions can share the consumer.

use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer as _;
use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message as _};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_core::partition::Partition;
use tidemill_kafka::{Consumer, Context, connect_to_leader, rebootstrap_if_needed};

/// Bound of one wait for a record.
const POLL_MAX: Duration = Duration::from_millis(100);
/// Most records of one [`Tail::read_fetched`].
const FETCHED_MAX: usize = 100_000;

pub(super) struct Tail {
    consumer: Arc<Consumer>,
    queue: PartitionQueue<Context>,
    stall_timeout: Duration,
}

impl Tail {
    /// Starts to fetch `partition` at `from`. Each wait for a record ends with an error after `stall_timeout`.
    pub(super) fn attach(
        consumer: &Arc<Consumer>,
        topic: &str,
        partition: Partition,
        from: rdkafka::Offset,
        stall_timeout: Duration,
    ) -> KafkaResult<Self> {
        connect_to_leader(consumer.client(), topic, partition.0.into());
        let mut assigned = TopicPartitionList::with_capacity(1);
        assigned.add_partition_offset(topic, partition.0.into(), from)?;
        // The queue is split off first, so that not one record goes to the shared queue.
        let queue = consumer
            .split_partition_queue(topic, partition.0.into())
            .ok_or_else(|| KafkaError::Subscription(topic.to_owned()))?;
        consumer.incremental_assign(&assigned)?;
        Ok(Self { consumer: Arc::clone(consumer), queue, stall_timeout })
    }

    /// Reads until the record with the key `marker`; returns its offset. Only this shows the end: a Kafka broker that was
    /// elected a moment ago, or one that does not know yet that it is not the leader, may name a lower one.
    pub(super) fn read_to_marker(
        &self,
        marker: &[u8],
        mut visit: impl FnMut(&BorrowedMessage<'_>),
    ) -> KafkaResult<i64> {
        loop {
            let Some(record) = self.next()? else { continue };
            if record.key() == Some(marker) {
                return Ok(record.offset());
            }
            visit(&record);
        }
    }

    /// Reads what Kafka shows at this moment.
    pub(super) fn read_to_end(&self, mut visit: impl FnMut(&BorrowedMessage<'_>)) -> KafkaResult<()> {
        while let Some(record) = self.next()? {
            visit(&record);
        }
        Ok(())
    }

    /// Reads records that the client has already fetched, without waiting.
    pub(super) fn read_fetched(&self, mut visit: impl FnMut(&BorrowedMessage<'_>)) -> KafkaResult<()> {
        self.serve_client();
        for polled in std::iter::from_fn(|| self.queue.poll(Duration::ZERO)).take(FETCHED_MAX) {
            match polled {
                Ok(record) => visit(&record),
                Err(KafkaError::PartitionEOF(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Handles the events that concern no single partition. Connections come and go.
    fn serve_client(&self) {
        rebootstrap_if_needed(&self.consumer);
        while let Some(event) = self.consumer.poll(Duration::ZERO) {
            if let Err(error) = event {
                tracing::debug!(%error, "Kafka consumer error while reading the state");
            }
        }
    }

    /// The next record; `None` each time the end is reached. After an error a client may go on behind records that it could
    /// not read, so it must not be used any more.
    fn next(&self) -> KafkaResult<Option<BorrowedMessage<'_>>> {
        let mut waiting = None;
        loop {
            match self.queue.poll(POLL_MAX) {
                Some(Ok(record)) => return Ok(Some(record)),
                Some(Err(KafkaError::PartitionEOF(_))) => return Ok(None),
                Some(Err(error)) => return Err(error),
                None => {}
            }
            self.serve_client();
            if waiting.get_or_insert_with(Instant::now).elapsed() + POLL_MAX > self.stall_timeout {
                return Err(KafkaError::MessageConsumption(RDKafkaErrorCode::OperationTimedOut));
            }
        }
    }
}
