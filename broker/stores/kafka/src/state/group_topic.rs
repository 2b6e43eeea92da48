//! Accesses and claims the state topic partitions of one partition group.

use super::StateTopic;
use super::marker::{self, Nonce};
use super::migrate::{self, FORMAT_KEY};
use super::stamp::{Stamp, stamped_key};
use crate::consumer_group;
use bytes::Bytes;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Header;
use rdkafka::producer::BaseRecord;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::topics::TopicId;
use tidemill_core::format::{OlderFormat, STORAGE_FORMAT};
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_kafka::state_writer::WRITER_HEADER;
use tidemill_kafka::{
    Consumer, Fetch, Isolation, ReaderOptions, Stored, TransactionalProducer, assigned_consumer,
    missing_right, watermarks,
};

/// Bound of one attempt to fence.
pub(super) const FENCE_MAX: Duration = Duration::from_secs(10);
/// How long Kafka holds a fetch that finds nothing.
const FETCH_WAIT: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub(super) struct GroupTopic {
    state: Arc<StateTopic>,
    name: String,
    group: PartitionGroup,
    /// Each with the key of its stamped record.
    pub(super) partitions: BTreeMap<Partition, Bytes>,
    log: Option<TopicId>,
}

/// The key of the marker in each partition.
pub(super) type Markers = BTreeMap<Partition, Vec<u8>>;

/// A producer that has fenced all others of its group, and what shows it in each partition.
pub(super) struct Claim {
    pub(super) producer: TransactionalProducer,
    pub(super) markers: Markers,
    /// Where the markers are.
    pub(super) stored: Stored,
}

impl Claim {
    pub(super) fn partitions(&self) -> impl Iterator<Item = Partition> {
        self.markers.keys().copied()
    }

    pub(super) fn marker(&self, partition: Partition) -> Option<&[u8]> {
        self.markers.get(&partition).map(Vec::as_slice)
    }
}

impl GroupTopic {
    pub(super) fn new(
        state: Arc<StateTopic>,
        group: PartitionGroup,
        partitions: Vec<Partition>,
        log: Option<TopicId>,
    ) -> Self {
        let name = state.settings.topics.state();
        let partitions =
            partitions.into_iter().map(|partition| (partition, stamped_key(partition))).collect();
        Self { state, name, group, partitions, log }
    }

    /// What this owner writes.
    pub(super) fn stamp(&self) -> Stamp {
        let settings = &self.state.settings;
        Stamp {
            format: STORAGE_FORMAT,
            partitions: settings.partitioning.partition_count(),
            log: self.log.clone(),
        }
    }

    /// Ends the broker if a newer release has written a state with this stamp.
    pub(super) fn check_format(&self, stamp: &Stamp) -> Result<(), String> {
        self.state.must_migrate(OlderFormat::Keep, stamp.format).map(drop)
    }

    /// Ends the broker if a state with this stamp was written for another number of partitions: sessions would be looked for
    /// in the wrong ones.
    pub(super) fn check_partitions(&self, stamp: Option<&Stamp>) -> Result<(), String> {
        let (name, configured) = (&self.name, usize::from(self.stamp().partitions));
        let stored = match stamp {
            Some(stamp) => stamp.partitions.into(),
            None => migrate::unstamped_partition_count(self)?,
        };
        if stored == configured {
            return Ok(());
        }
        let reason = format!(
            "{name} was written for {stored} partitions instead of {configured}, and kafka.partitions \
             cannot be changed"
        );
        self.state.check.refuse(reason.clone());
        Err(reason)
    }

