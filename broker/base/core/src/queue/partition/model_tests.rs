//! Model tests for a queue with several receivers that switches between the head and a catch-up reader.

mod reading;
mod steps;

use super::fixture::{Queues, connection, filter, message_of, subscription};
use super::offer::{CatchUp, ReadBehind};
use super::*;
use crate::attach::SessionNumber;
use crate::partition::QueueKind;
use crate::queue::IN_FLIGHT_BYTES;
use crate::queue::backlog::SKIPPED_MAX;
use crate::queue::progress::{Mode, ReceiverStart};
use crate::queue::queue_index::Block;
use proptest::prelude::*;
use std::hash::BuildHasherDefault;
use steps::{Appended, Step, step};

const CLIENTS: [&str; 3] = ["a", "b", "c"];

/// A client that receives.
struct Receiving {
    id: ReceiverId,
    window: u16,
    /// What it has, in the order it came.
    outstanding: Vec<Offset>,
    /// The last message that it got as the first one.
    newest: Option<Offset>,
    /// Messages that went to others since it was served, while it had room.
    passed_over: usize,
}

fn queue_id() -> QueueId {
    QueueId { kind: QueueKind::SharedGroup, name: "group".into(), number: SessionNumber(1) }
}

/// The size of a message, also of a deleted one, which a receiver may still have.
fn size(log: &BTreeMap<Offset, Appended>, deleted: &BTreeMap<Offset, Appended>, offset: Offset) -> usize {
    log.get(&offset).or_else(|| deleted.get(&offset)).unwrap().message().queue_bytes()
}

struct Model {
    queues: Queues,
    slot: QueueSlot,
    log: BTreeMap<Offset, Appended>,
    start: Offset,
    end: Offset,
    /// What was in the log once.
    deleted: BTreeMap<Offset, Appended>,
    stored: (StoredCursor, Offset),
    /// The stored blocks.
    blocks: Vec<Block>,
    receiving: [Option<Receiving>; CLIENTS.len()],
    /// Counts the connections.
    connections: u32,
    /// What connections had that are gone.
    left: Vec<(ReceiverId, Offset)>,
    acked: BTreeSet<Offset>,
    first: Vec<Offset>,
    position: Option<Offset>,
}

impl Model {
    fn new() -> Self {
        let mut model = Self {
            queues: Queues::new(0, BuildHasherDefault::default()),
            slot: 0,
            log: BTreeMap::new(),
            start: 0,
            end: 0,
            deleted: BTreeMap::new(),
            stored: (StoredCursor::plain(crate::cursor::Cursor::at(0), true), 0),
            blocks: Vec::new(),
            receiving: Default::default(),
            connections: 0,
            left: Vec::new(),
            acked: BTreeSet::new(),
            first: Vec::new(),
            position: None,
        };
        model.restart();
        model
    }

