//! Lists the messages that block a bridge, and turns one into a kept dead letter at the request of an administrator.
//!
//! The part of the bridge that has the message compares its ID again before it acts.

use crate::Bridges;
use crate::dead_letter::Reason;
use crate::kept::{Origin, publish_time};
use crate::outlet::Outlet;
use crate::pending::BridgeContext;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::bridges::BlockingMessage;
use tidemill_core::message::Message;
use tokio::sync::oneshot;

/// The oldest message of a queue counts as blocking after this time.
pub(crate) const BLOCKING_AGE: Duration = Duration::from_secs(1);
/// The queue waits at most this long for the dead letter.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const NOT_STORED: &str = "the store did not confirm the dead letter";

/// Receives the outcome of a request. It is dropped if the message has left its queue.
pub(crate) type Reply = oneshot::Sender<Result<(), &'static str>>;

/// The blocking messages of the tasks of one bridge.
#[derive(Default)]
pub(crate) struct Blockers(Mutex<Vec<(BlockingMessage, oneshot::Sender<Reply>)>>);

impl Blockers {
    /// Lists `message` until the receiver is dropped or gets the request to set the message aside.
    pub(crate) fn add(&self, message: BlockingMessage) -> oneshot::Receiver<Reply> {
        let ((sender, request), mut all) = (oneshot::channel(), self.0.lock());
        all.retain(|(_, sender)| !sender.is_closed());
        all.push((message, sender));
        request
    }

    pub(crate) fn list(&self) -> Vec<BlockingMessage> {
        let all = self.0.lock();
        all.iter().filter(|(_, sender)| !sender.is_closed()).map(|(message, _)| message.clone()).collect()
    }

    /// Returns false if the message is not blocking.
    async fn request(&self, id: &str) -> Result<bool, &'static str> {
        let (reply, outcome) = oneshot::channel();
        let found =
            self.0.lock().extract_if(.., |(message, sender)| message.id == id && !sender.is_closed()).next();
        if found.is_none_or(|(_, sender)| sender.send(reply).is_err()) {
            return Ok(false);
        }
        outcome.await.map_or(Ok(false), |outcome| outcome.map(|()| true))
    }
}

pub(crate) fn describe(id: u128, queue: String, message: &Message) -> BlockingMessage {
    BlockingMessage {
        id: format!("{id:032x}"),
        queue,
        time: publish_time(message),
        topic: message.topic.as_str().to_owned(),
        client_id: message.publisher.to_string(),
        payload_bytes: message.payload.len() as u64,
    }
}

/// Stores the dead letter of a message that is set aside, even above `keptBytes`.
pub(crate) async fn keep(
    bridge: &Arc<BridgeContext>,
    message: &Arc<Message>,
    origin: Origin,
) -> Result<(), &'static str> {
    let error = bridge.monitor.last_error().map(|error| format!("; last error of the bridge: {error}"));
    let detail = format!("set aside by an administrator{}", error.unwrap_or_default());
    let stored = bridge.dead_letter(message, origin, Reason::Denied, detail);
    tokio::time::timeout(STORE_TIMEOUT, stored).await.ok().and_then(Result::ok).ok_or(NOT_STORED)
}

impl Bridges {
    /// Turns the blocking message `id` into a kept dead letter. `None` if it does not block the bridge on this broker.
    ///
    /// # Errors
    ///
    /// Why the dead letter cannot be kept. The bridge then still has the message.
    pub async fn set_aside(&self, name: &str, id: &str) -> Result<Option<BlockingMessage>, String> {
        let bridge = self.bridges.borrow().get(name).cloned();
        let Some(bridge) = bridge else { return Ok(None) };
        let Some(message) = bridge.blocking().into_iter().find(|message| message.id == id) else {
            return Ok(None);
        };
        let has_message = |outlet: &Arc<Outlet>| outlet.blocking().as_ref() == Some(&message);
        let is_done = match bridge.outlets().into_iter().find(has_message) {
            Some(outlet) => {
                let outcome = outlet.set_aside(id).await;
                bridge.context.missing_producer.notify_waiters();
                outcome
            }
            None => bridge.context.blockers.request(id).await,
        };
        Ok(is_done?.then_some(message))
    }
}
