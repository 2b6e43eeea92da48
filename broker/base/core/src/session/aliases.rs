//! Topic aliases that the broker uses towards one client (MQTT 5.0 section 3.3.2.3.4).
//!
//! A topic gets an alias with its second delivery, so that topics that are sent once do not use one up. When no alias is free,
//! a repeated topic replaces one that was not used for a while.

use std::num::NonZeroU16;
use xxhash_rust::xxh3::xxh3_64;

/// The most aliases used for one client, even if it accepts more.
pub const ALIASES_MAX: u16 = 32;
/// An alias takes three bytes in the packet, so it saves nothing for a shorter topic.
const TOPIC_BYTES_MIN: usize = 4;
/// Longer topics get no alias, which bounds the memory of the table.
const TOPIC_BYTES_MAX: usize = 1_024;
/// Size of the table that remembers recent topics by their hash. Two topics may share a place.
const SEEN_PLACES: usize = 256;
/// When no alias is free, only one request in this many may replace one. Without that, topics that are sent in rotation, and
/// are more than there are aliases, would replace each other all the time.
const REPLACE_EVERY: u8 = 8;

/// The aliases that the client knows.
///
/// Invariant: once the client has read everything written so far, alias `n + 1` means the topic of `aliases[n]`. So a new alias
/// is confirmed only when its packet was written.
#[derive(Debug)]
pub struct TopicAliases {
    maximum: usize,
    aliases: Vec<Alias>,
    /// Hashes of their topics, in a list of their own for a fast search.
    hashes: Vec<u64>,
    /// For each place, a part of the hash of the last topic that fell into it.
    seen: Box<[u8; SEEN_PLACES]>,
    /// The next alias to consider for replacement (clock algorithm).
    hand: usize,
    /// Requests for an alias while none was free, modulo [`REPLACE_EVERY`].
    requests: u8,
}

#[derive(Debug)]
struct Alias {
    topic: Box<str>,
    /// Whether it was used since it was last considered for replacement.
    is_used: bool,
}

/// How to write one PUBLISH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AliasChoice {
    /// With its topic, without an alias.
    Topic,
    /// With its topic and this alias, which the client then knows: call [`TopicAliases::confirm`] when the packet is written.
    New(NonZeroU16),
    /// With this alias and an empty topic.
    Known(NonZeroU16),
}

impl TopicAliases {
    /// State for a client that accepts aliases up to `maximum`. Takes about 300 bytes, plus the topics.
    #[must_use]
    pub fn new(maximum: NonZeroU16) -> Self {
        Self {
            maximum: usize::from(maximum.get().min(ALIASES_MAX)),
            aliases: Vec::new(),
            hashes: Vec::new(),
            seen: Box::new([0; SEEN_PLACES]),
            hand: 0,
            requests: 0,
        }
    }

    /// How to write a PUBLISH to `topic`. Does not change what the client knows.
    pub fn choose(&mut self, topic: &str) -> AliasChoice {
        if !(TOPIC_BYTES_MIN..=TOPIC_BYTES_MAX).contains(&topic.len()) {
            return AliasChoice::Topic;
        }
        let hash = xxh3_64(topic.as_bytes());
        let known = self.hashes.iter().position(|known| *known == hash);
        if let Some(index) = known
            && let Some(alias) = self.aliases.get_mut(index)
            && *alias.topic == *topic
        {
            alias.is_used = true;
            return number(index).map_or(AliasChoice::Topic, AliasChoice::Known);
        }
        if !self.was_seen(hash) {
            return AliasChoice::Topic;
        }
        self.free_place().and_then(number).map_or(AliasChoice::Topic, AliasChoice::New)
    }

    /// Call it when the PUBLISH with an [`AliasChoice::New`] was written, before the next one for this client.
    pub fn confirm(&mut self, alias: NonZeroU16, topic: &str) {
        let index = usize::from(alias.get()) - 1;
        let hash = xxh3_64(topic.as_bytes());
        let new = Alias { topic: topic.into(), is_used: true };
        match (self.aliases.get_mut(index), self.hashes.get_mut(index)) {
            (Some(place), Some(place_hash)) => (*place, *place_hash) = (new, hash),
            _ => {
                debug_assert_eq!(index, self.aliases.len(), "aliases are assigned in order");
                self.aliases.push(new);
                self.hashes.push(hash);
            }
        }
    }

    /// Whether a topic with this hash, or one that collides with it, was sent recently. Remembers it.
    fn was_seen(&mut self, hash: u64) -> bool {
        let [place, mark, ..] = hash.to_le_bytes();
        let mark = mark.max(1);
        let seen = self.seen.get_mut(usize::from(place));
        seen.is_some_and(|seen| std::mem::replace(seen, mark) == mark)
    }

