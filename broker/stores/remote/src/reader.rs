//! Converts the pages of one partition to records, and detects corrupt and missing entries.

use crate::adapter::Page;
use crate::entry::{self, ENTRY_BYTES, RetainedKey};
use crate::fetcher::{Fetch, Fetched, Fetcher, Mode};
use crate::log_state::LogState;
use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use std::collections::VecDeque;
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::{
    Bounds, LEAP, LogReader, READ_BYTES_MAX, READ_RECORDS_MAX, ReadError, ReadEvent, StoredRecord,
};

/// Wanted records are fetched individually if they are at least this far apart on average.
const SPARSE_OFFSETS: Offset = 128;
/// The most records that are fetched individually in one call.
const SPARSE_READS_MAX: usize = 32;

pub(crate) struct Reader {
    fetcher: Arc<Fetcher>,
    log: Arc<LogState>,
    partition: Partition,
    /// The records below `position` that were not yielded yet.
    buffer: VecDeque<StoredRecord>,
    position: Offset,
    /// The size of the next page. The first one is small, because many readers need only one record.
    page_bytes: usize,
    mode: Mode,
    /// Kept here, so that a cancelled call does not lose it.
    fetch: Option<Fetch>,
    /// Set if the last page reached the end, with [`Fetched::hints`].
    reached_end: Option<u64>,
}

impl Reader {
    pub(crate) fn new(
        fetcher: Arc<Fetcher>,
        log: Arc<LogState>,
        partition: Partition,
        position: Offset,
    ) -> Self {
        let (buffer, page_bytes, mode) = (VecDeque::new(), ENTRY_BYTES / 4, Mode::Backlog);
        Self { fetcher, log, partition, buffer, position, page_bytes, mode, fetch: None, reached_end: None }
    }

    async fn read(&mut self) -> Result<ReadEvent, ReadError> {
        while self.buffer.is_empty() {
            // An end that this process knows to be outdated is not yielded. A caller would skip the records above it.
            if let Some(hints) = self.reached_end.take()
                && self.position >= self.log.confirmed_end(self.partition)
            {
                self.mode = Mode::Wait { hints };
                return Ok(ReadEvent::End(self.position));
            }
            let start =
                || self.fetcher.fetch(&self.log, self.partition, self.position, self.page_bytes, self.mode);
            let fetched = self.fetch.get_or_insert_with(start).await;
            self.fetch = None;
            let Fetched { page, hints } = fetched?;
            let (records, position) = self.decode(&page, self.position)?;
            (self.buffer, self.position, self.page_bytes) = (records.into(), position, READ_BYTES_MAX);
            self.reached_end = (position == page.bounds.end).then_some(hints);
            self.mode = if self.reached_end.is_some() { Mode::Tail } else { Mode::Backlog };
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        while records.len() < READ_RECORDS_MAX
            && bytes < READ_BYTES_MAX
            && let Some(record) = self.buffer.pop_front()
        {
            bytes += record.bytes.len();
            records.push(record);
        }
        Ok(ReadEvent::Records(records))
    }

    async fn read_wanted(&mut self, wanted: &[Offset]) -> Result<ReadEvent, ReadError> {
        let wanted = &wanted[..wanted.len().min(SPARSE_READS_MAX)];
        let (first, last) = (wanted[0], wanted[wanted.len() - 1]);
        if first < self.position || last - self.position < SPARSE_OFFSETS * wanted.len() as Offset {
            return self.read().await;
        }
        // Records that are close together but far ahead need only one individual read.
        let wanted = if last - first < SPARSE_OFFSETS { &wanted[..1] } else { wanted };
        let fetch =
            |offset: &Offset| self.fetcher.fetch(&self.log, self.partition, *offset, 1, Mode::Backlog);
        let fetches: Vec<_> = wanted.iter().map(fetch).collect();
        let pages = try_join_all(fetches).await?;
        let found = pages.iter().zip(wanted).map_while(|(fetched, offset)| {
            let (records, _) = self.decode(&fetched.page, *offset).ok()?;
            records.into_iter().next().filter(|record| record.offset == *offset)
        });
        // Without the first record, a sequential read finds the reason. Only one event is kept, because the next call
        // may want the records in between.
        let mut bytes = 0;
        let fits = |record: &StoredRecord| {
            bytes += record.bytes.len();
            bytes - record.bytes.len() < READ_BYTES_MAX
        };
        let records: Vec<_> = found.take_while(fits).collect();
        let Some(last) = records.last() else { return self.read().await };
        *self = Self::new(Arc::clone(&self.fetcher), Arc::clone(&self.log), self.partition, last.offset + 1);
        Ok(ReadEvent::Records(records))
    }

    /// Returns the records from `from` up to the first damage, and the position after them.
    fn decode(&self, page: &Page, from: Offset) -> Result<(Vec<StoredRecord>, Offset), ReadError> {
        let (partition, Bounds { start, end }) = (self.partition.0, page.bounds);
        if !(start..=end).contains(&from) {
            return Err(ReadError::OutOfRange { partition, offset: from, start, end });
        }
        let mut decoder =
            Decoder { is_retained: self.log.is_retained(), position: from, records: Vec::new() };
        match decoder.add(page) {
            Err(reason) if decoder.records.is_empty() => {
                Err(ReadError::Damaged { partition, offset: decoder.position, reason: reason.to_owned() })
            }
            Ok(()) | Err(_) => Ok((decoder.records, decoder.position)),
        }
    }
}

impl LogReader for Reader {
    fn next(&mut self) -> BoxFuture<'_, Result<ReadEvent, ReadError>> {
        Box::pin(self.read())
    }

    fn next_of<'a>(&'a mut self, wanted: &'a [Offset]) -> BoxFuture<'a, Result<ReadEvent, ReadError>> {
        Box::pin(self.read_wanted(wanted))
    }
}

struct Decoder {
    is_retained: bool,
    position: Offset,
    records: Vec<StoredRecord>,
}

impl Decoder {
    /// After an error, `position` is the first unreadable offset.
    fn add(&mut self, page: &Page) -> Result<(), &'static str> {
        for entry in &page.entries {
            let records = entry::unpack(&entry.bytes);
            let first = entry.end.saturating_sub(records.as_ref().map_or(1, Vec::len) as Offset);
            let gap = self.skip_to(first);
            let records = records?;
            gap?;
            for (stored, offset) in
                records.into_iter().zip(first..).filter(|(_, offset)| *offset >= self.position)
            {
                let record = if self.is_retained { RetainedKey::split(stored).1 } else { stored };
                // A copy, so that a waiting message does not keep a whole response in memory.
                let bytes = Bytes::copy_from_slice(record);
                self.records.push(StoredRecord { offset, bytes, append_time_ms: entry.time_ms });
            }
            self.position = self.position.max(entry.end);
        }
        if page.is_partial { Ok(()) } else { self.skip_to(page.bounds.end) }
    }

    /// Only cleaning and the recovery from a rollback leave gaps. The gap of a rollback ends at a multiple of [`LEAP`].
    fn skip_to(&mut self, next: Offset) -> Result<(), &'static str> {
        self.position = self.position.max(if self.is_retained { next } else { next / LEAP * LEAP });
        if self.position < next { Err("the entry is missing from the store") } else { Ok(()) }
    }
}
