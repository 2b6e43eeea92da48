//! Selects the broker for a QoS 0 message of a shared subscription, weighted by its number of members. That broker
//! selects the member.

use super::scale;
use super::strategy::Strategy;
use crate::member::MemberId;
use crate::message::Message;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The brokers that have members of one group, this one included.
#[derive(Debug)]
pub struct Brokers {
    strategy: Strategy,
    /// Numbers of members; none is 0.
    counts: BTreeMap<MemberId, usize>,
    /// The broker that has had members for longest.
    favourite: Option<MemberId>,
    turn: usize,
}

impl Brokers {
    #[must_use]
    pub fn new(strategy: Strategy) -> Self {
        Self { strategy, counts: BTreeMap::new(), favourite: None, turn: 0 }
    }

    pub fn set_strategy(&mut self, strategy: Strategy) {
        self.strategy = strategy;
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    #[must_use]
    pub fn count_of(&self, broker: &MemberId) -> usize {
        self.counts.get(broker).copied().unwrap_or(0)
    }

    pub fn set(&mut self, broker: &MemberId, members: usize) {
        if members == 0 {
            self.counts.remove(broker);
            self.favourite.take_if(|favourite| favourite == broker);
        } else {
            self.counts.insert(broker.clone(), members);
        }
        self.favourite = self.favourite.take().or_else(|| self.counts.keys().next().cloned());
    }

    /// Chooses among the brokers that can be reached. `random` is evenly distributed over all 64 bits.
    pub fn choose(
        &mut self,
        message: &Message,
        random: u64,
        is_reachable: impl Fn(&MemberId) -> bool,
    ) -> Option<&MemberId> {
        let mut reachable = self.counts.iter().filter(|(broker, _)| is_reachable(broker));
        if let Some(key) = self.strategy.key_of(message) {
            // Rendezvous hashing, with one lot for each member.
            let key = xxh3_64(key.as_bytes());
            let weight = |(broker, members): &(&MemberId, &usize)| {
                let seed = xxh3_64_with_seed(broker.as_str().as_bytes(), key);
                (0..**members as u64).map(|lot| xxh3_64_with_seed(&lot.to_le_bytes(), seed)).max()
            };
            return reachable.max_by_key(weight).map(|(broker, _)| broker);
        }
        if self.strategy == Strategy::Sticky {
            return self
                .favourite
                .as_ref()
                .filter(|broker| is_reachable(broker))
                .or_else(|| Some(reachable.next()?.0));
        }
        let total: usize = reachable.clone().map(|(_, members)| members).sum();
        let turn = self.turn.checked_rem(total)?;
        self.turn = turn + 1;
        let mut place = if self.strategy == Strategy::Random { scale(random, total) } else { turn };
        for (broker, members) in reachable {
            match place.checked_sub(*members) {
                Some(left) => place = left,
                None => return Some(broker),
            }
        }
        None
    }
}
