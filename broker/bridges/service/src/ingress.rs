//! Publishes the inbound messages of a bridge, with the back-pressure that a client would get.

use crate::dead_letter::Reason;
use crate::host::{Host, VALIDITY_INTERVAL};
use crate::kept::Origin;
use crate::pending::{BridgeContext, Completion, Pending, Waiter};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::Validity;
use tidemill_core::message::Message;
use tidemill_server::mailbox::WriteBatch;
use tidemill_server::router::{PublishDone, PublishEnd, RouteCache};
use tidemill_store::AppendError;
use tokio::sync::oneshot;

/// A task is failing if its inbound messages make no progress for this time.
pub(crate) const STALL: Duration = Duration::from_secs(10);
pub(crate) const STALL_REASON: &str =
    "inbound messages are waiting for the log, a stream, a peer, a subscriber or another bridge";

/// Messages of one ingress keep their order.
pub(crate) struct Ingress {
    host: Arc<Host>,
    bridge: Arc<BridgeContext>,
    cache: RouteCache,
}

struct Publish {
    bridge: Arc<BridgeContext>,
    validity: Arc<Validity>,
    message: Arc<Message>,
    done: Mutex<Option<oneshot::Sender<()>>>,
}

impl Ingress {
    pub(crate) fn new(host: &Arc<Host>, bridge: &Arc<BridgeContext>) -> Self {
        Self { host: Arc::clone(host), bridge: Arc::clone(bridge), cache: RouteCache::new(bridge.publisher) }
    }

    /// Why `message` cannot be published.
    pub(crate) fn rejection(&self, message: &Message) -> Option<String> {
        let (bytes, limit) = (message.held_bytes(), self.host.packet_bytes_max);
        (bytes > limit)
            .then(|| format!("the message has {bytes} bytes, but limits.maximumPacketBytes is {limit}"))
    }

    /// Publishes `message`, or makes it a dead letter. After an error, nothing has happened: wait for the future and try
    /// again. Finish `batch` before waiting.
    pub(crate) fn try_publish(
        &mut self,
        message: &Arc<Message>,
        batch: &mut WriteBatch,
    ) -> Result<Completion, BoxFuture<'static, ()>> {
        let Host { router, validity, .. } = &*self.host;
        if let Some(back_pressure) =
            router.back_pressure(message.qos, message.retain, || Some(message.topic.clone()), &mut self.cache)
        {
            return Err(back_pressure);
        }
        if !validity.is_valid() {
            return Err(Box::pin(async { tokio::time::sleep(VALIDITY_INTERVAL).await }));
        }
        if let Some(detail) = self.rejection(message) {
            return Ok(self.bridge.dead_letter(message, Origin::Mapped, Reason::Rejected, detail));
        }
        if !message.retain && !router.has_receivers(&message.topic, &mut self.cache) {
            self.bridge.monitor.unrouted.inc();
        }
        let (done, completion) = oneshot::channel();
        let end: Arc<dyn PublishEnd> = Arc::new(Publish {
            bridge: Arc::clone(&self.bridge),
            validity: Arc::clone(validity),
            message: Arc::clone(message),
            done: Mutex::new(Some(done)),
        });
        router.publish(message, &mut self.cache, PublishDone::Internal(&end, None), batch);
        Ok(completion)
    }
}

impl PublishEnd for Publish {
    fn ended(&self, outcome: Result<(), AppendError>) {
        let Some(done) = self.done.lock().take().filter(|_| self.validity.is_valid()) else { return };
        match outcome {
            Ok(()) => {
                self.bridge.monitor.received.inc();
                // The task may have ended.
                let _ = done.send(());
            }
            Err(error @ AppendError::Refused { .. }) => {
                Pending::new(&self.bridge, &self.message, Origin::Mapped, 0, Some(Waiter::Task(done)))
                    .reject(Reason::Rejected, error.to_string());
            }
            Err(error) => {
                self.bridge.monitor.record_error(format!("cannot publish an inbound message: {error}"))
            }
        }
    }
}

impl fmt::Debug for Publish {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Publish").field(&self.bridge.monitor.name).finish()
    }
}
