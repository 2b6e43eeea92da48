//! Moves queues to another store, which can have another number of partitions. See decision 0055.
//!
//! Each target partition gets one block of records from each source partition. A queue starts in its own block, and skips
//! the later ones. Otherwise it would deliver a broadcast once for each block.

mod matcher;
mod relocation;
mod source;
mod target;

pub use matcher::Matcher;
pub(crate) use matcher::Need;
pub use relocation::Relocation;
pub use source::{SourcePartition, SourceQueue};
pub use target::{Extremes, Target};

use crate::partition::Partition;
use bytes::Bytes;

/// The partition, the key and the value of a state entry.
pub type Write = (Partition, Bytes, Bytes);

/// The state key that each partition group has until an import is complete. Earlier releases reject its kind.
pub const IMPORT_MARKER: Bytes = Bytes::from_static(&[crate::state::STATE_VERSION, 15]);

#[cfg(test)]
mod tests;
