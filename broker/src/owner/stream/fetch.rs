//! Brings runs into memory: blocks from the log, row groups from the archive.

use super::board::{Count, Work};
use super::served::Served;
use crate::log::{LogReader, ReadError, ReadEvent, StoredRecord};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidemill_archive::ArchiveError;
use tidemill_core::partition::Offset;
use tidemill_core::stream::entry::{Logged, Place, Run};
use tidemill_core::stream::manifest::{Block, Source};
use tidemill_core::stream::segment::Segment;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use xxhash_rust::xxh3::xxh3_64;

/// Fetches at once from the log, and as many from the archive. Those of one block or segment wait for each other, and mostly
/// find their run in the cache then.
const LANES: usize = 4;
/// A new reader costs Kafka half a second, so one is kept for whoever reads the next block.
const READER_IDLE: Duration = Duration::from_secs(5);
/// How long the status names damage after a reader has met it.
const DAMAGE_TOLD: Duration = Duration::from_secs(600);
const BLOCK_WAIT: Duration = Duration::from_secs(8);

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("{0}")]
    Unavailable(String),
    #[error("{reason}")]
    Damaged {
        reason: String,
        behind: Offset,
        /// The log has other records at these offsets than before.
        is_replaced: bool,
    },
}

#[derive(Default)]
pub(super) struct Fetcher {
    log_lanes: [tokio::sync::Mutex<()>; LANES],
    archive_lanes: [tokio::sync::Mutex<()>; LANES],
    readers: Mutex<Vec<KeptReader>>,
    /// Of the last read of the archive, if that got no answer.
    unreached: Mutex<Option<Place>>,
    damage_met: Mutex<Option<Instant>>,
    /// Where the last reader of old messages stands.
    pub(super) reading_at: watch::Sender<Offset>,
}

struct KeptReader {
    reader: Box<dyn LogReader>,
    /// The end of its last block, and what it has read beyond.
    next: Offset,
    records: Vec<StoredRecord>,
    used: Instant,
}

impl Fetcher {
    /// `None` if the run has moved or is deleted meanwhile: look again.
    pub(super) async fn fetch(&self, served: &Served, place: Place) -> Result<Option<Arc<Run>>, FetchError> {
        let Some(source) = served.with(|partition| partition.source(place)) else { return Ok(None) };
        let (lanes, offset) = match (&source, place) {
            (Source::Log(block), _) => (&self.log_lanes, Some(block.first)),
            (Source::Archive(_), Place::At(offset)) => (&self.archive_lanes, Some(offset)),
            (Source::Archive(_), Place::After(_)) => (&self.archive_lanes, None),
        };
        let lane = usize::from(xxh3_64(&source.first().to_le_bytes()).to_le_bytes()[0]) % LANES;
        let _turn = lanes[lane].lock().await;
        if let Some(run) = offset.and_then(|offset| served.owner.cache.get(served.number, offset)) {
            return Ok(Some(run));
        }
        let fetched = match &source {
            Source::Log(block) => self.read_block(served, block).await,
            Source::Archive(segment) => read_segment(served, segment, place).await,
        };
        if fetched.is_err() && served.with(|partition| partition.source(place)) != Some(source) {
            return Ok(None);
        }
        let run = fetched.inspect_err(|_| served.count(Count::ReadsFailed))?;
        served.owner.cache.insert(served.number, Arc::clone(&run));
        Ok(Some(run))
    }

