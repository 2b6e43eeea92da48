//! Routes messages that are complete when they are routed. Their receivers are local mailboxes, and also peers at QoS 0.

use super::Router;
use super::matches::{Matches, RouteCache};
use crate::mailbox::WriteBatch;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_core::binary::Writer;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::record::{Record, RecordPrefix};

/// The receivers of one topic at one QoS.
pub(crate) struct LocalRoute<'a> {
    router: &'a Router,
    matches: &'a Matches,
}

impl Router {
    /// Delivers the QoS 0 messages of a peer that differ from `first` only in their payload.
    pub fn deliver_forwarded_burst(
        &self,
        first: &Arc<Message>,
        payloads: &[Bytes],
        cache: &mut RouteCache,
        batch: &mut WriteBatch,
    ) {
        self.metrics.count_burst_forwarded_in(payloads.len());
        let (mut message, mut matches) = (Arc::clone(first), cache.look_up(&self.tables, &first.topic));
        for payload in payloads {
            if !self.tables.is_current(matches.version) {
                matches = cache.look_up(&self.tables, &first.topic);
            }
            Arc::make_mut(&mut message).payload = payload.clone();
            self.deliver_local(&message, &self.metrics.diagnostics().messages.key(&message), &matches, batch);
        }
    }

    /// The route of the message that `cache` has just published, if it has such receivers and no other destination.
    #[inline]
    pub(crate) fn local_route<'a>(
        &'a self,
        message: &Message,
        cache: &'a RouteCache,
    ) -> Option<LocalRoute<'a>> {
        let matches = cache.last.as_deref().filter(|_| !message.retain && cache.pending_sequence == 0)?;
        let Matches { topic, targets, groups, peers, durable, sinks, version: _ } = matches;
        let must_wait = message.qos != QoS::AtMostOnce && (*durable != 0 || !peers.is_empty());
        let is_immediate = !must_wait && groups.is_empty() && sinks.is_empty();
        debug_assert_eq!(&**topic, message.topic.as_str());
        (is_immediate && !(targets.is_empty() && peers.is_empty()))
            .then_some(LocalRoute { router: self, matches })
    }
}

impl LocalRoute<'_> {
    /// Publishes another message with the same topic and QoS. Does nothing and returns false if the routes have changed or
    /// the topic can be paused. The caller passes the payloads to [`Self::forward`] afterward.
    #[inline]
    pub(crate) fn publish(&self, message: &Arc<Message>, batch: &mut WriteBatch) -> bool {
        let Self { router, matches } = *self;
        // The order of these reads is that of `Router::route`.
        let needs_checks = message.qos != QoS::AtMostOnce
            && (router.unknown_partitions.load(Ordering::Acquire) != 0 || router.flow.is_active());
        if needs_checks || !router.tables.is_current(matches.version) {
            return false;
        }
        router.deliver_local(message, &router.record_publish(message, matches, 0), matches, batch);
        true
    }

    pub(crate) fn has_peers(&self) -> bool {
        !self.matches.peers.is_empty()
    }

    /// Sends `message` to the peers once with each of `payloads`.
    pub(crate) fn forward(&self, mut message: Arc<Message>, payloads: &[&[u8]], batch: &mut WriteBatch) {
        let Some(links) = self.router.links.get() else { return };
        batch.add_links(&links.flush);
        Arc::make_mut(&mut message).payload = Bytes::new();
        let record = Record::outside_log(message);
        let empty = record.encode();
        // The length of a payload takes up to three more bytes.
        let mut records =
            Writer::with_capacity(payloads.iter().map(|payload| empty.len() + 3 + payload.len()).sum());
        let prefix = RecordPrefix::of(&record, empty);
        let write = |payload: &&[u8]| {
            let start = records.len();
            prefix.write(payload, &mut records);
            start..records.len()
        };
        let ranges: Vec<_> = payloads.iter().map(write).collect();
        for peer in self.matches.peers_of(QoS::AtMostOnce) {
            self.router.metrics.count_burst_forwarded(payloads.len());
            links.forwarder.forward_burst(
                &peer.member,
                &mut ranges.iter().map(|range| &records.as_slice()[range.clone()]),
            );
        }
    }
}
