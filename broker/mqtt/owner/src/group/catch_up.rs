//! Serves lagging queues. A queue reads from the recent messages in memory if possible. Otherwise it has a separate log
//! reader until it reaches the head.

use super::Group;
use super::fetched::Fetched;
use super::job::Jobs;
use super::partition_run::{ServedPartition, served, served_one};
use super::queue_reader::{QueueRead, QueueReader, Source};
use super::readings::CatchUpReader;
use super::unreadable::RecordPrefix;
use crate::parts::{OwnerParts, QueueRules};
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::partition::QueueSlot;
use tidemill_core::queue::partition::offer::{CatchUp, ReadBehind};
use tidemill_core::queue::progress::Progress;
use tidemill_core::record::Record;
use tidemill_store::ReadFault;
use tidemill_store::{ReadError, StoredRecord};
use tracing::{error, warn};

/// Readers behind the head of one partition at the same time. Each holds at most one chunk of records, of about
/// [`READ_BYTES_MAX`](tidemill_store::READ_BYTES_MAX) or one larger record.
const READERS_MAX: usize = 16;
/// Records given to queues behind the head without a reader in one turn of the group.
const TURN_RECORDS_MAX: usize = 2_048;
/// Records given to one queue in one pass.
const QUEUE_RECORDS_MAX: usize = 256;
/// Records after which a reader is given up for a queue that has none.
const READER_SHARE: usize = 4_096;
/// Queues visited in one pass.
const TURN_QUEUES_MAX: usize = 256;
/// Distance from which a new reader is cheaper than reading on.
const JUMP_MIN: Offset = 4_096;
/// Pause before a read that failed is repeated.
const READ_RETRY: Duration = Duration::from_millis(200);

impl Group {
    /// Gives queues behind the head their next records, within the bounds of one pass.
    pub(super) fn catch_up(&mut self) {
        let now_ms = self.parts.context.now_ms();
        for mut served in served(&mut self.owner, &mut self.runs) {
            let mut pass = CatchUpPass {
                parts: &self.parts,
                rules: &self.rules.current,
                jobs: &mut self.jobs,
                now_ms,
                left: TURN_RECORDS_MAX,
            };
            pass.continue_readings(&mut served);
            let has_continued = pass.left < TURN_RECORDS_MAX;
            // The queues without a reader have a budget of their own, whatever the readers have used.
            pass.left = TURN_RECORDS_MAX;
            pass.visit_lagging(&mut served);
            // There may be more to give.
            self.has_more |= has_continued || pass.left < TURN_RECORDS_MAX;
            served.tell(&self.parts);
        }
    }

    /// A read behind the head ended.
    pub(super) fn handle_caught_up(
        &mut self,
        partition: Partition,
        ticket: u64,
        reader: Box<QueueReader>,
        event: Result<QueueRead, ReadError>,
    ) {
        let now_ms = self.parts.context.now_ms();
        let parts = Arc::clone(&self.parts);
        let Some(mut served) = served_one(&mut self.owner, &mut self.runs, partition) else { return };
        let Some(slot) = served.run.catch_ups.slot_of(ticket) else { return };
        let mut pass = CatchUpPass {
            parts: &parts,
            rules: &self.rules.current,
            jobs: &mut self.jobs,
            now_ms,
            left: TURN_RECORDS_MAX,
        };
        pass.handle_event(&mut served, slot, reader, event);
    }
}

/// How far a queue has taken its fetched messages.
enum Offered {
    Part,
    All,
    /// The queue is at the head, or needs earlier records.
    Obsolete,
}

struct CatchUpPass<'a> {
    parts: &'a OwnerParts,
    rules: &'a QueueRules,
    jobs: &'a mut Jobs,
    now_ms: u64,
    left: usize,
}

