//! Reads the records of one lagging queue. It uses the queue index where blocks exist, and reads sequentially
//! elsewhere.

use std::sync::Arc;
use tidemill_core::attach::QueueId;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::queue_index::Index;
use tidemill_store::{Log, LogReader, READ_RECORDS_MAX, ReadError, ReadEvent, StoredRecord};
use tracing::warn;

/// Index blocks that are searched in one step, so that a step ends even if it finds nothing.
const BLOCKS_MAX: usize = 256;

/// Where the records of a queue are read from.
pub(super) struct Source {
    pub(super) partition: Partition,
    pub(super) log: Arc<dyn Log>,
    pub(super) index: Option<Arc<dyn Index>>,
}

/// One step of reading.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum QueueRead {
    /// Every record from the reader's position to `until`, in order.
    All(Vec<StoredRecord>),
    /// The records that the queue wants from the reader's position to `until`, in order. There may be others among
    /// them, and there may be none.
    Wanted {
        records: Vec<StoredRecord>,
        /// The reader's next position.
        until: Offset,
    },
    /// The log ended here when it was read, and everything below was read.
    End(Offset),
}

/// The index entries for the offsets from the reader's position onward.
enum IndexLookup {
    Unknown,
    /// The index does not cover them: read record by record up to here.
    All(Offset),
    /// The queue wants these, and nothing else below `until`.
    Wanted {
        offsets: Vec<Offset>,
        until: Offset,
    },
}

/// The reader of one queue.
pub(super) struct QueueReader {
    source: Source,
    queue: QueueId,
    reader: Box<dyn LogReader>,
    /// Everything below was read.
    position: Offset,
    ahead: IndexLookup,
}

impl QueueReader {
    /// Starts at `from`. Below `new_from` the queue wants what it was offered before, which the index does not know.
    pub(super) fn new(source: Source, queue: QueueId, from: Offset, new_from: Offset) -> Self {
        let reader = source.log.reader(source.partition, from);
        let ahead = match source.index {
            Some(_) if from < new_from => IndexLookup::All(new_from),
            Some(_) => IndexLookup::Unknown,
            None => IndexLookup::All(Offset::MAX),
        };
        Self { source, queue, reader, position: from, ahead }
    }

    /// Reads the next step. Not cancel-safe: do not call it again after a call was dropped.
    pub(super) async fn next(&mut self) -> Result<QueueRead, ReadError> {
        if matches!(self.ahead, IndexLookup::Unknown) {
            self.ahead = self.look_ahead().await;
            if matches!(self.ahead, IndexLookup::All(_)) {
                // The reader may still be at the last wanted record, below `position`.
                self.reader = self.source.log.reader(self.source.partition, self.position);
            }
        }
        match &mut self.ahead {
            IndexLookup::Unknown | IndexLookup::All(_) => {
                let event = self.reader.next().await?;
                Ok(match event {
                    ReadEvent::Records(records) => {
                        self.pass(records.last().map_or(self.position, |last| last.offset + 1));
                        QueueRead::All(records)
                    }
                    ReadEvent::End(end) => {
                        self.pass(end);
                        QueueRead::End(end)
                    }
                })
            }
            IndexLookup::Wanted { offsets, until } if offsets.is_empty() => {
                let until = *until;
                self.pass(until);
                Ok(QueueRead::Wanted { records: Vec::new(), until })
            }
            IndexLookup::Wanted { offsets, until } => {
                let until = *until;
                let (read_to, records) = match self.reader.next_of(offsets).await? {
                    ReadEvent::Records(records) => {
                        (records.last().map_or(self.position, |last| last.offset + 1), records)
                    }
                    // The index can be newer than this end.
                    ReadEvent::End(end) => (end.max(self.position), Vec::new()),
                };
                offsets.drain(..offsets.partition_point(|offset| *offset < read_to));
                let until = if offsets.is_empty() { until.max(read_to) } else { read_to };
                self.pass(until);
                Ok(QueueRead::Wanted { records, until })
            }
        }
    }

    /// Goes on behind the record at `offset`, which cannot be read.
    pub(super) fn pass_over(&mut self, offset: Offset) {
        if let IndexLookup::Wanted { offsets, .. } = &mut self.ahead {
            offsets.retain(|wanted| *wanted > offset);
        }
        self.reader = self.source.log.reader(self.source.partition, offset + 1);
        self.pass(offset + 1);
    }

    fn pass(&mut self, position: Offset) {
        self.position = position;
        let (IndexLookup::All(until) | IndexLookup::Wanted { until, .. }) = self.ahead else { return };
        if position >= until {
            self.ahead = IndexLookup::Unknown;
        }
    }

    /// Asks the index about the offsets from the position on.
    async fn look_ahead(&mut self) -> IndexLookup {
        let Some(index) = &self.source.index else { return IndexLookup::All(Offset::MAX) };
        let partition = self.source.partition;
        let (mut offsets, mut until, mut seen) = (Vec::new(), self.position, 0);
        // Where the index continues, if it does not cover the position.
        let mut silent_until = Offset::MAX;
        'look: while offsets.len() < READ_RECORDS_MAX && seen < BLOCKS_MAX {
            let blocks = match Arc::clone(index).blocks(partition, until).await {
                Ok(blocks) if blocks.is_empty() => break,
                Ok(blocks) => blocks,
                Err(error) => {
                    warn!(
                        partition = partition.0,
                        %error,
                        "cannot read the queue index; reading the message log instead"
                    );
                    break;
                }
            };
            for block in blocks {
                if block.first > until {
                    silent_until = block.first;
                    break 'look;
                }
                if let Err(error) = block.offsets_of(&self.queue, until, &mut offsets) {
                    warn!(partition = partition.0, first = block.first, %error, "queue index block is corrupt");
                    silent_until = block.end;
                    break 'look;
                }
                until = block.end;
                seen += 1;
            }
        }
        if until > self.position {
            IndexLookup::Wanted { offsets, until }
        } else {
            IndexLookup::All(silent_until)
        }
    }
}
