//! Finds the last message on a topic in a durable queue. It reads the message log outside the task of the group.

use crate::partition_log::PartitionLog;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::message::Message;
use tidemill_core::partition::Offset;
use tidemill_core::queue::limits::DropReason;
use tidemill_core::queue::partition::inspect::{Place, QueueSnapshot};
use tidemill_core::record::Record;
use tidemill_core::topic::TopicName;
use tidemill_store::ReadEvent;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Concurrent searches of one broker. Further searches wait within their time limit.
pub(crate) const SEARCHES_MAX: usize = 2;
/// A search is incomplete after this time.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);
/// A search is incomplete after this many bytes of the message log.
const SEARCH_BYTES_MAX: usize = 64 << 20;

/// The reason as a clause, with the config key of the limit.
#[must_use]
pub fn describe_drop(reason: DropReason) -> &'static str {
    match reason {
        DropReason::Messages => "the queue had reached sessions.queue.messages",
        DropReason::Bytes => "the queue had reached sessions.queue.bytes",
        DropReason::Age => "the message was older than sessions.queue.ageSecs",
        DropReason::Expired => "the Message Expiry Interval had passed",
        DropReason::MaxDeliveries => {
            "the message had reached sessions.maxDeliveries, or the client had repeatedly disconnected on it"
        }
        DropReason::Lost => "the message was no longer in the message log",
    }
}

/// The result of a search in one queue.
#[derive(Debug)]
pub struct Inspection {
    pub queue: QueueSnapshot,
    /// The last message on the topic in the part of the queue that was read.
    pub last: Option<(Arc<Message>, Place)>,
    /// Whether the search reached the end of the queue.
    pub is_complete: bool,
}

pub(crate) struct Search<'a> {
    pub(crate) log: Arc<PartitionLog>,
    pub(crate) permits: &'a Semaphore,
    pub(crate) topic: &'a TopicName,
    pub(crate) now_ms: u64,
}

impl Search<'_> {
    pub(crate) async fn run(&self, queue: QueueSnapshot, from_ms: u64) -> Inspection {
        let start = queue.start(from_ms);
        let mut found = Inspection { is_complete: start >= queue.head, queue, last: None };
        if !found.is_complete {
            found.is_complete = timeout(SEARCH_TIME_MAX, self.read(start, &mut found)).await == Ok(Some(()));
        }
        found
    }

    /// Returns `None` if it stops before the end of the queue.
    async fn read(&self, start: Offset, found: &mut Inspection) -> Option<()> {
        let _permit = self.permits.acquire().await.ok()?;
        let (mut reader, mut bytes_left) = (self.log.reader(start), SEARCH_BYTES_MAX);
        let head = found.queue.head;
        loop {
            let records = match reader.next().await.ok()? {
                ReadEvent::Records(records) => records,
                ReadEvent::End(end) => return (end >= head).then_some(()),
            };
            let is_last = records.last()?.offset + 1 >= head;
            for stored in records.into_iter().filter(|stored| stored.offset < head) {
                bytes_left = bytes_left.checked_sub(stored.bytes.len())?;
                let record = Record::decode(stored.bytes).ok()?;
                if !record.is_filler()
                    && let Some(place) = found.queue.place(stored.offset, &record.message, self.now_ms)
                    && record.message.topic == *self.topic
                {
                    found.last = Some((record.message, place));
                }
            }
            if is_last {
                return Some(());
            }
            tokio::task::yield_now().await;
        }
    }
}
