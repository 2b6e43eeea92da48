//! The progress of one consumer in one partition. It is stored as one value, regardless of the number of messages.

use super::call::{ConsumerStatus, Offer, Taker};
use super::entry::{Entry, Guarantee};
use super::field::{field, fields};
use super::ranges::Ranges;
use super::receipt::{Receipt, Verdict};
use super::rules::Rules;
use super::scan::Scan;
use crate::partition::Offset;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A dead letter that is not durable after this time is published again.
const DEAD_LETTER_RETRY_MS: u64 = 30_000;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Progress {
    /// Offered at least once, or passed over.
    seen: Ranges,
    /// Those of them that have not ended.
    open: BTreeMap<Offset, Open>,
    pub(super) used_ms: u64,
    held_back: HeldBack,
    pub(super) waits_with: LastFilter,
}

/// The filter with which the consumer last waited. It is not stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct LastFilter(pub(super) Option<TopicFilter>);

/// Spares a consumer from looking at the messages of closed keys again and again. It is not stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct HeldBack {
    /// Invariant: each new message below this has its key in `keys`, with an offset that is not above its own.
    until: Offset,
    keys: BTreeMap<u32, Offset>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Open {
    key: Option<u32>,
    attempt: u16,
    /// It is not offered before.
    until_ms: u64,
    /// A client has it; else it waits for its retry.
    is_out: bool,
}

fields!(Progress { seen, open, used_ms, held_back, waits_with });
field!(LastFilter, |_value, _writer| (), |_reader, _| Ok(Self::default()));
field!(HeldBack, |_value, _writer| (), |_reader, _| Ok(Self::default()));
fields!(Open { key, attempt, until_ms, is_out });

/// The actions that the caller must execute before it returns a page.
#[derive(Debug, Default)]
pub struct PageEffects {
    /// An offer counts against a number of deliveries, or the consumer is new.
    pub must_commit: bool,
    /// To be published as dead letters, and then acknowledged.
    pub dead: Vec<Offer>,
}

/// One pass over what a consumer may get.
struct Take<'a, 'b> {
    progress: &'a mut Progress,
    scan: &'a mut Scan<'b>,
    taker: &'a Taker,
    rules: &'a Rules,
    /// Keys of which any message is out, or an earlier one waits.
    closed: BTreeSet<u32>,
    /// The first new message that was passed of each of them.
    met: BTreeMap<u32, Offset>,
    effects: PageEffects,
}

impl HeldBack {
    /// All new messages in `looked` are taken, but for those of the keys in `met`.
    fn update(&mut self, looked: Range<Offset>, met: BTreeMap<u32, Offset>) {
        self.keys.retain(|key, first| {
            if looked.contains(first) {
                *first = met.get(key).copied().unwrap_or(looked.end);
            }
            *first < self.until
        });
        for (key, first) in met {
            self.keys.entry(key).or_insert(first);
        }
        self.until = self.until.max(looked.end);
    }
}

impl Progress {
    /// Everything below has ended.
    pub(super) fn floor(&self) -> Offset {
        self.seen.first_free(0).min(self.open.keys().next().copied().unwrap_or(Offset::MAX))
    }

    pub(super) fn first_unscanned(&self) -> Offset {
        self.seen.first_free(self.held_back.until)
    }

    /// Skips the messages in `offsets` that were never delivered.
    pub(super) fn skip(&mut self, offsets: Range<Offset>) {
        self.seen.insert(offsets);
    }

    /// `kept` has the offsets that retention has not deleted. `sparse` limits the number of messages in some ranges.
    pub(super) fn status(
        &self,
        name: ByteString,
        kept: Range<Offset>,
        sparse: &[(Range<Offset>, u64)],
    ) -> ConsumerStatus {
        let unseen =
            |offsets: &Range<Offset>| offsets.end.saturating_sub(offsets.start + self.seen.count(offsets));
        let unused: u64 =
            sparse.iter().map(|(offsets, messages)| unseen(offsets).saturating_sub(*messages)).sum();
        let attempts = self.open.range(kept.start..).map(|(_, open)| open.attempt);
        ConsumerStatus {
            name,
            offset: self.floor(),
            lag: unseen(&kept).saturating_sub(unused),
            unfinished: attempts.clone().count() as u64,
            attempt_max: attempts.max().unwrap_or(0),
            used_ms: self.used_ms,
        }
    }

    pub(super) fn has_ended(&self, offsets: Range<Offset>) -> bool {
        self.seen.first_free(offsets.start) >= offsets.end && self.open.range(offsets).next().is_none()
    }

