//! One link: its two lanes, its tasks, its heartbeat and its end.

mod reader;

use super::LinkHandler;
use super::end::LinkEnd;
use super::heartbeat::Heartbeat;
use super::lane::{Deferred, OnCongestion, PushError, SendLane};
use super::pending::PendingRequests;
use super::table::LinkTable;
use super::writer::Writer;
use crate::peer::ClientLoad;
use crate::wire::forward::{OVERHEAD_BYTES_MAX, PlainForward};
use crate::wire::link::{Break, Ping};
use crate::wire::part::PART_BYTES;
use crate::wire::{Body, Frame, Lane};
use parking_lot::Mutex;
use prost::Message;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tidemill_core::attach::Deliver;
use tidemill_core::member::{Member, MemberEpoch};
use tidemill_runtime::clock::boot_time_nanos;
use tidemill_runtime::tick::next_tick;
use tokio::io::{AsyncRead, AsyncWrite, split};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// Ticks between two pings: 500 ms.
const TICKS_PER_PING: u64 = 2;
/// How long sending the `Break` frame may take.
const BREAK_WAIT: Duration = Duration::from_millis(200);
/// The most that the number of a frame adds to it.
const SEQUENCE_BYTES: usize = 11;

/// Numbers the links of this process.
static LINKS: AtomicU64 = AtomicU64::new(1);

/// The two connections of a link, after `Hello`.
#[derive(Debug)]
pub struct Streams<S> {
    pub control: S,
    pub data: S,
}

/// The largest frames of a link, without their length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameBounds {
    /// What this broker accepts.
    pub receives: usize,
    /// What the peer accepts, as it has announced.
    pub sends: usize,
}

/// One link to one incarnation of a peer. Sending never waits.
#[derive(Debug)]
pub struct Link {
    number: u64,
    peer: Member,
    peer_epoch: MemberEpoch,
    own_epoch: MemberEpoch,
    frame_bytes_max: FrameBounds,
    pending: PendingRequests,
    control: SendLane,
    data: SendLane,
    /// Belongs to its task, so that the connection ends with that.
    data_writer: OnceLock<Weak<Writer>>,
    data_received: AtomicU64,
    heartbeat: Heartbeat,
    peer_reaches_log: AtomicBool,
    peer_load: Mutex<ClientLoad>,
    end: Mutex<Option<LinkEnd>>,
    ending: CancellationToken,
    down: CancellationToken,
}

impl Link {
    /// Creates a link that is not running yet.
    #[must_use]
    pub fn new(
        peer: Member,
        peer_epoch: MemberEpoch,
        own_epoch: MemberEpoch,
        frame_bytes_max: FrameBounds,
    ) -> Self {
        Self {
            number: LINKS.fetch_add(1, Ordering::Relaxed),
            peer,
            peer_epoch,
            own_epoch,
            frame_bytes_max,
            pending: PendingRequests::default(),
            control: SendLane::default(),
            data: SendLane::default(),
            data_writer: OnceLock::new(),
            data_received: AtomicU64::new(0),
            heartbeat: Heartbeat::default(),
            peer_reaches_log: AtomicBool::new(false),
            peer_load: Mutex::default(),
            end: Mutex::new(None),
            ending: CancellationToken::new(),
            down: CancellationToken::new(),
        }
    }

    /// Distinguishes the link from every other one of this process, including those that have ended; never 0.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The incarnation at the other end.
    #[must_use]
    pub fn peer(&self) -> &Member {
        &self.peer
    }

    pub(crate) fn pending(&self) -> &PendingRequests {
        &self.pending
    }

    /// Sends on the lane that `body` belongs to; a large body goes over the control lane in parts. A full queue breaks
    /// the link. What was sent on a link that ends is lost.
    ///
    /// # Errors
    ///
    /// [`PushError::Shed`] only for [`OnCongestion::Shed`]; [`PushError::Full`] after breaking the link;
    /// [`PushError::TooLarge`] on the data lane before anything was sent: only this body fails.
    pub fn send(&self, body: Body, on_congestion: OnCongestion) -> Result<(), PushError> {
        let lane = self.lane(body.lane());
        let queued = self.queue(body, on_congestion);
        lane.task.wake();
        queued
    }

    /// Sends deliveries that a window limits, in order. The windows of many sessions together can exceed the lane, so a
    /// congested lane encodes them only when it has room.
    pub(crate) fn deliver(self: &Arc<Self>, deliver: Deliver) {
        if !self.data.defers() {
            let _ = self.send(Body::Deliver((&deliver).into()), OnCongestion::Waits);
            return;
        }
        let link = Arc::downgrade(self);
        self.data.defer(Deferred(Box::new(move || {
            let (link, body) = (link.upgrade()?, Some(Body::Deliver((&deliver).into())));
            let frame = Frame { sender_epoch: link.own_epoch.0, data_sequence: 0, body };
            link.check_size(frame.encoded_len() + SEQUENCE_BYTES).is_ok().then_some(frame)
        })));
    }

