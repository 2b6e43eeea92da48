//! Writes segments, trims the log and sweeps the archive. One after the other, so that no sweep meets a segment that is being
//! written.

use super::board::{Count, Work};
use super::fetch::FetchError;
use super::served::{Served, TICK};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_archive::{Archive, ArchiveError};
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::stream::segment::{Segment, SegmentName};
use tokio::time::{Instant, sleep};

pub(super) const RETRY: Duration = Duration::from_secs(2);
const SWEEP_EVERY: Duration = Duration::from_secs(24 * 3_600);

pub(super) async fn run(served: &Served) {
    let (mut every, mut trimmed, mut sweep_at) = (crate::tick::every(TICK), 0, Instant::now());
    loop {
        trim(served, &mut trimmed).await;
        let Some(archive) = served.archive() else {
            every.tick().await;
            continue;
        };
        if served.with(|partition| partition.standing().segments > 0) {
            archive.expect_segments();
        }
        // The first sweep also shows at once whether the archive can be reached.
        if Instant::now() >= sweep_at {
            let failure = sweep(served, &archive).await.err();
            sweep_at = Instant::now() + if failure.is_some() { RETRY } else { SWEEP_EVERY };
            served.tell(Work::Sweep, failure);
        }
        served.fetcher.probe(served).await;
        let written = write_segment(served, &archive).await;
        served.is_archive_away.store(written.is_err(), Ordering::Relaxed);
        served.tell(Work::Archive, written.as_ref().err());
        match written {
            Ok(true) => {}
            Ok(false) => drop(every.tick().await),
            Err(_) => sleep(RETRY).await,
        }
    }
}

/// Only to a seam that is committed.
async fn trim(served: &Served, trimmed: &mut Offset) {
    let seam = served.with(|partition| partition.seam());
    if seam > *trimmed {
        served.commit().await;
        let failure = served.log.trim(served.address.partition, seam).await.err();
        if failure.is_none() {
            *trimmed = seam;
        }
        served.tell(Work::Trim, failure);
    }
}

/// False if none is due.
async fn write_segment(served: &Served, archive: &Archive) -> Result<bool, FetchError> {
    let number = served.address.partition;
    let Some((blocks, segment)) =
        served.with(|partition| partition.plan_segment(served.epoch.0, super::random()))
    else {
        return Ok(false);
    };
    // An archive that is away must not keep those of other streams from their turn.
    archive.probe().await?;
    let _turn = served.owner.writing.acquire().await;
    let mut runs = Vec::new();
    for block in &blocks {
        let run = match served.owner.cache.get(served.number, block.first) {
            Some(run) => run,
            None => served.fetcher.read_block(served, block).await?,
        };
        runs.push(run);
        tokio::task::yield_now().await;
    }
    let seal = archive.write(number, segment.name, runs).await?;
    served.with(|partition| partition.handle_archived(Segment { seal, ..segment }));
    served.count(Count::SegmentsWritten);
    Ok(true)
}

async fn sweep(served: &Served, archive: &Archive) -> Result<(), FetchError> {
    let number = served.address.partition;
    let sweep = served.with(|partition| partition.plan_sweep(served.epoch.0));
    let mut files = archive.list(number).await?;
    files.retain(|listed| sweep.takes(&listed.file, listed.modified_ms));
    if files.is_empty() {
        return Ok(());
    }
    served.commit().await;
    served.log.sync_state().await.map_err(|error| FetchError::Unavailable(error.to_string()))?;
    for listed in files {
        archive.delete(number, &listed.file).await?;
        served.count(Count::Swept);
    }
    Ok(())
}

/// Deletes the files of a stream that is deleted.
pub(super) async fn empty(
    archive: &Archive,
    partition: Partition,
    identity: u32,
) -> Result<(), ArchiveError> {
    for listed in archive.list(partition).await? {
        if SegmentName::parse(&listed.file).is_some_and(|name| name.identity == identity) {
            archive.delete(partition, &listed.file).await?;
        }
    }
    Ok(())
}
