//! The limits on connections, of all listeners together. A client beyond one is told so in a CONNACK, as long as few are.

mod rate;

use super::{Origin, Services};
use crate::mailbox::monotonic_us;
use parking_lot::Mutex;
use rate::ConnectionRate;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tidemill_core::packet::ReasonCode;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// A client has this long for its handshakes and its CONNECT.
const CONNECT_WAIT: Duration = Duration::from_secs(10);
/// So many clients beyond a limit have so long to ask for their refusal; further ones are closed at once.
const REFUSED_MAX: usize = 64;
const REFUSED_WAIT: Duration = Duration::from_secs(1);

/// A limit of the config that is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    #[error("limits.connections is reached")]
    Connections,
    #[error("limits.connectionsPerSecond is reached")]
    Rate,
    #[error("limits.pendingConnections is reached")]
    Pending,
    #[error("limits.memoryBytes is reached")]
    Memory,
}

impl Limit {
    pub(super) fn reason(self) -> ReasonCode {
        match self {
            Self::Connections => ReasonCode::QUOTA_EXCEEDED,
            Self::Rate => ReasonCode::CONNECTION_RATE_EXCEEDED,
            Self::Pending | Self::Memory => ReasonCode::SERVER_BUSY,
        }
    }

    /// The value of the `reason` label.
    fn label(self) -> &'static str {
        match self {
            Self::Connections => "connection_limit",
            Self::Rate => "connection_rate_limit",
            Self::Pending => "pending_limit",
            Self::Memory => "memory_limit",
        }
    }
}

#[derive(Debug)]
pub struct ConnectionLimiter {
    services: Arc<Services>,
    connections_max: AtomicU32,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    open: usize,
    refused: usize,
    /// Connections without a CONNECT, the oldest first. Dropping a sender closes one.
    silent: BTreeMap<u64, (Origin, oneshot::Sender<()>)>,
    /// Those between CONNECT and CONNACK.
    logging_in: usize,
    last_number: u64,
    rate: ConnectionRate,
}

/// Counts one socket until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    is_refused: bool,
}

/// Counts a connection as not logged in until it is dropped.
#[derive(Debug)]
pub struct PendingLogin {
    limiter: Arc<ConnectionLimiter>,
    deadline: Instant,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Refused(Limit),
    Silent(u64, oneshot::Receiver<()>),
    LoggingIn,
}

impl ConnectionLimiter {
    #[must_use]
    pub fn new(services: Arc<Services>, connections_max: u32) -> Arc<Self> {
        Arc::new(Self { services, connections_max: connections_max.into(), counts: Mutex::default() })
    }

    /// Changes the limit for new connections. It closes no connection.
    pub fn set_connections_max(&self, connections_max: u32) {
        self.connections_max.store(connections_max, Ordering::Relaxed);
    }

    /// Connections within the limits, including those before CONNECT.
    #[must_use]
    pub fn count(&self) -> usize {
        self.counts.lock().open
    }

    /// `None`: close the socket. If too many have not logged in, the one that has been silent for longest makes room, so that
    /// half-open connections cannot lock clients out.
    ///
    /// If the connection `is_proxied`, call [`PendingLogin::check_rate`] when the proxy has reported the client's address.
    pub fn enter(
        self: &Arc<Self>,
        origin: &Origin,
        is_proxied: bool,
    ) -> Option<(ConnectionPermit, PendingLogin)> {
        let settings = self.services.settings();
        let (limits, mut counts) = (&settings.limits, self.counts.lock());
        let is_congested = counts.pending() >= limits.pending_connections as usize;
        let limit = if counts.open >= self.connections_max.load(Ordering::Relaxed) as usize {
            Some(Limit::Connections)
        } else if self.services.is_short_of_memory() {
            Some(Limit::Memory)
        } else if is_congested && counts.silent.is_empty() {
            Some(Limit::Pending)
        } else if is_proxied
            || counts.rate.admit(origin.address, limits.connections_per_second, monotonic_us())
        {
            None
        } else {
            Some(Limit::Rate)
        };
        let (stage, wait) = if let Some(limit) = limit {
            self.report(origin, limit);
            if counts.refused >= REFUSED_MAX {
                return None;
            }
            counts.refused += 1;
            (Stage::Refused(limit), REFUSED_WAIT)
        } else {
            if is_congested && let Some((_, (oldest, _))) = counts.silent.pop_first() {
                self.report(&oldest, Limit::Pending);
            }
            (counts.add_silent(origin), CONNECT_WAIT)
        };
        self.show(&counts);
        let place = ConnectionPermit { limiter: Arc::clone(self), is_refused: limit.is_some() };
        Some((place, PendingLogin { limiter: Arc::clone(self), deadline: Instant::now() + wait, stage }))
    }

