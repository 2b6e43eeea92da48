//! What every store has to do, asked without a broker.

use super::servers::{PATIENCE, SECRET};
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::sync::Arc;
use tidemill_archive::{Archive, ArchiveError};
use tidemill_contract::streams::StreamArchive;
use tidemill_core::message::Message;
use tidemill_core::partition::Partition;
use tidemill_core::stream::entry::{Entry, Place, Run};
use tidemill_core::stream::segment::{Segment, SegmentName};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::topic::TopicName;
use tidemill_e2e::wait::until;

const PARTITION: Partition = Partition(1);
const NAME: SegmentName = SegmentName { first: 0, end: 100, epoch: 1, identity: 2, number: 3 };

/// Also waits until the store works.
pub(crate) async fn are_kept_and_their_damage_is_noticed(config: &StreamArchive) -> Result<()> {
    let run = build_run(80)?;
    let segment = write(config, PARTITION, &run).await?;
    // Its folder begins like that of partition 1.
    write(config, Partition(10), &build_run(1)?).await?;

    let first = answered(|| read(config, &segment, 0)).await??;
    let second = answered(|| read(config, &segment, first.offsets.end)).await??;
    ensure!([first.entries, second.entries].concat() == run.entries);
    let archive = open(config);
    let listed = answered(|| archive.list(PARTITION)).await??;
    let whole: Vec<_> = listed.iter().filter(|one| one.file == NAME.to_string()).collect();
    ensure!(whole.len() == 1 && whole[0].modified_ms > 1_700_000_000_000, "{listed:?}");

    write(config, PARTITION, &build_run(1)?).await?;
    let cut_off = answered(|| read(config, &segment, 0)).await?.err().context("read what is cut off")?;
    ensure!(cut_off.to_string().contains("bytes instead of"), cut_off);

    for one in listed.iter().chain(&listed) {
        answered(|| archive.delete(PARTITION, &one.file)).await??;
    }
    let missing = answered(|| read(config, &segment, 0)).await?.err().context("read what is deleted")?;
    ensure!(missing.to_string().contains("missing"), missing);
    let mistyped = StreamArchive { url: format!("{}-mistyped", config.url), ..config.clone() };
    let outcome = read(&mistyped, &segment, 0).await.map(drop);
    ensure!(matches!(outcome, Err(ArchiveError::Unavailable { .. })), "{outcome:?}");
    ensure!(answered(|| archive.list(Partition(2))).await??.is_empty());
    Ok(())
}

pub(crate) async fn a_missing_bucket_is_no_damage(config: &StreamArchive) -> Result<()> {
    let segment = write(config, PARTITION, &build_run(1)?).await?;
    let elsewhere = StreamArchive { url: config.url.replace("://archive", "://absent"), ..config.clone() };

    let outcome = read(&elsewhere, &segment, 0).await.map(drop);

    ensure!(matches!(outcome, Err(ArchiveError::Unavailable { .. })), "{outcome:?}");
    Ok(())
}

pub(crate) async fn changed_credentials_count_and_are_not_shown(config: &StreamArchive) -> Result<()> {
    let file = config.credentials_file.as_ref().context("a credentials file")?;
    let (archive, right) = (open(config), fs::read_to_string(file)?);
    answered(|| archive.list(PARTITION)).await??;

    fs::write(file, right.replace(SECRET, "hushwrongkey").replace("sig=", "sig=hush"))?;
    let refusal = until("a refusal", PATIENCE, || async {
        let error = archive.list(PARTITION).await.err().context("it is accepted")?.to_string();
        ensure!(error.contains("403 Forbidden"), error);
        Ok(Some(error))
    })
    .await?;
    println!("{refusal}");
    ensure!(!refusal.contains("hush"));

    fs::write(file, right)?;
    answered(|| archive.list(PARTITION)).await??;
    Ok(())
}

/// Asks again while the store is unavailable, which it can be at any time on a busy machine.
pub(crate) async fn answered<T, Call>(call: impl Fn() -> Call) -> Result<Result<T, ArchiveError>>
where
    Call: Future<Output = Result<T, ArchiveError>>,
{
    until("an answer of the store", PATIENCE, || async {
        match call().await {
            Err(error @ ArchiveError::Unavailable { .. }) => bail!(error),
            outcome => Ok(Some(outcome)),
        }
    })
    .await
}

fn open(config: &StreamArchive) -> Archive {
    Archive::new(config, "cluster", "files")
}

async fn read(config: &StreamArchive, segment: &Segment, offset: u64) -> Result<Run, ArchiveError> {
    open(config).read(PARTITION, segment, Place::At(offset)).await
}

async fn write(config: &StreamArchive, partition: Partition, run: &Arc<Run>) -> Result<Segment> {
    let archive = open(config);
    answered(|| archive.list(partition)).await??;
    let seal = answered(|| archive.write(partition, NAME, vec![Arc::clone(run)])).await??;
    Ok(Segment { name: NAME, seal, messages: 0, last: Timestamp::default() })
}

/// Messages of 64 KiB.
fn build_run(count: u64) -> Result<Arc<Run>> {
    let blank = Message::clearing(TopicName::parse("files")?, 0);
    let entry = |offset| Entry {
        offset,
        timestamp: Timestamp::new(1, offset, PARTITION, 0),
        message: Arc::new(Message { payload: super::noise(64 << 10).into(), ..blank.clone() }),
    };
    Ok(Arc::new(Run { offsets: NAME.first..NAME.end, entries: (0..count).map(entry).collect() }))
}
