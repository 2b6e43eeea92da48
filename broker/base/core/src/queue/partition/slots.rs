//! The queues of a partition by slot, with a list of the active ones. Periodic scans visit only that list.

use super::{Queue, QueueSlot};

/// A queue becomes active with every mutable access, so a queue that is not listed is idle.
#[derive(Debug, Default)]
pub(super) struct Slots {
    queues: Vec<Option<Queue>>,
    free: Vec<QueueSlot>,
    active: Vec<QueueSlot>,
    /// For each slot, whether `active` contains it.
    is_active: Vec<bool>,
}

impl Slots {
    pub(super) fn insert(&mut self, queue: Queue) -> QueueSlot {
        let slot = self.free.pop().unwrap_or_else(|| {
            let slot = self.range().end;
            self.queues.push(None);
            self.is_active.push(false);
            slot
        });
        *self.activate(slot).expect("a free slot exists") = Some(queue);
        slot
    }

    pub(super) fn remove(&mut self, slot: QueueSlot) -> Option<Queue> {
        let queue = self.queues.get_mut(index(slot))?.take()?;
        self.free.push(slot);
        Some(queue)
    }

    pub(super) fn get(&self, slot: QueueSlot) -> Option<&Queue> {
        self.queues.get(index(slot))?.as_ref()
    }

    pub(super) fn get_mut(&mut self, slot: QueueSlot) -> Option<&mut Queue> {
        self.activate(slot)?.as_mut()
    }

    fn activate(&mut self, slot: QueueSlot) -> Option<&mut Option<Queue>> {
        if !std::mem::replace(self.is_active.get_mut(index(slot))?, true) {
            self.active.push(slot);
        }
        self.queues.get_mut(index(slot))
    }

    /// All slots, including the free ones.
    pub(super) fn range(&self) -> std::ops::Range<QueueSlot> {
        0..QueueSlot::try_from(self.queues.len()).expect("queues are bounded by memory, far below u32")
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Queue> {
        self.queues.iter().flatten()
    }

    /// Includes every queue that is not idle.
    pub(super) fn active(&self) -> impl Iterator<Item = (QueueSlot, &Queue)> {
        self.active.iter().filter_map(|slot| Some((*slot, self.get(*slot)?)))
    }

    /// The slots of [`Self::active`], for a scan that changes queues.
    pub(super) fn active_slots(&self) -> Vec<QueueSlot> {
        self.active.clone()
    }

    pub(super) fn deactivate_idle(&mut self) {
        let mut active = std::mem::take(&mut self.active);
        active.retain(|slot| {
            let stays = self.get(*slot).is_some_and(|queue| !queue.progress.is_idle());
            if let Some(is_active) = self.is_active.get_mut(index(*slot)) {
                *is_active = stays;
            }
            stays
        });
        self.active = active;
    }
}

fn index(slot: QueueSlot) -> usize {
    usize::try_from(slot).expect("u32 fits usize on the machines this runs on")
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Queues, c, filter, id, message, receiver, subscription};
    use std::hash::BuildHasherDefault;

    #[test]
    fn scans_visit_only_queues_with_a_backlog_or_an_unacknowledged_message() {
        let mut queues = Queues::new(0, BuildHasherDefault::default());
        let [online, offline, _idle] = ["c", "offline", "idle"].map(|name| {
            let slot = queues.create(id(name));
            queues.subscribe(slot, filter(name), subscription(0, None));
            slot
        });
        queues.add_receiver(online, receiver(10, &[]), 0);
        queues.deactivate_idle();
        assert!(queues.queues.active_slots().is_empty());

        queues.handle_record(0, &message("c"), 0);
        queues.handle_record(1, &message("offline"), 0);
        queues.deactivate_idle();
        assert_eq!(queues.queues.active_slots(), [online, offline]);
        assert_eq!((queues.floor(), queues.largest(9)), (0, vec![1]));

        queues.handle_done(online, &[0], Some(c()), 0);
        queues.deactivate_idle();
        assert_eq!((queues.floor(), queues.queues.active_slots()), (1, vec![offline]));
    }

    #[test]
    fn a_reused_slot_is_listed_once() {
        let mut queues = Queues::new(0, BuildHasherDefault::default());
        let slot = queues.create(id("first"));
        queues.remove(slot);

        assert_eq!(queues.create(id("second")), slot);
        assert_eq!(queues.queues.active_slots(), [slot]);
    }
}
