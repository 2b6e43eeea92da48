//! Appends blocks to the backlog log.

use super::PartitionLog;
use super::parts::find_end;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use tidemill_core::moved::block::{MovedBlock, MovedRecord};
use tidemill_core::moved::builder::BlockBuilder;
use tidemill_core::moved::piece::split;
use tidemill_core::partition::Offset;
use tidemill_core::queue::queue_index::Fingerprint;
use tidemill_store::{AppendError, ReadError};
use tokio::sync::oneshot;

#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("cannot append to the backlog log: {0}")]
    Append(#[from] AppendError),
    #[error("the backlog log does not have the records that were appended")]
    Missing,
}

/// Its blocks have no effect until the owner commits them.
pub(crate) struct BlockWriter {
    log: Arc<PartitionLog>,
    is_base: bool,
    open: Option<BlockBuilder>,
    blocks: Vec<MovedBlock>,
    /// The size of all records that were added.
    pub(crate) bytes: usize,
}

impl BlockWriter {
    pub(crate) fn new(log: Arc<PartitionLog>, is_base: bool) -> Self {
        Self { log, is_base, open: None, blocks: Vec::new(), bytes: 0 }
    }

    /// See [`BlockBuilder::add`]. Offsets must increase.
    pub(crate) async fn add(
        &mut self,
        record: &MovedRecord,
        queue_bytes: usize,
        queues: &[Fingerprint],
    ) -> Result<(), WriteError> {
        if self.open.as_mut().is_some_and(|open| !open.has_room(record.offset)) {
            self.write().await?;
        }
        self.open.get_or_insert_with(|| BlockBuilder::new(record.offset)).add(record, queue_bytes, queues);
        self.bytes += record.bytes.len();
        Ok(())
    }

    /// Returns the blocks when all are durable.
    pub(crate) async fn finish(mut self) -> Result<Vec<MovedBlock>, WriteError> {
        self.write().await?;
        let Some(last) = self.blocks.last() else { return Ok(Vec::new()) };
        // After a change of the Kafka leader, both the offset of an append and the end of the log can be too low.
        let end = find_end(&*self.log.backlog().await?, self.log.partition, last)
            .await?
            .ok_or(WriteError::Missing)?;
        self.blocks.iter_mut().for_each(|block| block.positions.end = end);
        Ok(self.blocks)
    }

    async fn write(&mut self) -> Result<(), WriteError> {
        let Some(block) = self.open.take().map(BlockBuilder::finish) else { return Ok(()) };
        let (backlog, partition) = (self.log.backlog().await?, self.log.partition);
        let (id, start) = (RandomState::new().hash_one(partition), backlog.end_offset(partition).await?);
        self.log.written_from.lock().get_or_insert(start);
        let append = |piece: bytes::Bytes| {
            let (done, appended) = oneshot::channel();
            backlog.append(
                partition,
                &mut |_| piece.clone(),
                Box::new(move |result| drop(done.send(result))),
            );
            appended
        };
        let parts =
            block.parts().zip(0..).map(|(content, number)| split(id, number, content).map(append).collect());
        let parts: Vec<Vec<_>> = parts.collect();
        let mut starts = Vec::new();
        for pieces in parts {
            for (index, appended) in pieces.into_iter().enumerate() {
                let position = appended.await.unwrap_or(Err(AppendError::Closed))?;
                starts.extend((index == 0).then_some(position));
            }
        }
        self.blocks.push(block.written(id, start..Offset::MAX, &starts, self.is_base));
        Ok(())
    }
}
