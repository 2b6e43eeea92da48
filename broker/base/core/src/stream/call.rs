//! The requests to the owner of a stream partition, and its replies. They are passed in memory or between brokers.

use super::entry::Entry;
use super::key::Address;
use super::receipt::{Receipt, Verdict};
use super::timestamp::Timestamp;
use super::token::{Position, Start};
use super::wake::WakeKey;
use crate::partition::Offset;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

/// What a peer sends. The answer is a `Result<Reply, Refusal>`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum PeerCall {
    Owner {
        address: Address,
        request: Request,
    },
    /// The sender's catalog as JSON, and the streams of which it owns a partition that takes nothing more.
    News {
        catalog: String,
        full: Vec<String>,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    Read(Query),
    /// Completes when [`Page::version`] differs, or after some seconds. The reply is [`Reply::Woken`], or [`Reply::Done`] if
    /// all requests must read again.
    WatchKeys {
        version: u64,
    },
    Settle {
        consumer: ByteString,
        verdicts: Vec<(Receipt, Verdict)>,
    },
    Reclaim {
        consumer: ByteString,
    },
    Forget {
        consumer: ByteString,
    },
    Timestamps(Vec<Appended>),
    Status,
    /// Gives up the messages that log and archive have lost. This and the next one need storage format V2.
    AcceptLoss,
    /// Deletes the files of the archive that the state does not know.
    ConfirmRestore,
    /// Reads backward from the start of the query.
    History(Query),
    /// Lists the first consumers whose name is `from` or greater.
    Consumers {
        from: ByteString,
        limit: usize,
    },
    Reset {
        consumer: ByteString,
        start: Start,
    },
    /// Deletes all messages.
    Purge,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Query {
    /// A consumer that exists goes on where it is.
    pub start: Start,
    pub most: usize,
    /// No further message is taken after so many.
    pub bytes: usize,
    pub filter: Option<TopicFilter>,
    pub taker: Option<Taker>,
    /// The answer should know of everything that was acknowledged before.
    pub is_fresh: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Taker {
    pub consumer: ByteString,
    pub visibility_ms: u64,
    /// No message waits for another of its key.
    pub is_alone: bool,
}

/// A record that its sender wants the timestamp of.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Appended {
    /// It is here, or soon after.
    pub offset: Offset,
    pub random: u64,
    pub unique_id: Option<u128>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Reply {
    Done,
    /// A page has its own encoding, which shares the memory of its messages.
    #[serde(skip)]
    Page(Page),
    Ignored(Vec<Receipt>),
    Timestamps(Vec<Timestamp>),
    Status(OwnerStatus),
    /// Whether the request has changed anything.
    Changed(bool),
    History(History),
    Consumers(Vec<ConsumerStatus>),
    /// The keys of the changes up to `version`.
    Woken {
        version: u64,
        keys: Vec<WakeKey>,
    },
}

#[derive(Debug, Clone, Default)]
pub struct Page {
    pub offers: Vec<Offer>,
    /// Behind the offers. Of a consumer: its oldest message that has not ended.
    pub position: Position,
    pub delivered_ms: u64,
    pub version: u64,
    /// When a waiting request must read again, for example because a visibility timeout ends.
    pub due_in_ms: Option<u64>,
    pub missed_until_ms: Option<u64>,
    pub has_more: bool,
    pub is_repositioned: bool,
    pub is_blocked: bool,
    /// The consumer already existed.
    pub is_start_ignored: bool,
}

/// The result of a backward read of one partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct History {
    /// The offers are sorted newest first. The next backward read starts at the position.
    #[serde(skip)]
    pub page: Page,
    /// Where this read started.
    pub end: Position,
    /// All messages below the position of the page are older than this timestamp.
    pub scanned_to: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerStatus {
    pub name: ByteString,
    /// All messages below this offset are finished. It has no meaning in a total of several partitions.
    pub offset: Offset,
    /// The number of records that were neither delivered nor skipped.
    pub lag: u64,
    pub unfinished: u64,
    /// The highest attempt of an unfinished message.
    pub attempt_max: u16,
    pub used_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub entry: Entry,
    pub attempt: u16,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerStatus {
    pub hot_messages: u64,
    pub hot_bytes: u64,
    pub archived_messages: u64,
    pub archived_bytes: u64,
    pub segments: u64,
    pub consumers: u64,
    pub last: Option<Timestamp>,
    pub trouble: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Ask again, perhaps another broker.
    NotOwner,
    Unavailable(String),
    /// The position is one of another stream.
    Foreign,
    TooManyConsumers,
    Damaged {
        reason: String,
        behind: Start,
    },
}

/// Keeps the oldest offers of all pages of a reader, and sets each position back to the first offer that is left out.
pub fn keep_oldest(pages: &mut [Page], most: usize, bytes: usize) {
    let entries = pages.iter().flat_map(|page| &page.offers).map(|offer| &offer.entry);
    let mut sizes: Vec<_> = entries.map(|entry| (entry.timestamp, entry.message.queue_bytes())).collect();
    sizes.sort();
    let mut sum = 0;
    let is_beyond = |(index, (_, size)): &(usize, (Timestamp, usize))| {
        sum += size;
        *index >= most || sum - size >= bytes
    };
    let Some((_, (cut, _))) = sizes.into_iter().enumerate().find(is_beyond) else { return };
    for page in pages {
        let kept = page.offers.partition_point(|offer| offer.entry.timestamp < cut);
        if let Some(Offer { entry, .. }) = page.offers.drain(kept..).next() {
            page.position = Position { offset: entry.offset, ms: entry.timestamp.ms(), ..page.position };
            page.has_more = true;
        }
    }
}