    fn restart(&mut self) {
        for client in 0..CLIENTS.len() {
            self.leave(client);
        }
        let (cursor, processed) = &self.stored;
        self.queues = Queues::new(*processed, BuildHasherDefault::default());
        self.queues.keep_index(5);
        self.slot = self.queues.restore(queue_id(), cursor, 0);
        self.queues.subscribe(self.slot, filter("a"), subscription(0, None));
        self.queues.handle_log_start(self.start);
        self.position = None;
        // What is not processed is offered again.
        let again: Vec<_> = self.log.range(*processed..).map(|(offset, one)| (*offset, *one)).collect();
        for (offset, appended) in again {
            self.offer(offset, appended);
        }
        self.take();
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Append(distance, appended) => {
                let offset = self.end + distance - 1;
                self.end = offset + 1;
                self.log.insert(offset, appended);
                self.offer(offset, appended);
            }
            Step::Delete(count) => self.delete(count),
            Step::Lose(count) => self.lose(count),
            Step::Repeat => self.repeat(),
            Step::Read(count) => self.read(count),
            Step::ReadByIndex(count) => self.read_by_index(count),
            Step::EndBlock => self.queues.end_block(),
            Step::LoseBlocks => self.blocks.clear(),
            Step::Attach(client, window) => {
                self.leave(client);
                self.connections += 1;
                let id = connection(CLIENTS[client], self.connections);
                self.start(Receiving { id, window, outstanding: Vec::new(), newest: None, passed_over: 0 });
            }
            Step::AttachAgain(client, window, nth) => {
                if let Some(receiving) = self.receiving[client].take() {
                    let outstanding = receiving.outstanding.iter().copied().step_by(nth).collect();
                    self.start(Receiving { window, outstanding, passed_over: 0, ..receiving });
                }
            }
            Step::Detach(client) => {
                self.leave(client);
                self.queues.remove_receiver(self.slot, CLIENTS[client]);
            }
            Step::Ack(client, nth) => {
                if let Some(receiving) = &mut self.receiving[client]
                    && nth < receiving.outstanding.len()
                {
                    let offset = receiving.outstanding.remove(nth);
                    self.acked.insert(offset);
                    self.queues.handle_done(self.slot, &[offset], Some(&receiving.id), 0);
                }
            }
            Step::AckLate(nth) => {
                if nth < self.left.len() {
                    let (id, offset) = self.left.remove(nth);
                    self.queues.handle_done(self.slot, &[offset], Some(&id), 0);
                    if !self.outstanding().any(|one| one == offset) {
                        self.acked.insert(offset);
                    }
                }
            }
            Step::Store => {
                let progress = self.queues.progress(self.slot).unwrap();
                self.stored = (progress.stored(), self.queues.head());
                self.blocks.extend(self.queues.take_blocks());
                self.queues.deactivate_idle();
                self.queues.forget_lost();
            }
            Step::Restart => self.restart(),
        }
        self.take();
    }

    fn delete(&mut self, count: usize) {
        for _ in 0..count {
            let Some((offset, appended)) = self.log.pop_first() else { break };
            self.start = offset + 1;
            self.deleted.insert(offset, appended);
        }
        self.queues.handle_log_start(self.start);
        self.position = None;
    }

    /// Whatever gets these offsets next is new to everybody.
    fn lose(&mut self, count: usize) {
        let from = self.log.keys().rev().nth(count - 1).copied().unwrap_or(self.start);
        self.log.split_off(&from);
        self.end = from;
        (0..CLIENTS.len()).for_each(|client| self.leave(client));
        self.left.retain(|(_, offset)| *offset < from);
        self.acked.retain(|offset| *offset < from);
        self.first.retain(|offset| *offset < from);

        self.queues.lose_from(from);

        self.queues.take_lost();
        self.queues.keep_index(5);
        self.blocks.clear();
        self.position = None;
        self.stored = (self.queues.progress(self.slot).unwrap().stored(), self.queues.head());
    }

    fn repeat(&mut self) {
        let repeated = self.log.values().filter(|one| one.is_repeated).count();
        if let Some(last) = self.log.values().next_back().copied()
            && repeated + 2 < SKIPPED_MAX
        {
            let repeated = Appended { is_repeated: true, ..last };
            self.end += 1;
            self.log.insert(self.end - 1, repeated);
            self.offer(self.end - 1, repeated);
        }
    }

    /// Offers a record at the head.
    fn offer(&mut self, offset: Offset, appended: Appended) {
        if appended.is_repeated {
            self.queues.handle_repeat(offset, &appended.message());
        } else {
            self.queues.handle_record(offset, &appended.message(), 0);
        }
    }

    /// The connection of a client is gone, if it has one.
    fn leave(&mut self, client: usize) {
        if let Some(Receiving { id, outstanding, .. }) = self.receiving[client].take() {
            self.left.extend(outstanding.into_iter().map(|offset| (id.clone(), offset)));
        }
    }

    fn start(&mut self, receiving: Receiving) {
        let Receiving { id, window, outstanding, .. } = &receiving;
        let start = ReceiverStart { id, window: *window, done: &[], in_flight: outstanding };
        self.queues.add_receiver(self.slot, start, 0);
        let client = CLIENTS.iter().position(|client| id.client_id == *client).unwrap();
        self.receiving[client] = Some(receiving);
    }

    fn outstanding(&self) -> impl Iterator<Item = Offset> {
        self.receiving.iter().flatten().flat_map(|receiving| &receiving.outstanding).copied()
    }

    fn take(&mut self) {
        while let Some(HandOut { receiver, offset, redelivery, .. }) = self.queues.poll_hand_out() {
            assert!(!self.outstanding().any(|one| one == offset), "{offset} is at a receiver already");
            let id = self.queues.receiver(self.slot, receiver).unwrap().clone();
            let has_room = |receiving: &Receiving| {
                let sizes =
                    receiving.outstanding.iter().map(|offset| size(&self.log, &self.deleted, *offset));
                receiving.outstanding.len() < usize::from(receiving.window)
                    && sizes.sum::<usize>() < IN_FLIGHT_BYTES
            };
            for receiving in self.receiving.iter_mut().flatten() {
                if receiving.id != id {
                    receiving.passed_over = if has_room(receiving) { receiving.passed_over + 1 } else { 0 };
                    assert!(receiving.passed_over < CLIENTS.len(), "{:?} starves", receiving.id);
                    continue;
                }
                assert!(has_room(receiving), "{offset} came although the window or the budget was used up");
                if !redelivery {
                    assert!(receiving.newest < Some(offset), "{offset} is out of order");
                    receiving.newest = Some(offset);
                }
                receiving.passed_over = 0;
                receiving.outstanding.push(offset);
            }
            if !self.first.contains(&offset) {
                self.first.push(offset);
            }
        }
        let in_flight: BTreeSet<_> = self
            .queues
            .progress(self.slot)
            .unwrap()
            .receivers()
            .in_flight()
            .map(|(offset, _)| offset)
            .collect();
        assert_eq!(in_flight, self.outstanding().collect(), "the queue knows who has what");
    }

    /// With receivers that are done with everything at once, everything comes.
    fn finish(mut self) {
        for client in 0..CLIENTS.len() {
            self.apply(Step::Attach(client, u16::MAX));
        }
        // Bounded: each step of the reader takes a record, restarts it once, passes a block, or is the last.
        for _ in 0..2 * self.log.len() + self.blocks.len() + 2 {
            self.apply(Step::ReadByIndex(3));
            for client in 0..CLIENTS.len() {
                while self.receiving[client].as_ref().is_some_and(|one| !one.outstanding.is_empty()) {
                    self.apply(Step::Ack(client, 0));
                }
            }
        }
        let is_wanted = |one: &Appended| one.wanted && !one.is_repeated;
        let wanted: Vec<_> =
            self.log.iter().filter(|(_, one)| is_wanted(one)).map(|(offset, _)| *offset).collect();
        assert!(self.first.is_sorted(), "first deliveries in log order");
        let of_log: Vec<_> = self.first.iter().copied().filter(|offset| *offset >= self.start).collect();
        assert_eq!(of_log, wanted, "all that the log has");
        assert!(wanted.iter().all(|offset| self.acked.contains(offset)), "nothing is lost");
        if self.deleted.is_empty() {
            assert_eq!(self.queues.take_lost(), 0);
        }
        assert_eq!(self.queues.progress(self.slot).unwrap().mode(), Mode::Tail);
    }
}

proptest! {
    #[test]
    fn whenever_a_queue_changes_between_head_and_reader_nothing_is_lost_overtaken_or_beyond_the_budget(
        steps in proptest::collection::vec(step(), 0..120),
    ) {
        let mut model = Model::new();
        for step in steps {
            model.apply(step);
            let progress = model.queues.progress(model.slot).unwrap();
            prop_assert!(progress.open_count() >= model.outstanding().count());
            let known_bytes: usize = progress.receivers().in_flight().map(|(_, sent)| sent.bytes).sum();
            let bytes: usize = model.outstanding().map(|offset| size(&model.log, &model.deleted, offset)).sum();
            prop_assert_eq!(known_bytes, bytes);
            let floor = model.queues.floor();
            let unacked = model.log.iter().find(|(offset, one)| one.wanted && !one.is_repeated && !model.acked.contains(offset));
            prop_assert!(unacked.is_none_or(|(offset, _)| floor <= *offset), "nothing needed is below the floor");
        }
        model.finish();
    }
}
