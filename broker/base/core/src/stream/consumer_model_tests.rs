//! Random schedules for one consumer with several clients. They cover all guarantees, keys, retries, late
//! acknowledgments, dead letters, and failovers that lose uncommitted state.

use super::call::Offer;
use super::entry::{Logged, Place};
use super::field::Field;
use super::fixture::{
    Checked, IDENTITY, RULES, Random, State, VISIBILITY_MS, at, check, logged, record, taking,
};
use super::key::Part;
use super::manifest::Source;
use super::partition::StreamPartition;
use super::progress::Progress;
use super::receipt::{Receipt, Verdict};
use super::rules::{KeyRule, Rules};
use crate::partition::Partition;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the clients know of a message.
#[derive(Default)]
struct Fate {
    key: usize,
    /// 0 for `untilAcked`.
    times: usize,
    sent: usize,
    /// Offered, but the commit had an unknown outcome.
    unsent: usize,
    released: usize,
    is_acked: bool,
    is_dead: bool,
}

/// A delivery of the present owner that has not ended.
struct Held {
    attempt: u16,
    until_ms: u64,
    is_out: bool,
}

struct Model {
    random: Random,
    now_ms: u64,
    log: Vec<Logged>,
    fates: Vec<Fate>,
    state: State,
    owner: StreamPartition,
    held: BTreeMap<usize, Held>,
    given: Vec<Receipt>,
}

fn index(offset: u64) -> usize {
    offset.try_into().unwrap()
}

fn id(offer: &Offer) -> Receipt {
    Receipt {
        partition: Partition(0),
        offset: offer.entry.offset,
        attempt: offer.attempt,
        identity: IDENTITY,
    }
}

impl Model {
    fn append(&mut self) {
        let (offset, key, times) =
            (self.log.len() as u64, self.random.below(4), self.random.of(&[1, 2, 3, 0, 0, 0]));
        self.log.push(logged(offset, self.now_ms, &record(offset, &key.to_string(), &times.to_string())));
        self.fates.push(Fate { key, times, ..Fate::default() });
    }

    fn advance(&mut self, ms: u64) {
        self.now_ms += ms;
        self.owner.handle_time(at(self.now_ms));
        for record in &self.log[index(self.owner.folded())..] {
            self.owner.handle_record(record.clone()).unwrap();
        }
    }

    fn change_owner(&mut self) {
        self.owner = self.state.load(0, self.owner.rules, self.now_ms);
        self.held.clear();
    }

