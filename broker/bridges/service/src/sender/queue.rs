//! Takes the messages of a buffer partition that can be sent now.
//!
//! A message that must wait is stored as a kept message, and the position of the buffer passes it. When its obstacle
//! ends, it is sent before any further message of the buffer. The messages of one route and topic thus stay in order.

use super::blocker::RetainedFeed;
use super::routes::{Obstacle, TopicState};
use super::{CHECK_INTERVAL, Session};
use crate::kept::{Kept, Origin, WAITING};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::stream::field::Field;
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_mapping::Unmappable;
use tidemill_server::router::KeptValues;
use tidemill_store::AppendError;
use tidemill_streams::owner::buffer::{BufferPartition, Buffered};
use tokio::time::{Instant, sleep};

const DRAIN_INTERVAL: Duration = Duration::from_millis(5);
/// The waiting messages are also checked this often while no route or topic changes.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Queue {
    /// The unconfirmed messages, oldest first.
    taken: VecDeque<Taken>,
    /// The keys of the waiting messages that must be deleted.
    obsolete: Vec<String>,
    write: Option<Shared<BoxFuture<'static, Result<(), AppendError>>>>,
    /// The last check that found no waiting message to send.
    pub(super) scanned: Option<(Instant, Vec<TopicState>)>,
    pub(super) retained: RetainedFeed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Taken {
    Buffered,
    /// It is stored as a waiting message. The caller does not have it.
    Skipped(Timestamp),
    /// A waiting message that is being sent.
    Resumed(Timestamp),
}

/// The directory of the waiting messages of `partition`.
pub(super) fn directory(partition: &BufferPartition) -> String {
    format!("{}/{WAITING}{:08x}-{}/", partition.bridge, partition.identity(), partition.number().0)
}

