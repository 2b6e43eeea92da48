//! Opens a partition group. It fences previous owners, loads the state, checks it against the log and stores the epoch.

use super::lost_state::{STATE_LOST, was_in_use};
use super::migrate::move_parked;
use super::origins::Origins;
use super::partition_run::PartitionRun;
use super::rebuild::{build, parse};
use super::truncation::{Symptom, find_truncation};
use super::{End, Group};
use crate::intent_search::IntentSearch;
use crate::metrics::Phase;
use crate::parts::OwnerParts;
use crate::preparation::{Claim, PreparedPartitions};
use crate::stream_state::{Home, StreamEntries, take_entries};
use bytes::Bytes;
use futures::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::RandomState;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::owner::partition::OwnedPartition;
use tidemill_core::owner::stored::{LoadedGroup, StoredGroup};
use tidemill_core::partition::{Offset, Partition, PartitionGroup};
use tidemill_core::state::key::StateKey;
use tidemill_runtime::backoff::Backoff;
use tidemill_runtime::health::{Affected, HealthIssue};
use tidemill_store::state::{CommitOutcome, OpenError, OpenedGroup, StateWrite, StateWriter};
use tidemill_store::truncation::{LogEnd, reconcile};
use tidemill_store::{Loss, ReadError};
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info};

/// Pause before the next attempt to open a group. It is repeated for as long as this broker owns the group.
const RETRY: Duration = Duration::from_millis(500);
/// Pause before the first commit is repeated.
const COMMIT_RETRY: Duration = Duration::from_millis(100);
/// The records of a publish are not older than its intent, except when a clock was set back. This much is allowed for
/// it.
const CLOCK_SLACK_MS: u64 = 2_000;

/// The result of opening a group.
pub(super) enum LoadOutcome {
    /// Open; the epoch is stored.
    Loaded(Box<Loaded>),
    /// Another owner has opened it in the meantime.
    Fenced,
    /// The stored state is invalid.
    Damaged(String),
    /// Temporary: it is tried again.
    Unavailable(String),
}

pub(super) struct Loaded {
    group: LoadedGroup<RandomState>,
    /// As of [`OpenedGroup::stored_ms`].
    stored_ms: BTreeMap<Partition, u64>,
    writer: Box<dyn StateWriter>,
    streams: StreamEntries,
    /// Partitions that were in use and have no state.
    lost: Vec<Partition>,
    /// The end offset of each partition that is not rejected.
    log_ends: BTreeMap<Partition, Offset>,
}

impl Group {
    /// Opens the group after `pause`.
    pub(super) fn start_loading(&mut self, pause: Duration, prepared: Option<Claim>) {
        let (parts, search) = (Arc::clone(&self.parts), Arc::clone(&self.intent_search));
        let (group, epoch) = (self.group, self.owner.epoch());
        self.jobs.push(async move {
            sleep(pause).await;
            let outcome =
                open(&parts, &search, group, epoch, prepared).await.unwrap_or_else(|outcome| outcome);
            if !matches!(outcome, LoadOutcome::Unavailable(_)) {
                search.end(group).await;
            }
            super::job::Job::Loaded(outcome)
        });
    }

    /// Tells people why the queues of the group are not served.
    pub(super) fn report(&self, reason: String) {
        self.parts.troubles.report(HealthIssue::new(Affected::Group(self.group), reason));
    }

