//! Diagnosis of queues: the state of a message in a queue, recent drops and the largest backlogs.

use super::waiting::QueueStatus;
use super::{PartitionQueues, QueueSlot};
use crate::attach::QueueId;
use crate::message::Message;
use crate::partition::{Offset, QueueKind};
use crate::queue::denials::Denials;
use crate::queue::limits::{DropReason, Drops, QueueLimits, QueuePolicy};
use crate::queue::progress::{Disposition, Progress};
use crate::queue::subscription::Subscriptions;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::BuildHasher;

/// The drops of one queue since it was loaded. To save memory, it has entries only for the reasons that occurred.
#[derive(Debug, Default)]
pub(super) struct DropHistory(Box<[DropCount]>);

#[derive(Debug, Clone, Copy)]
struct DropCount {
    reason: DropReason,
    total: u64,
    unreported: u32,
    /// The time of the last report, in milliseconds since the Unix epoch.
    reported_ms: u64,
}

impl DropHistory {
    /// Returns whether all earlier drops were reported.
    pub(super) fn add(&mut self, reason: DropReason, messages: u64) -> bool {
        let was_reported = self.0.iter().all(|count| count.unreported == 0);
        let unreported = u32::try_from(messages).unwrap_or(u32::MAX);
        if let Some(count) = self.0.iter_mut().find(|count| count.reason == reason) {
            count.total += messages;
            count.unreported = count.unreported.saturating_add(unreported);
        } else {
            let new = DropCount { reason, total: messages, unreported, reported_ms: 0 };
            self.0 = self.0.iter().copied().chain([new]).collect();
        }
        was_reported
    }

    pub(super) fn total(&self) -> Drops {
        let mut drops = Drops::default();
        for count in &self.0 {
            drops.add(count.reason, count.total);
        }
        drops
    }
}

/// The undelivered messages of a queue that is deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remainder {
    /// The number of waiting and unacknowledged messages.
    pub messages: u64,
    /// The drops that [`PartitionQueues::report_drops`] has not reported.
    pub unreported: Vec<(DropReason, u64)>,
}

/// The state of a message in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// It is in the backlog.
    Waiting,
    /// It was passed to a receiver and is not acknowledged.
    Open,
    /// It is older than its Message Expiry Interval or the age limit.
    Outdated(DropReason),
    /// A limit dropped it. The queue does not store the reason for each message.
    Dropped,
}

/// A copy of one queue. Reading the message log against it does not affect the queue.
#[derive(Debug, Clone)]
pub struct QueueSnapshot {
    id: QueueId,
    subscriptions: Subscriptions,
    denials: Option<Box<Denials>>,
    progress: Progress,
    /// The queue contains no record at or after this offset.
    pub head: Offset,
    /// The limits in force.
    pub limits: QueueLimits,
    /// The counters.
    pub status: QueueStatus,
    /// For each reason that occurred, an upper bound of the time of the last drop.
    pub last_drops: Vec<(DropReason, u64)>,
}

impl QueueSnapshot {
    /// The offset from which to read the messages that were published at `from_ms` or later.
    #[must_use]
    pub fn start(&self, from_ms: u64) -> Offset {
        let marks = self.progress.counted().into_iter().flat_map(|backlog| &backlog.marks);
        let earlier = marks.take_while(|mark| mark.publish_ms < from_ms).last();
        self.progress.floor(self.head).max(earlier.map_or(0, |mark| mark.offset))
    }

