//! Delays the clients of a standalone broker on new Kafka topics until each partition has a state.
//!
//! Until then, a publish is appended to every partition. If the broker stopped at that time, the next one would find
//! records without a state, and would report that the state topic was deleted.

use futures::future::try_join_all;
use std::sync::Arc;
use std::time::Duration;
use tidemill_server::router::Router;
use tidemill_store::Log;
use tokio::time::{sleep, timeout};

/// Clean sessions also work while Kafka is unavailable, or rejects transactions.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const STATE_TIMEOUT: Duration = Duration::from_secs(15);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn wait(log: Arc<dyn Log>, router: Arc<Router>) {
    if !log.capabilities().external_deletion {
        return;
    }
    let ends =
        try_join_all(router.unknown_partitions().into_iter().map(|partition| log.end_offset(partition)));
    if matches!(timeout(QUERY_TIMEOUT, ends).await, Ok(Ok(ends)) if ends.iter().all(|end| *end == 0)) {
        tracing::info!("the message log is empty; storing the first state before accepting clients");
        let stored = async {
            while !router.unknown_partitions().is_empty() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        // The owners report why they cannot store the state.
        let _ = timeout(STATE_TIMEOUT, stored).await;
    }
}
