//! The outbound side of a connection: the outgoing half of its session, its acknowledgement window, and a buffer of encoded
//! packets, under one lock.
//!
//! There is no channel between publishers and receivers. The thread that delivers a message locks the mailbox, encodes the
//! packet into the buffer, and adds the mailbox to its [`WriteBatch`]. When that ends, the same thread writes each of
//! these mailboxes to its socket, once. The task of the receiving connection only wakes if its socket is full.

mod acks;
mod authorization;
mod buffer;
mod close;
mod deliver;
mod drain;
mod flow;
mod flush;
mod limits;
mod load;
mod overtaken;
mod publish;
mod records;
mod shared;
mod streams;
mod undecided;
mod unreported;
mod write_batch;

pub use close::CloseReason;
pub use deliver::LiveDelivery;
pub use flow::BacklogControl;
pub use flush::{Flush, Probe};
pub use limits::LiveMailboxLimits;
pub use load::MailboxBacklog;
pub use shared::Offer;
pub use streams::Pushed;
pub use tidemill_runtime::clock::monotonic_us;
pub use write_batch::{LinkFlush, WriteBatch, begin_rounds, finish_round};

use buffer::OutBuffer;
use bytestring::ByteString;
use overtaken::Overtaken;
use parking_lot::Mutex;
use std::fmt;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Waker};
use tidemill_auth::access::Guard;
use tidemill_codec::Encoder;
use tidemill_core::attach::DeliveriesDone;
use tidemill_core::packet::{Ack, AckKind, Packet, ReasonCode, Version};
use tidemill_core::partition::Offset;
use tidemill_core::session::ack_window::AckWindow;
use tidemill_core::session::aliases::TopicAliases;
use tidemill_core::session::in_flight::InFlight;
use tidemill_core::session::outbound::Outbound;
use tidemill_core::session::timers::KeepAlive;
use tidemill_metrics::Metrics;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MailboxLimits {
    /// Messages that may wait for one connection. With `usize::MAX`, their fixed size counts against `bytes` instead.
    pub messages: usize,
    /// Bytes that may wait for one connection.
    pub bytes: usize,
}

/// The surroundings of all mailboxes of a broker.
pub struct MailboxContext {
    pub limits: LiveMailboxLimits,
    /// Metrics for drops, latencies and written packets.
    pub metrics: Metrics,
    /// `None` if backlogs neither delay publishers nor count against the memory budget.
    pub control: Option<Arc<dyn BacklogControl>>,
    /// Whether this broker may acknowledge publishes. Called just before each acknowledgement.
    pub may_acknowledge: Box<dyn Fn() -> bool + Send + Sync>,
}

