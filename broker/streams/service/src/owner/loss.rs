//! Accepts the loss of messages: finds what log and archive lack, and records it as gaps.

use super::archiver;
use super::block::{BlockRead, logged};
use super::fetch::{FetchError, read_segment};
use super::monitor::Work;
use super::served::ServedPartition;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use tidemill_core::partition::Offset;
use tidemill_core::stream::call::Refusal;
use tidemill_core::stream::entry::Place;
use tidemill_core::stream::manifest::Block;
use tidemill_core::stream::partition::StreamPartition;
use tidemill_store::truncation::{Search, find_first_unread};
use tidemill_store::{ReadError, StoredRecord};
use tokio::time::timeout;

pub(super) const END_LOST: &str =
    "the stream log was truncated or recreated, and acknowledged messages are lost";
/// For this long, blocks that no reader has found corrupt are searched too, newest first.
const SEARCH_WAIT: Duration = Duration::from_secs(3);

/// Lost offsets, and the time that none of their messages is newer than.
type Gaps = Vec<(Range<Offset>, u64)>;

impl ServedPartition {
    pub(super) fn with_remedy(&self, reason: &str) -> String {
        format!("{reason}; restore the data, or call POST /v1/streams/{}/accept-loss", self.name)
    }

    /// What the log is known to have lost.
    pub(super) fn log_loss(&self) -> Option<String> {
        if self.with(|partition| partition.is_end_lost()) {
            return Some(END_LOST.into());
        }
        let corrupt = self.blocks.corrupt.lock().values().next().cloned();
        corrupt.or_else(|| self.head.lock().corruption.clone())
    }

    /// False if nothing is lost.
    pub(super) async fn accept_loss(&self) -> Result<bool, Refusal> {
        let in_log = self.accept_log_loss().await?;
        let gaps = self.find_archive_gaps().await?;
        Ok(self.accept_gaps(gaps).await || in_log)
    }

    pub(super) async fn accept_log_loss(&self) -> Result<bool, Refusal> {
        let _turn = self.accepting.lock().await;
        let is_truncated = self.with(|partition| partition.is_end_lost());
        if is_truncated {
            let (lost_from, log_offset) = self.find_truncation().await?;
            self.with(|partition| partition.accept_truncation(lost_from, log_offset));
            tracing::warn!(
                stream = self.name,
                partition = self.address.partition.0,
                lost_from,
                "truncation accepted"
            );
            self.resume().await;
        }
        let is_stuck = self.head.lock().corruption.is_some();
        if is_stuck {
            let end = self.bounds().await.map_err(FetchError::from)?.end;
            self.head.lock().accepted_below = end;
        }
        let (known, mut gaps) = (self.blocks.corrupt.lock().keys().copied().collect::<Vec<_>>(), Gaps::new());
        for block in known.into_iter().filter_map(|first| self.block_below(first + 1)) {
            gaps.extend(self.find_holes(&block).await?);
        }
        let search = async {
            let mut below = Offset::MAX;
            while let Some(block) = self.block_below(below) {
                gaps.extend(self.find_holes(&block).await.unwrap_or_default());
                below = block.first;
            }
        };
        drop(timeout(SEARCH_WAIT, search).await);
        let has_gaps = self.accept_gaps(gaps).await;
        self.blocks.corrupt.lock().clear();
        Ok(has_gaps || is_truncated || is_stuck)
    }

    /// Resumes the partition if the log has the last block unchanged. A previous Kafka leader can report a low end for as long
    /// as it is cut off, and that looks like a truncation.
    pub(super) async fn revoke_truncation(&self) {
        let _turn = self.accepting.lock().await;
        let (last, shift) = self.with(|partition| {
            let last = partition.last_block().filter(|block| block.end == partition.folded());
            (last.filter(|_| partition.is_end_lost()), partition.shift())
        });
        let Some(block) = last.filter(|_| self.log.capabilities().reuses_offsets) else { return };
        if !self.log.bounds(self.address.partition).await.is_ok_and(|bounds| bounds.end + shift >= block.end)
        {
            return;
        }
        self.blocks.drop_readers();
        let run = self.blocks.read(self, &block).await.and_then(BlockRead::into_whole);
        if run.is_ok_and(|run| run.entries.last().is_some_and(|entry| entry.timestamp == block.last)) {
            self.with(StreamPartition::revoke_truncation);
            self.blocks.corrupt.lock().clear();
            self.resume().await;
        }
    }

