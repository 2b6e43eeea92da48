//! Subscriptions to streams. Each has a feed, which makes the same receives as a client over HTTP, as far as the mailbox has room.
//! A persistent session stores them like any subscription; its progress is a consumer of the stream.

mod feed;
mod source;

use super::Services;
use super::authorization::Refusals;
use crate::mailbox::{CloseReason, Mailbox, WriteBatch};
use crate::registry::Registered;
use bytestring::ByteString;
use feed::{Feed, Leaves};
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, TryFutureExt};
use source::{Refusal, Source};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use tidemill_auth::access::Inconclusive;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::packet::{PacketId, QoS, ReasonCode, Subscribe};
use tidemill_core::session::streams::{OFFSET_PROPERTIES, StreamTarget, stream_of};
use tidemill_core::topic::SubscriptionTarget;

/// Of one connection; each may hold one answer in memory.
const FEEDS_MAX: usize = 32;

/// Only a null pointer for a connection that uses no stream.
#[derive(Default)]
pub(super) struct Feeds(Option<Box<Lists>>);

#[derive(Default)]
struct Lists {
    running: Vec<Feed>,
    /// Those of the SUBSCRIBE under way. They start after its SUBACK.
    opened: Vec<Feed>,
    /// Why that SUBSCRIBE does not get a stream.
    reason_text: Option<ByteString>,
    /// Feeds that have ended tell their streams.
    ending: Vec<BoxFuture<'static, ()>>,
    /// Subscriptions below `$stream/` that are ordinary ones, each until its stream is made.
    early: BTreeMap<SubscriptionTarget, BoxFuture<'static, ()>>,
}

/// What the streams say to the entries of one SUBSCRIBE.
pub(super) struct Opened(Vec<Result<Feed, (SubscriptionTarget, Refusal)>>);

pub(super) type Opening = BoxFuture<'static, Opened>;

/// The parts of a connection that a new feed needs.
#[derive(Clone, Copy)]
pub(super) struct Subscriber<'a> {
    services: &'a Arc<Services>,
    mailbox: &'a Arc<Mailbox>,
    registered: &'a Registered,
}

impl<'a> Subscriber<'a> {
    pub(super) fn new(
        services: &'a Arc<Services>,
        mailbox: &'a Arc<Mailbox>,
        registered: &'a Registered,
    ) -> Self {
        Self { services, mailbox, registered }
    }

    fn source_of(self, target: StreamTarget) -> Source {
        let owner = self.services.tenant_of_stream(&target.stream);
        // A filter that is too long for the prefix matches no topic of the tenant.
        let filter = target
            .filter
            .clone()
            .map(|filter| owner.and_then(|owner| owner.filter(&filter).ok()).unwrap_or(filter));
        Source { filter, services: Arc::clone(self.services), mailbox: Arc::clone(self.mailbox), target }
    }
}

impl Feeds {
    fn running(&self) -> &[Feed] {
        self.0.as_ref().map_or(&[], |lists| &lists.running)
    }

    pub(super) fn count(&self) -> usize {
        self.running().len()
    }

    pub(super) fn has(&self, target: &SubscriptionTarget) -> bool {
        self.running().iter().any(|feed| feed.target() == target)
    }

    pub(super) fn is_opened(&self, target: &SubscriptionTarget) -> bool {
        self.0.iter().flat_map(|lists| &lists.opened).any(|feed| feed.target() == target)
    }

    pub(super) fn handle_opened(&mut self, Opened(outcomes): Opened) -> Refusals {
        let (lists, mut refusals) = (self.0.get_or_insert_default(), Refusals::new());
        for outcome in outcomes {
            match outcome {
                Ok(feed) => lists.opened.push(feed),
                Err((target, Refusal { reason, reason_text })) => {
                    lists.reason_text.get_or_insert(reason_text);
                    refusals.insert(target, reason);
                }
            }
        }
        refusals
    }

    pub(super) fn take_reason_string(&mut self) -> Option<ByteString> {
        self.0.as_mut()?.reason_text.take()
    }

    /// Takes the streams out of what the session has accepted, and drops the opened feeds that are not among them.
    pub(super) fn take_accepted(
        &mut self,
        accepted: &mut Vec<StoredSubscription>,
    ) -> Vec<StoredSubscription> {
        let streams: Vec<_> = accepted.extract_if(.., |entry| self.is_opened(&entry.target)).collect();
        if let Some(lists) = &mut self.0 {
            lists.opened.retain(|feed| streams.iter().any(|entry| entry.target == *feed.target()));
        }
        streams
    }

