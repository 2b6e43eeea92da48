//! One producer of either kind.

use super::Shared;
use super::queue::Content;
use super::reports::Reports;
use bytes::Bytes;
use rdkafka::error::KafkaResult;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_core::partition::Partition;
use tidemill_kafka::{
    GaplessProducer, NativeProducer, ProducerEnd, Record, SHARED_REQUEST_BYTES_MAX, Timestamps,
};

/// With the default timeout, librdkafka would repeat a large request indefinitely on a slow link.
const SLOW_LINK_TIMEOUT: Duration = Duration::from_secs(300);

/// The `batch.size` for streams. Both producers have one batch of a partition in flight.
const LARGE_BATCH_BYTES: usize = 1_000_000;

pub(super) struct Client {
    pub(super) number: u32,
    pub(super) end: ProducerEnd,
    producer: Producer,
}

enum Producer {
    Native(NativeProducer),
    Librdkafka(GaplessProducer<Reports>),
}

impl Client {
    pub(super) fn start(shared: &Arc<Shared>, number: u32) -> KafkaResult<Arc<Self>> {
        let has_stalled = shared.has_stalled.load(Ordering::Relaxed);
        let is_large = shared.allows_large_batches.load(Ordering::Relaxed) && !has_stalled;
        let batch_bytes = if is_large { LARGE_BATCH_BYTES } else { SHARED_REQUEST_BYTES_MAX };
        let reports = Reports { number, batch_bytes, shared: Arc::clone(shared) };
        let settings = &shared.settings;
        let (role, bytes_max) = (&settings.role, settings.message_bytes_max);
        let mut client = settings.client.clone().with_batch_bytes(batch_bytes);
        if settings.is_external && has_stalled {
            client = client.with_socket_timeout(SLOW_LINK_TIMEOUT);
        }
        Ok(Arc::new(if shared.is_native {
            let report = move |report| reports.handle(report);
            let (producer, end) =
                NativeProducer::start(&client, role, &shared.topic, settings.partitions, bytes_max, report)?;
            Self { number, end, producer: Producer::Native(producer) }
        } else {
            let (producer, end) = GaplessProducer::start(&client, role, bytes_max, reports)?;
            Self { number, end, producer: Producer::Librdkafka(producer) }
        }))
    }

    /// Makes librdkafka connect without its usual delay.
    pub(super) fn connect(&self, topic: &str) {
        if let Producer::Librdkafka(producer) = &self.producer {
            producer.connect_to_leader(topic, 0);
        }
    }

    pub(super) fn send(
        &self,
        topic: &str,
        partition: Partition,
        sequence: u64,
        content: &Content,
        timestamps: Timestamps,
    ) -> KafkaResult<()> {
        let producer = match &self.producer {
            Producer::Native(producer) => {
                producer.send(partition.0, sequence, to_record(content));
                return Ok(());
            }
            Producer::Librdkafka(producer) => producer,
        };
        let (partition, id) = (i32::from(partition.0), sequence as usize);
        match content {
            Content::Log { key: None, record } => producer.send(topic, partition, id, record),
            Content::Log { key: Some(key), record } => {
                producer.send_keyed(topic, partition, id, key.topic.as_str(), record, key.deletes)
            }
            Content::Journal { key, value } => producer.send_keyed(topic, partition, id, key, value, false),
            Content::External(record) => {
                producer.send_external(topic, partition, id, &**record, timestamps.of(&**record))
            }
        }
    }
}

fn to_record(content: &Content) -> Record {
    match content {
        Content::Log { key: None, record } => Record::Log { key: None, value: record.clone() },
        Content::Log { key: Some(compaction), record } => {
            let key = Bytes::copy_from_slice(compaction.topic.as_str().as_bytes());
            if compaction.deletes {
                Record::Tombstone { key, header: record.clone() }
            } else {
                Record::Log { key: Some(key), value: record.clone() }
            }
        }
        Content::Journal { key, value } => Record::Log { key: Some(key.clone()), value: value.clone() },
        Content::External(record) => Record::External(Arc::clone(record)),
    }
}
