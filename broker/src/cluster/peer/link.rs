//! One link: its two lanes, its readers and writers, its heartbeat and its end.

use super::LinkHandler;
use super::end::LinkEnd;
use super::heartbeat::Heartbeat;
use super::lane::{CREDIT_STEP_BYTES, Crowding, PushError, SendLane};
use super::table::LinkTable;
use crate::clock::system_ms;
use crate::cluster::boot_time_nanos;
use crate::cluster::wire::forward::{OVERHEAD_BYTES_MAX, PlainForward};
use crate::cluster::wire::link::{Break, Credit, Ping, Pong};
use crate::cluster::wire::part::{Assembly, PART_BYTES};
use crate::cluster::wire::{Body, Frame, Lane, WireError, take_frame};
use bytes::BytesMut;
use futures::FutureExt;
use parking_lot::Mutex;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tidemill_core::member::{Member, MemberEpoch};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

/// How often deadlines are checked.
const TICK: Duration = Duration::from_millis(250);
/// Ticks between two pings: 500 ms.
const TICKS_PER_PING: u64 = 2;
/// How long sending the farewell may take.
const FAREWELL: Duration = Duration::from_millis(200);
const READ_BYTES: usize = 64 * 1024;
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
    control: SendLane,
    data: SendLane,
    data_received: AtomicU64,
    heartbeat: Heartbeat,
    peer_reaches_log: AtomicBool,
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
            control: SendLane::default(),
            data: SendLane::default(),
            data_received: AtomicU64::new(0),
            heartbeat: Heartbeat::default(),
            peer_reaches_log: AtomicBool::new(false),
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

    /// Sends on the lane that `body` belongs to; a large body goes over the control lane in parts. A full queue breaks
    /// the link. What was sent on a link that ends is lost.
    ///
    /// # Errors
    ///
    /// [`PushError::Shed`] only for [`Crowding::Shed`]; [`PushError::Full`] after breaking the link;
    /// [`PushError::TooLarge`] on the data lane before anything was sent: only this body fails.
    pub fn send(&self, body: Body, crowding: Crowding) -> Result<(), PushError> {
        let lane = body.lane();
        let mut frame = Frame { sender_epoch: self.own_epoch.0, data_sequence: 0, body: Some(body) };
        let bytes = frame.encoded_len();
        let pushed = match lane {
            Lane::Control if bytes > PART_BYTES => self.control.push_together(crowding, frame.to_parts()),
            Lane::Control => self.control.push(crowding, |_, batch| frame.write(batch)),
            Lane::Data => {
                self.check_size(bytes + SEQUENCE_BYTES)?;
                self.data.push(crowding, |sequence, batch| {
                    frame.data_sequence = sequence;
                    frame.write(batch);
                })
            }
        };
        self.break_if_full(pushed)
    }

    /// Sends a forward that names no groups. Without a number, it may be shed.
    ///
    /// # Errors
    ///
    /// As [`Self::send`].
    pub fn send_forward(&self, sequence: u64, record: &[u8]) -> Result<(), PushError> {
        self.check_size(record.len() + OVERHEAD_BYTES_MAX)?;
        let crowding = if sequence == 0 { Crowding::Shed } else { Crowding::Waits };
        self.break_if_full(self.data.push(crowding, |data_sequence, batch| {
            PlainForward { sender_epoch: self.own_epoch.0, data_sequence, sequence, record }.write(batch);
        }))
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
        tracing::warn!(peer = %self.peer.id, bytes, bytes_max, "frame is larger than the peer accepts");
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

    /// Ends the link; the first reason counts.
    pub fn break_off(&self, end: LinkEnd) {
        self.end.lock().get_or_insert(end);
        self.ending.cancel();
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
        writers.spawn(Arc::clone(&self).write(Lane::Control, control_writer));
        writers.spawn(Arc::clone(&self).write(Lane::Data, data_writer));
        tokio::select! {
            () = self.ending.cancelled() => {}
            () = self.beat(&*handler) => {}
            Some(_) = readers.join_next() => {}
            Some(_) = writers.join_next() => {}
        }
        self.break_off(LinkEnd::Connection("a task of the link ended".into()));
        // No frame is handled after the handler was told that the link is down.
        readers.shutdown().await;
        // The writer of the control lane says farewell before it ends.
        let _ = timeout(FAREWELL, writers.join_all()).await;
        let end = self.end.lock().clone().unwrap_or(LinkEnd::Stopping);
        tracing::info!(peer = %self.peer.id, %end, "peer link is down");
        handler.link_down(&self, &end);
        table.remove(&self);
        self.down.cancel();
    }

    /// Heartbeat and deadlines; returns when the peer is silent.
    async fn beat(self: &Arc<Self>, handler: &dyn LinkHandler) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for tick in 0_u64.. {
            ticks.tick().await;
            handler.tick(self);
            if tick % TICKS_PER_PING != 0 {
                continue;
            }
            if !self.heartbeat.begin_ping() {
                return self.break_off(LinkEnd::NoAnswer);
            }
            let ping = Ping { sent_at_nanos: boot_time_nanos(), reaches_log: handler.reaches_log() };
            let _ = self.send(Body::Ping(ping), Crowding::Urgent);
        }
    }

    async fn read<S: AsyncRead + Send>(
        self: Arc<Self>,
        lane: Lane,
        mut reader: ReadHalf<S>,
        handler: Arc<dyn LinkHandler>,
    ) {
        let mut input = BytesMut::with_capacity(READ_BYTES);
        let mut progress = Progress::default();
        loop {
            match reader.read_buf(&mut input).await {
                Ok(0) => return self.break_off(LinkEnd::Connection("closed by the peer".into())),
                Ok(_) => {}
                Err(error) => return self.break_off(LinkEnd::Connection(error.to_string())),
            }
            // TLS hands out one record at a time. The next read finds an end or a failure again.
            while input.len() < READ_BYTES
                && matches!(reader.read_buf(&mut input).now_or_never(), Some(Ok(1..)))
            {}
            if let Err(end) = self.handle_input(lane, &mut input, &mut progress, &*handler) {
                return self.break_off(end);
            }
        }
    }

    /// Handles all whole frames of `input`.
    fn handle_input(
        self: &Arc<Self>,
        lane: Lane,
        input: &mut BytesMut,
        progress: &mut Progress,
        handler: &dyn LinkHandler,
    ) -> Result<(), LinkEnd> {
        self.handle_frames(lane, input, progress, handler)?;
        if !progress.data.is_empty() {
            let last = self.data_received() + progress.data.len() as u64;
            handler.handle_data(self, progress.data.drain(..))?;
            self.data_received.store(last, Ordering::SeqCst);
            handler.data_processed(self, last);
        }
        input.reserve(READ_BYTES);
        Ok(())
    }

    fn handle_frames(
        self: &Arc<Self>,
        lane: Lane,
        input: &mut BytesMut,
        progress: &mut Progress,
        handler: &dyn LinkHandler,
    ) -> Result<(), LinkEnd> {
        while let Some((frame, bytes)) = take_frame(input, self.frame_bytes_max.receives)? {
            progress.processed_bytes += bytes as u64;
            // Frames of an older epoch than the link's are dropped; the link itself belongs to one incarnation.
            if frame.sender_epoch >= self.peer_epoch.0 {
                self.handle_frame(lane, frame, progress, handler)?;
            }
            if progress.processed_bytes - progress.granted_bytes >= CREDIT_STEP_BYTES {
                self.grant(lane, progress);
            }
        }
        Ok(())
    }

    fn handle_frame(
        self: &Arc<Self>,
        lane: Lane,
        frame: Frame,
        progress: &mut Progress,
        handler: &dyn LinkHandler,
    ) -> Result<(), LinkEnd> {
        let mut body = frame.body.ok_or(WireError::Missing { field: "body" })?;
        if let Body::Part(part) = &body {
            match progress.assembly.add(part)? {
                Some(whole) => body = whole,
                None => return Ok(()),
            }
        }
        if body.lane() != lane {
            return Err(WireError::Value { field: "lane", value: lane as u64 }.into());
        }
        if lane == Lane::Data {
            if frame.data_sequence != self.data_received() + progress.data.len() as u64 + 1 {
                return Err(WireError::Value { field: "data_sequence", value: frame.data_sequence }.into());
            }
            progress.data.push(body);
            return Ok(());
        }
        if let Body::Credit(credit) = body {
            self.handle_credit(credit)?;
        } else if let Body::Break(farewell) = body {
            let Break { reason, gives_up_forwards } = farewell;
            return Err(LinkEnd::ByPeer { reason, gives_up_forwards });
        } else if let Body::Ping(Ping { sent_at_nanos, reaches_log }) = body {
            self.peer_reaches_log.store(reaches_log, Ordering::Relaxed);
            let _ = self.send(Body::Pong(Pong { sent_at_nanos, unix_ms: system_ms() }), Crowding::Urgent);
        } else if let Body::Pong(pong) = &body {
            self.heartbeat.handle_pong(pong.sent_at_nanos);
            handler.handle_control(self, body)?;
        } else {
            handler.handle_control(self, body)?;
        }
        Ok(())
    }

    fn handle_credit(&self, credit: Credit) -> Result<(), WireError> {
        let lane = Lane::from_number(credit.lane)
            .ok_or(WireError::Value { field: "credit lane", value: credit.lane.into() })?;
        if self.lane(lane).grant(credit.processed_bytes) {
            Ok(())
        } else {
            Err(WireError::Value { field: "processed_bytes", value: credit.processed_bytes })
        }
    }

    fn grant(&self, lane: Lane, progress: &mut Progress) {
        progress.granted_bytes = progress.processed_bytes;
        let credit = Credit { lane: lane as u32, processed_bytes: progress.processed_bytes };
        let _ = self.send(Body::Credit(credit), Crowding::Urgent);
    }

    async fn write<S: AsyncWrite + Send>(self: Arc<Self>, lane: Lane, mut writer: WriteHalf<S>) {
        loop {
            let batch = tokio::select! {
                batch = self.lane(lane).next_batch() => batch,
                () = self.ending.cancelled() => break,
            };
            // The control lane finishes what it has begun, so that the farewell can follow; whoever waits for the
            // writers sets the time limit.
            let written = tokio::select! {
                written = async { writer.write_all(&batch).await?; writer.flush().await } => written,
                () = self.ending.cancelled(), if lane == Lane::Data => return,
            };
            if let Err(error) = written {
                return self.break_off(LinkEnd::Connection(error.to_string()));
            }
            self.lane(lane).recycle(batch);
        }
        let end = self.end.lock().clone();
        if let (Lane::Control, Some(end)) = (lane, end) {
            let gives_up_forwards = end.gives_up_forwards();
            let farewell = Body::Break(Break { reason: end.to_string(), gives_up_forwards });
            let frame = Frame { sender_epoch: self.own_epoch.0, data_sequence: 0, body: Some(farewell) };
            let _ = writer.write_all(&frame.to_wire()).await;
        }
        let _ = writer.shutdown().await;
    }
}

/// How far a reader has come.
#[derive(Debug, Default)]
struct Progress {
    processed_bytes: u64,
    granted_bytes: u64,
    assembly: Assembly,
    /// The data frames of one read, which are handled together.
    data: Vec<Body>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::wire::deliver::Forward;
    use tidemill_core::member::{Incarnation, MemberId};

    fn link() -> Link {
        let peer = Member { id: MemberId::new("b"), incarnation: Incarnation(1) };
        Link::new(peer, MemberEpoch(1), MemberEpoch(1), FrameBounds { receives: 2_000, sends: 1_000 })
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

        assert!(matches!(link.send(forward(1_000), Crowding::Waits), Err(PushError::TooLarge { .. })));
        assert_eq!(link.data_sent(), 0);
        assert_eq!(*link.end.lock(), None);
        assert_eq!(link.send(forward(900), Crowding::Waits), Ok(()));
    }
}
