//! Queues publishes until the shared retained log has stored them.
//!
//! A retained message is routed after its append. A concurrent subscriber therefore either reads it from the log or
//! receives it from the router. Later messages of the same publisher wait in the same queue to keep their order.

use super::super::countdown::{Countdown, PublishDone};
use super::super::matches::PublishingClient;
use super::super::publish::{Publication, Waiting};
use super::copy::SharedLog;
use super::internal::row_id;
use super::{Publisher, RouteCache, Router};
use crate::mailbox::WriteBatch;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use tidemill_core::message::Message;
use tidemill_core::packet::ReasonCode;
use tidemill_core::partition::Offset;
use tidemill_core::session::in_flight::IncomingPublish;
use tidemill_core::timeouts::OVERTAKEN_MS;
use tidemill_metrics::DropReason;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::AppendError;
use tokio::sync::{Notify, watch};

/// At either limit, the broker stops reading from clients that would add more messages.
const MESSAGES_MAX: usize = 16_384;
const BYTES_MAX: usize = 32 << 20;
/// Messages that are routed before their receivers are written to.
const TURN_MAX: usize = 256;

#[derive(Default)]
pub(super) struct PendingPublishes {
    waiting: Mutex<Entries>,
    /// The sequence number of the last routed message.
    routed: watch::Sender<u64>,
    outcome_ready: Arc<Notify>,
}

#[derive(Default)]
struct Entries {
    all: VecDeque<Entry>,
    bytes: usize,
    last_sequence: u64,
}

struct Entry {
    message: Arc<Message>,
    publisher: Publisher,
    client: Option<Arc<PublishingClient>>,
    stored: Option<IncomingPublish>,
    countdown: Option<Arc<Countdown>>,
    /// Its version, if it has one. Not set while it is being appended.
    outcome: Arc<OnceLock<Result<Option<Offset>, AppendError>>>,
}

impl Entry {
    fn version(&self) -> Option<Offset> {
        *self.outcome.get()?.as_ref().ok()?
    }
}

impl PendingPublishes {
    /// Whether the message with this sequence number is still pending.
    pub(super) fn contains(&self, sequence: u64) -> bool {
        sequence > *self.routed.borrow()
    }

    /// If the queue is full, returns a future that completes when half of it is routed.
    pub(super) fn back_pressure(&self) -> Option<BoxFuture<'static, ()>> {
        let waiting = self.waiting.lock();
        let is_full =
            waiting.all.len() >= MESSAGES_MAX || waiting.bytes >= tidemill_runtime::memory::scaled(BYTES_MAX);
        is_full.then(|| self.wait_until_routed(waiting.last_sequence - waiting.all.len() as u64 / 2))
    }

    fn wait_until_routed(&self, sequence: u64) -> BoxFuture<'static, ()> {
        let mut routed = self.routed.subscribe();
        async move { drop(routed.wait_for(|routed| *routed >= sequence).await) }.boxed()
    }

    fn take_ready(&self) -> Vec<Entry> {
        let mut waiting = self.waiting.lock();
        let count =
            waiting.all.iter().take(TURN_MAX).take_while(|entry| entry.outcome.get().is_some()).count();
        let ready: Vec<_> = waiting.all.drain(..count).collect();
        waiting.bytes -= ready.iter().map(|entry| entry.message.held_bytes()).sum::<usize>();
        ready
    }
}

impl Router {
    /// Queues a publish that must wait for the retained log. Returns `false` if the caller can route it immediately.
    pub(in crate::router) fn defer_until_retained(
        &self,
        message: &Arc<Message>,
        cache: &mut RouteCache,
        done: PublishDone<'_>,
        batch: &mut WriteBatch,
    ) -> bool {
        // Every retained publish passes here. Its source has already rejected `$SYS`; this check protects the bans too.
        if row_id(&message.topic).is_some() {
            let reason = "the topic is reserved for bans".into();
            let error = AppendError::Refused { partition: 0, bytes: message.payload.len(), reason };
            Countdown::begin(done, self).inspect(|countdown| countdown.fail(&error));
            return true;
        }
        let Some((retained, shared)) = self.shared_retained() else { return false };
        if !message.retain && !shared.pending.contains(cache.pending_sequence) {
            cache.pending_sequence = 0;
            return false;
        }
        let stored = done.stored().copied();
        let is_appended = message.retain && !stored.is_some_and(|stored| stored.found.is_retained);
        // The copy takes whatever the log has, so it may be beyond the bound.
        let fits = !is_appended || message.payload.is_empty() || {
            let store = retained.store.read();
            store.bytes_with(message) <= retained.bytes_max_of(&store, message)
        };
        if !fits {
            self.metrics.count_drop(DropReason::RetainedFull);
            if let Some((mailbox, ticket)) = done.ticket().filter(|(mailbox, _)| mailbox.version().is_v5()) {
                self.report_unretained(retained, message, true);
                mailbox.complete(ticket, ReasonCode::QUOTA_EXCEEDED, batch);
                return true;
            }
            self.report_unretained(retained, message, false);
        }
        let (outcome, outcome_ready) = (Arc::new(OnceLock::new()), Arc::clone(&shared.pending.outcome_ready));
        let entry = Entry {
            message: Arc::clone(message),
            publisher: cache.publisher,
            client: cache.client.clone(),
            stored,
            countdown: Countdown::begin(done, self),
            outcome: Arc::clone(&outcome),
        };
        let end = move |result| {
            outcome.get_or_init(|| result);
            outcome_ready.notify_one();
        };
        // The lock is held during the append, so that the queue has the order of the log.
        let mut waiting = shared.pending.waiting.lock();
        waiting.bytes += message.held_bytes();
        waiting.last_sequence += 1;
        waiting.all.push_back(entry);
        cache.pending_sequence = waiting.last_sequence;
        if !is_appended {
            end(Ok(None));
            return true;
        }
        // No message is better than an outdated one.
        let change = if fits {
            Arc::clone(message)
        } else {
            Arc::new(Message::clearing(message.topic.clone(), batch.now_ms()))
        };
        self.metrics.count_retained_store();
        let record = |sequence| self.record(&change, stored.map(|stored| stored.attempt_id), sequence);
        shared.append(
            &change,
            record,
            Box::new(move |result| end(result.map(|offset| fits.then_some(offset)))),
        );
        true
    }