    pub(super) fn entries(&self) -> usize {
        self.seen.len() + self.open.len()
    }

    pub(super) fn end(&mut self, offsets: Range<Offset>) {
        if !offsets.is_empty() {
            self.open.extract_if(offsets.clone(), |_, _| true).for_each(drop);
            self.seen.insert(offsets);
        }
    }

    /// The clock has stepped.
    pub(super) fn shift(&mut self, by_ms: i64) {
        for ms in self.open.values_mut().map(|open| &mut open.until_ms).chain([&mut self.used_ms]) {
            *ms = ms.saturating_add_signed(by_ms);
        }
    }

    pub(super) fn reclaim(&mut self) {
        self.open.values_mut().for_each(|open| open.until_ms = 0);
    }

    /// Whether `verdict` moves the end of a visibility timeout to an earlier time.
    pub(super) fn is_shortened(&self, id: Receipt, verdict: Verdict, now_ms: u64) -> bool {
        let Verdict::Extend { by_ms } = verdict else { return false };
        self.open.get(&id.offset).is_some_and(|open| now_ms.saturating_add(by_ms) < open.until_ms)
    }

    /// False if the verdict does not count.
    pub(super) fn settle(&mut self, id: Receipt, verdict: Verdict, rules: &Rules, now_ms: u64) -> bool {
        // A former owner may have offered it without storing that. Ids that are made up must not grow the value.
        let has_room = self.seen.first_free(id.offset) > id.offset || self.entries() < 2 * rules.entries_max;
        let latest = self.open.get_mut(&id.offset).filter(|open| open.is_out && open.attempt == id.attempt);
        match (verdict, latest) {
            (Verdict::Ack, _) if has_room => self.end(id.offset..id.offset + 1),
            (Verdict::Retry { delay_ms }, Some(open)) => {
                *open = Open { until_ms: now_ms.saturating_add(delay_ms), is_out: false, ..*open }
            }
            (Verdict::Extend { by_ms }, Some(open)) if open.until_ms > now_ms => {
                open.until_ms = now_ms.saturating_add(by_ms)
            }
            (Verdict::Release, Some(open)) => {
                *open = Open { attempt: open.attempt.saturating_sub(1), until_ms: 0, is_out: false, ..*open }
            }
            _ => return false,
        }
        true
    }

    /// Offers what is due, in the order of the log.
    pub(super) fn take(&mut self, scan: &mut Scan<'_>, taker: &Taker, rules: &Rules) -> PageEffects {
        let now_ms = scan.page.delivered_ms;
        let out = self.open.values().filter(|open| open.is_out && open.until_ms > now_ms);
        let closed = out.filter_map(|open| open.key).collect();
        let effects = Take {
            progress: self,
            scan,
            taker,
            rules,
            closed,
            met: BTreeMap::new(),
            effects: PageEffects::default(),
        }
        .run();
        scan.page.due_in_ms =
            self.open.values().filter(|open| open.until_ms > now_ms).map(|open| open.until_ms - now_ms).min();
        scan.page.position.offset = self.floor();
        effects
    }
}

impl Take<'_, '_> {
    fn run(mut self) -> PageEffects {
        let (mut from, mut takes_new) = (0, true);
        let first_new = self.first_new();
        let mut next_new = first_new;
        loop {
            let new =
                Some(self.progress.seen.first_free(next_new)).filter(|new| takes_new && *new < self.scan.end);
            let open = self
                .progress
                .open
                .range(from..new.unwrap_or(Offset::MAX))
                .next()
                .map(|(offset, open)| (*offset, *open));
            let next = match (open, new) {
                (Some((offset, open)), _) => self.take_again(offset, open),
                (None, Some(offset)) if self.has_room_for(offset) && self.scan.may_look() => {
                    self.take_new(offset).inspect(|next| next_new = *next)
                }
                (None, Some(offset)) => {
                    self.scan.page.is_blocked |= self.scan.may_look();
                    self.scan.page.has_more |= !self.scan.may_look();
                    takes_new = false;
                    Some(offset)
                }
                (None, None) => break,
            };
            let Some(next) = next else {
                self.scan.page.has_more = true;
                break;
            };
            from = next;
        }
        let end = self.progress.seen.first_free(next_new).min(self.scan.end);
        self.progress.held_back.update(first_new..end, self.met);
        self.effects
    }

