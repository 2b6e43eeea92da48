//! The model's catch-up readers.

use super::*;
use crate::queue::queue_index::listing::Listing;

impl Model {
    /// A reader that goes on where it stood when it may, and from where the queue wants it otherwise.
    pub(super) fn read(&mut self, count: usize) {
        let Some(wanted) = self.queues.wanted_from(self.slot) else { return };
        let mut from = *self.position.get_or_insert(wanted);
        let records: Vec<_> = self.log.range(from..).take(count).map(|(o, one)| (*o, *one)).collect();
        let is_end = records.len() < count;
        for (offset, appended) in records {
            let message = appended.message();
            match self.queues.handle_behind(self.slot, ReadBehind { from, offset, message: &message }, 0) {
                CatchUp::Continue => from = offset + 1,
                CatchUp::Stopped => {
                    self.position = Some(from);
                    return;
                }
                CatchUp::AtHead | CatchUp::Misplaced => {
                    self.position = None;
                    return;
                }
            }
        }
        self.position = Some(from);
        if is_end {
            self.queues.handle_behind_end(self.slot, from, self.queues.head());
            self.position = None;
        }
    }

    /// A reader that takes from the log only what is listed: by the open block, a stored block, or a new listing.
    pub(super) fn read_by_index(&mut self, count: usize) {
        let Some(wanted) = self.queues.wanted_from(self.slot) else { return };
        self.position = None;
        let head = self.queues.head();
        if wanted < self.queues.progress(self.slot).unwrap().new_from() || wanted >= head {
            return self.read(count);
        }
        let (listed, end) = if let Some(open) = self.queues.open_block().filter(|open| open.covers(wanted)) {
            let next = |from| open.next_run(self.slot, from);
            (std::iter::successors(next(wanted), |run| next(run.end)).flatten().collect(), head)
        } else {
            let block = self.blocks.iter().find(|block| (block.first..block.end).contains(&wanted));
            let listing = block.map(|block| Listing::decode(block).unwrap()).unwrap_or_else(|| {
                let messages = self.log.range(wanted..head).map(|(offset, one)| (*offset, one.message()));
                self.queues.list(wanted..head, Vec::from_iter(messages).iter())
            });
            (listing.offsets_of(&queue_id(), wanted), listing.range.end)
        };
        let until = listed.get(count).copied().unwrap_or(end);
        for offset in listed.into_iter().take(count) {
            let message = self.log[&offset].message();
            self.queues.pass_to(self.slot, offset);
            let read = ReadBehind { from: offset, offset, message: &message };
            if self.queues.handle_behind(self.slot, read, 0) != CatchUp::Continue {
                return;
            }
        }
        self.queues.pass_to(self.slot, until);
    }
}