    fn report(&self, origin: &Origin, limit: Limit) {
        self.services.metrics.access().refused(origin.visitor(), limit.label(), &limit);
    }

    fn show(&self, counts: &Counts) {
        self.services.metrics.access().pending.set(counts.pending().try_into().unwrap_or(i64::MAX));
    }
}

impl Counts {
    fn pending(&self) -> usize {
        self.silent.len() + self.logging_in
    }

    fn add_silent(&mut self, origin: &Origin) -> Stage {
        let (keeps, evicted) = oneshot::channel();
        self.open += 1;
        self.last_number += 1;
        self.silent.insert(self.last_number, (origin.clone(), keeps));
        Stage::Silent(self.last_number, evicted)
    }
}

impl PendingLogin {
    /// The limit for which the client is to be refused. That is counted already.
    #[must_use]
    pub fn refusal(&self) -> Option<Limit> {
        if let Stage::Refused(limit) = self.stage { Some(limit) } else { None }
    }

    /// Applies the connection rate to a client behind a proxy, which can set [`Self::refusal`]. `None`: close the socket.
    pub(crate) fn check_rate(&mut self, origin: &Origin, place: &mut ConnectionPermit) -> Option<()> {
        let Stage::Silent(number, _) = self.stage else { return Some(()) };
        let per_second = self.limiter.services.settings().limits.connections_per_second;
        let mut counts = self.limiter.counts.lock();
        if counts.rate.admit(origin.address, per_second, monotonic_us()) {
            return Some(());
        }
        self.limiter.report(origin, Limit::Rate);
        if counts.refused >= REFUSED_MAX {
            return None;
        }
        counts.silent.remove(&number);
        counts.open -= 1;
        counts.refused += 1;
        place.is_refused = true;
        (self.stage, self.deadline) = (Stage::Refused(Limit::Rate), Instant::now() + REFUSED_WAIT);
        self.limiter.show(&counts);
        Some(())
    }

    /// Runs a step before CONNECT. `None`, and the end of the connection, if its time is up or its place is needed.
    pub async fn bound<T>(&mut self, step: impl Future<Output = T>) -> Option<T> {
        let step = Box::pin(timeout_at(self.deadline, step));
        let Stage::Silent(_, evicted) = &mut self.stage else { return step.await.ok() };
        tokio::select! {
            outcome = step => outcome.inspect_err(|_| self.limiter.services.metrics.access().count_silent()).ok(),
            _ = evicted => None,
        }
    }

    /// Restarts the time limit for CONNECT and adds `extra` to it. A rejected client keeps its shorter limit.
    pub fn restart(&mut self, extra: Duration) {
        if self.refusal().is_none() {
            self.deadline = Instant::now() + CONNECT_WAIT + extra;
        }
    }

    /// From now on it keeps its place.
    pub fn handle_connect(&mut self) {
        if let Stage::Silent(number, _) = self.stage {
            let mut counts = self.limiter.counts.lock();
            counts.silent.remove(&number);
            counts.logging_in += 1;
            self.stage = Stage::LoggingIn;
        }
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts.lock();
        match self.stage {
            Stage::Refused(_) => {}
            Stage::Silent(number, _) => drop(counts.silent.remove(&number)),
            Stage::LoggingIn => counts.logging_in -= 1,
        }
        self.limiter.show(&counts);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts.lock();
        if self.is_refused {
            counts.refused -= 1;
        } else {
            counts.open -= 1;
        }
    }
}
