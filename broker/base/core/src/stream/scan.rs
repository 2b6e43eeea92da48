//! Fills one page from the runs that are in memory.

use super::call::{Offer, Page, Query};
use super::entry::{Entry, Place, Run};
use crate::partition::Offset;
use std::sync::Arc;

/// The maximum number of messages that are scanned for one page.
const SCANNED_MAX: usize = 50_000;

pub(super) struct Scan<'a> {
    pub(super) page: Page,
    /// It stopped here, because the run is not in memory.
    pub(super) lacks: Option<Offset>,
    pub(super) end: Offset,
    query: &'a Query,
    runs: &'a dyn Fn(Place) -> Option<Arc<Run>>,
    current: Option<Arc<Run>>,
    bytes: usize,
    looks: usize,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        query: &'a Query,
        page: Page,
        end: Offset,
        runs: &'a dyn Fn(Place) -> Option<Arc<Run>>,
    ) -> Self {
        Self { page, lacks: None, end, query, runs, current: None, bytes: 0, looks: 0 }
    }

    pub(super) fn run(&mut self, offset: Offset) -> Option<Arc<Run>> {
        self.current = self
            .current
            .take()
            .filter(|run| run.offsets.contains(&offset))
            .or_else(|| (self.runs)(Place::At(offset)));
        self.lacks = self.current.is_none().then_some(offset);
        self.current.clone()
    }

    pub(super) fn is_full(&self) -> bool {
        self.page.offers.len() >= self.query.most || self.bytes >= self.query.bytes
    }

    pub(super) fn may_look(&self) -> bool {
        self.looks < SCANNED_MAX
    }

    pub(super) fn wants(&mut self, entry: &Entry) -> bool {
        self.looks += 1;
        !entry.message.is_expired(self.page.delivered_ms)
            && self.query.filter.as_ref().is_none_or(|filter| filter.matches(&entry.message.topic))
    }

    pub(super) fn offer(&mut self, entry: &Entry, attempt: u16) {
        self.bytes += entry.message.queue_bytes();
        self.page.offers.push(Offer { entry: entry.clone(), attempt });
    }

    /// Reads on from the position of the page, for a reader without a name.
    pub(super) fn read(&mut self) {
        'runs: while self.page.position.offset < self.end
            && !self.is_full()
            && let Some(run) = self.run(self.page.position.offset)
        {
            for entry in run.since(self.page.position.offset) {
                self.page.position.offset = entry.offset;
                self.page.position.ms = entry.timestamp.ms();
                if self.is_full() || !self.may_look() {
                    break 'runs;
                }
                if self.wants(entry) {
                    self.offer(entry, 1);
                }
            }
            self.page.position.offset = run.offsets.end;
        }
        self.page.has_more = self.page.position.offset < self.end;
    }
}
