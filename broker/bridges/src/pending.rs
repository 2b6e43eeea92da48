//! A message from its acceptance by a bridge until its acknowledgement, and the memory limit of these messages.

use crate::dead_letter::{DeadLetter, Reason};
use crate::monitor::Monitor;
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_server::router::Confirmation;
use tidemill_store::AppendError;
use tidemill_store::congestion::Congestion;
use tokio::sync::mpsc;

/// Above this size of its pending messages, a bridge applies back-pressure to all its routes.
const BRIDGE_BYTES_MAX: usize = 128 << 20;
/// An estimate of the fixed memory of a pending message.
const MESSAGE_OVERHEAD_BYTES: usize = 768;

/// The parts of a bridge that its pending messages use. They are kept when the definition changes.
pub(crate) struct BridgeContext {
    pub(crate) monitor: Monitor,
    pub(crate) congestion: Congestion,
    dead_letters: mpsc::Sender<DeadLetter>,
}

impl BridgeContext {
    pub(crate) fn new(monitor: Monitor, dead_letters: mpsc::Sender<DeadLetter>) -> Arc<Self> {
        Arc::new(Self {
            monitor,
            congestion: Congestion::with_marks(usize::MAX, BRIDGE_BYTES_MAX),
            dead_letters,
        })
    }
}

/// If it is dropped without an outcome, its publisher is disconnected without an acknowledgement.
pub(crate) struct Pending {
    pub(crate) bridge: Arc<BridgeContext>,
    pub(crate) message: Arc<Message>,
    pub(crate) bytes: usize,
    /// `None` if the publisher does not wait.
    confirmation: Option<Confirmation>,
}

impl Pending {
    pub(crate) fn new(
        bridge: &Arc<BridgeContext>,
        message: &Arc<Message>,
        record_bytes: usize,
        confirmation: Option<Confirmation>,
    ) -> Self {
        let bytes = MESSAGE_OVERHEAD_BYTES + record_bytes.max(message.queue_bytes());
        bridge.congestion.add(bytes);
        Self { bridge: Arc::clone(bridge), message: Arc::clone(message), bytes, confirmation }
    }

    /// Kafka has stored the record.
    pub(crate) fn acknowledge(mut self) {
        self.bridge.monitor.sent.inc();
        if let Some(confirmation) = self.confirmation.take() {
            confirmation.confirm(Ok(()));
        }
    }

    /// Publishes the message as a dead letter, and then acknowledges it.
    pub(crate) fn reject(self, reason: Reason, detail: String) {
        let sender = self.bridge.dead_letters.clone();
        if let Err(error) = sender.try_send(DeadLetter { pending: self, reason, detail }) {
            error.into_inner().pending.abandon();
        }
    }

    /// After a PUBREC with an error, a client would reuse a packet ID that the session has stored. A QoS 2 message
    /// therefore gets no error.
    pub(crate) fn acknowledge_rejection(mut self) {
        match self.confirmation.take() {
            Some(confirmation) if self.message.qos == QoS::AtLeastOnce => confirmation.reject(),
            Some(confirmation) => confirmation.confirm(Ok(())),
            None => {}
        }
    }

    /// The message is not written. It counts as dropped unless its publisher can retry it.
    pub(crate) fn abandon(self) {
        if self.confirmation.is_none() {
            self.bridge.monitor.dropped.inc();
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.bridge.congestion.remove(1, self.bytes);
        if let Some(confirmation) = self.confirmation.take() {
            let reason = format!("bridge {} did not write the message", self.bridge.monitor.name);
            confirmation.confirm(Err(AppendError::ProducerFailed { reason }));
        }
    }
}
