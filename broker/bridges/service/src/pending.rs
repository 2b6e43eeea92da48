//! A message from its acceptance by a bridge until its acknowledgement, and the memory limit of these messages.

use crate::dead_letter::overflow::Overflow;
use crate::dead_letter::{DeadLetter, Reason};
use crate::host::Host;
use crate::kept::{DEAD, Origin, Resent};
use crate::monitor::Monitor;
use crate::set_aside::Blockers;
use crate::split::Split;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::tenant::Tenant;
use tidemill_server::router::{Confirmation, Publisher};
use tidemill_store::AppendError;
use tidemill_store::congestion::Congestion;
use tokio::sync::{Notify, mpsc, oneshot};

/// Above this size of its pending messages, a bridge applies back-pressure to all its routes.
const BRIDGE_BYTES_MAX: usize = 128 << 20;
/// An estimate of the fixed memory of a pending message.
const MESSAGE_OVERHEAD_BYTES: usize = 768;

static BRIDGE_NUMBERS: AtomicU64 = AtomicU64::new(0);

/// Succeeds when a message is durable at its destination or as a dead letter. After an error, the message must be retried.
pub(crate) type Completion = oneshot::Receiver<()>;

/// Who waits for a pending message.
pub(crate) enum Waiter {
    Publisher(Confirmation),
    /// The sender of a [`Completion`].
    Task(oneshot::Sender<()>),
    /// The message of which this is one record.
    Split(Arc<Split>),
}

impl Waiter {
    fn confirm(self) {
        match self {
            Self::Publisher(confirmation) => confirmation.confirm(Ok(())),
            Self::Split(split) => split.finish(None),
            // The task may have ended.
            Self::Task(done) => drop(done.send(())),
        }
    }
}

/// The parts of a bridge that its pending messages use. They are kept when the definition changes.
pub(crate) struct BridgeContext {
    pub(crate) monitor: Monitor,
    /// The publisher of its inbound messages.
    pub(crate) publisher: Publisher,
    pub(crate) tenant: parking_lot::Mutex<Option<Tenant>>,
    pub(crate) congestion: Congestion,
    /// The value of `keptBytes`.
    pub(crate) kept_bytes_max: AtomicUsize,
    /// The size of the dead letters that are being stored.
    pub(crate) storing_bytes: AtomicUsize,
    pub(crate) overflow: Overflow,
    pub(crate) blockers: Blockers,
    /// Wakes the supervisor after the producer of an outlet was closed.
    pub(crate) missing_producer: Notify,
    dead_letters: mpsc::Sender<DeadLetter>,
}

impl BridgeContext {
    pub(crate) fn new(monitor: Monitor, dead_letters: mpsc::Sender<DeadLetter>) -> Arc<Self> {
        Arc::new(Self {
            monitor,
            congestion: Congestion::with_marks(usize::MAX, BRIDGE_BYTES_MAX),
            kept_bytes_max: AtomicUsize::new(0),
            storing_bytes: AtomicUsize::new(0),
            overflow: Overflow::default(),
            blockers: Blockers::default(),
            missing_producer: Notify::new(),
            tenant: parking_lot::Mutex::default(),
            publisher: Publisher::Bridge(BRIDGE_NUMBERS.fetch_add(1, Ordering::Relaxed)),
            dead_letters,
        })
    }

    /// The unused bytes for the kept messages of one `kind`.
    pub(crate) fn kept_room(&self, host: &Host, kind: &str) -> usize {
        self.room(host, kind, self.kept_limit())
    }

    /// The unused bytes for the dead letters of a route that has never worked. They have a reserve, so that one invalid
    /// message does not block a new route after earlier dead letters have reached the limit.
    pub(crate) fn trial_room(&self, host: &Host) -> usize {
        self.room(host, DEAD, 2 * self.kept_limit())
    }

    /// The unused bytes for resent messages that are rejected again. Each can exist twice until the resend deletes it,
    /// and other dead letters can use the [`Self::trial_room`].
    pub(crate) fn resend_room(&self, host: &Host, resent: Resent) -> usize {
        self.room(host, DEAD, 2 * (self.kept_limit() + resent.bytes))
    }

