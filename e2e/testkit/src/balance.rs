//! Checks that every acknowledged message is delivered, is waiting, or is counted with a cause.

use anyhow::{Result, ensure};
use serde_json::Value;
use std::collections::BTreeMap;

/// Each message counts once for each receiver. Clients count `due` and `delivered`, and brokers report the rest.
#[derive(Debug)]
pub struct Balance {
    pub due: u64,
    /// Without duplicates.
    pub delivered: u64,
    pub waiting: u64,
    pub dropped: BTreeMap<String, u64>,
}

impl Balance {
    /// # Errors
    ///
    /// When a message is unaccounted for, or is counted twice.
    pub fn check(&self) -> Result<()> {
        let accounted = self.delivered + self.waiting + self.dropped.values().sum::<u64>();
        ensure!(accounted == self.due, "{accounted} of {} messages are accounted for: {self:?}", self.due);
        Ok(())
    }
}

/// The number of drops by cause in a document of `/v1/overview`.
#[must_use]
pub fn drops(overview: &Value) -> BTreeMap<String, u64> {
    let all = overview["drops"].as_array().into_iter().flatten();
    all.filter_map(|one| Some((one["cause"].as_str()?.to_owned(), one["count"].as_u64()?))).collect()
}
