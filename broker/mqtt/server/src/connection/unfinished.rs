//! Limits the memory of incomplete packets over all connections.
//!
//! Only bytes that have arrived count, because announcing a length costs a client nothing. At the limit, the connection with
//! the oldest incomplete packet is closed. A client that stalls can therefore not block the large packets of other clients.

use super::Connection;
use crate::mailbox::{CloseReason, Mailbox};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidemill_contract::config::Config;
use tidemill_core::packet::ReasonCode;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A connection may keep this much without being counted, so ordinary packets take no lock.
const FREE_BYTES: usize = 64 << 10;
/// The limit without a memory budget.
const TOTAL_BYTES: u64 = 256 << 20;
/// The same two numbers for CONNECT. They are separate, so that unauthenticated clients cannot close other connections.
const CONNECT_FREE_BYTES: usize = 16 << 10;
const CONNECT_TOTAL_BYTES: usize = 32 << 20;

const CLOSED: &str =
    "the memory limit for incomplete packets was reached, and this client had the oldest incomplete packet";

#[derive(Debug)]
pub(super) struct UnfinishedPackets {
    bytes_max: AtomicUsize,
    table: Mutex<Table>,
    connects: Semaphore,
}

#[derive(Debug, Default)]
struct Table {
    /// By the order in which the packets began.
    packets: BTreeMap<u64, (Arc<Mailbox>, usize)>,
    bytes: usize,
    last_number: u64,
}

/// An incomplete packet, which is counted until this is dropped.
#[derive(Debug)]
pub(super) struct Entry {
    all: Arc<UnfinishedPackets>,
    number: u64,
    bytes: usize,
}

impl UnfinishedPackets {
    pub(super) fn new(config: &Config) -> Arc<Self> {
        Arc::new(Self {
            bytes_max: bytes_max(config).into(),
            table: Mutex::default(),
            connects: Semaphore::new(CONNECT_TOTAL_BYTES),
        })
    }

    pub(super) fn configure(&self, config: &Config) {
        self.bytes_max.store(bytes_max(config), Ordering::Relaxed);
    }

    /// Counts an incomplete CONNECT until the permit is dropped. `None` if there is no room.
    pub(super) fn count_connect(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.connects.try_acquire_many(bytes.saturating_sub(CONNECT_FREE_BYTES).try_into().ok()?).ok()
    }

    fn begin(self: &Arc<Self>, mailbox: &Arc<Mailbox>) -> Box<Entry> {
        let mut table = self.table.lock();
        table.last_number += 1;
        let number = table.last_number;
        table.packets.insert(number, (Arc::clone(mailbox), 0));
        Box::new(Entry { all: Arc::clone(self), number, bytes: 0 })
    }
}

fn bytes_max(config: &Config) -> usize {
    let share =
        tidemill_runtime::memory::budget(config.limits.memory_bytes).map_or(TOTAL_BYTES, |bytes| bytes / 4);
    usize::try_from(share.max(2 * u64::from(config.maximum_packet_bytes()))).unwrap_or(usize::MAX)
}

impl Entry {
    /// Returns the connections to close.
    fn grow(&mut self, bytes: usize) -> Vec<Arc<Mailbox>> {
        let (mut table, mut oldest) = (self.all.table.lock(), Vec::new());
        let Some((_, counted)) = table.packets.get_mut(&self.number) else { return oldest };
        *counted = bytes;
        table.bytes += bytes - self.bytes;
        self.bytes = bytes;
        while table.bytes > self.all.bytes_max.load(Ordering::Relaxed)
            && let Some((_, (mailbox, bytes))) = table.packets.pop_first()
        {
            table.bytes -= bytes;
            oldest.push(mailbox);
        }
        oldest
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut table = self.all.table.lock();
        let removed = table.packets.remove(&self.number);
        table.bytes -= removed.map_or(0, |(_, bytes)| bytes);
    }
}

impl Connection {
    /// Call it after each turn.
    pub(super) fn count_unfinished(&mut self) {
        let bytes = self.input.rest_bytes();
        // Fewer bytes than before belong to the next packet.
        if let Some(rare) = self.rare.get_mut() {
            rare.unfinished.take_if(|entry| bytes < entry.bytes);
        }
        if bytes > FREE_BYTES {
            let unfinished = &mut self.rare.to_mut().unfinished;
            let entry = unfinished.get_or_insert_with(|| self.services.unfinished.begin(&self.mailbox));
            for mailbox in entry.grow(bytes) {
                mailbox.close(CloseReason::Broker(ReasonCode::SERVER_BUSY));
            }
        }
    }

    /// Frees the memory at once, because closing a connection can take seconds.
    pub(super) fn drop_unfinished(&mut self) {
        let Some(entry) = self.rare.get_mut().and_then(|rare| rare.unfinished.take()) else { return };
        drop(self.input.take_rest());
        if !entry.all.table.lock().packets.contains_key(&entry.number) {
            self.rare.to_mut().reason_text.get_or_insert_with(|| Box::new(CLOSED.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_incomplete_connects_share_a_limit_that_small_ones_do_not_need() {
        let all = UnfinishedPackets::new(&Config::default());

        let counted: Vec<_> = (0..1_000).map_while(|_| all.count_connect(256 << 10)).collect();

        assert_eq!(counted.len(), CONNECT_TOTAL_BYTES / (240 << 10));
        assert!(all.count_connect(CONNECT_FREE_BYTES).is_some());
        drop(counted);
        assert!(all.count_connect(256 << 10).is_some());
    }
}
