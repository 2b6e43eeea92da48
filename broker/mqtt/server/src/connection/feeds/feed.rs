//! One subscription to a stream: takes, sends and acknowledges, with one call of each kind under way.

use super::source::{Flags, PAUSE, Refusal, SESSION_LEASE_MS, Source};
use tidemill_core::timeouts::CONNECTION_SETTLE;

use crate::mailbox::{LiveDelivery, Pushed, WriteBatch};
use crate::stream_service::{Delivered, PASS_ON, Received, StreamError};
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tidemill_auth::access::Inconclusive;
use tidemill_contract::streams::Deliveries;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::message::Message;
use tidemill_core::packet::{PacketId, QoS, ReasonCode};
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::session::streams::{Role, stamped};
use tidemill_core::stream::entry::Guarantee;
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::topic::SubscriptionTarget;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Messages of one answer.
const TAKE_MAX: usize = 1_000;
/// What a member has at once, so that there is work left for the others.
const MEMBER_HOLDS_MAX: usize = 100;
/// No more is taken while so many messages are not reported to the stream.
const UNSETTLED_MAX: usize = 4_000;

type Step<T> = Option<BoxFuture<'static, T>>;

pub(super) struct Feed {
    source: Arc<Source>,
    subscription: StoredSubscription,
    right: Right,
    /// `None` when a session resumes: its consumer knows. If that has expired, the earliest message loses nothing.
    last: Option<String>,
    /// The consumer of a session may have messages out that this connection does not know of. They must come first.
    must_reclaim: bool,
    taking: Step<Result<Received, StreamError>>,
    /// Ends the waiting of `taking`.
    stop: CancellationToken,
    /// Taken, and not sent yet.
    ready: VecDeque<Delivered>,
    /// For a consumer: the latest attempt of what is ready or in flight.
    held: BTreeMap<(Partition, Offset), Receipt>,
    in_flight: BTreeMap<PacketId, InFlight>,
    /// Whether this connection has acknowledged any message.
    has_progressed: bool,
    /// For the next message that is sent.
    flags: Flags,
    verdicts: Vec<(Receipt, Verdict)>,
    settling: Step<()>,
    /// Completes when a session must extend what it holds.
    renewal: Step<()>,
    /// From then on, a PUBACK of a member extends what else it holds.
    extends_from: Instant,
}

struct InFlight {
    id: Receipt,
    sent: Instant,
    message: Arc<Message>,
}

/// Messages that a receiver may reject sort first, and then the oldest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Suspect {
    is_acceptable: bool,
    sent: Instant,
    id: Receipt,
}

/// Whether the subscription outlives its feed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Leaves {
    ForGood,
    UntilReturn,
}

/// The right to the stream, which is judged again when rules change.
#[derive(Default)]
struct Right {
    /// The generation of the rules.
    of: Option<u64>,
    judging: Step<Result<(), Refusal>>,
    is_granted: bool,
}

impl Feed {
    pub(super) fn new(
        source: Arc<Source>,
        mut subscription: StoredSubscription,
        start: Option<Received>,
    ) -> Self {
        let mut flags = Flags::default();
        start.iter().for_each(|start| source.note_flags(start, &mut flags));
        let last = start.map(|start| start.last);
        // It may have been stored before there was such a stream.
        subscription.options.qos = subscription.options.qos.min(QoS::AtLeastOnce);
        Self {
            must_reclaim: last.is_none(),
            right: Right { is_granted: last.is_some(), ..Right::default() },
            source,
            subscription,
            last,
            taking: None,
            stop: CancellationToken::new(),
            ready: VecDeque::new(),
            held: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            has_progressed: false,
            flags,
            verdicts: Vec::new(),
            settling: None,
            renewal: None,
            extends_from: Instant::now(),
        }
    }

    pub(super) fn target(&self) -> &SubscriptionTarget {
        &self.subscription.target
    }

    pub(super) fn subscription(&self) -> &StoredSubscription {
        &self.subscription
    }

    pub(super) fn source(&self) -> &Source {
        &self.source
    }

