//! The section `sessions` of the config file.

use super::check::{ConfigError, invalid_name, range};
use super::sections::without_defaults;
use crate::units;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// Persistent sessions.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields, transform = without_defaults)]
pub struct Sessions {
    /// Maximum Session Expiry Interval in seconds. Persistent MQTT 3.x sessions always use this value. Default:
    /// 604,800 (7 days).
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub max_expiry_secs: u32,
    /// Limits of the message queue of each persistent session.
    pub queue: SessionQueue,
    /// Age in seconds at which a queued or unacknowledged message is moved to the backlog log, so that the message log
    /// can be trimmed. Default: 3,600.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub park_after_secs: u32,
    /// Maximum number of delivery attempts for an unacknowledged message. The message is then dropped, or becomes a
    /// dead letter with `queue.policy: deadLetter`. Default: no limit.
    #[schemars(range(min = 1, max = 65535))]
    pub max_deliveries: Option<u16>,
    /// Maximum rate at which one session receives its backlog, in messages per second. Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub replay_per_session: Option<u32>,
    /// Maximum combined rate at which the sessions of one broker receive their backlogs, in messages per second.
    /// Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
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

/// Limits and overflow policy of a session's queue.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields, transform = without_defaults)]
pub struct SessionQueue {
    /// Maximum number of messages in the queue. Default: 100,000.
    #[schemars(range(min = 1, max = 1_099_511_627_776_u64))]
    pub messages: u64,
    /// Maximum total size of the messages in the queue, in bytes. Default: 256 MiB.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 1, max = 1_099_511_627_776_u64))]
    pub bytes: u64,
    /// Maximum age of a queued message, in seconds since it was published. Default: no limit.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub age_secs: Option<u32>,
    /// Overflow policy of a full queue.
    #[schemars(description = "")]
    pub policy: QueuePolicy,
    /// Topic to which `policy: deadLetter` publishes messages. `{clientId}` is replaced with the client ID. Default:
    /// `$dead/{clientId}`.
    #[schemars(length(min = 1, max = 1024))]
    #[schemars(extend("x-kubernetes-validations" = [
        {"rule": r"!self.matches('[+#\\x00]') && self != '$SYS' && !self.startsWith('$SYS/')",
         "message": "deadLetterTopic must be a topic name without wildcards or NUL, and must not be in $SYS"},
        {"rule": "!self.startsWith('$share/') && !self.startsWith('$queue/')",
         "message": "deadLetterTopic must not start with $share/ or $queue/, which are the prefixes of shared subscriptions"},
        {"rule": r"!self.replace('{clientId}', '').matches('[{][a-zA-Z0-9_.-]*[}]')",
         "message": "deadLetterTopic supports only the placeholder {clientId}"},
        {"rule": "bytes(self).size() <= 1024",
         "message": "deadLetterTopic must not exceed 1024 bytes"}
    ]))]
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
        let refused = |allowed| Err(invalid_name("sessions.queue.deadLetterTopic", topic, allowed));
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
