//! Copies messages that stay unacknowledged for a long time to the state store, so that the log can be trimmed.

use super::Group;
use super::job::Job;
use super::partition_run::{ServedPartition, served_one};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::attach::QueueId;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::Record;
use tidemill_core::state::key::StateKey;
use tidemill_core::state::value::Parked;
use tidemill_store::{Log, ReadEvent};
use tokio::time::timeout;
use tracing::debug;

/// Messages of one partition that are parked at a time; the next scan takes more.
const PARK_MAX: usize = 256;
/// Their total size. A partition cannot park more. Messages that do not fit stay in the log.
const READ_BYTES_MAX: usize = 16 << 20;
/// How long reading one of them may take.
const READ_WAIT: Duration = Duration::from_secs(5);

/// What an entry of a parked message has at most beside the record and the client id.
const ENTRY_EXTRA_BYTES: usize = 64;

/// A message as the log has it.
pub(super) struct ReadToPark {
    queue: QueueId,
    offset: Offset,
    bytes: Bytes,
}

impl ServedPartition<'_> {
    /// The messages to park, which must be read first; none while the previous ones are still being parked.
    pub(super) fn take_overdue(&mut self, now_ms: u64, park_after: Duration) -> Vec<(QueueId, Offset)> {
        if self.run.is_parking {
            return Vec::new();
        }
        let after_ms = u64::try_from(park_after.as_millis()).unwrap_or(u64::MAX);
        let Some(before_ms) = now_ms.checked_sub(after_ms) else { return Vec::new() };
        let overdue = self.owned.queues.overdue(before_ms, PARK_MAX);
        let named = |(slot, offset)| Some((self.owned.queues.id(slot)?.clone(), offset));
        let overdue: Vec<_> = overdue.into_iter().filter_map(named).collect();
        self.run.is_parking = !overdue.is_empty();
        overdue
    }
}

impl Group {
    /// Reads the messages to park.
    pub(super) fn read_to_park(&mut self, partition: Partition, overdue: Vec<(QueueId, Offset)>) {
        let log = Arc::clone(&self.parts.log);
        self.jobs.push(async move {
            let (mut read, mut room) = (Vec::new(), READ_BYTES_MAX);
            for (queue, offset) in overdue {
                if let Some(bytes) = read_one(log.as_ref(), partition, offset).await
                    && let Some(left) = room.checked_sub(bytes.len())
                {
                    room = left;
                    read.push(ReadToPark { queue, offset, bytes });
                }
            }
            Job::ToPark { partition, read }
        });
    }

    /// Parks the messages that were read and are still not acknowledged. Their cursor is stored with them.
    pub(super) fn park(&mut self, partition: Partition, read: Vec<ReadToPark>) {
        let since_ms = self.parts.context.now_ms();
        let parked_messages = self.parts.metrics.parked_messages.clone();
        let bytes_max = self.parts.state.entry_bytes_max().saturating_sub(ENTRY_EXTRA_BYTES);
        let Some(ServedPartition { owned, run }) = served_one(&mut self.owner, &mut self.runs, partition)
        else {
            return;
        };
        if !std::mem::take(&mut run.is_parking) {
            // They were read before the partition was refused; other messages may have their offsets.
            return;
        }
        for ReadToPark { queue, offset, bytes } in read {
            // Together they can be larger than any packet. Then the message stays in the log, which keeps it for the queue.
            if bytes.len() + queue.name.len() > bytes_max {
                continue;
            }
            let Some(slot) = owned.queues.slot(&queue) else { continue };
            // A damaged record is found, and the partition refused, when it is read to be delivered.
            let Ok(record) = Record::decode(bytes.clone()) else { continue };
            let Some(queue) = owned.queues.park(slot, offset, &record.message) else { continue };
            debug!(client_id = %queue.name, partition = partition.0, offset, "message parked");
            parked_messages.inc();
            let parked = Parked { since_ms, record: bytes };
            self.commits.write(partition, &StateKey::Parked { queue, offset }, Some(parked.encode()));
        }
    }
}

/// The record at `offset`; `None` when it cannot be read now.
async fn read_one(log: &dyn Log, partition: Partition, offset: Offset) -> Option<Bytes> {
    let mut reader = log.reader(partition, offset);
    match timeout(READ_WAIT, reader.next()).await {
        Ok(Ok(ReadEvent::Records(records))) => {
            records.into_iter().next().filter(|first| first.offset == offset).map(|first| first.bytes)
        }
        Ok(Ok(ReadEvent::End(_)) | Err(_)) | Err(_) => None,
    }
}
