//! Reads the pages of the moved records, and then the message log.

use super::PartitionLog;
use super::parts::{PartError, PartReader};
use futures::future::BoxFuture;
use std::sync::Arc;
use tidemill_core::moved::block::{MovedBlock, MovedRecord};
use tidemill_core::partition::Offset;
use tidemill_store::{LogReader, ReadError, ReadEvent, StoredRecord};

pub(super) struct Reader {
    log: Arc<PartitionLog>,
    /// Everything below it was yielded or is not wanted.
    position: Offset,
    pages: PartReader,
    /// A reader of the message log at `position`.
    messages: Option<Box<dyn LogReader>>,
}

impl LogReader for Reader {
    fn next(&mut self) -> BoxFuture<'_, Result<ReadEvent, ReadError>> {
        Box::pin(self.read(None))
    }

    fn next_of<'a>(&'a mut self, wanted: &'a [Offset]) -> BoxFuture<'a, Result<ReadEvent, ReadError>> {
        Box::pin(self.read(Some(wanted)))
    }
}

impl Reader {
    pub(super) fn new(log: Arc<PartitionLog>, position: Offset) -> Self {
        Self { log, position, pages: PartReader::default(), messages: None }
    }

    async fn read(&mut self, wanted: Option<&[Offset]>) -> Result<ReadEvent, ReadError> {
        let mut from = self.position;
        loop {
            let wanted = wanted.map(|wanted| &wanted[wanted.partition_point(|offset| *offset < from)..]);
            let Some(&next) = wanted.map_or(Some(&from), <[Offset]>::first) else {
                (self.position, self.messages) = (from, None);
                return Ok(ReadEvent::End(from));
            };
            let (boundary, block) = {
                let moved = self.log.moved.read();
                (moved.boundary(), moved.since(next).next().cloned())
            };
            match block {
                None if next < boundary => from = boundary,
                None => match self.read_messages(from.max(boundary), wanted).await {
                    Err(_) if self.log.moved.read().boundary() > from.max(boundary) => {}
                    event => return event,
                },
                Some(block) if next < block.offsets.start => from = block.offsets.start,
                Some(block) => match self.read_page(&block, next, &mut from).await? {
                    records if records.is_empty() => {}
                    records => {
                        (self.position, self.messages) = (from, None);
                        return Ok(ReadEvent::Records(records));
                    }
                },
            }
        }
    }

    async fn read_messages(
        &mut self,
        from: Offset,
        wanted: Option<&[Offset]>,
    ) -> Result<ReadEvent, ReadError> {
        if from > self.position {
            (self.position, self.messages) = (from, None);
        }
        self.pages = PartReader::default();
        let reader = self.messages.get_or_insert_with(|| self.log.messages.reader(self.log.partition, from));
        let event = match wanted {
            Some(wanted) => reader.next_of(wanted).await?,
            None => reader.next().await?,
        };
        self.position = match &event {
            ReadEvent::Records(records) => records.last().map_or(from, |last| last.offset + 1),
            ReadEvent::End(end) => from.max(*end),
        };
        Ok(event)
    }

    /// The records from `from` on in the page that has `offset`. Moves `from` past them.
    async fn read_page(
        &mut self,
        block: &MovedBlock,
        offset: Offset,
        from: &mut Offset,
    ) -> Result<Vec<StoredRecord>, ReadError> {
        let (page, end) = block.page_of(offset).expect("the pages of a block cover its offsets");
        let is_lost = self.log.is_lost(&block.offsets) || self.log.is_lost(&(page.offset..end));
        let content =
            if is_lost { Err(PartError::Missing) } else { self.pages.read(&self.log, block, page).await };
        match content.and_then(|content| page.records(content).map_err(|_| PartError::Missing)) {
            Ok(records) => {
                let first = std::mem::replace(from, end);
                let stored = |MovedRecord { offset, append_time_ms, bytes }| StoredRecord {
                    offset,
                    bytes,
                    append_time_ms,
                };
                Ok(records.into_iter().filter(|record| record.offset >= first).map(stored).collect())
            }
            Err(PartError::Replaced) => Ok(Vec::new()),
            Err(PartError::Missing) if self.log.messages.capabilities().external_deletion => {
                let lost =
                    if self.log.is_lost(&block.offsets) { block.offsets.clone() } else { page.offset..end };
                *from = lost.end;
                self.log.lose(lost);
                Ok(Vec::new())
            }
            Err(PartError::Missing) => {
                let reason = format!("the backlog log has no valid page at offset {}", page.position);
                Err(ReadError::Damaged { partition: self.log.partition.0, offset, reason })
            }
            Err(PartError::Read(error)) => Err(error),
        }
    }
}
