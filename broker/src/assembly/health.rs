//! Looks regularly for what keeps users from being served, and tells it to people and to the cluster.

use super::DataPath;
use super::absent_owners::AbsentOwners;
use super::membership_health::{Fencings, membership_issue};
use prometheus::{IntGauge, IntGaugeVec, Opts, Registry};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_admin::moment::rfc_3339;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster_api::Coordination;
use tidemill_contract::admin::trouble::{Affected as Named, HealthIssue as Told};
use tidemill_core::format::STORAGE_FORMAT;
use tidemill_core::time::BootTime;
use tidemill_membership::log_reach::LogReach;
use tidemill_runtime::clock::boot_time_nanos;
use tidemill_runtime::clock::calendar_ms;
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tidemill_store::logs::Logs;
use tokio::sync::watch;

use tokio_util::sync::CancellationToken;

/// How often it looks.
const EVERY: Duration = Duration::from_millis(500);
/// What is over sooner is no trouble: within this time a group is opened, or Kafka elects a leader.
const TOLD_AFTER: Duration = Duration::from_secs(3);
/// How long appends wait at a broker that is cut off from the storage alone.
const APPENDS_WAIT: Duration = Duration::from_secs(10);
/// A trouble keeps its reason for this long. Kafka's client returns another error every time, and each change of what is told
/// costs writes to the Kubernetes API.
const REASON_STAYS: Duration = Duration::from_secs(30);
/// A clock that differs more from the cluster's time is a trouble.
const CLOCK_OFF_MS_MAX: u64 = 30_000;
/// The most that a member lease shows.
const LEASE_TROUBLES_MAX: usize = 8;
const LEASE_REASON_MAX: usize = 240;

/// What is looked at, and who is told.
pub(super) struct Observed {
    logs: Arc<dyn Logs>,
    /// What the owner and the data path report.
    reported: Arc<HealthIssues>,
    fencings: Arc<Fencings>,
    coordination: Arc<dyn Coordination>,
    node: Arc<ClusterNode>,
}

pub(super) struct HealthWatch {
    observed: Observed,
    metrics: HealthMetrics,
    told: watch::Sender<Vec<Told>>,
}

impl HealthWatch {
    /// The receiver is for the admin port.
    pub(super) fn new(
        observed: Observed,
        registry: &Registry,
    ) -> Result<(Self, watch::Receiver<Vec<Told>>), prometheus::Error> {
        let (told, receiver) = watch::channel(Vec::new());
        Ok((Self { observed, metrics: HealthMetrics::register(registry)?, told }, receiver))
    }

    pub(super) async fn run(self, stop: CancellationToken) {
        let mut every = tidemill_runtime::tick::every(EVERY);
        let mut memory = Memory::default();
        let mut reach = LogReach::default();
        let mut absent_owners = AbsentOwners::default();
        let found = HealthIssues::default();
        while stop.run_until_cancelled(every.tick()).await.is_some() {
            let now = Instant::now();
            let absent = absent_owners.look(
                &self.observed.coordination.view().borrow(),
                |member| self.observed.node.links().to(member).is_some(),
                now,
            );
            self.observed.check_clock(&found);
            self.observed.check_membership(&found, now);
            let troubles =
                [self.observed.logs.troubles(), self.observed.reported.all(), absent, found.all()].concat();
            self.observed.report_reach(&troubles, &mut reach, now);
            self.observed.send_publishers_away(&troubles, now);
            let told = memory.tell(&troubles, now, calendar_ms());
            self.metrics.set(&told);
            self.told.send_if_modified(|before| {
                let is_new = *before != told;
                if is_new {
                    report(&told);
                    self.observed.coordination.set_troubles(for_lease(&told));
                    *before = told;
                }
                is_new
            });
        }
    }
}

impl Observed {
    pub(super) fn new(
        logs: Arc<dyn Logs>,
        data_path: &DataPath,
        fencings: &Arc<Fencings>,
        coordination: &Arc<dyn Coordination>,
        node: &Arc<ClusterNode>,
    ) -> Self {
        Self {
            logs,
            reported: Arc::clone(&data_path.troubles),
            fencings: Arc::clone(fencings),
            coordination: Arc::clone(coordination),
            node: Arc::clone(node),
        }
    }

    fn check_membership(&self, troubles: &HealthIssues, now: Instant) {
        match membership_issue(&self.coordination.hold_status(), &self.fencings, now) {
            Some(reason) => troubles.report(HealthIssue::new(Affected::Membership, reason)),
            None => troubles.end(Affected::Membership),
        }
    }

    fn check_clock(&self, troubles: &HealthIssues) {
        let view = self.coordination.view().borrow().clone();
        let ahead_ms = self.node.clocks().compare(&view);
        if ahead_ms.unsigned_abs() <= CLOCK_OFF_MS_MAX {
            return troubles.end(Affected::Clock);
        }
        let secs = (ahead_ms.unsigned_abs() + 500) / 1_000;
        let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let reason = format!("the system clock is {secs} s {side} the cluster time");
        troubles.report(HealthIssue::new(Affected::Clock, reason));
    }

