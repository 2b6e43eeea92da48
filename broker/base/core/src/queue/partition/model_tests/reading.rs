//! The model's catch-up readers.

use super::*;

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

    /// A reader that takes from the log only what the index lists, as far as a block speaks for it.
    pub(super) fn read_by_index(&mut self, count: usize) {
        let Some(wanted) = self.queues.wanted_from(self.slot) else { return };
        self.position = None;
        if wanted < self.queues.progress(self.slot).unwrap().new_from() {
            return self.read(count);
        }
        let speaks = |block: &&Block| block.first <= wanted && wanted < block.end;
        let Some(block) = self.blocks.iter().find(speaks) else { return self.read(count) };
        let mut listed = Vec::new();
        block.offsets_of(&queue_id(), wanted, &mut listed).unwrap();
        let until = listed.get(count).copied().unwrap_or(block.end);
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
