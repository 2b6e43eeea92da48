//! This broker's share of the publish rates of a tenant.

use super::{Account, RATE_KEYS, Usage};
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config::Quotas;
use tidemill_core::quota::{Allowance, UNSATISFIED, share};
use tidemill_runtime::clock::monotonic_us;
use tokio_util::task::AbortOnDropHandle;

/// A delayed publisher checks this often whether the share has changed.
const RECHECK_US: u64 = 100_000;
const INTERVAL_MIN_US: u64 = 500_000;

#[derive(Default)]
pub(super) struct Rates {
    allowances: [Allowance; 2],
    /// The totals since `since_us`.
    current: Usage,
    since_us: u64,
    pub(super) last: Usage,
    pub(super) peers: Vec<Usage>,
    /// The rate that caused the last delay.
    limiting: usize,
}

impl Rates {
    pub(super) fn sample(&mut self) {
        let elapsed_us = monotonic_us() - self.since_us;
        if elapsed_us >= INTERVAL_MIN_US {
            let totals = std::mem::take(&mut self.current);
            self.last = Usage {
                rates: totals.rates.map(|total| (total as f64 * 1e6 / elapsed_us as f64).round() as u64),
                ..totals
            };
            self.since_us += elapsed_us;
        }
    }

    pub(super) fn divide(&mut self, quotas: &Quotas) {
        for (index, quota) in
            [quotas.publishes_per_second, quotas.publish_bytes_per_second].into_iter().enumerate()
        {
            let demand = |usage: &Usage| if usage.delayed[index] { UNSATISFIED } else { usage.rates[index] };
            let peers: Vec<_> = self.peers.iter().map(demand).collect();
            self.allowances[index].set_rate(quota.map(|quota| share(quota, demand(&self.last), &peers)));
        }
    }
}

impl Account {
    /// Counts messages and bytes if the rates allow them now. Otherwise returns the key of the quota, and a future that
    /// counts them when it completes.
    pub fn publish(
        self: &Arc<Self>,
        amounts: [u64; 2],
        now_us: u64,
    ) -> Option<(&'static str, BoxFuture<'static, ()>)> {
        let mut rates = self.rates.lock();
        if self.delayed.try_lock().is_ok() && self.take(&mut rates, amounts, now_us).is_ok() {
            return None;
        }
        let (account, key) = (Arc::clone(self), RATE_KEYS[rates.limiting]);
        drop(rates);
        self.count_exceeded(key);
        let waiting = async move {
            let _turn = account.delayed.lock().await;
            let take = || account.take(&mut account.rates.lock(), amounts, monotonic_us());
            while let Err(wait_us) = take() {
                tokio::time::sleep(Duration::from_micros(wait_us.min(RECHECK_US))).await;
            }
        };
        // A connection whose client does not read stops polling. It must not keep the turn.
        let task = AbortOnDropHandle::new(tokio::spawn(waiting));
        Some((key, Box::pin(async { drop(task.await) })))
    }

    /// Fails with the microseconds to wait.
    fn take(&self, rates: &mut Rates, amounts: [u64; 2], now_us: u64) -> Result<(), u64> {
        for index in 0..RATE_KEYS.len() {
            if let Some(wait_us) = rates.allowances[index].wait_us(now_us) {
                (rates.current.delayed[index], rates.limiting) = (true, index);
                return Err(wait_us);
            }
        }
        for (index, amount) in amounts.into_iter().enumerate() {
            rates.allowances[index].take(amount);
            rates.current.rates[index] += amount;
            self.metrics.published[index].inc_by(amount);
        }
        Ok(())
    }
}
