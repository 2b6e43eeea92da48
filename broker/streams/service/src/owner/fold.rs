//! Reads the head of a partition's log, each record once.

use super::block::logged;
use super::loss::END_LOST;
use super::monitor::{Count, Work};
use super::served::ServedPartition;
use std::time::Duration;
use tidemill_core::binary::FormatError;
use tidemill_core::partition::Offset;
use tidemill_core::record::have_same_producer;
use tidemill_core::stream::partition::StreamPartition;
use tidemill_core::stream::wake::WakeKey;
use tidemill_runtime::backoff::Backoff;
use tidemill_store::truncation::stays_below;
use tidemill_store::{ReadError, ReadEvent, StoredRecord};
use tokio::time::{MissedTickBehavior, interval, sleep};

const RETRY: Duration = Duration::from_millis(500);
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// What stops the reader at the head of the log.
#[derive(Default)]
pub(super) struct Head {
    /// Why the next record cannot be read.
    pub(super) corruption: Option<String>,
    /// An administrator has given up the corrupt records below this offset.
    pub(super) accepted_below: Offset,
}

/// Makes log and state fit together, and lets appends in. The identity is stored before anybody learns it.
pub(super) async fn prepare(served: &ServedPartition) {
    let number = served.address.partition;
    let attempt = || async {
        // A shared log has no unsynced records, and it may be unavailable.
        let Some(recovery) = served.log.local_recovery() else {
            served.commit().await;
            return Ok(());
        };
        let end = served.bounds().await?.end;
        served.with(|partition| partition.handle_cut(end));
        served.commit().await;
        // A leap would hide what is lost.
        if served.with(|partition| partition.is_end_lost()) {
            return Ok(());
        }
        let (folded, shift) = served.with(|partition| (partition.folded(), partition.shift()));
        recovery.skip_unsynced(number, folded - shift).await?;
        if served.bounds().await?.end < folded {
            mark_truncated(served).await;
        }
        Ok::<_, ReadError>(())
    };
    let mut backoff = Backoff::up_to(RETRY);
    loop {
        let failure = attempt().await.err();
        served.tell(Work::Load, failure.as_ref());
        if failure.is_none() {
            break;
        }
        backoff.wait().await;
    }
    if served.with(|partition| partition.is_end_lost()) {
        served.log.reject(number, &served.with_remedy(END_LOST));
    } else {
        served.log.admit(number);
    }
}