    /// Serves the queues, or tries again.
    pub(super) fn handle_loaded(&mut self, outcome: LoadOutcome) {
        match outcome {
            LoadOutcome::Loaded(loaded) => {
                if let Some(closed) = self.check_early_reattaches(&loaded.log_ends) {
                    return self.jobs.push(async move {
                        closed.await;
                        super::job::Job::Loaded(LoadOutcome::Loaded(loaded))
                    });
                }
                // Closed connections must be detached before their offsets reach the queues.
                self.take_notices();
                let started = Instant::now();
                self.serve(*loaded);
                self.parts.metrics.hand_over.observe(Phase::Resume, started);
            }
            LoadOutcome::Fenced => self.end = Some(End::Fenced),
            LoadOutcome::Damaged(reason) => {
                error!(
                    group = self.group.0,
                    reason, "state is corrupt; the queues of the partition group are unavailable"
                );
                self.report(format!("the state is corrupt: {reason}"));
                self.is_damaged = true;
                let refused = i64::try_from(self.partition_count()).unwrap_or(i64::MAX);
                self.parts.metrics.partitions_refused.add(refused);
                for partition in self.parts.partitioning.partitions_of(self.group) {
                    self.parts.log.reject(partition, "the state of the partition group is corrupt");
                }
                let now = self.now();
                self.owner.handle_damaged(now);
                self.carry_out();
            }
            LoadOutcome::Unavailable(reason) => {
                // What lasts is told once, for all groups together.
                debug!(
                    group = self.group.0,
                    reason, "cannot open the partition group yet; clean sessions are served"
                );
                self.report(format!("cannot open the partition group yet: {reason}"));
                self.start_loading(RETRY, None);
            }
        }
    }

    fn serve(&mut self, loaded: Loaded) {
        let Loaded { mut group, stored_ms, writer, streams, lost, log_ends } = loaded;
        self.rollback.log_ends = Some(log_ends);
        self.commits.set_writer(writer);
        for (partition, owned) in &group.partitions {
            let mut run = PartitionRun::new(owned, &self.parts);
            run.origins.note_time(stored_ms.get(partition).copied().unwrap_or_default());
            run.has_lost_topic = lost.contains(partition) || owned.lost_from() == Some(0);
            self.runs.insert(*partition, run);
        }
        let refused = std::mem::take(&mut group.refused);
        let now = self.now();
        self.owner.handle_loaded(group, now);
        self.follow_rules();
        for owned in self.owner.partitions() {
            owned.queues.note_restored_backlogs();
        }
        let (home, stream_writes) =
            Home::new(self.group, self.owner.epoch(), streams, self.inbox.release.clone());
        self.stream_writes = stream_writes;
        let homes = self.parts.homes.clone();
        self.jobs.push(async move {
            drop(homes.send(home).await);
            super::job::Job::Nothing
        });
        self.parts.troubles.end(Affected::Group(self.group));
        for (partition, reason) in refused {
            if let Some(run) = self.runs.get_mut(&partition) {
                run.note_refused(&reason, &self.parts);
            }
        }
        for partition in self.parts.partitioning.partitions_of(self.group) {
            if self.owner.served(partition).is_some() {
                self.parts.log.admit(partition);
                self.read_head(partition);
            }
        }
        self.carry_out();
        let sessions = self.counted.sessions;
        debug!(group = self.group.0, epoch = self.owner.epoch().0, sessions, "serving queues");
    }
}

/// Fences first and then loads, so that nothing is missed that a former owner could still commit. With a preparation, only
/// the last changes are loaded.
async fn open_state(
    parts: &OwnerParts,
    group: PartitionGroup,
    claim: Option<Claim>,
) -> Result<(OpenedGroup, PreparedPartitions), LoadOutcome> {
    if let Some(claim) = claim
        && let Some(prepared) = claim.wait().await
    {
        match prepared.open().await {
            // Their migration needs the cursors, which the preparation has taken.
            Ok((opened, _)) if opened.entries.iter().any(|entry| StateKey::is_parked(&entry.key)) => {}
            Ok(opened) => {
                parts.metrics.hand_over.prepared.inc();
                return Ok(opened);
            }
            Err(error) => info!(group = group.0, %error, "cannot use the prepared state; loading all of it"),
        }
    }
    match parts.state.open(group, parts.partitioning.partitions_of(group).collect()).await {
        Ok(opened)
            if opened.entries.iter().any(|entry| entry.key == tidemill_core::transfer::IMPORT_MARKER) =>
        {
            parts.backups.unfinished_import.notify_one();
            Err(LoadOutcome::Unavailable("the import of a backup is unfinished".to_owned()))
        }
        Ok(opened) => Ok((opened, PreparedPartitions::new())),
        Err(OpenError::Fenced { .. }) => Err(LoadOutcome::Fenced),
        Err(OpenError::Unavailable { reason, .. }) => Err(LoadOutcome::Unavailable(reason)),
        Err(OpenError::Damaged { reason, .. }) => Err(LoadOutcome::Damaged(reason)),
    }
}

