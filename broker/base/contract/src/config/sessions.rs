//! The section `sessions` of the config file.

use super::check::{ConfigError, range};
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Persistent sessions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Sessions {
    /// Maximum session expiry interval in seconds. MQTT 3.1.1 sessions always get this one.
    #[serde(deserialize_with = "units::secs")]
    pub max_expiry_secs: u32,
    /// The queue of messages for each session.
    pub queue: SessionQueue,
    /// Seconds after which a message that a connected client does not acknowledge is copied to the session's state, so
    /// that the log can be trimmed.
    #[serde(deserialize_with = "units::secs")]
    pub park_after_secs: u32,
    /// Deliveries of a message that the client does not acknowledge, before it is dropped. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_deliveries: Option<u16>,
    /// Maximum rate, in messages per second, at which a session receives its backlog. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay_per_session: Option<u32>,
    /// Maximum rate, in messages per second, at which all sessions of this broker together receive their backlogs.
    /// Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay_total: Option<u32>,
}

impl Default for Sessions {
    fn default() -> Self {
        Self {
            max_expiry_secs: 7 * 24 * 3600,
            queue: SessionQueue::default(),
            park_after_secs: 3_600,
            max_deliveries: None,
            replay_per_session: None,
            replay_total: None,
        }
    }
}

/// The limits of a session's queue, and what happens to messages beyond them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SessionQueue {
    /// Maximum number of messages in the queue.
    pub messages: u64,
    /// Maximum size of all messages in the queue, in bytes.
    #[serde(deserialize_with = "units::bytes")]
    pub bytes: u64,
    /// Maximum age of a message in the queue, in seconds since it was published. Default: no limit.
    #[serde(deserialize_with = "units::secs", skip_serializing_if = "Option::is_none")]
    pub age_secs: Option<u32>,
    /// Which message leaves a full queue.
    pub policy: QueuePolicy,
    /// Topic to which `policy: deadLetter` moves messages. `{clientId}` stands for the client id.
    pub dead_letter_topic: String,
}

impl Default for SessionQueue {
    fn default() -> Self {
        Self {
            messages: 100_000,
            bytes: 256 << 20,
            age_secs: None,
            policy: QueuePolicy::default(),
            dead_letter_topic: "$dead/{clientId}".into(),
        }
    }
}

/// Overflow policy of a full queue. `dropOldest` drops the oldest message. `dropNewest` drops the new message.
/// `deadLetter` moves the oldest message to `deadLetterTopic`. Default: `dropOldest`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum QueuePolicy {
    /// The oldest message is dropped.
    #[default]
    DropOldest,
    /// The new message is dropped.
    DropNewest,
    /// The oldest message is published to another topic.
    DeadLetter,
}

const TOPIC_BYTES_MAX: usize = 1_024;

impl Sessions {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let queue = &self.queue;
        let at_least_1 = "at least 1";
        let numbers = [
            ("sessions.maxExpirySecs", Some(u64::from(self.max_expiry_secs))),
            ("sessions.queue.messages", Some(queue.messages)),
            ("sessions.queue.bytes", Some(queue.bytes)),
            ("sessions.queue.ageSecs", queue.age_secs.map(u64::from)),
            ("sessions.parkAfterSecs", Some(u64::from(self.park_after_secs))),
            ("sessions.maxDeliveries", self.max_deliveries.map(u64::from)),
            ("sessions.replayPerSession", self.replay_per_session.map(u64::from)),
            ("sessions.replayTotal", self.replay_total.map(u64::from)),
        ];
        for (key, value) in numbers {
            range(key, value.unwrap_or(1), 1..=u64::MAX, at_least_1)?;
        }
        let topic = &queue.dead_letter_topic;
        let refused = |allowed| {
            Err(ConfigError::Name {
                key: "sessions.queue.deadLetterTopic".into(),
                value: topic.clone(),
                allowed,
            })
        };
        let is_of_broker = topic == "$SYS" || topic.starts_with("$SYS/");
        let is_name = (1..=TOPIC_BYTES_MAX).contains(&topic.len()) && !topic.contains(['+', '#', '\0']);
        if !is_name || is_of_broker {
            return refused("a topic name of 1 to 1024 bytes outside $SYS");
        }
        if topic.starts_with("$share/") || topic.starts_with("$queue/") {
            return refused(
                "a topic that does not start with $share/ or $queue/, which are reserved for shared subscriptions",
            );
        }
        if has_word_in_braces(&topic.replace("{clientId}", "")) {
            return refused("a topic with no placeholder other than {clientId}");
        }
        Ok(())
    }
}

/// Whether `text` contains a placeholder such as `{name}`.
fn has_word_in_braces(text: &str) -> bool {
    let is_word =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    text.split('{').skip(1).any(|rest| rest.split_once('}').is_some_and(|(word, _)| is_word(word)))
}
