//! Seeded schedules for the buffer of a bridge: failed transactions, lost responses, crashes, restores and overflow.

use super::entry::{Entry, Logged, Place, Run};
use super::fixture::{RULES, Random, State, logged, record};
use super::key::{Address, Part, StreamKey};
use super::manifest::Source;
use super::partition::StreamPartition;
use super::rules::Rules;
use super::timestamp::Timestamp;
use crate::partition::Partition;
use crate::state::hex;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

const SMALL: Rules = Rules { block_bytes: 150, ..RULES };

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Crash,
    /// A crash after which the owner ignores the cursor.
    CrashWithoutCursor,
    Restore,
    Overflow,
}

struct World {
    log: Vec<Logged>,
    trimmed: u64,
    state: State,
    owner: StreamPartition,
    published: u64,
    /// The numbers of the messages that the target has committed.
    target: Vec<u64>,
    cursor: Option<Timestamp>,
    dropped: u64,
    /// The first message after the last restore.
    restored_at: u64,
}

impl World {
    fn new() -> Self {
        let (log, trimmed, state, published, target, cursor, dropped, restored_at) = Default::default();
        let owner = State::default().load(0, SMALL, 0);
        Self { log, trimmed, state, owner, published, target, cursor, dropped, restored_at }
    }

    fn publish(&mut self, copies: usize) {
        for _ in 0..copies {
            let record =
                logged(self.log.len() as u64, 5, &record(self.published, &self.published.to_string(), ""));
            self.owner.handle_record(record.clone()).unwrap();
            self.log.push(record);
        }
        self.published += 1;
    }

    fn with_runs<T>(
        &mut self,
        attempt: impl Fn(&mut StreamPartition, &dyn Fn(Place) -> Option<Arc<Run>>) -> Result<T, Place>,
    ) -> T {
        let mut fetched: Option<(Place, Arc<Run>)> = None;
        loop {
            let runs = |place| fetched.clone().filter(|(at, _)| *at == place).map(|(_, run)| run);
            let place = match attempt(&mut self.owner, &runs) {
                Ok(result) => return result,
                Err(place) => place,
            };
            let Some(Source::Log(block)) = self.owner.source(place) else { panic!("no block at {place:?}") };
            assert!(block.first >= self.trimmed, "an unsent block was trimmed");
            let records = self.log.iter().filter(|record| (block.first..block.end).contains(&record.offset));
            fetched = Some((place, Arc::new(block.replay(Partition(0), records.cloned()).unwrap())));
        }
    }

    fn take(&mut self, most: usize) -> Vec<Entry> {
        self.with_runs(|owner, runs| owner.take_unsent(most, usize::MAX, runs))
    }

    fn commit_to_target(&mut self, batch: &[Entry]) {
        self.target.extend(batch.iter().map(|entry| entry.message.topic.as_str().parse::<u64>().unwrap()));
        self.cursor = batch.last().map(|entry| entry.timestamp).or(self.cursor);
    }

    fn new_producer(&mut self) {
        self.owner.put_back(usize::MAX);
        if let Some(cursor) = self.cursor {
            let is_known = self.with_runs(|owner, runs| owner.confirm_through(cursor, runs));
            assert!(is_known || self.restored_at > 0);
        }
    }

    fn new_owner(&mut self) {
        self.owner = self.state.load(0, SMALL, 0);
        let folded = self.owner.folded();
        for record in self.log.iter().filter(|record| record.offset >= folded) {
            self.owner.handle_record(record.clone()).unwrap();
        }
    }

    fn store(&mut self) {
        self.owner.handle_tick();
        self.state.store(&mut self.owner);
        self.trimmed = self.owner.log_floor();
    }

    fn send(&mut self, most: usize) -> usize {
        let batch = self.take(most);
        self.commit_to_target(&batch);
        self.owner.confirm_sent(batch.len());
        batch.len()
    }

    fn run(seed: u64, fault: Fault) -> Self {
        let (mut world, mut random, mut backup) = (Self::new(), Random(seed), Default::default());
        for _ in 0..200 {
            match (random.below(12), fault) {
                (0, _) => drop(world.send(1 + random.below(12))),
                (1, _) => {
                    let batch = world.take(1 + random.below(12));
                    // The transaction is aborted, or its response is lost.
                    world.commit_to_target(random.of(&[&batch[..], &[]]));
                    world.new_producer();
                }
                (2, _) => world.store(),
                (3, Fault::Overflow) => world.dropped += world.owner.drop_oldest(300),
                (3, Fault::CrashWithoutCursor) => world.new_owner(),
                (3, Fault::Restore) => backup = (world.log.clone(), world.trimmed, world.state.clone()),
                (4, Fault::Crash | Fault::Restore) => {
                    if fault == Fault::Restore {
                        (world.log, world.trimmed, world.state) = backup.clone();
                        world.restored_at = world.published;
                    }
                    world.new_owner();
                    (0..random.below(9)).for_each(|_| world.publish(1));
                    world.new_producer();
                }
                _ => world.publish(random.of(&[1, 1, 1, 2])),
            }
        }
        let (backlog, sent) = (world.owner.unsent().messages, world.target.len());
        while world.send(7) > 0 {}
        assert_eq!(backlog, (world.target.len() - sent) as u64, "seed {seed}");
        world
    }
}

#[test]
fn the_target_gets_each_message_once_and_the_log_is_trimmed() {
    for seed in 0..200 {
        let mut world = World::run(seed, Fault::Crash);
        assert_eq!(world.target, Vec::from_iter(0..world.published), "seed {seed}");
        world.store();
        assert!(world.owner.status().hot_bytes < SMALL.block_bytes, "seed {seed}");
    }
}

#[test]
fn without_the_cursor_a_crash_duplicates_messages_and_loses_none() {
    let world = World::run(1, Fault::CrashWithoutCursor);
    assert!(world.target.len() as u64 > world.published);
    assert_eq!(BTreeSet::from_iter(world.target), BTreeSet::from_iter(0..world.published));
}

#[test]
fn a_cursor_from_before_a_restore_skips_no_new_message() {
    for seed in 0..200 {
        let mut world = World::run(seed, Fault::Restore);
        world.target.retain(|number| *number >= world.restored_at);
        assert_eq!(world.target, Vec::from_iter(world.restored_at..world.published), "seed {seed}");
    }
}

#[test]
fn dropped_messages_are_counted_exactly() {
    let mut overflows = 0;
    for seed in 0..200 {
        let world = World::run(seed, Fault::Overflow);
        overflows += usize::from(world.dropped > 0);
        assert!(world.target.is_sorted_by(|one, next| one < next), "seed {seed}");
        assert_eq!(world.target.len() as u64 + world.dropped, world.published, "seed {seed}");
    }
    assert!(overflows > 150, "only {overflows} schedules filled the buffer");
}

#[test]
fn the_stored_bytes_of_a_buffer_do_not_change() {
    let mut world = World::new();
    (0..3).for_each(|_| world.publish(1));
    world.send(2);
    world.owner.set_bridge_value(Bytes::from_static(b"\x01"));
    world.store();
    let entry = |part: Part| {
        let address = Address { stream: "b".into(), partition: Partition(0) };
        format!("{} {}", hex(&StreamKey { address, part: part.clone() }.encode()), hex(&world.state.0[&part]))
    };
    assert_eq!([entry(Part::Sent), entry(Part::Bridge)], ["010e0162000b 0102", "010e0162000c 01"]);
}
