//! Reads the head of a partition's log, each record once.

use super::board::{Count, Work};
use super::fetch::{FetchError, logged};
use super::served::Served;
use crate::log::{ReadError, ReadEvent, StoredRecord};
use std::time::Duration;
use tidemill_core::binary::FormatError;
use tidemill_core::partition::Offset;
use tidemill_core::stream::partition::StreamPartition;
use tokio::time::sleep;

const RETRY: Duration = Duration::from_millis(500);
/// A former leader in Kafka may tell an end that is too low, but not so often.
const SHORT_LOOKS: usize = 6;
pub(super) const END_LOST: &str = "its log has lost its end, or was made again; read what is left, then delete the stream and make it again";

/// Makes log and state fit together, and lets appends in. The identity is stored before anybody learns it.
pub(super) async fn prepare(served: &Served) {
    let number = served.address.partition;
    let attempt = || async {
        // A log that several brokers share has no tail to lose, and may be away.
        if !served.log.is_shared() {
            let end = served.log.bounds(number).await?.end;
            served.with(|partition| partition.handle_cut(end));
        }
        served.commit().await;
        let folded = served.with(|partition| partition.folded());
        served.log.leap(number, folded).await?;
        if !served.log.is_shared() && served.log.bounds(number).await?.end < folded {
            lose_end(served).await;
        }
        Ok::<_, ReadError>(())
    };
    loop {
        let failure = attempt().await.err();
        served.tell(Work::Load, failure.as_ref());
        if failure.is_none() {
            break;
        }
        sleep(RETRY).await;
    }
    if !served.with(|partition| partition.is_end_lost()) {
        served.log.admit(number);
    }
}

pub(super) async fn run(served: &Served) {
    while !served.with(|partition| partition.is_end_lost()) {
        match has_other_records(served).await {
            Ok(false) => served.tell(Work::Fold, None::<&str>),
            Ok(true) => {
                lose_end(served).await;
                break;
            }
            Err(reason) => {
                served.tell(Work::Fold, Some(reason));
                sleep(RETRY).await;
                continue;
            }
        }
        let mut reader =
            served.log.reader(served.address.partition, served.with(|partition| partition.folded()));
        loop {
            let event = reader.next().await;
            served.tell(Work::Fold, event.as_ref().err());
            match event {
                Ok(ReadEvent::Records(records)) => {
                    if let Err(error) = fold(served, records) {
                        return served
                            .tell(Work::Fold, Some(format!("a newer release has written to it: {error}")));
                    }
                }
                Ok(ReadEvent::End(end)) if end > served.with(|partition| partition.folded()) => {
                    served.with(|partition| partition.handle_end(end))
                }
                Ok(ReadEvent::End(_)) => continue,
                Err(ReadError::OutOfRange { offset, start, .. }) => break go_on(served, offset, start).await,
                Err(ReadError::Unavailable { .. } | ReadError::Damaged { .. } | ReadError::Closed) => {
                    break sleep(RETRY).await;
                }
            }
            served.wake();
            tokio::task::yield_now().await;
        }
    }
    served.tell(Work::Fold, Some(END_LOST));
}

/// Whether the log was cut off while nobody read it, and other brokers have filled it up again. The error is for people.
async fn has_other_records(served: &Served) -> Result<bool, String> {
    let Some(block) = served.with(|partition| partition.last_block()).filter(|_| served.log.is_shared())
    else {
        return Ok(false);
    };
    match served.fetcher.read_block(served, &block).await {
        Err(FetchError::Unavailable(reason)) => {
            // The reader of the head deals with a log that is too short.
            let is_short =
                served.log.bounds(served.address.partition).await.is_ok_and(|bounds| bounds.end < block.end);
            if is_short { Ok(false) } else { Err(reason) }
        }
        read => Ok(matches!(read, Err(FetchError::Damaged { is_replaced: true, .. }))),
    }
}

fn fold(served: &Served, records: Vec<StoredRecord>) -> Result<(), FormatError> {
    served.with(|partition| {
        for record in records {
            if !partition.handle_record(logged(record))? {
                served.count(Count::Dropped);
            }
        }
        Ok(())
    })
}

/// The log does not have `offset`.
async fn go_on(served: &Served, offset: Offset, start: Offset) {
    if offset < start {
        // A former owner stops here. Going on would give messages a second timestamp.
        served.commit().await;
        tracing::error!(stream = served.name, offset, start, "somebody else has deleted records of a stream");
        return served.with(|partition| partition.handle_trimmed(start));
    }
    for _ in 0..SHORT_LOOKS {
        sleep(RETRY).await;
        if !served.log.bounds(served.address.partition).await.is_ok_and(|bounds| bounds.end < offset) {
            return;
        }
    }
    lose_end(served).await;
}

async fn lose_end(served: &Served) {
    served.with(StreamPartition::lose_end);
    served.commit().await;
}
