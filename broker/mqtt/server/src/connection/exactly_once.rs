//! QoS 2 publishes of a persistent session that can outlive this broker. The owner stores the packet id of each before it is
//! appended, and deletes it before PUBCOMP, so that a repeat is recognised whatever fails in between. The same requests store
//! the packet IDs of QoS 2 deliveries from memory.
//!
//! One request is under way at a time; what arrives in the meantime goes with the next one. Bounded by the receive
//! maximum.

use super::Connection;
use crate::mailbox::{CloseReason, WriteBatch};
use crate::router::{Joined, PublishDone};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tidemill_cluster_api::OwnerSideExt;
use tidemill_core::attach::{ExactlyOnceRequest, OwnerError};
use tidemill_core::message::Message;
use tidemill_core::packet::{Ack, AckKind, Answer, PacketId, PublishPacket, QoS, ReasonCode};
use tidemill_core::session::ack_window::Ticket;
use tidemill_core::session::in_flight::{IncomingPublish, content_bits};
use tokio::time::{Sleep, sleep};

/// Pause before an owner that cannot store is asked again. It is asked until the connection ends; until it has stored,
/// nothing is acknowledged.
const ASK_AGAIN: Duration = Duration::from_millis(500);
/// How long a client may take from PUBREC to PUBREL before the owner is told that the publish is in the log. Far
/// shorter than what the log is sure to keep: after a crash, the owner searches the log for all publishes that it was
/// not told about, and its clients wait for that.
const SETTLE_AFTER: Duration = Duration::from_secs(2);

/// Only a null pointer for a client without such publishes.
#[derive(Default)]
pub(super) struct ExactlyOnceWork(Option<Box<Work>>);

#[derive(Default)]
struct Work {
    /// Packet ids that the owner has stored, or is asked to store.
    stored: BTreeSet<PacketId>,
    /// The publishes of previous connections that the client has neither retried nor released.
    inherited: BTreeMap<PacketId, IncomingPublish>,
    /// Those of `stored` whose publishes are not in the log, as far as the owner knows or is being told.
    unsettled: BTreeSet<PacketId>,
    /// When `unsettled` is checked again.
    settle_at: Option<Pin<Box<Sleep>>>,
    waiting: Steps,
    under_way: Option<(BoxFuture<'static, Stored>, Steps)>,
}

/// The owner's answer: what it has of the publishes that are repeated.
type Stored = Result<BTreeMap<PacketId, IncomingPublish>, OwnerError>;

/// What continues once the owner has stored it.
#[derive(Default)]
struct Steps {
    publishes: Vec<Held>,
    /// Publishes that are in the log.
    settled: Vec<PacketId>,
    releases: Vec<PacketId>,
    deliveries: Vec<PacketId>,
}

/// A publish that is appended when its packet id is stored.
struct Held {
    packet_id: PacketId,
    publish: IncomingPublish,
    /// A former connection has sent it, and the owner knows how far it has come.
    is_repeat: bool,
    ticket: Ticket,
    message: Arc<Message>,
}

impl Steps {
    fn is_empty(&self) -> bool {
        self.publishes.is_empty()
            && self.settled.is_empty()
            && self.releases.is_empty()
            && self.deliveries.is_empty()
    }
}

impl Work {
    /// Collects, every `after`, the publishes that are in the log but not complete, to report them to the owner.
    fn poll_settled(
        &mut self,
        context: &mut Context<'_>,
        after: Duration,
        is_in_log: impl Fn(PacketId) -> bool,
    ) {
        if self.unsettled.is_empty() {
            self.settle_at = None;
            return;
        }
        let settle_at = self.settle_at.get_or_insert_with(|| Box::pin(sleep(after)));
        if settle_at.as_mut().poll(context).is_pending() {
            return;
        }
        let unsettled = std::mem::take(&mut self.unsettled);
        let (settled, unsettled): (BTreeSet<_>, _) = unsettled.into_iter().partition(|id| is_in_log(*id));
        self.unsettled = unsettled;
        self.waiting.settled.extend(settled);
        // Polled to wake the task for those without an outcome so far.
        let mut again = Box::pin(sleep(after));
        let is_over = again.as_mut().poll(context).is_ready();
        self.settle_at = Some(again).filter(|_| !is_over);
    }
}

impl ExactlyOnceWork {
    /// Continues with the publishes that the owner has stored for former connections.
    pub(super) fn resume(incoming: &BTreeMap<PacketId, IncomingPublish>) -> Self {
        if incoming.is_empty() {
            return Self(None);
        }
        // None of them can be reported as settled before the client has repeated it.
        let stored = incoming.keys().copied().collect();
        Self(Some(Box::new(Work { stored, inherited: incoming.clone(), ..Work::default() })))
    }

