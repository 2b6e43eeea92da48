//! Appends the outbound messages of a bridge to its buffer.
//!
//! The routes are a live setting, and the buffer is in the catalog. Publishers wait while the catalog lacks the buffer.

use crate::capture::{Capture, Intake, STALL, UniqueId};
use crate::service::Streams;
use bytestring::ByteString;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use prometheus::IntCounter;
use std::sync::{Arc, Weak};
use tidemill_contract::bridges::buffer_name;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::topic::{TopicFilter, TopicName};
use tidemill_server::router::{Confirmation, PublishContext, Publisher, Sink};
use tidemill_store::AppendError;

/// If the last user property of a buffered message has this name, its value is the authenticated username.
const USERNAME: &str = "$username";

/// Decides by the content of a message whether it is buffered.
pub trait Condition: std::fmt::Debug + Send + Sync {
    fn admits(&self, message: &Arc<Message>, username: Option<&ByteString>) -> bool;
}

/// The sink of a bridge that has a buffer.
#[derive(Debug)]
pub struct BufferSink {
    stream: String,
    streams: Weak<Streams>,
    /// The inbound messages of the bridge have this publisher.
    own: Publisher,
    dropped: IntCounter,
    /// The filters in their order, each with whether it is paused. Empty if none is paused.
    routes: RwLock<Vec<(TopicFilter, bool)>>,
    capture: RwLock<Option<Arc<Capture>>>,
    condition: RwLock<Option<Box<dyn Condition>>>,
}

impl BufferSink {
    #[must_use]
    pub fn new(bridge: &str, streams: &Arc<Streams>, own: Publisher, dropped: IntCounter) -> Arc<Self> {
        let (routes, capture) = Default::default();
        Arc::new(Self {
            stream: buffer_name(bridge),
            streams: Arc::downgrade(streams),
            own,
            dropped,
            routes,
            capture,
            condition: RwLock::default(),
        })
    }

    /// Sets the filters, each with whether it is paused. The first filter that matches a topic applies.
    pub fn set_routes(&self, routes: Vec<(TopicFilter, bool)>) {
        *self.routes.write() =
            if routes.iter().any(|(_, is_paused)| *is_paused) { routes } else { Vec::new() };
    }

    pub fn set_condition(&self, condition: Option<Box<dyn Condition>>) {
        *self.condition.write() = condition;
    }

    /// `None` if the catalog has never had the buffer.
    #[must_use]
    pub fn intake(&self) -> Option<Intake> {
        self.capture().map(|capture| capture.intake())
    }

    fn capture(&self) -> Option<Arc<Capture>> {
        let known = self.capture.read().clone();
        if known.as_ref().is_some_and(|capture| capture.intake() != Intake::Deleted) {
            return known;
        }
        let current = self.streams.upgrade()?.buffer(&self.stream);
        current.inspect(|capture| *self.capture.write() = Some(Arc::clone(capture))).or(known)
    }

    fn is_paused(&self, topic: &TopicName) -> bool {
        self.routes
            .read()
            .iter()
            .find(|(filter, _)| filter.matches(topic))
            .is_some_and(|(_, is_paused)| *is_paused)
    }

    /// Calls `done` when the message is stored or dropped.
    pub fn append(
        &self,
        message: &Arc<Message>,
        username: Option<&ByteString>,
        unique_id: Option<UniqueId>,
        done: impl FnOnce(Result<(), AppendError>) + Send + 'static,
    ) {
        if self.is_paused(&message.topic) {
            self.dropped.inc();
            return done(Ok(()));
        }
        if self.condition.read().as_ref().is_some_and(|condition| !condition.admits(message, username)) {
            return done(Ok(()));
        }
        let may_drop = message.qos == QoS::AtMostOnce;
        match self.capture() {
            Some(capture) if capture.intake() != Intake::Deleted && !(may_drop && capture.is_stalled()) => {
                capture
                    .append(&with_username(message, username), unique_id, |outcome| done(outcome.map(drop)));
            }
            None if !may_drop => {
                done(Err(AppendError::ProducerFailed {
                    reason: format!("stream {} does not exist yet", self.stream),
                }));
            }
            Some(_) | None => {
                self.dropped.inc();
                done(Ok(()));
            }
        }
    }
}

impl Sink for BufferSink {
    fn accept(&self, message: &Arc<Message>, context: PublishContext<'_>, confirmation: Confirmation) {
        // A CONNECT waits for the will of its previous connection, so a will must not wait for the catalog.
        if context.publisher == Publisher::Other && self.capture().is_none() {
            self.dropped.inc();
            return confirmation.confirm(Ok(()));
        }
        let unique_id = context.unique_id.map(|id| UniqueId { id, covers_content: false });
        self.append(message, context.username, unique_id, |outcome| confirmation.confirm(outcome));
    }

    fn discards(&self, topic: &TopicName) -> bool {
        self.is_paused(topic)
    }

    fn back_pressure(&self, topic: &TopicName, qos: QoS) -> Option<BoxFuture<'static, ()>> {
        match self.capture() {
            _ if self.is_paused(topic) => None,
            Some(capture) => capture.back_pressure(topic, qos),
            None if qos == QoS::AtMostOnce => None,
            None => Some(Box::pin(async { tokio::time::sleep(STALL / 4).await })),
        }
    }

    /// A send request appends to buffers itself, with its idempotency key.
    fn accepts_from(&self, publisher: Publisher) -> bool {
        publisher != Publisher::Sender && publisher != self.own
    }
}

fn ends_with_username(message: &Message) -> bool {
    message
        .properties
        .as_ref()
        .and_then(|all| all.user_properties.last())
        .is_some_and(|(name, _)| name == USERNAME)
}

/// An anonymous client that sets the property itself gets a second one with an empty value.
fn with_username(message: &Arc<Message>, username: Option<&ByteString>) -> Arc<Message> {
    let mut message = Arc::clone(message);
    if username.is_some() || ends_with_username(&message) {
        let property = (ByteString::from_static(USERNAME), username.cloned().unwrap_or_default());
        Arc::make_mut(&mut message).properties.get_or_insert_default().user_properties.push(property);
    }
    message
}

/// Reverses [`with_username`].
pub(crate) fn take_username(message: &mut Arc<Message>) -> Option<ByteString> {
    if !ends_with_username(message) {
        return None;
    }
    let (_, username) = Arc::make_mut(message).properties.as_mut()?.user_properties.pop()?;
    (!username.is_empty()).then_some(username)
}
