//! The limits and the overflow policy of a queue.

use crate::attach::QueueId;
use crate::tenant;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The limits for the queues of tenants, by the name of the tenant. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct TenantLimits(Option<Arc<BTreeMap<String, QueueLimits>>>);

impl TenantLimits {
    #[must_use]
    pub fn new(limits: BTreeMap<String, QueueLimits>) -> Self {
        Self((!limits.is_empty()).then(|| Arc::new(limits)))
    }
}

/// Selects the limits of a queue.
#[derive(Debug)]
pub(super) struct LimitTable {
    /// Its policy and its limit for deliveries also apply to tenants.
    pub(super) default: QueueLimits,
    pub(super) tenants: TenantLimits,
}

impl LimitTable {
    #[inline]
    pub(super) fn of(&self, queue: &QueueId) -> &QueueLimits {
        self.tenants.0.as_ref().and_then(|all| all.get(tenant::of_queue(queue)?)).unwrap_or(&self.default)
    }

    pub(super) fn can_limit_age(&self) -> bool {
        self.default.age_ms.is_some() || self.tenants.0.is_some()
    }
}

/// The limits of each queue of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueLimits {
    /// Number of messages that may wait.
    pub messages: u64,
    /// Size of the messages that may wait, as [`Message::queue_bytes`](crate::message::Message::queue_bytes) counts it.
    /// The newest message stays whatever its size.
    pub bytes: u64,
    /// Milliseconds after publishing at which a waiting message is dropped; `None`: never.
    pub age_ms: Option<u64>,
    /// What is dropped at the limits.
    pub policy: QueuePolicy,
    /// How often a message is delivered before it is dropped; `None`: without limit.
    pub deliveries_max: Option<u16>,
}

impl QueueLimits {
    /// No limits.
    pub const NONE: Self = Self {
        messages: u64::MAX,
        bytes: u64::MAX,
        age_ms: None,
        policy: QueuePolicy::DropOldest,
        deliveries_max: None,
    };
}

/// What a full queue drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueuePolicy {
    /// The oldest messages.
    DropOldest,
    /// Arriving messages. The queue takes messages again once it has drained to 7/8 of its limits.
    DropNewest,
    /// The oldest messages, each of which is published to a dead-letter topic first.
    DeadLetter,
}

/// Why a queue dropped a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropReason {
    /// Too many messages waited.
    Messages = 1,
    /// Too many bytes waited.
    Bytes = 2,
    /// It had waited too long.
    Age = 3,
    /// Its own expiry had passed.
    Expired = 4,
    /// It was delivered too often.
    MaxDeliveries = 5,
    /// The log does not have it any more. Never stored.
    Lost = 6,
}

impl DropReason {
    /// All reasons, ordered by number.
    pub const ALL: [Self; 6] =
        [Self::Messages, Self::Bytes, Self::Age, Self::Expired, Self::MaxDeliveries, Self::Lost];

    /// The reason with this stored number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| *reason as u8 == number)
    }

    /// Its name in metrics, in the admin API and in dead letters.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Messages => "messages",
            Self::Bytes => "bytes",
            Self::Age => "age",
            Self::Expired => "expired",
            Self::MaxDeliveries => "maxDeliveries",
            Self::Lost => "lost",
        }
    }
}

/// Number of dropped messages by reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Drops([u64; DropReason::ALL.len()]);

impl Drops {
    /// Counts `messages` more.
    pub fn add(&mut self, reason: DropReason, messages: u64) {
        if let Some(count) = self.0.get_mut(usize::from(reason as u8 - 1)) {
            *count += messages;
        }
    }

    /// All reasons with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (DropReason, u64)> + '_ {
        DropReason::ALL.into_iter().zip(self.0)
    }

    /// Whether nothing was dropped.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|count| *count == 0)
    }
}