    pub(super) fn store_deliveries(&mut self, packet_ids: Vec<PacketId>) {
        if !packet_ids.is_empty() {
            self.0.get_or_insert_default().waiting.deliveries.extend(packet_ids);
        }
    }

    /// Whether a publish waits until its packet ID is stored.
    #[inline]
    pub(super) fn has_unrouted(&self) -> bool {
        self.0.as_ref().is_some_and(|work| {
            !work.waiting.publishes.is_empty()
                || work.under_way.as_ref().is_some_and(|(_, steps)| !steps.publishes.is_empty())
        })
    }

    fn is_idle(&self) -> bool {
        let is_idle = |work: &Work| work.under_way.is_none() && work.waiting.publishes.is_empty();
        self.0.as_ref().is_none_or(|work| is_idle(work))
    }
}

impl Connection {
    /// Whether a publish waits until its packet id is stored, so that a crash between its appends and its PUBREC does
    /// not duplicate it. Publishes behind a waiting one wait as well, to keep the order.
    pub(super) fn is_stored_first(&mut self, message: &Message) -> bool {
        message.qos == QoS::ExactlyOnce
            && self.registered.is_persistent()
            && (message.retain
                || self.services.router.is_in_cluster()
                || !self.exactly_once.is_idle()
                || self.services.router.needs_log(&message.topic, &mut self.cache)
                || self.services.router.has_sink(&message.topic, &mut self.cache))
    }

    /// Frees the packet ID of an exchange that the client has completed, but that a restored store still contains. The DUP
    /// flag alone is not sufficient, because some clients retry without it.
    #[inline]
    pub(super) fn free_stale_packet_id(&mut self, publish: &PublishPacket) {
        if let Some(work) = &mut self.exactly_once.0
            && let Some(packet_id) = publish.packet_id
            && let Some(stored) = work.inherited.remove(&packet_id)
            && !publish.dup
            && let Ok(topic) = self.inbound.resolve_topic(publish)
            && stored.differs_from(topic.as_str(), &publish.payload)
        {
            self.mailbox.free_packet_id(packet_id);
        }
    }

    /// Publishes `message` once its packet id is stored.
    pub(super) fn publish_stored(&mut self, packet_id: PacketId, ticket: Ticket, message: Arc<Message>) {
        self.hold(packet_id, ticket, message, false);
    }

    fn hold(&mut self, packet_id: PacketId, ticket: Ticket, message: Arc<Message>, is_repeat: bool) {
        let unique_id =
            self.services.router.unique_id() | content_bits(message.topic.as_str(), &message.payload);
        let publish = IncomingPublish::new(unique_id, message.publish_time_ms);
        let work = self.exactly_once.0.get_or_insert_default();
        work.stored.insert(packet_id);
        work.unsettled.insert(packet_id);
        work.waiting.publishes.push(Held { packet_id, publish, is_repeat, ticket, message });
    }

    /// Handles a publish that is repeated on a new connection and whose packet id is stored: it waits for the request
    /// under way, or is published.
    pub(super) fn publish_again(
        &mut self,
        packet_id: PacketId,
        stored: &IncomingPublish,
        ticket: Ticket,
        message: Arc<Message>,
        batch: &mut WriteBatch,
    ) {
        // A broker without peers can find a fenced attempt in the data of a cluster. Only the owner replaces its id.
        if self.services.router.is_in_cluster() || stored.may_be_fenced() {
            return self.hold(packet_id, ticket, message, true);
        }
        self.exactly_once.0.get_or_insert_default().unsettled.insert(packet_id);
        let router = &self.services.router;
        match router.join(stored.unique_id, &self.mailbox, ticket) {
            Joined::UnderWay => {}
            Joined::Ended(reason) => self.mailbox.complete(ticket, reason, batch),
            Joined::Unknown => {
                let done = PublishDone::Stored(&self.mailbox, ticket, stored);
                router.publish(&message, &mut self.cache, done, batch);
            }
        }
    }

    /// Handles PUBREL. True if its PUBCOMP must wait until that is stored.
    pub(super) fn release_stored(&mut self, packet_id: PacketId) -> bool {
        let Some(work) = &mut self.exactly_once.0 else { return false };
        if !work.stored.contains(&packet_id) {
            return false;
        }
        work.inherited.remove(&packet_id);
        let under_way = work.under_way.iter().flat_map(|(_, steps)| &steps.releases);
        let is_repeated = under_way.chain(&work.waiting.releases).any(|release| *release == packet_id);
        if !is_repeated && self.mailbox.is_releasable(packet_id) {
            work.waiting.releases.push(packet_id);
            return true;
        }
        is_repeated
    }

