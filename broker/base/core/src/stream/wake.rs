//! Selects the waiting receive requests that must read a partition again.

use super::field::field;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A broker that is further behind wakes all its requests.
pub(super) const KEYS_MAX: usize = 65_536;
/// The bits of a partition version above this position contain the epoch of the owner.
pub const EPOCH_SHIFT: u32 = 40;

/// Identifies a set of waiting requests. The values are part of the peer protocol. A hash collision only causes an
/// unnecessary read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WakeKey(pub u64);

field!(WakeKey, |value, writer| writer.number(value.0), |reader, field| reader.number(field).map(Self));

impl WakeKey {
    pub const ALL: Self = Self(0);
    pub const UNFILTERED: Self = Self(1);

    #[must_use]
    pub fn filter(filter: &TopicFilter) -> Self {
        Self(xxh3_64_with_seed(filter.as_str().as_bytes(), 0))
    }

    #[must_use]
    pub fn consumer(name: &str) -> Self {
        Self(xxh3_64_with_seed(name.as_bytes(), 1))
    }
}

/// The keys of the latest versions of a partition.
#[derive(Debug)]
pub struct WakeHistory {
    version: u64,
    /// `keys` contains all keys of the versions after this one.
    complete_after: u64,
    /// The last version with [`WakeKey::UNFILTERED`]. Nearly every version has that key, so it is not in `keys`.
    unfiltered: u64,
    keys: VecDeque<(u64, WakeKey)>,
}

impl WakeHistory {
    #[must_use]
    pub fn new(version: u64) -> Self {
        Self { version, complete_after: version, unfiltered: version, keys: VecDeque::new() }
    }

    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Adds a version.
    pub fn push(&mut self, keys: impl IntoIterator<Item = WakeKey>) {
        self.version += 1;
        for key in keys {
            if key == WakeKey::ALL {
                self.complete_after = self.version;
            } else if key == WakeKey::UNFILTERED {
                self.unfiltered = self.version;
            } else {
                if self.keys.len() == KEYS_MAX
                    && let Some((dropped, _)) = self.keys.pop_front()
                {
                    self.complete_after = self.complete_after.max(dropped);
                }
                self.keys.push_back((self.version, key));
            }
        }
    }

    /// The keys of the versions after `version`. `None` means that all requests must read again.
    #[must_use]
    pub fn after(&self, version: u64) -> Option<Vec<WakeKey>> {
        (self.complete_after..=self.version).contains(&version).then(|| {
            let newer = self.keys.iter().rev().take_while(|(added, _)| *added > version);
            newer
                .map(|(_, key)| *key)
                .chain((self.unfiltered > version).then_some(WakeKey::UNFILTERED))
                .collect()
        })
    }
}
