//! The [`Log`] trait for one log of a database.

use crate::adapter::{CallError, LogInfo, LogKey, Progress};
use crate::appender::Appender;
use crate::entry::RetainedKey;
use crate::fetcher::{Fetcher, Mode};
use crate::identity::random_number;
use crate::lane::{Pool, backoff};
use crate::log_state::{LogState, MISSING, unavailable};
use crate::reader::Reader;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition, Partitioning};
use tidemill_runtime::health::{Affected, HealthIssue};
use tidemill_store::logs::StreamName;
use tidemill_store::retained::{CompactedLog, CompactionKey, RETAINED_PARTITION};
use tidemill_store::{AppendDone, Bounds, BuildRecord, Capabilities, Log, LogReader, ReadError};
use tokio::runtime::Handle;

const SPACE_INTERVAL: Duration = Duration::from_millis(250);

/// What all logs of a store share.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) pool: Arc<Pool>,
    pub(crate) appender: Arc<Appender>,
    pub(crate) fetcher: Arc<Fetcher>,
    pub(crate) runtime: Handle,
}

pub(crate) struct RemoteLog {
    pub(crate) state: Arc<LogState>,
    pub(crate) services: Services,
    pub(crate) is_stream: bool,
}

impl RemoteLog {
    pub(crate) fn new(services: &Services, key: Option<LogKey>, partitioning: Partitioning) -> Self {
        let state = Arc::new(LogState::new(key, partitioning, services.pool.session.stop.child_token()));
        let closing = Arc::clone(&state);
        services.runtime.spawn(state.closed.clone().cancelled_owned().map(move |()| closing.close()));
        Self { state, services: services.clone(), is_stream: false }
    }

    /// Finds or creates the log of a stream, and retries until that succeeds.
    pub(crate) async fn resolve(self: Arc<Self>, name: StreamName, partitions: u16) {
        let (args, mut delays) = ((name, LogInfo { key: LogKey(random_number()), partitions }), backoff());
        let key = loop {
            let mut lane = self.services.pool.lane().await;
            let found =
                lane.write("open_log", &args, |to, call, (name, new)| to.open_log(call, name.as_str(), *new));
            let error = match found.await {
                Ok(found) if found.partitions == partitions => break found.key,
                Ok(LogInfo { partitions: stored, .. }) => CallError::Unusable(format!(
                    "its log has {stored} partitions; set partitions to {stored}, or delete the stream"
                )),
                Err(error) => error,
            };
            drop(lane);
            self.state.troubles.report(HealthIssue::new(Affected::Streams, error.to_string()));
            delays.wait().await;
        };
        self.state.troubles.end(Affected::Streams);
        self.state.key.set(key).expect("a log is resolved once");
        self.services.appender.schedule(&self.state);
    }

    fn lacks_space(&self) -> bool {
        self.is_stream && self.state.key.initialized() && self.services.pool.session.health.is_nearly_full()
    }

    pub(crate) fn troubles(&self) -> Vec<HealthIssue> {
        if self.lacks_space() {
            let reason =
                "publishers wait because the store is over 80 % full; see docs/stores/valkey.md#free-memory";
            self.state.troubles.report(HealthIssue::new(Affected::Streams, reason.to_owned()));
        } else if self.state.key.initialized() {
            self.state.troubles.end(Affected::Streams);
        }
        let waiting = self.state.intake.congestion.trouble().map(|mut trouble| {
            if let Some(error) = &*self.services.appender.error.lock() {
                trouble.reason.clone_from(error);
            }
            trouble
        });
        waiting.into_iter().chain(self.state.troubles.all()).collect()
    }

    fn enqueue(&self, partition: Partition, build: BuildRecord<'_>, done: AppendDone) {
        self.state.intake.append(partition, build, done);
        if self.state.closed.is_cancelled() {
            // In a task, because the caller may hold a lock that `done` needs.
            let state = Arc::clone(&self.state);
            self.services.runtime.spawn(async move { state.close() });
        } else {
            self.services.appender.schedule(&self.state);
        }
    }
}

impl Log for RemoteLog {
    fn append(&self, partition: Partition, build: BuildRecord<'_>, done: AppendDone) {
        if self.state.is_retained() {
            self.enqueue(partition, &mut |place| RetainedKey::None.prepend_to(&build(place)), done);
        } else {
            self.enqueue(partition, build, done);
        }
    }

    fn capabilities(&self) -> Capabilities {
        self.services.pool.session.adapter.capabilities()
    }

    fn has_wrong_clock(&self) -> bool {
        self.services.pool.session.health.has_wrong_clock()
    }

    fn is_congested(&self) -> bool {
        self.state.intake.congestion.is_congested() || self.lacks_space()
    }

    fn until_uncongested(&self) -> BoxFuture<'static, ()> {
        if self.lacks_space() {
            return Box::pin(async { tokio::time::sleep(SPACE_INTERVAL).await });
        }
        self.state.intake.congestion.until_uncongested()
    }

    fn reader(&self, partition: Partition, from: Offset) -> Box<dyn LogReader> {
        Box::new(Reader::new(Arc::clone(&self.services.fetcher), Arc::clone(&self.state), partition, from))
    }

    fn bounds(&self, partition: Partition) -> BoxFuture<'static, Result<Bounds, ReadError>> {
        let fetch = self.services.fetcher.fetch(&self.state, partition, 0, 0, Mode::Bounds);
        fetch.map_ok(|fetched| fetched.page.bounds).boxed()
    }

    fn trim(&self, partition: Partition, floor: Offset) -> BoxFuture<'static, Result<(), ReadError>> {
        let (state, pool) = (Arc::clone(&self.state), Arc::clone(&self.services.pool));
        Box::pin(async move {
            let args = (state.locate(partition).await?, floor.min(crate::adapter::NUMBER_MAX));
            loop {
                let mut lane = pool.lane().await;
                let trimmed =
                    lane.write("trim", &args, |to, call, (at, floor)| to.trim(call, *at, *floor)).await;
                match trimmed.map_err(|error| unavailable(partition, error))? {
                    None => return Err(unavailable(partition, MISSING)),
                    Some((Bounds { start, end }, _)) if floor > end => {
                        return Err(ReadError::OutOfRange {
                            partition: partition.0,
                            offset: floor,
                            start,
                            end,
                        });
                    }
                    Some((_, Progress::Done)) => return Ok(()),
                    Some((_, Progress::More)) => {}
                }
            }
        })
    }
}

impl CompactedLog for RemoteLog {
    fn append_keyed(&self, key: CompactionKey, build: BuildRecord<'_>, done: AppendDone) {
        let key = RetainedKey::of(&key);
        self.enqueue(RETAINED_PARTITION, &mut |place| key.prepend_to(&build(place)), done);
    }
}
