//! Routes messages that are complete when they are routed. Their receivers are local mailboxes, and also peers at QoS 0.

use super::Router;
use super::matches::{Matches, RouteCache};
use super::publish::Publication;
use crate::mailbox::WriteBatch;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;

/// The receivers of one topic at one QoS.
pub(crate) struct LocalRoute<'a> {
    router: &'a Router,
    matches: &'a Matches,
}

impl Router {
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
    /// the topic can be paused.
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
        if !matches.peers.is_empty() {
            router.forward(
                Publication { message, stored: None, version: None },
                matches,
                Vec::new(),
                None,
                batch,
            );
        }
        true
    }
}
