//! Reads one partition. Recent records come from memory, and older records from the segments.

use super::log::Inner;
use super::segment::{Positions, SegmentFault};
use super::segments::Found;
use super::tail::TailRead;
use futures::future::BoxFuture;
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::{Bounds, LogReader, READ_RECORDS_MAX, ReadError, ReadEvent, StoredRecord};

pub(super) struct EmbeddedReader {
    log: Arc<Inner>,
    partition: Partition,
    position: Offset,
    end_yielded: bool,
    /// The segment that was read last, and the positions of its records.
    cold: Option<(u64, Positions)>,
}

impl EmbeddedReader {
    pub(super) fn new(log: Arc<Inner>, partition: Partition, position: Offset) -> Self {
        Self { log, partition, position, end_yielded: false, cold: None }
    }

    /// Reads from the position on; with `wanted` only those records.
    async fn read(&mut self, wanted: Option<&[Offset]>) -> Result<ReadEvent, ReadError> {
        let mut ends = self.log.tail(self.partition)?.ends();
        let mut closings = self.log.health.closings();
        let mut deletions = self.log.is_deleted.subscribe();
        loop {
            if *closings.borrow_and_update() || *deletions.borrow_and_update() {
                return Err(ReadError::Closed);
            }
            ends.borrow_and_update();
            let records = match self.log.tail(self.partition)?.read(self.position) {
                TailRead::Records(records) => records,
                TailRead::Cold => match self.read_segment(wanted).await? {
                    Some(records) => records,
                    // It was trimmed meanwhile, so that the position is out of range now, or the offset was given up.
                    None => continue,
                },
                TailRead::OutOfRange(Bounds { start, end }) => {
                    let (partition, offset) = (self.partition.0, self.position);
                    return Err(ReadError::OutOfRange { partition, offset, start, end });
                }
                TailRead::End if !self.end_yielded => {
                    self.end_yielded = true;
                    return Ok(ReadEvent::End(self.position));
                }
                TailRead::End => {
                    tokio::select! {
                        _ = ends.changed() => {}
                        _ = closings.changed() => {}
                        _ = deletions.changed() => {}
                    }
                    continue;
                }
            };
            let Some(last) = records.last() else {
                let (partition, offset) = (self.partition.0, self.position);
                let reason = "the record is missing from its segment".to_owned();
                return Err(ReadError::Damaged { partition, offset, reason });
            };
            self.position = last.offset + 1;
            self.end_yielded = false;
            return Ok(ReadEvent::Records(records));
        }
    }

    async fn read_segment(
        &mut self,
        wanted: Option<&[Offset]>,
    ) -> Result<Option<Vec<StoredRecord>>, ReadError> {
        let (partition, position) = (self.partition, self.position);
        let found = self.log.segments.read().find(partition, position);
        let (segment, kind) = match found {
            Found::Record(segment, kind) => (segment, kind),
            Found::Skipped(next) => {
                self.position = next;
                self.end_yielded = false;
                return Ok(None);
            }
            Found::Gone => {
                let is_trimmed = self.log.tail(partition)?.bounds().start > position;
                return Ok(if is_trimmed { None } else { Some(Vec::new()) });
            }
        };
        let number = segment.header.number;
        let known = self.cold.take().filter(|(of, positions)| *of == number && positions.has(position));
        let wanted = wanted.map(|wanted| wanted[..wanted.len().min(READ_RECORDS_MAX)].to_vec());
        let last = wanted.as_ref().and_then(|wanted| wanted.last().copied()).unwrap_or(position);
        let reading = tokio::task::spawn_blocking(move || {
            let positions = match known {
                Some((_, positions)) => positions,
                None => segment.positions(partition, kind, (position, last))?,
            };
            let mut picks = positions.pick(position, wanted.as_deref());
            if picks.is_empty() {
                // What is wanted lies in a later segment: one record is read to get past this one.
                picks = positions.pick(position, Some(&[position]));
            }
            if picks.is_empty() {
                return Err(segment.without(partition, position));
            }
            let records = segment.read(partition, &picks)?;
            Ok((positions, records))
        });
        let read: Result<_, SegmentFault> = reading.await.map_err(|_| ReadError::Closed)?;
        if read.is_err() && (self.log.is_closed() || !self.log.segments.read().has(number)) {
            // The segment was removed while it was read. What is still needed of it was copied before.
            return Ok(None);
        }
        let (positions, mut records) = read.map_err(|fault| self.read_error(&fault))?;
        // The active segment can have records that are not committed yet and perhaps never will be.
        let end = self.log.tail(partition)?.bounds().end;
        records.truncate(records.partition_point(|record| record.offset < end));
        self.cold = Some((number, positions));
        Ok(Some(records))
    }

    fn read_error(&self, fault: &SegmentFault) -> ReadError {
        let partition = self.partition.0;
        match fault {
            SegmentFault::Damaged { .. } | SegmentFault::Index { .. } | SegmentFault::Missing { .. } => {
                ReadError::Damaged { partition, offset: self.position, reason: fault.to_string() }
            }
            SegmentFault::Io { source, .. } => {
                ReadError::Unavailable { partition, reason: format!("{fault}: {source}") }
            }
        }
    }
}

impl LogReader for EmbeddedReader {
    fn next(&mut self) -> BoxFuture<'_, Result<ReadEvent, ReadError>> {
        Box::pin(self.read(None))
    }

    fn next_of<'a>(&'a mut self, wanted: &'a [Offset]) -> BoxFuture<'a, Result<ReadEvent, ReadError>> {
        let first = wanted.first().copied().unwrap_or_default();
        self.position = self.position.max(first);
        Box::pin(self.read(Some(wanted)))
    }
}