    fn free_place(&mut self) -> Option<usize> {
        if self.aliases.len() < self.maximum {
            return Some(self.aliases.len());
        }
        self.requests = (self.requests + 1) % REPLACE_EVERY;
        if self.requests != 0 {
            return None;
        }
        let place = self.hand;
        self.hand = (place + 1) % self.maximum;
        let alias = self.aliases.get_mut(place)?;
        (!std::mem::replace(&mut alias.is_used, false)).then_some(place)
    }
}

fn number(index: usize) -> Option<NonZeroU16> {
    u16::try_from(index + 1).ok().and_then(NonZeroU16::new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn aliases(maximum: u16) -> TopicAliases {
        TopicAliases::new(NonZeroU16::new(maximum).unwrap())
    }

    fn alias(number: u16) -> NonZeroU16 {
        NonZeroU16::new(number).unwrap()
    }

    #[test]
    fn a_topic_gets_an_alias_with_its_second_delivery_and_goes_by_it_from_the_third() {
        let mut aliases = aliases(10);

        assert_eq!(aliases.choose("plant/7"), AliasChoice::Topic);
        assert_eq!(aliases.choose("plant/7"), AliasChoice::New(alias(1)));
        aliases.confirm(alias(1), "plant/7");
        assert_eq!(aliases.choose("plant/7"), AliasChoice::Known(alias(1)));
        assert_eq!(aliases.choose("plant/8"), AliasChoice::Topic, "another topic is another alias");
        assert_eq!(aliases.choose("plant/8"), AliasChoice::New(alias(2)));
    }

    #[test]
    fn an_alias_whose_packet_was_not_written_is_given_again() {
        let mut aliases = aliases(1);
        aliases.choose("plant/7");

        assert_eq!(aliases.choose("plant/7"), AliasChoice::New(alias(1)));
        assert_eq!(aliases.choose("plant/7"), AliasChoice::New(alias(1)), "nothing was confirmed");
        aliases.choose("plant/8");
        assert_eq!(aliases.choose("plant/8"), AliasChoice::New(alias(1)));
        aliases.confirm(alias(1), "plant/8");
        assert_eq!(aliases.choose("plant/8"), AliasChoice::Known(alias(1)));
    }

    #[test]
    fn a_topic_that_is_no_longer_than_its_alias_keeps_its_name() {
        let mut aliases = aliases(10);

        for _ in 0..5 {
            assert_eq!(aliases.choose("a/b"), AliasChoice::Topic);
            assert_eq!(aliases.choose(&"t".repeat(1_025)), AliasChoice::Topic);
        }
    }

    #[test]
    fn a_new_hot_topic_takes_over_an_alias_that_nobody_uses_any_more() {
        let mut aliases = aliases(2);
        for topic in ["old/1", "old/2"] {
            aliases.choose(topic);
            let AliasChoice::New(number) = aliases.choose(topic) else { panic!("{topic} gets an alias") };
            aliases.confirm(number, topic);
        }

        let taken = (0..1_000).find_map(|_| match aliases.choose("new/1") {
            AliasChoice::New(number) => Some(number),
            AliasChoice::Topic | AliasChoice::Known(_) => None,
        });

        assert!(taken.is_some());
    }

    #[test]
    fn topics_that_take_turns_and_are_too_many_leave_the_table_alone() {
        let mut aliases = aliases(32);
        let topics: Vec<_> = (0..100).map(|number| format!("plant/{number}")).collect();
        let (mut known, mut new) = (0, 0);
        for _ in 0..100 {
            for topic in &topics {
                match aliases.choose(topic) {
                    AliasChoice::Known(_) => known += 1,
                    AliasChoice::New(number) => {
                        new += 1;
                        aliases.confirm(number, topic);
                    }
                    AliasChoice::Topic => {}
                }
            }
        }

        assert!(known > 2_500 && new < 100, "{known} of 10000 known, {new} given");
    }

    proptest! {
        /// Model: a client that resolves aliases. Some packets are not written; the client never sees those.
        #[test]
        fn a_client_that_resolves_aliases_always_sees_the_right_topic(
            deliveries in proptest::collection::vec((0..12_u8, any::<bool>()), 0..600),
            maximum in 1..6_u16,
        ) {
            let mut aliases = aliases(maximum);
            let mut client: BTreeMap<NonZeroU16, String> = BTreeMap::new();
            for (number, is_written) in deliveries {
                let topic = format!("topic/{number}");
                let choice = aliases.choose(&topic);
                if !is_written {
                    continue;
                }
                let resolved = match choice {
                    AliasChoice::Topic => topic.clone(),
                    AliasChoice::New(alias) => {
                        prop_assert!(alias.get() <= maximum);
                        client.insert(alias, topic.clone());
                        aliases.confirm(alias, &topic);
                        topic.clone()
                    }
                    AliasChoice::Known(alias) => client.get(&alias).cloned().unwrap_or_default(),
                };
                prop_assert_eq!(resolved, topic);
            }
        }
    }
}
