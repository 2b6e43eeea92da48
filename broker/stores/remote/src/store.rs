//! The logs and the state of one broker in a database.

use crate::adapter::{Adapter, LogKey};
use crate::adapter::{Call, CallError};
use crate::entry::VALUE_BYTES_MAX;
use crate::lane::{APPEND_LANE, Lane, Pool, TAIL_LANE};
use crate::log::{RemoteLog, Services};
use crate::log_state::LogState;
use crate::session::{CALL_TIMEOUT, Session};
use crate::{Hint, Settings, probe, state};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use prometheus::Registry;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::store::StoreStatus;
use tidemill_core::partition::{Partition, PartitionGroup, Partitioning};
use tidemill_runtime::health::HealthIssue;
use tidemill_store::Log;
use tidemill_store::logs::{LogId, Logs, OpenLogError, OpenLogs, StreamName};
use tidemill_store::queue_index::Index;
use tidemill_store::retained::CompactedLog;
use tidemill_store::state::{OpenError, OpenedGroup, State};
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The pooled lanes that backlog reads can occupy. The others remain for commits.
const BACKLOG_LANES: usize = 2;
const FLUSH_CHECK_EVERY: Duration = Duration::from_millis(5);

/// A store on a database. Dropping it closes its logs.
pub struct RemoteStore {
    session: Arc<Session>,
    services: Services,
    logs: OpenLogs<RemoteLog>,
    messages: Arc<LogState>,
    retained: Arc<RemoteLog>,
}

impl RemoteStore {
    /// Starts the tasks of the store on the current runtime. They connect after the first [`Self::set_peer_ids`].
    pub fn start(adapter: Arc<dyn Adapter>, settings: Settings) -> Arc<Self> {
        let session = Arc::new(Session::new(adapter, settings));
        let pool = Arc::new(Pool::new(&session));
        let services =
            Services { pool, appender: Arc::default(), fetcher: Arc::default(), runtime: Handle::current() };
        let spawn = |task: BoxFuture<'static, ()>| {
            drop(tokio::spawn(session.stop.clone().run_until_cancelled_owned(task)))
        };
        spawn(probe::run(Arc::clone(&session)).boxed());
        let (fetcher, lane) = (Arc::clone(&services.fetcher), Lane::new(&session, TAIL_LANE));
        spawn(async move { fetcher.serve_tail(lane).await }.boxed());
        for Services { fetcher, pool, .. } in std::iter::repeat_n(services.clone(), BACKLOG_LANES) {
            spawn(async move { fetcher.serve_backlog(&pool).await }.boxed());
        }
        // The appender is not cancelled, because it must complete the appends of its current call.
        let (Services { appender, fetcher, .. }, lane) = (services.clone(), Lane::new(&session, APPEND_LANE));
        tokio::spawn(async move { appender.run(lane, &fetcher).await });

        let log = RemoteLog::new(&services, Some(LogKey::MESSAGES), session.settings.partitioning);
        let single = Partitioning::new(1, 1).expect("one partition is valid");
        let retained = Arc::new(RemoteLog::new(&services, Some(LogKey::RETAINED), single));
        Arc::new(Self {
            session,
            services,
            messages: Arc::clone(&log.state),
            logs: OpenLogs::new(log),
            retained,
        })
    }

    /// Identifies the installation of this broker. Call it before [`Self::set_peer_ids`].
    pub fn set_installation(&self, hash: u64) {
        self.session.heartbeat.installation.get_or_init(|| hash);
    }

    /// Reads a number that changes while a broker runs. `None` if no broker has written it.
    ///
    /// # Errors
    ///
    /// [`CallError`] if the store is unavailable.
    pub async fn activity(&self) -> Result<Option<u64>, CallError> {
        let mut lane = self.services.pool.lane().await;
        let inspection = lane.call("inspect", &(), |to, _, ()| to.inspect(crate::heartbeat::PROCESS)).await?;
        Ok(Some(inspection.lanes[usize::from(Call::PROBE_LANE)]).filter(|number| *number > 0))
    }

    /// A number in the store that only a rollback can decrease.
    #[must_use]
    pub fn heartbeat(&self) -> watch::Receiver<u64> {
        self.session.heartbeat.written.subscribe()
    }

    /// The ID, the generation and the heartbeat of the store, once it is in use.
    #[must_use]
    pub fn heartbeat_text(&self) -> Option<String> {
        let (beat, status) = (*self.session.heartbeat.written.borrow(), self.session.health.status.borrow());
        Some(format!("{} {} {beat}", status.id.as_ref()?, status.generation?)).filter(|_| beat > 0)
    }

    /// Takes the [`Self::heartbeat_text`] of another process. Call it before [`Self::set_peer_ids`].
    pub fn add_previous_heartbeat(&self, text: &str) {
        self.session.heartbeat.previous.lock().push(text.to_owned());
    }

    /// Sets the member IDs and store IDs of the other live members. A broker starts to use a store only if none differs.
    pub fn set_peer_ids(&self, peers: Vec<(String, String)>) {
        self.session.peers.send_replace(Some(peers));
    }

    #[must_use]
    pub fn retained(&self) -> Arc<dyn CompactedLog> {
        Arc::clone(&self.retained) as _
    }

    #[must_use]
    pub fn status(&self) -> watch::Receiver<StoreStatus> {
        self.session.health.status.subscribe()
    }

    /// Waits for appends of this broker, and returns the hints for its peers. Cancel-safe, for one caller.
    pub async fn appended(&self) -> Vec<Hint> {
        self.services.appender.hints.take().await
    }

    /// Wakes the readers that a peer's hint concerns.
    pub fn wake(&self, hint: Hint) {
        let key = LogKey(hint.log);
        if key == LogKey::MESSAGES {
            self.messages.count_hint(hint.partitions);
        } else if let Some(log) = self.states().iter().find(|log| log.key.get() == Some(&key)) {
            log.count_hint(hint.partitions);
        }
        self.services.fetcher.wake();
    }

    fn states(&self) -> Vec<Arc<LogState>> {
        let logs = self.logs.present();
        logs.iter().map(|(_, log)| log).chain([&self.retained]).map(|log| Arc::clone(&log.state)).collect()
    }
}

