//! The database is unavailable, and returns.

use super::memory::Memory;
use super::{PARTITION, broker};
use crate::conformance::{eventually, wait_for_state};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::store::StoreState;
use tidemill_runtime::health::Affected;
use tidemill_store::conformance::{
    append, committed, numbers, read_to_end, start_append, start_built, within,
};
use tidemill_store::logs::{Logs, StreamName};
use tidemill_store::{AppendError, ReadError, Sequence};
use tokio::time::{sleep, timeout};

const MINUTE: Duration = Duration::from_secs(60);

fn reports(store: &dyn Logs, text: &str) -> bool {
    store.troubles().iter().any(|trouble| trouble.reason.contains(text))
}

#[tokio::test(start_paused = true)]
async fn an_unreplicated_record_is_neither_acknowledged_nor_read() {
    let database = Memory::default();
    let (store, log) = broker(&database).await;
    let replica = database.0.lock().clone();
    database.0.lock().has_no_replica = true;

    let mut appended = start_append(&*log, PARTITION, "0");

    assert!(timeout(MINUTE, &mut appended).await.is_err());
    assert_eq!(database.0.lock().partitions.values().next().unwrap().0.end, 1);
    assert!(matches!(log.reader(PARTITION, 0).next().await, Err(ReadError::Unavailable { .. })));
    assert!(log.bounds(PARTITION).await.is_err());
    assert_eq!(store.status().borrow().state, StoreState::TooFewReplicas);
    *database.0.lock() = replica;
    assert_eq!(committed(appended).await, 0);
    assert_eq!(numbers(&read_to_end(&mut *log.reader(PARTITION, 0)).await.0), [0]);
}

#[tokio::test(start_paused = true)]
async fn appends_wait_while_a_setting_is_refused() {
    // Either the periodic check or the heartbeat sees the setting first.
    for (half_seconds, checks_on_connect) in (0..20).flat_map(|time| [(time, false), (time, true)]) {
        let database = Memory::default();
        database.0.lock().checks_on_connect = checks_on_connect;
        let (store, log) = broker(&database).await;
        store.set_installation(1);
        append(&*log, PARTITION, "0").await;
        sleep(Duration::from_millis(500 * half_seconds)).await;
        database.0.lock().refusal = Some("set fsync to on".to_owned());
        wait_for_state(&store, StoreState::Refused).await;

        let mut appended = start_append(&*log, PARTITION, "1");

        assert!(timeout(MINUTE, &mut appended).await.is_err());
        assert!(reports(&*store, "memory: set fsync to on"));
        database.0.lock().refusal = None;
        assert_eq!(committed(appended).await, 1);
        eventually("health", async || store.troubles().is_empty()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn abandoned_appends_fail_and_the_next_producer_continues() {
    let database = Memory::default();
    let (store, log) = broker(&database).await;
    database.0.lock().is_frozen = true;
    let sent = start_append(&*log, PARTITION, "0");
    wait_for_state(&store, StoreState::Unreachable).await;
    let stream = Arc::clone(&store).open_stream(StreamName::parse("chat").unwrap(), 1).await.unwrap();
    let pending = [sent, start_append(&*log, PARTITION, "1"), start_append(&*stream, PARTITION, "2")];

    store.fail_pending_appends("cut off");

    for appended in pending {
        let expected = AppendError::ProducerFailed { reason: "cut off".to_owned() };
        assert_eq!(within("append", appended).await, Ok(Err(expected)));
    }
    database.0.lock().is_frozen = false;
    for log in [log, stream] {
        let appended = start_built(&*log, PARTITION, &mut |place| {
            assert_eq!(place, Sequence { producer: 2, sequence: 0 });
            Bytes::new()
        });
        assert_eq!(committed(appended).await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn closing_during_an_outage_fails_the_pending_appends() {
    let database = Memory::default();
    let (store, log) = broker(&database).await;
    database.0.lock().is_frozen = true;
    let appended = start_append(&*log, PARTITION, "0");

    within("close", store.close()).await;

    assert_eq!(within("append", appended).await, Ok(Err(AppendError::Closed)));
}

#[tokio::test(start_paused = true)]
async fn a_stream_with_other_partitions_is_reported_and_blocks_no_other_log() {
    let (database, name) = (Memory::default(), StreamName::parse("chat").unwrap());
    let ((first, _), (second, log)) = (broker(&database).await, broker(&database).await);
    append(&*Arc::clone(&first).open_stream(name.clone(), 2).await.unwrap(), PARTITION, "0").await;

    let stream = Arc::clone(&second).open_stream(name, 3).await.unwrap();

    assert!(timeout(MINUTE, start_append(&*stream, PARTITION, "1")).await.is_err());
    assert!(reports(&*second, "stream chat: its log has 2 partitions"));
    assert_eq!(append(&*log, PARTITION, "2").await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_status_shows_a_full_store_although_the_probe_succeeds() {
    let database = Memory::default();
    let (store, log) = broker(&database).await;
    database.0.lock().is_full = true;

    let appended = start_append(&*log, PARTITION, "0");

    assert_eq!(wait_for_state(&store, StoreState::Refused).await.reason.unwrap(), "no space");
    let troubles: Vec<_> = store.troubles().into_iter().map(|trouble| trouble.affected).collect();
    assert_eq!(troubles, [Affected::Appends]);
    database.0.lock().is_full = false;
    committed(appended).await;
    wait_for_state(&store, StoreState::Reached).await;
}

#[tokio::test(start_paused = true)]
async fn slow_reads_get_a_longer_timeout_and_failing_reads_are_reported() {
    let database = Memory::default();
    let (store, log) = broker(&database).await;
    append(&*log, PARTITION, "0").await;
    database.0.lock().read_time = Duration::from_secs(8);

    for succeeds in [false, true, true] {
        assert_eq!(log.reader(PARTITION, 0).next().await.is_ok(), succeeds);
        // A fast call on the same lane
        read_to_end(&mut *log.reader(PARTITION, 1)).await;
    }

    database.0.lock().read_time = MINUTE;
    for _ in 0..2 {
        assert!(log.reader(PARTITION, 0).next().await.is_err());
    }
    assert!(reports(&*store, "read timed out"));
}
