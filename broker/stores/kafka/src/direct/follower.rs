//! The readers at the end of a log. They run a fetch only while their [`Tail`] needs one.

use super::DirectPath;
use super::tail::Tail;
use crate::reader::KafkaReader;
use crate::source::Source;
use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::{BoxStream, unfold};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_runtime::tick::every;
use tidemill_store::{LogReader, ReadError, ReadEvent};
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep};

/// How often the positions are compared with Kafka's end offsets. A lost offer delays its record by about this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A stream keeps an unfinished read, so an offer does not cancel it.
type Fetch = BoxStream<'static, Result<ReadEvent, ReadError>>;

/// What the followers of one log share.
pub(crate) struct Followers {
    path: Arc<DirectPath>,
    source: Arc<Source>,
    _checks: JoinSet<()>,
}

struct Follower {
    shared: Arc<Followers>,
    partition: Partition,
    tail: Arc<Mutex<Tail>>,
    fetch: Option<Fetch>,
    timer: Pin<Box<Sleep>>,
}

/// A follower's position before the end offset is requested.
struct EndCheck {
    partition: Partition,
    tail: Weak<Mutex<Tail>>,
    position: Offset,
}

impl Followers {
    pub(crate) fn start(path: &Arc<DirectPath>, source: &Arc<Source>) -> Arc<Self> {
        source.slots.keep_one_consumer();
        let mut checks = JoinSet::new();
        checks.spawn(check_until_closed(Arc::clone(path), Arc::clone(source)));
        Arc::new(Self { path: Arc::clone(path), source: Arc::clone(source), _checks: checks })
    }

    pub(crate) fn add(self: &Arc<Self>, partition: Partition, from: Offset) -> Box<dyn LogReader> {
        Box::new(Follower {
            shared: Arc::clone(self),
            partition,
            tail: self.path.follow(partition, from),
            fetch: Some(fetch(self.source.reader(partition, from))),
            timer: Box::pin(sleep(Duration::ZERO)),
        })
    }
}

async fn check_until_closed(path: Arc<DirectPath>, source: Arc<Source>) {
    let (mut closed, mut ticks) = (source.closed(), every(CHECK_INTERVAL));
    let checks = async {
        loop {
            ticks.tick().await;
            check_ends(&path, &source).await;
        }
    };
    tokio::select! {
        _ = closed.wait_for(|closed| *closed) => {}
        () = checks => {}
    }
    // Each fetch reports that the log is closed.
    path.require_fetches();
}

/// Finds lost offers and truncated partitions. A running fetch finds them itself.
pub(super) async fn check_ends(path: &DirectPath, source: &Source) {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for (partition, tail) in path.all_tails().into_iter().filter(|(_, tail)| !tail.lock().needs_fetch()) {
        let position = tail.lock().position();
        let check = EndCheck { partition, tail: Arc::downgrade(&tail), position };
        by_leader.entry(source.leaders.leader_of(partition)).or_default().push(check);
    }
    // With separate queries, a slow leader does not start fetches from the other leaders.
    join_all(by_leader.into_iter().map(|(leader, checks)| check_leader(source, leader, checks))).await;
}

async fn check_leader(source: &Source, leader: Option<i32>, checks: Vec<EndCheck>) {
    let ends = source.ends(checks.iter().map(|check| check.partition.0).collect()).await;
    if let Some(id) = leader.filter(|_| !ends.is_empty()) {
        source.leaders.record_response(id);
    }
    for EndCheck { partition, tail, position } in checks {
        let Some(tail) = tail.upgrade() else { continue };
        match ends.get(&partition.0) {
            Some(&end) if end == position => {}
            Some(&end) if end > position => Tail::update(&tail, |tail, _| tail.note_end(end)),
            Some(_) | None => Tail::update(&tail, Tail::require_fetch),
        }
    }
}

fn fetch(reader: KafkaReader) -> Fetch {
    unfold(reader, |mut reader| async move { Some((reader.next().await, reader)) }).boxed()
}

impl Follower {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<ReadEvent, ReadError>> {
        let Followers { path, source, .. } = &*self.shared;
        loop {
            let (mut tail, now) = (self.tail.lock(), Instant::now());
            let position = tail.position();
            if let Some(end) = tail.reused {
                let partition = self.partition.0;
                return Poll::Ready(Err(ReadError::OutOfRange {
                    partition,
                    offset: position,
                    start: 0,
                    end,
                }));
            }
            let records = tail.take(now);
            if !records.is_empty() {
                source.metrics().direct_records.inc_by(records.len() as u64);
                return Poll::Ready(Ok(ReadEvent::Records(records)));
            }
            tail.waker = Some(context.waker().clone());
            let (due, needs_fetch) = (tail.plan(now, path.is_complete()), tail.needs_fetch());
            drop(tail);

            let start = || fetch(source.reader(self.partition, position).at_end());
            self.fetch = needs_fetch.then(|| self.fetch.take().unwrap_or_else(start));
            match self.fetch.as_mut().map(|fetch| fetch.poll_next_unpin(context)) {
                Some(Poll::Ready(Some(Ok(event)))) => {
                    if let Some(event) = self.tail.lock().fetched(event) {
                        return Poll::Ready(Ok(event));
                    }
                }
                // The offers have overtaken the fetch, so the follower does not need that offset.
                Some(Poll::Ready(Some(Err(
                    ReadError::OutOfRange { offset, .. } | ReadError::Damaged { offset, .. },
                )))) if offset < position => {
                    self.fetch = Some(fetch(source.reader(self.partition, position)))
                }
                Some(Poll::Ready(Some(Err(error)))) => {
                    self.tail.lock().discard_offers(now);
                    return Poll::Ready(Err(error));
                }
                Some(Poll::Ready(None) | Poll::Pending) | None => {
                    let Some(due) = due else { return Poll::Pending };
                    // An early wake-up costs less than resetting the timer for each gap.
                    if self.timer.is_elapsed() || due < self.timer.deadline() {
                        self.timer.as_mut().reset(due);
                    }
                    ready!(self.timer.as_mut().poll(context));
                }
            }
        }
    }
}

impl LogReader for Follower {
    fn next(&mut self) -> BoxFuture<'_, Result<ReadEvent, ReadError>> {
        Box::pin(poll_fn(|context| self.poll_next(context)))
    }
}
