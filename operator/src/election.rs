//! Leader election by a Lease, with the timings of Kubernetes' own controllers.
//!
//! Clocks are never compared. A standby counts from the moment at which it saw the Lease change. The leader counts from
//! the moment at which it sent its last successful renewal, and stops earlier.

use crate::admin::Readiness;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};

/// A standby takes a Lease that has not changed for this long.
const LEASE_DURATION_SECS: u16 = 15;
/// A leader that has not renewed the Lease for this long stops.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
const RETRY_PERIOD: Duration = Duration::from_secs(2);
/// One request on a dead connection must leave time for another attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// The process must stop reconciling immediately.
#[derive(Debug, thiserror::Error)]
pub enum LeadershipLost {
    #[error("leadership lost: the Lease was not renewed for {} s", RENEW_DEADLINE.as_secs())]
    Expired,
    #[error("leadership lost: another operator holds the Lease")]
    Taken,
}

/// One operator's part in the election.
pub struct Election {
    leases: Api<Lease>,
    name: String,
    identity: String,
}

/// The content of the Lease, and when a standby first saw that content. `None`: the Lease does not exist.
struct Observation {
    spec: Option<LeaseSpec>,
    since: Instant,
}

impl Election {
    /// The Lease `name` is in the client's default namespace. No two running processes may have the same `identity`.
    #[must_use]
    pub fn new(client: Client, name: String, identity: String) -> Self {
        Self { leases: Api::default_namespaced(client), name, identity }
    }

    /// Waits until this process is the leader. Returns the time to pass to [`Self::keep`].
    pub async fn acquire(&self, readiness: &Readiness) -> Instant {
        let mut seen = None;
        loop {
            let started = Instant::now();
            match self.attempt(self.try_acquire(&mut seen)).await {
                Some(true) => {
                    info!(lease = self.name, identity = self.identity, "became the leader");
                    readiness.handle_leadership();
                    return started;
                }
                Some(false) => readiness.handle_other_leader(),
                None => {}
            }
            sleep(RETRY_PERIOD).await;
        }
    }

    /// Renews the Lease for as long as possible.
    pub async fn keep(&self, mut renewed: Instant) -> LeadershipLost {
        loop {
            let renewal = async {
                sleep(RETRY_PERIOD).await;
                (Instant::now(), self.attempt(self.try_renew()).await)
            };
            match timeout_at(renewed + RENEW_DEADLINE, renewal).await {
                Ok((started, Some(true))) => renewed = started,
                Ok((_, Some(false))) => return LeadershipLost::Taken,
                Ok((_, None)) => {}
                Err(_) => return LeadershipLost::Expired,
            }
        }
    }

    /// Lets a standby take over without waiting. Call it only after the last reconcile has ended.
    pub async fn release(&self) {
        let release = async {
            let Some(mut lease) = self.leases.get_opt(&self.name).await? else { return Ok(()) };
            if let Some(spec) = lease.spec.as_mut().filter(|spec| holder(spec) == Some(&self.identity)) {
                spec.holder_identity = None;
                self.leases.replace(&self.name, &PostParams::default(), &lease).await?;
            }
            Ok(())
        };
        self.attempt(release).await;
    }

    async fn attempt<T>(&self, requests: impl Future<Output = Result<T, kube::Error>>) -> Option<T> {
        let error = match timeout(ATTEMPT_TIMEOUT, Box::pin(requests)).await {
            Ok(Ok(outcome)) => return Some(outcome),
            // Another write came first. The next attempt reads it.
            Ok(Err(kube::Error::Api(status))) if status.code == 409 => return None,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "request timed out".to_owned(),
        };
        warn!(lease = self.name, error, "cannot access the leader election Lease");
        None
    }

