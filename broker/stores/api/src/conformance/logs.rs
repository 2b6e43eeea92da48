//! Promises about several logs in one storage.

use super::{
    Handles, Store, append, append_numbers, numbers, read_to_end, start_append, start_built, within,
};
use crate::logs::{LogId, Logs, OpenLogError, StreamName};
use crate::{AppendError, Bounds, Log, ReadError, Sequence};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::Partition;

const PARTITION: Partition = Partition(1);

pub(super) fn stream(name: &str) -> LogId {
    LogId::Stream(named(name))
}

fn named(name: &str) -> StreamName {
    StreamName::parse(name).expect("the test has a valid name")
}

pub(super) async fn open(logs: &Arc<dyn Logs>, id: LogId) -> Arc<dyn Log> {
    let opening = match id {
        LogId::Cluster | LogId::Backlog => Arc::clone(logs).open_log(id),
        LogId::Stream(name) => Arc::clone(logs).open_stream(name, 2),
    };
    let log = within("open", opening).await.expect("the log can be opened");
    let served = async {
        while let Err(ReadError::Unavailable { .. }) = log.bounds(PARTITION).await {
            tokio::task::yield_now().await;
        }
    };
    within("bounds", served).await;
    log.admit(PARTITION);
    log
}

async fn bounds(log: &dyn Log) -> Bounds {
    within("bounds", log.bounds(PARTITION)).await.expect("bounds can be asked")
}

pub(super) async fn contents(log: &dyn Log) -> Vec<u32> {
    let Bounds { start, .. } = bounds(log).await;
    numbers(&read_to_end(&mut *log.reader(PARTITION, start)).await.0)
}

/// Offsets, records, floors and ends of one log do not depend on what happens to another, in the same partition.
pub async fn two_logs_do_not_disturb_each_other(store: &dyn Store) {
    let Handles { logs, log: cluster, .. } = store.open().await;
    let orders = open(&logs, stream("orders")).await;
    let empty = bounds(&*orders).await;

    let in_cluster = append_numbers(&*cluster, PARTITION, 0..30).await;
    assert_eq!(bounds(&*orders).await, empty, "appends to one log do not move the end of the other");
    let in_orders = append_numbers(&*orders, PARTITION, 100..110).await;
    within("trim", cluster.trim(PARTITION, in_cluster[20])).await.expect("the log can be trimmed");

    assert_eq!(in_orders[0], in_cluster[0], "each log counts its offsets from the same beginning");
    assert_eq!(bounds(&*orders).await.start, empty.start, "a trim of one log leaves the other as it is");
    assert_eq!(contents(&*cluster).await, (20..30).collect::<Vec<_>>());
    assert_eq!(contents(&*orders).await, (100..110).collect::<Vec<_>>());
    within("trim", orders.trim(PARTITION, in_orders[5])).await.expect("the log can be trimmed");
    assert_eq!(contents(&*cluster).await, (20..30).collect::<Vec<_>>());
    assert_eq!(contents(&*orders).await, (105..110).collect::<Vec<_>>());
}

/// What was committed and trimmed in each log is so after a restart, and each goes on from its own end.
pub async fn each_log_keeps_its_own_records_and_bounds_over_a_restart(store: &dyn Store) {
    let handles = store.open().await;
    let ids = [LogId::Cluster, stream("orders"), stream("invoices"), LogId::Backlog];
    let mut before = Vec::new();
    for (id, first) in ids.iter().zip([0, 100, 200, 300]) {
        let log = open(&handles.logs, id.clone()).await;
        let offsets = append_numbers(&*log, PARTITION, first..first + 10).await;
        let floor = offsets[usize::try_from(first / 100).expect("it is small")];
        within("trim", log.trim(PARTITION, floor)).await.expect("the log can be trimmed");
        before.push((contents(&*log).await, bounds(&*log).await));
    }
    drop(handles);

    let logs = store.restart().await.logs;

    for (id, (records, old)) in ids.into_iter().zip(before) {
        let log = open(&logs, id.clone()).await;
        assert_eq!(contents(&*log).await, records, "{id}");
        assert_eq!(bounds(&*log).await, old, "{id}");
        assert!(append(&*log, PARTITION, "1000").await >= old.end, "{id}");
    }
}

