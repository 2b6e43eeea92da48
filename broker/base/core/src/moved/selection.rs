//! Selects the records to move, from a copy of the queues. Below the head, a queue only ever needs fewer records, so an
//! older copy selects enough.

use crate::attach::QueueId;
use crate::message::Message;
use crate::partition::Offset;
use crate::queue::backlog::Tally;
use crate::queue::queue_index::Fingerprint;
use crate::queue::queue_index::listing::Listing;
use crate::transfer::{Matcher, Need, SourceQueue};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::ops::Range;

pub struct Selector<S> {
    matcher: Matcher<S>,
    /// In the order of the matcher's queues.
    queues: Vec<Selected>,
    /// The first offset that is new to each queue.
    new_from: BTreeMap<Fingerprint, Offset>,
    first_new: Offset,
    /// The unacknowledged messages of all queues.
    open: BTreeSet<Offset>,
    /// The queues that have the last record in their backlog.
    listed: Vec<Fingerprint>,
}

struct Selected {
    fingerprint: Fingerprint,
    /// The messages at the start of its backlog that have expired.
    expired: Tally,
    /// The first message that follows them, if it was offered.
    unexpired: Option<Offset>,
}

/// All messages that a queue has in `offsets` have expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expired {
    pub queue: QueueId,
    pub offsets: Range<Offset>,
    pub size: Tally,
}

impl<S: BuildHasher + Clone> Selector<S> {
    /// The records from `from` on will be offered.
    pub fn new(queues: Vec<SourceQueue>, from: Offset, hasher: S) -> Self {
        let (mut new_from, mut open, mut selected) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
        for queue in &queues {
            let fingerprint = Fingerprint::of(&queue.id);
            let known = new_from.entry(fingerprint).or_insert(Offset::MAX);
            *known = queue.new_from.min(*known);
            open.extend(&queue.open);
            let unexpired = (queue.new_from < from).then_some(queue.new_from);
            selected.push(Selected { fingerprint, expired: Tally::default(), unexpired });
        }
        let first_new = new_from.values().copied().min().unwrap_or(Offset::MAX);
        let matcher = Matcher::new(queues, hasher);
        Self { matcher, queues: selected, new_from, first_new, open, listed: Vec::new() }
    }

    /// Below this offset, only unacknowledged messages are needed.
    #[must_use]
    pub fn first_new(&self) -> Offset {
        self.first_new
    }

    /// The offsets in `range` that a queue may need, in order. From [`Self::first_new`] on, `listings` must cover the range.
    #[must_use]
    pub fn candidates(&self, listings: &[Listing], range: Range<Offset>) -> Vec<Offset> {
        let needed = listings.iter().flat_map(Listing::runs).filter_map(|(queue, run)| {
            let from = queue.map_or(Some(&self.first_new), |queue| self.new_from.get(&queue))?;
            Some(run.start.max(*from)..run.end.min(range.end))
        });
        let mut runs: Vec<_> = needed.chain(self.open.range(range.clone()).map(|at| *at..at + 1)).collect();
        runs.sort_unstable_by_key(|run| run.start);
        let mut offsets = Vec::new();
        for run in runs {
            let next = offsets.last().map_or(range.start, |last| last + 1);
            offsets.extend(run.start.max(next)..run.end);
        }
        offsets
    }

    /// `None` if no queue needs the record. Otherwise the queues that have it in their backlog. Offsets must increase.
    pub fn offer(&mut self, offset: Offset, message: &Message, is_expired: bool) -> Option<&[Fingerprint]> {
        let is_needed = self.matcher.offer(offset, message) > 0;
        self.listed.clear();
        for (index, need) in &self.matcher.needs {
            let queue = &mut self.queues[*index];
            match need {
                Need::Unacknowledged | Need::Skipped => continue,
                Need::Waiting if is_expired && queue.unexpired.is_none() => {
                    queue.expired.add(message.queue_bytes() as u64);
                }
                Need::Waiting | Need::Dropped(_) => queue.unexpired = queue.unexpired.or(Some(offset)),
            }
            self.listed.push(queue.fingerprint);
        }
        is_needed.then_some(&self.listed)
    }

    /// The expired messages at the start of each backlog. All candidates below `end` were offered.
    #[must_use]
    pub fn into_expired(self, end: Offset) -> Vec<Expired> {
        let queues = self.matcher.queues.into_iter().zip(self.queues);
        let expired = queues.filter(|(_, selected)| selected.expired.messages > 0);
        let describe = |(queue, selected): (SourceQueue, Selected)| Expired {
            queue: queue.id,
            offsets: queue.new_from..selected.unexpired.unwrap_or(end),
            size: selected.expired,
        };
        expired.map(describe).collect()
    }
}
