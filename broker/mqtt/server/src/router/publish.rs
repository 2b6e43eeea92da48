//! Publishes one message: matches its topic once, delivers it to local mailboxes and to one member of each shared
//! subscription, forwards it once per peer, appends it once per partition and sink, and reports
//! when all of that is done.

use super::countdown::{Countdown, PublishDone};
use super::matches::{Matches, Publisher, RouteCache, Target};
use super::retained::{Change, Retained};
use super::shared::{GroupsOfPeers, past_queues};
use super::sink::{Confirmation, PublishContext};
use super::unsettled::Joined;
use super::{Router, partitions_of};
use crate::mailbox::{LiveDelivery, Mailbox, WriteBatch, monotonic_us};
use futures::future::BoxFuture;
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_core::binary::Writer;
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, ReasonCode};
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::subscription::is_own_message;
use tidemill_core::record::Record;
use tidemill_core::routes::LiveClass;
use tidemill_core::session::ack_window::Ticket;
use tidemill_core::session::in_flight::IncomingPublish;
use tidemill_core::topic::TopicName;
use tidemill_diagnostics::messages::{MessageKey, Routing};
use tidemill_diagnostics::traces::Step;
use tidemill_metrics::DropReason;
use tidemill_store::{AppendDone, Sequence};

/// After a larger record, a thread gives its buffer up.
const FORWARD_BUFFER_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// Holds a record while the links copy it. Empty between forwards.
    static FORWARD_BUFFER: Cell<Writer> = Cell::default();
}

/// A message, and what is known of it before it is routed.
#[derive(Clone, Copy)]
pub(super) struct Publication<'a> {
    pub(super) message: &'a Arc<Message>,
    /// What an owner has stored of it.
    pub(super) stored: Option<&'a IncomingPublish>,
    /// Its offset in a shared log of retained messages.
    pub(super) version: Option<Offset>,
}

impl<'a> Publication<'a> {
    fn new(message: &'a Arc<Message>, done: PublishDone<'a>) -> Self {
        Self { message, stored: done.stored(), version: None }
    }
}

/// Who waits for the end of a publish when it is routed.
pub(super) enum Waiting<'a> {
    /// A countdown is only needed if the message is forwarded or appended.
    Done(PublishDone<'a>),
    /// A retained message has a countdown already, because it is being stored.
    Counted(Arc<Countdown>),
}

impl Router {
    /// Publishes a message, and retains it if its retain flag is set. Never blocks. `cache` belongs to the publisher, whose
    /// appends and forwards keep the order of its calls.
    ///
    /// `done` is notified when every append is committed, every peer has the message and a retained message is stored, or at
    /// once if there is nothing to wait for. If there is no room for a retained message and the publisher's protocol can say
    /// so, it gets 0x97 and the message is delivered to nobody.
    pub fn publish(
        &self,
        message: &Arc<Message>,
        cache: &mut RouteCache,
        done: PublishDone<'_>,
        batch: &mut WriteBatch,
    ) {
        if (message.retain || cache.pending_sequence > 0)
            && self.defer_until_retained(message, cache, done, batch)
        {
            return;
        }
        match self.retained.get().filter(|_| message.retain) {
            Some(retained) => self.publish_retained(retained, message, cache, done, batch),
            None => self.route(Publication::new(message, done), cache, Waiting::Done(done), batch),
        }
    }

    fn publish_retained(
        &self,
        retained: &Retained,
        message: &Arc<Message>,
        cache: &mut RouteCache,
        done: PublishDone<'_>,
        batch: &mut WriteBatch,
    ) {
        let order = retained.lock_topic(&message.topic);
        let refusable = done.ticket().filter(|(mailbox, _)| mailbox.version().is_v5());
        let countdown = if retained.is_durable() { Countdown::begin(done, self) } else { None };
        let stored = countdown.as_ref().map(Countdown::store_done);
        let change = Change { message, can_be_refused: refusable.is_some(), done: stored };
        let is_retained = self.retain(retained, change, batch.now_ms());
        match (is_retained, countdown, refusable) {
            (true, Some(countdown), _) => {
                self.route(Publication::new(message, done), cache, Waiting::Counted(countdown), batch);
            }
            (true, None, _) => self.route(Publication::new(message, done), cache, Waiting::Done(done), batch),
            (false, countdown, refusable) => {
                self.report_unretained(retained, message, true);
                countdown.inspect(|countdown| countdown.forget_unsettled());
                if let Some((mailbox, ticket)) = refusable {
                    mailbox.complete(ticket, ReasonCode::QUOTA_EXCEEDED, batch);
                }
            }
        }
        drop(order);
    }

