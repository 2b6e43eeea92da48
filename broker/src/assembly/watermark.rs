//! Watches the memory of the process.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_contract::config::Config;
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tidemill_runtime::platform::resident_bytes;
use tidemill_server::connection::Services;
use tokio::sync::watch;

const EVERY: Duration = Duration::from_millis(500);

/// Tells connections and status whether the process is above its watermark, until it is dropped.
pub(super) async fn watch(
    services: Arc<Services>,
    troubles: Arc<HealthIssues>,
    mut config: watch::Receiver<Arc<Config>>,
) {
    loop {
        let configured = config.borrow_and_update().limits.memory_bytes;
        if configured.is_some() && resident_bytes().is_none() {
            tracing::warn!("limits.memoryBytes has no effect: this system does not report the memory usage");
        }
        let mark = tidemill_runtime::memory::budget(configured);
        tokio::select! {
            () = compare(&services, &troubles, mark) => {}
            Ok(()) = config.changed() => {}
        }
    }
}

async fn compare(services: &Services, troubles: &HealthIssues, mark: Option<u64>) {
    let Some(mark) = mark else {
        services.short_of_memory.store(false, Ordering::Relaxed);
        troubles.end(Affected::Memory);
        return std::future::pending().await;
    };
    let mut every = tidemill_runtime::tick::every(EVERY);
    loop {
        every.tick().await;
        services.check_memory();
        let is_short = resident_bytes().is_some_and(|bytes| bytes > mark);
        services.short_of_memory.store(is_short, Ordering::Relaxed);
        if is_short {
            let reason = format!(
                "memory usage is above {} MiB (limits.memoryBytes): new clients are rejected and \
                 publishers are throttled",
                mark >> 20
            );
            troubles.report(HealthIssue::new(Affected::Memory, reason));
            // Otherwise the usage stays above the budget after the load has ended.
            #[cfg(feature = "kafka")]
            drop(tokio::task::spawn_blocking(tidemill_kafka::release_freed_memory).await);
        } else {
            troubles.end(Affected::Memory);
        }
    }
}
