//! The graceful close of one connection. It ends when both directions are acknowledged, so neither side repeats a
//! message on the next connection.

use super::Connection;
use crate::mailbox::CloseReason;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tidemill_core::packet::{PublishPacket, QoS, ReasonCode};
use tokio::time::{Sleep, sleep};

/// How long a draining connection waits for acknowledgements.
pub const ACKNOWLEDGE_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Draining {
    reason: ReasonCode,
    deadline: Pin<Box<Sleep>>,
}

impl Draining {
    pub(super) fn begin(reason: ReasonCode) -> Box<Self> {
        Box::new(Self { reason, deadline: Box::pin(sleep(ACKNOWLEDGE_WAIT)) })
    }
}

impl Connection {
    /// Ready when a draining connection is to end. The mailbox wakes the task after it has written an acknowledgement.
    pub(super) fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<CloseReason> {
        let Some(draining) = self.rare.get_mut().and_then(|rare| rare.draining.as_mut()) else {
            return Poll::Pending;
        };
        let is_idle = !self.work.is_under_way() && self.mailbox.is_acknowledged();
        if is_idle || draining.deadline.as_mut().poll(context).is_ready() {
            return Poll::Ready(CloseReason::Broker(draining.reason));
        }
        Poll::Pending
    }

    /// Whether a PUBLISH is neither routed nor acknowledged, so that the client sends it again on its next connection.
    /// The broker cannot stop reading instead, because acknowledgements may follow the PUBLISH.
    pub(super) fn skips_while_draining(&mut self, publish: &PublishPacket) -> bool {
        let skips = self.rare.draining.is_some() && publish.qos != QoS::AtMostOnce;
        if skips {
            // A later QoS 0 message may use the topic alias that this packet sets.
            let _ = self.inbound.resolve_topic(publish);
        }
        skips
    }
}