    /// Sends what [`Self::queue`] has left on the control lane.
    pub(crate) fn flush_control(&self) {
        if self.control.waiting_bytes() > 0 {
            self.control.task.wake();
        }
    }

    /// As [`Self::send`], but the frame waits for the next write of its lane.
    pub(crate) fn queue(&self, body: Body, on_congestion: OnCongestion) -> Result<(), PushError> {
        let lane = body.lane();
        let mut frame = Frame { sender_epoch: self.own_epoch.0, data_sequence: 0, body: Some(body) };
        let bytes = frame.encoded_len();
        let pushed = match lane {
            Lane::Control if bytes > PART_BYTES => {
                self.control.push_together(on_congestion, frame.to_parts())
            }
            Lane::Control => self.control.push(on_congestion, |_, batch| frame.write(batch)),
            Lane::Data => {
                self.check_size(bytes + SEQUENCE_BYTES)?;
                self.data.push(on_congestion, |sequence, batch| {
                    frame.data_sequence = sequence;
                    frame.write(batch);
                })
            }
        };
        self.break_if_full(pushed)
    }

    /// Queues a forward that names no groups, until [`Self::flush`]. Without a number, it may be shed.
    ///
    /// # Errors
    ///
    /// As [`Self::send`].
    pub fn queue_forward(&self, sequence: u64, record: &[u8]) -> Result<(), PushError> {
        self.check_size(record.len() + OVERHEAD_BYTES_MAX)?;
        let on_congestion = if sequence == 0 { OnCongestion::Shed } else { OnCongestion::Waits };
        self.break_if_full(self.data.push(on_congestion, |data_sequence, batch| {
            PlainForward { sender_epoch: self.own_epoch.0, data_sequence, sequence, record }.write(batch);
        }))
    }

    /// What is queued on the data lane.
    #[must_use]
    pub fn data_waiting_bytes(&self) -> usize {
        self.data.waiting_bytes()
    }

    /// What is queued on the control lane.
    #[must_use]
    pub fn control_waiting_bytes(&self) -> usize {
        self.control.waiting_bytes()
    }

    /// Writes the data lane, on this thread if it can.
    pub fn flush(&self) {
        if let Some(writer) = self.data_writer.get().and_then(Weak::upgrade) {
            writer.write_now(&self.data);
        }
    }

    fn break_if_full(&self, pushed: Result<(), PushError>) -> Result<(), PushError> {
        if pushed == Err(PushError::Full) {
            self.break_off(LinkEnd::Overflow);
        }
        pushed
    }

    fn check_size(&self, bytes: usize) -> Result<(), PushError> {
        let bytes_max = self.frame_bytes_max.sends;
        if bytes <= bytes_max {
            return Ok(());
        }
        tracing::warn!(peer = %self.peer.id, bytes, bytes_max, "frame exceeds the peer's size limit");
        Err(PushError::TooLarge { bytes, bytes_max })
    }

    /// Number of the last data frame sent on this link.
    #[must_use]
    pub fn data_sent(&self) -> u64 {
        self.data.sequence()
    }

    /// Number of the last data frame of the peer that was handled.
    #[must_use]
    pub fn data_received(&self) -> u64 {
        self.data_received.load(Ordering::SeqCst)
    }

