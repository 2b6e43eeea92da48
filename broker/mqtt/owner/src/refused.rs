//! The status of rejected partitions, and the result of accepting their data loss.

use tidemill_core::partition::Partition;

/// A partition whose queues are not served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedPartition {
    pub partition: Partition,
    /// What is missing or damaged.
    pub reason: String,
    /// Somebody has accepted the loss; the partition will be served soon.
    pub is_accepted: bool,
}

/// The answer to somebody who accepts a loss.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acceptance {
    /// The partition will be served soon.
    Begun,
    /// The partition is not refused.
    NothingLost,
    /// It cannot be served without what is lost, for this reason.
    Impossible(String),
}