    async fn accept_gaps(&self, mut gaps: Gaps) -> bool {
        gaps.dedup();
        for (offsets, until_ms) in &gaps {
            self.with(|partition| partition.accept_gap(offsets.clone(), *until_ms));
            tracing::warn!(
                stream = self.name,
                partition = self.address.partition.0,
                ?offsets,
                "loss accepted"
            );
        }
        if !gaps.is_empty() {
            self.resume().await;
        }
        !gaps.is_empty()
    }

    async fn resume(&self) {
        self.owner.cache.clear(self.number);
        self.blocks.drop_readers();
        self.tell(Work::Damage, None::<&str>);
        self.wake();
        self.commit().await;
    }

    fn block_below(&self, offset: Offset) -> Option<Block> {
        self.with(|partition| partition.blocks_below(offset).next().cloned())
    }

    async fn find_holes(&self, block: &Block) -> Result<Gaps, FetchError> {
        let read = self.blocks.read(self, block).await?;
        let until_ms = |end| read.run.since(end).first().map_or(block.last, |entry| entry.timestamp).ms();
        Ok(read.holes.iter().map(|hole| (hole.clone(), until_ms(hole.end))).collect())
    }

    /// The first lost offset of the stream, and the offset in the log of the first record that was never folded.
    async fn find_truncation(&self) -> Result<(Offset, Offset), FetchError> {
        self.blocks.drop_readers();
        let bounds = self.log.bounds(self.address.partition).await?;
        let mut below = Offset::MAX;
        while let Some(block) = self.block_below(below) {
            below = block.first;
            let shift = self.with(|partition| partition.shift_at(block.first));
            if block.first - shift >= bounds.end {
                continue;
            }
            let read = self.blocks.read(self, &block).await?;
            let end = self.with(|partition| partition.end_before_gaps(&block));
            let cut = read.holes.last().filter(|hole| hole.end >= end).map_or(end, |hole| hole.start);
            if cut > block.first && !self.log.capabilities().reuses_offsets {
                return Ok((cut, bounds.end));
            } else if cut > block.first && !read.run.entries.is_empty() {
                return Ok((cut, (cut - shift).min(bounds.end)));
            }
        }
        let log_offset = if self.log.capabilities().reuses_offsets {
            self.first_unfolded(bounds.start..bounds.end).await?
        } else {
            bounds.end
        };
        Ok((0, log_offset))
    }

    /// The log has none of the blocks, but it may have archived records that were not trimmed yet.
    async fn first_unfolded(&self, log_offsets: Range<Offset>) -> Result<Offset, FetchError> {
        let last = self.with(|partition| partition.status().last.unwrap_or_default());
        let (any, end) = (Block { last, ..Block::default() }, log_offsets.end);
        let was_folded = |record: &StoredRecord| {
            self.with(|partition| partition.was_folded(&any, &logged(record.clone(), 0)))
        };
        Ok(find_first_unread(&*self.log, self.address.partition, log_offsets, Search::Linear, was_folded)
            .await?
            .unwrap_or(end))
    }

    /// Checks the segments that the listing lacks, and those in which a reader has found damage.
    async fn find_archive_gaps(&self) -> Result<Gaps, FetchError> {
        let Some(archive) = self.archive() else { return Ok(Gaps::new()) };
        let segments: Vec<_> = self.with(|partition| partition.readable_segments().copied().collect());
        if segments.is_empty() {
            return Ok(Gaps::new());
        }
        let listed: BTreeSet<_> =
            archiver::list(self, &archive).await?.into_iter().map(|one| one.file).collect();
        let (damaged, mut gaps) = (self.fetcher.damaged_segments.lock().clone(), Gaps::new());
        for segment in segments {
            let Range { start: mut offset, end } = segment.name.first..segment.name.end;
            if !listed.contains(&segment.name.to_string()) {
                gaps.push((offset..end, segment.last.ms()));
                continue;
            }
            while damaged.contains(&segment.name.first) && offset < end {
                offset = match read_segment(self, &segment, Place::At(offset)).await {
                    Ok(run) => run.offsets.end,
                    Err(FetchError::Damaged { behind, .. }) => {
                        let is_new = self
                            .with(|partition| partition.gap_at(offset))
                            .is_none_or(|gap| gap.end < behind);
                        gaps.extend(is_new.then(|| (offset..behind, segment.last.ms())));
                        behind
                    }
                    Err(error @ FetchError::Unavailable(_)) => return Err(error),
                };
            }
        }
        self.fetcher.damaged_segments.lock().clear();
        Ok(gaps)
    }
}

impl From<ReadError> for FetchError {
    fn from(error: ReadError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<FetchError> for Refusal {
    fn from(error: FetchError) -> Self {
        Self::Unavailable(error.to_string())
    }
}
