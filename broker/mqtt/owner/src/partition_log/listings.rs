//! Reads the lists of the records that lagging queues need: from the blocks of the backlog log, or from the queue index.

use super::PartitionLog;
use super::parts::{PartError, PartReader};
use std::ops::Range;
use std::sync::Arc;
use tidemill_core::moved::MovedBlocks;
use tidemill_core::partition::Offset;
use tidemill_core::queue::queue_index::Block;
use tidemill_core::queue::queue_index::listing::Listing;
use tidemill_store::ReadError;
use tidemill_store::queue_index::Index;
use tracing::warn;

/// The moved blocks of one result. Each takes a seek.
const MOVED_MAX: usize = 8;

pub(crate) enum Listings {
    /// In order. The first one covers the start.
    Found(Vec<Listing>),
    /// The records from the start up to this offset have no listing.
    Absent { end: Offset },
}

impl PartitionLog {
    /// The listings from the start of `range` on, up to about `bytes_max`.
    pub(crate) async fn listings(
        &self,
        index: Option<Arc<dyn Index>>,
        range: Range<Offset>,
        bytes_max: usize,
    ) -> Result<Listings, ReadError> {
        let moved = self.moved.read().clone();
        if range.start < moved.boundary() {
            return self.moved_listings(&moved, range.start, bytes_max).await;
        }
        let partition = self.partition.0;
        let blocks = match index {
            Some(index) => index.blocks(self.partition, range.start).await.unwrap_or_else(|error| {
                warn!(partition, %error, "cannot read the queue index; reading the message log instead");
                Vec::new()
            }),
            None => Vec::new(),
        };
        let (mut listings, mut end, mut bytes) = (Vec::new(), range.end, 0);
        for block in blocks {
            if bytes > 0 && bytes >= bytes_max {
                break;
            }
            if bytes == 0 && block.first > range.start {
                end = end.min(block.first);
                break;
            }
            let Some(listing) = self.decode(&block) else {
                end = end.min(block.end);
                break;
            };
            bytes += size_of::<Listing>() + listing.memory_bytes();
            listings.push(listing);
        }
        Ok(if listings.is_empty() { Listings::Absent { end } } else { Listings::Found(listings) })
    }

    async fn moved_listings(
        &self,
        moved: &MovedBlocks,
        mut from: Offset,
        bytes_max: usize,
    ) -> Result<Listings, ReadError> {
        let (mut listings, mut bytes, mut parts) = (Vec::new(), 0, PartReader::default());
        let mut blocks = moved.since(from);
        for _ in 0..MOVED_MAX {
            let block = blocks.next();
            let first = block.map_or(moved.boundary(), |block| block.offsets.start);
            listings.extend((from < first).then(|| Listing::empty(from..first)));
            let Some(block) = block.filter(|_| bytes == 0 || bytes < bytes_max) else { break };
            let (part, end) = (block.listing().expect("a block has a listing"), block.offsets.end);
            let listing = match parts.read(self, block, part).await {
                Ok(bytes) => self.decode(&Block { first, end, bytes }),
                Err(PartError::Replaced | PartError::Missing) => None,
                Err(PartError::Read(error)) => return Err(error),
            };
            match listing {
                Some(listing) => {
                    bytes += size_of::<Listing>() + listing.memory_bytes();
                    listings.push(listing);
                }
                None if listings.is_empty() => return Ok(Listings::Absent { end }),
                None => break,
            }
            from = end;
        }
        Ok(Listings::Found(listings))
    }

    fn decode(&self, block: &Block) -> Option<Listing> {
        let (partition, first) = (self.partition.0, block.first);
        Listing::decode(block)
            .inspect_err(|error| warn!(partition, first, %error, "queue index block is corrupt"))
            .ok()
    }
}
