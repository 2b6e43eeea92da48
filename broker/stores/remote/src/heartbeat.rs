//! A counter that all running brokers increase. It reveals another installation, and a rollback while no broker ran.
//!
//! It is the probe lane of the process 1, which released brokers never use. The low 20 bits identify the installation.

use crate::adapter::{Call, CallError, Connection};
use crate::identity::Identity;
use crate::session::{CALL_TIMEOUT, Session};
use parking_lot::Mutex;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) const PROCESS: u64 = 1;
const INSTALLATION_MASK: u64 = (1 << 20) - 1;
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// After a longer pause between two reads, the other installation may also have been unable to write.
const PAUSE_MAX: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(crate) struct Heartbeat {
    /// Distinguishes clusters with the same name. Without it, the counter is not used.
    pub(crate) installation: OnceLock<u64>,
    /// The last confirmed value of this process.
    pub(crate) written: watch::Sender<u64>,
    /// The texts that other processes have saved outside of the store.
    pub(crate) previous: Mutex<Vec<String>>,
    /// The value of another installation, with the times of its first and its last read.
    watched: Mutex<Option<(u64, Instant, Instant)>>,
}

impl Heartbeat {
    /// The newest known generation, if the store was rolled back.
    pub(crate) fn lost_generation(&self, identity: &Identity, stored: u64) -> Option<u32> {
        let parse = |text: &String| -> Option<(u32, u64)> {
            let (generation, beat) = text.strip_prefix(&identity.id)?.trim().split_once(' ')?;
            generation.parse().ok().zip(beat.parse().ok())
        };
        let newest = self.previous.lock().iter().filter_map(parse).filter(|last| last.0 < u32::MAX).max()?;
        (stored > 0 && (identity.generation, stored) < newest).then_some(newest.0)
    }

    /// Fails until the counter of another installation has stopped.
    pub(crate) fn check_unused(&self, stored: u64, cluster: &str) -> Result<(), CallError> {
        let other = stored & INSTALLATION_MASK;
        if stored == 0 || self.installation.get().is_none_or(|own| own & INSTALLATION_MASK == other) {
            return Ok(());
        }
        let (mut watched, now) = (self.watched.lock(), Instant::now());
        let unchanged = watched.filter(|(value, _, read)| *value == stored && now - *read <= PAUSE_MAX);
        let since = unchanged.map_or(now, |(_, since, _)| since);
        *watched = Some((stored, since, now));
        if now - since >= ABANDONED_AFTER {
            tracing::warn!("adopting the store of an installation that has stopped");
            return Ok(());
        }
        Err(CallError::Unusable(format!(
            "the store is in use by another installation, {cluster}@{other:05x}, in another Kubernetes cluster; \
             set another prefix, schema or table, or stop that installation and wait 30 s"
        )))
    }
}

/// 0 if no broker has written the counter.
pub(crate) async fn read(session: &Session, connection: &mut dyn Connection) -> Result<u64, CallError> {
    if session.heartbeat.installation.get().is_none() {
        return Ok(0);
    }
    let inspection = session.timed("inspect", CALL_TIMEOUT, connection.inspect(PROCESS)).await?;
    Ok(inspection.lanes[usize::from(Call::PROBE_LANE)])
}

/// It can fail if another broker writes at the same time.
pub(crate) async fn increase(
    session: &Session,
    connection: &mut dyn Connection,
    epoch: u64,
) -> Result<(), CallError> {
    let Some(installation) = session.heartbeat.installation.get() else { return Ok(()) };
    let number =
        (read(session, connection).await? | INSTALLATION_MASK) + 1 + (installation & INSTALLATION_MASK);
    let call = Call { epoch, process: PROCESS, lane: Call::PROBE_LANE, number, confirmed: 0 };
    session.timed("ping", CALL_TIMEOUT, connection.ping(call)).await?;
    session.heartbeat.written.send_replace(number);
    Ok(())
}
