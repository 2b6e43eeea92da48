//! Marks the store with the current storage format. Until then, this process appends to no log and opens no partition group.
//!
//! All older data stays readable, and each owner replaces the stamps of its partition group with its first commit. That
//! alone would let an older broker write to the remaining groups. One transaction therefore first adds a *format record* to
//! every partition of the state topic. It is no entry of the state, so its writer need not own the groups.

use super::StateTopic;
use super::group_topic::{FENCE_MAX, GroupTopic};
use super::stamp::Stamp;
use crate::log::KafkaLog;
use parking_lot::Mutex;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use rdkafka::message::Message as _;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tidemill_core::format::{OlderFormat, STORAGE_FORMAT};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::state::key::StateKey;
use tidemill_kafka::state_writer::BackwardReader;
use tidemill_kafka::{Isolation, missing_right};
use tidemill_store::state::OpenError;
use tokio::sync::watch;

/// The first byte is a reserved version of state keys, so older releases neither serve nor change the partition.
pub(super) const FORMAT_KEY: &[u8] = b"\x02\x00format";
const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Migration {
    is_done: watch::Sender<bool>,
    /// The partition that is read first. It advances after a failed read, because one partition can be offline. An attempt
    /// holds this lock.
    first_partition: Mutex<u16>,
    /// The format of a store that was not migrated.
    kept_format: OnceLock<u16>,
}

impl Migration {
    pub(crate) fn format(&self) -> u16 {
        self.kept_format.get().copied().unwrap_or(STORAGE_FORMAT)
    }

    /// True when the process may use the store.
    pub(crate) fn done(&self) -> watch::Receiver<bool> {
        self.is_done.subscribe()
    }
}

/// Repeats the migration until it is done, and then releases the appends of `logs`, which can outlive their storage.
pub(crate) async fn run(state: Arc<StateTopic>, logs: Vec<Weak<KafkaLog>>) {
    let mut done = state.migration.done();
    while tokio::time::timeout(RETRY_PAUSE, done.wait_for(|is_done| *is_done)).await.is_err() {
        if logs.iter().all(|log| log.strong_count() == 0) {
            return;
        }
        attempt(&state).await;
    }
    logs.iter().filter_map(Weak::upgrade).for_each(|log| log.release());
}

/// An older store is not marked while another installation may be running on it. The owners report a lasting failure.
pub(crate) async fn attempt(state: &Arc<StateTopic>) {
    if !state.check.has_passed() {
        return;
    }
    let Ok(log) = state.clients.confirm_topics().await else { return };
    let topic = GroupTopic::new(Arc::clone(state), PartitionGroup(0), Vec::new(), log);
    let migrate = move || migrate(&topic, || topic.state().is_only_installation());
    if let Ok(Err(reason)) = tokio::task::spawn_blocking(migrate).await {
        tracing::debug!(reason, "cannot confirm the storage format yet");
    }
}

/// The caller has checked that no other installation is running. Blocks.
pub(super) fn before_claim(topic: &GroupTopic) -> Result<(), OpenError> {
    migrate(topic, || true).map_err(|reason| OpenError::Unavailable { group: topic.group().0, reason })
}

fn migrate(topic: &GroupTopic, may_mark_older: impl Fn() -> bool) -> Result<(), String> {
    let state = topic.state();
    let (older, mut first_partition) = (state.settings.older_format, state.migration.first_partition.lock());
    if *state.migration.is_done.borrow() {
        return Ok(());
    }
    let stored = stored_format(state, *first_partition).map_err(|error| {
        *first_partition = (*first_partition + 1) % state.settings.partitioning.partition_count();
        let reason = error.to_string();
        format!("loading failed: {}", missing_right(&reason, "Read", topic.name()).unwrap_or(reason))
    })?;
    let must_mark =
        stored.map_or(Ok(older != OlderFormat::Keep), |stored| state.must_migrate(older, stored))?;
    if must_mark {
        if stored.is_some() && !may_mark_older() {
            return Err("another installation may be running".to_owned());
        }
        mark(topic).map_err(|error| format!("fencing failed: {}", topic.why_not_written(&error)))?;
        stored.into_iter().for_each(tidemill_runtime::format::log_migration);
    } else if let Some(stored) = stored {
        state.migration.kept_format.get_or_init(|| stored);
    }
    state.migration.is_done.send_replace(true);
    Ok(())
}

/// The format of the first partition that has a state or a format record. `None` for an empty store.
fn stored_format(state: &StateTopic, first_partition: u16) -> KafkaResult<Option<u16>> {
    let settings = &state.settings;
    let bytes_max = settings.message_bytes_max();
    let reader = BackwardReader::start(&settings.client, &settings.topics, Isolation::Committed, bytes_max)?;
    let mut format = None;
    for partition in (first_partition..settings.partitioning.partition_count()).chain(0..first_partition) {
        reader.search(partition.into(), |record| {
            let stamped = Stamp::of(record).map(|stamp| stamp.format);
            // The first release wrote no stamps.
            let is_entry =
                record.payload().is_some() && !StateKey::is_foreign(record.key().unwrap_or_default());
            format = format.max(stamped).max(is_entry.then_some(1));
            stamped.is_some()
        })?;
        if format.is_some() {
            break;
        }
    }
    Ok(format)
}

/// Always uses the transactional ID of partition group 0, so that the next attempt aborts the transaction of a killed broker.
fn mark(topic: &GroupTopic) -> KafkaResult<()> {
    let (state, value) = (topic.state(), STORAGE_FORMAT.to_string());
    let producer = topic.start_producer_of(PartitionGroup(0))?;
    producer.fence(FENCE_MAX)?;
    let partitions = state.settings.partitioning.partitions();
    let records = partitions.map(|partition| topic.record(partition, FORMAT_KEY, Some(value.as_bytes())));
    producer.write(records, state.limits.stall_timeout)?;
    producer.commit(state.limits.stall_timeout)
}

/// The number of partitions of a state without a stamp. The first release used all partitions of the topic.
pub(super) fn unstamped_partition_count(topic: &GroupTopic) -> Result<usize, String> {
    let (state, name) = (topic.state(), topic.name());
    let metadata = state.clients.probe().fetch_metadata(Some(name), state.limits.stall_timeout);
    let metadata = metadata.map_err(|error| error.to_string())?;
    let found = metadata.topics().iter().find(|topic| topic.error().is_none());
    Ok(found.ok_or_else(|| format!("topic {name} is missing from the Kafka metadata"))?.partitions().len())
}

impl StateTopic {
    /// Ends the process if it must not use a store of the format `stored`.
    pub(super) fn must_migrate(&self, older: OlderFormat, stored: u16) -> Result<bool, String> {
        older
            .must_migrate(stored)
            .map_err(|error| error.to_string())
            .inspect_err(|reason| self.check.refuse(reason.clone()))
    }
}
