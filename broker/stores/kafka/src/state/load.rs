//! Reads the state of a group after its former owners were fenced.

use super::group_topic::{Claim, GroupTopic, Markers, close};
use super::journal::{Replay, Scan};
use super::migrate::FORMAT_KEY;
use super::stamp::{Stamp, stamped_key};
use super::succession::OwnerPosition;
use super::tail::Tail;
use bytes::Bytes;
use rdkafka::Offset as KafkaOffset;
use rdkafka::error::KafkaResult;
use rdkafka::message::{BorrowedMessage, Message as _};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_core::partition::Partition;
use tidemill_kafka::{Consumer, missing_right};
use tidemill_store::state::{StateEntry, StateWrite};

/// A load has no overall timeout, but fails after this time without a record.
const STALL_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// Pause before another client goes on.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Most threads that read for one load.
const THREADS_MAX: usize = 4;

/// The state of a group.
pub(super) struct Loaded {
    pub(super) entries: Vec<StateEntry>,
    /// As of [`OpenedGroup::stored_ms`](tidemill_store::state::OpenedGroup::stored_ms).
    pub(super) stored_ms: BTreeMap<Partition, u64>,
    /// As of [`OpenedGroup::of_other_log`](tidemill_store::state::OpenedGroup::of_other_log).
    pub(super) of_other_log: Vec<Partition>,
    pub(super) positions: BTreeMap<Partition, OwnerPosition>,
    pub(super) replay: Replay,
    /// Records that were read.
    pub(super) records: u64,
}

/// What was read of one partition.
pub(super) struct Part {
    partition: Partition,
    /// Where the next client goes on.
    next: KafkaOffset,
    records: u64,
    /// Clients choose parts of the keys, so the map is seeded. Values are replaced in place: most records change a key that
    /// is there.
    values: HashMap<Vec<u8>, Vec<u8>>,
    /// The keys that were deleted since [`Self::take_changes`]; `None` before its first call.
    deleted: Option<HashSet<Vec<u8>>>,
    /// When the newest value was stored.
    stored_ms: u64,
    stamped_key: Bytes,
    /// Whether that key has a value.
    is_stamped: bool,
    /// That of the last record with this key.
    stamp: Option<Stamp>,
    /// Where the marker of the new owner was found.
    marker_at: Option<i64>,
    journal: Scan,
}

/// Returns the last value of every key, up to the markers of `claim`, or the reason why it cannot.
pub(super) fn load(topic: &GroupTopic, claim: &Claim) -> Result<Loaded, String> {
    let mut parts = read_parts(topic, &claim.markers)?;
    let loaded = finish(topic, claim, &mut parts)?;
    Ok(Loaded { entries: parts.into_iter().flat_map(Part::into_entries).collect(), ..loaded })
}

/// Returns the entries before `markers`, which end a transaction. No journal record applies at that point.
pub(super) fn scan(topic: &GroupTopic, markers: &Markers) -> Result<Vec<StateEntry>, String> {
    Ok(read_parts(topic, markers)?.into_iter().flat_map(Part::into_entries).collect())
}

/// Reads each partition to its marker. If a client fails or stalls, a new client continues at the same offset.
fn read_parts(topic: &GroupTopic, markers: &Markers) -> Result<Vec<Part>, String> {
    let mut parts: Vec<Part> = markers.keys().copied().map(Part::new).collect();
    let mut records = 0;
    let mut progress = Instant::now();
    let mut stall_timeout = topic.state().limits.stall_timeout;
    while let Err(error) = read(topic, markers, &mut parts, stall_timeout) {
        if let Some(missing) = missing_right(&error.to_string(), "Read", topic.name()) {
            return Err(missing);
        }
        let read = parts.iter().map(|part| part.records).sum();
        if read > records {
            (records, progress) = (read, Instant::now());
        } else if progress.elapsed() > STALL_TIMEOUT_MAX {
            return Err(format!("{error}{}", topic.open_transaction().unwrap_or_default()));
        }
        // On a slow link a new client may need longer for its first record.
        stall_timeout = STALL_TIMEOUT_MAX.min(2 * stall_timeout);
        tracing::debug!(%error, group = topic.group().0, records, "continuing to load the state with a new Kafka client");
        std::thread::sleep(RETRY_PAUSE);
    }
    Ok(parts)
}

/// Checks the stamps of parts that were read to their markers, and applies the journal. The result has no entries.
pub(super) fn finish(topic: &GroupTopic, claim: &Claim, parts: &mut [Part]) -> Result<Loaded, String> {
    let mut of_other_log = Vec::new();
    for part in parts.iter().filter(|part| part.is_stamped) {
        part.stamp.as_ref().map_or(Ok(()), |stamp| topic.check_format(stamp))?;
        topic.check_partitions(part.stamp.as_ref())?;
        if part.stamp.as_ref().is_some_and(|stamp| stamp.is_of_other_log(&topic.stamp())) {
            of_other_log.push(part.partition);
        }
    }
    let replay = apply_journal(topic, claim, parts)?;
    let records = parts.iter().map(|part| part.records).sum();
    let positions =
        parts.iter().filter_map(|part| Some((part.partition, OwnerPosition::opened_at(part.marker_at?))));
    let positions = positions.collect();
    let stored_ms = parts.iter().map(|part| (part.partition, part.stored_ms)).collect();
    Ok(Loaded { entries: Vec::new(), stored_ms, of_other_log, positions, replay, records })
}

