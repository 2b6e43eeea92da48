//! Stores the queue index in the topic `<prefix>.index`, with the same partition numbers as the message log. Blocks are
//! written in the transaction that commits the state, and are read on demand.
//!
//! The index is optional: without a block, the log is read sequentially. A record that cannot be decoded is therefore
//! skipped, and a block that exceeds the record size is omitted.

mod block_cache;
mod pause;
mod record;

use super::KafkaSettings;
use super::clients::SharedClients;
use super::consumers::ConsumerSettings;
use super::source::Source;
use block_cache::{BlockCache, Found, Piece, Range, Step};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
pub(super) use pause::Pause;
use rdkafka::producer::BaseRecord;
use record::LogTopic;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::queue_index::{BLOCK_OFFSETS, Block};
use tidemill_kafka::Isolation;
use tidemill_store::queue_index::{BLOCKS_BYTES_MAX, Index, IndexWrite};
use tidemill_store::{Bounds, LogReader, ReadError, ReadEvent, StoredRecord};
use tokio::sync::watch;
use tracing::warn;

/// How long Kafka holds a fetch that finds nothing. Readers are here only for a moment, so the end of a partition has to be
/// told soon.
const FETCH_WAIT: Duration = Duration::from_millis(20);
/// Bound of one search.
const SEARCH_MAX: Duration = Duration::from_secs(10);
/// Bytes of blocks that are kept after they were read, of all partitions together, or one piece for each partition.
const KEPT_BYTES_MAX: usize = 32 << 20;
/// Offsets by which the log is trimmed further before the index is, too.
const TRIM_DISTANCE: Offset = 16 * BLOCK_OFFSETS;

pub(super) struct KafkaIndex {
    source: Arc<Source>,
    clients: Arc<SharedClients>,
    /// The name of the log's topic.
    log: String,
    /// Its id, once it was asked for.
    log_topic: Mutex<Option<LogTopic>>,
    /// Largest block that fits into a record.
    block_bytes_max: usize,
    caches: Mutex<BlockCaches>,
    /// Taken by who reads a partition. Others then find what was read.
    turns: Vec<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct BlockCaches {
    by_partition: BTreeMap<Partition, BlockCache>,
    evictions: usize,
}

impl KafkaIndex {
    /// `closed` is true when the log is closed for good.
    pub(super) fn new(
        settings: &Arc<KafkaSettings>,
        clients: Arc<SharedClients>,
        closed: watch::Receiver<bool>,
    ) -> Self {
        let reading = ConsumerSettings {
            topic: settings.topics.index(),
            role: "index-reader",
            isolation: Isolation::Committed,
            fetch_wait: FETCH_WAIT,
        };
        Self {
            source: Arc::new(Source::new(settings, Arc::clone(&clients), reading, closed)),
            clients,
            log: settings.topics.log(),
            log_topic: Mutex::new(None),
            block_bytes_max: settings.record_bytes_max().saturating_sub(record::OVERHEAD_BYTES),
            caches: Mutex::default(),
            turns: settings.partitioning.partitions().map(|_| tokio::sync::Mutex::default()).collect(),
        }
    }

    /// Deletes the records of the partitions that `writes` clears. That comes first, because queues must not go by blocks of
    /// records that are lost; blocks in the same commit are of the present log.
    pub(super) async fn clear(&self, writes: &[IndexWrite]) -> Result<(), ReadError> {
        for write in writes {
            if let IndexWrite::Clear { partition } = write {
                let Bounds { end, .. } = self.source.bounds(*partition).await?;
                self.source.trim(*partition, end).await?;
                self.forget(std::iter::once(*partition));
            }
        }
        Ok(())
    }

    /// The records that add the blocks of `writes`, each with its partition. Those that are too large are left out, and all
    /// while the log's topic has no known id.
    pub(super) async fn encode(&self, writes: &[IndexWrite]) -> Vec<(Partition, Bytes)> {
        let blocks = writes.iter().filter_map(|write| match write {
            IndexWrite::Block { partition, block } => Some((*partition, block)),
            IndexWrite::Trim { .. } | IndexWrite::Clear { .. } => None,
        });
        let blocks: Vec<_> = blocks.filter(|(_, block)| block.bytes.len() <= self.block_bytes_max).collect();
        let Some((first, _)) = blocks.first() else { return Vec::new() };
        match self.log_topic(*first).await {
            Ok(log) => blocks
                .into_iter()
                .map(|(partition, block)| (partition, record::encode(&log, block)))
                .collect(),
            Err(error) => {
                warn!(%error, "cannot write the queue index; queues read the message log instead");
                Vec::new()
            }
        }
    }