impl CatchUpPass<'_> {
    /// Continues with the readers whose queues have room again.
    fn continue_readings(&mut self, served: &mut ServedPartition<'_>) {
        let ready: Vec<QueueSlot> = served
            .run
            .catch_ups
            .by_slot
            .iter()
            .filter(|(slot, reading)| {
                reading.reader.is_some() && served.owned.queues.wanted_from(**slot).is_some()
            })
            .map(|(slot, _)| *slot)
            .collect();
        for slot in ready {
            self.offer(served, slot);
        }
    }

    /// Serves queues that need records, round robin: once around at most. The next turn begins with the first that
    /// found no reader free.
    fn visit_lagging(&mut self, served: &mut ServedPartition<'_>) {
        let mut first = None;
        let mut denied = None;
        for _ in 0..TURN_QUEUES_MAX {
            let before = served.run.catch_ups.last;
            let next =
                served.owned.queues.next_lagging(before).or_else(|| served.owned.queues.next_lagging(None));
            let Some(slot) = next.filter(|slot| self.left > 0 && first != Some(*slot)) else { break };
            first.get_or_insert(slot);
            served.run.catch_ups.last = Some(slot);
            if !self.visit(served, slot) {
                denied.get_or_insert(before);
            }
        }
        if let Some(before) = denied {
            served.run.catch_ups.last = before;
        }
    }

    /// Serves one queue from memory, or starts a reader. False if it needs one and none is free.
    fn visit(&mut self, served: &mut ServedPartition<'_>, slot: QueueSlot) -> bool {
        let Some(wanted) = served.owned.queues.wanted_from(slot) else { return true };
        if served.run.catch_ups.by_slot.contains_key(&slot)
            || served.run.catch_ups.stopped.contains(&slot)
            || served.run.catch_ups.pace.allowed(self.rules, slot, self.now_ms) == 0
        {
            return true;
        }
        let kept = served.run.catch_ups.kept.remove(slot);
        if wanted >= served.run.recent.from() {
            self.offer_recent(served, slot, wanted);
            return true;
        }
        let Some(mut fetched) = kept.filter(|kept| (kept.position..kept.until).contains(&wanted)) else {
            return self.start_reading(served, slot, wanted);
        };
        if matches!(self.offer_fetched(served, slot, &mut fetched), Offered::Part) {
            served.run.catch_ups.kept.insert(slot, fetched);
        }
        true
    }

    fn offer_recent(&mut self, served: &mut ServedPartition<'_>, slot: QueueSlot, wanted: Offset) {
        let limit = self.left.min(QUEUE_RECORDS_MAX);
        let messages = served.run.recent.read(wanted, limit);
        let is_all = messages.len() < limit;
        self.left -= messages.len();
        let mut from = wanted;
        for (offset, message) in messages {
            let read = ReadBehind { from, offset, message: &message };
            match self.offer_one(served, slot, read) {
                CatchUp::Continue => from = offset + 1,
                CatchUp::Stopped | CatchUp::AtHead | CatchUp::Misplaced => return,
            }
        }
        if is_all {
            // Everything up to the head is in memory: the effect of this call shows at the next visit.
            served.owned.queues.handle_behind_end(slot, from, served.owned.queues.head());
        }
    }

    fn start_reading(&mut self, served: &mut ServedPartition<'_>, slot: QueueSlot, wanted: Offset) -> bool {
        if served.run.catch_ups.by_slot.len() >= READERS_MAX {
            let Some(least) = self.least_needed(served) else { return false };
            served.run.catch_ups.release_reader(least);
        }
        let Some(queue) = served.owned.queues.id(slot).cloned() else { return true };
        let new_from = served.owned.queues.progress(slot).map_or(wanted, Progress::new_from);
        let source = Source {
            partition: served.run.partition,
            log: Arc::clone(&self.parts.log),
            index: self.parts.state.index(),
        };
        let reader = Box::new(QueueReader::new(source, queue, wanted, new_from));
        let ticket = self.jobs.next_ticket();
        let abort = self.jobs.read_behind(served.run.partition, ticket, reader, Duration::ZERO);
        let reading = CatchUpReader {
            ticket,
            fetched: Fetched::at(wanted),
            is_cut: false,
            reader: None,
            abort: Some(abort),
            served: 0,
        };
        served.run.catch_ups.by_slot.insert(slot, reading);
        true
    }

    /// The queue whose reader is given up for another one: one that takes nothing at the moment, else the one that was
    /// served most, if it has had its share. It gets a reader again when it is its turn.
    fn least_needed(&self, served: &mut ServedPartition<'_>) -> Option<QueueSlot> {
        let idle = |(_, reading): &(&QueueSlot, &CatchUpReader)| reading.reader.is_some();
        let (queues, pace) = (&served.owned.queues, &mut served.run.catch_ups.pace);
        let mut most: Option<(usize, QueueSlot)> = None;
        for (slot, reading) in served.run.catch_ups.by_slot.iter().filter(idle) {
            let takes_nothing =
                queues.wanted_from(*slot).is_none() || pace.allowed(self.rules, *slot, self.now_ms) == 0;
            if takes_nothing {
                return Some(*slot);
            }
            if reading.served >= READER_SHARE {
                most = most.max(Some((reading.served, *slot)));
            }
        }
        most.map(|(_, slot)| slot)
    }

    /// Offers a record behind the head, if the queue may be served now.
    fn offer_one(
        &mut self,
        served: &mut ServedPartition<'_>,
        slot: QueueSlot,
        read: ReadBehind<'_>,
    ) -> CatchUp {
        let rules = self.rules;
        if served.run.catch_ups.pace.allowed(rules, slot, self.now_ms) == 0 {
            return CatchUp::Stopped;
        }
        let before = served.owned.queues.hand_out_count();
        let answer = served.owned.queues.handle_behind(slot, read, self.now_ms);
        let messages = served.owned.queues.hand_out_count().saturating_sub(before);
        served.run.catch_ups.pace.take(rules, slot, messages, self.now_ms);
        answer
    }

    fn handle_event(
        &mut self,
        served: &mut ServedPartition<'_>,
        slot: QueueSlot,
        mut reader: Box<QueueReader>,
        event: Result<QueueRead, ReadError>,
    ) {
        let Some(reading) = served.run.catch_ups.by_slot.get_mut(&slot) else { return };
        reading.abort = None;
        match event {
            Ok(QueueRead::All(records)) => {
                let until = records.last().map_or(reading.fetched.position, |last| last.offset + 1);
                reading.reader = Some(reader);
                self.handle_records(served, slot, records, until, false);
            }
            Ok(QueueRead::Wanted { records, until }) => {
                reading.reader = Some(reader);
                self.handle_records(served, slot, records, until, true);
            }
            Ok(QueueRead::End(end)) => {
                let from = reading.fetched.position;
                reading.fetched = Fetched::at(from.max(end));
                reading.reader = Some(reader);
                match served.owned.queues.handle_behind_end(slot, from, end) {
                    CatchUp::Continue | CatchUp::Stopped => self.read_on(served, slot),
                    CatchUp::AtHead | CatchUp::Misplaced => served.run.catch_ups.forget(slot),
                }
            }
            // Acknowledgements moved the queue on, and the log was trimmed, while this reader was under way. What the queue
            // wants now is read from there.
            Err(ReadError::OutOfRange { start, .. })
                if served.owned.queues.wanted_from(slot).is_none_or(|wanted| wanted >= start) =>
            {
                served.run.catch_ups.forget(slot);
            }
            Err(error) => match self.parts.log.capabilities().classify(&error) {
                ReadFault::Deleted { start } => {
                    served.run.catch_ups.forget(slot);
                    served.lose_below(start);
                }
                ReadFault::Lost => {
                    served.run.catch_ups.forget(slot);
                    served.refuse(&error.to_string(), self.parts);
                }
                ReadFault::Corrupt { offset } if offset >= served.run.may_be_damaged_below => {
                    stop(served, slot, &error.to_string());
                }
                ReadFault::Corrupt { offset } | ReadFault::Skippable { offset } => {
                    reader.pass_over(offset);
                    reading.abort = Some(self.jobs.read_behind(
                        served.run.partition,
                        reading.ticket,
                        reader,
                        Duration::ZERO,
                    ));
                    served.run.report_unreadable(offset, &error, None, self.parts);
                }
                // The reader at the head checks for a truncation.
                ReadFault::Unavailable | ReadFault::MaybeTruncated => {
                    warn!(partition = served.run.partition.0, %error, "catch-up read from the message log failed");
                    reading.abort =
                        Some(self.jobs.read_behind(served.run.partition, reading.ticket, reader, READ_RETRY));
                }
                ReadFault::Closed => served.run.catch_ups.forget(slot),
            },
        }
    }

    fn handle_records(
        &mut self,
        served: &mut ServedPartition<'_>,
        slot: QueueSlot,
        records: Vec<StoredRecord>,
        until: Offset,
        is_by_index: bool,
    ) {
        self.parts.metrics.records_read_behind.inc_by(records.len() as u64);
        let Some(reading) = served.run.catch_ups.by_slot.get_mut(&slot) else { return };
        // Whether a record counts is known when it has been at the head.
        let head = served.owned.queues.head();
        reading.is_cut = until > head;
        let mut fetched = std::mem::take(&mut reading.fetched);
        (fetched.until, fetched.is_by_index) = (until.min(head), is_by_index);
        for StoredRecord { offset, bytes, .. } in records.into_iter().filter(|stored| stored.offset < head) {
            let prefix = RecordPrefix::of(&bytes);
            match Record::decode(bytes) {
                Ok(record) if record.is_filler() || served.owned.fences.stops(offset, &record) => {}
                Ok(record) => fetched.push(offset, record.message),
                Err(error) if served.run.may_skip(offset, &error, self.parts) => {
                    served.run.report_unreadable(offset, &error, Some(prefix), self.parts);
                }
                Err(error) => {
                    return stop(served, slot, &format!("the record at offset {offset} is corrupt: {error}"));
                }
            }
        }
        if let Some(reading) = served.run.catch_ups.by_slot.get_mut(&slot) {
            reading.fetched = fetched;
        }
        self.offer(served, slot);
    }

    /// Offers what was read; reads on when all of it was taken.
    fn offer(&mut self, served: &mut ServedPartition<'_>, slot: QueueSlot) {
        let Some(reading) = served.run.catch_ups.by_slot.get_mut(&slot) else { return };
        let mut fetched = std::mem::take(&mut reading.fetched);
        let waiting = fetched.len();
        let offered = self.offer_fetched(served, slot, &mut fetched);
        if let Some(reading) = served.run.catch_ups.by_slot.get_mut(&slot) {
            reading.served += waiting - fetched.len();
            reading.fetched = fetched;
        }
        match offered {
            Offered::Part => {}
            Offered::All => self.read_on(served, slot),
            Offered::Obsolete => served.run.catch_ups.forget(slot),
        }
    }

    fn offer_fetched(
        &mut self,
        served: &mut ServedPartition<'_>,
        slot: QueueSlot,
        fetched: &mut Fetched,
    ) -> Offered {
        let mut share = QUEUE_RECORDS_MAX;
        while let Some((offset, message)) = fetched.first() {
            if share == 0 {
                // The rest at the next turn, after the others.
                return Offered::Part;
            }
            share -= 1;
            let (offset, mut from) = (*offset, fetched.position);
            if fetched.is_by_index {
                served.owned.queues.pass_to(slot, offset);
                from = offset;
            }
            match self.offer_one(served, slot, ReadBehind { from, offset, message }) {
                CatchUp::Continue => {
                    fetched.pass_first();
                    self.left = self.left.saturating_sub(1);
                }
                CatchUp::Stopped => return Offered::Part,
                CatchUp::AtHead | CatchUp::Misplaced => return Offered::Obsolete,
            }
        }
        if fetched.position < fetched.until {
            let from = std::mem::replace(&mut fetched.position, fetched.until);
            if !fetched.is_by_index {
                // The last records are for nobody: what was open there is lost.
                served.owned.queues.handle_behind_end(slot, from, fetched.until);
            }
            served.owned.queues.pass_to(slot, fetched.until);
        }
        Offered::All
    }

    fn read_on(&mut self, served: &mut ServedPartition<'_>, slot: QueueSlot) {
        // No room: the reader keeps its position and waits.
        let Some(wanted) = served.owned.queues.wanted_from(slot) else { return };
        let Some(reading) = served.run.catch_ups.by_slot.get_mut(&slot) else { return };
        let position = reading.fetched.position;
        let is_far = wanted < position || wanted - position > JUMP_MIN;
        if is_far || reading.is_cut || wanted >= served.run.recent.from() {
            // The next visit starts at the right place.
            return served.run.catch_ups.forget(slot);
        }
        if let Some(reader) = reading.reader.take() {
            let abort = self.jobs.read_behind(served.run.partition, reading.ticket, reader, Duration::ZERO);
            reading.abort = Some(abort);
        }
    }
}

/// The record that a queue needs next is damaged: that queue waits, the others of the partition continue.
fn stop(served: &mut ServedPartition<'_>, slot: QueueSlot, reason: &str) {
    served.run.catch_ups.forget(slot);
    served.run.catch_ups.stopped.insert(slot);
    let client_id = served.owned.queues.id(slot).map(|queue| queue.name.clone()).unwrap_or_default();
    error!(partition = served.run.partition.0, %client_id, reason, "queue stopped at a corrupt record");
}
