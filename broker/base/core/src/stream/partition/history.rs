//! Reads a partition backward.

use super::StreamPartition;
use super::read::Runs;
use crate::message::Message;
use crate::stream::call::{History, Offer, Query};
use crate::stream::entry::{Entry, Place, Run};
use std::sync::Arc;

impl StreamPartition {
    /// Adds a closed run to the topic index.
    pub fn index_topics(&mut self, run: &Run) {
        self.topics.add(run, &mut self.changed);
    }

    /// Extends `history` with the matches in the next older run that may have any. Returns false if it is complete.
    ///
    /// # Errors
    ///
    /// The run at this place must be fetched first.
    pub fn read_back(&mut self, query: &Query, history: &mut History, runs: Runs<'_>) -> Result<bool, Place> {
        let History { page, end, scanned_to } = history;
        let offset = &mut page.position.offset;
        if let Some(filter) = &query.filter {
            *offset = self.topics.skip_back(*offset, filter);
        }
        let passed = self.losses.above(*offset).filter(|(gap, _)| gap.start < end.offset);
        page.missed_until_ms = passed.map(|(_, ms)| ms).max();
        page.has_more = *offset > self.manifest.edges.start;
        let mut bytes: usize = page.offers.iter().map(|offer| offer.entry.message.queue_bytes()).sum();
        let is_full = |count: usize, bytes: usize| count >= query.most || bytes >= query.bytes;
        if !page.has_more || is_full(page.offers.len(), bytes) {
            return Ok(false);
        }
        let place = Place::At(*offset - 1);
        let run = self.run(place, runs).ok_or(place)?;
        // Older releases wrote no index, and the last block of a previous owner has none.
        if run.offsets.end <= self.open.first {
            self.index_topics(&run);
        }
        for entry in run.entries.iter().rev().skip(run.since(*offset).len()) {
            if is_full(page.offers.len(), bytes) {
                return Ok(true);
            }
            (*offset, *scanned_to) = (entry.offset, entry.timestamp);
            if !entry.message.is_expired(self.now.unix_ms)
                && query.filter.as_ref().is_none_or(|filter| filter.matches(&entry.message.topic))
            {
                bytes += entry.message.queue_bytes();
                page.offers.push(Offer { entry: detach(entry), attempt: 1 });
            }
        }
        *offset = run.offsets.start;
        Ok(true)
    }
}

/// Copies the message. Otherwise each message of a sparse result would keep the buffer of a different run allocated.
fn detach(entry: &Entry) -> Entry {
    let message =
        Message::decode(entry.message.encode()).map_or_else(|_| Arc::clone(&entry.message), Arc::new);
    Entry { message, ..*entry }
}
