//! Reads blocks from the log, including the intact records of a corrupt or truncated block.

use super::fetch::FetchError;
use super::served::ServedPartition;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tidemill_core::partition::Offset;
use tidemill_core::stream::entry::{Logged, Place, Run};
use tidemill_core::stream::manifest::Block;
use tidemill_store::{LogReader, ReadError, ReadEvent, StoredRecord};
use tokio::time::{Instant, timeout};

const READERS_MAX: usize = 4;
/// A new reader costs Kafka half a second, so one is kept for whoever reads the next block.
const READER_IDLE: Duration = Duration::from_secs(5);
const BLOCK_WAIT: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(super) struct BlockReader {
    readers: Mutex<Vec<KeptReader>>,
    /// The blocks whose last read found holes, by their first offsets, each with the reason.
    pub(super) corrupt: Mutex<BTreeMap<Offset, String>>,
}

struct KeptReader {
    reader: Box<dyn LogReader>,
    shift: u64,
    /// The end of its last block, and what it has read beyond.
    next: Offset,
    records: Vec<Logged>,
    used: Instant,
}

/// What the log has of a block.
#[derive(Default)]
pub(super) struct BlockRead {
    pub(super) run: Run,
    /// Offsets that cannot be read and whose loss is not accepted, in order.
    pub(super) holes: Vec<Range<Offset>>,
    /// The log has other records than before in the last hole.
    pub(super) is_replaced: bool,
    reason: String,
}

impl BlockReader {
    pub(super) async fn read(
        &self,
        served: &ServedPartition,
        block: &Block,
    ) -> Result<BlockRead, FetchError> {
        let mut read = BlockRead::default();
        let mut records = self.read_records(served, block, &mut read).await?;
        let replay = |records: &[Logged]| block.replay(served.address.partition, records.iter().cloned());
        let mut run = replay(&records);
        let is_same = run
            .as_ref()
            .is_ok_and(|run| run.entries.last().map_or(block.before, |one| one.timestamp) == block.last);
        // Only a log that other brokers append to can have new records at old offsets.
        if served.log.capabilities().reuses_offsets && !is_same {
            let (first_new, has_gap) = served.with(|partition| {
                let first_new = records.iter().position(|record| !partition.was_folded(block, record));
                (first_new, partition.has_gap_in(block.first..block.end))
            });
            let is_explained = has_gap || !read.holes.is_empty();
            if let Some(index) = first_new.or((!is_explained).then_some(0)) {
                let from = records.drain(index..).next().map_or(block.first, |record| record.offset);
                read.holes.retain(|hole| hole.start < from);
                read.add_hole(
                    from..block.end,
                    format!("the records from offset {from} onward were replaced"),
                );
                read.is_replaced = true;
                run = replay(&records);
            }
        }
        read.run = run.unwrap_or_else(|error| {
            read.holes.clear();
            read.add_hole(block.first..block.end, error);
            Run { offsets: block.first..block.end, entries: Vec::new() }
        });
        let mut corrupt = self.corrupt.lock();
        corrupt.remove(&block.first);
        corrupt.extend((!read.holes.is_empty()).then(|| (block.first, read.reason.clone())));
        Ok(read)
    }