    /// No new message below can be offered.
    fn first_new(&mut self) -> Offset {
        let Progress { open, held_back, .. } = &*self.progress;
        let waiting = open
            .values()
            .filter(|open| !held_back.keys.is_empty() && open.until_ms > self.scan.page.delivered_ms);
        let closed: BTreeSet<_> = waiting.filter_map(|open| open.key).collect();
        self.scan.page.is_blocked |= held_back.keys.keys().any(|key| closed.contains(key));
        held_back
            .keys
            .iter()
            .filter(|(key, _)| !closed.contains(key))
            .map(|(_, first)| *first)
            .min()
            .unwrap_or(held_back.until)
    }

    /// The oldest new message opens no gap. Without it, a value that is full of gaps would never shrink.
    fn has_room_for(&self, offset: Offset) -> bool {
        let is_oldest = || {
            offset == self.progress.seen.first_free(0) && self.progress.open.len() < self.rules.entries_max
        };
        self.progress.entries() < self.rules.entries_max || is_oldest()
    }

    /// Returns where to go on; `None` if the page ends here.
    fn take_new(&mut self, offset: Offset) -> Option<Offset> {
        if self.scan.is_full() {
            return None;
        }
        let run = self.scan.run(offset)?;
        let next = run.since(offset).first();
        let Some(entry) = next.filter(|entry| entry.offset == offset) else {
            self.progress.seen.insert(offset..next.map_or(run.offsets.end, |entry| entry.offset));
            return Some(offset + 1);
        };
        let key = self.rules.key.hash(&entry.message).filter(|_| !self.taker.is_alone);
        if !self.scan.wants(entry) {
            self.progress.seen.insert(offset..offset + 1);
        } else if !self.is_closed(key) {
            self.progress.seen.insert(offset..offset + 1);
            self.offer(entry, key, 0);
        } else if let Some(key) = key {
            self.met.entry(key).or_insert(offset);
        }
        Some(offset + 1)
    }

    fn take_again(&mut self, offset: Offset, open: Open) -> Option<Offset> {
        let now_ms = self.scan.page.delivered_ms;
        if open.until_ms > now_ms {
            self.closed.extend(open.key);
        } else if open.attempt >= self.rules.attempts_max || !self.is_closed(open.key) {
            if self.scan.is_full() {
                return None;
            }
            let run = self.scan.run(offset)?;
            self.progress.open.remove(&offset);
            // A power cut may have taken it.
            if let Some(entry) = run.since(offset).first()
                && entry.offset == offset
                && !entry.message.is_expired(now_ms)
            {
                // The end of a connection is not a failed attempt of every message in flight. A session retries
                // the one that failed.
                let guarantee = Guarantee::of(&entry.message).unwrap_or(self.rules.guarantee);
                let is_free = self.taker.is_alone && open.is_out && guarantee == Guarantee::UntilAcked;
                self.offer(entry, open.key, open.attempt.saturating_sub(is_free.into()));
            }
        }
        Some(offset + 1)
    }

    fn is_closed(&mut self, key: Option<u32>) -> bool {
        let is_closed = key.is_some_and(|key| self.closed.contains(&key));
        self.scan.page.is_blocked |= is_closed;
        is_closed
    }

    fn offer(&mut self, entry: &Entry, key: Option<u32>, attempts: u16) {
        let now_ms = self.scan.page.delivered_ms;
        let attempt = attempts.saturating_add(1);
        let out =
            Open { key, attempt, until_ms: now_ms.saturating_add(self.taker.visibility_ms), is_out: true };
        let stays = match Guarantee::of(&entry.message).unwrap_or(self.rules.guarantee) {
            // The definition has changed since.
            Guarantee::Times(times) if attempts >= times.get() => None,
            Guarantee::Times(_) if self.is_closed(key) => {
                Some(Open { attempt: attempts, until_ms: 0, ..out })
            }
            Guarantee::Times(times) => {
                self.effects.must_commit = true;
                self.scan.offer(entry, attempt);
                (attempt < times.get()).then_some(out)
            }
            Guarantee::UntilAcked if attempts >= self.rules.attempts_max => {
                self.effects.dead.push(Offer { entry: entry.clone(), attempt: attempts });
                self.scan.page.has_more = true;
                self.closed.extend(key);
                Some(Open { key, attempt: attempts, until_ms: now_ms + DEAD_LETTER_RETRY_MS, is_out: false })
            }
            Guarantee::UntilAcked => {
                self.scan.offer(entry, attempt);
                Some(out)
            }
        };
        self.progress.open.extend(stays.map(|open| (entry.offset, open)));
    }
}
