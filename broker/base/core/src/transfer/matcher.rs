//! Finds the queues that still need a record of a source partition.

use super::SourceQueue;
use crate::message::Message;
use crate::packet::QoS;
use crate::partition::{Offset, QueueKind};
use crate::queue::backlog::Backlog;
use crate::queue::limits::DropReason;
use crate::topic::SubscriptionTarget;
use crate::trie::FilterTrie;
use std::collections::BTreeSet;
use std::hash::BuildHasher;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    Unacknowledged,
    Waiting,
    /// The queue has exceeded a limit. The message can still become a dead letter.
    Dropped(DropReason),
    /// A subscription matches, but the queue was full or the record is a duplicate.
    Skipped,
}

pub struct Matcher<S> {
    pub(crate) queues: Vec<SourceQueue>,
    /// The index of a queue, and the index of its subscription.
    filters: FilterTrie<(usize, usize), S>,
    open: BTreeSet<(Offset, usize)>,
    /// The first unread offset and the backlog of each queue that has dropped or skipped messages.
    backlogs: Vec<Option<Box<(Offset, Backlog)>>>,
    /// The result for the last record, with the index of each queue.
    pub(crate) needs: Vec<(usize, Need)>,
}

impl<S: BuildHasher + Clone> Matcher<S> {
    pub fn new(queues: Vec<SourceQueue>, hasher: S) -> Self {
        let (mut filters, mut open, mut backlogs) =
            (FilterTrie::with_hasher(hasher), BTreeSet::new(), Vec::new());
        for (slot, queue) in queues.iter().enumerate() {
            for (index, (target, _)) in queue.subscriptions.iter().enumerate() {
                if let SubscriptionTarget::Filter(filter) = target {
                    filters.insert(filter, (slot, index));
                }
            }
            open.extend(queue.open.iter().map(|offset| (*offset, slot)));
            let backlog = queue.cursor.as_ref().and_then(|cursor| cursor.backlog.as_ref());
            let backlog = backlog.filter(|backlog| backlog.dropped > 0 || !backlog.skipped.is_empty());
            backlogs.push(backlog.map(|backlog| Box::new((queue.new_from, backlog.clone()))));
        }
        Self { queues, filters, open, backlogs, needs: Vec::new() }
    }

    /// Returns the number of queues that need the record. Offsets must increase.
    pub fn offer(&mut self, offset: Offset, message: &Message) -> u64 {
        self.needs.clear();
        self.filters.for_each_match(&message.topic, |&(slot, index)| {
            let SourceQueue { id, new_from, subscriptions, .. } = &self.queues[slot];
            if offset >= *new_from
                && message.qos > QoS::AtMostOnce
                && !(message.skips_group_queues && id.kind == QueueKind::SharedGroup)
                && subscriptions[index]
                    .1
                    .at(offset)
                    .is_some_and(|one| one.is_durable() && one.accepts(&id.name, message))
            {
                self.needs.push((slot, Need::Waiting));
            }
        });
        self.needs.sort_unstable();
        self.needs.dedup();
        for (slot, need) in &mut self.needs {
            let Some((head, backlog)) = self.backlogs[*slot].as_deref_mut() else { continue };
            backlog.approach(std::mem::replace(head, offset + 1), offset);
            if backlog.skips(offset).is_some() {
                *need = Need::Skipped;
                continue;
            }
            if backlog.dropped_ahead() > 0 {
                *need = Need::Dropped(backlog.reason.unwrap_or(DropReason::Messages));
            }
            backlog.pass(offset, message.queue_bytes() as u64);
        }
        let open = self.open.range((offset, 0)..(offset, usize::MAX));
        self.needs.extend(open.map(|(_, slot)| (*slot, Need::Unacknowledged)));
        self.needs.iter().filter(|(_, need)| *need != Need::Skipped).count() as u64
    }
}
