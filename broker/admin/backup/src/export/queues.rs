//! Exports the state of a partition, and the records that its queues still need.

use super::{Exporter, REPAIR};
use crate::chunks::{ChunkWriter, Item};
use crate::manifest::{Section, Subject};
use crate::store::{LogScan, bounds};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::collections::{BTreeMap, HashSet};
use std::hash::RandomState;
use std::sync::Arc;
use tidemill_contract::config::Coordination;
use tidemill_core::owner::events::RECORD_CONNECTION;
use tidemill_core::partition::{Offset, Partition, QueueKind};
use tidemill_core::record::{Record, is_of_newer_release};
use tidemill_core::state::key::StateKey;
use tidemill_core::topic::SharedFilter;
use tidemill_core::transfer::{Matcher, SourcePartition};
use tidemill_owner::backup::{LOOK_BACK, Origins, SequenceCheck};
use tidemill_owner::partition_log::PartitionLog;
use tokio::task::spawn_blocking;

/// Merges the parked records with those of the log, and writes the needed ones.
struct Selection {
    matcher: Matcher<RandomState>,
    parked: BTreeMap<Offset, Bytes>,
    chunks: ChunkWriter,
    queued: u64,
}

impl Exporter<'_> {
    fn count_queues(&mut self, source: &SourcePartition) {
        self.written.counts.sessions += source.count(QueueKind::Session);
        self.written.counts.shared_subscriptions += source.count(QueueKind::SharedGroup);
        if self.config.coordination == Coordination::Local {
            self.written.warnings.extend(source.shared_at_qos_2().map(warn_of_qos_2));
        }
    }

    pub(super) async fn queues(
        &mut self,
        partition: Partition,
        mut entries: Vec<Item>,
        log_start: Offset,
    ) -> Result<()> {
        match &self.unsettled {
            Some(unsettled) => unsettled.update(&mut entries)?,
            None => entries = spawn_blocking(move || without_connection_state(entries)).await?,
        }
        let state = ChunkWriter::new(&self.directory).write_all(&entries).await?;
        let source = spawn_blocking(move || SourcePartition::parse(entries)).await??;
        self.count_queues(&source);
        let (floor, SourcePartition { owner, mut fences, moved, queues, parked }) = (source.floor(), source);
        let (log, owner) = (&*self.store.log, owner.with_context(|| format!("it has no state; {REPAIR}"))?);
        let end = bounds(log, partition).await?.end;
        ensure!(!owner.is_end_lost && owner.processed <= end, "the message log was truncated; {REPAIR}");
        let log_start = if log_start > moved.boundary() { log_start } else { 0 };
        if floor < log_start {
            self.written
                .warnings
                .push(format!("partition {} had lost its records before offset {log_start}", partition.0));
        }
        let matcher = spawn_blocking(move || Matcher::new(queues, RandomState::new())).await?;
        let mut selection =
            Selection { matcher, parked, chunks: ChunkWriter::new(&self.directory), queued: 0 };

        // The cursors skip the duplicates below `processed`. A new owner would detect the later ones in this way.
        let back = if log.capabilities().multi_writer && owner.processed < end { LOOK_BACK } else { 0 };
        let (checked_from, mut origins) =
            (owner.processed.saturating_sub(back).max(owner.moved_to), Origins::default());
        let all =
            PartitionLog::new(partition, Arc::clone(&self.store.log), Arc::clone(&self.store.logs), moved);
        let from = floor.min(checked_from).max(owner.trim_floor).max(log_start);
        let mut scan = LogScan::new(log, partition, from, self.progress).through(Arc::clone(&all));
        while let Some(records) = scan.next(end).await? {
            for stored in records {
                let (offset, record) = match Record::decode(stored.bytes.clone()) {
                    Err(error) if log.capabilities().foreign_records && !is_of_newer_release(&error) => {
                        continue;
                    }
                    record => (
                        stored.offset,
                        record.with_context(|| format!("cannot read offset {}", stored.offset))?,
                    ),
                };
                let is_duplicate =
                    offset >= checked_from && origins.follow(&record.origin) == SequenceCheck::Duplicate;
                let is_valid = match offset < owner.processed {
                    true => !fences.stops(offset, &record),
                    false => fences.follow(offset, &record, 0) && !is_duplicate,
                };
                if is_valid {
                    selection.add_parked_below(offset).await?;
                    selection.add(offset, &record, &stored.bytes).await?;
                }
            }
        }
        selection.add_parked_below(Offset::MAX).await?;
        if !all.take_lost().is_empty() {
            self.written
                .warnings
                .push(format!("partition {} had lost records of the backlog log", partition.0));
        }
        let missing =
            self.unsettled.as_ref().map(|unsettled| unsettled.missing_in(partition)).unwrap_or_default();
        for (offset, record) in (end..).zip(missing) {
            selection.add(offset, record, &record.encode()).await?;
        }
        self.written.counts.queued_messages += selection.queued;
        let (subject, messages) =
            (Subject::Queues { partition: partition.0 }, selection.chunks.finish().await?);
        self.written.sections.push(Section { subject, state, messages, segments: Vec::new() });
        Ok(())
    }
}