async fn open(
    parts: &Arc<OwnerParts>,
    search: &IntentSearch,
    group: PartitionGroup,
    lease_epoch: OwnerEpoch,
    claim: Option<Claim>,
) -> Result<LoadOutcome, LoadOutcome> {
    let started = Instant::now();
    let (mut opened, prepared) = open_state(parts, group, claim).await?;
    migrate(parts, &mut opened).await?;
    let OpenedGroup { mut entries, stored_ms, of_other_log, mut writer } = opened;
    let started = parts.metrics.hand_over.observe(Phase::Open, started);
    let partitions: Vec<Partition> = parts.partitioning.partitions_of(group).collect();
    let bounds: Vec<_> = partitions.iter().map(|partition| parts.log.bounds(*partition)).collect();
    let bounds = try_join_all(bounds).await.map_err(unavailable)?;
    let mut logs: BTreeMap<_, _> =
        partitions.into_iter().zip(bounds).map(|(partition, log)| (partition, log.start..log.end)).collect();
    let streams = take_entries(&mut entries)
        .map_err(|error| LoadOutcome::Damaged(format!("{error}, in a stream key")))?;
    let mut stored = parse(parts, entries).await?;
    prepared.iter().for_each(|(partition, prepared)| stored.add_prepared(*partition, prepared));
    of_other_log.into_iter().for_each(|partition| stored.mark_truncated(partition, 0));
    let found_logs = logs.clone();
    reconcile_log_ends(parts, &mut stored, &stored_ms, &mut logs).await?;
    let mut lost = Vec::new();
    for (partition, log) in &logs {
        if parts.log.capabilities().external_deletion && !stored.has(*partition) {
            lost.extend(was_in_use(parts, *partition, log).await.map_err(unavailable)?.then_some(*partition));
        }
    }
    let mut log_ends: BTreeMap<_, _> = logs.iter().map(|(partition, log)| (*partition, log.end)).collect();
    let mut loaded = build(parts, stored, prepared, logs, lease_epoch).await?;
    lost.iter().for_each(|partition| loaded.refuse(*partition, STATE_LOST));
    log_ends.retain(|partition, _| loaded.partitions.get(partition).is_some_and(|owned| !owned.is_refused()));
    if parts.log.local_recovery().is_some() {
        for (partition, end) in &log_ends {
            if let (Some(owned), Some(found)) =
                (loaded.partitions.get_mut(partition), found_logs.get(partition))
            {
                owned.queues.handle_skipped(found.end, *end);
            }
        }
    }
    if parts.state.index().is_some() {
        loaded.partitions.values_mut().for_each(|owned| owned.queues.keep_index(parts.index_block_offsets));
    }
    // That its end is lost is stored of a refused partition, because a later owner cannot see it.
    let is_stored = |owned: &OwnedPartition<_>| !owned.is_refused() || owned.stored().is_end_lost;
    let served = loaded.partitions.iter().filter(|(_, owned)| is_stored(owned));
    let mut writes: Vec<StateWrite> = served
        .map(|(partition, owned)| StateWrite {
            partition: *partition,
            key: StateKey::Owner { partition: *partition }.encode(),
            value: Some(owned.stored().encode()),
        })
        .collect();
    if !parts.has_peers {
        // An append of the previous process can still reach a shared log, so only a fence gives a final result.
        if parts.log.capabilities().multi_writer {
            writes.extend(
                loaded.abandon_publishes_of_others(parts.member.incarnation).into_iter().map(to_write),
            );
        }
        writes.extend(find_unsettled(parts, search, group, &mut loaded).await.map_err(unavailable)?);
    }
    let started = parts.metrics.hand_over.observe(Phase::Restore, started);
    commit_first(parts, &mut *writer, writes).await?;
    parts.metrics.hand_over.observe(Phase::Commit, started);
    Ok(LoadOutcome::Loaded(Box::new(Loaded { group: loaded, stored_ms, writer, streams, lost, log_ends })))
}

