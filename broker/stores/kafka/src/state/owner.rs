//! The thread that commits the state of one partition group. A commit is a transaction or a journal record.
//!
//! The producer is replaced after any error. This resolves the last transaction regardless of the cause, such as a
//! partition that the client has permanently lost, a missing response or a transaction timeout.

use super::group_topic::GroupTopic;
use super::journal::{Journal, Verdict};
use super::load::Loaded;
use super::marker::Nonce;
use super::succession::{Failure, OwnerPosition, check_not_truncated, claim_again};
use crate::index::Pause;
use bytes::Bytes;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::BaseRecord;
use std::collections::BTreeMap;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};
use tidemill_core::format::OlderFormat;
use tidemill_core::partition::Partition;
use tidemill_kafka::{Stored, TransactionalProducer, end_offsets};
use tidemill_runtime::health::{Affected, HealthIssue};
use tidemill_runtime::random::random_u64;
use tidemill_store::state::{CommitOutcome, StateWrite};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tracing::{error, info, warn};

/// Pause before a failed attempt is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The first commit after this time is a checkpoint.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(30);

/// How long a check of the partitions without the journal is valid. An unclean leader election takes longer.
const END_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// After this time without a commit, the owner closes its transactional producer. Each thread of that client wakes up
/// every second, and journal records do not need it.
const IDLE_AFTER: Duration = Duration::from_secs(30);

/// A commit that an owner asks for.
pub(super) struct PendingCommit {
    pub(super) writes: Vec<StateWrite>,
    /// Records of the index, each with its partition.
    pub(super) blocks: Vec<(Partition, Bytes)>,
    pub(super) reply: oneshot::Sender<CommitReply>,
    pub(super) room: OwnedSemaphorePermit,
}

pub(super) struct CommitReply {
    pub(super) outcome: CommitOutcome,
    pub(super) has_lost_state: bool,
}

pub(super) struct Owner {
    topic: GroupTopic,
    positions: BTreeMap<Partition, OwnerPosition>,
    /// `None` after an error or [`IDLE_AFTER`], until the next checkpoint.
    producer: Option<TransactionalProducer>,
    /// The [`StateTopic::renewals`](super::StateTopic::renewals) that the producer was made after.
    renewals: u64,
    /// What the last producer wrote without learning the outcome.
    unsettled: Vec<StateWrite>,
    /// For the markers of the next producer. No marker after `positions` has it.
    nonce: Nonce,
    failing_since: Option<Instant>,
    /// Whether blocks of the index are written, too.
    index_pause: Pause,
    journal: Journal,
    checkpoint_due: Instant,
    end_check_due: Instant,
    /// See [`Replay::has_gap`](super::journal::Replay::has_gap).
    has_loaded_gap: bool,
    is_over: bool,
    has_lost_state: bool,
}

impl Owner {
    /// Takes a producer that has fenced all former ones, and was made after so many `renewals`.
    pub(super) fn new(
        topic: GroupTopic,
        loaded: &mut Loaded,
        producer: TransactionalProducer,
        renewals: u64,
    ) -> Self {
        Self {
            topic,
            positions: std::mem::take(&mut loaded.positions),
            has_loaded_gap: loaded.replay.has_gap,
            journal: Journal::new(std::mem::take(&mut loaded.replay), random_u64()),
            checkpoint_due: Instant::now(),
            end_check_due: Instant::now(),
            producer: Some(producer),
            renewals,
            unsettled: Vec::new(),
            nonce: Nonce::random(),
            failing_since: None,
            index_pause: Pause::default(),
            is_over: false,
            has_lost_state: false,
        }
    }

    pub(super) fn topic(&self) -> &GroupTopic {
        &self.topic
    }

