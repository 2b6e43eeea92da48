//! Watches the memory of the process.

use std::fs::read_to_string;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_contract::config::Config;
use tidemill_runtime::health::{Affected, Trouble, Troubles};
use tidemill_server::connection::Services;
use tokio::sync::watch;

const EVERY: Duration = Duration::from_millis(500);
/// Where a container sees its limit, with cgroups of version 2 and 1.
const LIMIT_FILES: [&str; 2] = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
/// Version 1 writes a huge number for no limit.
const LIMIT_BYTES_MAX: u64 = 1 << 50;

/// Tells connections and status whether the process is above its watermark, until it is dropped.
pub(super) async fn watch(
    services: Arc<Services>,
    troubles: Arc<Troubles>,
    mut config: watch::Receiver<Arc<Config>>,
) {
    loop {
        let configured = config.borrow_and_update().limits.memory_bytes;
        let mark = configured.or_else(|| Some(container_bytes()? / 10 * 9));
        tokio::select! {
            () = compare(&services, &troubles, mark) => {}
            Ok(()) = config.changed() => {}
        }
    }
}

async fn compare(services: &Services, troubles: &Troubles, mark: Option<u64>) {
    let Some(mark) = mark else {
        services.short_of_memory.store(false, Ordering::Relaxed);
        troubles.end(Affected::Memory);
        return std::future::pending().await;
    };
    let mut every = tidemill_runtime::tick::every(EVERY);
    loop {
        every.tick().await;
        let is_short = own_bytes().is_some_and(|bytes| bytes > mark);
        services.short_of_memory.store(is_short, Ordering::Relaxed);
        if is_short {
            let reason = format!(
                "memory usage is above {} MiB (limits.memoryBytes): new clients are rejected and \
                 publishers are throttled",
                mark >> 20
            );
            troubles.report(Trouble::new(Affected::Memory, reason));
        } else {
            troubles.end(Affected::Memory);
        }
    }
}

fn container_bytes() -> Option<u64> {
    let limit = LIMIT_FILES.iter().find_map(|file| read_to_string(file).ok())?;
    limit.trim().parse().ok().filter(|bytes| *bytes < LIMIT_BYTES_MAX)
}

/// Resident memory without the pages of files, which the system can take back.
fn own_bytes() -> Option<u64> {
    let sizes = read_to_string("/proc/self/statm").ok()?;
    let pages = |field| sizes.split(' ').nth(field)?.parse::<u64>().ok();
    Some(pages(1)?.saturating_sub(pages(2)?) * rustix::param::page_size() as u64)
}
