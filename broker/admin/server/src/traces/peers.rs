//! The queries of traces, and the task that sends traces to brokers that join or were unreachable.

use crate::AdminState;
use crate::query::{Local, Query};
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tidemill_diagnostics::traces::buffer::{Chunk, Position};
use tidemill_diagnostics::traces::{Definition, Recordings, Replica};
use tidemill_runtime::clock::{unix_ms, unix_us};
use tidemill_runtime::tick::every;

const EXPIRE_EVERY: Duration = Duration::from_secs(1);
const REPLICATE_EVERY: Duration = Duration::from_millis(250);

pub(crate) fn recordings(local: &Local) -> &Recordings {
    &local.parts.metrics.diagnostics().traces.recordings
}

/// For identifiers that are not secret.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(unix_us())
}

/// Applies the time limits of traces, and replicates them. Runs until it is dropped.
pub(crate) async fn maintain(state: &AdminState) {
    tokio::join!(expire(state), replicate(state));
}

async fn expire(state: &AdminState) {
    let mut ticks = every(EXPIRE_EVERY);
    loop {
        ticks.tick().await;
        state.parts.metrics.diagnostics().traces.expire(unix_us());
    }
}

/// Sends the local replica to each broker process that has not confirmed it.
async fn replicate(state: &AdminState) {
    let (mut ticks, mut query, mut confirmed) = (every(REPLICATE_EVERY), MergeTraces::default(), Vec::new());
    loop {
        ticks.tick().await;
        let replica = recordings(state.brokers().local()).replica();
        if replica != query.0 {
            (query.0, confirmed) = (replica, Vec::new());
        }
        if query.0 == Replica::default() {
            continue;
        }
        let view = state.parts.cluster.view.borrow().clone();
        let members = view.members.values().map(|info| info.member.clone());
        let pending: Vec<_>;
        (confirmed, pending) = members.partition(|member| confirmed.contains(member));
        let asking: Vec<_> = pending.iter().map(|member| state.brokers().ask(&member.id, &query)).collect();
        let results = futures::future::join_all(asking).await;
        confirmed.extend(
            pending.into_iter().zip(results).filter_map(|(member, result)| result.ok().map(|()| member)),
        );
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct MergeTraces(pub(super) Replica);

impl Query for MergeTraces {
    const NAME: &'static str = "mergeTraces";
    type Answer = ();

    async fn answer(self, local: &Local) {
        recordings(local).merge(self.0, random(), unix_ms());
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListTraces;

#[derive(Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(super) replica: Replica,
    pub(super) tails: usize,
}

impl Query for ListTraces {
    const NAME: &'static str = "listTraces";
    type Answer = Listing;

    async fn answer(self, local: &Local) -> Listing {
        Listing { replica: recordings(local).replica(), tails: recordings(local).tail_count() }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadTrace {
    pub(super) id: String,
    pub(super) cursor: Vec<Position>,
    pub(super) limit: usize,
}

impl Query for ReadTrace {
    const NAME: &'static str = "readTrace";
    type Answer = Option<(Definition, Chunk)>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let buffer = recordings(local).trace(&self.id)?;
        Some((buffer.definition.clone(), buffer.read(&self.cursor, self.limit, local.parts.own.id.as_str())))
    }
}