    /// Closes publishers whose messages this broker alone cannot store. They come back, at another broker sooner or later,
    /// and publish again what was not acknowledged.
    fn send_publishers_away(&self, troubles: &[HealthIssue], now: Instant) {
        let view = self.coordination.view();
        let view = view.borrow();
        let is_cut_off = view.members.get(&view.own.id).is_some_and(|own| own.is_cut_off);
        let lasts = |affected, limit| {
            let trouble = troubles.iter().find(|trouble| trouble.affected == affected);
            trouble.is_some_and(|trouble| now.saturating_duration_since(trouble.since) >= limit)
        };
        if is_cut_off && lasts(Affected::Storage, Duration::ZERO) && lasts(Affected::Appends, APPENDS_WAIT) {
            self.logs.fail_pending_appends("only this broker cannot reach the store");
        }
    }

    /// Tells the cluster whether the storage answers here and at the peers.
    fn report_reach(&self, troubles: &[HealthIssue], reach: &mut LogReach, now: Instant) {
        let silence = troubles.iter().find(|trouble| trouble.affected == Affected::Storage);
        let silent_since = silence.map(|silence| {
            reach.silent_since.unwrap_or_else(|| {
                let elapsed = now.saturating_duration_since(silence.since).as_nanos();
                BootTime(boot_time_nanos().saturating_sub(u64::try_from(elapsed).unwrap_or(u64::MAX)))
            })
        });
        self.node.set_reaches_log(silent_since.is_none());
        let current = LogReach { silent_since, peers: self.node.peers_that_reach_log() };
        if *reach != current {
            *reach = current.clone();
            self.coordination.set_log_reach(current);
        }
    }
}

fn report(told: &[Told]) {
    if told.is_empty() {
        return tracing::info!("broker is no longer degraded");
    }
    if let [Told { affected: Named::Clock, reason, .. }] = told {
        return tracing::warn!(reason, "clock skew detected; using the cluster time");
    }
    let troubles: Vec<_> = told.iter().map(Told::to_string).collect();
    tracing::warn!(troubles = troubles.join("; "), "broker is degraded");
}

/// The text for the member lease: JSON, shortened, because every member and the operator watch all leases.
fn for_lease(told: &[Told]) -> String {
    if told.is_empty() {
        return String::new();
    }
    let mut told: Vec<_> = told.iter().take(LEASE_TROUBLES_MAX).cloned().collect();
    for trouble in &mut told {
        shorten(&mut trouble.reason);
    }
    serde_json::to_string(&told).unwrap_or_default()
}

/// Shortens a reason for the lease. It leaves the commands out, because a part of a command could be run.
pub(super) fn shorten(reason: &mut String) {
    const SEE_STATUS: &str = "... (see GET /v1/status)";
    if reason.len() > LEASE_REASON_MAX {
        let command = reason.find(".sh ").and_then(|end| reason[..end].rfind("kafka-"));
        let end = reason.floor_char_boundary(LEASE_REASON_MAX - SEE_STATUS.len());
        reason.truncate(command.map_or(end, |command| command.min(end)));
        reason.push_str(SEE_STATUS);
    }
}

/// What was told, so that it does not change while nothing has changed.
#[derive(Default)]
struct Memory(BTreeMap<Affected, Telling>);

struct Telling {
    since: String,
    reason: String,
    reason_from: Instant,
}

impl Memory {
    /// What to tell of `troubles`: those with the same reason together, the most important first.
    fn tell(&mut self, troubles: &[HealthIssue], now: Instant, now_ms: u64) -> Vec<Told> {
        let lasting = |trouble: &&HealthIssue| now.saturating_duration_since(trouble.since) >= TOLD_AFTER;
        let lasting: BTreeMap<Affected, &HealthIssue> =
            troubles.iter().filter(lasting).map(|trouble| (trouble.affected, trouble)).collect();
        self.0.retain(|affected, _| lasting.contains_key(affected));
        let mut told: Vec<Told> = Vec::new();
        for (affected, trouble) in lasting {
            let telling = self.0.entry(affected).or_insert_with(|| {
                let elapsed = now.saturating_duration_since(trouble.since).as_secs();
                let since_secs = (now_ms / 1_000).saturating_sub(elapsed);
                Telling {
                    since: rfc_3339(since_secs * 1_000),
                    reason: trouble.reason.clone(),
                    reason_from: now,
                }
            });
            // The reason for a config file changes only when the user changes the file.
            let may_change = affected == Affected::Config || now >= telling.reason_from + REASON_STAYS;
            if telling.reason != trouble.reason && may_change {
                telling.reason.clone_from(&trouble.reason);
                telling.reason_from = now;
            }
            let (named, number) = name(affected);
            match told.iter_mut().find(|told| told.affected == named && told.reason == telling.reason) {
                Some(told) => {
                    told.numbers.extend(number);
                    told.since = told.since.clone().min(telling.since.clone());
                }
                None => told.push(Told {
                    affected: named,
                    numbers: number.into_iter().collect(),
                    since: telling.since.clone(),
                    reason: telling.reason.clone(),
                }),
            }
        }
        told
    }
}

