//! The in-memory store passes the conformance suite with each set of capabilities.

use super::{MemoryLog, Offsets};
use crate::conformance::retained::RetainingStore;
use crate::conformance::{Handles, Store};
use crate::retained::RetainedLog;
use crate::{Capabilities, Log};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition, Partitioning};

fn partitioning() -> Partitioning {
    Partitioning::new(6, 3).expect("three groups of two partitions")
}

struct Memory {
    first: MemoryLog,
    brokers: Mutex<Vec<Arc<MemoryLog>>>,
}

impl Memory {
    fn new(offsets: Offsets, capabilities: Capabilities) -> Self {
        let first = MemoryLog::new(partitioning(), offsets);
        first.set_capabilities(capabilities);
        Self { first, brokers: Mutex::default() }
    }
}

impl Store for Memory {
    fn partitioning(&self) -> Partitioning {
        partitioning()
    }

    fn open(&self) -> BoxFuture<'_, Handles> {
        let broker = Arc::new(self.first.another_broker());
        self.brokers.lock().push(Arc::clone(&broker));
        Box::pin(Handles::of(broker))
    }

    fn restart(&self) -> BoxFuture<'_, Handles> {
        self.brokers.lock().clear();
        self.open()
    }

    fn truncate(&self, partition: Partition, from: Offset) -> bool {
        let can_lose = self.first.capabilities() != Capabilities::SHARED;
        if can_lose {
            self.first.lose_from(partition, from);
        }
        can_lose
    }
}

impl RetainingStore for Memory {
    fn retained(&self) -> Arc<dyn RetainedLog> {
        let mut brokers = self.brokers.lock();
        if brokers.is_empty() {
            brokers.push(Arc::new(self.first.another_broker()));
        }
        brokers.last().expect("there is one now").retained()
    }
}

mod shared {
    use super::*;
    crate::log_conformance!(Memory::new(Offsets::Contiguous, Capabilities::SHARED));
    crate::retained_conformance!(Memory::new(Offsets::Contiguous, Capabilities::SHARED));
    crate::index_conformance!(Memory::new(Offsets::Contiguous, Capabilities::SHARED));
}

mod externally_managed {
    use super::*;
    crate::log_conformance!(Memory::new(Offsets::WithGaps, Capabilities::EXTERNALLY_MANAGED));
}

mod exclusive {
    use super::*;
    crate::log_conformance!(Memory::new(Offsets::Contiguous, Capabilities::EXCLUSIVE));
}
