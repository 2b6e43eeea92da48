//! The state that Mosquitto has saved, in the types of this broker.

use bytestring::ByteString;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_contract::config::Config;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::message::Message;

/// The content of a mosquitto.db.
#[derive(Debug, Default)]
pub struct Snapshot {
    pub retained: Vec<Arc<Message>>,
    /// By client ID.
    pub sessions: BTreeMap<ByteString, Session>,
    /// The number of entries that cannot be imported, by description.
    pub omitted: BTreeMap<&'static str, u64>,
}

/// A persistent session.
#[derive(Debug, Default)]
pub struct Session {
    /// Mosquitto also stores usernames that it has not verified.
    pub username: Option<ByteString>,
    /// The port of the listener, or 0 if it is unknown.
    pub port: u16,
    /// The remaining time. `u32::MAX` means that the session never expires.
    pub expiry_secs: u32,
    pub subscriptions: Vec<StoredSubscription>,
    /// By Mosquitto's message number, which gives the publish order. Each message matches a subscription.
    pub queue: BTreeMap<u64, Arc<Message>>,
}

impl Snapshot {
    /// Checks that the broker would not drop messages because a queue is full.
    ///
    /// # Errors
    ///
    /// The message identifies the session and the limits.
    pub fn check_limits(&self, config: &Config) -> Result<(), String> {
        let limits = &config.sessions.queue;
        for (client_id, Session { queue, .. }) in &self.sessions {
            let (count, bytes) =
                (queue.len() as u64, queue.values().map(|message| message.queue_bytes() as u64).sum::<u64>());
            if count > limits.messages || bytes > limits.bytes {
                return Err(format!(
                    "session {client_id:?} has {count} queued messages with {bytes} bytes; raise \
                     sessions.queue.messages or sessions.queue.bytes"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn omit(&mut self, description: &'static str) {
        *self.omitted.entry(description).or_default() += 1;
    }
}