impl fmt::Debug for MailboxContext {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("MailboxContext").field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// The mailbox of one connection. After [`Mailbox::end`] it accepts nothing and has no socket, but references to it may remain.
#[derive(Debug)]
pub struct Mailbox {
    id: u64,
    context: Arc<MailboxContext>,
    /// Deliveries above QoS 0 that are in flight or wait. A copy that can be read without the lock.
    load: AtomicUsize,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    client_id: ByteString,
    encoder: Encoder,
    outbound: Outbound,
    window: AckWindow,
    keep_alive: KeepAlive,
    /// The highest topic alias that the client accepts; 0 for none.
    topic_alias_maximum: u16,
    /// Allocated with the first message, if the client accepts aliases.
    aliases: Option<Box<TopicAliases>>,
    /// Present while a persistent session gets retained messages from a copy that may be behind.
    overtaken: Option<Box<Overtaken>>,
    /// `None` if the client is nobody and may do everything.
    guard: Option<Box<Guard>>,
    /// Present while deliveries wait for the authorization service or for the owner.
    undecided: Option<Box<undecided::Undecided>>,
    records: Option<Box<records::Records>>,
    flow: Option<Box<flow::Flow>>,
    buffer: OutBuffer,
    /// `None` after the connection has ended or its socket has failed.
    flush: Option<Flush>,
    waker: Option<Waker>,
    closing: Option<CloseReason>,
    /// Set by [`Mailbox::drain`].
    draining: Option<ReasonCode>,
    /// It is in the list of a [`WriteBatch`], which will flush it.
    is_dirty: bool,
    /// The connection's task has to flush it, because an acknowledgement was queued outside of a [`WriteBatch`].
    is_left_to_task: bool,
    /// A thread is writing to the socket, without holding the lock.
    is_writing: bool,
    /// The socket is full, and the connection's task waits until it is writable.
    is_blocked: bool,
    /// Retained messages wait for room: the connection's task must be woken when there is some.
    is_room_awaited: bool,
    /// The task has a packet that waits for an acknowledgment of an earlier publish.
    is_window_awaited: bool,
    /// The in-flight state was handed to the owner. Publishes that complete later are not part of it.
    is_handed_over: bool,
    /// The client may have missed a message and waits to be closed.
    has_gap: bool,
    unreported: unreported::Unreported,
}

/// What the connection's task has to react to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MailboxState {
    /// Set if the connection must be closed.
    pub closing: Option<CloseReason>,
    /// Set if the connection must be closed as soon as [`Mailbox::is_acknowledged`].
    pub draining: Option<ReasonCode>,
    /// Call [`Mailbox::flush`], because nobody else will. Reported once.
    pub must_flush: bool,
    /// The socket is full: wait until it is writable, then call [`Mailbox::handle_writable`].
    pub is_blocked: bool,
    /// The socket is full and so is the buffer: read nothing from the client until it has read some of it (back-pressure).
    pub is_congested: bool,
    /// Deliveries wait for an answer about [`Mailbox::first_undecided`], or until their packet IDs are stored.
    pub has_undecided: bool,
}

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

