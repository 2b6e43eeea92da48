//! When readers get new records, how many calls that takes, and how long obsolete records stay readable.

use super::memory::Memory;
use super::{PARTITION, broker};
use crate::conformance::cleaning::retain;
use futures::future::select_all;
use std::time::Duration;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_store::ReadEvent;
use tidemill_store::conformance::{append, committed, next, numbers, read_records, read_to_end};
use tidemill_store::state::State;
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn a_record_of_a_peer_is_read_immediately_with_a_hint_and_within_250_ms_without() {
    let database = Memory::default();
    let ((writer, appended), (store, read)) = (broker(&database).await, broker(&database).await);
    let mut reader = read.reader(Partition(2), 0);

    for (has_hint, limit_ms) in [(false, 251), (true, 0)] {
        read_to_end(&mut *reader).await;
        append(&*appended, Partition(2), "0").await;
        let started = Instant::now();
        writer.appended().await.into_iter().filter(|_| has_hint).for_each(|hint| store.wake(hint));
        read_records(&mut *reader, 1).await;
        assert!(started.elapsed().as_millis() <= limit_ms, "{:?}", started.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn idle_readers_share_their_calls() {
    let database = Memory::default();
    let (_store, log) = broker(&database).await;
    let mut readers: Vec<_> = (0..200).map(|number| log.reader(Partition(number % 4), 0)).collect();
    for reader in &mut readers {
        read_to_end(&mut **reader).await;
    }
    database.0.lock().calls = 0;

    let waiting = select_all(readers.iter_mut().map(|reader| reader.next()));
    assert!(timeout(Duration::from_secs(10), waiting).await.is_err());

    let calls = database.0.lock().calls;
    assert!((45..60).contains(&calls), "{calls} calls in 10 s");
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_paused_does_not_yield_an_outdated_end() {
    let (_store, log) = broker(&Memory::default()).await;
    append(&*log, PARTITION, "0").await;
    let mut reader = log.reader(PARTITION, 0);
    read_records(&mut *reader, 1).await;

    append(&*log, PARTITION, "1").await;

    assert!(
        matches!(reader.next_of(&[1]).await, Ok(ReadEvent::Records(records)) if numbers(&records) == [1])
    );
    assert_eq!(next(&mut *reader).await, ReadEvent::End(2));
}

#[tokio::test(start_paused = true)]
async fn a_retained_message_stays_for_15_minutes_after_its_replacement() {
    let (store, _) = broker(&Memory::default()).await;
    let (log, _owner) = (store.retained(), store.open(PartitionGroup(0), vec![PARTITION]).await.unwrap());
    let stored_after = async |minutes| {
        sleep(Duration::from_mins(minutes)).await;
        numbers(&read_to_end(&mut *log.reader(PARTITION, 0)).await.0)
    };
    committed(retain(&*log, "a", false, 0)).await;
    assert_eq!(stored_after(20).await, [0]);

    committed(retain(&*log, "a", true, 1)).await;

    assert_eq!(stored_after(14).await, [0, 1]);
    assert_eq!(stored_after(2).await, [1]);
}
