//! Handles the input that remains when a new or paused connection ends, or when a write fails.
//!
//! Many clients send their messages and DISCONNECT, and close the socket without waiting for a response.

use super::Connection;
use super::drain::Draining;
use crate::mailbox::{CloseReason, WriteBatch};
use bytes::BytesMut;
use std::ops::ControlFlow;
use std::task::{Context, Poll, Waker};
use tidemill_core::packet::{Packet, ReasonCode};

/// Input after this many reads is discarded.
const READS_MAX: usize = 64;

impl Connection {
    /// Call it after the mailbox is closed. A DISCONNECT among the packets replaces `reason`.
    pub(super) fn handle_last_packets(&mut self, reason: CloseReason) -> CloseReason {
        let is_interrupted =
            reason.is_brokers_own() || reason == CloseReason::Broker(ReasonCode::SESSION_TAKEN_OVER);
        let has_waiting_input = self.rare.held.is_some() || self.has_more;
        if reason != CloseReason::ConnectionLost && !(is_interrupted && has_waiting_input) {
            return reason;
        }
        if reason.is_brokers_own() {
            self.skip_reliable_publishes();
        }
        let mut buffer = self.input.take_rest();
        for _ in 0..READS_MAX {
            // After a stall, these packets would follow those of the client's next connection.
            if !self.services.validity.is_valid() || self.registered.is_replaced() {
                break;
            }
            let mut batch = WriteBatch::begin(&self.services.metrics);
            let outcome = self.handle_without_waiting(&mut buffer, &mut batch);
            self.input.put_back(buffer);
            self.report_acked();
            batch.finish();
            if let ControlFlow::Break(left @ CloseReason::ClientDisconnect(_)) = outcome {
                return left;
            }
            if outcome.is_break() || self.rare.has_input_ended {
                break;
            }
            let Poll::Ready(Ok((more, _))) = self.input.poll_read(&mut Context::from_waker(Waker::noop()))
            else {
                break;
            };
            buffer = more;
        }
        reason
    }

    /// Discards the packets that would wait for a store, a rate or an authorization. None of them is acknowledged.
    fn handle_without_waiting(
        &mut self,
        buffer: &mut BytesMut,
        batch: &mut WriteBatch,
    ) -> ControlFlow<CloseReason> {
        loop {
            self.handle_input(buffer, batch)?;
            let Some(held) = self.rare.to_mut().held.take() else { return ControlFlow::Continue(()) };
            if let Packet::Publish(publish) = &*held {
                // A later message may use the topic alias that this packet sets.
                let _ = self.inbound.resolve_topic(publish);
            }
            self.skip_reliable_publishes();
        }
    }

    /// The client resends them in order on its next connection.
    fn skip_reliable_publishes(&mut self) {
        self.rare.to_mut().draining.get_or_insert_with(|| Draining::begin(ReasonCode::SERVER_SHUTTING_DOWN));
    }
}
