//! The contract of [`tidemill_store`], tested with the implementations that need nothing but this machine.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::Partitioning;
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_store::conformance::retained::RetainingStore;
use tidemill_store::conformance::{Handles, Store};
use tidemill_store::memory::{MemoryLog, Offsets};
use tidemill_store::retained::RetainedLog;
use tidemill_store_embedded::{Durability, EmbeddedStorage};

fn partitioning() -> Partitioning {
    Partitioning::new(6, 3).expect("three groups of two partitions")
}

struct Memory {
    first: MemoryLog,
    brokers: Mutex<Vec<Arc<MemoryLog>>>,
}

impl Memory {
    fn new(offsets: Offsets) -> Self {
        Self { first: MemoryLog::new(partitioning(), offsets), brokers: Mutex::default() }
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

mod memory {
    use super::*;
    tidemill_store::log_conformance!(Memory::new(Offsets::Contiguous));
    tidemill_store::retained_conformance!(Memory::new(Offsets::Contiguous));
    tidemill_store::index_conformance!(Memory::new(Offsets::Contiguous));
}

mod memory_with_gaps {
    use super::*;
    tidemill_store::log_conformance!(Memory::new(Offsets::WithGaps));
}

/// The data directory belongs to one process, so all brokers of a test share one store.
struct Embedded {
    temporary: tempfile::TempDir,
    durability: Durability,
    storage: Mutex<Option<Arc<EmbeddedStorage>>>,
}

impl Embedded {
    fn new(durability: Durability) -> Self {
        Self {
            temporary: tempfile::tempdir().expect("there is a temporary directory"),
            durability,
            storage: Mutex::new(None),
        }
    }

    fn storage(&self) -> Arc<EmbeddedStorage> {
        let mut storage = self.storage.lock();
        let open = || {
            let directory =
                DataDirectory::lock(self.temporary.path()).expect("nobody else has the directory");
            EmbeddedStorage::open(&directory, partitioning(), self.durability)
                .expect("the directory can be opened")
        };
        Arc::clone(storage.get_or_insert_with(open))
    }
}

impl Store for Embedded {
    fn partitioning(&self) -> Partitioning {
        partitioning()
    }

    fn open(&self) -> BoxFuture<'_, Handles> {
        Box::pin(Handles::of(self.storage()))
    }

    fn restart(&self) -> BoxFuture<'_, Handles> {
        // The test has dropped its handles, so this closes the log and releases its lock.
        drop(self.storage.lock().take());
        self.open()
    }
}

impl RetainingStore for Embedded {
    fn retained(&self) -> Arc<dyn RetainedLog> {
        self.storage().retained()
    }
}

mod embedded {
    use super::*;
    tidemill_store::retained_conformance!(Embedded::new(Durability::Fsync));
    tidemill_store::index_conformance!(Embedded::new(Durability::Fsync));
    tidemill_store::log_conformance!(Embedded::new(Durability::Fsync));
}

mod embedded_synced_at_intervals {
    use super::*;
    tidemill_store::retained_conformance!(Embedded::new(Durability::Interval(Duration::from_millis(5))));
    tidemill_store::log_conformance!(Embedded::new(Durability::Interval(Duration::from_millis(5))));
}

mod embedded_synced_by_the_system {
    use super::*;
    tidemill_store::log_conformance!(Embedded::new(Durability::None));
}