    pub(super) fn start_opened(&mut self) {
        let Some(lists) = &mut self.0 else { return };
        for feed in std::mem::take(&mut lists.opened) {
            match lists.running.iter_mut().find(|former| former.target() == feed.target()) {
                Some(former) => former.replace(feed),
                None => lists.running.push(feed),
            }
        }
    }

    pub(super) fn handle_puback(&mut self, packet_id: PacketId) {
        self.0.iter_mut().flat_map(|lists| &mut lists.running).for_each(|feed| feed.handle_puback(packet_id));
    }

    /// Ends a subscription; false if it is not to a stream. UNSUBACK waits for [`Self::poll_ended`].
    pub(super) fn remove(&mut self, target: &SubscriptionTarget) -> bool {
        let Some(lists) = &mut self.0 else { return false };
        lists.early.remove(target);
        let Some(index) = lists.running.iter().position(|feed| feed.target() == target) else { return false };
        lists.ending.push(lists.running.remove(index).end(Leaves::ForGood).boxed());
        true
    }

    pub(super) fn is_ending(&self) -> bool {
        self.0.as_ref().is_some_and(|lists| !lists.ending.is_empty())
    }

    pub(super) fn poll_ended(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(lists) = &mut self.0 {
            lists.ending.retain_mut(|ending| ending.poll_unpin(context).is_pending());
        }
        if self.is_ending() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Lowers the entries for streams to QoS 1 and opens them; `None` if there are none. On a broker without any stream,
    /// `$stream/…` is a topic like others.
    pub(super) fn open<'a>(
        &mut self,
        subscriber: Subscriber<'_>,
        entries: impl Iterator<Item = &'a mut StoredSubscription>,
        subscribe: &Subscribe,
    ) -> Option<Opening> {
        let mut entries =
            entries.filter(|entry| stream_of(entry.target.filter().as_str()).is_some()).peekable();
        if entries.peek().is_none() || self.count() == 0 && !subscriber.services.streams.has_streams() {
            entries.for_each(|entry| self.await_stream(subscriber, &entry.target));
            return None;
        }
        let mut newest = BTreeMap::new();
        for entry in entries {
            entry.options.qos = entry.options.qos.min(QoS::AtLeastOnce);
            newest.insert(entry.target.clone(), entry.clone());
        }
        let offset = subscribe.user_properties.iter().find(|(name, _)| OFFSET_PROPERTIES.contains(&&**name));
        let mut others = self.running().iter().map(|feed| feed.source().target.clone()).collect();
        let open = |(target, entry): (_, StoredSubscription)| {
            let is_new = !self.has(&target);
            let source = self.build_source(subscriber, &target, &mut others).map(|mut source| {
                source.target.start = source.target.start.or_else(|| Some(offset?.1.to_string()));
                Arc::new(source)
            });
            let opening = async move {
                let source = source?;
                source.check_right(entry.options.qos, Inconclusive::Denies).await?;
                // An expired session of this client id may have left its consumer.
                if is_new {
                    source.forget_session().await?;
                }
                let start = source.fix_start().await?;
                Ok(Feed::new(source, entry, Some(start)))
            };
            opening.map_err(|refusal| (target, refusal))
        };
        Some(join_all(newest.into_iter().map(open)).map(Opened).boxed())
    }

    fn await_stream(&mut self, subscriber: Subscriber<'_>, target: &SubscriptionTarget) {
        let Some(name) = stream_of(target.filter().as_str()) else { return };
        let early = &mut self.0.get_or_insert_default().early;
        if early.len() < FEEDS_MAX {
            early.insert(target.clone(), subscriber.services.streams.created(name.to_owned()));
        }
    }

    /// A new subscription must fit to the `others`, and is added to them.
    fn build_source(
        &self,
        subscriber: Subscriber<'_>,
        subscribed: &SubscriptionTarget,
        others: &mut Vec<StreamTarget>,
    ) -> Result<Source, Refusal> {
        let session =
            subscriber.registered.is_persistent().then_some(&*subscriber.registered.request.client_id);
        let target = StreamTarget::parse(subscribed, session)
            .map_err(|reason_text| Refusal::new(ReasonCode::TOPIC_FILTER_INVALID, reason_text))?;
        if !self.has(subscribed) {
            let full = |why: &str| {
                Refusal::new(ReasonCode::QUOTA_EXCEEDED, format!("stream {}: {why}", target.stream))
            };
            if others.len() >= FEEDS_MAX {
                return Err(full("the limit of 32 stream subscriptions per client is reached"));
            }
            if others.iter().any(|other| target.collides_with(other)) {
                return Err(full(
                    "the session already reads this stream from a different start position; unsubscribe first",
                ));
            }
            others.push(target.clone());
        }
        Ok(subscriber.source_of(target))
    }