    /// Whether the peer has answered a ping, and so runs this link too.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.heartbeat.was_answered()
    }

    #[must_use]
    pub fn peer_epoch(&self) -> MemberEpoch {
        self.peer_epoch
    }

    /// Time since the last answered ping was sent.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.heartbeat.silence()
    }

    /// Whether the peer has said with its last ping that the log's storage answers it.
    #[must_use]
    pub fn peer_reaches_log(&self) -> bool {
        self.peer_reaches_log.load(Ordering::Relaxed)
    }

    /// The load in the last ping of the peer.
    #[must_use]
    pub fn peer_load(&self) -> ClientLoad {
        *self.peer_load.lock()
    }

    /// Ends the link; the first reason counts.
    pub fn break_off(&self, end: LinkEnd) {
        self.end.lock().get_or_insert(end);
        self.ending.cancel();
    }

    /// Whether the link is closing or closed.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.ending.is_cancelled()
    }

    /// Completes when the link has ended and its handler was told.
    pub async fn ended(&self) {
        self.down.cancelled().await;
    }

    fn lane(&self, lane: Lane) -> &SendLane {
        match lane {
            Lane::Control => &self.control,
            Lane::Data => &self.data,
        }
    }

    /// Runs the link, which the handler knows already, until it ends; then tells the handler and leaves `table`.
    pub async fn run<S>(
        self: Arc<Self>,
        streams: Streams<S>,
        handler: Arc<dyn LinkHandler>,
        table: &LinkTable,
    ) where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let (control_reader, control_writer) = split(streams.control);
        let (data_reader, data_writer) = split(streams.data);
        let mut readers = JoinSet::new();
        readers.spawn(Arc::clone(&self).read(Lane::Control, control_reader, Arc::clone(&handler)));
        readers.spawn(Arc::clone(&self).read(Lane::Data, data_reader, Arc::clone(&handler)));
        let mut writers = JoinSet::new();
        writers.spawn(Arc::clone(&self).write(Lane::Control, Arc::new(Writer::new(control_writer))));
        let data_writer = Arc::new(Writer::new(data_writer));
        self.data_writer.get_or_init(|| Arc::downgrade(&data_writer));
        writers.spawn(Arc::clone(&self).write(Lane::Data, data_writer));
        tokio::select! {
            () = self.ending.cancelled() => {}
            () = self.beat(&*handler) => {}
            Some(_) = readers.join_next() => {}
            Some(_) = writers.join_next() => {}
        }
        self.break_off(LinkEnd::Connection("a link task exited".into()));
        // No frame is handled after the handler was told that the link is down.
        readers.shutdown().await;
        // The writer of the control lane sends `Break` before it ends.
        let _ = timeout(BREAK_WAIT, writers.join_all()).await;
        let end = self.end.lock().clone().unwrap_or(LinkEnd::Stopping);
        tracing::info!(peer = %self.peer.id, %end, "peer link is down");
        handler.link_down(&self, &end);
        table.remove(&self);
        self.down.cancel();
    }

    /// Heartbeat and deadlines; returns when the peer is silent.
    async fn beat(self: &Arc<Self>, handler: &dyn LinkHandler) {
        let mut due = Instant::now();
        for tick in 0_u64.. {
            sleep_until(due).await;
            due = next_tick(Instant::now());
            handler.tick(self);
            if tick % TICKS_PER_PING != 0 {
                continue;
            }
            if !self.heartbeat.begin_ping() {
                return self.break_off(LinkEnd::NoAnswer);
            }
            let ClientLoad { connections, is_draining: draining } = handler.client_load();
            let ping = Ping {
                sent_at_nanos: boot_time_nanos(),
                reaches_log: handler.reaches_log(),
                connections,
                draining,
            };
            let _ = self.send(Body::Ping(ping), OnCongestion::Urgent);
        }
    }

    async fn write(self: Arc<Self>, lane: Lane, writer: Arc<Writer>) {
        tokio::select! {
            error = writer.run(self.lane(lane)) => return self.break_off(LinkEnd::Connection(error.to_string())),
            () = self.ending.cancelled() => {}
        }
        let end = self.end.lock().clone().filter(|_| lane == Lane::Control);
        let last_frame = end.map(|end| {
            let last_frame = Break { reason: end.to_string(), gives_up_forwards: end.gives_up_forwards() };
            Frame { sender_epoch: self.own_epoch.0, data_sequence: 0, body: Some(Body::Break(last_frame)) }
                .to_wire()
        });
        // Whoever waits for the writers sets the time limit.
        let _ = writer.close(last_frame.as_deref()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::deliver::Forward;
    use tidemill_core::member::{Incarnation, MemberId};

    fn link() -> Link {
        let peer = Member { id: MemberId::new("b"), incarnation: Incarnation(1) };
        let bounds = FrameBounds { receives: 2_000, sends: 1_000 };
        Link::new(peer, MemberEpoch(1), MemberEpoch(1), bounds)
    }

    #[test]
    fn no_two_links_have_the_same_number_even_when_the_first_is_gone() {
        let numbers: std::collections::BTreeSet<u64> =
            (0..1_000).map(|_| Arc::new(link()).number()).collect();

        assert_eq!(numbers.len(), 1_000);
    }

    #[test]
    fn a_frame_that_the_peer_does_not_take_fails_alone_and_uses_no_number() {
        let link = link();
        let forward =
            |bytes| Body::Forward(Forward { groups: Vec::new(), sequence: 0, record: vec![0; bytes].into() });

        assert!(matches!(link.send(forward(1_000), OnCongestion::Waits), Err(PushError::TooLarge { .. })));
        assert_eq!(link.data_sent(), 0);
        assert_eq!(*link.end.lock(), None);
        assert_eq!(link.send(forward(900), OnCongestion::Waits), Ok(()));
    }
}
