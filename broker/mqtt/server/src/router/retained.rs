//! Retained messages: stores them when they are published, and sends them to new subscriptions.
//!
//! Two rules ensure that a subscription never receives an older message of a topic after a newer one:
//! - A retained publish holds its topic lock until the message is stored, appended and in all mailboxes. All receivers
//!   therefore get the messages of a topic in the order in which they were retained.
//! - A new subscription receives a retained message under the read lock of the store, which blocks newer messages.
//!
//! A third rule ensures the same order on disk: every change is passed to the [`RetainedLog`] under the write lock of
//! the store. The lock order is topic, store, mailbox. No socket is written while one of these locks is held.
//!
//! If brokers share a retained log, that log defines the order instead. A message is routed after its append
//! ([`mod@pending`]), and the store is a [`copy`] of the log.

mod copy;
mod internal;
mod kept;
mod load;
mod log_end;
mod lookup;
mod pending;
mod tenants;

pub use kept::KeptValues;
pub use log_end::PeerAppendEnd;
pub use lookup::RetainedPage;

use super::matches::RouteCache;
use super::{Publisher, Router};
use crate::mailbox::{LiveDelivery, Mailbox, WriteBatch};
use bytes::Bytes;
use bytestring::ByteString;
use futures::future::BoxFuture;
use internal::Internal;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::retained::{Position, RetainedStore, Search, StoreFull, stored};
use tidemill_core::topic::{TopicFilter, TopicName};
use tidemill_metrics::{DropReason, Metrics};
use tidemill_runtime::clock::unix_ms;
use tidemill_store::retained::{RetainedLog, StoreDone};

/// Number of locks that topics are distributed over.
const TOPIC_LOCKS: usize = 64;
/// Topic levels to visit, and with them messages to send, in one go under the read lock.
const VISITS_MAX: usize = 256;
/// Expired messages to remove with each retained publish. More than one, so that they cannot pile up.
const SWEPT_WITH_PUBLISH: usize = 4;
/// Expired messages to remove in one go otherwise.
const SWEPT_MAX: usize = 1_024;

/// The retained messages of this broker.
pub(super) struct Retained {
    bytes_max: AtomicUsize,
    store: RwLock<RetainedStore>,
    /// Stores the messages on disk; `None` if they are only in memory.
    log: Option<Arc<dyn RetainedLog>>,
    /// Instead of `log`.
    shared: Option<copy::SharedLog>,
    internal: Internal,
    hasher: RandomState,
    topics: Vec<Mutex<()>>,
}

/// The retained messages that a new subscription has yet to get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedRequest {
    pub filter: TopicFilter,
    pub qos: QoS,
    /// 5.0: the subscription's identifier.
    pub identifiers: Option<Arc<[u32]>>,
    /// Client id of the subscriber if No Local is set: its own messages are left out (MQTT-3.8.3-3).
    pub no_local: Option<ByteString>,
    /// Where to continue; `None` starts at the first topic.
    pub from: Option<Position>,
}

/// How far a [`RetainedRequest`] got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetainedProgress {
    /// Everything was sent.
    Done,
    /// There are more, and the mailbox may have room for them.
    More,
    /// The mailbox is full; see [`Mailbox::deliver_retained`].
    NoRoom,
}

pub(super) struct Change<'a> {
    pub(super) message: &'a Message,
    /// Whether the publisher can be told that there is no room. Then the former message stays. Else it is removed, because no
    /// message is better than an outdated one.
    pub(super) can_be_refused: bool,
    /// Called when the change is durable; not called if the message is refused. `None` if nobody waits for it.
    pub(super) done: Option<StoreDone>,
}

impl Retained {
    fn new(
        bytes_max: usize,
        store: RetainedStore,
        log: Option<Arc<dyn RetainedLog>>,
        internal: Internal,
    ) -> Self {
        Self {
            bytes_max: bytes_max.into(),
            store: RwLock::new(store),
            log,
            shared: None,
            internal,
            hasher: RandomState::new(),
            topics: (0..TOPIC_LOCKS).map(|_| Mutex::new(())).collect(),
        }
    }

