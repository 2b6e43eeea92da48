//! Numbered calls on one connection, and the pool of the lanes that have no fixed purpose.

use crate::adapter::{Call, CallError, Connection, LANES, Reply};
use crate::session::Session;
use parking_lot::Mutex;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_runtime::backoff::Backoff;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

pub(crate) const APPEND_LANE: u8 = 1;
pub(crate) const TAIL_LANE: u8 = 2;
const POOLED_LANES: std::ops::Range<u8> = 3..LANES as u8;
/// How long a call is retried before its caller gets the error.
const RETRY_FOR: Duration = Duration::from_secs(2);

/// Calls a method of a connection with the arguments `A`.
pub(crate) type Method<A, T> = for<'a> fn(&'a mut dyn Connection, Call, &'a A) -> Reply<'a, T>;

pub(crate) fn backoff() -> Backoff {
    Backoff::new(Duration::from_millis(20), Duration::from_secs(1))
}

pub(crate) struct Lane {
    pub(crate) session: Arc<Session>,
    index: u8,
    number: u64,
    /// With the value of [`Session::resets`] before it was opened. A call takes it, so a cancelled call closes it.
    connection: Option<(Box<dyn Connection>, u64)>,
}

impl Lane {
    pub(crate) fn new(session: &Arc<Session>, index: u8) -> Self {
        Self { session: Arc::clone(session), index, number: 0, connection: None }
    }

    /// Starts a new call. Once it arrives, the store ignores all earlier calls of this lane.
    pub(crate) fn advance(&mut self) {
        self.number += 1;
    }

    /// Records that the current call wrote the lane and was confirmed.
    pub(crate) fn confirm(&self) {
        self.session.confirmed[usize::from(self.index)].store(self.number, Ordering::Release);
    }

    /// Sends the current call once.
    pub(crate) async fn attempt<A, T>(
        &mut self,
        name: &'static str,
        args: &A,
        method: Method<A, T>,
    ) -> Result<T, CallError> {
        let result = self.send(name, args, method).await;
        self.session.history.add_result(name, result.as_ref().err());
        result
    }

    async fn send<A, T>(
        &mut self,
        name: &'static str,
        args: &A,
        method: Method<A, T>,
    ) -> Result<T, CallError> {
        let (session, timeout) = (&*self.session, self.session.history.start(name));
        let epoch = session.epoch().await?;
        let resets = session.resets.load(Ordering::Relaxed);
        let mut connection = match self.connection.take().filter(|(_, opened)| *opened == resets) {
            Some((connection, _)) => connection,
            None => session.connect().await?,
        };
        let confirmed = session.confirmed[usize::from(self.index)].load(Ordering::Acquire);
        let call = Call { epoch, process: session.process, lane: self.index, number: self.number, confirmed };
        let started = Instant::now();
        let result = session.timed(name, timeout, method(&mut *connection, call, args)).await;
        session.history.add_duration(name, started.elapsed());
        if let Ok(_) | Err(CallError::Fenced | CallError::Full(_)) = result {
            self.connection = Some((connection, resets));
        } else {
            session.reset_connections();
        }
        result
    }

    /// Makes an idempotent call, with retries for [`RETRY_FOR`].
    pub(crate) async fn call<A, T>(
        &mut self,
        name: &'static str,
        args: &A,
        method: Method<A, T>,
    ) -> Result<T, CallError> {
        let (started, mut delays) = (Instant::now(), backoff());
        loop {
            self.advance();
            match self.attempt(name, args, method).await {
                Err(CallError::Unknown(_) | CallError::Changed) if started.elapsed() < RETRY_FOR => {}
                result => return result,
            }
            delays.wait().await;
        }
    }

    /// Like [`Self::call`], for a method that always writes the lane.
    pub(crate) async fn write<A, T>(
        &mut self,
        name: &'static str,
        args: &A,
        method: Method<A, T>,
    ) -> Result<T, CallError> {
        self.call(name, args, method).await.inspect(|_| self.confirm())
    }

    pub(crate) async fn increase_heartbeat(&mut self) {
        if let (Some((connection, _)), Ok(epoch)) = (&mut self.connection, self.session.epoch().await)
            && crate::heartbeat::increase(&self.session, &mut **connection, epoch).await.is_err()
        {
            self.connection = None;
        }
    }

    /// Repeats the checks of a new connection. The next call returns their error.
    pub(crate) async fn verify(&mut self) {
        if let Some((connection, _)) = &mut self.connection {
            drop(self.session.verify(&mut **connection).await);
        }
    }
}

/// The lanes for commits, backlog reads and maintenance.
pub(crate) struct Pool {
    pub(crate) session: Arc<Session>,
    idle: Mutex<Vec<Lane>>,
    permits: Semaphore,
}

impl Pool {
    pub(crate) fn new(session: &Arc<Session>) -> Self {
        let lanes: Vec<_> = POOLED_LANES.map(|index| Lane::new(session, index)).collect();
        Self { session: Arc::clone(session), permits: Semaphore::new(lanes.len()), idle: Mutex::new(lanes) }
    }

    /// Waits for an idle lane.
    pub(crate) async fn lane(&self) -> PooledLane<'_> {
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        PooledLane { lane: self.idle.lock().pop(), pool: self, _permit: permit }
    }
}

pub(crate) struct PooledLane<'a> {
    lane: Option<Lane>,
    pool: &'a Pool,
    _permit: SemaphorePermit<'a>,
}

impl Deref for PooledLane<'_> {
    type Target = Lane;

    fn deref(&self) -> &Lane {
        self.lane.as_ref().expect("there is a lane for each permit")
    }
}

impl DerefMut for PooledLane<'_> {
    fn deref_mut(&mut self) -> &mut Lane {
        self.lane.as_mut().expect("there is a lane for each permit")
    }
}

impl Drop for PooledLane<'_> {
    fn drop(&mut self) {
        let mut idle = self.pool.idle.lock();
        idle.extend(self.lane.take());
        // Connected lanes are used first, because a new connection can fail while a password is rotated.
        idle.sort_by_key(|lane| lane.connection.is_some());
    }
}
