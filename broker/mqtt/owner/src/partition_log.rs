//! All records of one partition: the [moved](tidemill_core::moved) ones in the backlog log, and the later ones in the
//! message log. Everything that reads behind the head uses it.

mod listings;
mod parts;
mod reader;
mod write;

pub(crate) use listings::Listings;
pub(crate) use write::{BlockWriter, WriteError};

use parking_lot::{Mutex, RwLock};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::moved::MovedBlocks;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::logs::{LogId, Logs, OpenLogError};
use tidemill_store::{Log, LogReader, ReadError};
use tokio::sync::OnceCell;
use tokio::time::sleep;

/// How often a read that has not ended checks that its partition is available.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct PartitionLog {
    pub(crate) partition: Partition,
    messages: Arc<dyn Log>,
    logs: Arc<dyn Logs>,
    backlog: OnceCell<Arc<dyn Log>>,
    /// The owner sets it before it trims a log. A reader whose records are gone therefore finds their new place.
    moved: RwLock<MovedBlocks>,
    /// Where the blocks start that were written and are not in `moved` yet.
    pub(crate) written_from: Mutex<Option<Offset>>,
    lost: Mutex<Lost>,
}

/// The offsets of the pages and blocks that were deleted externally.
#[derive(Default)]
struct Lost {
    known: HashSet<Range<Offset>>,
    new: Vec<Range<Offset>>,
}

impl PartitionLog {
    /// `messages` is the message log of `logs`.
    pub fn new(
        partition: Partition,
        messages: Arc<dyn Log>,
        logs: Arc<dyn Logs>,
        moved: MovedBlocks,
    ) -> Arc<Self> {
        Arc::new(Self {
            partition,
            messages,
            logs,
            backlog: OnceCell::new(),
            moved: RwLock::new(moved),
            written_from: Mutex::default(),
            lost: Mutex::default(),
        })
    }

    /// As [`Log::reader`]. Below the boundary, it omits records that no queue needs.
    pub fn reader(self: &Arc<Self>, from: Offset) -> Box<dyn LogReader> {
        Box::new(reader::Reader::new(Arc::clone(self), from))
    }

    /// The offsets that readers skip since the last call, because their records were deleted externally.
    pub fn take_lost(&self) -> Vec<Range<Offset>> {
        std::mem::take(&mut self.lost.lock().new)
    }

    fn lose(&self, offsets: Range<Offset>) {
        let mut lost = self.lost.lock();
        if lost.known.insert(offsets.clone()) {
            lost.new.push(offsets);
        }
    }

    fn is_lost(&self, offsets: &Range<Offset>) -> bool {
        self.lost.lock().known.contains(offsets)
    }

    pub(crate) fn set_moved(&self, moved: MovedBlocks) {
        *self.moved.write() = moved;
    }

    /// Opens the backlog log at its first use.
    pub(crate) async fn backlog(&self) -> Result<Arc<dyn Log>, ReadError> {
        let opened = self.backlog.get_or_try_init(|| Arc::clone(&self.logs).open_log(LogId::Backlog)).await;
        opened.cloned().map_err(|error| match &error {
            OpenLogError::Closed => ReadError::Closed,
            OpenLogError::Unavailable { cause, .. } | OpenLogError::Unusable { cause, .. } => {
                ReadError::Unavailable { partition: self.partition.0, reason: format!("{error}: {cause}") }
            }
        })
    }
}

/// A reader can wait for as long as its partition is unavailable. This completes instead.
pub(crate) async fn until_unavailable(log: &dyn Log, partition: Partition) -> ReadError {
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Err(error) = log.end_offset(partition).await {
            return error;
        }
    }
}