    /// A store above the limit must not grow, but its messages can be replaced.
    fn bytes_max_of(&self, store: &RetainedStore, message: &Message) -> usize {
        let of_tenant = self.tenant_limit(store, message).map_or(usize::MAX, |(_, limit)| limit);
        self.bytes_max.load(Ordering::Relaxed).max(store.bytes()).min(of_tenant)
    }

    /// Whether messages survive a restart of the broker.
    pub(super) fn is_durable(&self) -> bool {
        self.log.is_some() || self.shared.is_some()
    }

    /// Locks out other retained publishes to the topic until the guard is dropped.
    pub(super) fn lock_topic(&self, topic: &TopicName) -> MutexGuard<'_, ()> {
        let number = usize::try_from(self.hasher.hash_one(topic) >> 32).unwrap_or(0) % TOPIC_LOCKS;
        self.topics[number].lock()
    }

    /// Retains a copy of a client's message, or clears its topic. The caller holds [`Retained::lock_topic`].
    fn set(&self, change: Change<'_>, metrics: &Metrics, now_ms: u64) -> Result<(), StoreFull> {
        let message = Arc::new(change.message.to_compact());
        let is_kept = !message.payload.is_empty() && !message.is_expired(now_ms);
        let encoded = (is_kept && self.is_durable()).then(|| stored::encode(&message));
        let mut store = self.store.write();
        let swept = store.sweep(now_ms, SWEPT_WITH_PUBLISH);
        self.forget(&swept);
        let bytes_max = self.bytes_max_of(&store, &message);
        let former = store.set(Arc::clone(&message), bytes_max, now_ms);
        let cleared = match &former {
            Ok(_) => {
                self.pass_to_store(message.topic.text(), encoded, change.done, metrics);
                None
            }
            Err(_) if change.can_be_refused => None,
            Err(_) => {
                let cleared = store.clear(&message.topic);
                self.pass_to_store(message.topic.text(), None, change.done, metrics);
                cleared
            }
        };
        metrics.set_retained(store.len(), store.bytes());
        drop(store);
        // Memory is freed after the lock is released.
        drop((swept, cleared));
        former.map(drop)
    }

    /// Retains a message of the broker itself or of a shared log, whatever the bound.
    fn set_in_memory(&self, message: &Message, metrics: &Metrics, now_ms: u64) {
        let message = Arc::new(message.to_compact());
        let mut store = self.store.write();
        let former = store.set(message, usize::MAX, now_ms);
        metrics.set_retained(store.len(), store.bytes());
        drop(store);
        if let Err(error) = former {
            debug_assert!(false, "there is no bound: {error}");
        }
    }

    /// Passes a change on to the log. The caller still holds the write lock, so the order is the same.
    fn pass_to_store(
        &self,
        topic: &ByteString,
        message: Option<Bytes>,
        done: Option<StoreDone>,
        metrics: &Metrics,
    ) {
        if let Some(log) = &self.log {
            metrics.count_retained_store();
            log.store(topic, message, done);
        }
    }

    /// Removes expired messages from the log. The caller still holds the write lock. Nobody waits for it.
    fn forget(&self, swept: &[Arc<Message>]) {
        if let Some(log) = &self.log {
            swept.iter().for_each(|message| log.store(message.topic.text(), None, None));
        }
    }

    fn is_congested(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.is_congested())
    }

    fn sweep(&self, metrics: &Metrics, now_ms: u64) {
        // This can wait while the log is congested: expired messages are not delivered anyway.
        if !self.store.read().has_expired(now_ms) || self.is_congested() {
            return;
        }
        let mut store = self.store.write();
        let swept = store.sweep(now_ms, SWEPT_MAX);
        self.forget(&swept);
        metrics.set_retained(store.len(), store.bytes());
        drop(store);
        drop(swept);
    }
}

impl Router {
    /// Changes the memory limit for retained messages. It deletes no message.
    pub fn set_retained_bytes(&self, bytes_max: u64) {
        if let Some(retained) = self.retained.get() {
            retained.bytes_max.store(usize::try_from(bytes_max).unwrap_or(usize::MAX), Ordering::Relaxed);
        }
    }

