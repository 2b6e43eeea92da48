//! Delivery receipts, and a consumer's responses to a delivery.

use crate::partition::{Offset, Partition};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The id of a delivery: `<partition>-<offset>-<attempt>-<identity>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Receipt {
    pub partition: Partition,
    pub offset: Offset,
    pub attempt: u16,
    /// Of the partition, so that the id of another stream acknowledges nothing.
    pub identity: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// Counts from any attempt.
    Ack,
    /// Offer it again after the delay. Counts only from the latest attempt.
    Retry { delay_ms: u64 },
    /// Leave it with the consumer for so long from now. Counts only from the latest attempt, and in time.
    Extend { by_ms: u64 },
    /// Offer it again at once, and do not count this attempt. A peer understands it only with storage format V2.
    Release,
}

impl Receipt {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(4, '-');
        Some(Self {
            partition: Partition(parts.next()?.parse().ok()?),
            offset: parts.next()?.parse().ok()?,
            attempt: parts.next()?.parse().ok()?,
            identity: u32::from_str_radix(parts.next()?, 16).ok()?,
        })
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}-{}-{:x}", self.partition.0, self.offset, self.attempt, self.identity)
    }
}