async fn migrate(parts: &OwnerParts, opened: &mut OpenedGroup) -> Result<(), LoadOutcome> {
    let writes = move_parked(parts, &mut opened.entries).await?;
    if writes.is_empty() { Ok(()) } else { commit_first(parts, &mut *opened.writer, writes).await }
}

async fn commit_first(
    parts: &OwnerParts,
    writer: &mut dyn StateWriter,
    writes: Vec<StateWrite>,
) -> Result<(), LoadOutcome> {
    let mut backoff = Backoff::up_to(COMMIT_RETRY);
    // Until the outcome is known. Stopping the group drops this future.
    loop {
        match writer.commit(writes.clone().into()).await {
            CommitOutcome::Committed => break,
            CommitOutcome::Fenced => return Err(LoadOutcome::Fenced),
            CommitOutcome::Unknown => {
                parts.metrics.commits_unknown.inc();
                backoff.wait().await;
            }
        }
    }
    if writer.has_lost_state() {
        parts.context.data_lost("the state topic lost committed records");
    }
    Ok(())
}

fn unavailable(error: ReadError) -> LoadOutcome {
    LoadOutcome::Unavailable(error.to_string())
}

/// A log that ends below an offset in the state has lost records. If its durability setting allows that, its end is
/// moved up so that no offset is reused. Otherwise the partition is rejected later. `stored_ms` identifies the records
/// that were appended after the state was stored.
async fn reconcile_log_ends(
    parts: &OwnerParts,
    stored: &mut StoredGroup,
    stored_ms: &BTreeMap<Partition, u64>,
    logs: &mut BTreeMap<Partition, Range<Offset>>,
) -> Result<(), LoadOutcome> {
    let known_ends: Vec<_> = stored.known_ends().collect();
    for (partition, known_end) in known_ends {
        let Some(log) = logs.get_mut(&partition).filter(|log| log.end < known_end) else { continue };
        match reconcile(&*parts.log, partition, known_end, Loss::Foreseen).await.map_err(unavailable)? {
            LogEnd::Consistent => log.end = known_end,
            LogEnd::MaybeTruncated => {
                let unknown = |reason| {
                    let reason =
                        format!("the log of partition {} may have been truncated: {reason}", partition.0);
                    LoadOutcome::Unavailable(reason)
                };
                let mut read = Origins::default();
                read.note_time(stored_ms.get(&partition).copied().unwrap_or_default());
                let truncated_at = find_truncation(parts, partition, known_end, Symptom::EndTooLow, &read)
                    .await
                    .map_err(unknown)?;
                if truncated_at < known_end {
                    stored.mark_truncated(partition, truncated_at);
                } else {
                    // A former leader had answered.
                    log.end = known_end;
                }
            }
            LogEnd::Lost => {}
        }
    }
    Ok(())
}

/// Looks for the records of QoS 2 publishes that were under way when their host died. They may be in the logs of some
/// partitions and missing in others, so all are read, from the oldest such publish on. No host repeats a publish before
/// that, so the result is final. Reads nothing if there is no such publish. Returns what to store.
async fn find_unsettled(
    parts: &OwnerParts,
    search: &IntentSearch,
    group: PartitionGroup,
    loaded: &mut LoadedGroup<RandomState>,
) -> Result<Vec<StateWrite>, ReadError> {
    let unsettled = loaded.unsettled();
    let Some(since_ms) = unsettled.values().min() else { return Ok(Vec::new()) };
    let since_ms = since_ms.saturating_sub(CLOCK_SLACK_MS);
    let wanted: BTreeSet<u128> = unsettled.into_keys().collect();
    let mut found: BTreeMap<u128, u64> = BTreeMap::new();
    for partition in parts.partitioning.partitions() {
        for unique_id in search.find(group, partition, since_ms, &wanted).await? {
            *found.entry(unique_id).or_default() |= 1_u64 << (partition.0 % 64);
        }
    }
    debug!(
        publishes = wanted.len(),
        found = found.len(),
        "searched the message log for incomplete QoS 2 publishes"
    );
    Ok(loaded.handle_found(&found).into_iter().map(to_write).collect())
}

fn to_write((partition, key, value): (Partition, StateKey, Option<Bytes>)) -> StateWrite {
    StateWrite { partition, key: key.encode(), value }
}