impl Session<'_> {
    /// As [`BufferPartition::take`], but only while the membership is valid. Cancel-safe.
    pub(crate) async fn take(&self, most: usize, bytes: usize) -> Vec<Buffered> {
        loop {
            self.settle().await;
            let topics = self.routes.topic_states();
            let mut due = self.due(&topics, most, bytes);
            if (self.is_resuming() || !due.is_empty()) && !self.queue.lock().taken.is_empty() {
                while !self.queue.lock().taken.is_empty() {
                    sleep(DRAIN_INTERVAL).await;
                }
                continue;
            }
            if !due.is_empty() {
                due.truncate(self.routes.batch_length(&due, &topics));
                if due.is_empty() {
                    sleep(CHECK_INTERVAL).await;
                    continue;
                }
                // After a crash, the buffer must not return these messages again.
                self.partition.commit().await;
                self.host.wait_until_valid().await;
                self.queue.lock().taken.extend(due.iter().map(|one| Taken::Resumed(one.timestamp)));
                return due;
            }
            let messages = tokio::select! {
                biased;
                messages = self.partition.take(most, bytes) => messages,
                () = self.wait_until_due() => continue,
            };
            let has_progress = if self.host.validity.is_valid() && self.routes.topic_states() == topics {
                let (ready, has_progress) = self.select(messages, &topics);
                if !ready.is_empty() {
                    return ready;
                }
                has_progress
            } else {
                self.partition.put_back(messages.len());
                self.host.validity.is_valid()
            };
            // Each attempt runs the steps again.
            let pause = if self.routes.has_steps { 8 * CHECK_INTERVAL } else { CHECK_INTERVAL };
            if has_progress { tokio::task::yield_now().await } else { sleep(pause).await }
        }
    }

    /// The oldest `count` messages that [`Self::take`] has returned are sent.
    pub(crate) fn confirm(&self, mut count: usize) {
        let (mut queue, mut passed) = (self.queue.lock(), 0);
        while let Some(taken) =
            queue.taken.pop_front_if(|taken| count > 0 || matches!(taken, Taken::Skipped(_)))
        {
            count -= usize::from(!matches!(taken, Taken::Skipped(_)));
            match taken {
                Taken::Buffered | Taken::Skipped(_) => passed += 1,
                Taken::Resumed(timestamp) => queue.obsolete.push(self.key(timestamp)),
            }
        }
        self.partition.confirm(passed);
    }

    /// The waiting messages in `range` were sent before a failure.
    pub(super) fn confirm_resumed(&self, range: &RangeInclusive<Timestamp>) {
        let keys = self.host.router.kept().list(self.directory).into_iter().map(|(key, _)| key);
        let range = self.key(*range.start())..=self.key(*range.end());
        self.queue.lock().obsolete.extend(keys.filter(|key| range.contains(key)));
    }

    /// [`Self::take`] returns the unconfirmed messages again.
    pub(super) fn rewind(&self) {
        self.queue.lock().taken.clear();
        self.set_oldest_retained(None);
        self.partition.rewind();
    }

    /// The waiting message that is sent before all other unconfirmed messages.
    pub(super) fn oldest_waiting(&self) -> Option<Buffered> {
        let oldest = self.queue.lock().taken.front().copied();
        match oldest {
            Some(Taken::Resumed(timestamp)) => {
                let key = self.key(timestamp);
                self.host.router.kept().get(&key).and_then(|value| decode((key, value)))
            }
            // The obsolete messages are sent already.
            None if self.waiting() > 0 && self.queue.lock().obsolete.is_empty() => {
                self.due(&self.routes.topic_states(), 1, 1).pop()
            }
            Some(Taken::Buffered | Taken::Skipped(_)) | None => None,
        }
    }

    /// Durably removes a waiting message or the oldest message of the buffer. No message may be taken.
    pub(super) async fn remove(&self, timestamp: Timestamp) {
        self.partition.confirm_through(timestamp).await;
        self.partition.commit().await;
        // A write that is in flight can add the message to the waiting messages.
        self.settle().await;
        self.queue.lock().obsolete.push(self.key(timestamp));
        self.settle().await;
    }

    /// Whether the unconfirmed messages are waiting messages.
    pub(super) fn is_resuming(&self) -> bool {
        matches!(self.queue.lock().taken.front(), Some(Taken::Resumed(_)))
    }

    /// Whether a waiting message can be sent now.
    pub(crate) fn has_due(&self) -> bool {
        !self.due(&self.routes.topic_states(), 1, 1).is_empty()
    }

    pub(crate) fn waiting(&self) -> usize {
        self.host.router.kept().count(self.directory)
    }

    /// Completes when all changes of waiting messages are stored. Cancel-safe.
    pub(super) async fn settle(&self) {
        loop {
            let write = {
                let (Queue { obsolete, write, .. }, router) = (&mut *self.queue.lock(), &self.host.router);
                obsolete.retain(|key| router.kept().get(key).is_some());
                if write.is_none() && !obsolete.is_empty() {
                    let deletions = obsolete.iter().map(|key| (key.clone(), Bytes::new()));
                    *write = Some(router.store_kept(deletions.collect()).shared());
                }
                write.clone()
            };
            let Some(write) = write else { return };
            if let Err(error) = write.await {
                self.context.monitor.record_error(format!("cannot store a waiting message: {error}"));
                sleep(10 * CHECK_INTERVAL).await;
            }
            self.queue.lock().write = None;
        }
    }

    fn key(&self, timestamp: Timestamp) -> String {
        format!("{}{timestamp}", self.directory)
    }

    async fn wait_until_due(&self) {
        loop {
            sleep(if self.waiting() == 0 { SCAN_INTERVAL } else { CHECK_INTERVAL }).await;
            if self.has_due() {
                return;
            }
        }
    }

    /// The oldest waiting messages that can be sent now.
    fn due(&self, topics: &[TopicState], most: usize, mut bytes: usize) -> Vec<Buffered> {
        let (mut queue, mut due, mut fault) = (self.queue.lock(), Vec::new(), None);
        if queue
            .scanned
            .as_ref()
            .is_some_and(|(time, states)| states == topics && time.elapsed() < SCAN_INTERVAL)
        {
            return due;
        }
        let skipped = queue
            .taken
            .iter()
            .rev()
            .find_map(|taken| if let Taken::Skipped(last) = taken { Some(*last) } else { None });
        for waiting in self.host.router.kept().list(self.directory).into_iter().filter_map(decode) {
            // The buffer still returns the others.
            let is_passed =
                Some(waiting.timestamp) <= skipped || self.partition.is_confirmed(waiting.timestamp);
            match self.routes.obstacle(&waiting, topics) {
                _ if !is_passed || due.len() >= most || bytes == 0 => break,
                None => {
                    bytes = bytes.saturating_sub(waiting.message.queue_bytes());
                    due.push(waiting);
                }
                // The cursor of a transaction describes one range.
                Some(_) if !due.is_empty() && self.plan.definition.exactly_once.is_some() => break,
                Some(Obstacle::Held | Obstacle::Unknown) => {}
                Some(obstacle) => fault = Some(obstacle),
            }
        }
        queue.scanned = due.is_empty().then(|| (Instant::now(), topics.to_vec()));
        self.status.set_waiting_error(fault.map(|cause| format!("messages are waiting: {cause}")));
        due
    }

    /// Returns the messages before the first one that must be stored, and whether another attempt can follow at once.
    fn select(&self, mut messages: Vec<Buffered>, topics: &[TopicState]) -> (Vec<Buffered>, bool) {
        let length = self.routes.batch_length(&messages, topics);
        if length < messages.len() {
            self.partition.put_back(messages.drain(length..).count());
            if length == 0 {
                self.status.note_delay(Unmappable::SchemaUnavailable.to_string());
                return (messages, false);
            }
        }
        let (kept, has_waiting) = (self.host.router.kept(), self.waiting() > 0);
        let (mut queue, mut ready, mut blocked, mut rest) = (self.queue.lock(), Vec::new(), Vec::new(), 0);
        for buffered in messages {
            let is_stored = has_waiting && kept.get(&self.key(buffered.timestamp)).is_some();
            let obstacle = self.routes.obstacle(&buffered, topics);
            rest += usize::from(rest > 0 || obstacle.is_some() != is_stored);
            match (obstacle, is_stored) {
                (Some(obstacle), false) => blocked.push((buffered, obstacle)),
                (None, true) => queue.obsolete.push(self.key(buffered.timestamp)),
                _ if rest > 0 => {}
                (Some(_), true) => queue.taken.push_back(Taken::Skipped(buffered.timestamp)),
                (None, false) => {
                    queue.taken.push_back(Taken::Buffered);
                    ready.push(buffered);
                }
            }
        }
        self.partition.put_back(rest);
        let values = self.values_to_store(&blocked, topics);
        queue.write = (!values.is_empty()).then(|| self.host.router.store_kept(values).shared());
        let has_progress = blocked.is_empty() || queue.write.is_some();
        drop(queue);
        self.confirm(0);
        (ready, has_progress)
    }

    /// Messages stay in the buffer if they delay no other message, or if `keptBytes` is reached.
    fn values_to_store(
        &self,
        blocked: &[(Buffered, Obstacle<'_>)],
        topics: &[TopicState],
    ) -> Vec<(String, Bytes)> {
        let Some((_, first)) = blocked.first() else { return Vec::new() };
        let (mut room, mut values) = (self.context.kept_room(self.host, WAITING), Vec::new());
        if self.plan.is_held() || !(topics.is_empty() || topics.contains(&TopicState::Usable)) {
            self.status.note_delay(first.to_string());
            return values;
        }
        if room == 0 {
            self.status
                .note_delay(format!("{first}, and the bridge cannot keep more messages; check keptBytes"));
        }
        for (Buffered { message, metadata, timestamp }, obstacle) in blocked {
            if room == 0 || *obstacle == Obstacle::Unknown {
                break;
            }
            let (origin, detail) = (Origin::Local(metadata.clone()), obstacle.to_string());
            let value = Kept { origin, detail, message: Arc::clone(message) }.to_bytes();
            room = room.saturating_sub(KeptValues::size_of(&value));
            values.push((self.key(*timestamp), value));
        }
        values
    }
}

fn decode((key, value): (String, Bytes)) -> Option<Buffered> {
    let Kept { origin: Origin::Local(metadata), message, .. } = Kept::from_bytes(value).ok()? else {
        return None;
    };
    Some(Buffered { message, metadata, timestamp: Timestamp::parse(key.rsplit('/').next()?)? })
}
