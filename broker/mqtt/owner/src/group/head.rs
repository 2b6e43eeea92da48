//! Reads the new records of each partition, and offers each record to the queues once and in order.

use super::Group;
use super::origins::{Origins, SequenceCheck};
use super::partition_run::{ServedPartition, served, served_one};
use super::truncation::{Continuity, Symptom};
use super::unreadable::RecordPrefix;
use crate::parts::OwnerParts;
use std::collections::VecDeque;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::{Origin, Record};
use tidemill_core::state::value::RecordIdentity;
use tidemill_store::ReadFault;
use tidemill_store::{LogReader, ReadError, ReadEvent, StoredRecord};
use tracing::{info, warn};

/// Pause before a read that failed is repeated.
const READ_RETRY: Duration = Duration::from_millis(200);
/// About how many subscriptions the records of one partition may match in one turn of the group.
const TURN_MATCHES_MAX: usize = 16_384;
/// Records below the head that a new owner reads to know which ones may come again. What a replaced producer repeats is
/// among the newest.
pub const LOOK_BACK: Offset = 4_096;
/// Bytes after which it stops doing so: the records may be large, and the queues wait.
const LOOK_BACK_BYTES: usize = 16 << 20;

/// Records that were read at the head of a partition and not yet offered to the queues.
pub(super) struct HeadBatch {
    reader: Box<dyn LogReader>,
    records: VecDeque<StoredRecord>,
}

impl Group {
    /// Begins to read at the head of a partition. In a log that other brokers append to, a little below it.
    pub(super) fn read_head(&mut self, partition: Partition) {
        let Some(ServedPartition { owned, run }) = served_one(&mut self.owner, &mut self.runs, partition)
        else {
            return;
        };
        let (head, start) = (owned.queues.head(), owned.queues.log_start().max(owned.stored().log_floor()));
        let back = if self.parts.log.capabilities().multi_writer { LOOK_BACK } else { 0 };
        let from = head.saturating_sub(back).max(start).min(head);
        run.looked_back = 0;
        let can_check = owned.last_record.is_some_and(|last| from <= last.offset);
        run.continuity = if can_check { Continuity::LookingBack } else { Continuity::Checked };
        self.jobs.read(partition, self.parts.log.follower(partition, from), Duration::ZERO);
    }

    /// The armed read at the head of a partition ended.
    pub(super) fn handle_read(
        &mut self,
        partition: Partition,
        reader: Box<dyn LogReader>,
        event: Result<ReadEvent, ReadError>,
    ) {
        let Some(mut served) = served_one(&mut self.owner, &mut self.runs, partition) else { return };
        let mut pause = Duration::ZERO;
        match event {
            Ok(_) if served.run.continuity == Continuity::Interrupted => {
                served.run.continuity = Continuity::Rereading;
                let reader = self.parts.log.follower(partition, served.resume_offset());
                return self.jobs.read(partition, reader, Duration::ZERO);
            }
            Ok(ReadEvent::Records(records)) => {
                served.run.at_head = Some(HeadBatch { reader, records: records.into() });
                return;
            }
            Ok(ReadEvent::End(end)) => served.owned.queues.handle_end(end),
            // The reader was still below the head when this owner trimmed the log. No queue needs those records.
            Err(ReadError::OutOfRange { offset, start, .. })
                if offset < start && start <= served.owned.stored().log_floor() =>
            {
                return self.read_head(partition);
            }
            Err(error) => match self.parts.log.capabilities().classify(&error) {
                ReadFault::Deleted { start } => {
                    served.lose_below(start);
                    return self.read_head(partition);
                }
                ReadFault::Lost => return served.refuse(&error.to_string(), &self.parts),
                ReadFault::MaybeTruncated => {
                    warn!(partition = partition.0, %error, "the message log may have been truncated; checking");
                    let head = served.owned.queues.head();
                    return self.find_truncation(partition, head, Symptom::EndTooLow);
                }
                ReadFault::Corrupt { offset } if offset >= served.run.may_be_damaged_below => {
                    return served.refuse(&error.to_string(), &self.parts);
                }
                ReadFault::Corrupt { offset } | ReadFault::Skippable { offset } => {
                    served.run.continuity = Continuity::Checked;
                    served.run.report_unreadable(offset, &error, None, &self.parts);
                    served.owned.queues.handle_end(offset + 1);
                    let reader = self.parts.log.follower(partition, offset + 1);
                    return self.jobs.read(partition, reader, Duration::ZERO);
                }
                ReadFault::Unavailable => {
                    warn!(partition = partition.0, %error, "cannot read the message log; deliveries are paused");
                    pause = READ_RETRY;
                    if served.run.continuity == Continuity::Checked && served.owned.last_record.is_some() {
                        served.run.continuity = Continuity::Interrupted;
                    }
                }
                ReadFault::Closed => {
                    return info!(partition = partition.0, "message log is closed; deliveries have stopped");
                }
            },
        }
        self.jobs.read(partition, reader, pause);
    }