    pub(super) fn state(&self) -> &StateTopic {
        &self.state
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn group(&self) -> PartitionGroup {
        self.group
    }

    /// Fences every other producer of the group, then writes a marker to each partition: everything that others committed
    /// is before it, and nothing of theirs ever comes behind it. `since` tells where an owner that has the group already
    /// wrote its first one.
    pub(super) fn claim(&self, nonce: Nonce, since: impl Fn(Partition) -> Option<i64>) -> KafkaResult<Claim> {
        self.claim_with(self.start_producer()?, nonce, since)
    }

    /// Starts a producer. It has no effect on other producers before [`Self::claim_with`].
    pub(super) fn start_producer(&self) -> KafkaResult<TransactionalProducer> {
        self.start_producer_of(self.group)
    }

    /// Like [`Self::start_producer`], with the transactional ID of `group`.
    pub(super) fn start_producer_of(&self, group: PartitionGroup) -> KafkaResult<TransactionalProducer> {
        let settings = &self.state.settings;
        let transactional_id = settings.topics.transactional_id(group.0);
        let bytes_max = settings.message_bytes_max();
        let producer = TransactionalProducer::start(&settings.client, "state", bytes_max, &transactional_id)?;
        if let Some(partition) = self.partitions.keys().next() {
            producer.connect_to_leader(&self.name, partition.0.into());
        }
        Ok(producer)
    }

    /// As [`Self::claim`], with a producer from [`Self::start_producer`].
    pub(super) fn claim_with(
        &self,
        producer: TransactionalProducer,
        nonce: Nonce,
        since: impl Fn(Partition) -> Option<i64>,
    ) -> KafkaResult<Claim> {
        producer.fence(FENCE_MAX)?;
        let marker = |partition: &Partition| (*partition, marker::encode(nonce, since(*partition)));
        let markers: BTreeMap<_, _> = self.partitions.keys().map(marker).collect();
        let records = markers.iter().map(|(partition, key)| self.record(*partition, key, None));
        // The previous owner accepts one skipped offset in its journal, so a claim takes at least two.
        let padding = marker::padding(Nonce::FIXED);
        let first = markers.keys().take(1).map(|partition| self.record(*partition, &padding, None));
        let stored = producer.write(first.chain(records), self.state.limits.stall_timeout)?;
        producer.commit(self.state.limits.stall_timeout)?;
        Ok(Claim { producer, markers, stored })
    }

    /// Writes markers that show the end of partitions of other groups. Their owners are not fenced.
    pub(super) fn mark_ends(
        &self,
        claim: &Claim,
        partitions: impl Iterator<Item = Partition>,
    ) -> KafkaResult<Markers> {
        let markers: Markers =
            partitions.map(|partition| (partition, marker::padding(Nonce::random()))).collect();
        let records = markers.iter().map(|(partition, key)| self.record(*partition, key, None));
        claim.producer.write(records, self.state.limits.stall_timeout)?;
        claim.producer.commit(self.state.limits.stall_timeout)?;
        Ok(markers)
    }

    pub(super) fn record<'a>(
        &'a self,
        partition: Partition,
        key: &'a [u8],
        value: Option<&'a [u8]>,
    ) -> BaseRecord<'a, [u8], [u8]> {
        let mut record = BaseRecord::to(&self.name).partition(partition.0.into()).key(key);
        if key == FORMAT_KEY || self.partitions.get(&partition).is_some_and(|stamped| stamped == key) {
            record = record.headers(self.stamp().headers());
        }
        if let Some(check) = self.state.installation.get()
            && (record.headers.is_some() || marker::owner_since(key, 0).is_some())
        {
            let header = Header { key: WRITER_HEADER, value: Some(&check.own().encode()) };
            record.headers = Some(record.headers.take().unwrap_or_default().insert(header));
        }
        match value {
            Some(value) => record.payload(value),
            None => record,
        }
    }

    /// The error, or the right that the user lacks.
    pub(super) fn why_not_written(&self, error: &KafkaError) -> String {
        let reason = error.to_string();
        missing_right(&reason, "Write", &self.name).unwrap_or(reason)
    }

    /// A client that reads what was committed.
    pub(super) fn start_reader(&self) -> KafkaResult<Arc<Consumer>> {
        let settings = &self.state.settings;
        let options = ReaderOptions {
            role: "state-reader",
            group: &consumer_group(&settings.topics.log()),
            isolation: Isolation::Committed,
            message_bytes_max: settings.message_bytes_max(),
            fetch_wait: FETCH_WAIT,
            fetch: Fetch::Much,
        };
        assigned_consumer(&settings.client, options)
    }

    /// What to do about a transaction that hides the state, if there is one.
    pub(super) fn open_transaction(&self) -> Option<String> {
        let reader = self.start_reader().ok()?;
        let probe = self.state.clients.probe();
        self.partitions.keys().find_map(|partition| {
            let (_, end) = watermarks(&probe, &self.name, partition.0.into()).ok()?;
            let (_, stable) = watermarks(&reader, &self.name, partition.0.into()).ok()?;
            let (name, partition) = (&self.name, partition.0);
            let connection = self.state.settings.client.connection_of_tools();
            (stable < end).then(|| {
                format!(
                    "; an open transaction blocks partition {partition} of {name} at offset {stable} of \
                     {end}: if this persists, find it with kafka-transactions.sh {connection} \
                     find-hanging, then run the abort command"
                )
            })
        })
    }
}

/// Closes a client that reads. That takes 100 ms, which nobody need wait for.
pub(super) fn close(reader: Arc<Consumer>) {
    std::thread::spawn(move || drop(reader));
}