    /// The same filter was subscribed to again. Only a reader that names a start moves.
    pub(super) fn replace(&mut self, newer: Self) {
        if newer.source.target.role == Role::Reader && newer.source.target.start.is_some() {
            *self = newer;
        } else {
            (self.subscription, self.right) = (newer.subscription, newer.right);
        }
    }

    pub(super) fn handle_puback(&mut self, packet_id: PacketId) {
        self.has_progressed = true;
        if let Some(InFlight { id, .. }) = self.in_flight.remove(&packet_id) {
            self.acknowledge(id);
            self.extend_for_member();
        }
    }

    /// A member that works through its messages keeps them, however long all of them take.
    fn extend_for_member(&mut self) {
        let Source { services, target, .. } = &*self.source;
        if matches!(target.role, Role::Member(_))
            && Instant::now() >= self.extends_from
            && let Some(stream) = services.streams.definition(&target.stream)
        {
            self.extends_from = Instant::now() + stream.visibility_timeout.duration() / 10;
            self.apply_to_held(Verdict::Extend { by_ms: stream.visibility_timeout.ms() });
        }
    }

    /// Goes on as far as one answer; true if something was sent.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        batch: &mut WriteBatch,
    ) -> Result<bool, Refusal> {
        self.poll_settling(context);
        if !self.right.poll(&self.source, self.subscription.options.qos, context)? {
            return Ok(false);
        }
        if self.taking.is_none() && self.ready.is_empty() {
            self.taking = self.begin_take();
        }
        let taken = poll_step(&mut self.taking, context).map(|taken| self.handle_taken(taken)).transpose()?;
        let has_sent = !self.ready.is_empty() && self.send(batch);
        if has_sent || taken.is_some() {
            context.waker().wake_by_ref();
        }
        Ok(has_sent)
    }

    /// What a consumer takes counts as offered, so it takes only what can be sent. A reader reads ahead.
    fn begin_take(&mut self) -> Step<Result<Received, StreamError>> {
        let unsettled = self.held.len() + self.verdicts.len();
        let room = || self.source.mailbox.room_for_stream(self.subscription.options.qos);
        let max = match self.source.target.role {
            Role::Reader => TAKE_MAX,
            Role::Session(_) if self.must_reclaim && (unsettled > 0 || self.settling.is_some()) => 0,
            Role::Session(_) => room().min(TAKE_MAX),
            Role::Member(_) => room().min(MEMBER_HOLDS_MAX.saturating_sub(self.in_flight.len())),
        };
        if max == 0 || unsettled + max > UNSETTLED_MAX {
            return None;
        }
        let (source, stop) = (Arc::clone(&self.source), self.stop.clone());
        let (request, must_reclaim) =
            (source.build_receive(self.last.clone(), max), std::mem::take(&mut self.must_reclaim));
        Some(Box::pin(async move {
            let taking = async {
                if must_reclaim {
                    source.reclaim_session().await?;
                }
                source.services.streams.receive_until(&source.target.stream, request, &stop).await
            };
            let taken = taking.await;
            if taken.as_ref().is_err_and(can_pass) {
                stop.run_until_cancelled(sleep(PAUSE)).await;
            }
            taken
        }))
    }

    fn handle_taken(&mut self, taken: Result<Received, StreamError>) -> Result<(), StreamError> {
        let received = match taken {
            Err(error) if can_pass(&error) => {
                tracing::debug!(%error, "cannot read the stream for a subscription; retrying");
                self.must_reclaim = true;
                return Ok(());
            }
            taken => taken?,
        };
        self.source.note_flags(&received, &mut self.flags);
        let Received { last, mut messages, .. } = received;
        let target = &self.source.target;
        if target.consumer().is_some() {
            // A new owner may offer a session again what is in flight.
            messages.retain(|Delivered { id, .. }| {
                self.held.insert((id.partition, id.offset), *id).is_none() || !target.is_of_session()
            });
        }
        if self.source.mailbox.version().is_v5() {
            for one in &mut messages {
                one.message = Arc::new(stamped(&one.message, one.timestamp, one.id));
            }
        }
        (self.last, self.ready) = (Some(last), messages.into());
        Ok(())
    }

    fn send(&mut self, batch: &mut WriteBatch) -> bool {
        let (options, before) = (self.subscription.options, self.ready.len());
        let identifiers: Option<Arc<[u32]>> = self.subscription.identifier.map(|one| [one].into());
        let own = options.no_local.then(|| self.source.mailbox.client_id());
        while let Some(&Delivered { id, ref message, .. }) = self.ready.front() {
            // Also what was published at QoS 0 has the QoS of the subscription: its guarantee needs the PUBACK.
            let flagged = self.flags.add_to(message).filter(|_| self.source.mailbox.version().is_v5());
            let message = flagged.as_ref().unwrap_or(message);
            let retain = options.retain_as_published && message.retain;
            let delivery =
                LiveDelivery { message, qos: options.qos, retain, identifiers: identifiers.as_ref() };
            let is_own = own.as_ref() == Some(&message.publisher);
            let Source { mailbox, target, .. } = &*self.source;
            let is_member = matches!(target.role, Role::Member(_));
            match if is_own { Pushed::Done } else { mailbox.push(&target.stream, delivery, batch) } {
                Pushed::NotYet => return self.ready.len() < before,
                Pushed::InFlight(packet_id) => {
                    let message = Arc::clone(message);
                    self.in_flight.insert(packet_id, InFlight { id, sent: Instant::now(), message });
                    self.flags = Flags::default();
                }
                // Too large for this member. Another may take it, or it becomes a dead letter.
                Pushed::Done if options.qos > QoS::AtMostOnce && is_member => self.pass_on(id),
                // The definition of the stream may have changed since the member was authorized.
                Pushed::Denied if is_member => {
                    self.right.of = None;
                    self.pass_on(id);
                }
                Pushed::Denied => self.acknowledge(id),
                Pushed::Done => {
                    if !is_own && options.qos == QoS::AtMostOnce {
                        self.flags = Flags::default();
                    }
                    self.acknowledge(id);
                }
            }
            self.ready.pop_front();
        }
        self.ready = VecDeque::new();
        true
    }

    fn pass_on(&mut self, id: Receipt) {
        self.held.remove(&(id.partition, id.offset));
        self.verdicts.push((id, PASS_ON));
    }

    fn acknowledge(&mut self, id: Receipt) {
        self.verdicts.extend(self.held.remove(&(id.partition, id.offset)).map(|id| (id, Verdict::Ack)));
    }

    fn poll_settling(&mut self, context: &mut Context<'_>) {
        while self.settling.is_none() || poll_step(&mut self.settling, context).is_some() {
            if self.source.target.is_of_session() && !self.held.is_empty() {
                self.renewal
                    .get_or_insert_with(|| sleep(Duration::from_millis(SESSION_LEASE_MS / 3)).boxed());
            }
            if poll_step(&mut self.renewal, context).is_some() {
                self.apply_to_held(Verdict::Extend { by_ms: SESSION_LEASE_MS });
            }
            if self.verdicts.is_empty() {
                return;
            }
            self.settling = Some(Arc::clone(&self.source).settle(std::mem::take(&mut self.verdicts)).boxed());
        }
    }

    fn apply_to_held(&mut self, verdict: Verdict) {
        self.verdicts.extend(self.held.values().map(|id| (*id, verdict)));
    }

    /// The message in flight that most likely ended the connection.
    ///
    /// Progress normally excludes that. But a rejected message moves between the members of a group, and each of them has
    /// acknowledged other messages. `is_abrupt` means that the client ended the connection without a normal DISCONNECT.
    pub(super) fn suspect(&self, is_abrupt: bool) -> Option<Suspect> {
        let is_v5 = self.source.mailbox.version().is_v5();
        let is_failed_member = is_abrupt && matches!(self.source.target.role, Role::Member(_));
        self.in_flight
            .values()
            .map(|one| Suspect {
                is_acceptable: !one.message.is_rejectable(is_v5),
                sent: one.sent,
                id: one.id,
            })
            .min()
            .filter(|first| !self.has_progressed || (is_failed_member && !first.is_acceptable))
    }

    /// Counts one failed attempt.
    pub(super) fn fail(&mut self, Suspect { id, .. }: Suspect) {
        let held = self.held.remove(&(id.partition, id.offset));
        self.verdicts.extend(held.map(|id| (id, Verdict::Retry { delay_ms: 0 })));
    }

    /// Returns what is not acknowledged to the stream. Only a sent message with a number of deliveries counts.
    fn hand_back(&mut self) {
        let Source { services, target, .. } = &*self.source;
        let is_limited_by_default = services
            .streams
            .definition(&target.stream)
            .is_some_and(|stream| stream.deliveries != Deliveries::UntilAcked);
        let limited = self.in_flight.values().filter(|one| {
            Guarantee::of(&one.message).map_or(is_limited_by_default, |own| own != Guarantee::UntilAcked)
        });
        let limited: BTreeSet<_> = limited.map(|one| (one.id.partition, one.id.offset)).collect();
        for (place, id) in &self.held {
            if !limited.contains(place) {
                self.verdicts.push((*id, Verdict::Release));
            } else if !target.is_of_session() {
                // A session reclaims its messages when it resumes.
                self.verdicts.push((*id, Verdict::Retry { delay_ms: 0 }));
            }
        }
    }

    /// Reports what is acknowledged, and hands back the rest. If the stream does not answer, that comes back with its timeout.
    pub(super) async fn end(mut self, leaves: Leaves) {
        if self.source.target.role == Role::Reader {
            return;
        }
        self.stop.cancel();
        let ending = async {
            // A slow archive must leave time for the acknowledgements.
            if let Ok(Some(Ok(taken))) =
                timeout(CONNECTION_SETTLE / 2, OptionFuture::from(self.taking.take())).await
            {
                self.held
                    .extend(taken.messages.iter().map(|one| ((one.id.partition, one.id.offset), one.id)));
            }
            OptionFuture::from(self.settling.take()).await;
            if self.source.target.is_of_session() && leaves == Leaves::ForGood {
                return self.source.forget_session().await.is_ok();
            }
            self.hand_back();
            self.source.settle(self.verdicts).await;
            true
        };
        if timeout(CONNECTION_SETTLE, ending).await != Ok(true) {
            tracing::debug!("cannot notify a stream that a subscription ended");
        }
    }
}

