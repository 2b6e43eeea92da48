//! Publishes messages that no MQTT connection sent, such as wills and dead letters.

use super::{PublishDone, PublishEnd, Publisher, RouteCache, Router};
use crate::mailbox::WriteBatch;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use tidemill_cluster_api::{DeadLetterError, DeadLetters};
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

/// Publishes dead letters through the router, like every other message.
pub struct RouterDeadLetters {
    router: Arc<Router>,
    /// Topics repeat, because a full queue drops many messages.
    cache: Mutex<RouteCache>,
}

impl RouterDeadLetters {
    #[must_use]
    pub fn new(router: &Arc<Router>) -> Self {
        Self { router: Arc::clone(router), cache: Mutex::new(RouteCache::new(Publisher::Other)) }
    }
}

impl DeadLetters for RouterDeadLetters {
    fn publish(&self, message: Arc<Message>) -> BoxFuture<'static, Result<(), DeadLetterError>> {
        let outcome = self.router.publish_internal(&message, None, &mut self.cache.lock());
        Box::pin(async move {
            match outcome.await {
                Ok(Ok(())) => Ok(()),
                Ok(Err(AppendError::Refused { reason, .. })) => Err(DeadLetterError::Refused { reason }),
                Ok(Err(AppendError::ProducerFailed { .. } | AppendError::Closed)) | Err(_) => {
                    Err(DeadLetterError::Unavailable)
                }
            }
        })
    }
}
