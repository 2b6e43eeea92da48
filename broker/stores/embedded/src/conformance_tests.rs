//! The embedded store passes the conformance suite with each durability setting.

use crate::{Durability, EmbeddedStorage};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::Partitioning;
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_store::conformance::retained::RetainingStore;
use tidemill_store::conformance::{Handles, Store};
use tidemill_store::retained::RetainedLog;

fn partitioning() -> Partitioning {
    Partitioning::new(6, 3).expect("three groups of two partitions")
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
