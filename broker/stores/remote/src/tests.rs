//! Tests of the layer on a database in memory. Except for the conformance suite, they use simulated time.

mod losses;
mod memory;
mod migrations;
mod outages;
mod tailing;

use crate::RemoteStore;
use crate::conformance::{settings, start};
use memory::Memory;
use std::sync::Arc;
use tidemill_core::partition::Partition;
use tidemill_store::Log;
use tidemill_store::conformance::Handles;

const PARTITION: Partition = Partition(0);

async fn broker(database: &Memory) -> (Arc<RemoteStore>, Arc<dyn Log>) {
    let store = start(Arc::new(database.clone()), settings()).await;
    (Arc::clone(&store), Handles::of(store).await.log)
}

crate::adapter_conformance!((Arc::new(Memory::default()), ()));
