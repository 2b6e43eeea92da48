//! Merges the offered and the fetched records of one follower, and decides when it must fetch.

use super::memory_of;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::task::Waker;
use std::time::Duration;
use tidemill_core::partition::Offset;
use tidemill_store::{READ_BYTES_MAX, READ_RECORDS_MAX, ReadEvent, StoredRecord};
use tokio::time::Instant;

/// How long a follower waits for the offer of a record that Kafka has.
const GAP_WAIT: Duration = Duration::from_millis(50);
/// After a late offer, a follower waits twice as long as that offer took, up to this limit. Offers are late when Kafka
/// is slow, and a fetch adds to its load.
const GAP_WAIT_MAX: Duration = Duration::from_millis(250);
/// How long a late offer extends the wait.
const EXTENSION_PERIOD: Duration = Duration::from_secs(30);
/// How long a fetch continues after it was last needed. Starting one takes several requests.
const FETCH_MIN: Duration = Duration::from_secs(5);
/// How long a new follower fetches at least. The other brokers may still send their offers to the previous owner.
const FIRST_FETCH_MIN: Duration = Duration::from_secs(1);
/// An older offer is discarded, because Kafka may have truncated the partition since.
const OFFER_AGE_MAX: Duration = Duration::from_secs(1);
const OFFERED_BYTES_MAX: usize = 4 << 20;
/// An empty queue keeps room for this many records.
const SPARE_RECORDS: usize = 256;

pub(super) struct Tail {
    /// The offset after the last yielded record.
    position: Offset,
    /// The latest append time of the yielded records.
    newest_ms: Option<u64>,
    /// Sorted by offset, with the time of arrival.
    offered: VecDeque<(StoredRecord, Instant)>,
    offered_bytes: usize,
    /// Kafka has at least the records below this offset.
    known_end: Offset,
    /// Since when the record at `position` is known to exist.
    gap_since: Option<Instant>,
    /// The gap that is the only reason for the running fetch.
    fetched_gap: Option<Gap>,
    extension: Option<WaitExtension>,
    /// `None` while the offers are sufficient.
    fetch_until: Option<Instant>,
    /// The fetch has not reached the end of the partition.
    is_catching_up: bool,
    /// An offset below `position` that Kafka has given to a new record.
    pub(super) reused: Option<Offset>,
    pub(super) waker: Option<Waker>,
}

struct Gap {
    offset: Offset,
    since: Instant,
}

#[derive(Clone, Copy)]
struct WaitExtension {
    wait: Duration,
    until: Instant,
}

impl Tail {
    pub(super) fn new(position: Offset, now: Instant) -> Self {
        Self {
            position,
            newest_ms: None,
            offered: VecDeque::new(),
            offered_bytes: 0,
            known_end: 0,
            gap_since: None,
            fetched_gap: None,
            extension: None,
            fetch_until: Some(now + FIRST_FETCH_MIN),
            is_catching_up: true,
            reused: None,
            waker: None,
        }
    }

    /// Applies `change` and wakes the follower.
    pub(super) fn update(tail: &Mutex<Self>, change: impl FnOnce(&mut Self, Instant)) {
        let mut tail = tail.lock();
        change(&mut tail, Instant::now());
        let waker = tail.waker.take();
        drop(tail);
        waker.into_iter().for_each(Waker::wake);
    }

    pub(super) fn position(&self) -> Offset {
        self.position
    }

    pub(super) fn needs_fetch(&self) -> bool {
        self.fetch_until.is_some() || self.is_catching_up
    }

    pub(super) fn require_fetch(&mut self, now: Instant) {
        (self.fetch_until, self.fetched_gap) = (Some(now + FETCH_MIN), None);
    }

    pub(super) fn note_end(&mut self, end: Offset) {
        self.known_end = self.known_end.max(end);
    }

