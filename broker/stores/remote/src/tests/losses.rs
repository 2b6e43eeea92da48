//! The database loses data, or is not the one of the cluster.

use super::memory::{Data, Memory};
use super::{PARTITION, broker};
use crate::conformance::{settings, start, wait_for_state};
use crate::{RemoteStore, Settings};
use std::sync::Arc;
use tidemill_contract::admin::store::StoreState;
use tidemill_store::conformance::{append, numbers, read_records, read_to_end, start_append, within};
use tidemill_store::logs::Logs;
use tidemill_store::state::State;
use tidemill_store::{AppendError, LEAP, ReadError};

#[tokio::test(start_paused = true)]
async fn a_rollback_ends_all_brokers_is_reported_and_reuses_no_offset() {
    let database = Memory::default();
    let ((writer, log), (idle, _)) = (broker(&database).await, broker(&database).await);
    append(&*log, PARTITION, "0").await;
    let backup = database.0.lock().clone();
    append(&*log, PARTITION, "1").await;

    *database.0.lock() = backup.clone();

    assert_eq!(within("append", start_append(&*log, PARTITION, "2")).await, Ok(Err(AppendError::Closed)));
    for store in [writer, idle] {
        assert!(within("failure", store.failed()).await.contains("has lost confirmed writes"));
    }
    let (restarted, log) = broker(&database).await;
    let status = restarted.status().borrow().clone();
    assert_eq!((status.generation, status.last_loss.unwrap().member), (Some(2), "test-0".to_owned()));
    assert_eq!(read_to_end(&mut *log.reader(PARTITION, 2)).await, (Vec::new(), 2 * LEAP));
    assert_eq!(append(&*log, PARTITION, "3").await, 2 * LEAP);
    assert_eq!(numbers(&read_to_end(&mut *log.reader(PARTITION, 0)).await.0), [0, 3]);

    // The second rollback also removes the report of the first.
    *database.0.lock() = backup;
    within("failure", restarted.failed()).await;
    assert_eq!(broker(&database).await.0.status().borrow().generation, Some(3));
}

#[tokio::test(start_paused = true)]
async fn a_reader_detects_the_rollback_of_a_record_whose_writer_is_gone() {
    let database = Memory::default();
    let ((writer, appended), (reader, read)) = (broker(&database).await, broker(&database).await);
    let backup = database.0.lock().clone();
    append(&*appended, PARTITION, "0").await;
    drop(writer);
    read_records(&mut *read.reader(PARTITION, 0), 1).await;

    *database.0.lock() = backup;

    assert!(within("failure", reader.failed()).await.contains("has lost confirmed writes"));
}

#[tokio::test(start_paused = true)]
async fn an_emptied_store_ends_the_broker_and_is_reported_to_all_later_brokers() {
    let database = Memory::default();
    let (store, _) = broker(&database).await;
    let restart =
        || start(Arc::new(database.clone()), Settings { previous_id: store.identity(), ..settings() });
    assert_eq!(restart().await.status().borrow().last_loss, None);

    *database.0.lock() = Data::default();

    assert!(within("failure", store.failed()).await.contains("was emptied"));
    for later in [restart().await, broker(&database).await.0] {
        assert!(
            later.status().borrow().last_loss.as_ref().unwrap().reason.contains(&store.identity().unwrap())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_store_is_created_or_used_while_a_member_uses_another() {
    let database = Memory::default();
    for (exists, finding) in [(false, "no store"), (true, "another store")] {
        let store = RemoteStore::start(Arc::new(database.clone()), settings());
        store.set_peer_ids(vec![("test-1".to_owned(), "ab".to_owned())]);

        let status = wait_for_state(&store, StoreState::Refused).await;

        assert!(
            status
                .reason
                .unwrap()
                .contains(&format!("test-1 uses store ab, but this broker finds {finding}"))
        );
        assert_eq!((status.id, database.0.lock().record.is_some()), (None, exists));
        store.set_peer_ids(Vec::new());
        wait_for_state(&store, StoreState::Reached).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_reports_each_missing_or_corrupt_entry() {
    let database = Memory::default();
    let (_store, log) = broker(&database).await;
    for number in 0..6 {
        append(&*log, PARTITION, number.to_string()).await;
    }
    {
        let mut data = database.0.lock();
        let (_, entries) = data.partitions.values_mut().next().unwrap();
        entries.retain(|end, _| ![2, 6].contains(end));
        entries.get_mut(&4).unwrap().bytes.truncate(9);
    }

    for (from, cause) in [(0, "missing"), (2, "checksum"), (4, "missing")] {
        let mut reader = log.reader(PARTITION, from);
        assert_eq!(read_records(&mut *reader, 1).await[0].offset, from);
        let Err(ReadError::Damaged { offset, reason, .. }) = reader.next().await else {
            panic!("from {from}")
        };
        assert!(offset == from + 1 && reason.contains(cause), "{offset}: {reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_broker_reports_a_loss_that_the_database_has_recorded() {
    let database = Memory::default();
    let (store, log) = broker(&database).await;
    let loss = r#""lastLoss":{"time":"2026-12-28T08:00:00Z","member":"postgres","reason":"deleted"},"#;

    database.0.lock().record.as_mut().unwrap().document.insert_str(1, loss);

    within("the loss", store.status().wait_for(|status| status.last_loss.is_some())).await.unwrap();
    assert_eq!(append(&*log, PARTITION, "0").await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_second_installation_with_the_same_name_waits_until_the_first_has_stopped() {
    let database = Memory::default();
    let start = |installation| {
        let store = RemoteStore::start(Arc::new(database.clone()), settings());
        store.set_installation(installation);
        store.set_peer_ids(Vec::new());
        store
    };
    let first = start(0xa);
    wait_for_state(&first, StoreState::Reached).await;
    wait_for_state(&start(0xa), StoreState::Reached).await;
    let (copy, minute) = (start(0xb), std::time::Duration::from_secs(60));
    for is_frozen in [false, true, false] {
        database.0.lock().is_frozen = is_frozen;
        tokio::time::sleep(minute).await;
    }
    let status = copy.status().borrow().clone();
    assert!(status.id.is_none() && status.reason.unwrap().contains("@0000a"));

    drop(first);
    tokio::time::sleep(minute).await;
    assert_eq!(copy.status().borrow().state, StoreState::Reached);
}
