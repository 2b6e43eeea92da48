//! A log behaves as its [`Capabilities`](crate::Capabilities) and its [`LocalRecovery`](crate::LocalRecovery) declare.

use super::{Store, append, append_numbers, logs, numbers, read_records, start_append, start_built, within};
use crate::truncation::{LogEnd, Search, find_first_unread, probe_end, reconcile};
use crate::{AppendError, Bounds, Log, Loss, ReadError};
use bytes::Bytes;
use tidemill_core::partition::Partition;

const PARTITION: Partition = Partition(1);

async fn bounds(log: &dyn Log) -> Bounds {
    within("bounds", log.bounds(PARTITION)).await.expect("the log has bounds")
}

pub async fn a_second_broker_is_a_separate_writer_or_the_log_has_local_recovery(store: &dyn Store) {
    let first = store.open().await.log;
    assert_eq!(first.local_recovery().is_none(), first.capabilities().multi_writer);
    if !first.capabilities().multi_writer {
        return;
    }
    let second = store.open().await.log;
    append(&*first, PARTITION, "0").await;

    let appended = start_built(&*second, PARTITION, &mut |place| place.sequence.to_string().into());
    super::committed(appended).await;

    for log in [first, second] {
        assert_eq!(numbers(&read_records(&mut *log.reader(PARTITION, 0), 2).await), [0, 0]);
    }
}

/// A second broker plays the administrator who deletes records.
pub async fn records_disappear_only_with_external_deletion(store: &dyn Store) {
    let log = store.open().await.log;
    let offsets = append_numbers(&*log, PARTITION, 0..5).await;
    if !log.capabilities().external_deletion {
        drop(log);
        let log = store.restart().await.log;
        return assert_eq!(numbers(&read_records(&mut *log.reader(PARTITION, 0), 5).await), [0, 1, 2, 3, 4]);
    }

    within("trim", store.open().await.log.trim(PARTITION, offsets[3])).await.expect("the log can be trimmed");

    let error = within("read", log.reader(PARTITION, 0).next()).await.expect_err("the record is deleted");
    assert_eq!(log.capabilities().classify(&error), crate::ReadFault::Deleted { start: offsets[3] });
    assert_eq!(numbers(&read_records(&mut *log.reader(PARTITION, offsets[3]), 2).await), [3, 4]);
}

pub async fn offsets_are_reused_only_if_declared(store: &dyn Store) {
    let log = store.open().await.log;
    let offsets = append_numbers(&*log, PARTITION, 0..9).await;
    let (end, reuses_offsets) = (bounds(&*log).await.end, log.capabilities().reuses_offsets);
    drop(log);
    let is_truncated = store.truncate(PARTITION, offsets[2]);
    let log = store.restart().await.log;

    let found = within("reconcile", reconcile(&*log, PARTITION, end, Loss::Accepted)).await;
    let append = |done| log.append(PARTITION, &mut |_| Bytes::from_static(b"99"), done);
    let new_end = within("probe", probe_end(append)).await.expect("appends are committed");
    let search = |search| {
        find_first_unread(&*log, PARTITION, 0..end.min(new_end), search, |record| record.bytes != "99")
    };
    let unread = within("search", search(Search::Binary)).await.expect("the log can be read");
    assert_eq!(within("search", search(Search::Linear)).await, Ok(unread));

    if is_truncated && reuses_offsets {
        assert_eq!(found, Ok(LogEnd::MaybeTruncated));
        assert!(new_end < end && unread.is_some_and(|at| offsets[1] < at && at <= offsets[2]), "{unread:?}");
    } else {
        assert_eq!((found, unread), (Ok(LogEnd::Consistent), None));
        assert!(new_end >= end + 2);
    }
}

pub async fn a_foreign_record_hides_no_later_one(store: &dyn Store) {
    let log = store.open().await.log;
    if !log.capabilities().foreign_records {
        return;
    }
    let foreign = Bytes::from_static(b"\xff{\"not\": \"a record\"}");

    append(&*store.open().await.log, PARTITION, foreign.clone()).await;
    append(&*log, PARTITION, "1").await;

    let records = read_records(&mut *log.reader(PARTITION, 0), 2).await;
    assert_eq!((&records[0].bytes, numbers(&records[1..])), (&foreign, vec![1]));
}

pub async fn a_rejected_partition_takes_no_append_until_it_is_admitted(store: &dyn Store) {
    let log = store.open().await.log;
    let Some(recovery) = log.local_recovery() else { return };
    recovery.admit(PARTITION);
    append(&*log, PARTITION, "0").await;

    recovery.reject(PARTITION, "it is corrupt");
    let answer = within("append", start_append(&*log, PARTITION, "1")).await;
    append(&*log, Partition(0), "other partitions continue").await;
    recovery.admit(PARTITION);
    append(&*log, PARTITION, "2").await;

    let Ok(Err(AppendError::Refused { partition, reason, .. })) = answer else { panic!("{answer:?}") };
    assert_eq!((partition, reason.as_str()), (PARTITION.0, "it is corrupt"));
    assert_eq!(numbers(&read_records(&mut *log.reader(PARTITION, 0), 2).await), [0, 2]);
}

pub async fn lost_offsets_are_skipped_only_if_the_loss_is_allowed(store: &dyn Store) {
    let log = store.open().await.log;
    let Some(recovery) = log.local_recovery() else { return };
    let offsets = append_numbers(&*log, PARTITION, 0..5).await;
    let before @ Bounds { start, end } = bounds(&*log).await;
    let until = end + 10;

    assert_eq!(within("skip", recovery.skip_lost(PARTITION, end, Loss::Foreseen)).await, Ok(()));
    assert_eq!(bounds(&*log).await, before);
    match within("skip", recovery.skip_lost(PARTITION, until, Loss::Foreseen)).await {
        Ok(()) => assert_eq!(bounds(&*log).await, Bounds { start, end: until }),
        Err(error) => {
            assert_eq!(error, ReadError::OutOfRange { partition: PARTITION.0, offset: until, start, end });
            assert_eq!(bounds(&*log).await, before);
        }
    }
    assert_eq!(within("skip", recovery.skip_lost(PARTITION, until, Loss::Accepted)).await, Ok(()));

    assert!(append(&*log, PARTITION, "5").await >= until);
    assert_eq!(numbers(&read_records(&mut *log.reader(PARTITION, offsets[0]), 6).await), [0, 1, 2, 3, 4, 5]);
}

/// The log decides whether its end moves.
pub async fn skipping_unsynced_offsets_loses_no_record_and_happens_once(store: &dyn Store) {
    append(&*logs::open(&store.open().await.logs, logs::stream("orders")).await, PARTITION, "1").await;
    let restarted = store.restart().await.logs;
    let log = logs::open(&restarted, logs::stream("orders")).await;
    if let Some(recovery) = log.local_recovery() {
        within("skip", recovery.skip_unsynced(PARTITION, 1)).await.expect("the end can be moved");
        let after = bounds(&*log).await;
        within("skip", recovery.skip_unsynced(PARTITION, 1)).await.expect("the end can be moved");
        within("sync", recovery.sync_state()).await.expect("the state can be synced");
        assert_eq!(bounds(&*log).await, after);
    }
    let end = bounds(&*log).await.end;

    assert!(append(&*log, PARTITION, "2").await >= end);
    assert_eq!(logs::contents(&*log).await, [1, 2]);
}