    /// Takes the streams out of the subscriptions of a resumed session, and goes on with them.
    pub(super) fn resume(&mut self, subscriber: Subscriber<'_>, stored: &mut Vec<StoredSubscription>) {
        let mut others = Vec::new();
        stored.retain(|entry| {
            if !subscriber.services.names_stream(entry.target.filter().as_str()) {
                self.await_stream(subscriber, &entry.target);
                return true;
            }
            let Ok(source) = self.build_source(subscriber, &entry.target, &mut others) else { return true };
            self.0.get_or_insert_default().running.push(Feed::new(Arc::new(source), entry.clone(), None));
            false
        });
        self.register(subscriber.registered);
    }

    /// Copies the stream subscriptions to the registry, where the admin API reads them.
    pub(super) fn register(&self, registered: &Registered) {
        if let Some(lists) = &self.0 {
            registered.set_streams(lists.running.iter().map(|feed| feed.subscription().clone()).collect());
        }
    }

    /// Deletes the consumers of the session that a clean start has ended.
    pub(super) fn discard(&mut self, subscriber: Subscriber<'_>, discarded: &[StoredSubscription]) {
        let client_id = &subscriber.registered.request.client_id;
        let streams =
            discarded.iter().filter(|entry| subscriber.services.names_stream(entry.target.filter().as_str()));
        for entry in streams.take(FEEDS_MAX) {
            let Ok(target) = StreamTarget::parse(&entry.target, Some(client_id)) else { continue };
            let feed = Feed::new(Arc::new(subscriber.source_of(target)), entry.clone(), None);
            self.0.get_or_insert_default().ending.push(feed.end(Leaves::ForGood).boxed());
        }
    }

    /// MQTT cannot end one subscription, so a feed that fails closes the connection.
    /// `set_reason_string` receives the reason string for the DISCONNECT.
    pub(super) fn poll(
        &mut self,
        services: &Services,
        mailbox: &Mailbox,
        context: &mut Context<'_>,
        mut set_reason_string: impl FnMut(ByteString),
    ) {
        if self.is_ending() && self.poll_ended(context).is_ready() {
            // A SUBSCRIBE or UNSUBSCRIBE may have waited for that.
            context.waker().wake_by_ref();
        }
        let Some(lists) = &mut self.0 else { return };
        if let Some((target, _)) =
            lists.early.extract_if(.., |_, made| made.poll_unpin(context).is_ready()).next()
        {
            let Refusal { reason, reason_text } = Refusal::new(
                ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR,
                format!("{target} now refers to a stream; reconnect"),
            );
            set_reason_string(reason_text);
            mailbox.close(CloseReason::Broker(reason));
        }
        let (mut batch, mut first_served) = (WriteBatch::begin(&services.metrics), None);
        for (index, feed) in lists.running.iter_mut().enumerate() {
            match feed.poll(context, &mut batch) {
                Ok(has_sent) => first_served = first_served.or(has_sent.then_some(index)),
                Err(Refusal { reason, reason_text }) => {
                    if mailbox.closing().is_none() {
                        set_reason_string(reason_text);
                    }
                    mailbox.close(CloseReason::Broker(reason));
                }
            }
        }
        // They take turns at the receive maximum.
        lists.running.rotate_left(first_served.map_or(0, |index| index + 1));
        batch.finish();
    }

    /// At the end of the connection. [`Feeds::poll_ended`] carries it out.
    pub(super) fn end(&mut self, reason: CloseReason, session_expiry_secs: u32) {
        let has_ended = session_expiry_secs == 0 && !matches!(reason, CloseReason::Broker(_));
        let leaves = if has_ended { Leaves::ForGood } else { Leaves::UntilReturn };
        if let Some(lists) = &mut self.0 {
            let is_abrupt = !matches!(
                reason,
                CloseReason::Broker(_) | CloseReason::ClientDisconnect(ReasonCode::SUCCESS)
            );
            let suspects = lists.running.iter_mut().filter_map(|feed| Some((feed.suspect(is_abrupt)?, feed)));
            if let Some((suspect, feed)) = suspects.min_by_key(|(suspect, _)| *suspect) {
                feed.fail(suspect);
            }
            lists.ending.extend(lists.running.drain(..).map(|feed| feed.end(leaves).boxed()));
        }
    }
}