impl Mailbox {
    /// A mailbox for a connection that has not sent CONNECT yet.
    #[must_use]
    pub fn new(context: Arc<MailboxContext>, flush: Flush) -> Arc<Self> {
        let inner = Inner {
            client_id: ByteString::new(),
            encoder: Encoder::new(Version::V3_1_1, None),
            outbound: Outbound::new(NonZeroU16::MIN),
            window: AckWindow::new(Version::V3_1_1, 1),
            keep_alive: KeepAlive::limit(0, 0),
            topic_alias_maximum: 0,
            aliases: None,
            buffer: OutBuffer::default(),
            flush: Some(flush),
            waker: None,
            closing: None,
            draining: None,
            is_dirty: false,
            is_left_to_task: false,
            is_writing: false,
            is_blocked: false,
            is_room_awaited: false,
            is_window_awaited: false,
            is_handed_over: false,
            has_gap: false,
            unreported: unreported::Unreported::default(),
            overtaken: None,
            guard: None,
            undecided: None,
            records: None,
            flow: None,
        };
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self { id, context, load: AtomicUsize::new(0), inner: Mutex::new(inner) })
    }

    /// Unique among all connections of this process.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Client id; empty before CONNECT.
    #[must_use]
    pub fn client_id(&self) -> ByteString {
        self.inner.lock().client_id.clone()
    }

    /// Protocol version of the client, 3.1.1 before CONNECT.
    #[must_use]
    pub fn version(&self) -> Version {
        self.inner.lock().encoder.version()
    }

    /// Configures the mailbox for the client whose CONNECT was accepted.
    pub fn open(&self, client: OpenedClient) {
        let mut inner = self.inner.lock();
        inner.client_id = client.client_id;
        inner.encoder = client.encoder;
        let version = client.encoder.version();
        (inner.outbound, inner.window) = match client.kept {
            Kept::Nothing => (Outbound::new(client.window), AckWindow::new(version, client.receive_maximum)),
            Kept::Session(in_flight) => (
                Outbound::resume(client.window, in_flight.outgoing),
                AckWindow::resume(version, client.receive_maximum, &in_flight.received, &in_flight.incoming),
            ),
        };
        inner.keep_alive = client.keep_alive;
        inner.topic_alias_maximum = client.topic_alias_maximum;
    }

    /// Resumes what the session has in flight: sends PUBRELs again, and messages that did not come from the queue. The owner
    /// delivers those of the queue again. Call it right after CONNACK.
    pub fn resume(self: &Arc<Self>, batch: &mut WriteBatch) {
        let mut inner = self.inner.lock();
        let released = inner.outbound.released();
        for packet_id in &released {
            acks::encode_ack(&mut inner, &Ack::new(AckKind::PubRel, *packet_id, ReasonCode::SUCCESS));
        }
        let mut done = DeliveriesDone::default();
        if deliver::encode_pending(&mut inner, &self.context, batch, &mut done) || !released.is_empty() {
            self.mark_dirty(&mut inner, batch);
        }
        self.note_load(&inner);
        debug_assert!(done.is_empty(), "the owner has not delivered anything yet");
    }

    /// Takes the in-flight state of a persistent session whose connection has ended, for the next connection.
    pub fn take_in_flight(&self) -> InFlight {
        let mut inner = self.inner.lock();
        inner.is_handed_over = true;
        let (received, outgoing) = (inner.window.take_received(), inner.outbound.take_in_flight());
        InFlight { received, outgoing, ..InFlight::default() }
    }

    /// Whether a persistent session has messages at QoS 1 or 2 in flight that did not come from its queue.
    #[must_use]
    pub fn has_live_in_flight(&self) -> bool {
        self.inner.lock().outbound.has_live_in_flight()
    }

    /// Sets how to encode packets for a client that will be refused.
    pub fn set_encoder(&self, encoder: Encoder) {
        self.inner.lock().encoder = encoder;
    }

    /// Queues a packet other than PUBLISH. If it is larger than the client accepts, the connection is closed.
    pub fn send(self: &Arc<Self>, packet: &Packet, batch: &mut WriteBatch) {
        let mut inner = self.inner.lock();
        let encoder = inner.encoder;
        let chunk = inner.buffer.back();
        if let Err(error) = encoder.encode(packet, chunk.encode_into(0)) {
            tracing::debug!(%error, "cannot send a packet; closing connection");
            chunk.uncount(0);
            // CONNACK must be the first packet (MQTT-3.2.0-1), so without one there can be no DISCONNECT either.
            let is_first = matches!(packet, Packet::ConnAck(_));
            let too_large = CloseReason::Broker(ReasonCode::PACKET_TOO_LARGE);
            inner.closing.get_or_insert(if is_first { CloseReason::ConnectionLost } else { too_large });
        }
        self.mark_dirty(&mut inner, batch);
    }

    /// Queues a DISCONNECT for a 5.0 client. In 3.x the broker cannot send one.
    pub fn send_disconnect(self: &Arc<Self>, packet: &Packet, batch: &mut WriteBatch) {
        if self.inner.lock().encoder.version().is_v5() {
            self.send(packet, batch);
        }
    }

    /// Asks the connection to close. The reason of the first call counts.
    pub fn close(&self, reason: CloseReason) {
        let mut inner = self.inner.lock();
        inner.closing.get_or_insert(reason);
        self.pace(&mut inner);
        wake(inner);
    }

    /// Data was received from the client.
    pub fn handle_received(&self, now_ms: u64) {
        self.inner.lock().keep_alive.handle_received(now_ms);
    }

    /// The broker stops reading from the client for a while, which pauses the keep alive.
    pub fn handle_paused(&self) {
        self.inner.lock().keep_alive.handle_paused();
    }

    /// Closes the connection if its keep alive has expired or its login has ended.
    /// Returns whether the connection is still open.
    pub fn sweep(&self, monotonic_ms: u64, unix_ms: u64) -> bool {
        let mut inner = self.inner.lock();
        let has_news = inner.guard.as_ref().is_some_and(|guard| guard.has_news_for_streams());
        if inner.closing.is_none() {
            let reason = if inner.keep_alive.is_expired(monotonic_ms) {
                Some(ReasonCode::KEEP_ALIVE_TIMEOUT)
            } else {
                inner.guard.as_mut().and_then(|guard| guard.check_end(unix_ms)).map(|end| end.reason())
            };
            inner.closing = reason.map(CloseReason::Broker);
        }
        let is_open = inner.closing.is_none();
        // A paused connection checks whether to read ahead.
        if has_news || !is_open || inner.keep_alive.is_paused() {
            wake(inner);
        }
        is_open
    }

    /// Has the connection's task polled.
    pub fn wake_task(&self) {
        wake(self.inner.lock());
    }

    /// Returns what the connection's task has to react to, and registers its waker for the next change.
    pub fn poll_state(&self, context: &mut Context<'_>) -> MailboxState {
        let mut inner = self.inner.lock();
        if !inner.waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            inner.waker = Some(context.waker().clone());
        }
        self.pace(&mut inner);
        MailboxState {
            must_flush: std::mem::take(&mut inner.is_left_to_task),
            closing: inner.closing,
            draining: inner.draining,
            is_blocked: inner.is_blocked,
            is_congested: inner.is_blocked && inner.buffer.is_congested(self.context.limits.get().bytes),
            has_undecided: inner.undecided.is_some(),
        }
    }

    /// Why the connection must be closed, if so.
    #[must_use]
    pub fn closing(&self) -> Option<CloseReason> {
        self.inner.lock().closing
    }

    /// Whether the client's acknowledgement window is full. If so, the next acknowledgment wakes the task.
    #[must_use]
    pub fn is_window_full(&self) -> bool {
        let mut inner = self.inner.lock();
        let is_full = inner.window.is_full();
        inner.is_window_awaited |= is_full;
        is_full
    }

    /// Whether a publish of the client is not acknowledged yet. If so, the next acknowledgment wakes the task.
    pub(crate) fn has_open_publishes(&self) -> bool {
        let mut inner = self.inner.lock();
        let is_open = !inner.window.is_empty();
        inner.is_window_awaited |= is_open;
        is_open
    }

    /// The offsets of the session's queue that are in flight, and those that are done. One whose PUBREL waits for the owner is
    /// in flight.
    #[must_use]
    pub fn offsets(&self) -> (Vec<Offset>, Vec<Offset>) {
        let inner = self.inner.lock();
        let (received, mut done) = (inner.outbound.received_offsets(), inner.outbound.done_offsets());
        done.retain(|offset| received.binary_search(offset).is_err());
        ([inner.outbound.in_flight_offsets(), received].concat(), done)
    }

    /// Whether everything was written that can be: nothing is written after the socket has failed.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        let inner = self.inner.lock();
        inner.flush.is_none() || inner.buffer.unsent_bytes() == 0
    }

    /// Releases the socket, the buffers and the in-flight state at the end of the connection. Later deliveries are ignored.
    pub fn end(&self) {
        let mut inner = self.inner.lock();
        inner.flush = None;
        inner.waker = None;
        inner.outbound = Outbound::new(NonZeroU16::MIN);
        inner.window = AckWindow::new(Version::V3_1_1, 1);
        inner.aliases = None;
        inner.guard = None;
        inner.undecided = None;
        inner.records = None;
        inner.flow = None;
        inner.buffer = OutBuffer::default();
        inner.closing.get_or_insert(CloseReason::ConnectionLost);
    }

    fn mark_dirty(self: &Arc<Self>, inner: &mut Inner, batch: &mut WriteBatch) {
        if !inner.is_dirty {
            inner.is_dirty = true;
            batch.add(Arc::clone(self));
        }
    }
}

/// A client whose CONNECT was accepted.
#[derive(Debug)]
pub struct OpenedClient {
    pub client_id: ByteString,
    pub encoder: Encoder,
    /// The receive maximum of the client.
    pub window: NonZeroU16,
    /// The receive maximum of the broker.
    pub receive_maximum: u16,
    pub keep_alive: KeepAlive,
    /// Whether its session outlives the connection.
    pub kept: Kept,
    /// The highest topic alias that it accepts; 0 for none.
    pub topic_alias_maximum: u16,
}

/// Whether the state of a session outlives the connection.
#[derive(Debug)]
pub enum Kept {
    /// No: the session is clean.
    Nothing,
    /// Yes: the session is persistent and had this in flight.
    Session(InFlight),
}

/// Wakes the connection's task after the lock is released.
fn wake(inner: parking_lot::MutexGuard<'_, Inner>) {
    let waker = inner.waker.clone();
    drop(inner);
    if let Some(waker) = waker {
        waker.wake();
    }
}