    /// The state of a record, or `None` if it is not in the queue. Pass all records from [`Self::start`] in offset order.
    pub fn place(&mut self, offset: Offset, message: &Message, now_ms: u64) -> Option<Place> {
        if !self.progress.is_new(offset) {
            return self.progress.is_open(offset).then_some(Place::Open);
        }
        let is_wanted = self.subscriptions.interest(&self.id.name, offset, message).is_some()
            && !self.denials.as_ref().is_some_and(|denials| denials.contains(offset, message))
            && (self.id.kind != QueueKind::SharedGroup || !message.skips_group_queues);
        let disposition = self.progress.disposition(offset, message, is_wanted, &self.limits, now_ms);
        let is_given_up = self.progress.is_next_dropped();
        self.progress
            .pass_over(offset, (disposition != Disposition::Unwanted).then(|| message.queue_bytes()));
        match disposition {
            Disposition::Due => Some(Place::Waiting),
            Disposition::Dropped(_) if is_given_up => Some(Place::Dropped),
            Disposition::Dropped(reason) => Some(Place::Outdated(reason)),
            Disposition::Unwanted => {
                (is_wanted && self.limits.policy == QueuePolicy::DropNewest).then_some(Place::Dropped)
            }
        }
    }
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Copies a queue.
    #[must_use]
    pub fn snapshot(&self, slot: QueueSlot, now_ms: u64) -> Option<QueueSnapshot> {
        let queue = self.queue(slot)?;
        let last_drop =
            |count: &DropCount| (count.reason, if count.unreported > 0 { now_ms } else { count.reported_ms });
        Some(QueueSnapshot {
            id: queue.id.clone(),
            subscriptions: queue.subscriptions.clone(),
            denials: queue.denials.clone(),
            progress: queue.progress.clone(),
            head: self.head,
            limits: *self.limits.of(&queue.id),
            status: self.status(slot)?,
            last_drops: queue.drops.0.iter().map(last_drop).collect(),
        })
    }

    /// What must be reported if the queue is deleted. `None` if there is nothing to report.
    #[must_use]
    pub fn remainder(&self, slot: QueueSlot) -> Option<Remainder> {
        let status = self.status(slot)?;
        let messages = status.waiting.messages + status.open as u64;
        let counts = self.queue(slot)?.drops.0.iter().filter(|count| count.unreported > 0);
        let unreported: Vec<_> = counts.map(|count| (count.reason, count.unreported.into())).collect();
        (messages > 0 || !unreported.is_empty()).then_some(Remainder { messages, unreported })
    }

    /// Whether [`Self::report_drops`] has work.
    #[must_use]
    pub fn has_unreported_drops(&self) -> bool {
        self.reports.has_dropping()
    }

    /// Reports the new drops of at most `limit` queues. The other queues are first in the next call.
    pub fn report_drops(
        &mut self,
        limit: usize,
        now_ms: u64,
        mut report: impl FnMut(&QueueId, DropReason, u64),
    ) {
        for slot in self.reports.take_dropping(limit) {
            let Some(queue) = self.queues.get_mut(slot) else { continue };
            for count in queue.drops.0.iter_mut().filter(|count| count.unreported > 0) {
                count.reported_ms = now_ms;
                report(&queue.id, count.reason, std::mem::take(&mut count.unreported).into());
            }
        }
    }

    /// The number of waiting messages in all queues. Visits the active queues.
    #[must_use]
    pub fn backlog(&self) -> u64 {
        self.queues.active().map(|(_, queue)| queue.progress.waiting().messages).sum()
    }

    /// The `count` queues with the most waiting messages, largest first. Visits the active queues.
    #[must_use]
    pub fn largest_backlogs(&self, kind: Option<QueueKind>, count: usize) -> Vec<(QueueId, QueueStatus)> {
        let mut largest = BinaryHeap::new();
        for (slot, queue) in
            self.queues.active().filter(|(_, queue)| kind.is_none_or(|kind| queue.id.kind == kind))
        {
            let messages = queue.progress.waiting().messages;
            if largest.len() < count && messages > 0 {
                largest.push((Reverse(messages), slot));
            } else if let Some(mut smallest) = largest.peek_mut().filter(|smallest| smallest.0.0 < messages) {
                *smallest = (Reverse(messages), slot);
            }
        }
        let named = |(_, slot)| Some((self.id(slot)?.clone(), self.status(slot)?));
        largest.into_sorted_vec().into_iter().filter_map(named).collect()
    }
}
