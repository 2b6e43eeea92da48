//! Routes on the wire, and their digest.
//!
//! A member's routes are its live routes and the durable routes of the partitions it speaks for. Every change of them
//! has the next sequence; a snapshot has the sequence of the last change in it. Parts of one snapshot or delta are not
//! mixed with other route frames. The receiver starts to apply them when the last one has arrived.

use prost::Message;
use serde::{Deserialize, Serialize};
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::Partition;
use tidemill_core::routes::LiveRoute;
use tidemill_core::topic::TopicFilter;
use xxhash_rust::xxh3::xxh3_128;

/// All routes of the sender, in one or more frames.
#[derive(Debug, Serialize, Deserialize)]
pub struct RouteSnapshot {
    /// The sequence of the last change that the snapshot includes.
    pub sequence: u64,
    pub live: Vec<LiveRoute>,
    /// One partition can span several frames.
    pub partitions: Vec<PartitionChange>,
    /// In the last frame only.
    pub digest: Option<u128>,
    pub last: bool,
    /// The last data frame that was sent before this frame.
    pub data_sequence: u64,
}

/// One change of the sender's routes, in one or more frames.
#[derive(Debug, Serialize, Deserialize)]
pub struct RouteDelta {
    /// The sequence of the previous change plus 1.
    pub sequence: u64,
    pub live_added: Vec<LiveRoute>,
    pub live_removed: Vec<LiveRoute>,
    pub partitions: Vec<PartitionChange>,
    /// The digest of all routes after this change. In the last frame only.
    pub digest: Option<u128>,
    pub last: bool,
    pub data_sequence: u64,
}

/// The sender has the routes up to this sequence.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RouteAck {
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// The last data frame that was sent before this frame. The acknowledgment counts after that frame is processed.
    #[prost(uint64, tag = "2")]
    pub data_sequence: u64,
    /// The digest or the sequence did not match. The frame acknowledges nothing.
    #[prost(bool, tag = "3")]
    pub wants_snapshot: bool,
}

/// A change of the durable routes of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange {
    pub partition: Partition,
    /// Epoch of the owner that announces it.
    pub epoch: OwnerEpoch,
    pub added: Vec<TopicFilter>,
    pub removed: Vec<TopicFilter>,
    pub kind: PartitionChangeKind,
}

/// How a change relates to the routes before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartitionChangeKind {
    /// Adds and removes routes.
    Amends,
    /// `added` is the complete list.
    Replaces,
    /// The sender no longer speaks for the partition.
    Releases,
}

/// What a live route adds to the digest.
#[must_use]
pub fn live_digest(route: &LiveRoute) -> u128 {
    let mut bytes = vec![1, route.class as u8];
    bytes.extend_from_slice(route.filter.as_str().as_bytes());
    xxh3_128(&bytes)
}

/// What a durable route adds to the digest.
#[must_use]
pub fn durable_digest(partition: Partition, epoch: OwnerEpoch, filter: &TopicFilter) -> u128 {
    let mut bytes = vec![2];
    bytes.extend_from_slice(&partition.0.to_le_bytes());
    bytes.extend_from_slice(&epoch.0.to_le_bytes());
    bytes.extend_from_slice(filter.as_str().as_bytes());
    xxh3_128(&bytes)
}

/// What speaking for a partition adds to the digest, also when it has no routes.
#[must_use]
pub fn speaker_digest(partition: Partition, epoch: OwnerEpoch) -> u128 {
    let mut bytes = vec![3];
    bytes.extend_from_slice(&partition.0.to_le_bytes());
    bytes.extend_from_slice(&epoch.0.to_le_bytes());
    xxh3_128(&bytes)
}
