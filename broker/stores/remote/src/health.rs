//! Converts the results of the probe to a status, a health issue and metrics.

use crate::adapter::{CallError, Inspection};
use crate::identity::Identity;
use crate::metrics::Metrics;
use parking_lot::Mutex;
use std::time::{Duration, Instant};
use tidemill_contract::admin::store::{StoreState, StoreStatus};
use tidemill_runtime::clock::{calendar_ms, storage_ms};
use tidemill_runtime::health::{Affected, HealthIssue};
use tokio::sync::watch;

/// A probe that has had no response for this long is a health issue before it times out.
const SLOW_PROBE: Duration = Duration::from_secs(2);
/// The database assigns the append times, and brokers compare them with their own clocks.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;
/// Above this share of the limit, streams and buffers leave the remaining space to sessions.
const NEARLY_FULL: f64 = 0.8;
const CLOCK_SKEW: &str = "the clocks of the database and the broker differ by over a minute, so streams do not delete old messages; synchronize the clocks";

pub(crate) struct Health {
    pub(crate) status: watch::Sender<StoreStatus>,
    pub(crate) metrics: Metrics,
    /// The start of the first probe after the last successful one, and the last error since then.
    probing: Mutex<Option<(Instant, Option<String>)>>,
}

impl Health {
    pub(crate) fn new(kind: &str) -> Self {
        let status = watch::Sender::new(StoreStatus {
            kind: kind.to_owned(),
            state: StoreState::Connecting,
            reason: None,
            id: None,
            generation: None,
            version: None,
            replicas: None,
            warnings: Vec::new(),
            last_loss: None,
        });
        Self { status, metrics: Metrics::new().expect("the names are valid"), probing: Mutex::default() }
    }

    pub(crate) fn start_probe(&self) {
        self.probing.lock().get_or_insert_with(|| (Instant::now(), None));
    }

    /// Only an `outage` is a health issue of the whole store. The status shows both errors.
    pub(crate) fn finish_probe(&self, outage: Option<&CallError>, failing_write: Option<&CallError>) {
        let error = outage.or(failing_write);
        let state = match error {
            None => StoreState::Reached,
            Some(CallError::Unusable(_) | CallError::Full(_)) => StoreState::Refused,
            Some(CallError::TooFewReplicas(_)) => StoreState::TooFewReplicas,
            Some(CallError::Unknown(_) | CallError::Changed | CallError::Fenced) => StoreState::Unreachable,
        };
        {
            let mut probing = self.probing.lock();
            *probing = probing.take().zip(outage).map(|((since, _), error)| (since, Some(error.to_string())));
        }
        self.update(|status| {
            match error {
                _ if status.state == state => {}
                None => tracing::info!(store = status.kind, id = status.id, "the store is available"),
                Some(error) => tracing::warn!(store = status.kind, %error, "cannot use the store; retrying"),
            }
            (status.state, status.reason) = (state, error.map(CallError::to_string));
        });
    }

    pub(crate) fn set_server(&self, server: &Inspection) {
        let (used, limit) = (server.used_bytes.unwrap_or(0), server.limit_bytes.unwrap_or(0));
        self.metrics.replicas.set(server.replicas.unwrap_or(0).into());
        self.metrics.used_bytes.set(used as f64);
        self.metrics.limit_bytes.set(limit as f64);
        let mut warnings = server.warnings.clone();
        // The two clocks differ after a step of the system clock. Append times may follow the later one.
        let clocks = [calendar_ms(), storage_ms()];
        if clocks.iter().all(|now_ms| server.now_ms.abs_diff(*now_ms) > CLOCK_SKEW_MS_MAX) {
            warnings.push(CLOCK_SKEW.to_owned());
        }
        if limit > 0 && used > limit / 5 * 4 {
            warnings.push(
                "the store is over 80 % full; raise its limit, or see docs/stores/valkey.md#free-memory"
                    .to_owned(),
            );
        }
        self.update(|status| {
            for warning in warnings.iter().filter(|warning| !status.warnings.contains(warning)) {
                tracing::warn!(store = status.kind, "{warning}");
            }
            status.version = Some(server.version.clone());
            (status.replicas, status.warnings) = (server.replicas, warnings);
        });
    }

    pub(crate) fn has_wrong_clock(&self) -> bool {
        self.status.borrow().warnings.iter().any(|warning| warning == CLOCK_SKEW)
    }

    /// Updates the usage of a limited store between two inspections.
    pub(crate) fn add_used(&self, bytes: usize) {
        if self.metrics.limit_bytes.get() > 0.0 {
            self.metrics.used_bytes.add(bytes as f64);
        }
    }

    pub(crate) fn is_nearly_full(&self) -> bool {
        let limit = self.metrics.limit_bytes.get();
        limit > 0.0 && self.metrics.used_bytes.get() > NEARLY_FULL * limit
    }

    pub(crate) fn set_identity(&self, identity: &Identity) {
        if let Some(loss) = &identity.last_loss {
            tracing::warn!(time = loss.time, reason = loss.reason, "the store has lost acknowledged data");
            self.metrics.losses.set(identity.generation.saturating_sub(1).max(1).into());
            self.metrics.last_loss.set(loss.time.parse().map_or(0, jiff::Timestamp::as_second) as f64);
        }
        self.update(|status| {
            (status.id, status.generation) = (Some(identity.id.clone()), Some(identity.generation));
            status.last_loss.clone_from(&identity.last_loss);
        });
    }

    pub(crate) fn trouble(&self) -> Option<HealthIssue> {
        let (since, error) = self.probing.lock().clone()?;
        let status = self.status.borrow();
        let slow = (since.elapsed() >= SLOW_PROBE).then_some("the database does not confirm writes");
        let reason = format!("{}: {}", status.kind, error.as_deref().or(slow)?);
        Some(HealthIssue { affected: Affected::Storage, since, reason })
    }

    fn update(&self, change: impl FnOnce(&mut StoreStatus)) {
        self.status.send_if_modified(|status| {
            let before = status.clone();
            change(status);
            *status != before
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_and_a_nearly_full_store_are_warnings() {
        let health = Health::new("valkey");
        let warnings = |now_ms, used| {
            health.set_server(&Inspection {
                now_ms,
                used_bytes: Some(used),
                limit_bytes: Some(100),
                ..Inspection::default()
            });
            health.status.borrow().warnings.concat()
        };
        assert_eq!(warnings(calendar_ms() - 7_200_000, 0), CLOCK_SKEW);
        assert_eq!(warnings(calendar_ms() + 7_200_000, 0), CLOCK_SKEW);
        assert!(warnings(calendar_ms(), 81).contains("over 80 % full"));
        assert_eq!(warnings(calendar_ms(), 80), "");
    }
}
