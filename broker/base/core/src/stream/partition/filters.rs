//! Lets a client wait without any work for the messages that do not match its filter.

use super::StreamPartition;
use crate::partition::Offset;
use crate::stream::call::{Page, Query};
use crate::stream::filter_index::End;
use crate::stream::progress::Progress;
use crate::stream::rules::Rules;
use crate::stream::wake::WakeKey;
use crate::topic::{TopicFilter, TopicName};
use std::collections::BTreeSet;

/// A waiting request reads again after this time, so that its consumer and its filter do not expire.
const REFRESH_MS: u64 = 10 * 60_000;
/// The same interval for a consumer with unfinished messages, and while the filter index is not stored.
const SHORT_REFRESH_MS: u64 = 10_000;
const EXPIRY_INTERVAL_MS_MAX: u64 = 60_000;

impl StreamPartition {
    /// Prepares for a client that may wait after `page`. It must directly follow [`Self::accept`].
    pub fn prepare_wait(&mut self, query: &Query, page: &mut Page) {
        if query.is_fresh || page.has_more {
            return;
        }
        let (end, now_ms, expiry_ms) = (self.folded(), self.now.monotonic_ms, self.rules.consumer_expiry_ms);
        let filter = query
            .filter
            .as_ref()
            .and_then(|filter| self.filters.watch(filter, end, now_ms, &mut self.changed));
        let mut refresh_ms = if page.position.offset >= end { REFRESH_MS } else { SHORT_REFRESH_MS };
        if let Some(progress) = query.taker.as_ref().and_then(|taker| self.consumers.get_mut(&taker.consumer))
        {
            progress.waits_with.0 = filter;
            refresh_ms = refresh_ms.min((expiry_ms / 1_000).max(SHORT_REFRESH_MS)).min(expiry_ms / 4);
        }
        page.due_in_ms = Some(page.due_in_ms.map_or(refresh_ms, |due_ms| due_ms.min(refresh_ms)));
    }

    /// The requests that must read again because of the inputs since the last call.
    pub fn poll_woken(&mut self) -> BTreeSet<WakeKey> {
        std::mem::take(&mut self.filters.woken)
    }

    /// Waiting consumers get time to read again before a shorter expiry applies.
    pub fn set_rules(&mut self, rules: Rules) {
        if rules.consumer_expiry_ms < self.rules.consumer_expiry_ms {
            self.filters.woken.insert(WakeKey::ALL);
            self.expiry_checked_ms = self.now.monotonic_ms + 1_000 + self.consumers.len() as u64;
        }
        self.rules = rules;
    }

    /// Visits all consumers and filters, so it runs only as often as the expiry requires.
    pub(super) fn expire_idle(&mut self) {
        let (now_ms, expiry_ms) = (self.now.monotonic_ms, self.rules.consumer_expiry_ms);
        if self.expiry_checked_ms == 0
            || now_ms >= self.expiry_checked_ms + (expiry_ms / 1_000).min(EXPIRY_INTERVAL_MS_MAX)
        {
            self.expiry_checked_ms = now_ms;
            self.expire_consumers();
            self.filters.expire(now_ms, expiry_ms, &mut self.changed);
        }
    }

    /// The next message is at `offset`. The topic of a lost message is unknown.
    pub(super) fn match_filters(&mut self, topic: Option<&TopicName>, offset: Offset) {
        let end = End { offset, ms: self.open.last.ms() };
        self.filters.close(topic, end, self.manifest.edges.missed_below, &mut self.changed);
    }

    /// The end of the messages from `offset` on that are known not to match `filter`.
    pub(super) fn unmatched_until(&self, filter: Option<&TopicFilter>, offset: Offset) -> Option<End> {
        self.filters.skip(filter?, offset, End { offset: self.folded(), ms: self.open.last.ms() })
    }

    /// The progress after the next messages that are known not to match `filter`.
    pub(super) fn skip_unmatched(&self, progress: &Progress, filter: Option<&TopicFilter>) -> Progress {
        let (mut progress, from) = (progress.clone(), progress.first_unscanned());
        if let Some(end) = self.unmatched_until(filter, from) {
            progress.skip(from..end.offset);
        }
        progress
    }

    /// The progress of a consumer, including the messages that it has skipped while it waited.
    pub(super) fn advanced(&self, progress: &Progress) -> Progress {
        self.skip_unmatched(progress, progress.waits_with.0.as_ref())
    }
}
