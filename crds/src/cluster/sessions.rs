//! Persistent sessions and their queues.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use tidemill_contract::config::QueuePolicy;

/// Persistent sessions.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Sessions {
    /// Maximum Session Expiry Interval in seconds. Persistent MQTT 3.x sessions always use this value. Default:
    /// 604,800 (7 days).
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub max_expiry_secs: Option<u32>,
    /// Limits of the message queue of each persistent session.
    pub queue: Option<SessionQueue>,
    /// Time in seconds that a connected client may leave a message unacknowledged before the message is parked. A
    /// parked message is copied to the session state, so that the message log can be trimmed. Default: 3,600.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub park_after_secs: Option<u32>,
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

/// Limits and overflow policy of a session's queue.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct SessionQueue {
    /// Maximum number of messages in the queue. Default: 100,000.
    #[schemars(range(min = 1, max = 1_099_511_627_776_u64))]
    pub messages: Option<u64>,
    /// Maximum total size of the messages in the queue, in bytes. Default: 256 MiB.
    #[schemars(range(min = 1, max = 1_099_511_627_776_u64))]
    pub bytes: Option<u64>,
    /// Maximum age of a queued message, in seconds since it was published. Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub age_secs: Option<u32>,
    /// Overflow policy of a full queue.
    pub policy: Option<QueuePolicy>,
    /// Topic to which `policy: deadLetter` publishes messages. `{clientId}` is replaced with the client ID. Default:
    /// `$dead/{clientId}`.
    #[schemars(length(min = 1, max = 1024))]
    #[x_kube(
        validation = Rule::new(r"!self.matches('[+#\\x00]') && self != '$SYS' && !self.startsWith('$SYS/')")
            .message("deadLetterTopic must be a topic name without wildcards or NUL, and must not be in $SYS"),
        validation = Rule::new("!self.startsWith('$share/') && !self.startsWith('$queue/')")
            .message("deadLetterTopic must not start with $share/ or $queue/, which are the prefixes of shared subscriptions"),
        validation = Rule::new(r"!self.replace('{clientId}', '').matches('[{][a-zA-Z0-9_.-]*[}]')")
            .message("deadLetterTopic supports only the placeholder {clientId}"),
        validation = Rule::new("bytes(self).size() <= 1024")
            .message("deadLetterTopic must not exceed 1024 bytes")
    )]
    pub dead_letter_topic: Option<String>,
}