    /// Whether all messages have ended.
    fn take(&mut self, most: usize) -> Result<bool, &'static str> {
        let runs = |place: Place| {
            let Source::Log(block) = self.owner.source(place)? else { return None };
            block
                .replay(Partition(0), self.log[index(block.first)..index(block.end)].to_vec())
                .ok()
                .map(Arc::new)
        };
        let draft = self.owner.draft(&taking("group", most), &runs).unwrap();
        let (page, effects) = self.owner.accept(draft);
        for dead in &effects.dead {
            let fate = &mut self.fates[index(dead.entry.offset)];
            check(
                fate.times == 0 && fate.sent + fate.unsent - fate.released >= RULES.attempts_max.into(),
                "a dead letter has had its attempts",
            )?;
            fate.is_dead = true;
            self.held.remove(&index(dead.entry.offset));
            self.owner.settle(&"group".into(), &[(id(dead), Verdict::Ack)]);
        }
        if effects.must_commit {
            self.state.store(&mut self.owner);
            if self.random.below(30) == 0 {
                page.offers.iter().for_each(|offer| self.fates[index(offer.entry.offset)].unsent += 1);
                self.change_owner();
                return Ok(false);
            }
        }
        self.deliver(&page.offers).map(|()| index(page.position.offset) == self.log.len())
    }

    fn deliver(&mut self, offers: &[Offer]) -> Checked {
        let mut out = Vec::new();
        for offer in offers {
            let at = index(offer.entry.offset);
            let key = self.fates[at].key;
            check(
                self.held.remove(&at).is_none_or(|held| held.until_ms <= self.now_ms),
                "a message stays away for its time",
            )?;
            for (other, held) in self.held.iter().filter(|(other, _)| self.fates[**other].key == key) {
                check(
                    *other > at && !(held.is_out && held.until_ms > self.now_ms),
                    "a key is with one client, in order",
                )?;
            }
            check(
                self.fates[..at].iter().all(|fate| fate.key != key || fate.sent + fate.unsent > 0),
                "a key begins in order",
            )?;
            let fate = &mut self.fates[at];
            fate.sent += 1;
            check(fate.times == 0 || fate.sent <= fate.times, "never more than n")?;
            check(!fate.is_acked, "not again after an answered acknowledgement")?;
            if usize::from(offer.attempt) != fate.times {
                out.push((
                    at,
                    Held { attempt: offer.attempt, until_ms: self.now_ms + VISIBILITY_MS, is_out: true },
                ));
            }
            self.given.push(id(offer));
        }
        self.held.extend(out);
        Ok(())
    }

    fn settle(&mut self, verdict: Verdict) -> Checked {
        let Some(&id) = self.given.iter().nth_back(self.random.below(12)) else { return Ok(()) };
        // A subscription releases a sent message only if its number of deliveries is not limited.
        if verdict == Verdict::Release && self.fates[index(id.offset)].times > 0 {
            return Ok(());
        }
        if !self.owner.settle(&"group".into(), &[(id, verdict)]).is_empty() {
            return check(verdict != Verdict::Ack, "a late acknowledgement counts");
        }
        self.state.store(&mut self.owner);
        let (at, now_ms) = (index(id.offset), self.now_ms);
        let is_latest = self.held.remove(&at).is_none_or(|held| held.attempt == id.attempt);
        let held = |ms, is_out| [(at, Held { attempt: id.attempt, until_ms: now_ms + ms, is_out })];
        match verdict {
            Verdict::Ack => self.fates[at].is_acked = true,
            Verdict::Retry { delay_ms } => self.held.extend(held(delay_ms, false)),
            Verdict::Extend { by_ms } => self.held.extend(held(by_ms, true)),
            Verdict::Release => {
                self.fates[at].released += 1;
                self.held.extend(held(0, false));
            }
        }
        check(is_latest || verdict == Verdict::Ack, "only the latest attempt retries or extends")
    }

    fn step(&mut self) -> Checked {
        let (ms, most, delay_ms) =
            (self.random.of(&[0, 1, 1, 3]), 1 + self.random.below(5), self.random.of(&[0, 30]));
        self.advance(ms);
        match self.random.below(100) {
            0..30 => self.append(),
            30..60 => _ = self.take(most)?,
            60..80 => self.settle(Verdict::Ack)?,
            80..83 => self.settle(Verdict::Release)?,
            83..88 => self.settle(Verdict::Retry { delay_ms })?,
            88..92 => self.settle(Verdict::Extend { by_ms: 30 })?,
            92..98 => self.state.store(&mut self.owner),
            _ => self.change_owner(),
        }
        let stored = self
            .state
            .0
            .get(&Part::Consumer("group".into()))
            .map(|value| Progress::from_bytes(value.clone()).unwrap());
        check(stored.unwrap_or_default().entries() <= 2 * RULES.entries_max + 1, "the value stays small")
    }
}

fn run(seed: u64, key: KeyRule) -> Checked {
    let (log, fates, held, given) = Default::default();
    let owner = State::default().load(0, Rules { key, block_bytes: 300, ..RULES }, 0);
    let mut model =
        Model { random: Random(seed), now_ms: 0, log, fates, state: State::default(), owner, held, given };
    (0..300).try_for_each(|_| model.step())?;
    for _ in 0..1_000 {
        model.advance(31);
        if model.take(50)? {
            let has_ended = |fate: &Fate| {
                fate.is_acked || fate.is_dead || (fate.times > 0 && fate.sent + fate.unsent == fate.times)
            };
            return check(model.fates.iter().all(has_ended), "each message has had its due");
        }
    }
    Err("everything ends")
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_message_gets_its_guarantee_in_the_order_of_its_key(seed in any::<u64>().no_shrink()) {
        prop_assert_eq!(run(seed, KeyRule::Topic), Ok(()));
    }
}

#[test]
fn the_model_notices_keys_that_are_not_kept() {
    assert_eq!(run(0, KeyRule::None), Err("a key is with one client, in order"));
}
