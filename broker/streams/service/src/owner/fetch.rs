//! Brings runs into memory: blocks from the log, row groups from the archive.

use super::monitor::{Count, Work};
use super::served::ServedPartition;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidemill_archive::ArchiveError;
use tidemill_core::partition::Offset;
use tidemill_core::stream::entry::{Place, Run};
use tidemill_core::stream::manifest::Source;
use tidemill_core::stream::segment::Segment;
use tokio::sync::watch;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// Fetches at once from the log, and as many from the archive. Those of one block or segment wait for each other, and mostly
/// find their run in the cache then.
const LANES: usize = 4;
/// How long the status names damage after a reader has met it.
const DAMAGE_TOLD: Duration = Duration::from_secs(600);

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("{0}")]
    Unavailable(String),
    #[error("{reason}")]
    Damaged { reason: String, behind: Offset },
}

#[derive(Default)]
pub(super) struct Fetcher {
    log_lanes: [tokio::sync::Mutex<()>; LANES],
    archive_lanes: [tokio::sync::Mutex<()>; LANES],
    /// The first offsets of the segments in which a read has found damage.
    pub(super) damaged_segments: Mutex<BTreeSet<Offset>>,
    /// Of the last read of the archive, if that got no answer.
    unreached: Mutex<Option<Place>>,
    damage_met: Mutex<Option<Instant>>,
    /// Where the last reader of old messages stands.
    pub(super) reading_at: watch::Sender<Offset>,
}

impl Fetcher {
    /// `None` if the run has moved or is deleted meanwhile: look again.
    pub(super) async fn fetch(
        &self,
        served: &ServedPartition,
        place: Place,
    ) -> Result<Option<Arc<Run>>, FetchError> {
        let source = served.with(|partition| match place {
            Place::At(offset) if partition.gap_at(offset).is_some() => None,
            Place::At(_) | Place::After(_) => partition.source(place),
        });
        let Some(source) = source else { return Ok(None) };
        let (lanes, offset) = match (&source, place) {
            (Source::Log(_), Place::At(offset)) => (&self.log_lanes, Some(offset)),
            (Source::Log(block), Place::After(_)) => (&self.log_lanes, Some(block.first)),
            (Source::Archive(_), Place::At(offset)) => (&self.archive_lanes, Some(offset)),
            (Source::Archive(_), Place::After(_)) => (&self.archive_lanes, None),
        };
        let lane = usize::from(xxh3_64(&source.first().to_le_bytes()).to_le_bytes()[0]) % LANES;
        let _turn = lanes[lane].lock().await;
        // The cache may have only a part of a corrupt block.
        let fits = |run: &Arc<Run>| match place {
            Place::At(_) => true,
            Place::After(timestamp) => run.entries.last().is_some_and(|entry| entry.timestamp > timestamp),
        };
        if let Some(run) =
            offset.and_then(|offset| served.owner.cache.get(served.number, offset)).filter(fits)
        {
            return Ok(Some(run));
        }
        let fetched = match &source {
            Source::Log(block) => {
                served.blocks.read(served, block).await.and_then(|read| read.into_part(place).map(Arc::new))
            }
            // Its folder may be missing, too.
            Source::Archive(segment) if served.with(|partition| partition.is_lost(segment)) => {
                Err(FetchError::Damaged {
                    reason: "an archive segment is lost".into(),
                    behind: segment.name.end,
                })
            }
            Source::Archive(segment) => read_segment(served, segment, place).await,
        };
        if fetched.is_err() && served.with(|partition| partition.source(place)) != Some(source) {
            return Ok(None);
        }
        if let Err(FetchError::Damaged { behind, .. }) = fetched
            && let Some(gap) = served.with(|partition| partition.gap_at(behind.saturating_sub(1)))
            && matches!(place, Place::After(_))
        {
            // The search ends before the gap, so that the reader gets `missed`.
            return Ok(Some(Arc::new(Run { offsets: gap.start..gap.start, entries: Vec::new() })));
        }
        let run = fetched.inspect_err(|_| served.count(Count::ReadsFailed))?;
        served.owner.cache.insert(served.number, Arc::clone(&run));
        Ok(Some(run))
    }

    pub(super) fn note_damage(&self, served: &ServedPartition, reason: &str) {
        *self.damage_met.lock() = Some(Instant::now());
        served.tell(Work::Damage, Some(served.with_remedy(reason)));
    }

    pub(super) fn tick(&self, served: &ServedPartition) {
        if self.damage_met.lock().take_if(|met| met.elapsed() >= DAMAGE_TOLD).is_some() {
            served.tell(Work::Damage, None::<&str>);
        }
    }

    /// Tries again, so that the trouble ends also if no reader comes back.
    pub(super) async fn probe(&self, served: &ServedPartition) {
        let Some(place) = self.unreached.lock().take() else { return };
        if self.fetch(served, place).await.is_ok() {
            served.tell(Work::Read, None::<&str>);
        }
    }

    /// Fetches the run behind the one that is being read. Its failure is met by whoever gets there.
    pub(super) async fn read_ahead(&self, served: &ServedPartition) {
        let mut reading_at = self.reading_at.subscribe();
        while reading_at.changed().await.is_ok() {
            let offset = *reading_at.borrow_and_update();
            let next = served.owner.cache.get(served.number, offset).map_or(offset, |run| run.offsets.end);
            drop(self.fetch(served, Place::At(next)).await);
        }
    }
}

pub(super) async fn read_segment(
    served: &ServedPartition,
    segment: &Segment,
    place: Place,
) -> Result<Arc<Run>, FetchError> {
    let archive = served
        .archive()
        .ok_or_else(|| FetchError::Unavailable("the stream definition no longer has an archive".into()))?;
    archive.expect_segments();
    served.count(Count::ArchiveReads);
    let read = archive.read(served.address.partition, segment, place).await;
    let is_away = matches!(read, Err(ArchiveError::Unavailable { .. }));
    *served.fetcher.unreached.lock() = is_away.then_some(place);
    served.tell(Work::Read, read.as_ref().err().filter(|_| is_away));
    if matches!(read, Err(ArchiveError::Damaged { .. })) {
        served.fetcher.damaged_segments.lock().insert(segment.name.first);
    }
    Ok(Arc::new(read?))
}

impl From<ArchiveError> for FetchError {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Unavailable { .. } => Self::Unavailable(error.to_string()),
            ArchiveError::Damaged { behind, .. } => Self::Damaged { reason: error.to_string(), behind },
        }
    }
}