    pub(super) async fn read_block(&self, served: &Served, block: &Block) -> Result<Arc<Run>, FetchError> {
        let number = served.address.partition;
        let damaged = |reason: String| FetchError::Damaged {
            reason: format!("its log is damaged: {reason}"),
            is_replaced: false,
            behind: block.end,
        };
        let kept = self.readers.lock().extract_if(.., |kept| kept.next == block.first).next();
        let (mut reader, mut records) = kept.map_or_else(
            || (served.log.reader(number, block.first), Vec::new()),
            |kept| (kept.reader, kept.records),
        );
        let mut is_at_end = false;
        while !is_at_end && records.last().is_none_or(|record| record.offset + 1 < block.end) {
            match timeout(BLOCK_WAIT, reader.next()).await {
                Ok(Ok(ReadEvent::Records(more))) => records.extend(more),
                Ok(Ok(ReadEvent::End(end))) if end >= block.end => is_at_end = true,
                Ok(Ok(ReadEvent::End(end))) if served.with(|partition| partition.is_end_lost()) => {
                    return Err(damaged(format!("it ends at offset {end}")));
                }
                Ok(Ok(ReadEvent::End(_))) => {}
                Ok(Err(error @ (ReadError::OutOfRange { .. } | ReadError::Damaged { .. }))) => {
                    return Err(damaged(error.to_string()));
                }
                Ok(Err(error)) => return Err(FetchError::Unavailable(error.to_string())),
                Err(_) => return Err(FetchError::Unavailable("its log does not answer".into())),
            }
        }
        let inside = records.partition_point(|record| record.offset < block.end);
        let run = block
            .replay(number, records.drain(..inside).map(logged))
            .map_err(|error| damaged(error.to_string()))?;
        // Only a power cut may shorten a block.
        if served.log.is_shared()
            && run.entries.last().map_or(block.before, |entry| entry.timestamp) != block.last
        {
            let reason = format!("offsets {:?} of its log have other records than before", run.offsets);
            return Err(FetchError::Damaged { reason, behind: block.end, is_replaced: true });
        }
        // One that has told the end would wait for a record, also where the next block has none.
        if !is_at_end {
            let mut readers = self.readers.lock();
            readers.insert(0, KeptReader { reader, next: block.end, records, used: Instant::now() });
            readers.truncate(LANES);
        }
        Ok(Arc::new(run))
    }

    pub(super) fn note_damage(&self, served: &Served, reason: &str) {
        *self.damage_met.lock() = Some(Instant::now());
        served.tell(Work::Damage, Some(reason));
    }

    pub(super) fn tick(&self, served: &Served) {
        if self.damage_met.lock().take_if(|met| met.elapsed() >= DAMAGE_TOLD).is_some() {
            served.tell(Work::Damage, None::<&str>);
        }
        self.readers.lock().retain(|kept| kept.used.elapsed() < READER_IDLE);
    }

    /// Tries again, so that the trouble ends also if no reader comes back.
    pub(super) async fn probe(&self, served: &Served) {
        let Some(place) = self.unreached.lock().take() else { return };
        if self.fetch(served, place).await.is_ok() {
            served.tell(Work::Read, None::<&str>);
        }
    }

    /// Fetches the run behind the one that is being read. Its failure is met by whoever gets there.
    pub(super) async fn read_ahead(&self, served: &Served) {
        let mut reading_at = self.reading_at.subscribe();
        while reading_at.changed().await.is_ok() {
            let offset = *reading_at.borrow_and_update();
            let next = served.owner.cache.get(served.number, offset).map_or(offset, |run| run.offsets.end);
            drop(self.fetch(served, Place::At(next)).await);
        }
    }
}

async fn read_segment(served: &Served, segment: &Segment, place: Place) -> Result<Arc<Run>, FetchError> {
    let archive = served
        .archive()
        .ok_or_else(|| FetchError::Unavailable("its definition has lost its archive".into()))?;
    archive.expect_segments();
    served.count(Count::ArchiveReads);
    let read = archive.read(served.address.partition, segment, place).await;
    let is_away = matches!(read, Err(ArchiveError::Unavailable { .. }));
    *served.fetcher.unreached.lock() = is_away.then_some(place);
    served.tell(Work::Read, read.as_ref().err().filter(|_| is_away));
    Ok(Arc::new(read?))
}

impl From<ArchiveError> for FetchError {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Unavailable { .. } => Self::Unavailable(error.to_string()),
            ArchiveError::Damaged { behind, .. } => {
                Self::Damaged { reason: error.to_string(), behind, is_replaced: false }
            }
        }
    }
}

pub(super) fn logged(StoredRecord { offset, bytes, append_time_ms }: StoredRecord) -> Logged {
    Logged { offset, append_time_ms, bytes }
}
