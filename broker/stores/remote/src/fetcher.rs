//! Combines the requests of all readers into few calls, and returns only confirmed data.
//!
//! Readers at the end of a partition share one lane. Readers with a backlog use the pool, so they do not delay the others.

use crate::adapter::{CallError, LogPartition, Page, Read};
use crate::lane::{Lane, Pool};
use crate::log_state::{LogState, MISSING, unavailable};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::ReadError;
use tokio::sync::{Notify, oneshot};

/// How often waiting readers check for records without a hint.
const POLL_EVERY: Duration = Duration::from_millis(250);
const TAIL_READS_MAX: usize = 1_024;
const BACKLOG_READS_MAX: usize = 64;

/// Determines when a request is sent, and on which lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Always confirmed, because a former primary would report an end that is too low.
    Bounds,
    /// The position may be far from the end.
    Backlog,
    /// The position is near the end.
    Tail,
    /// The position was the end after this number of hints. The response is sent when the end has moved.
    Wait { hints: u64 },
}

pub(crate) struct Fetched {
    pub(crate) page: Page,
    /// The number of hints before the page was read.
    pub(crate) hints: u64,
}

pub(crate) type Fetch = BoxFuture<'static, Result<Fetched, ReadError>>;

struct Request {
    log: Arc<LogState>,
    at: LogPartition,
    from: Offset,
    bytes: usize,
    mode: Mode,
    /// A poll interval has ended since the last read.
    is_polled: bool,
    response: oneshot::Sender<Result<Fetched, ReadError>>,
}

impl Request {
    fn is_due(&self) -> bool {
        let Mode::Wait { hints } = self.mode else { return true };
        let partition = self.at.partition;
        self.is_polled || self.log.hints(partition) != hints || self.log.confirmed_end(partition) > self.from
    }

    fn to_read(&self, known_end: Offset) -> Read {
        let asks_for_end = self.mode == Mode::Bounds || self.mode == Mode::Backlog && self.from >= known_end;
        Read {
            at: self.at,
            from: self.from,
            bytes: self.bytes,
            confirmed_end: (!asks_for_end).then_some(known_end),
        }
    }
}

/// Has one request for each caller that waits.
#[derive(Default)]
struct Queue {
    requests: Mutex<Vec<Request>>,
    changed: Notify,
}

impl Queue {
    fn push(&self, request: Request) {
        self.requests.lock().push(request);
        self.changed.notify_one();
    }

    /// Waits for requests that are due. Cancel-safe.
    async fn take(&self, limit: usize) -> Vec<Request> {
        loop {
            let due: Vec<_> = {
                let mut requests = self.requests.lock();
                requests
                    .retain(|request| !request.response.is_closed() && !request.log.closed.is_cancelled());
                requests.extract_if(.., |request| request.is_due()).take(limit).collect()
            };
            if !due.is_empty() {
                return due;
            }
            self.changed.notified().await;
        }
    }
}

#[derive(Default)]
pub(crate) struct Fetcher {
    tail: Queue,
    backlog: Queue,
}

impl Fetcher {
    /// Reads about `bytes` of the entries that end above `from`.
    pub(crate) fn fetch(
        self: &Arc<Self>,
        log: &Arc<LogState>,
        partition: Partition,
        from: Offset,
        bytes: usize,
        mode: Mode,
    ) -> Fetch {
        let (fetcher, log) = (Arc::clone(self), Arc::clone(log));
        async move {
            let (at, closed) = (log.locate(partition).await?, log.closed.clone());
            let (response, fetched) = oneshot::channel();
            let queue = if mode == Mode::Backlog { &fetcher.backlog } else { &fetcher.tail };
            let from = from.min(crate::adapter::NUMBER_MAX);
            queue.push(Request { log, at, from, bytes, mode, is_polled: false, response });
            closed.run_until_cancelled(fetched).await.and_then(Result::ok).unwrap_or(Err(ReadError::Closed))
        }
        .boxed()
    }

    /// Call it after a hint, or when a confirmed end has increased.
    pub(crate) fn wake(&self) {
        self.tail.changed.notify_one();
    }

    pub(crate) async fn serve_tail(&self, mut lane: Lane) {
        let mut polls = tidemill_runtime::tick::every(POLL_EVERY);
        loop {
            tokio::select! {
                biased;
                _ = polls.tick() => self.tail.requests.lock().iter_mut().for_each(|one| one.is_polled = true),
                requests = self.tail.take(TAIL_READS_MAX) => self.serve(&mut lane, requests).await,
            }
        }
    }

    pub(crate) async fn serve_backlog(&self, pool: &Pool) {
        loop {
            let requests = self.backlog.take(BACKLOG_READS_MAX).await;
            self.serve(&mut *pool.lane().await, requests).await;
        }
    }

    async fn serve(&self, lane: &mut Lane, requests: Vec<Request>) {
        let hints: Vec<_> = requests.iter().map(|request| request.log.hints(request.at.partition)).collect();
        let pages = read(lane, &requests).await;
        for ((request, page), hints) in requests.into_iter().zip(pages).zip(hints) {
            let (partition, end) = (request.at.partition, page.as_ref().ok().map(|page| page.bounds.end));
            if end.is_some_and(|end| request.log.confirm(partition, end)) {
                self.wake();
            }
            if matches!(request.mode, Mode::Wait { .. }) && end == Some(request.from) {
                self.tail.push(Request { mode: Mode::Wait { hints }, is_polled: false, ..request });
            } else {
                let fetched = page.map(|page| Fetched { page, hints });
                // The reader may have been dropped.
                drop(request.response.send(fetched.map_err(|error| unavailable(partition, error))));
            }
        }
    }
}

/// Makes one call, and returns a result for each request.
async fn read(lane: &mut Lane, requests: &[Request]) -> Vec<Result<Page, CallError>> {
    let ends: Vec<_> =
        requests.iter().map(|request| request.log.confirmed_end(request.at.partition)).collect();
    let reads: Vec<_> = requests.iter().zip(&ends).map(|(request, end)| request.to_read(*end)).collect();
    let pages = match lane.call("read", &reads, |to, call, reads| to.read(call, reads)).await {
        Ok(pages) => pages,
        Err(error) => return vec![Err(error); requests.len()],
    };
    assert_eq!(pages.len(), reads.len(), "an adapter responds to each read");
    let check = |((page, read), known_end): ((Option<Page>, &Read), Offset)| {
        let page = page.ok_or_else(|| CallError::Unusable(MISSING.to_owned()))?;
        if read.needs_confirmation(page.bounds.end) {
            lane.confirm();
        }
        if page.bounds.end < known_end {
            // This is a former primary, or the store has lost records. The check of a new connection decides which.
            lane.session.reset_connections();
            return Err(CallError::Changed);
        }
        Ok(page)
    };
    pages.into_iter().zip(&reads).zip(ends).map(check).collect()
}