    /// What a producer sends for a block that was encoded.
    pub(super) fn record<'a>(
        &'a self,
        (partition, block): &'a (Partition, Bytes),
    ) -> BaseRecord<'a, [u8], [u8]> {
        BaseRecord::to(self.source.topic()).partition(partition.0.into()).payload(&block[..])
    }

    async fn log_topic(&self, partition: Partition) -> Result<LogTopic, ReadError> {
        if let Some(known) = self.log_topic.lock().clone() {
            return Ok(known);
        }
        let unavailable = |reason: String| ReadError::Unavailable { partition: partition.0, reason };
        let asked = self.clients.admin().topic_ids(std::slice::from_ref(&self.log)).await;
        let mut ids = asked.map_err(|error| unavailable(error.to_string()))?;
        let id = ids.remove(&self.log).ok_or_else(|| unavailable(format!("{} does not exist", self.log)))?;
        let topic = LogTopic(id.map(|id| id.0).unwrap_or_default().into());
        *self.log_topic.lock() = Some(topic.clone());
        Ok(topic)
    }

    /// These were committed here.
    pub(super) fn handle_committed(&self, writes: Vec<IndexWrite>) {
        let mut caches = self.caches.lock();
        for write in writes {
            match write {
                IndexWrite::Block { partition, block } => caches.of(partition).push(block),
                IndexWrite::Trim { partition, floor } => caches.of(partition).raise_floor(floor),
                // Done before the commit.
                IndexWrite::Clear { .. } => {}
            }
        }
    }

    /// Forgets what is known of `partitions`: other owners may have written since.
    pub(super) fn forget(&self, partitions: impl Iterator<Item = Partition>) {
        *self.log_topic.lock() = None;
        let mut caches = self.caches.lock();
        for partition in partitions {
            caches.by_partition.remove(&partition);
        }
    }

    /// Replaces the consumers.
    pub(super) fn renew(&self) {
        self.source.renew();
    }

    /// Deletes blocks that nobody needs after the log was trimmed up to `floor`, if it is worth a request.
    pub(super) async fn trim(&self, partition: Partition, floor: Offset) -> Result<(), ReadError> {
        if !self.caches.lock().of(partition).is_trim_due(floor, TRIM_DISTANCE) {
            return Ok(());
        }
        let Found { place, .. } = self.search(partition, floor).await?;
        self.source.trim(partition, place).await?;
        self.caches.lock().of(partition).trim(floor, place);
        Ok(())
    }

    async fn search(&self, partition: Partition, from: Offset) -> Result<Found, ReadError> {
        let searching = tokio::time::timeout(SEARCH_MAX, self.search_on(partition, from));
        searching.await.unwrap_or_else(|_| {
            let reason = format!("no index block was found within {SEARCH_MAX:?}");
            Err(ReadError::Unavailable { partition: partition.0, reason })
        })
    }

    async fn search_on(&self, partition: Partition, from: Offset) -> Result<Found, ReadError> {
        let turn = self.turns.get(usize::from(partition.0)).ok_or(ReadError::Closed)?;
        let _turn = turn.lock().await;
        loop {
            let step = self.caches.lock().of(partition).search(from);
            match step {
                Step::Found(found) => return Ok(found),
                Step::Measure => {
                    let Bounds { start, end } = self.source.bounds(partition).await?;
                    self.caches.lock().of(partition).measure(start, end);
                }
                Step::Read(range) => match self.read(partition, range).await {
                    Ok(piece) => self.caches.lock().add(partition, range, piece),
                    // It was trimmed, or is another topic.
                    Err(ReadError::OutOfRange { .. }) => self.caches.lock().of(partition).forget_places(),
                    Err(error) => return Err(error),
                },
            }
        }
    }

    async fn read(&self, partition: Partition, range: Range) -> Result<Piece, ReadError> {
        let log = self.log_topic(partition).await?;
        let mut reader = self.source.reader(partition, range.at);
        let (mut blocks, mut next, mut bytes) = (Vec::new(), range.at, 0);
        while bytes < BLOCKS_BYTES_MAX {
            let records = match reader.next().await? {
                ReadEvent::Records(records) => records,
                ReadEvent::End(_) => return Ok(Piece { blocks, next, is_last: true }),
            };
            for record in records {
                if record.offset >= range.until {
                    return Ok(Piece { blocks, next: range.until, is_last: false });
                }
                if bytes >= BLOCKS_BYTES_MAX {
                    break;
                }
                next = record.offset + 1;
                if let Some(block) = self.decode(partition, record, &log) {
                    bytes += block.bytes.len();
                    blocks.push(block);
                }
            }
        }
        Ok(Piece { blocks, next, is_last: false })
    }

    fn decode(&self, partition: Partition, record: StoredRecord, log: &LogTopic) -> Option<Block> {
        let StoredRecord { offset, bytes, .. } = record;
        match record::decode(bytes) {
            Ok((speaks_of, block)) => (speaks_of == *log).then_some(block),
            Err(error) => {
                let topic = self.source.topic();
                warn!(topic, partition = partition.0, offset, %error, "skipping an invalid index record");
                None
            }
        }
    }
}

impl BlockCaches {
    fn of(&mut self, partition: Partition) -> &mut BlockCache {
        self.by_partition.entry(partition).or_default()
    }

    /// Adds a piece, and forgets others if there are too many.
    fn add(&mut self, partition: Partition, range: Range, piece: Piece) {
        self.of(partition).add(range, piece);
        while self.by_partition.values().map(BlockCache::bytes).sum::<usize>() > KEPT_BYTES_MAX {
            // Any number will do that differs from one time to the next.
            self.evictions = self.evictions.wrapping_add(7_919);
            let largest = self.by_partition.values_mut().max_by_key(|cache| cache.bytes());
            if !largest.is_some_and(|cache| cache.evict(self.evictions)) {
                return;
            }
        }
    }
}

impl Index for KafkaIndex {
    fn blocks(
        self: Arc<Self>,
        partition: Partition,
        from: Offset,
    ) -> BoxFuture<'static, Result<Vec<Block>, ReadError>> {
        Box::pin(async move {
            let recent = self.caches.lock().of(partition).recent(from);
            match recent {
                Some(blocks) => Ok(blocks),
                None => Ok(self.search(partition, from).await?.blocks),
            }
        })
    }
}
