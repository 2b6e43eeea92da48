//! Stores the state in a compacted topic. Each partition group has one transactional ID. When an owner initializes that
//! ID, Kafka fences all previous owners. Most commits are records of a [`journal`].

mod group_topic;
pub(super) mod installation;
mod journal;
mod journal_writer;
mod load;
mod marker;
pub(super) mod migrate;
mod owner;
pub(super) mod prepared;
mod stamp;
mod succession;
mod tail;

use super::KafkaSettings;
use super::clients::SharedClients;
use super::index::KafkaIndex;
use super::topic_check::TopicCheck;
use futures::future::BoxFuture;
use group_topic::{Claim, GroupTopic, Markers};
use installation::InstallationCheck;
use journal_writer::JournalWriter;
use load::{Loaded, load};
use migrate::Migration;
use owner::{CommitReply, Owner, PendingCommit};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_runtime::health::{HealthIssue, HealthIssues};
use tidemill_store::state::{
    Commit, CommitOutcome, OpenError, OpenedGroup, StateScan, StateWrite, StateWriter,
};
use tokio::sync::{Semaphore, oneshot};

/// How often a group is claimed when others fence the claim. A former owner can do that until it finds the new one's marker.
const CLAIMS_MAX: usize = 5;
/// Pause before the next of them.
const CLAIM_PAUSE: Duration = Duration::from_millis(200);

/// How long Kafka's clients are waited for.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// A client that makes no progress for so long is replaced. It can have lost a partition for good when Kafka was frozen.
    stall_timeout: Duration,
    /// After so long no further attempt is made for a commit.
    commit: Duration,
}

const LIMITS: Limits = Limits { stall_timeout: Duration::from_secs(5), commit: Duration::from_secs(15) };

/// What all groups of a storage share.
pub(super) struct StateTopic {
    settings: Arc<KafkaSettings>,
    limits: Limits,
    clients: Arc<SharedClients>,
    index: Arc<KafkaIndex>,
    check: Arc<TopicCheck>,
    journal: JournalWriter,
    pub(super) installation: OnceLock<InstallationCheck>,
    pub(super) migration: Migration,
    renewals: AtomicU64,
    troubles: HealthIssues,
}

impl StateTopic {
    pub(super) fn new(
        settings: Arc<KafkaSettings>,
        clients: Arc<SharedClients>,
        index: Arc<KafkaIndex>,
        check: Arc<TopicCheck>,
    ) -> KafkaResult<Self> {
        Ok(Self {
            journal: JournalWriter::start(&settings)?,
            settings,
            limits: LIMITS,
            clients,
            index,
            check,
            installation: OnceLock::new(),
            migration: Migration::default(),
            renewals: AtomicU64::new(0),
            troubles: HealthIssues::default(),
        })
    }

    /// Has every producer replaced before its next commit, by one that reads certificates and passwords again.
    pub(super) fn renew(&self) {
        self.renewals.fetch_add(1, Ordering::Relaxed);
        self.journal.renew();
    }

    fn renewals(&self) -> u64 {
        self.renewals.load(Ordering::Relaxed)
    }

    /// The groups whose state cannot be stored at present.
    pub(super) fn troubles(&self) -> Vec<HealthIssue> {
        self.troubles.all()
    }

    /// Fences, then loads. The order is what makes the load complete.
    pub(super) fn open(
        self: &Arc<Self>,
        group: PartitionGroup,
        partitions: Vec<Partition>,
    ) -> BoxFuture<'static, Result<OpenedGroup, OpenError>> {
        let state = Arc::clone(self);
        Box::pin(async move {
            let log = state.clients.confirm_topics().await;
            let log =
                log.map_err(|error| OpenError::Unavailable { group: group.0, reason: error.to_string() })?;
            let topic = GroupTopic::new(state, group, partitions, log);
            let ended = |_| OpenError::Unavailable {
                group: group.0,
                reason: "the broker is shutting down".to_owned(),
            };
            tokio::task::spawn_blocking(move || open(topic)).await.map_err(ended)?
        })
    }
}

fn open(topic: GroupTopic) -> Result<OpenedGroup, OpenError> {
    topic.state().check_installation(topic.group())?;
    migrate::before_claim(&topic)?;
    let (loaded, owner) = take_over(topic)?;
    start_writer(loaded, owner)
}

