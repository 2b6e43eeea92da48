//! Binds a process to one store, and checks on each connection that this store still has all confirmed writes.

use crate::Settings;
use crate::adapter::{Adapter, CallError, Connection, Inspection, LANES, Reply};
use crate::health::Health;
use crate::heartbeat::{self, Heartbeat};
use crate::history::History;
use crate::identity::{Identity, random_number};
use crate::migrate;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidemill_contract::admin::store::StoreState;
use tokio::sync::{SetOnce, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// For the calls that create or change a whole store.
pub(crate) const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Session {
    pub(crate) adapter: Arc<dyn Adapter>,
    pub(crate) settings: Settings,
    pub(crate) health: Health,
    pub(crate) history: History,
    pub(crate) heartbeat: Heartbeat,
    pub(crate) process: u64,
    /// The number of the last confirmed call of each lane.
    pub(crate) confirmed: [AtomicU64; LANES],
    /// Counts the failures after which no older connection is used, because the primary may have changed.
    pub(crate) resets: AtomicU64,
    /// The time of the store at the last inspection.
    pub(crate) now_ms: AtomicU64,
    /// The other live members, with the IDs of their stores. `None` until they are known.
    pub(crate) peers: watch::Sender<Option<Vec<(String, String)>>>,
    /// Why the process must exit.
    pub(crate) failure: SetOnce<String>,
    /// Cancelled when the store is closed or has failed.
    pub(crate) stop: CancellationToken,
    /// The epoch and the identity of the store.
    bound: OnceLock<(u64, Identity)>,
}

impl Session {
    pub(crate) fn new(adapter: Arc<dyn Adapter>, settings: Settings) -> Self {
        Self {
            health: Health::new(adapter.kind()),
            history: History::default(),
            heartbeat: Heartbeat::default(),
            adapter,
            settings,
            process: random_number(),
            confirmed: Default::default(),
            resets: AtomicU64::new(0),
            now_ms: AtomicU64::new(0),
            peers: watch::Sender::new(None),
            failure: SetOnce::new(),
            stop: CancellationToken::new(),
            bound: OnceLock::new(),
        }
    }

    /// The ID of the store, if the process is bound.
    pub(crate) fn id(&self) -> Option<&str> {
        self.bound.get().map(|(_, identity)| &*identity.id)
    }

    /// The storage format of the store, if the process is bound.
    pub(crate) fn format(&self) -> Option<u16> {
        self.bound.get().map(|(_, identity)| identity.format)
    }

    /// The epoch of the store. Waits for the result of the first probe.
    pub(crate) async fn epoch(&self) -> Result<u64, CallError> {
        let mut reason = None;
        if self.bound.get().is_none() {
            let mut status = self.health.status.subscribe();
            let probed = status.wait_for(|status| status.state != StoreState::Connecting);
            reason =
                self.stop.run_until_cancelled(probed).await.and_then(|status| status.ok()?.reason.clone());
        }
        let epoch = self.bound.get().filter(|_| !self.stop.is_cancelled()).map(|(epoch, _)| *epoch);
        epoch.ok_or_else(|| CallError::Unusable(reason.unwrap_or_else(|| "the store is closed".to_owned())))
    }

    /// Creates the store if it is missing, and binds the process to it. Only the probe calls this.
    pub(crate) async fn bind(&self) -> Result<(), CallError> {
        let mut connection = self.timed("connect", CALL_TIMEOUT, self.adapter.connect()).await?;
        let mut record = self.inspect(&mut *connection).await?.record;
        if record.is_none() {
            self.check_peers(None)?;
            let new = Identity::new(&self.settings).to_record();
            self.timed("create", SETUP_TIMEOUT, connection.create(&new, self.settings.partitioning)).await?;
            record = self.inspect(&mut *connection).await?.record;
        }
        let record = record.ok_or(CallError::Changed)?;
        let mut identity = Identity::parse(&record)?;
        identity.check(self.adapter.kind(), &self.settings)?;
        let must_migrate = self
            .settings
            .older_format
            .must_migrate(identity.format)
            .map_err(|error| self.exit(error.to_string()))?;
        self.check_peers(Some(&identity.id))?;
        let beat = heartbeat::read(self, &mut *connection).await?;
        // A member that uses the store has made this check.
        if self.peers.borrow().as_ref().is_none_or(Vec::is_empty) {
            self.heartbeat.check_unused(beat, &self.settings.cluster)?;
        }
        if let Some(generation) = self.heartbeat.lost_generation(&identity, beat) {
            identity.generation = generation;
            let next = identity.after_rollback(&self.settings).to_record();
            self.timed("replace", SETUP_TIMEOUT, connection.replace(record.epoch, &next)).await?;

            return Box::pin(self.bind()).await;
        }
        if must_migrate {
            migrate::mark(self, &mut *connection, record.epoch, identity).await?;
            return Box::pin(self.bind()).await;
        }
        // The probe repeats this write.
        drop(heartbeat::increase(self, &mut *connection, record.epoch).await);
        identity.note_replacement(&self.settings);
        self.health.set_identity(&self.bound.get_or_init(|| (record.epoch, identity)).1);
        Ok(())
    }

    /// Fails if a live member uses another store than `found`. A wrong address would otherwise split the cluster.
    pub(crate) fn check_peers(&self, found: Option<&str>) -> Result<(), CallError> {
        let peers = self.peers.borrow();
        let Some((member, id)) = peers.iter().flatten().find(|(_, id)| Some(&**id) != found) else {
            return Ok(());
        };
        let found = found.map_or_else(|| "no store".to_owned(), |id| format!("another store, {id}"));
        Err(CallError::Unusable(format!(
            "member {member} uses store {id}, but this broker finds {found}; correct the address in the {} section",
            self.adapter.kind()
        )))
    }

    /// Opens a connection to the store to which the process is bound.
    pub(crate) async fn connect(&self) -> Result<Box<dyn Connection>, CallError> {
        let mut connection = self.timed("connect", CALL_TIMEOUT, self.adapter.connect()).await?;
        self.verify(&mut *connection).await?;
        Ok(connection)
    }

    /// After a failure, every lane must pass this check on a new connection before its next call.
    pub(crate) async fn verify(&self, connection: &mut dyn Connection) -> Result<(), CallError> {
        self.check_server(connection).await.inspect_err(|_| self.reset_connections())
    }

    /// Checks the settings of the server. Ends the process if the store was replaced or has lost confirmed writes.
    async fn check_server(&self, connection: &mut dyn Connection) -> Result<(), CallError> {
        let (epoch, own) = self.bound.get().expect("a lane connects only after the binding");
        // Before the inspection, because other lanes continue during it.
        let confirmed = self.confirmed.each_ref().map(|number| number.load(Ordering::Acquire));
        let Inspection { record, lanes, .. } = self.inspect(connection).await?;
        let Some(record) = record else { return Err(self.fail("was emptied")) };
        if record.epoch == *epoch && lanes.iter().zip(confirmed).all(|(stored, known)| *stored >= known) {
            // PostgreSQL records the deletion of rows without changing the epoch.
            if let Ok(found) = Identity::parse(&record)
                && found.last_loss.is_some()
                && found.last_loss != self.health.status.borrow().last_loss
            {
                self.health.set_identity(&found);
            }
            return Ok(());
        }
        let found = Identity::parse(&record)?;
        if found.id != own.id {
            return Err(self.fail("was emptied or replaced by another store"));
        }
        // In any other case, another broker has recorded the loss.
        if record.epoch == *epoch || found.generation < own.generation {
            let next = own.after_rollback(&self.settings).to_record();
            self.timed("replace", SETUP_TIMEOUT, connection.replace(record.epoch, &next)).await?;
        }
        Err(self.fail("has lost confirmed writes"))
    }

    /// Stops all use of the store. Readers, queues and connections hold offsets, and only a restart resets all of them.
    pub(crate) fn fail(&self, what: &str) -> CallError {
        let kind = self.adapter.kind();
        self.exit(format!("the {kind} store {what}; after a restart, the broker serves the remaining data"))
    }

    fn exit(&self, reason: String) -> CallError {
        // The first reason stays.
        drop(self.failure.set(reason.clone()));
        self.stop.cancel();
        CallError::Unusable(reason)
    }

    pub(crate) fn reset_connections(&self) {
        self.resets.fetch_add(1, Ordering::Relaxed);
    }

    /// Limits and measures one call.
    pub(crate) async fn timed<T>(
        &self,
        name: &str,
        limit: Duration,
        reply: Reply<'_, T>,
    ) -> Result<T, CallError> {
        let metrics = &self.health.metrics;
        metrics.calls.with_label_values(&[name]).inc();
        let _timer = metrics.seconds.with_label_values(&[name]).start_timer();
        let timed_out = |_| Err(CallError::Unknown(format!("{name} timed out after {} s", limit.as_secs())));
        timeout(limit, reply).await.unwrap_or_else(timed_out).inspect_err(|error| {
            metrics.failures.with_label_values(&[name]).inc();
            tracing::debug!(call = name, %error, "store call failed");
        })
    }

    async fn inspect(&self, connection: &mut dyn Connection) -> Result<Inspection, CallError> {
        let inspection = self.timed("inspect", CALL_TIMEOUT, connection.inspect(self.process)).await?;
        self.now_ms.store(inspection.now_ms, Ordering::Relaxed);
        self.health.set_server(&inspection);
        Ok(inspection)
    }
}
