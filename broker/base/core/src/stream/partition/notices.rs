//! Pending notices that a consumer has expired or has missed messages.

use super::StreamPartition;
use crate::stream::call::{Page, Taker};
use crate::stream::field::fields;
use crate::stream::key::Part;
use bytestring::ByteString;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Notice {
    /// When the consumer expired.
    expired_ms: Option<u64>,
    missed_until_ms: Option<u64>,
    /// It was sent with a message, so the next acknowledgement ends it.
    is_sent: bool,
}

fields!(Notice { expired_ms, missed_until_ms, is_sent });

impl StreamPartition {
    /// Remembers as many expired consumers as there may be active ones, and forgets the oldest beyond that.
    pub(super) fn expire_consumers(&mut self) {
        let (now_ms, before) = (self.now.unix_ms, self.consumers.len());
        let from_ms = now_ms.saturating_sub(self.rules.consumer_expiry_ms);
        for (name, _) in self.consumers.extract_if(.., |_, progress| progress.used_ms < from_ms) {
            self.blocked.remove(&name);
            self.notices.insert(name.clone(), Notice { expired_ms: Some(now_ms), ..Notice::default() });
            self.changed.extend([Part::Consumer(name.clone()), Part::Notice(name)]);
        }
        if self.consumers.len() < before && self.notices.len() > self.rules.consumers_max {
            let expired = self.notices.iter().filter(|(name, _)| !self.consumers.contains_key(*name));
            let mut expired: Vec<_> =
                expired.map(|(name, notice)| (notice.expired_ms, name.clone())).collect();
            expired.sort_unstable();
            expired
                .iter()
                .rev()
                .skip(self.rules.consumers_max)
                .for_each(|(_, name)| self.remove_notice(name));
        }
    }

    /// Adds the notice of a consumer to its page. MQTT can report it only with a message, so a session keeps it until it
    /// acknowledges one.
    pub(super) fn add_notice(&mut self, taker: &Taker, page: &mut Page) {
        let before = self.notices.get(&taker.consumer).copied().unwrap_or_default();
        let missed_until_ms = before.missed_until_ms.max(page.missed_until_ms);
        if before.expired_ms.is_none() && missed_until_ms.is_none() {
            return;
        }
        // An empty page with the flags would end every wait at once.
        if !taker.is_alone || !page.offers.is_empty() {
            page.missed_until_ms = missed_until_ms;
            page.is_repositioned |= before.expired_ms.is_some();
        }
        if !taker.is_alone {
            return self.remove_notice(&taker.consumer);
        }
        let is_sent =
            !page.offers.is_empty() || (before.is_sent && missed_until_ms == before.missed_until_ms);
        let notice = Notice { missed_until_ms, is_sent, ..before };
        if notice != before {
            self.notices.insert(taker.consumer.clone(), notice);
            self.changed.insert(Part::Notice(taker.consumer.clone()));
        }
    }

    pub(super) fn acknowledge_notice(&mut self, consumer: &ByteString) {
        if self.notices.get(consumer).is_some_and(|notice| notice.is_sent) {
            self.remove_notice(consumer);
        }
    }

    pub(super) fn remove_notice(&mut self, consumer: &ByteString) {
        self.changed.extend(self.notices.remove(consumer).map(|_| Part::Notice(consumer.clone())));
    }
}