    /// Routes pending messages in order as their appends complete. Runs until it is dropped.
    pub(super) async fn route_pending(&self, shared: &SharedLog) {
        let pending = &shared.pending;
        loop {
            let ready = pending.take_ready();
            if ready.is_empty() {
                pending.outcome_ready.notified().await;
                continue;
            }
            let count = ready.len() as u64;
            // Only the reader knows whether a change that took long still counts.
            if self.is_in_cluster()
                && ready[0].message.publish_time_ms + OVERTAKEN_MS.start <= unix_ms()
                && ready.iter().any(|entry| entry.version().is_some())
            {
                self.catch_up_retained().await;
            }
            self.route_entries(ready, shared);
            pending.routed.send_modify(|routed| *routed += count);
            tokio::task::yield_now().await;
        }
    }

    fn route_entries(&self, entries: Vec<Entry>, shared: &SharedLog) {
        let (mut batch, mut cache) = (WriteBatch::begin(&self.metrics), RouteCache::new(Publisher::Other));
        // The abandoned appends of these connections can still be stored, so their later messages could overtake them.
        let mut failed: Vec<(Publisher, AppendError)> = Vec::new();
        for Entry { message, publisher, client, stored, countdown, outcome } in entries {
            if let Some(countdown) = countdown.as_ref().filter(|_| !message.retain)
                && let Some((_, error)) = failed.iter().find(|(other, _)| *other == publisher)
            {
                countdown.fail(error);
                continue;
            }
            let reject = |cause, reason| {
                self.metrics.record_rejection(&message.publisher, message.topic.as_str(), cause, reason)
            };
            let version = match (outcome.get().cloned().unwrap_or(Ok(None)), &countdown) {
                (Ok(Some(version)), _) if shared.is_overtaken(version, &message, &self.own) => {
                    let reason = "the publisher has since retained a newer message on the topic";
                    reject("retained_superseded", reason);
                    let error = AppendError::ProducerFailed { reason: reason.into() };
                    countdown.inspect(|countdown| countdown.fail(&error));
                    continue;
                }
                (Ok(version), _) => version,
                (Err(error), Some(countdown)) => {
                    reject("store_failed", "the retained message could not be stored");
                    countdown.fail(&error);
                    let is_abandoned = matches!(
                        (publisher, &error),
                        (Publisher::Connection(_), AppendError::ProducerFailed { .. })
                    );
                    failed.extend(is_abandoned.then_some((publisher, error)));
                    continue;
                }
                (Err(error), None) => {
                    tracing::warn!(topic = %message.topic, %error, "message delivered but not retained");
                    None
                }
            };
            if let Some(version) = version {
                self.copy_ahead(&message, version);
            }
            if cache.publisher != publisher {
                cache = RouteCache::new(publisher);
            }
            cache.client = client;
            let waiting = countdown.map_or(Waiting::Done(PublishDone::Nobody), Waiting::Counted);
            self.route(
                Publication { message: &message, stored: stored.as_ref(), version },
                &mut cache,
                waiting,
                &mut batch,
            );
        }
        batch.finish();
    }

    /// Completes when all that a publisher has sent is routed; `None` if it is.
    #[must_use]
    pub fn routed(&self, cache: &RouteCache) -> Option<BoxFuture<'static, ()>> {
        let pending = &self.shared_retained()?.1.pending;
        pending.contains(cache.pending_sequence).then(|| pending.wait_until_routed(cache.pending_sequence))
    }
}
