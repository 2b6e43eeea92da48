//! The in-memory form of stream messages.

use super::timestamp::Timestamp;
use crate::message::Message;
use crate::partition::Offset;
use std::fmt;
use std::num::NonZeroU16;
use std::ops::Range;
use std::sync::Arc;

/// The user property by which a message names its guarantee.
pub const DELIVERIES_PROPERTY: &str = "deliveries";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub message: Arc<Message>,
}

/// All messages of a range of offsets, in order: a block of the log, or a row group of a segment. There may be none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Run {
    pub offsets: Range<Offset>,
    pub entries: Vec<Entry>,
}

/// Where to look for a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The run with this offset.
    At(Offset),
    /// The first run with a higher timestamp.
    After(Timestamp),
}

/// How often a consumer is offered a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    Times(NonZeroU16),
    UntilAcked,
}

impl Guarantee {
    /// What the message asks for. Another value of the property is the publisher's own affair, and counts as none.
    #[must_use]
    pub fn of(message: &Message) -> Option<Self> {
        let (_, value) = message
            .properties
            .as_ref()?
            .user_properties
            .iter()
            .find(|(name, _)| name == DELIVERIES_PROPERTY)?;
        if value == "untilAcked" { Some(Self::UntilAcked) } else { value.parse().ok().map(Self::Times) }
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Times(times) => times.fmt(formatter),
            Self::UntilAcked => formatter.write_str("untilAcked"),
        }
    }
}

impl Run {
    /// The entries at `offset` and behind it.
    #[must_use]
    pub fn since(&self, offset: Offset) -> &[Entry] {
        &self.entries[self.entries.partition_point(|entry| entry.offset < offset)..]
    }

    /// About as much as it keeps allocated.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        const FIXED: usize = size_of::<Entry>() + size_of::<Message>() + 64;
        FIXED + self.entries.iter().map(|entry| FIXED + entry.message.queue_bytes()).sum::<usize>()
    }
}

/// A record of a stream's log.
#[derive(Debug, Clone)]
pub struct Logged {
    pub offset: Offset,
    pub append_time_ms: u64,
    pub bytes: bytes::Bytes,
}