    /// What a publish has to wait for before it is passed to [`Router::publish`], if it `retains` or follows one that does: the
    /// log is congested, or its disk is full. `None` if it need not wait.
    #[must_use]
    pub fn retained_back_pressure(
        &self,
        retains: bool,
        cache: &RouteCache,
    ) -> Option<BoxFuture<'static, ()>> {
        if !retains && cache.pending_sequence == 0 {
            return None;
        }
        let retained = self.retained.get()?;
        if let Some(shared) = &retained.shared {
            return shared
                .pending
                .back_pressure()
                .filter(|_| retains || shared.pending.contains(cache.pending_sequence));
        }
        let log = retained.log.as_ref()?;
        log.is_congested().then(|| log.until_uncongested())
    }

    /// Publishes a retained message of the broker itself, such as a value below `$SYS`, at QoS 0 to the clients of this broker.
    /// An empty payload clears the topic. The message is neither forwarded nor stored on disk, and is retained even if the
    /// limit for retained messages is reached.
    pub fn publish_own(&self, topic: TopicName, payload: Bytes) {
        let message = Arc::new(Message {
            topic,
            payload,
            qos: QoS::AtMostOnce,
            retain: true,
            properties: None,
            publisher: self.own.id.to_string().into(),
            publish_time_ms: unix_ms(),
            skips_group_queues: false,
        });
        let mut batch = WriteBatch::begin(&self.metrics);
        let retained = self.retained.get();
        let order = retained.map(|retained| retained.lock_topic(&message.topic));
        if let Some(retained) = retained {
            retained.set_in_memory(&message, &self.metrics, batch.now_ms());
        }
        let matches = RouteCache::new(Publisher::Other).look_up(&self.tables, &message.topic);
        let key = self.record_publish(&message, &matches, 0);
        self.deliver_local(&message, &key, &matches, &mut batch);
        drop(order);
        batch.finish();
    }

    /// Sends the next retained messages of `request`, until the mailbox is full or 256 topic levels were visited.
    pub fn deliver_retained(
        &self,
        request: &mut RetainedRequest,
        mailbox: &Arc<Mailbox>,
        batch: &mut WriteBatch,
    ) -> RetainedProgress {
        let Some(retained) = self.retained.get() else { return RetainedProgress::Done };
        let search = Search {
            filter: &request.filter,
            from: request.from.as_ref(),
            visits_max: VISITS_MAX,
            now_ms: batch.now_ms(),
        };
        let mut has_room = true;
        // Held until the messages are in the mailbox: see the module documentation.
        let store = retained.store.read();
        let from = store.search(search, |message| {
            if request.no_local.as_ref() == Some(&message.publisher) {
                return ControlFlow::Continue(());
            }
            let delivery = LiveDelivery {
                message,
                qos: message.qos.min(request.qos),
                retain: true,
                identifiers: request.identifiers.as_ref(),
            };
            has_room = mailbox.deliver_retained(delivery, batch);
            if has_room { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        drop(store);
        request.from = from;
        retained.sweep(&self.metrics, batch.now_ms());
        match &request.from {
            None => RetainedProgress::Done,
            Some(_) if has_room => RetainedProgress::More,
            Some(_) => RetainedProgress::NoRoom,
        }
    }

    /// Removes at most 1,024 expired retained messages. Call it about once a second.
    pub fn sweep_retained(&self, now_ms: u64) {
        if let Some(retained) = self.retained.get() {
            retained.sweep(&self.metrics, now_ms);
        }
    }

    /// Stores a retained message, under the lock of its topic. False if there is no room and the publisher must be told so
    /// (5.0, above QoS 0): the message is not delivered then. For other publishers it is delivered like any message, and the topic
    /// has no retained message any more, because an outdated one would be worse (MQTT-3.3.1-7 of 3.1.1 allows it).
    pub(super) fn retain(&self, retained: &Retained, change: Change<'_>, now_ms: u64) -> bool {
        let (message, can_be_refused) = (change.message, change.can_be_refused);
        let Err(error) = retained.set(change, &self.metrics, now_ms) else { return true };
        tracing::debug!(topic = %message.topic, %error, "cannot retain a message: limits.retainedBytes is reached");
        self.metrics.count_drop(DropReason::RetainedFull);
        if !can_be_refused {
            self.report_unretained(retained, message, false);
        }
        !can_be_refused
    }
}
