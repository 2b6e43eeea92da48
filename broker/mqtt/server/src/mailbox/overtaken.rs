//! A session's queue can bring a newer value of a topic than the broker's copy of the retained messages has. The older one
//! must not follow it.

use super::Mailbox;
use std::collections::HashMap;
use std::hash::BuildHasher;
use tidemill_core::message::Message;

/// Beyond that all are forgotten: the copy is rarely behind by so many.
const TOPICS_MAX: usize = 4_096;

/// Publish time and hashed payload of the retained messages that the queue has brought, by hashed topic.
#[derive(Debug, Default)]
pub(super) struct Overtaken(HashMap<u64, (u64, u64)>);

impl Overtaken {
    pub(super) fn note(&mut self, message: &Message) {
        if self.0.len() >= TOPICS_MAX {
            self.0.clear();
        }
        let hasher = self.0.hasher();
        self.0.insert(
            hasher.hash_one(&message.topic),
            (message.publish_time_ms, hasher.hash_one(&message.payload)),
        );
    }

    /// Records of the log have no version, so this goes by the time.
    pub(super) fn has(&self, retained: &Message) -> bool {
        let hasher = self.0.hasher();
        let brought = self.0.get(&hasher.hash_one(&retained.topic));
        brought.is_some_and(|(at_ms, payload)| {
            *at_ms >= retained.publish_time_ms && *payload != hasher.hash_one(&retained.payload)
        })
    }
}

impl Mailbox {
    /// From now on, retained messages are left out that the queue has overtaken.
    pub fn watch_overtaking(&self) {
        self.inner.lock().overtaken.get_or_insert_default();
    }

    pub fn forget_overtaking(&self) {
        self.inner.lock().overtaken = None;
    }
}