pub(super) async fn run(served: &ServedPartition) {
    while follow(served).await {
        served.tell(Work::Fold, Some(served.with_remedy(END_LOST)));
        let mut version = served.version.subscribe();
        let mut checks = interval(LOSS_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while served.with(|partition| partition.is_end_lost()) {
            tokio::select! {
                Ok(()) = version.changed() => {}
                _ = checks.tick() => served.revoke_truncation().await,
            }
        }
        // It commits the acceptance, on which the next timestamps depend.
        prepare(served).await;
    }
}

/// Folds until the log has lost its end. False if it stops for good.
async fn follow(served: &ServedPartition) -> bool {
    let shift = served.with(|partition| partition.shift());
    while !served.with(|partition| partition.is_end_lost()) {
        match has_other_records(served).await {
            Ok(false) => served.tell(Work::Fold, None::<&str>),
            Ok(true) => {
                mark_truncated(served).await;
                break;
            }
            Err(reason) => {
                served.tell(Work::Fold, Some(reason));
                sleep(RETRY).await;
                continue;
            }
        }
        let mut reader = served
            .log
            .follower(served.address.partition, served.with(|partition| partition.folded()) - shift);
        // The log was checked just before the first event.
        let mut is_fresh = true;
        loop {
            let (event, is_first) = (reader.next().await, std::mem::take(&mut is_fresh));
            served.tell(Work::Fold, event.as_ref().err());
            if event.is_ok() {
                served.head.lock().corruption = None;
            }
            match event {
                Ok(ReadEvent::Records(records)) => {
                    if !is_first && may_follow_truncation(served, &records) {
                        break;
                    }
                    if let Err(error) = fold(served, records) {
                        served.tell(
                            Work::Fold,
                            Some(format!("a newer release has written to the stream: {error}")),
                        );
                        return false;
                    }
                }
                Ok(ReadEvent::End(end)) if end + shift > served.with(|partition| partition.folded()) => {
                    served.with(|partition| partition.handle_end(end + shift))
                }
                Ok(ReadEvent::End(_)) => continue,
                Err(ReadError::OutOfRange { offset, start, .. }) => {
                    break go_on(served, offset + shift, start + shift).await;
                }
                Err(ref error @ ReadError::Damaged { offset, .. }) => {
                    break handle_corruption(served, offset + shift, error.to_string()).await;
                }
                Err(ReadError::Unavailable { .. } | ReadError::Closed) => {
                    break sleep(RETRY).await;
                }
            }
            served.wake_for(WakeKey::UNFILTERED);
            tokio::task::yield_now().await;
        }
    }
    true
}

/// Whether the log was cut off while nobody read it, and other brokers have filled it up again. The error is for people.
async fn has_other_records(served: &ServedPartition) -> Result<bool, String> {
    let Some(block) = served.with(|partition| partition.last_block()) else { return Ok(false) };
    served.blocks.drop_readers();
    match served.blocks.read(served, &block).await {
        Ok(read) if read.is_replaced => Ok(true),
        // This owner has trimmed the block during the read.
        Ok(_) if block.first < served.with(|partition| partition.seam()) => Ok(false),
        Ok(read) => {
            if let Err(error) = read.into_whole()
                && !served.log.capabilities().foreign_records
            {
                served.fetcher.note_damage(served, &error.to_string());
            }
            Ok(false)
        }
        Err(error) => {
            // The reader of the head deals with a log that is too short.
            let is_short = served.bounds().await.is_ok_and(|bounds| bounds.end < block.end);
            if is_short { Ok(false) } else { Err(error.to_string()) }
        }
    }
}

fn may_follow_truncation(served: &ServedPartition, records: &[StoredRecord]) -> bool {
    let runs = records.chunk_by(|first, second| have_same_producer(&first.bytes, &second.bytes));
    let records = runs.map(|run| run[0].bytes.clone());
    served.log.capabilities().reuses_offsets && served.with(|partition| partition.skips_a_sequence(records))
}

/// Waits, unless the loss of the corrupt record at `offset` is accepted.
async fn handle_corruption(served: &ServedPartition, offset: Offset, reason: String) {
    if offset >= served.head.lock().accepted_below {
        served.tell(Work::Fold, Some(served.with_remedy(&reason)));
        served.head.lock().corruption = Some(reason);
        return sleep(RETRY).await;
    }
    served.with(|partition| {
        partition.handle_end(offset + 1);
        partition.accept_gap(offset..offset + 1, served.owner.now().unix_ms);
    });
    served.commit().await;
}

fn fold(served: &ServedPartition, records: Vec<StoredRecord>) -> Result<(), FormatError> {
    served.with(|partition| {
        let shift = partition.shift();
        for record in records {
            if !partition.handle_record(logged(record, shift))? {
                served.count(Count::Dropped);
            }
        }
        Ok(())
    })
}

/// The log does not have `offset`.
async fn go_on(served: &ServedPartition, offset: Offset, start: Offset) {
    if offset < start {
        // A former owner stops here. Going on would give messages a second timestamp.
        served.commit().await;
        tracing::error!(stream = served.name, offset, start, "stream records were deleted externally");
        return served.with(|partition| partition.handle_trimmed(start));
    }
    let shift = served.with(|partition| partition.shift());
    if stays_below(&*served.log, served.address.partition, offset - shift).await {
        mark_truncated(served).await;
    }
}

async fn mark_truncated(served: &ServedPartition) {
    served.with(StreamPartition::mark_truncated);
    served.wake();
    served.commit().await;
}
