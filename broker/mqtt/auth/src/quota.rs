//! The quotas and the usage of one tenant on this broker. The admin crate exchanges the usage with the other brokers.

mod admission;
mod metrics;
mod rate;

pub use admission::{ClusterUsage, Count, Question, QuotaError, Seat};
pub(crate) use metrics::QuotaMetrics;

use admission::Seats;
use metrics::TenantMetrics;
use parking_lot::Mutex;
use rate::Rates;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tidemill_contract::config::{self, Quotas};
use tidemill_core::tenant::Tenant;
use tokio::sync::Semaphore;

/// The reason of a rejected retained message. `why` recognizes it.
pub const RETAINED_REASON: &str = "the tenant had reached quotas.retainedBytes";
/// The keys of the rates, in the order of all arrays of rates.
pub const RATE_KEYS: [&str; 2] = ["publishesPerSecond", "publishBytesPerSecond"];
/// Concurrent logins of one tenant that query the other brokers.
const QUERIES_MAX: usize = 4;

pub struct Account {
    name: Tenant,
    is_isolated: bool,
    quotas: Mutex<Quotas>,
    seats: Mutex<Seats>,
    queries: Semaphore,
    rates: Mutex<Rates>,
    /// Delayed publishers continue in the order of their arrival.
    delayed: tokio::sync::Mutex<()>,
    metrics: TenantMetrics,
}

/// The usage of one tenant on one broker. Its JSON is part of the peer protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    pub connections: u64,
    /// The persistent sessions that the broker owns.
    pub sessions: u64,
    /// The accepted amounts per second.
    pub rates: [u64; 2],
    /// Whether publishers had to wait for each rate.
    pub delayed: [bool; 2],
}

/// The usage of a broker that does not respond. It keeps at least an equal share of each rate.
pub const UNKNOWN_USAGE: Usage = Usage { connections: 0, sessions: 0, rates: [0; 2], delayed: [true; 2] };

impl Account {
    pub(crate) fn new(tenant: &config::Tenant, metrics: &QuotaMetrics) -> Arc<Self> {
        let (quotas, seats, rates, delayed) = Default::default();
        Arc::new(Self {
            name: Tenant::new(&tenant.name),
            is_isolated: tenant.is_isolated(),
            quotas,
            seats,
            queries: Semaphore::new(QUERIES_MAX),
            rates,
            delayed,
            metrics: metrics.of(&tenant.name),
        })
    }

    pub(crate) fn configure(&self, tenant: &config::Tenant) {
        let quotas = tenant.quotas.unwrap_or_default();
        *self.quotas.lock() = quotas;
        self.metrics.set_quotas(self.name(), &quotas);
        self.rates.lock().divide(&quotas);
    }

    #[must_use]
    pub fn name(&self) -> &str {
        self.name.name()
    }

    /// `None` unless the tenant is isolated.
    #[must_use]
    #[inline]
    pub fn prefix(&self) -> Option<&Tenant> {
        self.is_isolated.then_some(&self.name)
    }

    #[must_use]
    pub fn quotas(&self) -> Quotas {
        *self.quotas.lock()
    }

    /// The current connections, and the other values of the last [`Self::sample`].
    #[must_use]
    pub fn usage(&self) -> Usage {
        let [connections, sessions] =
            [&self.metrics.connections, &self.metrics.sessions].map(|gauge| gauge.get().unsigned_abs());
        Usage { connections, sessions, ..self.rates.lock().last }
    }

    /// Ends one interval of the rates.
    pub fn sample(&self, sessions: u64, retained_bytes: usize) {
        self.metrics.sessions.set(sessions.cast_signed());
        self.metrics.retained_bytes.set(retained_bytes as i64);
        self.rates.lock().sample();
    }

    /// Applies the usage of all other brokers.
    pub fn set_peers(&self, peers: Vec<Usage>) {
        let (own, quotas) = (self.usage(), self.quotas());
        self.seats.lock().set_usage(own, &peers);
        let mut rates = self.rates.lock();
        rates.peers = peers;
        rates.divide(&quotas);
    }

    pub fn count_exceeded(&self, quota: &str) {
        self.metrics.all.exceeded.with_label_values(&[self.name(), quota]).inc();
    }
}
