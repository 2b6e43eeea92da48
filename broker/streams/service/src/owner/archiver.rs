//! Writes segments, trims the log and sweeps the archive. One after the other, so that no sweep meets a segment that is being
//! written.

use super::fetch::FetchError;
use super::monitor::{Count, Work};
use super::served::{ServedPartition, TICK};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_archive::{Archive, ArchiveError, Listed};
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::stream::key::Address;
use tidemill_core::stream::partition::{StreamPartition, Sweep};
use tidemill_core::stream::segment::{Segment, SegmentName};
use tidemill_runtime::clock::calendar_ms;
use tokio::time::{Instant, sleep};

pub(super) const RETRY: Duration = Duration::from_secs(2);
const SWEEP_EVERY: Duration = Duration::from_secs(24 * 3_600);
/// Unknown files stay until an administrator acts, so the archive is not listed more often for them.
const SWEEP_UNKNOWN_EVERY: Duration = Duration::from_secs(60);

const CLAIM_EVERY: Duration = Duration::from_secs(600);

pub(super) async fn run(served: &ServedPartition) {
    let mut claim_at = Instant::now();
    let (mut every, mut trimmed, mut sweep_at) =
        (tidemill_runtime::tick::every(TICK), (0, 0), Instant::now());
    loop {
        trim(served, &mut trimmed).await;
        let Some(archive) = served.archive() else {
            every.tick().await;
            continue;
        };
        if served.with(|partition| partition.status().segments > 0) {
            archive.expect_segments();
            if Instant::now() >= claim_at {
                // The sweep and the uploads report an unavailable archive.
                let pause =
                    if claim(served, &archive).await.is_ok() { CLAIM_EVERY } else { SWEEP_UNKNOWN_EVERY };
                claim_at = Instant::now() + pause;
            }
        }
        // The first sweep also shows at once whether the archive can be reached.
        if served.with(StreamPartition::poll_sweep_due) || Instant::now() >= sweep_at {
            let (pause, reason) = match sweep(served, &archive).await {
                Ok(None) => (SWEEP_EVERY, None),
                Ok(unknown) => (SWEEP_UNKNOWN_EVERY, unknown),
                Err(error) => (RETRY, Some(error.to_string())),
            };
            sweep_at = Instant::now() + pause;
            served.tell(Work::Sweep, reason);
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
async fn trim(served: &ServedPartition, trimmed: &mut (u64, Offset)) {
    // After a truncation, a floor can be lower than the previous one.
    let (shift, floor) = served.with(|partition| (partition.shift(), partition.log_floor()));
    if (shift, floor) > *trimmed && !served.with(|partition| partition.is_end_lost()) && !is_held(served) {
        served.commit().await;
        if is_held(served) {
            return;
        }
        let failure = served.log.trim(served.address.partition, floor).await.err();
        if failure.is_none() {
            *trimmed = (shift, floor);
        }
        served.tell(Work::Trim, failure);
    }
}

/// Whether a backup reads the log and the archive.
fn is_held(served: &ServedPartition) -> bool {
    let parts = &served.owner.parts;
    parts.backups.is_held(parts.partitioning.group_of(served.address.home(parts.partitioning)))
}

/// False if none is due.
async fn write_segment(served: &ServedPartition, archive: &Archive) -> Result<bool, FetchError> {
    let number = served.address.partition;
    let Some((blocks, segment)) =
        served.with(|partition| partition.plan_segment(served.epoch.0, super::random()))
    else {
        return Ok(false);
    };
    // An archive that is away must not keep those of other streams from their turn.
    probe(served, archive).await?;
    let _turn = served.owner.writing.acquire().await;
    let mut runs = Vec::new();
    for block in &blocks {
        let run = match served.owner.cache.get(served.number, block.first) {
            Some(run) if run.offsets.end == block.end => run,
            Some(_) | None => Arc::new(served.blocks.read(served, block).await?.into_whole()?),
        };
        runs.push(run);
        tokio::task::yield_now().await;
    }
    let messages = runs.iter().map(|run| run.entries.len() as u64).sum();
    served.with(|partition| partition.begin_upload(segment.name));
    let upload = async {
        make_durable(served).await?;
        Ok::<_, FetchError>(archive.write(number, segment.name, runs).await?)
    };
    let seal = upload.await.inspect_err(|_| served.with(|partition| partition.discard_file(segment.name)))?;
    served.with(|partition| partition.handle_archived(Segment { seal, messages, ..segment }));
    served.count(Count::SegmentsWritten);
    Ok(true)
}

/// Renews the mark of this installation. Returns why no file may be deleted.
async fn claim(served: &ServedPartition, archive: &Archive) -> Result<Option<String>, ArchiveError> {
    let Some(defined) = served.defined() else { return Ok(Some("the stream was removed".to_owned())) };
    // A mark must not recreate the folder of an archive that is not mounted.
    probe(served, archive).await?;
    let other = archive.claim(served.address.partition, defined.installation, calendar_ms()).await?;
    Ok(other.map(|mark| {
        format!(
            "another installation has used the archive in the last 30 minutes, so no file is deleted; \
             if it has stopped permanently, wait or delete {mark}"
        )
    }))
}

/// Returns a health issue if unknown files or another installation prevent deletions.
async fn sweep(served: &ServedPartition, archive: &Archive) -> Result<Option<String>, FetchError> {
    let number = served.address.partition;
    let listed = list(served, archive).await?;
    let sweep = served.with(|partition| plan_sweep(partition, &listed));
    if !sweep.deletable.is_empty() {
        if let Some(issue) = claim(served, archive).await? {
            return Ok(Some(issue));
        }
        make_durable(served).await?;
        while is_held(served) {
            sleep(TICK).await;
        }
    }
    for file in &sweep.deletable {
        archive.delete(number, file).await?;
        served.count(Count::Swept);
    }
    served.with(|partition| partition.handle_swept(&sweep));
    let Some(example) = sweep.unknown.first() else { return Ok(None) };
    // For a former owner these are the files of its successor.
    served.commit().await;
    Ok(Some(format!(
        "the archive contains {} files written by another copy of this broker's data, such as {example}, \
         so no file is deleted; if this broker permanently replaces that copy, call POST \
         /v1/streams/{}/confirm-restore to delete those files permanently; never call it on a test copy",
        sweep.unknown.len(),
        served.name
    )))
}

/// Has the next sweep delete the unknown files. False if there are none.
pub(super) async fn confirm_restore(served: &ServedPartition) -> Result<bool, FetchError> {
    let Some(archive) = served.archive() else { return Ok(false) };
    let listed = list(served, &archive).await?;
    if served.with(|partition| plan_sweep(partition, &listed).unknown.is_empty()) {
        return Ok(false);
    }
    if let Some(issue) = claim(served, &archive).await? {
        return Err(FetchError::Unavailable(issue));
    }
    let count = served.with(|partition| {
        let unknown = plan_sweep(partition, &listed).unknown;
        unknown.iter().for_each(|name| partition.discard_file(*name));
        unknown.len()
    });
    served.commit().await;
    tracing::warn!(stream = served.name, files = count, "restore confirmed; deleting unknown archive files");
    Ok(count > 0)
}

/// An archive whose whole folder is missing is unavailable, not empty.
pub(super) async fn list(served: &ServedPartition, archive: &Archive) -> Result<Vec<Listed>, ArchiveError> {
    let listed = archive.list(served.address.partition).await?;
    if listed.is_empty() {
        probe(served, archive).await?;
    }
    Ok(listed)
}

async fn probe(served: &ServedPartition, archive: &Archive) -> Result<(), ArchiveError> {
    if served.with(|partition| partition.readable_segments().next().is_some()) {
        archive.check_folder().await
    } else {
        archive.probe().await
    }
}

async fn make_durable(served: &ServedPartition) -> Result<(), FetchError> {
    served.commit().await;
    let Some(recovery) = served.log.local_recovery() else { return Ok(()) };
    recovery.sync_state().await.map_err(|error| FetchError::Unavailable(error.to_string()))
}

fn plan_sweep(partition: &StreamPartition, listed: &[Listed]) -> Sweep {
    partition.plan_sweep(listed.iter().map(|listed| (listed.file.as_str(), listed.modified_ms)))
}

/// The files to delete with a stream: none if another copy of the state uses the archive.
pub(super) fn own_files(partition: &StreamPartition, address: &Address, listed: &[Listed]) -> Vec<String> {
    if !plan_sweep(partition, listed).unknown.is_empty() {
        tracing::error!(
            stream = %address.stream,
            partition = address.partition.0,
            "keeping the archive of a deleted stream because another copy of this broker's data wrote to it"
        );
        return Vec::new();
    }
    let is_own =
        |file: &String| SegmentName::parse(file).is_some_and(|name| name.identity == partition.identity());
    listed.iter().map(|listed| listed.file.clone()).filter(is_own).collect()
}

/// Deletes the files of a stream that is deleted.
pub(super) async fn empty(
    archive: &Archive,
    partition: Partition,
    installation: u64,
    own_files: impl Fn(&[Listed]) -> Vec<String>,
) -> Result<(), ArchiveError> {
    let files = own_files(&archive.list(partition).await?);
    if let Some(mark) = archive.claim(partition, installation, calendar_ms()).await? {
        tracing::error!(mark, "keeping the archive of a deleted stream because another installation uses it");
        return Ok(());
    }
    for file in files {
        archive.delete(partition, &file).await?;
    }
    archive.release(partition).await
}
