//! What one connection was allowed before, so that most messages cost one comparison instead of a walk through the rules.

use crate::policy::Request;
use crate::rules::Cases;
use xxhash_rust::xxh3::xxh3_64;

/// Together they bound the memory of a connection with many topics at about 180 KiB.
const SLOTS_MAX: usize = 1_024;
const TOPIC_BYTES_MAX: usize = 160;

/// A topic has one slot, and replaces the one that is there. The table grows when that happens.
#[derive(Debug, Default)]
pub struct KnownTopics {
    /// None, or a power of two.
    slots: Box<[Slot]>,
}

#[derive(Debug, Default, Clone)]
struct Slot {
    topic: Box<str>,
    allowed: u32,
}

impl KnownTopics {
    /// False says nothing.
    #[must_use]
    pub fn allows(&self, request: Request<'_>) -> bool {
        let slot = self.slots.get(self.place_of(request.topic));
        slot.is_some_and(|slot| slot.allowed & bit(request) != 0 && *slot.topic == *request.topic)
    }

    pub fn remember(&mut self, allowed: Request<'_>) {
        if allowed.topic.len() > TOPIC_BYTES_MAX {
            return;
        }
        let slot = self.slots.get(self.place_of(allowed.topic));
        if self.slots.len() < SLOTS_MAX
            && slot.is_none_or(|slot| slot.allowed != 0 && *slot.topic != *allowed.topic)
        {
            self.slots = vec![Slot::default(); (2 * self.slots.len()).max(2)].into();
        }
        let slot = &mut self.slots[self.place_of(allowed.topic)];
        if *slot.topic != *allowed.topic {
            *slot = Slot { topic: allowed.topic.into(), allowed: 0 };
        }
        slot.allowed |= bit(allowed);
    }

    fn place_of(&self, topic: &str) -> usize {
        usize::try_from(xxh3_64(topic.as_bytes()) >> 32).unwrap_or(0) & self.slots.len().wrapping_sub(1)
    }
}

fn bit(request: Request<'_>) -> u32 {
    u32::from(Cases::bit(request.qos as u8, request.retain)) << (8 * request.act as u32)
}