fn start_writer(loaded: Loaded, owner: Owner) -> Result<OpenedGroup, OpenError> {
    let (group, topic) = (owner.topic().group().0, owner.topic().clone());
    let index = Arc::clone(&owner.topic().state().index);
    let Loaded { entries, stored_ms, of_other_log, .. } = loaded;
    let (commits, taken) = mpsc::channel();
    std::thread::Builder::new()
        .name(format!("tidemill-pg-{group}"))
        .spawn(move || owner.run(&taken))
        .map_err(|error| OpenError::Unavailable { group, reason: error.to_string() })?;
    let writer = Box::new(Writer {
        topic,
        scan_markers: Markers::new(),
        index,
        commits,
        room: Arc::new(Semaphore::new(1)),
        has_lost_state: false,
    });
    Ok(OpenedGroup { entries, stored_ms, of_other_log, writer })
}

fn take_over(topic: GroupTopic) -> Result<(Loaded, Owner), OpenError> {
    let group = topic.group().0;
    let renewals = topic.state().renewals();
    let claim = first_claim(&topic)?;
    // Nobody else adds blocks from here on.
    topic.state().index.forget(claim.partitions());
    let started = Instant::now();
    let mut loaded = load(&topic, &claim)
        .map_err(|reason| OpenError::Unavailable { group, reason: format!("loading failed: {reason}") })?;
    let seconds = started.elapsed().as_secs_f64();
    let metrics = topic.state().clients.metrics();
    metrics.state_records.inc_by(loaded.records);
    metrics.state_load.observe(seconds);
    tracing::debug!(group, records = loaded.records, keys = loaded.entries.len(), seconds, "state loaded");
    let owner = Owner::new(topic, &mut loaded, claim.producer, renewals);
    Ok((loaded, owner))
}

fn first_claim(topic: &GroupTopic) -> Result<Claim, OpenError> {
    let group = topic.group().0;
    for _ in 0..CLAIMS_MAX {
        match topic.claim(marker::Nonce::random(), |_| None) {
            Ok(claim) => return Ok(claim),
            Err(error) if is_fenced(&error) => std::thread::sleep(CLAIM_PAUSE),
            Err(error) => {
                let reason = format!("fencing failed: {}", topic.why_not_written(&error));
                return Err(OpenError::Unavailable { group, reason });
            }
        }
    }
    Err(OpenError::Fenced { group })
}

/// Whether `error` says that the transactional id has another producer, or that Kafka has given up a transaction.
fn is_fenced(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            RDKafkaErrorCode::Fenced
                | RDKafkaErrorCode::ProducerFenced
                | RDKafkaErrorCode::InvalidProducerEpoch
        )
    )
}

struct Writer {
    topic: GroupTopic,
    /// The next commit ends with these tombstones.
    scan_markers: Markers,
    index: Arc<KafkaIndex>,
    /// To the thread of this owner, which ends with the writer.
    commits: mpsc::Sender<PendingCommit>,
    /// Limits the channel to one commit.
    room: Arc<Semaphore>,
    has_lost_state: bool,
}

impl StateWriter for Writer {
    fn commit(&mut self, commit: Commit) -> BoxFuture<'_, CommitOutcome> {
        Box::pin(async move {
            let Commit { mut writes, index } = commit;
            writes.extend(self.scan_markers.iter().map(|(partition, key)| StateWrite {
                partition: *partition,
                key: key.clone().into(),
                value: None,
            }));
            if let Err(error) = self.index.clear(&index).await {
                tracing::warn!(%error, "cannot yet delete the queue index of a message log that lost records");
                return CommitOutcome::Unknown;
            }
            let blocks = self.index.encode(&index).await;
            let (reply, replied) = oneshot::channel();
            let room = Arc::clone(&self.room).acquire_owned().await.expect("the semaphore is never closed");
            if self.commits.send(PendingCommit { writes, blocks, reply, room }).is_err() {
                return CommitOutcome::Unknown;
            }
            let Ok(CommitReply { outcome, has_lost_state }) = replied.await else {
                return CommitOutcome::Unknown;
            };
            self.has_lost_state = has_lost_state;
            if outcome == CommitOutcome::Committed {
                self.index.handle_committed(index);
                self.scan_markers.clear();
            }
            outcome
        })
    }

    fn scan(&mut self) -> Option<StateScan> {
        let key = [journal::SCAN_MARKER, &tidemill_runtime::random::random_u64().to_le_bytes()].concat();
        self.scan_markers = self.topic.partitions.keys().map(|partition| (*partition, key.clone())).collect();
        let (group, topic, markers) = (self.topic.group().0, self.topic.clone(), self.scan_markers.clone());
        Some(Box::pin(async move {
            let scanned = tokio::task::spawn_blocking(move || load::scan(&topic, &markers)).await;
            scanned
                .unwrap_or_else(|error| Err(error.to_string()))
                .map_err(|reason| OpenError::Unavailable { group, reason })
        }))
    }

    fn has_lost_state(&self) -> bool {
        self.has_lost_state
    }
}