    /// Offers what was read at the heads, within the bounds of one turn: while very many queues want a record, the other
    /// work of the group must not wait for the next thousand records.
    pub(super) fn process_heads(&mut self) {
        let is_idle = self.runs.values().all(|run| run.at_head.is_none());
        if is_idle || self.owner.awaits_hosts() || self.must_wait_for_link() {
            return;
        }
        let now_ms = self.parts.context.now_ms();
        let mut suspicious = Vec::new();
        for mut served in served(&mut self.owner, &mut self.runs) {
            let Some(HeadBatch { mut reader, mut records }) = served.run.at_head.take() else { continue };
            let mut left = TURN_MATCHES_MAX;
            while served.run.suspicion.is_none()
                && let Some(stored) = (left > 0).then(|| records.pop_front()).flatten()
            {
                match served.process(stored, now_ms, &self.parts) {
                    Ok(matches) => left = left.saturating_sub(matches),
                    Err(reason) => {
                        served.refuse(&reason, &self.parts);
                        break;
                    }
                }
            }
            if served.owned.is_refused() {
                continue;
            }
            if let Some(suspicion) = served.run.suspicion.take() {
                suspicious.push((served.run.partition, suspicion));
                continue;
            }
            if served.run.looked_back > LOOK_BACK_BYTES {
                served.run.looked_back = 0;
                records.clear();
                reader = self.parts.log.follower(served.run.partition, served.resume_offset());
            }
            if records.is_empty() {
                self.jobs.read(served.run.partition, reader, Duration::ZERO);
            } else {
                self.has_more = true;
                served.run.at_head = Some(HeadBatch { reader, records });
            }
        }
        for (partition, (below, symptom)) in suspicious {
            self.find_truncation(partition, below, symptom);
        }
    }
}

impl ServedPartition<'_> {
    /// The offset of the last record if it must be checked, or else the head.
    fn resume_offset(&self) -> Offset {
        let unchecked = self.owned.last_record.filter(|_| self.run.continuity != Continuity::Checked);
        unchecked.map_or(self.owned.queues.head(), |last| last.offset)
    }

    /// Checks `stored` if it is the first record at or after the last one that was read. True if it has replaced that one.
    fn detect_replacement(&mut self, stored: &StoredRecord) -> bool {
        let Some(last) = self.owned.last_record.filter(|last| stored.offset >= last.offset) else {
            return false;
        };
        let continuity = std::mem::replace(&mut self.run.continuity, Continuity::Checked);
        let is_same =
            Record::origin_of(stored.bytes.clone()).is_ok_and(|origin| last.is_of(stored.offset, &origin));
        if is_same || stored.offset >= self.owned.queues.head() {
            return false;
        }
        if continuity == Continuity::LookingBack {
            self.run.origins = Origins::default();
            self.run.origins.note_time(last.append_time_ms);
        }
        self.run.suspicion = Some((last.offset + 1, Symptom::Replaced));
        true
    }

    /// Offers one record. Returns the number of subscriptions that it matched.
    fn process(&mut self, stored: StoredRecord, now_ms: u64, parts: &OwnerParts) -> Result<usize, String> {
        if self.run.continuity != Continuity::Checked && self.detect_replacement(&stored) {
            return Ok(0);
        }
        let StoredRecord { offset, bytes, append_time_ms } = stored;
        self.run.origins.note_time(append_time_ms);
        let head = self.owned.queues.head();
        if offset < head {
            if !parts.log.capabilities().multi_writer {
                return Err(format!("the message log is out of order: offset {offset} came after {head}"));
            }
            self.run.looked_back += bytes.len();
            // What cannot be read here was counted when it was at the head.
            if let Ok(origin) = Record::origin_of(bytes) {
                self.run.origins.follow(&origin);
            }
            return Ok(0);
        }
        let prefix = RecordPrefix::of(&bytes);
        let record = match Record::decode(bytes) {
            Ok(record) => record,
            Err(error) if self.run.may_skip(offset, &error, parts) => {
                self.run.report_unreadable(offset, &error, Some(prefix), parts);
                self.owned.queues.handle_end(offset + 1);
                return Ok(0);
            }
            Err(error) => return Err(format!("cannot read the record at offset {offset}: {error}")),
        };
        parts.metrics.records_read.inc();
        if parts.log.capabilities().reuses_offsets {
            self.owned.last_record = Some(RecordIdentity::new(offset, &record.origin, append_time_ms));
        }
        let check = self.check_origin(offset, &record.origin, parts);
        if !self.owned.fences.follow(offset, &record, now_ms) || record.is_filler() {
            self.owned.queues.handle_end(offset + 1);
            return Ok(0);
        }
        if check == SequenceCheck::Duplicate {
            parts.metrics.records_repeated.inc();
            if !self.owned.queues.handle_repeat(offset, &record.message) {
                warn!(
                    partition = self.run.partition.0,
                    offset, "some queues will deliver a duplicate record"
                );
            }
            return Ok(0);
        }
        let matches = self.owned.handle_record(offset, &record.message, now_ms);
        if matches > 0
            && !std::mem::replace(&mut self.run.is_in_use, true)
            && record.is_unrouted()
            && self.owned.stored().log_floor() == 0
            && parts.log.capabilities().external_deletion
        {
            super::lost_state::append_filler(parts, self.run.partition);
        }
        self.run.recent.push(offset, record.message);
        Ok(matches)
    }

    /// Tracks the sequence of a record's origin; counts records that are missing.
    fn check_origin(&mut self, offset: Offset, origin: &Origin, parts: &OwnerParts) -> SequenceCheck {
        let check = self.run.origins.follow(origin);
        if let SequenceCheck::AfterGap { expected } = check {
            self.run.suspicion =
                parts.log.capabilities().reuses_offsets.then_some((offset, Symptom::SequenceGap));
            parts.metrics.sequence_faults.inc_by(origin.sequence - expected);
            warn!(
                partition = self.run.partition.0,
                offset,
                member = %origin.member.id,
                expected,
                sequence = origin.sequence,
                "gap in the sequence of records from a broker"
            );
        }
        check
    }
}
