//! The message records as readers get them. Times use the clock of `Message::publish_time_ms`.

use serde::{Deserialize, Serialize};
use tidemill_core::message::Message;

/// The payload bytes that a fingerprint covers: half of them at each end.
pub(super) const FINGERPRINT_BYTES: usize = 16;

/// Identifies a message within its topic. Every broker computes the same ID, also for a message from the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageId {
    pub publish_time_ms: u64,
    /// A hash of the length and both ends of the payload.
    pub fingerprint: u32,
}

impl MessageId {
    #[inline]
    #[must_use]
    pub fn of(message: &Message) -> Self {
        let payload = &message.payload[..];
        let (first, last) = match (payload.first_chunk(), payload.last_chunk()) {
            (Some(first), Some(last)) => (u64::from_le_bytes(*first), u64::from_le_bytes(*last)),
            _ => (payload.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)), 0),
        };
        let hash = mix((mix(first) ^ payload.len() as u64).rotate_left(32) ^ last);
        Self { publish_time_ms: message.publish_time_ms, fingerprint: hash as u32 }
    }
}

#[inline]
fn mix(word: u64) -> u64 {
    let product = u128::from(word) * 0x9E37_79B9_7F4A_7C15;
    (product >> 64) as u64 ^ product as u64
}

/// The result of a search for one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lookup<T> {
    pub record: Option<T>,
    /// A missing record proves that nothing happened at or after this time. It is the start of the broker, or the time
    /// after the latest evicted record that can have had this key.
    pub complete_since_ms: u64,
}

/// An accepted publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Publish {
    pub id: MessageId,
    /// An earlier publish in the same millisecond may have the same ID.
    pub is_ambiguous: bool,
    /// The client ID. After 56 bytes it is truncated and ends with an ellipsis.
    pub publisher: String,
    pub qos: u8,
    pub retain: bool,
    pub payload_bytes: u32,
    pub expiry_secs: Option<u32>,
    /// A subscription, stream or bridge matched, on any broker.
    pub has_receivers: bool,
    /// It was submitted to the message log. The append can still be in progress.
    pub is_durable: bool,
    /// An append failed. Subscribers that are served from memory can have received the message.
    pub has_store_failed: bool,
}

/// A publish that was not routed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rejection {
    pub time_ms: u64,
    pub publisher: String,
    pub cause: RejectionCause,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RejectionCause {
    /// The ACL rule that denied it.
    Denied(String),
    /// The reason, as a clause.
    Other(String),
}

/// A recently published topic. The fields after `count` describe its latest publish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Topic {
    /// After 128 bytes it is truncated and ends with an ellipsis.
    pub name: String,
    pub is_truncated: bool,
    /// The publishes since the topic entered the table.
    pub count: u64,
    pub last_ms: u64,
    pub publisher: String,
    pub retain: bool,
    pub has_receivers: bool,
}

/// The state of one message for one receiver.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Delivery {
    pub id: MessageId,
    /// When the message was sent or dropped. Otherwise, when the state was read or the connection ended.
    pub time_ms: u64,
    /// The QoS of the delivery.
    pub qos: u8,
    /// It came from the retained messages or from a stream.
    pub is_replay: bool,
    pub outcome: Outcome,
}

impl Delivery {
    /// Whether this state, observed after `known`, is the one to report.
    #[inline]
    #[must_use]
    pub fn replaces(&self, known: &Self) -> bool {
        // A full mailbox drops the newest message and sends its backlog afterwards.
        let is_backlog = || {
            matches!(
                known.outcome,
                Outcome::Dropped(
                    DropReason::MailboxFull | DropReason::SlowClientClosed | DropReason::NoConnection
                )
            ) && !matches!(self.outcome, Outcome::Sent | Outcome::Dropped(_))
                && !self.is_replay
        };
        let (time_ms, known_ms) = (self.id.publish_time_ms, known.id.publish_time_ms);
        time_ms > known_ms || (time_ms == known_ms && !is_backlog() && !self.is_unfinished_replay_of(known))
    }

