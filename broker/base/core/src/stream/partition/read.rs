//! Handles the requests of readers, consumers and senders. `runs` provides the closed runs that are in memory.

use super::StreamPartition;
use crate::partition::Offset;
use crate::stream::call::{Appended, Page, Query, Refusal, Taker};
use crate::stream::entry::{Place, Run};
use crate::stream::key::Part;

use crate::stream::progress::{PageEffects, Progress};
use crate::stream::receipt::{Receipt, Verdict};
use crate::stream::scan::Scan;
use crate::stream::timestamp::Timestamp;
use crate::stream::token::{Position, Start};
use bytestring::ByteString;
use std::sync::Arc;

pub(super) type Runs<'a> = &'a dyn Fn(Place) -> Option<Arc<Run>>;

/// An answer that has changed nothing yet.
#[derive(Debug)]
pub struct Draft {
    pub page: Page,
    /// With the run at this offset there might be more in it.
    pub lacks: Option<Offset>,
    effects: PageEffects,
    consumer: Option<(Taker, Progress)>,
}

/// The reason why a page cannot be returned.
#[derive(Debug, PartialEq, Eq)]
pub enum PageError {
    /// Fetch it and ask again.
    Run(Place),
    Refused(Refusal),
}

impl StreamPartition {
    /// Whether the answer is only right if the log is folded up to its present end.
    #[must_use]
    pub fn needs_end(&self, query: &Query) -> bool {
        self.progress_of(query).is_none()
            && match query.start {
                Start::Earliest => false,
                Start::Latest => true,
                Start::After(timestamp) => timestamp > self.open.last,
                Start::At(position) | Start::Behind { position, .. } => position.offset > self.folded(),
            }
    }

    fn progress_of(&self, query: &Query) -> Option<&Progress> {
        self.consumers.get(&query.taker.as_ref()?.consumer)
    }

    /// # Errors
    ///
    /// See [`PageError`].
    pub fn draft(&self, query: &Query, runs: Runs<'_>) -> Result<Draft, PageError> {
        let runs = &|place| self.run(place, runs);
        let position = Position { identity: self.identity, offset: 0, ms: 0 };
        let mut page = Page { position, delivered_ms: self.now.unix_ms, ..Page::default() };
        if let Start::At(position) | Start::Behind { position, .. } = query.start
            && position.identity != self.identity
        {
            return Err(PageError::Refused(Refusal::Foreign));
        }
        let known = self.progress_of(query);
        let advanced = known.map(|progress| self.skip_unmatched(progress, query.filter.as_ref()));
        match &advanced {
            Some(progress) => page.position.offset = progress.floor(),
            None if query.taker.is_some() && self.consumers.len() >= self.rules.consumers_max => {
                return Err(PageError::Refused(Refusal::TooManyConsumers));
            }
            None => self.seek(query.start, &mut page, runs)?,
        }
        if known.is_none()
            && let Some(end) = self.unmatched_until(query.filter.as_ref(), page.position.offset)
        {
            (page.position.offset, page.position.ms) = (end.offset, end.ms);
        }
        page.is_start_ignored = known.is_some();
        let edges = self.manifest.edges;
        if page.position.offset < edges.missed_below {
            page.missed_until_ms = Some(edges.missed_until_ms);
        }
        page.position.offset = page.position.offset.max(edges.start);

        let gaps = self.losses.above(page.position.offset);
        let mut scan = Scan::new(query, page, self.folded(), runs);
        let Some(taker) = &query.taker else {
            scan.read();
            let passed = gaps.filter(|(gap, _)| gap.start < scan.page.position.offset);
            scan.page.missed_until_ms = scan.page.missed_until_ms.max(passed.map(|(_, ms)| ms).max());
            // A power cut may have taken the last messages of a block, and the next look must not take that for a restore.
            let Position { offset, ms, .. } = &mut scan.page.position;
            if *ms > 0 {
                *ms = self.manifest.ms_before(*offset).max(*ms);
            }
            return Ok(Draft {
                page: scan.page,
                lacks: scan.lacks,
                effects: PageEffects::default(),
                consumer: None,
            });
        };
        let mut progress = advanced.unwrap_or_default();
        progress.end(0..scan.page.position.offset);
        let ahead: Vec<_> = gaps.filter(|(gap, _)| !progress.has_ended(gap.clone())).collect();
        let mut effects = progress.take(&mut scan, taker, &self.rules);
        let passed = ahead.into_iter().filter(|(gap, _)| progress.has_ended(gap.clone()));
        scan.page.missed_until_ms = scan.page.missed_until_ms.max(passed.map(|(_, ms)| ms).max());
        effects.must_commit |= known.is_none();
        // Whoever got no further would get no further at once.
        scan.page.has_more &= query.most == 0 || known != Some(&progress);
        Ok(Draft { page: scan.page, lacks: scan.lacks, effects, consumer: Some((taker.clone(), progress)) })
    }

    pub(super) fn run(&self, place: Place, runs: Runs<'_>) -> Option<Arc<Run>> {
        if let Place::At(offset) = place
            && let Some(offsets) = self.gap_at(offset)
        {
            return Some(Arc::new(Run { offsets, entries: Vec::new() }));
        }
        let is_open = match place {
            Place::At(offset) => offset >= self.open.first,
            Place::After(_) => self.source(place).is_none(),
        };
        if is_open { Some(Arc::clone(&self.tail)) } else { runs(place) }
    }

