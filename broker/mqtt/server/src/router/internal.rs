//! Publishes messages that no MQTT connection sent, such as wills and dead letters.

use super::{PublishDone, PublishEnd, RouteCache, Router};
use crate::mailbox::WriteBatch;
use parking_lot::Mutex;
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::session::in_flight::IncomingPublish;
use tidemill_store::AppendError;
use tokio::sync::oneshot;

/// Sends the first outcome of a publish to the caller.
#[derive(Debug)]
struct OutcomeSender(Mutex<Option<oneshot::Sender<Result<(), AppendError>>>>);

impl PublishEnd for OutcomeSender {
    fn ended(&self, outcome: Result<(), AppendError>) {
        let sender = self.0.lock().take();
        // The receiver may have been dropped.
        sender.map(|sender| sender.send(outcome));
    }
}

impl Router {
    /// Publishes `message` like a client. The receiver gets the outcome when a client would get its acknowledgement.
    /// `attempt` is the QoS 2 state that an owner has stored for the message.
    pub fn publish_internal(
        &self,
        message: &Arc<Message>,
        attempt: Option<&IncomingPublish>,
        cache: &mut RouteCache,
    ) -> oneshot::Receiver<Result<(), AppendError>> {
        let (sender, outcome) = oneshot::channel();
        let end: Arc<dyn PublishEnd> = Arc::new(OutcomeSender(Mutex::new(Some(sender))));
        let mut batch = WriteBatch::begin(self.metrics());
        self.publish(message, cache, PublishDone::Internal(&end, attempt), &mut batch);
        batch.finish();
        outcome
    }
}