    /// The back-pressure of all destinations of a publish. `None` if the message can be published now. Otherwise the
    /// publisher waits for the future and asks again.
    pub fn back_pressure(
        &self,
        qos: QoS,
        retain: bool,
        mut topic: impl FnMut() -> Option<TopicName>,
        cache: &mut RouteCache,
    ) -> Option<BoxFuture<'static, ()>> {
        let back_pressure = self
            .retained_back_pressure(retain, cache)
            .or_else(|| self.sink_back_pressure(qos, &mut topic, cache));
        if back_pressure.is_some() || qos == QoS::AtMostOnce {
            return back_pressure;
        }
        if self.flow.is_active()
            && let Some(back_pressure) = topic().and_then(|topic| self.flow.back_pressure(&topic))
        {
            return Some(back_pressure);
        }
        if self.log.is_congested() && topic().is_some_and(|topic| self.needs_log(&topic, cache)) {
            return Some(self.log.until_uncongested());
        }
        self.peer_back_pressure(topic, cache)
    }

    /// Whether any subscriber, stream or bridge may get the messages of `topic`.
    pub fn has_receivers(&self, topic: &TopicName, cache: &mut RouteCache) -> bool {
        let matches = cache.look_up(&self.tables, topic);
        !(matches.targets.is_empty() && matches.groups.is_empty() && matches.peers.is_empty())
            || matches.sinks.iter().any(|sink| sink.accepts_from(cache.publisher) && !sink.discards(topic))
            || self.needs_log(topic, cache)
    }

    /// Whether a publish above QoS 0 to `topic` is appended to the log.
    pub fn needs_log(&self, topic: &TopicName, cache: &mut RouteCache) -> bool {
        let unknown = self.unknown_partitions.load(Ordering::Acquire);
        (cache.look_up(&self.tables, topic).durable | unknown) != 0
    }

    /// What a publish above QoS 0 has to wait for, because a peer that wants it is far behind.
    pub fn peer_back_pressure(
        &self,
        topic: impl FnOnce() -> Option<TopicName>,
        cache: &mut RouteCache,
    ) -> Option<BoxFuture<'static, ()>> {
        let forwarder = &self.links.get().filter(|links| links.forwarder.is_congested())?.forwarder;
        cache
            .look_up(&self.tables, &topic()?)
            .peers_of(QoS::AtLeastOnce)
            .find_map(|peer| forwarder.back_pressure(&peer.member))
    }

    pub(super) fn route(
        &self,
        publication: Publication<'_>,
        cache: &mut RouteCache,
        waiting: Waiting<'_>,
        batch: &mut WriteBatch,
    ) {
        let Publication { message, stored, .. } = publication;
        // Read before the match. The routes of a partition are added to the tables before it counts as known, so a partition
        // with interested queues is in one of the two.
        let unknown = self.unknown_partitions.load(Ordering::Acquire);
        let matches = cache.look_up(&self.tables, &message.topic);
        let key = self.record_publish(message, &matches, unknown);
        if self.is_first_delivery(stored.map(|stored| stored.unique_id), &matches) {
            self.deliver_local(message, &key, &matches, batch);
        }
        let marked = past_queues(message, &matches.groups);
        let message = marked.as_ref().unwrap_or(message);
        let groups_of_peers = if matches.groups.is_empty() {
            Vec::new()
        } else {
            self.deliver_to_groups(message, &matches.groups, batch)
        };

        let durable = match message.qos {
            QoS::AtMostOnce => 0,
            // Partitions that have a record from before a crash do not get another one.
            QoS::AtLeastOnce | QoS::ExactlyOnce => {
                (matches.durable | unknown) & !stored.map_or(0, |stored| stored.found.partitions)
            }
        };
        let peers = matches.peers_of(message.qos).count();
        let publisher = cache.publisher;
        let sinks = matches.sinks.iter().filter(|sink| sink.accepts_from(publisher));
        let appends = usize::try_from(durable.count_ones()).unwrap_or(0) + sinks.clone().count();
        let (countdown, ticket) = match waiting {
            Waiting::Done(done) if peers + appends > 0 || done.is_internal() => {
                (Countdown::begin(done, self), None)
            }
            Waiting::Done(done) => (None, done.ticket()),
            Waiting::Counted(countdown) => (Some(countdown), None),
        };
        if let Some(countdown) = &countdown {
            countdown.add(peers + appends);
        }
        if peers > 0 || !groups_of_peers.is_empty() {
            self.forward(publication, &matches, groups_of_peers, countdown.as_ref(), batch);
        }
        for sink in sinks.clone() {
            let unique_id = stored.map(|stored| stored.unique_id);
            let context = PublishContext::new(publisher, cache.client.as_deref(), unique_id);
            sink.accept(message, context, Confirmation(countdown.clone()));
        }
        if durable != 0 {
            let unique_id = stored
                .map(|stored| stored.attempt_id)
                .or_else(|| (message.qos == QoS::ExactlyOnce).then(|| self.unique_id()));
            for partition in partitions_of(durable) {
                let is_unrouted = matches.durable >> partition.0 & 1 == 0;

                self.append(partition, message, key, unique_id, is_unrouted, countdown.clone());
            }
        }
        let reason = if matches.targets.is_empty()
            && peers + appends == sinks.filter(|sink| sink.discards(&message.topic)).count()
            && matches.groups.is_empty()
            && stored.is_none_or(|stored| stored.found.partitions == 0)
        {
            ReasonCode::NO_MATCHING_SUBSCRIBERS
        } else {
            ReasonCode::SUCCESS
        };
        if let Some(countdown) = countdown {
            countdown.end_here(reason, batch);
        } else if let Some((mailbox, ticket)) = ticket {
            mailbox.complete(ticket, reason, batch);
        }
    }

    /// Records and traces a publish before any receiver gets it. `unknown` has the partitions whose routes are not known.
    #[inline]
    pub(super) fn record_publish(
        &self,
        message: &Arc<Message>,
        matches: &Matches,
        unknown: u64,
    ) -> MessageKey {
        let messages = &self.metrics.diagnostics().messages;
        let key = messages.key(message);
        let is_durable = message.qos != QoS::AtMostOnce && (matches.durable | unknown) != 0;
        messages.record_publish(
            &key,
            message,
            Routing { has_receivers: is_durable || !matches.is_empty(), is_durable },
        );
        self.metrics.trace(message, || Step::Published);
        key
    }

    /// Handles a QoS 2 publish that a client repeats on a new connection, and whose unique id is stored: lets the ticket wait
    /// for the first attempt, if that is still in progress.
    pub fn join(&self, unique_id: u128, mailbox: &Arc<Mailbox>, ticket: Ticket) -> Joined {
        self.unsettled.join(unique_id, mailbox, ticket)
    }

    /// Delivers a message that a peer forwarded to local receivers, and to one member of each of `groups`. It is never
    /// forwarded again. `cache` belongs to the link. When this returns, the forward may be acknowledged.
    pub fn deliver_forwarded(
        &self,
        record: &Record,
        groups: &[String],
        cache: &mut RouteCache,
        batch: &mut WriteBatch,
    ) {
        self.metrics.count_forwarded_in();
        let message = &record.message;
        if let Some(version) = record.origin.sequence.checked_sub(1) {
            self.copy_ahead(message, version);
        }
        let matches = cache.look_up(&self.tables, &message.topic);
        if self.is_first_delivery(record.unique_id, &matches) {
            self.deliver_local(message, &self.metrics.diagnostics().messages.key(message), &matches, batch);
        }
        for name in groups {
            match matches.groups.iter().find(|group| group.name() == name) {
                Some(group) => group.deliver(message, batch),
                None => self.metrics.report_group_drop(name, message, DropReason::NoSharedMember),
            }
        }
    }

    /// False if the local receivers have had this publish from another attempt.
    fn is_first_delivery(&self, unique_id: Option<u128>, matches: &Matches) -> bool {
        let Some((unique_id, cluster)) = unique_id.zip(self.cluster.get()) else { return true };
        matches.targets.iter().all(|target| target.class != LiveClass::AnyQos)
            || cluster.delivered.lock().insert(unique_id)
    }

    pub(super) fn deliver_local(
        &self,
        message: &Arc<Message>,
        key: &MessageKey,
        matches: &Matches,
        batch: &mut WriteBatch,
    ) {
        for target in &matches.targets {
            // A persistent session gets this message from its owner.
            if message.qos != QoS::AtMostOnce && target.class == LiveClass::QosZeroOnly {
                continue;
            }
            let own;
            let target = if target.no_local_id.as_ref().is_some_and(|id| is_own_message(id, message)) {
                own = self.own_target(message, &target.mailbox);
                let Some(own) = &own else { continue };
                own
            } else {
                target
            };
            let delivery = LiveDelivery {
                message,
                qos: message.qos.min(target.qos),
                retain: message.retain && target.retain_as_published,
                identifiers: target.identifiers.as_ref(),
            };
            target.mailbox.deliver_with_key(delivery, key, batch);
        }
    }

    /// The subscriptions that receive a message from an earlier connection of the same client (MQTT-3.8.3-3).
    #[cold]
    fn own_target(&self, message: &Message, mailbox: &Mailbox) -> Option<Target> {
        let matches = Matches::compute(&self.tables, &message.topic, Publisher::Connection(mailbox.id()));
        matches.targets.into_iter().find(|target| target.mailbox.id() == mailbox.id())
    }

    /// Sends one frame to each peer that has receivers, or was chosen for a group.
    pub(super) fn forward(
        &self,
        publication: Publication<'_>,
        matches: &Matches,
        groups: GroupsOfPeers,
        countdown: Option<&Arc<Countdown>>,
        batch: &mut WriteBatch,
    ) {
        self.links.get().inspect(|links| batch.add_links(&links.flush));
        // A forward has no origin: the link knows its sender, and numbers its frames.
        let mut record = Record::outside_log(Arc::clone(publication.message));
        record.unique_id = publication.stored.map(|stored| stored.unique_id);
        record.origin.sequence = publication.version.map_or(0, |version| version + 1);
        let mut encoded = FORWARD_BUFFER.take();
        record.write(&mut encoded);
        let record = encoded.as_slice();
        for peer in matches.peers_of(publication.message.qos) {
            let is_chosen = groups.iter().any(|(chosen, _)| *chosen == peer.member);
            // Nobody answers at QoS 0, not even a will that waits.
            if publication.message.qos == QoS::AtMostOnce {
                countdown.inspect(|countdown| countdown.release_elsewhere());
            }
            if is_chosen {
                continue;
            }
            self.metrics.count_forward();
            // A forward above QoS 0 is acknowledged by the peer, even if nobody waits for that.
            let done = (publication.message.qos > QoS::AtMostOnce).then(|| {
                let countdown = countdown.cloned();
                Box::new(move || {
                    if let Some(countdown) = countdown {
                        countdown.release_elsewhere();
                    }
                }) as tidemill_cluster_api::ForwardDone
            });
            match self.links.get() {
                Some(links) => links.forwarder.forward(&peer.member, record, done),
                None => done.into_iter().for_each(|done| done()),
            }
        }
        for (peer, groups) in groups {
            self.metrics.count_forward();
            if let Some(links) = self.links.get() {
                links.forwarder.forward_to_groups(&peer, record, groups);
            }
        }
        if encoded.len() <= FORWARD_BUFFER_BYTES_MAX {
            encoded.clear();
            FORWARD_BUFFER.set(encoded);
        }
    }

    fn append(
        &self,
        partition: Partition,
        message: &Arc<Message>,
        key: MessageKey,
        unique_id: Option<u128>,
        is_unrouted: bool,
        countdown: Option<Arc<Countdown>>,
    ) {
        let metrics = self.metrics.clone();
        let began_us = monotonic_us();
        let traced = metrics.diagnostics().traces.is_active().then(|| Arc::clone(message));
        let done: AppendDone = Box::new(move |outcome| {
            let took_us = monotonic_us().saturating_sub(began_us);
            metrics.observe_append(outcome.is_ok(), took_us);
            if outcome.is_err() {
                metrics.diagnostics().messages.record_store_failure(&key);
            }
            if let Some(message) = &traced {
                let offset = outcome.as_ref().ok().copied();
                metrics.trace(message, || Step::Stored { partition, offset, took_us });
            }
            match (countdown, outcome) {
                (Some(countdown), Ok(_)) => countdown.release_elsewhere(),
                (Some(countdown), Err(error)) => countdown.fail(&error),
                (None, Ok(_)) => {}
                (None, Err(error)) => tracing::warn!(%error, "background append failed"),
            }
        });
        self.metrics.count_append();
        let capabilities = self.log.capabilities();
        let build = &mut |sequence| {
            capabilities.encode(&Record { mark: is_unrouted, ..self.record(message, unique_id, sequence) })
        };
        self.log.append(partition, build, done);
    }

    /// A new id for a QoS 2 publish, unique in the cluster because the incarnations of brokers are.
    pub fn unique_id(&self) -> u128 {
        let number = self.exactly_once.fetch_add(1, Ordering::Relaxed);
        u128::from(self.own.incarnation.0) << 64 | u128::from(number)
    }

    pub(super) fn record(&self, message: &Arc<Message>, unique_id: Option<u128>, place: Sequence) -> Record {
        Record { mark: false, origin: place.origin(&self.own), unique_id, message: Arc::clone(message) }
    }
}