    pub(super) fn offer(&mut self, record: StoredRecord, now: Instant) {
        self.measure_delay(record.offset, now);
        if record.offset < self.position {
            match self.newest_ms {
                Some(newest_ms) if record.append_time_ms > newest_ms => self.reused = Some(record.offset),
                // The fetch was faster than the offer.
                Some(_) => self.is_catching_up = false,
                None => self.require_fetch(now),
            }
            return;
        }
        self.note_end(record.offset + 1);
        if self.offered_bytes >= OFFERED_BYTES_MAX {
            return;
        }
        let index = match self.offered.back() {
            Some((last, _)) if last.offset < record.offset => Err(self.offered.len()),
            Some(_) | None => self.offered.binary_search_by_key(&record.offset, |(other, _)| other.offset),
        };
        match index {
            // Only a fetch can tell which of the two records Kafka has.
            Ok(_) => self.discard_offers(now),
            Err(index) => {
                self.offered_bytes += memory_of(&record);
                self.offered.insert(index, (record, now));
            }
        }
    }

    /// If an offer closes a gap, extends the wait for later gaps and stops the fetch that the gap started.
    fn measure_delay(&mut self, offset: Offset, now: Instant) {
        let fetched_since = self.fetched_gap.take_if(|gap| gap.offset == offset).map(|gap| gap.since);
        let since = fetched_since.or(self.gap_since.filter(|_| offset == self.position));
        // With a longer delay, the next gap would start the fetch again.
        let Some(delay) = since.map(|since| now - since).filter(|delay| *delay < GAP_WAIT_MAX) else {
            return;
        };
        let wait = (2 * delay).min(GAP_WAIT_MAX);
        if wait >= self.gap_wait(now) {
            self.extension = Some(WaitExtension { wait, until: now + EXTENSION_PERIOD });
        }
        if fetched_since.is_some() {
            self.fetch_until = None;
        }
    }

    fn gap_wait(&self, now: Instant) -> Duration {
        self.extension.filter(|extension| now < extension.until).map_or(GAP_WAIT, |extension| extension.wait)
    }

    pub(super) fn discard_offers(&mut self, now: Instant) {
        (self.offered, self.offered_bytes) = (VecDeque::new(), 0);
        self.require_fetch(now);
    }

    /// The offered records that continue at the position.
    pub(super) fn take(&mut self, now: Instant) -> Vec<StoredRecord> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while records.len() < READ_RECORDS_MAX
            && bytes < READ_BYTES_MAX
            && let Some((record, at)) = self.offered.pop_front_if(|(first, _)| first.offset <= self.position)
        {
            self.offered_bytes -= memory_of(&record);
            if record.offset == self.position && now <= at + OFFER_AGE_MAX {
                self.advance(&record);
                self.is_catching_up = false;
                bytes += record.bytes.len();
                records.push(record);
            }
        }
        if self.offered.is_empty() {
            self.offered.shrink_to(SPARE_RECORDS);
        }
        records
    }

    /// The part of a fetched event that was not yielded yet.
    pub(super) fn fetched(&mut self, mut event: ReadEvent) -> Option<ReadEvent> {
        match &mut event {
            ReadEvent::Records(records) => {
                records.retain(|record| record.offset >= self.position);
                records.first()?;
                records.iter().for_each(|record| self.advance(record));
                self.is_catching_up = true;
            }
            ReadEvent::End(end) if *end < self.position => return None,
            ReadEvent::End(end) => (self.position, self.is_catching_up) = (*end, false),
        }
        Some(event)
    }

    fn advance(&mut self, record: &StoredRecord) {
        self.position = record.offset + 1;
        self.newest_ms = self.newest_ms.max(Some(record.append_time_ms));
        self.gap_since = None;
    }

    /// Updates [`Self::needs_fetch`] while there is nothing to take. Returns when to call it again.
    pub(super) fn plan(&mut self, now: Instant, is_complete: bool) -> Option<Instant> {
        self.gap_since = (self.known_end > self.position).then(|| self.gap_since.unwrap_or(now));
        let gap_ends = self.gap_since.map(|since| since + self.gap_wait(now));
        if self.fetch_until.is_none_or(|until| until <= now) {
            let is_needed = !is_complete || gap_ends.is_some_and(|ends| ends <= now);
            self.fetch_until = is_needed.then(|| now + FETCH_MIN);
            let cause = self.gap_since.filter(|_| is_needed && is_complete);
            self.fetched_gap = cause.map(|since| Gap { offset: self.position, since });
        }
        self.fetch_until.or(gap_ends)
    }
}

#[cfg(test)]
mod tests;