    fn seek(&self, start: Start, page: &mut Page, runs: Runs<'_>) -> Result<(), PageError> {
        let after = |timestamp: Timestamp| {
            let place = Place::After(timestamp);
            let run = runs(place).ok_or(PageError::Run(place))?;
            let next = run.entries.get(run.entries.partition_point(|entry| entry.timestamp <= timestamp));
            let is_deleted = timestamp.ms() < self.manifest.edges.missed_until_ms;
            let offset = if is_deleted { 0 } else { next.map_or(run.offsets.end, |entry| entry.offset) };
            // Lost messages between the timestamp and that offset are reported by the scan.
            let lost = self.losses.above(0).filter(|(gap, ms)| gap.start < offset && *ms > timestamp.ms());
            let offset = lost.last().map_or(offset, |(gap, _)| gap.start);
            Ok((offset, timestamp.ms().min(self.open.last.ms())))
        };
        (page.position.offset, page.position.ms) = match start {
            Start::Earliest => (self.manifest.edges.start, 0),
            Start::Latest => (self.folded(), self.open.last.ms()),
            Start::After(timestamp) => after(timestamp)?,
            Start::At(position) | Start::Behind { position, .. } => {
                page.is_repositioned = position.offset > self.folded() || self.is_overgrown(position, runs);
                if page.is_repositioned {
                    after(Timestamp::before(position.ms))?
                } else {
                    (position.offset, position.ms)
                }
            }
        };
        Ok(())
    }

    /// Whether a log that was restored from a backup has grown past `position` with other messages.
    fn is_overgrown(&self, Position { offset, ms, .. }: Position, runs: Runs<'_>) -> bool {
        let in_run = runs(Place::At(offset))
            .and_then(|run| Some(run.entries.iter().nth_back(run.since(offset).len())?.timestamp.ms()));
        ms > 0 && in_run.unwrap_or_else(|| self.manifest.ms_before(offset)) > ms
    }

    /// A consumer gives up the damage that its query names, even if no answer follows because of further damage.
    pub fn handle_skip(&mut self, query: &Query) {
        let folded = self.folded();
        if let (Start::Behind { from, position }, Some(taker)) = (query.start, &query.taker)
            && position.identity == self.identity
            && let Some(progress) = self.consumers.get_mut(&taker.consumer)
            && progress.entries() < 2 * self.rules.entries_max
        {
            progress.end(from..position.offset.min(folded));
            self.changed.insert(Part::Consumer(taker.consumer.clone()));
        }
    }

    /// Counts the messages of a draft as offered. No other input may come between the two.
    pub fn accept(&mut self, mut draft: Draft) -> (Page, PageEffects) {
        if let Some((taker, mut progress)) = draft.consumer {
            self.add_notice(&taker, &mut draft.page);
            let (name, now_ms) = (taker.consumer, self.now.unix_ms);
            // One that only waits is stored about ten times within its expiry.
            let tenth_ms = (self.rules.consumer_expiry_ms / 10).max(1);
            if self.consumers.get(&name) != Some(&progress)
                || progress.used_ms / tenth_ms != now_ms / tenth_ms
            {
                self.changed.insert(Part::Consumer(name.clone()));
            }
            progress.used_ms = now_ms;
            self.blocked.extend(draft.page.is_blocked.then(|| name.clone()));
            self.consumers.insert(name, progress);
        }
        (draft.page, draft.effects)
    }

    /// Returns the ids whose verdict does not count.
    pub fn settle(&mut self, consumer: &ByteString, verdicts: &[(Receipt, Verdict)]) -> Vec<Receipt> {
        let (folded, now_ms) = (self.folded(), self.now.unix_ms);
        if verdicts.iter().any(|(_, verdict)| *verdict == Verdict::Ack) {
            self.acknowledge_notice(consumer);
        }
        let Some(progress) = self.consumers.get_mut(consumer) else {
            return verdicts.iter().map(|(id, _)| *id).collect();
        };
        progress.used_ms = now_ms;
        self.changed.insert(Part::Consumer(consumer.clone()));
        if verdicts.iter().any(|(id, verdict)| progress.is_shortened(*id, *verdict, now_ms)) {
            self.blocked.insert(consumer.clone());
        }
        let mut counts = |id: Receipt, verdict| {
            id.identity == self.identity
                && id.offset < folded
                && progress.settle(id, verdict, &self.rules, now_ms)
        };
        verdicts.iter().filter(|(id, verdict)| !counts(*id, *verdict)).map(|(id, _)| *id).collect()
    }

    /// Whether a client of the consumer may be waiting for a message to end, or for a timeout that was shortened.
    pub fn poll_blocked(&mut self, consumer: &ByteString) -> bool {
        self.blocked.remove(consumer)
    }

    /// All that the consumer has out is due at once.
    pub fn reclaim(&mut self, consumer: &ByteString) {
        self.consumers.get_mut(consumer).into_iter().for_each(Progress::reclaim);
    }

    /// False if there is no such consumer.
    pub fn forget(&mut self, consumer: &ByteString) -> bool {
        self.blocked.remove(consumer);
        self.remove_notice(consumer);
        let was_there = self.consumers.remove(consumer).is_some();
        self.changed.extend(was_there.then(|| Part::Consumer(consumer.clone())));
        was_there
    }

    /// The timestamp of a record that is folded; of a repeat that of the first.
    ///
    /// # Errors
    ///
    /// See [`PageError`].
    pub fn timestamp_of(&self, record: &Appended, runs: Runs<'_>) -> Result<Timestamp, PageError> {
        if let Some(first) = record.unique_id.and_then(|id| self.ids.timestamp(id)) {
            return Ok(first);
        }
        let place = Place::At(record.offset);
        let run = self.run(place, runs).ok_or(PageError::Run(place))?;
        let found = run
            .since(record.offset)
            .iter()
            .map(|entry| entry.timestamp)
            .find(|one| one.random() == record.random);
        found.ok_or_else(|| {
            PageError::Refused(Refusal::Unavailable(
                "the record was not found at its offset in the message log".into(),
            ))
        })
    }
}
