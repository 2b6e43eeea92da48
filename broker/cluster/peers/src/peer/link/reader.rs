//! Reads a lane: checks its frames, answers those of the link itself, and gives the others to the handler.

use super::Link;
use crate::peer::ClientLoad;
use crate::peer::LinkHandler;
use crate::peer::end::LinkEnd;
use crate::peer::lane::{CREDIT_STEP_BYTES, OnCongestion};
use crate::wire::deliver::Forward;
use crate::wire::forward::take_forward;
use crate::wire::link::{Break, Credit, Ping, Pong};
use crate::wire::part::Assembly;
use crate::wire::{Body, Frame, Lane, WireError, take_frame};
use bytes::BytesMut;
use futures::FutureExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_runtime::clock::system_ms;
use tokio::io::{AsyncRead, AsyncReadExt, ReadHalf};

const READ_BYTES: usize = 64 * 1024;
/// Messages share the memory of their read, so making room after each small one would allocate each time.
const ROOM_BYTES_MIN: usize = 16 * 1024;

/// How far a reader has come.
#[derive(Debug, Default)]
struct Progress {
    processed_bytes: u64,
    granted_bytes: u64,
    assembly: Assembly,
    /// Number of the last data frame that was read.
    data_sequence: u64,
    /// Forwards that follow each other in one read are handled together.
    forwards: Vec<Forward>,
}

impl Progress {
    fn count_data(&mut self, data_sequence: u64) -> Result<(), WireError> {
        if data_sequence != self.data_sequence + 1 {
            return Err(WireError::Value { field: "data_sequence", value: data_sequence });
        }
        self.data_sequence = data_sequence;
        Ok(())
    }
}

impl Link {
    pub(super) async fn read<S: AsyncRead + Send>(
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
        if progress.data_sequence > self.data_received() {
            handler.handle_forwards(self, &mut progress.forwards)?;
            self.data_received.store(progress.data_sequence, Ordering::SeqCst);
            handler.data_processed(self, progress.data_sequence);
        }
        if input.capacity() - input.len() < ROOM_BYTES_MIN {
            input.reserve(READ_BYTES);
        }
        Ok(())
    }

    fn handle_frames(
        self: &Arc<Self>,
        lane: Lane,
        input: &mut BytesMut,
        progress: &mut Progress,
        handler: &dyn LinkHandler,
    ) -> Result<(), LinkEnd> {
        let bytes_max = self.frame_bytes_max.receives;
        // Frames of an older epoch than the link's are dropped; the link itself belongs to one incarnation.
        let is_current = |sender_epoch| sender_epoch >= self.peer_epoch.0;
        loop {
            let unread_bytes = input.len();
            if lane == Lane::Data
                && let Some(frame) = take_forward(input, bytes_max)
            {
                if is_current(frame.sender_epoch) {
                    progress.count_data(frame.data_sequence)?;
                    progress.forwards.push(frame.forward);
                }
            } else {
                let Some((frame, _)) = take_frame(input, bytes_max)? else { return Ok(()) };
                if is_current(frame.sender_epoch) {
                    self.handle_frame(lane, frame, progress, handler)?;
                }
            }
            progress.processed_bytes += (unread_bytes - input.len()) as u64;
            if progress.processed_bytes - progress.granted_bytes >= CREDIT_STEP_BYTES {
                self.grant(lane, progress);
            }
        }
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
            progress.count_data(frame.data_sequence)?;
            if let Body::Forward(forward) = body {
                progress.forwards.push(forward);
            } else {
                handler.handle_forwards(self, &mut progress.forwards)?;
                handler.handle_data(self, body)?;
            }
            return Ok(());
        }
        if let Body::Credit(credit) = body {
            self.handle_credit(credit)?;
        } else if let Body::Break(last_frame) = body {
            let Break { reason, gives_up_forwards } = last_frame;
            return Err(LinkEnd::ByPeer { reason, gives_up_forwards });
        } else if let Body::Ping(Ping { sent_at_nanos, reaches_log, connections, draining }) = body {
            *self.peer_load.lock() = ClientLoad { connections, is_draining: draining };
            self.peer_reaches_log.store(reaches_log, Ordering::Relaxed);
            let _ = self.send(Body::Pong(Pong { sent_at_nanos, unix_ms: system_ms() }), OnCongestion::Urgent);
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
        let _ = self.send(Body::Credit(credit), OnCongestion::Urgent);
    }
}