fn name(affected: Affected) -> (Named, Option<u16>) {
    match affected {
        Affected::Storage => (Named::Storage, None),
        Affected::Topics => (Named::Topics, None),
        Affected::Appends => (Named::Appends, None),
        Affected::Group(group) => (Named::PartitionGroups, Some(group.0)),
        Affected::Partition(partition) => (Named::Partitions, Some(partition.0)),
        Affected::Membership => (Named::Membership, None),
        Affected::Clock => (Named::Clock, None),
        Affected::Access => (Named::Access, None),
        Affected::Memory => (Named::Memory, None),
        Affected::Streams => (Named::Streams, None),
        Affected::Config => (Named::Config, None),
        Affected::Bridges => (Named::Bridges, None),
        Affected::Backups => (Named::Backups, None),
    }
}

/// How much is affected.
struct HealthMetrics(IntGaugeVec);

impl HealthMetrics {
    fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let options = Opts::new(
            "tidemill_troubles",
            "Current health issues of the running broker, by affected component",
        );
        let troubles = IntGaugeVec::new(options, &["affected"])?;
        registry.register(Box::new(troubles.clone()))?;
        // The operator reads it from an embedded broker, which has no Lease.
        let format = IntGauge::new("tidemill_storage_format", "Storage format that the broker writes")?;
        format.set(STORAGE_FORMAT.into());
        registry.register(Box::new(format))?;
        Ok(Self(troubles))
    }

    fn set(&self, told: &[Told]) {
        for (affected, name) in Named::NAMES {
            let of_kind = told.iter().filter(|told| told.affected == affected);
            let count: usize = of_kind.map(|told| told.numbers.len().max(1)).sum();
            self.0.with_label_values(&[name]).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::partition::{Partition, PartitionGroup};

    const NOON_MS: u64 = 1_700_000_000_000;

    fn trouble(affected: Affected, since: Instant, reason: &str) -> HealthIssue {
        HealthIssue { affected, since, reason: reason.to_owned() }
    }

    #[test]
    fn what_lasts_is_told_with_its_beginning_and_the_same_reason_once() {
        let start = Instant::now();
        let now = start + Duration::from_secs(10);
        let troubles = [
            trouble(Affected::Group(PartitionGroup(3)), start + Duration::from_secs(1), "loading"),
            trouble(Affected::Group(PartitionGroup(5)), start, "loading"),
            trouble(Affected::Group(PartitionGroup(7)), now, "loading"),
            trouble(Affected::Partition(Partition(3)), start, "refused"),
        ];

        let told = Memory::default().tell(&troubles, now, NOON_MS);

        let groups = Told {
            affected: Named::PartitionGroups,
            numbers: vec![3, 5],
            since: "2023-11-14T22:13:10Z".to_owned(),
            reason: "loading".to_owned(),
        };
        assert_eq!(told[0], groups);
        assert_eq!((told.len(), &told[1].numbers), (2, &vec![3]));
    }

    #[test]
    fn what_is_told_changes_seldom_while_a_trouble_lasts() {
        let start = Instant::now();
        let mut memory = Memory::default();
        let mut told = Vec::new();
        for half_seconds in 10..200_u32 {
            let now = start + EVERY * half_seconds;
            let reason = if half_seconds % 2 == 0 { "timed out" } else { "connection lost" };
            let troubles = [trouble(Affected::Storage, start, reason)];
            told.push(memory.tell(&troubles, now, NOON_MS + u64::from(half_seconds) * 500));
        }
        told.dedup();

        assert!(told.len() <= 4, "{told:?}");
        assert!(memory.tell(&[], start, NOON_MS).is_empty() && memory.0.is_empty());
    }

    #[test]
    fn the_reason_for_a_config_file_is_always_the_current_one() {
        let (start, mut memory) = (Instant::now(), Memory::default());
        for reason in ["no such file", "threads needs a restart"] {
            let told = memory.tell(&[trouble(Affected::Config, start, reason)], start + TOLD_AFTER, NOON_MS);
            assert_eq!(told[0].reason, reason);
        }
    }

    #[test]
    fn a_lease_gets_a_whole_command_or_none() {
        let whole = "t does not exist; run: kafka-topics.sh --create --topic t";
        let mut reasons = [whole.to_owned(), format!("{whole}{}", " --config a=b".repeat(20))];

        reasons.iter_mut().for_each(shorten);

        assert_eq!(reasons, [whole, "t does not exist; run: ... (see GET /v1/status)"]);
    }

    #[test]
    fn a_lease_gets_a_bounded_text_that_can_be_read_again() {
        let reason = "ä".repeat(1_000);
        let told: Vec<_> = (0..20)
            .map(|number| Told {
                affected: Named::Partitions,
                numbers: vec![number],
                since: String::new(),
                reason: reason.clone(),
            })
            .collect();

        let text = for_lease(&told);

        assert!(text.len() < 4_096);
        assert_eq!(serde_json::from_str::<Vec<Told>>(&text).unwrap().len(), LEASE_TROUBLES_MAX);
        assert_eq!(for_lease(&[]), "");
    }
}
