//! Retained messages for the admin API.

use super::{Retained, Router, VISITS_MAX};
use std::ops::ControlFlow;
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::retained::{Position, Search};
use tidemill_core::topic::{TopicFilter, TopicName};
use tidemill_metrics::Metrics;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::AppendError;
use tokio::sync::oneshot;

/// The most times that the store is locked for one page.
const LOCKS_MAX: usize = 128;

/// A page of retained messages.
#[derive(Debug, Default)]
pub struct RetainedPage {
    /// In the order of their topics, level by level.
    pub messages: Vec<Arc<Message>>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<Position>,
}

impl Router {
    /// Whether a new subscription to `filter` may get retained messages that survive a restart. Also true if finding out would
    /// take long.
    #[must_use]
    pub fn may_get_retained(&self, filter: &TopicFilter) -> bool {
        let Some(retained) = self.retained.get().filter(|retained| retained.is_durable()) else {
            return false;
        };
        let search = Search { filter, from: None, visits_max: VISITS_MAX, now_ms: unix_ms() };
        // The search stops early if it finds a message or reaches its limit.
        !self.has_loaded_retained()
            || retained.store.read().search(search, |_| ControlFlow::Break(())).is_some()
    }

    /// The next retained messages that match `filter`, at most `messages_max`. A page may have fewer or none although there are
    /// more, if many topics had to be visited. `None` if this broker does not retain messages.
    #[must_use]
    pub fn list_retained(
        &self,
        filter: &TopicFilter,
        from: Option<Position>,
        messages_max: usize,
    ) -> Option<RetainedPage> {
        let retained = self.retained.get()?;
        let mut page = RetainedPage { messages: Vec::new(), next: from };
        for _ in 0..LOCKS_MAX {
            let search =
                Search { filter, from: page.next.as_ref(), visits_max: VISITS_MAX, now_ms: unix_ms() };
            let messages = &mut page.messages;
            let next = retained.store.read().search(search, |message| {
                if messages.len() >= messages_max {
                    return ControlFlow::Break(());
                }
                messages.push(Arc::clone(message));
                ControlFlow::Continue(())
            });
            page.next = next;
            if page.next.is_none() || page.messages.len() >= messages_max {
                break;
            }
        }
        Some(page)
    }

    /// See [`RetainedStore::levels`](tidemill_core::retained::RetainedStore::levels).
    #[must_use]
    pub fn retained_levels(&self, parent: Option<&str>, from: &str, limit: usize) -> Vec<(String, bool)> {
        self.retained
            .get()
            .map(|retained| retained.store.read().levels(parent, from, limit))
            .unwrap_or_default()
    }

    /// Whether `message` fits in `limits.retainedBytes` at the moment.
    #[must_use]
    pub fn can_retain(&self, message: &Message) -> bool {
        message.payload.is_empty()
            || self.retained.get().is_some_and(|retained| {
                let store = retained.store.read();
                store.bytes_with(message) <= retained.bytes_max_of(&store, message)
            })
    }

    /// The retained message of `topic`.
    #[must_use]
    pub fn find_retained(&self, topic: &TopicName) -> Option<Arc<Message>> {
        self.retained.get()?.store.read().get(topic, unix_ms()).cloned()
    }

    /// Clears the retained message of `topic`, without a message to subscribers. Completes when that is durable, and returns
    /// whether there was one. If the future is dropped, the message may be cleared or not.
    ///
    /// # Errors
    ///
    /// [`AppendError`]: the broker is stopping; the message may come back with the next start.
    pub async fn clear_retained(&self, topic: &TopicName) -> Result<bool, AppendError> {
        if let Some((_, shared)) = self.shared_retained() {
            if self.find_retained(topic).is_none() {
                return Ok(false);
            }
            let clearing = Arc::new(Message::clearing(topic.clone(), unix_ms()));
            let (done, cleared) = oneshot::channel();
            shared.append(
                &clearing,
                |place| self.record(&clearing, None, place),
                Box::new(move |outcome| drop(done.send(outcome))),
            );
            return cleared.await.unwrap_or(Err(AppendError::Closed)).map(|_| true);
        }
        match self.retained.get().and_then(|retained| retained.begin_clear(topic, &self.metrics)) {
            Some(cleared) => cleared.await.unwrap_or(Err(AppendError::Closed)).map(|()| true),
            None => Ok(false),
        }
    }
}

impl Retained {
    /// `None` if there is nothing to clear.
    fn begin_clear(
        &self,
        topic: &TopicName,
        metrics: &Metrics,
    ) -> Option<oneshot::Receiver<Result<(), AppendError>>> {
        let (answer, cleared) = oneshot::channel();
        let _order = self.lock_topic(topic);
        let mut store = self.store.write();
        store.get(topic, unix_ms())?;
        let former = store.clear(topic);
        // The receiver may be gone.
        if self.is_durable() {
            let done = Box::new(move |outcome: Result<_, _>| drop(answer.send(outcome.map(drop))));
            self.pass_to_store(topic.text(), None, Some(done), metrics);
        } else {
            drop(answer.send(Ok(())));
        }
        metrics.set_retained(store.len(), store.bytes());
        drop(store);
        drop(former);
        Some(cleared)
    }
}