    async fn read_records(
        &self,
        served: &ServedPartition,
        block: &Block,
        read: &mut BlockRead,
    ) -> Result<Vec<Logged>, FetchError> {
        let gap_at = |offset| served.with(|partition| partition.gap_at(offset));
        let shift = served.with(|partition| partition.shift_at(block.first));
        let open = |offset: Offset| served.log.reader(served.address.partition, offset - shift);
        let end = served.with(|partition| partition.end_before_gaps(block));
        let kept =
            self.readers.lock().extract_if(.., |kept| (kept.next, kept.shift) == (block.first, shift)).next();
        let (mut reader, mut records) =
            kept.map_or_else(|| (open(block.first), Vec::new()), |kept| (kept.reader, kept.records));
        let (mut next, mut is_reusable) =
            (records.last().map_or(block.first, |record| record.offset + 1), end == block.end);
        while next < end {
            let event = timeout(BLOCK_WAIT, reader.next()).await;
            let (until, reason) =
                match event.map_err(|_| FetchError::Unavailable("the stream log timed out".into()))? {
                    Ok(ReadEvent::Records(more)) => {
                        records.extend(more.into_iter().map(|record| logged(record, shift)));
                        next = records.last().map_or(next, |record| record.offset + 1);
                        continue;
                    }
                    Ok(ReadEvent::End(at)) if at + shift >= end => {
                        // It would wait for a record, also where the next block has none.
                        is_reusable = false;
                        break;
                    }
                    Ok(ReadEvent::End(at)) if served.with(|partition| partition.is_end_lost()) => {
                        (end, format!("the log ends at offset {at}"))
                    }
                    Ok(ReadEvent::End(_)) => continue,
                    Err(error @ ReadError::OutOfRange { offset, start, .. }) => {
                        (if offset < start { start + shift } else { end }, error.to_string())
                    }
                    Err(ref error @ ReadError::Damaged { offset, .. }) => {
                        next = next.max(offset + shift).min(end);
                        (next + 1, error.to_string())
                    }
                    Err(error @ (ReadError::Unavailable { .. } | ReadError::Closed)) => {
                        return Err(FetchError::Unavailable(error.to_string()));
                    }
                };
            next = gap_at(next).map_or_else(
                || {
                    read.add_hole(next..until.min(end), reason);
                    until
                },
                |gap| gap.end,
            );
            is_reusable = false;
            if next < end {
                reader = open(next);
            }
        }
        let beyond = records.split_off(records.partition_point(|record| record.offset < end));
        if is_reusable {
            let mut readers = self.readers.lock();
            readers.insert(0, KeptReader { reader, shift, next: end, records: beyond, used: Instant::now() });
            readers.truncate(READERS_MAX);
        }
        Ok(records)
    }

    pub(super) fn tick(&self, start: Offset) {
        self.readers.lock().retain(|kept| kept.used.elapsed() < READER_IDLE);
        self.corrupt.lock().retain(|first, _| *first >= start);
    }

    /// What the readers have read ahead may be gone from the log.
    pub(super) fn drop_readers(&self) {
        self.readers.lock().clear();
    }
}

impl BlockRead {
    fn add_hole(&mut self, hole: Range<Offset>, reason: impl ToString) {
        if self.holes.is_empty() {
            self.reason = format!("the stream log is corrupt: {}", reason.to_string());
        }
        match self.holes.last_mut() {
            Some(last) if last.end >= hole.start => last.end = hole.end,
            Some(_) | None => self.holes.extend((!hole.is_empty()).then_some(hole)),
        }
    }

    pub(super) fn into_whole(self) -> Result<Run, FetchError> {
        match self.holes.first() {
            Some(hole) => Err(FetchError::Damaged { reason: self.reason, behind: hole.end }),
            None => Ok(self.run),
        }
    }

    /// The messages around `place`, up to the nearest holes.
    pub(super) fn into_part(mut self, place: Place) -> Result<Run, FetchError> {
        let Run { offsets, entries } = &mut self.run;
        let offset = match place {
            Place::At(offset) => offset,
            Place::After(timestamp) => entries
                .iter()
                .rfind(|entry| entry.timestamp <= timestamp)
                .map_or(offsets.start, |entry| entry.offset + 1),
        };
        for hole in self.holes {
            if hole.contains(&offset) {
                return Err(FetchError::Damaged { reason: self.reason, behind: hole.end });
            } else if hole.end <= offset {
                offsets.start = hole.end;
            } else {
                offsets.end = offsets.end.min(hole.start);
            }
        }
        entries.retain(|entry| offsets.contains(&entry.offset));
        Ok(self.run)
    }
}

/// The record with its offset in the stream.
#[must_use]
pub fn logged(StoredRecord { offset, bytes, append_time_ms }: StoredRecord, shift: u64) -> Logged {
    Logged { offset: offset + shift, append_time_ms, bytes }
}