    /// Asks the owner, and continues with what it has stored.
    pub(super) fn poll_exactly_once(&mut self, context: &mut Context<'_>) {
        // Ends: each round takes what waits, or waits for the owner.
        while let Some(work) = &mut self.exactly_once.0 {
            if let Some((storing, _)) = &mut work.under_way {
                let Poll::Ready(answer) = storing.as_mut().poll(context) else { return };
                let steps = work.under_way.take().map(|(_, steps)| steps).unwrap_or_default();
                self.handle_stored(answer, steps);
                continue;
            }
            work.poll_settled(context, SETTLE_AFTER, |packet_id| self.mailbox.is_releasable(packet_id));
            let steps = std::mem::take(&mut work.waiting);
            if steps.is_empty() {
                if work.stored.is_empty() {
                    self.exactly_once.0 = None;
                }
                return;
            }
            let ids = |is_repeat| {
                let meant = steps.publishes.iter().filter(|held| held.is_repeat == is_repeat);
                meant.map(|held| (held.packet_id, held.publish.attempt_id)).collect()
            };
            let request = ExactlyOnceRequest {
                client_id: self.registered.request.client_id.clone(),
                connection: self.registered.first,
                begin: ids(false),
                again: ids(true),
                settled: steps.settled.clone(),
                releases: steps.releases.clone(),
                deliveries: steps.deliveries.clone(),
            };
            let (owner, group) = (self.services.owner.clone(), self.registered.group);
            let storing = async move {
                loop {
                    match owner.call(group, request.clone()).await {
                        Err(OwnerError::Unavailable) => tokio::time::sleep(ASK_AGAIN).await,
                        answer => return answer,
                    }
                }
            };
            work.under_way = Some((storing.boxed(), steps));
        }
    }

    fn handle_stored(&mut self, answer: Stored, steps: Steps) {
        let repeats = match answer {
            Ok(repeats) => repeats,
            Err(error) => {
                tracing::debug!(client_id = %self.registered.request.client_id, %error, "closing connection");
                self.mailbox.close(CloseReason::Broker(error.reason(Answer::Disconnect)));
                // These publishes are not routed, so the end of the connection must not wait for them.
                for held in steps.publishes {
                    self.mailbox.complete_elsewhere(held.ticket, ReasonCode::UNSPECIFIED_ERROR);
                }
                return;
            }
        };
        let mut batch = WriteBatch::begin(&self.services.metrics);
        for Held { packet_id, publish, ticket, message, .. } in steps.publishes {
            let done =
                PublishDone::Stored(&self.mailbox, ticket, repeats.get(&packet_id).unwrap_or(&publish));
            self.services.router.publish(&message, &mut self.cache, done, &mut batch);
        }
        for packet_id in steps.releases {
            if let Some(work) = &mut self.exactly_once.0 {
                work.stored.remove(&packet_id);
                work.unsettled.remove(&packet_id);
            }
            let release = Ack::new(AckKind::PubRel, packet_id, ReasonCode::SUCCESS);
            let known = self.mailbox.handle_ack(&release, &mut batch, self.done.to_mut());
            debug_assert!(known.is_ok(), "the packet id was looked at before");
        }
        if !steps.deliveries.is_empty() {
            self.mailbox.handle_ids_stored(steps.deliveries.len(), &mut batch, self.done.to_mut());
            self.report_acked();
        }
        batch.finish();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::poll_fn;
    use std::cell::Cell;

    const SOON: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn a_publish_that_is_in_the_log_is_settled_once_if_its_pubrel_does_not_come() {
        let (early, late) = (PacketId::new(1).unwrap(), PacketId::new(2).unwrap());
        let stored = BTreeSet::from([early, late]);
        let mut work = Work { unsettled: stored.clone(), stored, ..Work::default() };
        let late_is_in_log = Cell::new(false);

        for packet_id in [early, late] {
            let settled = poll_fn(|context| {
                work.poll_settled(context, SOON, |id| id == early || late_is_in_log.get());
                let settled = std::mem::take(&mut work.waiting.settled);
                if settled.is_empty() { Poll::Pending } else { Poll::Ready(settled) }
            });
            assert_eq!(settled.await, [packet_id]);
            late_is_in_log.set(true);
        }
        let all = poll_fn(|context| {
            work.poll_settled(context, SOON, |_| true);
            Poll::Ready(work.waiting.settled.is_empty() && work.settle_at.is_none())
        });
        assert!(all.await, "nothing is left to look at");
    }
}