/// Two handles of one broker are the same appender: sequence numbers go on, whoever appends.
pub async fn a_log_that_is_open_is_not_opened_again(store: &dyn Store) {
    let logs = store.open().await.logs;
    for id in [LogId::Cluster, stream("orders")] {
        let (one, other) = tokio::join!(open(&logs, id.clone()), open(&logs, id.clone()));
        let mut sequences = Vec::new();
        for log in [&one, &other, &one] {
            let build = &mut |sequence: Sequence| {
                sequences.push(sequence.sequence);
                Bytes::from_static(b"7")
            };
            super::committed(start_built(&**log, PARTITION, build)).await;
        }
        assert_eq!(sequences, [0, 1, 2], "{id}");
    }
}

/// Closing ends all logs, and none can be opened behind it.
pub async fn a_closed_storage_opens_no_log_and_takes_no_append(store: &dyn Store) {
    let Handles { logs, log: cluster, .. } = store.open().await;
    let orders = open(&logs, stream("orders")).await;
    append(&*orders, PARTITION, "1").await;

    within("close", logs.close()).await;

    for log in [&cluster, &orders] {
        let answer = within("append", start_append(&**log, PARTITION, "2")).await;
        assert_eq!(answer.expect("every append is answered"), Err(AppendError::Closed));
    }
    for id in [LogId::Cluster, stream("orders"), stream("invoices")] {
        let refused = within("open", Arc::clone(&logs).open_log(id)).await;
        assert!(matches!(refused, Err(OpenLogError::Closed)), "{:?}", refused.err());
    }
}

/// What is in trouble is told only while it is.
pub async fn a_storage_that_has_committed_everything_is_in_no_trouble(store: &dyn Store) {
    let Handles { logs, log, .. } = store.open().await;
    append_numbers(&*log, PARTITION, 0..10).await;

    let healthy = async {
        let mut every = tokio::time::interval(Duration::from_millis(10));
        while !logs.troubles().is_empty() {
            every.tick().await;
        }
    };
    within("no trouble", healthy).await;
}

/// The cluster has more partitions.
pub async fn streams_have_their_own_partitions_and_are_read_side_by_side(store: &dyn Store) {
    let logs = store.open().await.logs;
    let (one, other) = tokio::join!(open(&logs, stream("chat")), open(&logs, stream("chat.7")));
    let mut readers = [one.reader(PARTITION, 0), other.reader(PARTITION, 0)];

    tokio::join!(append(&*one, PARTITION, "1"), append(&*other, PARTITION, "2"));
    let beyond = within("append", start_append(&*one, Partition(2), "3")).await;

    assert!(matches!(beyond, Ok(Err(AppendError::Refused { .. }))), "{beyond:?}");
    for (reader, number) in readers.iter_mut().zip([1, 2]) {
        assert_eq!(numbers(&super::read_records(&mut **reader, 1).await), [number]);
    }
}

/// Deleting can be repeated, also of a stream that never was.
pub async fn a_deleted_stream_ends_its_readers_and_appends_and_the_others_go_on(store: &dyn Store) {
    let logs = store.open().await.logs;
    let (former, next) = tokio::join!(open(&logs, stream("chat")), open(&logs, stream("chat.7")));
    append(&*former, PARTITION, "1").await;
    let mut reader = former.reader(PARTITION, 0);
    read_to_end(&mut *reader).await;

    let delete = async {
        for name in ["chat", "chat", "unknown"] {
            within("delete", Arc::clone(&logs).delete_stream(named(name))).await.expect("it can be deleted");
        }
    };
    let (read, ()) = tokio::join!(within("read", reader.next()), delete);

    assert_eq!(read, Err(ReadError::Closed));
    assert_eq!(within("append", start_append(&*former, PARTITION, "2")).await, Ok(Err(AppendError::Closed)));
    append(&*next, PARTITION, "3").await;
    assert_eq!(contents(&*next).await, [3]);
}
