//! The settings of one partition, derived from the stream definition.

use super::entry::{DELIVERIES_PROPERTY, Entry, Guarantee};
use super::field::variants;
use crate::message::Message;
use crate::partition::Partition;
use crate::queue::dead_letter;
use crate::queue::partition::dead_letters::DEAD_LETTER_REASON;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    pub key: KeyRule,
    pub partitions: u16,
    pub guarantee: Guarantee,
    pub attempts_max: u16,
    /// Deliveries that have not ended, and gaps between those that have, for each consumer.
    pub entries_max: usize,
    pub consumers_max: usize,
    pub consumer_expiry_ms: u64,
    pub retention_ms: u64,
    pub retention_bytes: u64,
    pub block_bytes: u64,
    pub archive: Option<ArchiveRules>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchiveRules {
    pub hot_ms: u64,
    pub hot_bytes: u64,
    pub every_ms: u64,
    pub segment_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum KeyRule {
    #[default]
    Topic,
    Publisher,
    /// Counted from 0.
    Level(usize),
    None,
}

variants!(KeyRule { 1 => Topic, 2 => Publisher, 3 => Level(level), 4 => None });

impl KeyRule {
    /// The lower half of XXH3-64 of the key. This must never change.
    #[must_use]
    pub fn hash(self, message: &Message) -> Option<u32> {
        let key = match self {
            Self::Topic => message.topic.as_str(),
            Self::Publisher => &message.publisher,
            Self::Level(level) => message.topic.as_str().split('/').nth(level).unwrap_or_default(),
            Self::None => return None,
        };
        u32::try_from(xxh3_64(key.as_bytes()) & u64::from(u32::MAX)).ok()
    }

    /// A message without a key goes by the number that `otherwise` gives.
    pub fn partition(
        self,
        message: &Message,
        partitions: u16,
        otherwise: impl FnOnce() -> u128,
    ) -> Partition {
        if partitions <= 1 {
            return Partition(0);
        }
        let number = self.hash(message).map_or_else(otherwise, u128::from) % u128::from(partitions);
        Partition(u16::try_from(number).expect("a remainder is below the u16 it was divided by"))
    }
}

/// What is published to `$dead/stream/NAME/CONSUMER`. `None` for a dead letter, which would go round for ever.
#[must_use]
pub fn build_dead_letter(
    stream: &str,
    consumer: &str,
    entry: &Entry,
    attempts: u16,
    now_ms: u64,
) -> Option<Message> {
    let topic =
        dead_letter::topic_of(&format!("$dead/stream/{stream}/{}", dead_letter::CLIENT_ID), consumer)?;
    let mut message = entry.message.with_acceptable_properties();
    if let Some(properties) = &mut message.properties {
        properties.user_properties.retain(|(name, _)| name != DELIVERIES_PROPERTY);
    }
    let added = [
        (DEAD_LETTER_REASON, "maxAttempts".into()),
        (dead_letter::TOPIC, message.topic.text().clone()),
        ("dead-letter-timestamp", entry.timestamp.to_string().into()),
        ("dead-letter-attempts", attempts.to_string().into()),
    ];
    dead_letter::build_with(message, topic, added, now_ms)
}