    /// Serves commits until the writer is dropped.
    pub(super) fn run(mut self, commits: &Receiver<PendingCommit>) {
        while let Some(PendingCommit { writes, blocks, reply, room }) = self.next(commits, IDLE_AFTER) {
            drop(room);
            let outcome = self.commit(&writes, &blocks);
            // An owner that stopped waiting counts it as unknown.
            let _ = reply.send(CommitReply { outcome, has_lost_state: self.has_lost_state });
        }
        self.note_end();
    }

    fn next(&mut self, commits: &Receiver<PendingCommit>, idle_after: Duration) -> Option<PendingCommit> {
        commits.recv_timeout(idle_after).ok().or_else(|| {
            self.producer = None;
            commits.recv().ok()
        })
    }

    fn commit(&mut self, writes: &[StateWrite], blocks: &[(Partition, Bytes)]) -> CommitOutcome {
        if self.is_over {
            return CommitOutcome::Fenced;
        }
        self.has_lost_state = false;
        let started = Instant::now();
        loop {
            match self.attempt(writes, blocks) {
                Ok(()) => {
                    if let Some(since) = self.failing_since {
                        info!(
                            group = self.topic.group().0,
                            seconds = since.elapsed().as_secs_f32(),
                            "state writes resumed"
                        );
                    }
                    self.note_end();
                    return CommitOutcome::Committed;
                }
                Err(failure @ (Failure::Superseded | Failure::Lost)) => {
                    self.has_lost_state = matches!(failure, Failure::Lost);
                    self.is_over = true;
                    self.note_end();
                    return CommitOutcome::Fenced;
                }
                Err(Failure::Kafka(error)) => self.note_failure(&error),
            }
            if started.elapsed() > self.topic.state().limits.commit {
                return CommitOutcome::Unknown;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn note_failure(&mut self, error: &KafkaError) {
        let group = self.topic.group();
        let reason = format!("cannot write the partition group state: {}", self.topic.why_not_written(error));
        self.topic.state().troubles.report(HealthIssue::new(Affected::Group(group), reason));
        if self.failing_since.is_none() {
            self.failing_since = Some(Instant::now());
            warn!(group = group.0, %error, "cannot write the state; retrying with a new producer");
        }
    }

    fn note_end(&mut self) {
        if self.failing_since.take().is_some() {
            self.topic.state().troubles.end(Affected::Group(self.topic.group()));
        }
    }

    fn attempt(&mut self, writes: &[StateWrite], blocks: &[(Partition, Bytes)]) -> Result<(), Failure> {
        let blocks = if self.index_pause.is_over(Instant::now()) { blocks } else { &[] };
        if writes.is_empty() && blocks.is_empty() {
            return Ok(());
        }
        if self.topic.state().settings.older_format == OlderFormat::Keep {
            // An export commits only to confirm that it was not fenced. Older releases cannot read a checkpoint.
            return self.commit_transaction(writes, blocks);
        }
        // Index blocks are in another topic, and new credentials need a new transactional producer.
        let needs_checkpoint = !blocks.is_empty()
            || self.renewals != self.topic.state().renewals()
            || (self.producer.is_some() && Instant::now() >= self.checkpoint_due);
        match if needs_checkpoint { Verdict::Unconfirmed } else { self.append(writes) } {
            Verdict::Committed => Ok(()),
            Verdict::Unconfirmed => self.checkpoint(writes, blocks),
            Verdict::Lost => {
                self.report_loss();
                Err(Failure::Lost)
            }
        }
    }

    fn append(&mut self, writes: &[StateWrite]) -> Verdict {
        let partition = self.journal.partition();
        let started = Instant::now();
        let needs_check =
            started >= self.end_check_due && writes.iter().any(|write| write.partition != partition);
        let mut is_intact = true;
        if let Some(position) = self.positions.get(&partition)
            && let Some(record) = self.journal.record(writes, position.known_to)
            && let Some(offset) = self.topic.state().journal.append(partition, record, || {
                is_intact = !needs_check || self.are_other_partitions_intact();
            })
            && is_intact
            && let Some(position) = self.positions.get_mut(&partition)
        {
            if needs_check {
                self.end_check_due = started + END_CHECK_INTERVAL;
            }
            let verdict = self.journal.confirm(offset, position.known_to);
            if verdict == Verdict::Committed {
                position.known_to = offset;
            }
            return verdict;
        }
        Verdict::Unconfirmed
    }

    /// A load does not apply the journal to a partition that has lost its checkpoint.
    fn are_other_partitions_intact(&self) -> bool {
        let mut others =
            self.positions.iter().filter(|(partition, _)| **partition != self.journal.partition());
        let numbers = others.clone().map(|(partition, _)| partition.0).collect();
        let ends =
            end_offsets(&self.topic.state().clients.probe(), self.topic.name(), &numbers).unwrap_or_default();
        others.all(|(partition, position)| {
            ends.get(&partition.0).is_some_and(|end| end.cast_signed() > position.known_to)
        })
    }

    fn checkpoint(&mut self, writes: &[StateWrite], blocks: &[(Partition, Bytes)]) -> Result<(), Failure> {
        let writes = self.journal.checkpoint(writes);
        self.commit_transaction(&writes, blocks)?;
        self.journal.confirm_checkpoint();
        self.checkpoint_due = Instant::now() + CHECKPOINT_INTERVAL;
        if std::mem::take(&mut self.has_loaded_gap) {
            self.report_loss();
        }
        Ok(())
    }

    fn report_loss(&mut self) {
        self.has_lost_state = true;
        error!(topic = self.topic.name(), group = self.topic.group().0, "state topic lost committed records");
    }

    fn commit_transaction(
        &mut self,
        writes: &[StateWrite],
        blocks: &[(Partition, Bytes)],
    ) -> Result<(), Failure> {
        let producer = self.take_producer()?;
        let records =
            writes.iter().map(|write| self.topic.record(write.partition, &write.key, write.value.as_deref()));
        let index = &self.topic.state().index;
        let records = records.chain(blocks.iter().map(|block| index.record(block)));
        match self.transact(&producer, records) {
            Ok(stored) => {
                for (partition, position) in &mut self.positions {
                    if let Some(offsets) = stored.offsets(self.topic.name(), partition.0.into()) {
                        position.known_to = *offsets.end();
                    }
                }
                self.producer = Some(producer);
                if !blocks.is_empty() {
                    self.index_pause.end();
                }
                Ok(())
            }
            Err(error) => {
                self.unsettled = writes.to_vec();
                if !blocks.is_empty() {
                    self.index_pause.begin(Instant::now());
                }
                Err(error)
            }
        }
    }

    fn transact<'a>(
        &self,
        producer: &TransactionalProducer,
        records: impl Iterator<Item = BaseRecord<'a, [u8], [u8]>>,
    ) -> Result<Stored, Failure> {
        let stall_timeout = self.topic.state().limits.stall_timeout;
        let stored = producer.write(records, stall_timeout)?;
        if stored.is_incomplete {
            // Without its offsets a producer that is made later could not tell these records from those of another owner.
            return Err(KafkaError::MessageProduction(RDKafkaErrorCode::DuplicateSequenceNumber).into());
        }
        check_not_truncated(&self.topic, &self.positions, &stored)?;
        producer.commit(stall_timeout)?;
        Ok(stored)
    }

    /// The producer, or a new one after an error and when credentials have changed.
    fn take_producer(&mut self) -> Result<TransactionalProducer, Failure> {
        let renewals = self.topic.state().renewals();
        if let Some(producer) = self.producer.take().filter(|_| self.renewals == renewals) {
            return Ok(producer);
        }
        let producer = claim_again(&self.topic, &mut self.positions, &self.unsettled, self.nonce)
            .inspect_err(|_| self.nonce = Nonce::random())?;
        self.unsettled.clear();
        self.renewals = renewals;
        Ok(producer)
    }
}

#[cfg(test)]
mod tests;
