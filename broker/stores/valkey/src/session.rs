//! Runs scripts on the primary, and confirms their writes.

use crate::info::Info;
use crate::link::{Link, error_details};
use crate::lookup::Lookup;
use crate::replicas::Replicas;
use crate::script::{LOGS, Request};
use parking_lot::Mutex;
use redis::FromRedisValue;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_contract::config::ValkeyDurability;
use tidemill_store_remote::adapter::CallError;

/// The timeout of one `WAIT` or `WAITAOF`. The replicas are counted again after it.
const WAIT_MS: u32 = 250;
/// Below the caller's limit for a call, so that the error contains the cause.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(3_500);

const MEASURE_INTERVAL: Duration = Duration::from_secs(10);

/// The state that all connections of an adapter share.
pub(crate) struct Shared {
    pub(crate) lookup: Lookup,
    /// The replicas of the primary that the last lookup returned.
    pub(crate) replicas: Mutex<Option<Replicas>>,
}

pub(crate) struct Session {
    shared: Arc<Shared>,
    pub(crate) link: Link,
    pub(crate) durability: ValkeyDurability,
    pub(crate) replication_id: String,
    pub(crate) run_id: String,
    largest_log: Option<(Instant, String)>,
}

impl Session {
    /// The caller reconnects after each failed confirmation. This is the only place that lowers the replica count.
    pub(crate) async fn open(shared: Arc<Shared>) -> Result<Self, CallError> {
        let (config, start) = (&shared.lookup.config, Instant::now());
        let mut primary = shared.lookup.primary().await?;
        let replication_id = primary.info.replication_id().to_owned();
        let can_lower = {
            let (mut current, now) = (shared.replicas.lock(), Instant::now());
            current.take_if(|replicas| replicas.replication_id != replication_id);
            let replicas = current.get_or_insert_with(|| {
                tracing::info!(address = primary.link.address, "found the Valkey primary");
                Replicas::new(&primary.info, primary.stored_replicas.as_deref(), config.min_replicas(), now)
            });
            replicas.observe(primary.info.online_replicas(), now);
            config.durability != ValkeyDurability::Server && replicas.can_lower(start)
        };
        if can_lower && primary.info.is_cluster() {
            shared.lookup.verify_with_shards(&mut primary).await?;
        }
        let (durability, run_id) = (config.durability, primary.info.run_id().to_owned());
        let session =
            Self { shared, link: primary.link, durability, replication_id, run_id, largest_log: None };
        if can_lower {
            session.with_replicas(|replicas| replicas.lower(start))?;
        }
        Ok(session)
    }

    /// Fails if a later lookup has returned another primary.
    fn with_replicas<T>(&self, action: impl FnOnce(&mut Replicas) -> T) -> Result<T, CallError> {
        let mut current = self.shared.replicas.lock();
        let replicas = current.as_mut().filter(|replicas| replicas.replication_id == self.replication_id);
        replicas.map(action).ok_or_else(|| self.superseded())
    }

    fn superseded(&self) -> CallError {
        CallError::Unknown(format!(
            "the primary has changed since the broker connected to {}",
            self.link.address
        ))
    }

    pub(crate) fn required_replicas(&self) -> Result<u16, CallError> {
        self.with_replicas(
            |replicas| if self.durability == ValkeyDurability::Server { 0 } else { replicas.required },
        )
    }

    /// Checks the role and the replicas. Returns the number of replicas that must confirm a write.
    pub(crate) fn observe(&self, info: &Info) -> Result<u16, CallError> {
        if !info.is_primary() || info.replication_id() != self.replication_id {
            return Err(self.superseded());
        }
        self.with_replicas(|replicas| {
            if self.durability == ValkeyDurability::Server {
                return Ok(0);
            }
            replicas.observe(info.online_replicas(), Instant::now());
            replicas.shortage().map_or(Ok(replicas.required), |reason| {
                Err(CallError::TooFewReplicas(format!("{} {reason}", self.link.address)))
            })
        })?
    }

    /// The end of the message for a full server. Empty if the user may not run `MEMORY USAGE`.
    pub(crate) async fn largest_log(&mut self) -> &str {
        if self.largest_log.as_ref().is_none_or(|(at, _)| at.elapsed() >= MEASURE_INTERVAL) {
            let largest = self.query::<(String, u64)>(LOGS.operation("largest")).await;
            let text = largest.map(|(name, bytes)| format!(" (largest: {name}, about {} MiB)", bytes >> 20));
            self.largest_log = Some((Instant::now(), text.unwrap_or_default()));
        }
        self.largest_log.as_ref().map_or("", |(_, text)| text)
    }

    /// Runs the request without a confirmation.
    pub(crate) async fn query<T: FromRedisValue>(&mut self, request: Request) -> Result<T, CallError> {
        self.with_replicas(|_| ())?;
        let mut pipeline = redis::pipe();
        pipeline.add_command(request.command(&self.shared.lookup.prefix));
        let [mut response] = self.link.send(&pipeline).await?;
        if error_details(&response, "NOSCRIPT").is_some() {
            let [loaded] =
                self.link.send(redis::pipe().cmd("SCRIPT").arg("LOAD").arg(&request.script.source)).await?;
            self.link.parse::<()>(loaded)?;
            [response] = self.link.send(&pipeline).await?;
        }
        self.link.parse(response)
    }

    /// Runs a request that always writes, and confirms it.
    ///
    /// The confirmation is sent separately, so that the server reads it in one piece. Valkey 9.1.0 does not run a command
    /// that follows a blocking command if its read buffer ends inside that command.
    pub(crate) async fn write<T: FromRedisValue>(&mut self, request: Request) -> Result<T, CallError> {
        let result = self.query(request).await?;
        self.confirm().await?;
        Ok(result)
    }

    /// Waits until the last write of this connection is confirmed.
    pub(crate) async fn confirm(&mut self) -> Result<(), CallError> {
        let advice = match self.durability {
            ValkeyDurability::Server => return Ok(()),
            ValkeyDurability::Replicas => "",
            ValkeyDurability::Fsync => " and has `appendonly yes` and `appendfsync always`",
        };
        let start = Instant::now();
        while start.elapsed() < CONFIRM_TIMEOUT {
            if self.try_confirm().await? {
                return Ok(());
            }
        }
        Err(CallError::TooFewReplicas(format!(
            "{} or one of its replicas does not confirm writes; check that each server responds{advice}",
            self.link.address
        )))
    }

    async fn try_confirm(&mut self) -> Result<bool, CallError> {
        let (mut pipeline, required) = (redis::pipe(), self.required_replicas()?);
        // Without WAIT, the replicas of an idle server can report their sync up to 1 s late.
        pipeline.cmd("WAIT").arg(required).arg(WAIT_MS);
        // INFO comes last, so that it includes a replica that came online during the wait.
        let ((is_on_primary, replicas), info) = if self.durability == ValkeyDurability::Fsync {
            pipeline.cmd("WAITAOF").arg(1).arg(required).arg(WAIT_MS);
            let [received, synced, info] = self.link.send(pipeline.cmd("INFO").arg("replication")).await?;
            self.link.parse::<u16>(received)?;
            (self.link.parse::<(bool, u16)>(synced)?, info)
        } else {
            let [received, info] = self.link.send(pipeline.cmd("INFO").arg("replication")).await?;
            ((true, self.link.parse(received)?), info)
        };
        let required = self.observe(&Info(self.link.parse(info)?))?;
        Ok(is_on_primary && replicas >= required)
    }
}
