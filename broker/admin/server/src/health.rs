//! Whether the data path is alive: on every thread of connections a message is published and must arrive.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidemill_server::router::RouterProbe;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// Bound on publishing and delivering on all threads.
const DEADLINE: Duration = Duration::from_secs(2);

/// The data path does not work.
#[derive(Debug, thiserror::Error)]
#[error("connection thread {thread} did not deliver a message within {} s", DEADLINE.as_secs())]
pub(super) struct Stuck {
    thread: usize,
}

/// Publishes to itself on each thread of connections.
pub(super) struct Health {
    probe: Arc<RouterProbe>,
    threads: Vec<Handle>,
}

impl Health {
    pub(super) fn new(probe: RouterProbe, threads: Vec<Handle>) -> Self {
        Self { probe: Arc::new(probe), threads }
    }

    /// Checks all threads at the same time, so the delays of busy threads do not add up.
    pub(super) async fn check(&self) -> Result<(), Stuck> {
        let (mut checks, deadline) = (JoinSet::new(), Instant::now() + DEADLINE);
        for (thread, handle) in self.threads.iter().enumerate() {
            let probe = Arc::clone(&self.probe);
            let check = async move {
                let before = probe.arrived();
                probe.publish();
                probe.beyond(before).await;
                thread
            };
            checks.spawn_on(check, handle);
        }
        let mut waiting: BTreeSet<usize> = (0..self.threads.len()).collect();
        while let Ok(Some(Ok(thread))) = timeout_at(deadline, checks.join_next()).await {
            waiting.remove(&thread);
        }
        waiting.first().map_or(Ok(()), |thread| Err(Stuck { thread: *thread }))
    }
}
