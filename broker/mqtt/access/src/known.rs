//! What one connection was allowed before, so that most messages cost one comparison instead of a walk through the rules.

use crate::policy::Request;
use crate::rules::Cases;
use xxhash_rust::xxh3::xxh3_64;

/// Together they bound the memory of a connection with many topics at about 180 KiB.
const SLOTS_MAX: usize = 1_024;
const TOPIC_BYTES_MAX: usize = 160;
/// Slots that one topic can be in.
const PLACES: usize = 8;
/// A full table stores only one of this many new topics. Storing a topic costs about as much as evaluating the rules.
const REPLACE_EVERY: u8 = 17;

/// If all slots of a topic are taken, the table begins anew at twice the size; at its bound, one of them is replaced.
#[derive(Debug, Default)]
pub struct KnownTopics {
    /// None, or a power of two.
    slots: Box<[Slot]>,
    /// The number of calls of `remember` that are still ignored after a replacement.
    skips: u8,
}

#[derive(Debug, Default, Clone)]
struct Slot {
    topic: Box<str>,
    hash: u16,
    allowed: u32,
}

impl KnownTopics {
    /// False says nothing.
    #[must_use]
    pub fn allows(&self, request: Request<'_>) -> bool {
        self.place_of(request.topic).is_some_and(|place| self.slots[place].allowed & bit(request) != 0)
    }

    pub fn remember(&mut self, allowed: Request<'_>) {
        if self.skips > 0 || allowed.topic.len() > TOPIC_BYTES_MAX {
            self.skips = self.skips.saturating_sub(1);
            return;
        }
        let place = self.place_of(allowed.topic);
        if place.is_none() && self.slots.len() < SLOTS_MAX {
            self.slots = vec![Slot::default(); (2 * self.slots.len()).max(2)].into();
        } else if place.is_none() {
            self.skips = REPLACE_EVERY - 1;
        }
        let hash = hash(allowed.topic);
        let slot = &mut self.slots[place.unwrap_or(usize::from(hash) % self.slots.len())];
        if *slot.topic != *allowed.topic {
            *slot = Slot { topic: allowed.topic.into(), hash, allowed: 0 };
        }
        slot.allowed |= bit(allowed);
    }

    /// The slot that has the topic, or else a free one for it.
    fn place_of(&self, topic: &str) -> Option<usize> {
        let hash = hash(topic);
        let (first, mask) = (usize::from(hash), self.slots.len().checked_sub(1)?);
        let mut places = (first..first + PLACES).map(|place| place & mask);
        places.find(|place| {
            let slot = &self.slots[*place];
            slot.hash == hash && *slot.topic == *topic || slot.allowed == 0
        })
    }
}

fn bit(request: Request<'_>) -> u32 {
    u32::from(Cases::bit(request.qos as u8, request.retain)) << (8 * request.act as u32)
}

fn hash(topic: &str) -> u16 {
    u16::try_from(xxh3_64(topic.as_bytes()) >> 48).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::Act;

    #[test]
    fn topics_that_come_in_turn_all_become_known_and_the_table_stays_bounded() {
        let topics: Vec<_> = (0..10_000).map(|number| format!("plant/{number}")).collect();
        let requests = |count| topics[..count].iter().flat_map(|topic| Request::all(Act::Publish, topic));
        let mut known = KnownTopics::default();

        (0..5).flat_map(|_| requests(200)).for_each(|request| known.remember(request));

        assert!(requests(200).all(|request| known.allows(request)));
        requests(10_000).for_each(|request| known.remember(request));
        assert_eq!(known.slots.len(), SLOTS_MAX);
    }
}