fn apply_journal(topic: &GroupTopic, claim: &Claim, parts: &mut [Part]) -> Result<Replay, String> {
    let take_scan = |part: &mut Part| (part.partition, std::mem::take(&mut part.journal));
    let mut scans: BTreeMap<_, _> = parts.iter_mut().map(take_scan).collect();
    let mut journals: BTreeSet<_> = scans.values().filter_map(Scan::journal_partition).collect();
    journals.retain(|partition| !scans.contains_key(partition));
    if !journals.is_empty() {
        let markers = topic.mark_ends(claim, journals.into_iter()).map_err(|error| error.to_string())?;
        scans.extend(read_parts(topic, &markers)?.iter_mut().map(take_scan));
    }
    let replay = Replay::of(&Vec::from_iter(claim.partitions()), &scans)
        .map_err(|error| format!("the journal in {} is corrupt: {error}", topic.name()))?;
    for ((partition, key), value) in &replay.changes {
        if let Some(part) = parts.iter_mut().find(|part| part.partition == *partition) {
            part.set(key, value.as_deref(), replay.stored_ms.get(partition).copied().unwrap_or_default());
        }
    }
    Ok(replay)
}

/// Reads all parts to their ends with one client.
fn read(
    topic: &GroupTopic,
    markers: &Markers,
    parts: &mut [Part],
    stall_timeout: Duration,
) -> KafkaResult<()> {
    let consumer = topic.start_reader()?;
    let read = in_parallel(parts, |part| part.read(topic, &consumer, markers, stall_timeout));
    close(consumer);
    read
}

/// Calls `read` for each part, on several threads.
pub(super) fn in_parallel<P: Send>(
    parts: &mut [P],
    read: impl Fn(&mut P) -> KafkaResult<()> + Sync,
) -> KafkaResult<()> {
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
    let each = parts.len().div_ceil(threads).max(1);
    std::thread::scope(|scope| {
        let read = |parts: &mut [P]| parts.iter_mut().try_for_each(&read);
        let running: Vec<_> = parts.chunks_mut(each).map(|parts| scope.spawn(move || read(parts))).collect();
        let ended =
            running.into_iter().map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        ended.fold(Ok(()), Result::and)
    })
}

impl Part {
    pub(super) fn new(partition: Partition) -> Self {
        Self {
            partition,
            next: KafkaOffset::Beginning,
            records: 0,
            values: HashMap::new(),
            deleted: None,
            stored_ms: 0,
            is_stamped: false,
            stamped_key: stamped_key(partition),
            stamp: None,
            marker_at: None,
            journal: Scan::default(),
        }
    }

    fn read(
        &mut self,
        topic: &GroupTopic,
        consumer: &Arc<Consumer>,
        markers: &Markers,
        stall_timeout: Duration,
    ) -> KafkaResult<()> {
        if self.marker_at.is_some() {
            return Ok(());
        }
        self.read_to_marker(
            &Tail::attach(consumer, topic.name(), self.partition, self.next, stall_timeout)?,
            markers,
        )
    }

    /// Whether all records that were read are before the marker of `claim`. If not, Kafka has lost some of them.
    pub(super) fn precedes_marker(&self, topic: &GroupTopic, claim: &Claim) -> bool {
        let KafkaOffset::Offset(next) = self.next else { return true };
        claim
            .stored
            .offsets(topic.name(), self.partition.0.into())
            .is_some_and(|marker| next <= *marker.start())
    }

    pub(super) fn read_to_marker(&mut self, tail: &Tail, markers: &Markers) -> KafkaResult<()> {
        let Some(marker) = markers.get(&self.partition) else { return Ok(()) };
        self.marker_at = Some(tail.read_to_marker(marker, |record| self.take(record))?);
        Ok(())
    }

    pub(super) fn take(&mut self, record: &BorrowedMessage<'_>) {
        self.next = KafkaOffset::Offset(record.offset() + 1);
        self.records += 1;
        let key = record.key().unwrap_or_default();
        if key == FORMAT_KEY {
            return;
        }
        if key == self.stamped_key {
            self.is_stamped = record.payload().is_some();
            self.stamp = Stamp::of(record);
        }
        // Markers of owners have no value.
        let stored_ms = record.payload().and_then(|_| record.timestamp().to_millis());
        let stored_ms = stored_ms.and_then(|at| u64::try_from(at).ok()).unwrap_or_default();
        if !self.journal.take(record.offset(), key, record.payload(), stored_ms) {
            self.set(key, record.payload(), stored_ms);
        }
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>, stored_ms: u64) {
        if let (None, Some(deleted)) = (value, &mut self.deleted) {
            deleted.insert(key.to_vec());
        }
        self.stored_ms = self.stored_ms.max(stored_ms);
        match (value, self.values.get_mut(key)) {
            (Some(new), Some(value)) => {
                value.clear();
                value.extend_from_slice(new);
            }
            (Some(new), None) => {
                self.values.insert(key.to_vec(), new.to_vec());
            }
            (None, Some(_)) => {
                self.values.remove(key);
            }
            (None, None) => {}
        }
    }

    /// Takes the changes since the last call. Deletions come first, because a deleted key can have a value again.
    pub(super) fn take_changes(&mut self) -> impl Iterator<Item = StateWrite> + use<> {
        let partition = self.partition;
        let deleted = self.deleted.replace(HashSet::new()).into_iter().flatten().map(|key| (key, None));
        let written =
            std::mem::take(&mut self.values).into_iter().map(|(key, value)| (key, Some(value.into())));
        deleted.chain(written).map(move |(key, value)| StateWrite { partition, key: key.into(), value })
    }

    fn into_entries(self) -> impl Iterator<Item = StateEntry> {
        let partition = self.partition;
        let entry =
            move |(key, value)| StateEntry { partition, key: Bytes::from(key), value: Bytes::from(value) };
        self.values.into_iter().map(entry)
    }
}
