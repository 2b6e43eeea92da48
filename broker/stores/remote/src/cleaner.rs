//! Deletes replaced retained messages, the logs of deleted streams, and the lanes of former processes.
//!
//! Each step is idempotent, so a former owner that still cleans does no harm.

use crate::adapter::{Entry, Expiry, PAGE_ENTRIES, Progress};
use crate::entry::{self, RetainedKey, TopicDigest};
use crate::fetcher::Mode;
use crate::log::RemoteLog;
use crate::probe::LANES_EXPIRE;
use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_core::partition::Offset;
use tidemill_store::READ_BYTES_MAX;
use tidemill_store::retained::RETAINED_PARTITION;
use tokio_util::task::AbortOnDropHandle;

/// How long a nearly full store keeps replaced retained messages and deleted streams.
const WHEN_NEARLY_FULL: Duration = Duration::from_secs(30);

pub(crate) fn spawn(retained: Arc<RemoteLog>) -> AbortOnDropHandle<Option<()>> {
    let (runtime, closed) = (retained.services.runtime.clone(), retained.state.closed.clone());
    AbortOnDropHandle::new(runtime.spawn(closed.run_until_cancelled_owned(run(retained))))
}

async fn run(retained: Arc<RemoteLog>) {
    let mut compaction = Compaction::default();
    loop {
        tokio::time::sleep(retained.services.pool.session.settings.retention.clean_every).await;
        if let Err(error) = clean(&retained, &mut compaction).await {
            tracing::warn!(%error, "cannot clean the store; retrying later");
        }
    }
}

async fn clean(retained: &RemoteLog, compaction: &mut Compaction) -> Result<(), Box<dyn Error>> {
    let (pool, fetcher) = (&retained.services.pool, &retained.services.fetcher);
    let (retention, now_ms) = (pool.session.settings.retention, pool.session.now_ms.load(Ordering::Relaxed));
    let before = |age: Duration| now_ms.saturating_sub(age.as_millis() as u64);
    let limit = if pool.session.health.is_nearly_full() { WHEN_NEARLY_FULL } else { Duration::MAX };
    let (replaced, deleted_logs) = (retention.replaced.min(limit), retention.deleted_logs.min(limit));
    let mut has_more = true;
    while has_more {
        let fetch = fetcher.fetch(
            &retained.state,
            RETAINED_PARTITION,
            compaction.position,
            READ_BYTES_MAX,
            Mode::Backlog,
        );
        let page = fetch.await?.page;
        let due = page.entries.iter().take_while(|entry| entry.time_ms <= before(replaced)).count();
        page.entries[..due].iter().for_each(|entry| compaction.add(entry));
        has_more = page.is_partial && due == page.entries.len();
        compaction.expire_clears(before(retention.cleared));
        while let Some(ends) = compaction.obsolete.chunks(PAGE_ENTRIES).next().map(<[_]>::to_vec) {
            pool.lane().await.write("forget", &ends, |to, call, ends| to.forget(call, ends)).await?;
            compaction.obsolete.drain(..ends.len());
        }
    }
    let expiry = Expiry { deleted_logs, lanes: LANES_EXPIRE };
    loop {
        let progress =
            pool.lane().await.write("clean", &expiry, |to, call, expiry| to.clean(call, *expiry)).await;
        if progress? == Progress::Done {
            return Ok(());
        }
    }
}

/// Follows the retained log with a delay. Its size is proportional to the number of topics in that log.
#[derive(Default)]
struct Compaction {
    position: Offset,
    /// The end of the last entry of each topic.
    latest: HashMap<TopicDigest, Offset>,
    /// The last entries that clear their topic, with their times.
    clears: BTreeMap<Offset, (TopicDigest, u64)>,
    /// The entries to delete. A value comes before the entry that cleared it, so it cannot reappear.
    obsolete: Vec<Offset>,
}

impl Compaction {
    fn add(&mut self, entry: &Entry) {
        self.position = entry.end;
        // An unreadable entry stays, and replaces nothing.
        let key =
            entry::unpack(&entry.bytes).map_or(RetainedKey::None, |records| RetainedKey::split(records[0]).0);
        let (RetainedKey::Sets(topic) | RetainedKey::Clears(topic)) = key else { return };
        if let Some(replaced) = self.latest.insert(topic, entry.end) {
            self.clears.remove(&replaced);
            self.obsolete.push(replaced);
        }
        if key == RetainedKey::Clears(topic) {
            self.clears.insert(entry.end, (topic, entry.time_ms));
        }
    }

    fn expire_clears(&mut self, until_ms: u64) {
        while let Some(oldest) = self.clears.first_entry().filter(|oldest| oldest.get().1 <= until_ms) {
            let (end, (topic, _)) = oldest.remove_entry();
            self.latest.remove(&topic);
            self.obsolete.push(end);
        }
    }
}