    async fn try_acquire(&self, seen: &mut Option<Observation>) -> Result<bool, kube::Error> {
        let lease = self.leases.get_opt(&self.name).await?;
        let spec = lease.as_ref().map(|lease| lease.spec.clone().unwrap_or_default());
        if !may_acquire(seen, spec, &self.identity, Instant::now()) {
            return Ok(false);
        }
        self.write(lease).await.map(|()| true)
    }

    async fn try_renew(&self) -> Result<bool, kube::Error> {
        let lease = self.leases.get_opt(&self.name).await?;
        if lease.as_ref().is_some_and(|lease| lease.spec.as_ref().and_then(holder) != Some(&self.identity)) {
            return Ok(false);
        }
        self.write(lease).await.map(|()| true)
    }

    /// Makes this process the holder. Fails if the Lease has changed since `read`.
    async fn write(&self, read: Option<Lease>) -> Result<(), kube::Error> {
        let exists = read.is_some();
        let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
        let mut lease = read.unwrap_or(Lease { metadata, spec: None });
        let (spec, now) = (lease.spec.get_or_insert_default(), MicroTime(Timestamp::now()));
        if holder(spec) != Some(&self.identity) {
            spec.holder_identity = Some(self.identity.clone());
            spec.acquire_time = Some(now.clone());
            spec.lease_transitions = Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
        }
        spec.renew_time = Some(now);
        spec.lease_duration_seconds = Some(LEASE_DURATION_SECS.into());
        match exists {
            true => self.leases.replace(&self.name, &PostParams::default(), &lease).await.map(drop),
            false => self.leases.create(&PostParams::default(), &lease).await.map(drop),
        }
    }
}

fn holder(spec: &LeaseSpec) -> Option<&String> {
    spec.holder_identity.as_ref().filter(|holder| !holder.is_empty())
}

/// Records `spec` in `seen`, and decides whether no other process can still be the leader.
fn may_acquire(
    seen: &mut Option<Observation>,
    spec: Option<LeaseSpec>,
    identity: &str,
    now: Instant,
) -> bool {
    let is_free = match &spec {
        // The same identity is an earlier container of this pod, which has exited.
        Some(spec) => holder(spec).is_none_or(|holder| holder == identity),
        // The holder of a Lease that was deleted may still run.
        None if seen.is_none() => return true,
        None => false,
    };
    let since = seen.take().filter(|seen| seen.spec == spec).map_or(now, |seen| seen.since);
    *seen = Some(Observation { spec, since });
    is_free || now.duration_since(since) >= Duration::from_secs(LEASE_DURATION_SECS.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(holder: &str, renewal: i64) -> Option<LeaseSpec> {
        Some(LeaseSpec {
            holder_identity: Some(holder.to_owned()),
            renew_time: Some(MicroTime(Timestamp::from_second(renewal).unwrap())),
            ..LeaseSpec::default()
        })
    }

    /// The decisions of the standby `me`, which reads each content at the given second.
    fn decisions<const N: usize>(reads: [(u64, Option<LeaseSpec>); N]) -> [bool; N] {
        let (start, mut seen) = (Instant::now(), None);
        reads.map(|(second, spec)| may_acquire(&mut seen, spec, "me", start + Duration::from_secs(second)))
    }

    #[test]
    fn a_new_a_released_and_the_own_lease_are_acquired_immediately() {
        for spec in [None, Some(LeaseSpec::default()), held("", 1), held("me", 1)] {
            assert_eq!(decisions([(0, spec)]), [true]);
        }
    }

    #[test]
    fn a_held_lease_is_acquired_15_s_after_its_last_change() {
        let reads = [(0, held("a", 1)), (14, held("a", 2)), (28, held("a", 2)), (29, held("a", 2))];

        assert_eq!(decisions(reads), [false, false, false, true]);
    }

    #[test]
    fn deleting_a_held_lease_does_not_create_a_second_leader() {
        assert_eq!(
            decisions([(0, held("a", 1)), (2, None), (16, None), (17, None)]),
            [false, false, false, true]
        );
    }
}
