//! Routes on the wire, and their digest.
//!
//! A member's routes are its live routes and the durable routes of the partitions it speaks for. Every change of them
//! has the next sequence; a snapshot has the sequence of the last change in it. Parts of one snapshot or delta are not
//! mixed with other route frames. The receiver starts to apply them when the last one has arrived.

pub use super::generated::{Digest, LiveRoute, PartitionRoutes, RouteAck, RouteDelta, RouteSnapshot};

use super::{WireError, narrow, required};
use bytestring::ByteString;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::Partition;
use tidemill_core::routes as core;
use tidemill_core::routes::LiveClass;
use tidemill_core::topic::TopicFilter;
use xxhash_rust::xxh3::xxh3_128;

impl From<&core::LiveRoute> for LiveRoute {
    fn from(route: &core::LiveRoute) -> Self {
        Self { filter: route.filter.as_str().to_owned(), class: route.class as u32 }
    }
}

impl TryFrom<LiveRoute> for core::LiveRoute {
    type Error = WireError;

    fn try_from(route: LiveRoute) -> Result<Self, WireError> {
        let class = match route.class {
            1 => LiveClass::AnyQos,
            2 => LiveClass::QosZeroOnly,
            3 => LiveClass::Shared,
            value => return Err(WireError::Value { field: "class", value: value.into() }),
        };
        Ok(Self { filter: filter(route.filter, "filter")?, class })
    }
}

/// A change of the durable routes of one partition, checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionChange {
    pub partition: Partition,
    /// Epoch of the owner that announces it.
    pub epoch: OwnerEpoch,
    pub added: Vec<TopicFilter>,
    pub removed: Vec<TopicFilter>,
    pub kind: PartitionChangeKind,
}

/// How a change relates to the routes before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionChangeKind {
    /// Adds and removes routes.
    Amends,
    /// `added` is the complete list.
    Replaces,
    /// The sender no longer speaks for the partition.
    Releases,
}

impl From<&PartitionChange> for PartitionRoutes {
    fn from(change: &PartitionChange) -> Self {
        let texts =
            |filters: &[TopicFilter]| filters.iter().map(|filter| filter.as_str().to_owned()).collect();
        Self {
            partition: change.partition.0.into(),
            owner_epoch: change.epoch.0,
            added: texts(&change.added),
            removed: texts(&change.removed),
            replaces: change.kind == PartitionChangeKind::Replaces,
            released: change.kind == PartitionChangeKind::Releases,
        }
    }
}

impl TryFrom<PartitionRoutes> for PartitionChange {
    type Error = WireError;

    fn try_from(routes: PartitionRoutes) -> Result<Self, WireError> {
        let filters = |texts: Vec<String>, field| {
            texts.into_iter().map(|text| filter(text, field)).collect::<Result<Vec<_>, _>>()
        };
        let kind = match (routes.replaces, routes.released) {
            (false, false) => PartitionChangeKind::Amends,
            (true, false) => PartitionChangeKind::Replaces,
            (false, true) => PartitionChangeKind::Releases,
            (true, true) => return Err(WireError::Value { field: "released", value: 1 }),
        };
        Ok(Self {
            partition: Partition(narrow(routes.partition, "partition")?),
            epoch: OwnerEpoch(routes.owner_epoch),
            added: filters(routes.added, "added")?,
            removed: filters(routes.removed, "removed")?,
            kind,
        })
    }
}

impl From<u128> for Digest {
    fn from(value: u128) -> Self {
        let bytes = value.to_be_bytes();
        let half = |range: std::ops::Range<usize>| {
            bytes[range].iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte))
        };
        Self { high: half(0..8), low: half(8..16) }
    }
}

impl From<Digest> for u128 {
    fn from(digest: Digest) -> Self {
        Self::from(digest.high) << 64 | Self::from(digest.low)
    }
}

/// What a live route adds to the digest.
#[must_use]
pub fn live_digest(route: &core::LiveRoute) -> u128 {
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

pub(super) fn filter(text: String, field: &'static str) -> Result<TopicFilter, WireError> {
    TopicFilter::parse(ByteString::from(text)).map_err(|error| WireError::Topic { field, error })
}

/// The digest that the last part must carry.
///
/// # Errors
///
/// [`WireError::Missing`].
pub fn digest_of(digest: Option<Digest>) -> Result<u128, WireError> {
    required(digest, "digest").map(u128::from)
}