impl Right {
    /// Whether messages may be sent now. A session that resumes without the right waits for it: closing would lock it out.
    fn poll(&mut self, source: &Arc<Source>, qos: QoS, context: &mut Context<'_>) -> Result<bool, Refusal> {
        let renewals = source.mailbox.with_guard(|guard| guard.renewals()).unwrap_or(0);
        let generation = source.services.gate.generation() + renewals;
        if self.of.replace(generation) != Some(generation) {
            let source = Arc::clone(source);
            self.judging = Some(Box::pin(async move {
                loop {
                    match source.check_right(qos, Inconclusive::Fails).await {
                        Err(refusal) if refusal.reason != ReasonCode::NOT_AUTHORIZED => sleep(PAUSE).await,
                        outcome => return outcome,
                    }
                }
            }));
        }
        match poll_step(&mut self.judging, context) {
            Some(Ok(())) => self.is_granted = true,
            Some(Err(refusal)) if std::mem::take(&mut self.is_granted) => return Err(refusal),
            Some(Err(_)) | None => {}
        }
        Ok(self.is_granted && self.judging.is_none())
    }
}

fn can_pass(error: &StreamError) -> bool {
    matches!(error, StreamError::Unavailable { .. } | StreamError::TooMany { .. })
}

/// The outcome, once.
fn poll_step<T>(step: &mut Step<T>, context: &mut Context<'_>) -> Option<T> {
    let Poll::Ready(outcome) = step.as_mut()?.poll_unpin(context) else { return None };
    *step = None;
    Some(outcome)
}
