//! The store has another storage format.

use super::memory::Memory;
use super::{PARTITION, broker};
use crate::conformance::{settings, start, wait_for_state};
use crate::{RemoteStore, Settings};
use std::sync::Arc;
use tidemill_contract::admin::store::StoreState;
use tidemill_core::format::OlderFormat;
use tidemill_store::conformance::{append, numbers, read_to_end, within};
use tidemill_store::logs::Logs;
use tidemill_store::state::State;

const REJECT: OlderFormat = OlderFormat::Reject { remedy: "the remedy" };

/// A store with one record.
async fn store_of(format: u16) -> Memory {
    let database = Memory::default();
    let (store, log) = broker(&database).await;
    append(&*log, PARTITION, "0").await;
    store.close().await;
    let mut data = database.0.lock();
    let document = &mut data.record.as_mut().unwrap().document;
    *document = document.replace("\"format\":4", &format!("\"format\":{format}"));
    drop(data);
    database
}

fn format(database: &Memory) -> serde_json::Value {
    let record = database.0.lock().record.clone().unwrap();
    serde_json::from_str::<serde_json::Value>(&record.document).unwrap()["format"].take()
}

fn begin(database: &Memory, older_format: OlderFormat) -> Arc<RemoteStore> {
    let store = RemoteStore::start(Arc::new(database.clone()), Settings { older_format, ..settings() });
    store.set_peer_ids(Vec::new());
    store
}

#[tokio::test(start_paused = true)]
async fn a_migration_keeps_offsets_and_reports_no_loss_even_if_its_broker_was_killed_after_the_write() {
    for is_killed in [false, true] {
        let database = store_of(2).await;
        if is_killed {
            database.0.lock().has_no_replica = true;
            let killed = begin(&database, OlderFormat::Migrate);
            wait_for_state(&killed, StoreState::TooFewReplicas).await;
            drop(killed);
            database.0.lock().has_no_replica = false;
        }

        let ((store, log), _other) = tokio::join!(broker(&database), broker(&database));

        assert_eq!(format(&database), 4);
        assert_eq!(store.status().borrow().last_loss, None);
        assert_eq!(append(&*log, PARTITION, "1").await, 1);
        assert_eq!(numbers(&read_to_end(&mut *log.reader(PARTITION, 0)).await.0), [0, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_or_newer_format_ends_the_process_and_stays() {
    for (stored, older, remedy) in
        [(2, REJECT, "the remedy"), (5, OlderFormat::Migrate, "run a newer release")]
    {
        let database = store_of(stored).await;

        let reason = within("failure", begin(&database, older).failed()).await;

        assert!(reason.ends_with(remedy), "{reason}");
        assert_eq!(format(&database), stored);
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_that_does_not_migrate_opens_the_store() {
    for (database, older_format, expected) in [
        (store_of(2).await, OlderFormat::Keep, 2),
        (store_of(4).await, REJECT, 4),
        (Memory::default(), REJECT, 4),
    ] {
        let store = start(Arc::new(database.clone()), Settings { older_format, ..settings() }).await;

        assert_eq!(store.storage_format(), expected);
        assert_eq!(format(&database), expected);
    }
}