impl Selection {
    async fn add_parked_below(&mut self, end: Offset) -> Result<()> {
        while let Some((offset, bytes)) =
            self.parked.first_entry().filter(|first| *first.key() < end).map(|first| first.remove_entry())
        {
            self.add(offset, &Record::decode(bytes.clone())?, &bytes).await?;
        }
        Ok(())
    }

    async fn add(&mut self, offset: Offset, record: &Record, bytes: &[u8]) -> Result<()> {
        self.parked.remove(&offset);
        let queues = self.matcher.offer(offset, &record.message);
        self.queued += queues;
        if queues > 0 { self.chunks.add(&offset.to_le_bytes(), bytes).await } else { Ok(()) }
    }
}

fn warn_of_qos_2(shared: &SharedFilter) -> String {
    format!(
        "a single broker does not store the QoS 2 messages of the shared subscription {:.100}, so backups omit them; subscribe at QoS 1",
        shared.share()
    )
}

/// After a restore, an old packet ID could discard a new message, and all connected clients would publish their wills.
fn without_connection_state(mut entries: Vec<Item>) -> Vec<Item> {
    let keys: HashSet<_> = entries.iter().map(|(key, _)| key.clone()).collect();
    entries.retain(|(key, _)| match StateKey::decode(key.clone()) {
        Ok(StateKey::IncomingPublish { .. } | StateKey::WillAttempt { .. }) => false,
        Ok(StateKey::Will { session, connection }) if connection != RECORD_CONNECTION => {
            keys.contains(&StateKey::WillDue { session, connection }.encode())
        }
        _ => true,
    });
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::attach::{ConnectionEpoch, QueueId, SessionNumber};
    use tidemill_core::member::OwnerEpoch;
    use tidemill_core::packet::PacketId;

    #[test]
    fn an_online_backup_keeps_only_due_wills_and_no_incoming_packet_ids() {
        let id =
            |name: &str| QueueId { kind: QueueKind::Session, name: name.into(), number: SessionNumber(1) };
        let connection = ConnectionEpoch { owner: OwnerEpoch(1), counter: 1 };
        let entries = [
            StateKey::Meta { queue: id("online") },
            StateKey::Will { session: id("offline"), connection },
            StateKey::WillDue { session: id("offline"), connection },
            StateKey::Will { session: id("online"), connection },
            StateKey::IncomingPublish { session: id("online"), packet_id: PacketId::MIN },
        ]
        .map(|key| (key.encode(), Bytes::new()));
        assert_eq!(without_connection_state(entries.to_vec()), entries[..3]);
    }
}
