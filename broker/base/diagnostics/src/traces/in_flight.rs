//! Traced or sampled deliveries that are not acknowledged yet.

use super::buffer::{Buffer, Entry};
use crate::spans::Span;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Weak;
use tidemill_core::packet::PacketId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SHARDS: usize = 32;
/// The acknowledgments of further deliveries are not recorded.
const DELIVERIES_PER_SHARD: usize = 128;

#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) sent: Entry,
    pub(super) buffers: Vec<Weak<Buffer>>,
    pub(super) span: Option<Span>,
}

type Shard = Mutex<BTreeMap<u64, Box<Delivery>>>;

#[derive(Debug, Default)]
pub(super) struct InFlight([Shard; SHARDS]);

impl InFlight {
    pub(super) fn key(client: &str, packet_id: PacketId) -> u64 {
        xxh3_64_with_seed(client.as_bytes(), packet_id.get().into())
    }

    /// Returns `delivery` if the table is full.
    pub(super) fn insert(&self, key: u64, delivery: Delivery) -> Option<Delivery> {
        let mut shard = self.shard(key).lock();
        if shard.len() >= DELIVERIES_PER_SHARD {
            return Some(delivery);
        }
        shard.insert(key, Box::new(delivery));
        None
    }

    pub(super) fn remove(&self, key: u64) -> Option<Box<Delivery>> {
        self.shard(key).lock().remove(&key)
    }

    pub(super) fn remove_older(&self, time_us: u64) -> Vec<Delivery> {
        let mut removed = Vec::new();
        for shard in &self.0 {
            let mut shard = shard.lock();
            let old = shard.extract_if(.., |_, delivery| delivery.sent.time_us < time_us);
            removed.extend(old.map(|(_, delivery)| *delivery));
        }
        removed
    }

    fn shard(&self, key: u64) -> &Shard {
        &self.0[key as usize % SHARDS]
    }
}