impl Drop for RemoteStore {
    fn drop(&mut self) {
        self.session.stop.cancel();
    }
}

impl Logs for RemoteStore {
    fn open_log(self: Arc<Self>, log: LogId) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>> {
        self.logs.open_log(&self, log, self.session.settings.partitioning)
    }

    fn open_stream(
        self: Arc<Self>,
        name: StreamName,
        partitions: u16,
    ) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>> {
        let log = self.logs.get_or_open(&name.log(), || {
            let log = RemoteLog::new(&self.services, None, name.partitioning(partitions)?);
            let log = Arc::new(RemoteLog { is_stream: name.log() != LogId::Backlog, ..log });
            let resolving = Arc::clone(&log).resolve(name, partitions);
            self.services.runtime.spawn(log.state.closed.clone().run_until_cancelled_owned(resolving));
            Ok(log)
        });
        ready(log.map(|log| log as _)).boxed()
    }

    fn delete_stream(self: Arc<Self>, name: StreamName) -> BoxFuture<'static, Result<(), OpenLogError>> {
        Box::pin(async move {
            let id = LogId::Stream(name.clone());
            if let Some(log) = self.logs.remove(&id) {
                log.state.close();
                log.state.key.get().inspect(|key| self.services.appender.hints.remove(**key));
            }
            let mut lane = self.services.pool.lane().await;
            let deleted =
                lane.write("delete_log", &name, |to, call, name| to.delete_log(call, name.as_str())).await;
            deleted.map_err(|error| OpenLogError::Unavailable { log: id, cause: error.into() })
        })
    }

    fn troubles(&self) -> Vec<HealthIssue> {
        let mut troubles = self.retained.troubles();
        for (id, log) in self.logs.present() {
            troubles.extend(log.troubles().into_iter().map(|trouble| id.trouble(trouble)));
        }
        troubles.extend(self.session.health.trouble());
        troubles
    }

    fn fail_pending_appends(&self, reason: &str) {
        self.services.appender.abandon(reason, self.states());
    }

    fn register_metrics(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        self.session.health.metrics.register(registry)
    }

    fn failed(&self) -> BoxFuture<'static, String> {
        let session = Arc::clone(&self.session);
        Box::pin(async move { session.failure.wait().await.clone() })
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let (logs, stop) = (self.states(), self.session.stop.clone());
        self.logs.close();
        logs.iter().for_each(|log| log.intake.close());
        let flushed = async move {
            while !logs.iter().all(|log| log.intake.congestion.is_empty()) {
                tokio::time::sleep(FLUSH_CHECK_EVERY).await;
            }
        };
        Box::pin(async move {
            if tokio::time::timeout(CALL_TIMEOUT, flushed).await.is_err() {
                tracing::warn!("closing the store with unconfirmed appends; they were not acknowledged");
            }
            stop.cancel();
        })
    }
}

impl State for RemoteStore {
    fn open(
        &self,
        group: PartitionGroup,
        partitions: Vec<Partition>,
    ) -> BoxFuture<'static, Result<OpenedGroup, OpenError>> {
        Box::pin(state::open(Arc::clone(&self.retained), group, partitions))
    }

    fn identity(&self) -> Option<String> {
        self.session.id().map(str::to_owned)
    }

    fn storage_format(&self) -> u16 {
        self.session.format().unwrap_or(tidemill_core::format::STORAGE_FORMAT)
    }

    fn entry_bytes_max(&self) -> usize {
        VALUE_BYTES_MAX
    }

    fn index(&self) -> Option<Arc<dyn Index>> {
        Some(Arc::clone(&self.services.pool) as _)
    }
}
