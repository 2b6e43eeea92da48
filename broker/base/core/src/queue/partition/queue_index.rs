//! Builds the queue index while records are offered. A queue skips the records that the index does not list for it.

use super::{PartitionQueues, QueueSlot};
use crate::message::Message;
use crate::partition::Offset;
use crate::queue::progress::Mode;
use crate::queue::queue_index::listing::{Listing, ListingBuilder};
use crate::queue::queue_index::{Block, Fingerprint, OpenBlock};
use std::hash::BuildHasher;
use std::ops::Range;
use std::sync::Arc;

/// Size of the finished blocks that wait to be stored. Beyond it the oldest is dropped, and its offsets are read one by
/// one.
const ENDED_BYTES_MAX: usize = 1 << 20;
/// A record that matches more than this part of the queues is listed once for all of them.
const COMMON_DIVISOR: usize = 16;
/// A record that matches at most so many subscriptions is always listed for each.
const COMMON_MIN: usize = 8;

#[derive(Debug)]
pub(super) struct Index {
    open: OpenBlock,
    ended: Vec<Block>,
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Starts an index at the head, in blocks of at most `block_offsets`.
    pub fn keep_index(&mut self, block_offsets: Offset) {
        self.index = Some(Index { open: OpenBlock::new(self.head, block_offsets), ended: Vec::new() });
    }

    /// Lists the record at the head for a queue that is behind.
    pub(super) fn note_in_index(&mut self, offset: Offset, slot: QueueSlot) {
        if let Some(index) = &mut self.index {
            index.open.note(offset, slot);
        }
    }

    /// Finishes the open block if it is full.
    pub(super) fn end_full_block(&mut self) {
        if self.index.as_ref().is_some_and(|index| index.open.is_full(self.head)) {
            self.end_block();
        }
    }

    /// Finishes the open block at the head. It is dropped if it is empty and no queue is behind the head.
    pub fn end_block(&mut self) {
        let Some(mut index) = self.index.take() else { return };
        let is_of_use = !index.open.is_empty()
            || self.queues.active().any(|(_, queue)| queue.progress.mode() == Mode::Behind);
        let block = index.open.end(self.head, |slot| self.id(slot));
        index.ended.extend(block.filter(|_| is_of_use));
        while index.ended.iter().map(|block| block.bytes.len()).sum::<usize>() > ENDED_BYTES_MAX {
            index.ended.remove(0);
        }
        self.index = Some(index);
    }

    /// Takes the blocks that were finished since last asked. Store them together with the head, or a later offset, as
    /// the place from which the next owner goes on. An owner that went on from below would hand out records that the
    /// block does not list.
    pub fn take_blocks(&mut self) -> Vec<Block> {
        self.index.as_mut().map(|index| std::mem::take(&mut index.ended)).unwrap_or_default()
    }

    /// The block that is being built. It covers the offsets up to the head.
    #[must_use]
    pub fn open_block(&self) -> Option<&OpenBlock> {
        Some(&self.index.as_ref()?.open)
    }

    /// The block that covers `offset`, if it is finished and [`Self::take_blocks`] has not taken it.
    #[must_use]
    pub fn unstored_block(&self, offset: Offset) -> Option<&Block> {
        self.index.as_ref()?.ended.iter().find(|block| (block.first..block.end).contains(&offset))
    }

    /// Lists the messages of `range` for the lagging queues, where the index has no block. `messages` are all messages of
    /// that range, in order. A listing that reaches its size limit ends before the range does.
    pub fn list<'a>(
        &self,
        range: Range<Offset>,
        messages: impl Iterator<Item = &'a (Offset, Arc<Message>)>,
    ) -> Listing {
        let mut listing = ListingBuilder::new(range);
        for (offset, message) in messages {
            if !listing.advance_to(*offset) {
                break;
            }
            let mut subscriptions = 0;
            self.for_each_matching_filter(&message.topic, |_, count| subscriptions += count);
            if subscriptions > COMMON_MIN.max(self.len() / COMMON_DIVISOR) {
                listing.add_for_all();
                continue;
            }
            self.for_each_match(&message.topic, |(slot, _)| {
                if let Some(queue) = self.queue(*slot).filter(|queue| queue.progress.is_new(*offset)) {
                    listing.add_for(Fingerprint::of(&queue.id));
                }
            });
        }
        listing.finish()
    }

    /// Moves a queue behind the head to `to`, because the index lists nothing for it before.
    pub fn pass_to(&mut self, slot: QueueSlot, to: Offset) {
        let to = to.min(self.head);
        if let Some(queue) = self.queue_mut(slot) {
            queue.progress.pass_to(to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Queues, filter, id, message, subscription};
    use crate::queue::subscription::Subscription;
    use std::hash::BuildHasherDefault;

    /// Lagging queues with their own topics and with `all`. The first ones also have `some`.
    fn lagging(count: usize, some: usize) -> Queues {
        let mut queues = Queues::new(0, BuildHasherDefault::default());
        for number in 0..count {
            let slot = queues.create(id(&number.to_string()));
            for text in [&number.to_string(), "all"].into_iter().chain((number < some).then_some("some")) {
                queues.subscribe(slot, filter(text), subscription(0, None));
            }
        }
        queues.handle_record(0, &message("all"), 0);
        queues
    }

    #[test]
    fn a_listing_has_a_record_for_many_queues_once_and_others_for_each_of_their_queues() {
        let messages =
            Vec::from_iter((10..).zip(["1", "all", "some", "1", "1", "nobody", "500"].map(message)));

        let listing = lagging(1_000, 2).list(10..20, messages.iter());

        let listed = ["1", "500", "999"].map(|name| listing.offsets_of(&id(name), 0));
        assert_eq!(listed, [vec![10, 11, 12, 13, 14], vec![11, 16], vec![11]]);
        assert!(listing.memory_bytes() < 100, "{} bytes", listing.memory_bytes());
        assert_eq!(listing.range, 10..20);
    }

    #[test]
    fn a_full_listing_ends_before_the_first_record_that_it_omits() {
        let messages = Vec::from_iter((0..2_000).map(|number| (2 * number, message("some"))));

        let listing = lagging(1_000, 50).list(0..4_000, messages.iter());

        assert!(listing.range.end < 4_000);
        assert_eq!(listing.offsets_of(&id("7"), 0), Vec::from_iter(listing.range.clone().step_by(2)));
    }

    #[test]
    fn a_queue_with_many_filters_has_the_same_interest_as_a_test_of_each_filter() {
        let mut queues = lagging(2, 0);
        let filters = ["a/#", "a/+", "a/b", "+/b", "c", "d", "e", "f", "g", "$x/#"];
        for (number, text) in (1..).zip(filters) {
            let version = subscription(0, (number % 2 == 0).then_some(5));
            queues.subscribe(0, filter(text), Subscription { identifier: Some(number), ..version });
        }
        queues.subscribe(1, filter("#"), subscription(0, None));

        for (offset, topic) in
            [3, 7].into_iter().flat_map(|at| ["a/b", "a", "d", "$x/b", "z"].map(|to| (at, to)))
        {
            let tested = queues.subscriptions(0).unwrap().interest("0", offset, &message(topic));
            assert_eq!(queues.interest(0, offset, &message(topic)), tested, "{topic} at {offset}");
        }
        assert_eq!(queues.interest(0, 3, &message("a/b")).unwrap().identifiers, [4, 1, 2, 3]);
    }
}