    /// Whether this repeats a message that `known` has delivered, and is not complete itself.
    #[inline]
    #[must_use]
    pub fn is_unfinished_replay_of(&self, known: &Self) -> bool {
        let is_delivered = |one: &Self| matches!(one.outcome, Outcome::Sent | Outcome::Acknowledged);
        self.is_replay && self.id == known.id && is_delivered(known) && !is_delivered(self)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// It waits in the mailbox for the client's Receive Maximum or for the authorization service.
    #[default]
    Waiting,
    /// It was passed to the connection at QoS 0.
    Sent,
    /// It was passed to the connection, and PUBACK or PUBREC has not arrived.
    InFlight,
    /// PUBACK or PUBREC has arrived.
    Acknowledged,
    /// PUBACK or PUBREC had this failure reason code.
    Rejected(u8),
    /// The connection ended in the state `Waiting`.
    ClosedWaiting,
    /// The connection ended in the state `InFlight`.
    ClosedInFlight,
    Dropped(DropReason),
}

/// Why a message did not reach a receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DropReason {
    /// For a client that is too slow: at QoS 0, and for a 3.x client at any QoS.
    MailboxFull,
    /// A QoS > 0 message for a 5.0 client that is too slow; the client was closed with 0x97.
    SlowClientClosed,
    /// Its message expiry had passed.
    Expired,
    /// Larger than the client accepts.
    LargerThanClientAccepts,
    /// Cannot be written in the client's version.
    Unrepresentable,
    /// From a queue, for a connection that does not exist (any more).
    NoConnection,
    /// Not retained, because retained messages have reached their bound.
    RetainedFull,
    /// The oldest of what waited for the members of a shared subscription, to make room for newer ones.
    SharedBacklogFull,
    /// Of a shared subscription that has lost its last member.
    NoSharedMember,
    /// A QoS 2 message of a shared subscription, sent to a clean session whose connection ended before it was complete.
    SharedMemberLost,
    /// The client has no right to receive it.
    NotAuthorized,
    /// A client published it to a topic in `$SYS`.
    SysTopic,
}

impl DropReason {
    pub const ALL: [Self; 12] = [
        Self::MailboxFull,
        Self::SlowClientClosed,
        Self::Expired,
        Self::LargerThanClientAccepts,
        Self::Unrepresentable,
        Self::NoConnection,
        Self::RetainedFull,
        Self::SharedBacklogFull,
        Self::NoSharedMember,
        Self::SharedMemberLost,
        Self::NotAuthorized,
        Self::SysTopic,
    ];

    /// The value of the metric label `reason`.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::MailboxFull => "mailbox_full",
            Self::SlowClientClosed => "slow_client_closed",
            Self::Expired => "expired",
            Self::LargerThanClientAccepts => "larger_than_client_accepts",
            Self::Unrepresentable => "unrepresentable",
            Self::NoConnection => "no_connection",
            Self::RetainedFull => "retained_full",
            Self::SharedBacklogFull => "shared_backlog_full",
            Self::NoSharedMember => "no_shared_member",
            Self::SharedMemberLost => "shared_member_lost",
            Self::NotAuthorized => "not_authorized",
            Self::SysTopic => "sys_topic",
        }
    }

    /// The reason as a clause, with the config key of the limit.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::MailboxFull => "the mailbox was full (limits.mailboxMessages, limits.mailboxBytes)",
            Self::SlowClientClosed => {
                "the mailbox was full (limits.mailboxMessages, limits.mailboxBytes), so the client was disconnected"
            }
            Self::Expired => "the Message Expiry Interval had passed",
            Self::LargerThanClientAccepts => "the message exceeded the client's Maximum Packet Size",
            Self::Unrepresentable => "the message cannot be encoded in the client's MQTT version",
            Self::NoConnection => "the connection was closing",
            Self::RetainedFull => "the retained messages had reached limits.retainedBytes",
            Self::SharedBacklogFull => {
                "the backlog of the shared subscription was full (limits.mailboxMessages, limits.mailboxBytes)"
            }
            Self::NoSharedMember => "no member of the shared subscription was connected",
            Self::SharedMemberLost => {
                "the member of the shared subscription disconnected during a QoS 2 delivery, or several members disconnected on the message"
            }
            Self::NotAuthorized => "the client was not authorized to receive the message",
            Self::SysTopic => "clients cannot publish to $SYS",
        }
    }
}