    fn kept_limit(&self) -> usize {
        self.kept_bytes_max.load(Ordering::Relaxed)
    }

    fn room(&self, host: &Host, kind: &str, limit: usize) -> usize {
        let used = host.router.kept().bytes(&format!("{}/{kind}", self.monitor.name));
        limit.saturating_sub(used + self.storing_bytes.load(Ordering::Relaxed))
    }

    pub(crate) fn dead_letter(
        self: &Arc<Self>,
        message: &Arc<Message>,
        origin: Origin,
        reason: Reason,
        detail: String,
    ) -> Completion {
        let (done, completion) = oneshot::channel();
        Pending::new(self, message, origin, 0, Some(Waiter::Task(done))).reject(reason, detail);
        completion
    }
}

/// If it is dropped without an outcome, its publisher is disconnected without an acknowledgement.
pub(crate) struct Pending {
    pub(crate) bridge: Arc<BridgeContext>,
    pub(crate) message: Arc<Message>,
    pub(crate) origin: Origin,
    pub(crate) bytes: usize,
    /// `None` if the publisher does not wait.
    waiter: Option<Waiter>,
}

impl Pending {
    pub(crate) fn new(
        bridge: &Arc<BridgeContext>,
        message: &Arc<Message>,
        origin: Origin,
        record_bytes: usize,
        waiter: Option<Waiter>,
    ) -> Self {
        let bytes = MESSAGE_OVERHEAD_BYTES + record_bytes.max(message.queue_bytes());
        bridge.congestion.add(bytes);
        Self { bridge: Arc::clone(bridge), message: Arc::clone(message), origin, bytes, waiter }
    }

    /// Kafka has stored the record.
    pub(crate) fn acknowledge(self) {
        self.bridge.monitor.sent.inc();
        self.confirm();
    }

    pub(crate) fn confirm(mut self) {
        if let Some(waiter) = self.waiter.take() {
            waiter.confirm();
        }
    }

    /// Publishes the message as a dead letter, and then acknowledges it.
    pub(crate) fn reject(self, reason: Reason, detail: String) {
        if let Some(Waiter::Split(split)) = &self.waiter {
            return split.finish(Some(detail));
        }
        let sender = self.bridge.dead_letters.clone();
        if let Err(error) = sender.try_send(DeadLetter::new(self, reason, detail)) {
            error.into_inner().pending.abandon();
        }
    }

    /// After a PUBREC with an error, a client would reuse a packet ID that the session has stored. A QoS 2 message
    /// therefore gets no error.
    pub(crate) fn acknowledge_rejection(mut self) {
        match self.waiter.take() {
            Some(Waiter::Publisher(confirmation)) if self.message.qos == QoS::AtLeastOnce => {
                confirmation.reject()
            }
            Some(waiter) => waiter.confirm(),
            None => {}
        }
    }

    /// Whether the message is still in a buffer whose task has ended.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.task().is_some_and(oneshot::Sender::is_closed)
    }

    /// The message of which this is one record, or this message.
    pub(crate) fn whole(&self) -> &Self {
        let Some(Waiter::Split(split)) = &self.waiter else { return self };
        split.whole.as_ref().unwrap_or(self)
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.waiter.is_some()
    }

    pub(crate) fn is_awaited_by_task(&self) -> bool {
        self.task().is_some_and(|done| !done.is_closed())
    }

    fn task(&self) -> Option<&oneshot::Sender<()>> {
        match self.waiter.as_ref()? {
            Waiter::Task(done) => Some(done),
            Waiter::Split(split) => split.whole.as_ref()?.task(),
            Waiter::Publisher(_) => None,
        }
    }

    /// The message is not written. It counts as dropped unless its publisher can retry it.
    pub(crate) fn abandon(self) {
        if self.waiter.is_none() {
            self.bridge.monitor.dropped.inc();
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.bridge.congestion.remove(1, self.bytes);
        if let Some(Waiter::Publisher(confirmation)) = self.waiter.take() {
            let reason = format!("bridge {} did not write the message", self.bridge.monitor.name);
            confirmation.confirm(Err(AppendError::ProducerFailed { reason }));
        }
    }
}
