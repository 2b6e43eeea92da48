//! Reads the parts of blocks from the backlog log.

use super::{PartitionLog, until_unavailable};
use bytes::Bytes;
use std::collections::VecDeque;
use tidemill_core::moved::block::{MovedBlock, Part};
use tidemill_core::moved::piece::Assembly;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::truncation::probe_end;
use tidemill_store::{Log, LogReader, ReadError, ReadEvent, StoredRecord};

/// Keeps its reader, because the next part usually follows.
#[derive(Default)]
pub(super) struct PartReader(Option<Pieces>);

/// A reader of the backlog log, and the records from `position` on that it has yielded.
struct Pieces {
    reader: Box<dyn LogReader>,
    position: Offset,
    fetched: VecDeque<StoredRecord>,
}

/// Why a part was not read.
pub(super) enum PartError {
    /// The owner has replaced or removed the block.
    Replaced,
    /// The backlog log does not have it.
    Missing,
    Read(ReadError),
}

enum Search {
    Found(Bytes),
    /// The positions of the block do not have the part.
    Absent,
    /// The backlog log starts after the block.
    Deleted,
    /// The backlog log ends before the block does.
    Truncated,
}

impl PartReader {
    /// Cancel-safe.
    pub(super) async fn read(
        &mut self,
        log: &PartitionLog,
        block: &MovedBlock,
        part: Part,
    ) -> Result<Bytes, PartError> {
        let (backlog, partition) = (log.backlog().await.map_err(PartError::Read)?, log.partition);
        let pieces = self.0.take().filter(|pieces| pieces.position <= part.position);
        let mut pieces = pieces.unwrap_or_else(|| Pieces::new(&*backlog, partition, part.position));
        let known = log.moved.read().clone();
        let found = tokio::select! {
            found = pieces.find(&*backlog, partition, block, part) => found,
            error = until_unavailable(&*backlog, partition) => Err(error),
        };
        let is_current =
            || log.moved.read().since(block.offsets.start).next().is_some_and(|now| now.id == block.id);
        match found {
            Ok(Search::Found(content)) => {
                self.0 = Some(pieces);
                Ok(content)
            }
            _ if !is_current() => Err(PartError::Replaced),
            Ok(search @ (Search::Deleted | Search::Truncated))
                if backlog.capabilities().external_deletion =>
            {
                // The check for a truncation would append records for each later block.
                let count = if matches!(search, Search::Truncated) { usize::MAX } else { 1 };
                let later = known
                    .since(block.offsets.start)
                    .filter(|later| later.positions.end >= block.positions.end);
                later.take(count).for_each(|lost| log.lose(lost.offsets.clone()));
                Err(PartError::Missing)
            }
            Ok(Search::Absent | Search::Deleted | Search::Truncated) => Err(PartError::Missing),
            Err(error) => Err(PartError::Read(error)),
        }
    }
}

/// The position after the last piece of a block that was just written. `None` if the backlog log does not have it.
pub(super) async fn find_end(
    backlog: &dyn Log,
    partition: Partition,
    block: &MovedBlock,
) -> Result<Option<Offset>, ReadError> {
    let part = block.listing().expect("a block has a listing");
    let mut pieces = Pieces::new(backlog, partition, part.position);
    let search = pieces.find(backlog, partition, block, part).await?;
    Ok(matches!(search, Search::Found(_)).then_some(pieces.position))
}

/// Fails unless the backlog log ends below `end`. A previous Kafka leader reports an old end, but cannot commit an append.
async fn confirm_truncation(backlog: &dyn Log, partition: Partition, end: Offset) -> Result<(), ReadError> {
    // No piece has this version.
    let mut filler = |_| Bytes::from_static(&[0]);
    let reason = match probe_end(|done| backlog.append(partition, &mut filler, done)).await {
        Ok(probed) if probed < end => return Ok(()),
        Ok(_) => "the backlog log was read from a previous leader".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(ReadError::Unavailable { partition: partition.0, reason })
}

impl Pieces {
    fn new(backlog: &dyn Log, partition: Partition, position: Offset) -> Self {
        Self { reader: backlog.reader(partition, position), position, fetched: VecDeque::new() }
    }

    async fn find(
        &mut self,
        backlog: &dyn Log,
        partition: Partition,
        block: &MovedBlock,
        part: Part,
    ) -> Result<Search, ReadError> {
        let (mut assembly, end) = (Assembly::new(block.id, part.number), block.positions.end);
        while self.position < end {
            if let Some(piece) = self.fetched.pop_front() {
                self.position = piece.offset + 1;
                match assembly.add(piece.bytes) {
                    Some(content) => return Ok(Search::Found(content)),
                    None => continue,
                }
            }
            let event = match self.position <= part.position {
                true => self.reader.next_of(&[part.position]).await,
                false => self.reader.next().await,
            };
            match event {
                Ok(ReadEvent::Records(records)) => self.fetched = records.into(),
                Err(ReadError::Damaged { offset, .. }) => *self = Self::new(backlog, partition, offset + 1),
                Err(ReadError::OutOfRange { start, .. }) if start >= end => return Ok(Search::Deleted),
                Err(ReadError::OutOfRange { offset, start, .. }) if offset < start => {
                    *self = Self::new(backlog, partition, start);
                }
                Ok(ReadEvent::End(at)) if at >= end => break,
                // A reader fetches ahead, so its end can be older than the block.
                Ok(ReadEvent::End(_)) if backlog.end_offset(partition).await? >= end => {}
                Ok(ReadEvent::End(_)) | Err(ReadError::OutOfRange { .. }) => {
                    return confirm_truncation(backlog, partition, end).await.map(|()| Search::Truncated);
                }
                Err(error @ (ReadError::Unavailable { .. } | ReadError::Closed)) => return Err(error),
            }
        }
        Ok(Search::Absent)
    }
}
