//! Single calls in the orders that a slow network produces. Each call has its own connection.

use super::{Fixture, settings};
use crate::adapter::{
    Append, Call, CallError, Changes, Connection, LogKey, LogPartition, NUMBER_MAX, NewEntry, Ownership,
    Page, Read, Reply, StoreRecord,
};
use bytes::Bytes;
use futures::FutureExt;
use std::task::Poll;
use tidemill_core::partition::{Offset, Partition, PartitionGroup};
use tidemill_store::{Bounds, LEAP};

const EPOCH: u64 = NUMBER_MAX - 1;
const PROCESS: u64 = NUMBER_MAX - 2;
const AT: LogPartition = LogPartition { log: LogKey::MESSAGES, partition: Partition(1) };

fn record(epoch: u64) -> StoreRecord {
    StoreRecord { epoch, document: format!(r#"{{"epoch": {epoch}}}"#) }
}

fn call(lane: u8, number: u64) -> Call {
    Call { epoch: EPOCH, process: PROCESS, lane, number, confirmed: 0 }
}

fn ends(page: &Page) -> Vec<Offset> {
    page.entries.iter().map(|entry| entry.end).collect()
}

impl Fixture {
    async fn connect(&self) -> Box<dyn Connection> {
        let mut connection = self.adapter.connect().await.expect("the server runs");
        connection.inspect(PROCESS).await.expect("the server is usable");
        connection
    }

    async fn create(&self, epoch: u64) {
        assert_eq!(self.connect().await.create(&record(epoch), settings().partitioning).await, Ok(()));
    }

    /// Appends one entry with 10 offsets and 100 bytes.
    async fn append(&self, call: Call) -> Result<Option<Offset>, CallError> {
        let entries = vec![NewEntry { count: 10, bytes: vec![7; 100].into() }];
        Ok(self.connect().await.append(call, &[Append { at: AT, entries }]).await?[0])
    }

    async fn read(&self, call: Call, from: Offset, bytes: usize) -> Page {
        let pages =
            self.connect().await.read(call, &[Read { at: AT, from, bytes, confirmed_end: None }]).await;
        pages.expect("the read succeeds").remove(0).expect("the partition exists")
    }
}

pub async fn a_repeated_or_delayed_append_is_stored_once(fixture: &Fixture) {
    fixture.create(EPOCH).await;

    assert_eq!(fixture.append(call(1, 1)).await, Ok(Some(0)));
    assert_eq!(fixture.append(Call { process: 5, ..call(1, 1) }).await, Ok(Some(10)));
    assert_eq!(fixture.append(call(1, 1)).await, Ok(Some(0)));
    assert_eq!(fixture.append(call(1, 3)).await, Ok(Some(20)));
    for delayed in [1, 2] {
        let result = fixture.append(call(1, delayed)).await;
        assert!(matches!(result, Err(CallError::Unknown(_))), "{result:?}");
    }

    assert_eq!(ends(&fixture.read(call(2, 1), 0, 1_000).await), [10, 20, 30]);
}

pub async fn a_repeated_or_delayed_commit_is_applied_once(fixture: &Fixture) {
    fixture.create(EPOCH).await;
    let owner = |token| Ownership { group: PartitionGroup(1), token };
    let entry = |number: u64| vec![(Bytes::from("\0\x01key"), Bytes::from(number.to_string()))];
    let commit = async |call, number| {
        let changes = Changes { number, puts: entry(number), ..Changes::default() };
        fixture.connect().await.commit(call, owner(NUMBER_MAX), &changes).await
    };
    let fence =
        async |call, token| fixture.connect().await.fence(call, owner(token)).await.map(|last| last.number);
    let load = async |call, token| fixture.connect().await.load(call, owner(token), None).await;

    assert_eq!(fence(call(3, 1), NUMBER_MAX).await, Ok(0));
    assert_eq!(commit(call(3, 2), 1).await, Ok(()));
    assert_eq!(commit(call(4, 1), 1).await, Ok(()));
    assert_eq!(commit(call(3, 3), 2).await, Ok(()));
    assert_eq!(commit(call(5, 1), 1).await, Err(CallError::Fenced));
    assert_eq!(fence(call(3, 4), NUMBER_MAX - 1).await, Ok(2));

    assert_eq!(commit(call(3, 5), 3).await, Err(CallError::Fenced));
    assert_eq!(load(call(3, 6), NUMBER_MAX).await, Err(CallError::Fenced));
    assert_eq!(load(call(3, 7), NUMBER_MAX - 1).await.map(|page| page.entries), Ok(entry(2)));
}

pub async fn a_delayed_fence_does_not_replace_a_later_owner(fixture: &Fixture) {
    fixture.create(EPOCH).await;
    let owner = |token| Ownership { group: PartitionGroup(1), token };
    let mut slow = fixture.connect().await;
    // This call opens the sockets and prepares the statements, so the next call starts with the read of the token.
    slow.fence(call(3, 1), owner(1)).await.expect("the group has no other owner");
    let mut delayed = slow.fence(call(3, 2), owner(2));
    wait_for_first_response(&mut delayed).await;

    let mut later = fixture.connect().await;
    later.fence(call(4, 1), owner(3)).await.expect("the token is unchanged");
    let result = delayed.await;

    assert!(matches!(result, Err(CallError::Unknown(_))), "{result:?}");
    let changes = Changes { number: 1, ..Changes::default() };
    assert_eq!(later.commit(call(4, 2), owner(3), &changes).await, Ok(()));
}

/// Sends the first request of a call, and returns when its response wakes the task. The second request is not sent.
///
/// It needs a runtime with one thread, which reports no response until this task yields.
async fn wait_for_first_response<T>(reply: &mut Reply<'_, T>) {
    // A client library can need several polls to pass a request to its socket.
    assert!((0..4).all(|_| reply.now_or_never().is_none()), "the call needs a response");
    let mut reply = Some(reply);
    std::future::poll_fn(|context| {
        let Some(reply) = reply.take() else { return Poll::Ready(()) };
        assert!(reply.as_mut().poll(context).is_pending(), "the call needs a response");
        Poll::Pending
    })
    .await;
}

pub async fn a_lane_detects_a_rollback_and_another_epoch(fixture: &Fixture) {
    fixture.create(EPOCH).await;
    let ping = async |epoch, number, confirmed| {
        fixture.connect().await.ping(Call { epoch, confirmed, ..call(Call::PROBE_LANE, number) }).await
    };

    assert_eq!(ping(EPOCH, 4, 0).await, Ok(()));
    assert_eq!(ping(EPOCH, 5, 4).await, Ok(()));
    assert_eq!(ping(EPOCH, 7, 6).await, Err(CallError::Changed));
    assert_eq!(ping(EPOCH - 1, 8, 5).await, Err(CallError::Changed));

    for (process, number) in [(PROCESS, 5), (PROCESS - 1, 0)] {
        assert_eq!(fixture.connect().await.inspect(process).await.map(|found| found.lanes[0]), Ok(number));
    }
}

pub async fn a_store_is_created_and_replaced_once(fixture: &Fixture) {
    let stored = async || fixture.connect().await.inspect(PROCESS).await.map(|found| found.record);
    assert_eq!(stored().await, Ok(None));
    tokio::join!(fixture.create(EPOCH), fixture.create(EPOCH));
    assert_eq!(fixture.append(call(1, 1)).await, Ok(Some(0)));
    fixture.create(5).await;
    assert_eq!(stored().await, Ok(Some(record(EPOCH))));

    for epoch in [6, 7] {
        assert_eq!(fixture.connect().await.replace(EPOCH, &record(epoch)).await, Ok(()));
    }

    assert_eq!(stored().await, Ok(Some(record(6))));
    let first = fixture.append(Call { epoch: 6, ..call(1, 2) }).await.ok().flatten().expect("it is appended");
    assert!(first == 2 * LEAP || first == 10 && fixture.adapter.capabilities().reuses_offsets, "{first}");
    assert_eq!(ends(&fixture.read(Call { epoch: 6, ..call(2, 1) }, 0, 1_000).await), [10, first + 10]);
}

pub async fn a_record_is_rewritten_once_and_the_offsets_continue(fixture: &Fixture) {
    fixture.create(EPOCH).await;
    assert_eq!(fixture.append(call(1, 1)).await, Ok(Some(0)));

    for epoch in [6, 7] {
        assert_eq!(fixture.connect().await.rewrite(EPOCH, &record(epoch)).await, Ok(()));
    }

    assert_eq!(fixture.connect().await.inspect(PROCESS).await.map(|found| found.record), Ok(Some(record(6))));
    assert_eq!(fixture.append(Call { epoch: 6, ..call(1, 2) }).await, Ok(Some(10)));
}

pub async fn pages_respect_their_limits(fixture: &Fixture) {
    fixture.create(EPOCH).await;
    for number in 0..4 {
        assert_eq!(fixture.append(call(1, number + 1)).await, Ok(Some(number * 10)));
    }

    let cases: [(_, _, &[Offset]); _] =
        [(0, 0, &[]), (9, 1, &[10]), (10, 150, &[20, 30]), (25, 999, &[30, 40])];
    for ((from, bytes, expected), number) in cases.into_iter().zip(1..) {
        let page = fixture.read(call(2, number), from, bytes).await;
        assert_eq!((page.bounds, &*ends(&page)), (Bounds { start: 0, end: 40 }, expected));
        assert!(bytes == 0 || page.is_partial != expected.contains(&40), "from {from}");
    }
}
