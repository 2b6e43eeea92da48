//! Samples the statistics of this broker, so that the console can show the last hour.

use super::{Snapshot, sample};
use crate::AdminState;
use crate::query::{Answers, Local, Query};
use axum::Json;
use axum::extract::State;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tidemill_diagnostics::documents::overview::{History, Sample};
use tidemill_runtime::clock::unix_ms;

const INTERVAL_MS: u64 = 30_000;
const KEPT_MS: u64 = 3_600_000;

/// Runs until it is dropped. All brokers sample at the same times, so their values can be added.
pub(crate) async fn record(state: &AdminState) {
    loop {
        let mut latest = sample(state, &Snapshot(state.parts.metrics.registry().gather())).await;
        latest.time_ms -= latest.time_ms % INTERVAL_MS;
        let mut history = state.statistics.history.lock().await;
        history.retain(|earlier| {
            (latest.time_ms.saturating_sub(KEPT_MS)..latest.time_ms).contains(&earlier.time_ms)
        });
        history.push_back(latest);
        drop(history);
        tokio::time::sleep(Duration::from_millis(INTERVAL_MS - unix_ms() % INTERVAL_MS)).await;
    }
}

pub(super) async fn show(State(state): State<Arc<AdminState>>) -> Json<History> {
    let Answers { answers, missing } = state.brokers().ask_all(&ReadHistory {}).await;
    Json(History {
        time_ms: unix_ms(),
        brokers: answers.into_iter().map(|(_, samples)| samples).collect(),
        missing,
    })
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadHistory {}

impl Query for ReadHistory {
    const NAME: &'static str = "overviewHistory";
    type Answer = Vec<Sample>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let Some(state) = local.admin() else { return Vec::new() };
        state.statistics.history.lock().await.iter().cloned().collect()
    }
}
