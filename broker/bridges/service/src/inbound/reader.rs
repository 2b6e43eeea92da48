//! Publishes the records of one Kafka partition in order, and tracks its position.

use super::group::Group;
use super::positions::LastRecord;
use super::rate::Rate;
use super::route::Definition;
use crate::dead_letter::Reason;
use crate::ingress::{Ingress, STALL, STALL_REASON};
use crate::kept::{Origin, RecordPosition};
use crate::pending::{BridgeContext, Completion};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tidemill_core::message::Message;
use tidemill_kafka::{FetchEvent, FetchedRecord, missing_right};
use tidemill_mapping::{InboundRecord, Mapped, Unmappable, is_mqtt_string};
use tidemill_runtime::clock::from_calendar_ms;
use tidemill_server::mailbox::WriteBatch;
use tokio::sync::oneshot::error::TryRecvError;

const IN_FLIGHT_MAX: usize = 1_000;
/// An estimate of the fixed memory of a record.
const RECORD_OVERHEAD_BYTES: usize = 256;
/// The delay before a partition is fetched again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Reader {
    /// The offset of the first unfinished record.
    pub(super) position: u64,
    /// The next offset to fetch.
    pub(super) fetched: u64,
    pub(super) fetch: Fetch,
    pub(super) waiting_bytes: usize,
    pub(super) last_record: Option<LastRecord>,
    /// The running fetch has returned a record. librdkafka detects a later truncation itself.
    pub(super) has_fetched: bool,
    group: Arc<Group>,
    waiting: VecDeque<(Extent, Waiting)>,
    in_flight: VecDeque<(Extent, Completion)>,
    in_flight_bytes: usize,
    back_pressure: Option<BoxFuture<'static, ()>>,
    /// A publish has failed. The remaining in-flight records do not move the position.
    is_rewinding: bool,
    /// When the position last moved or the reader was last idle.
    progressed_at: Instant,
    error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fetch {
    Started,
    /// Starts after this time, when no record is waiting.
    StoppedUntil(Instant),
    /// Waits for the inspection, because the offset does not exist or may follow a truncation.
    OutOfRange,
    Closing,
}

struct Extent {
    /// The position after this record and the skipped offsets that follow it.
    next: u64,
    bytes: usize,
    timestamp_ms: u64,
}

struct Waiting {
    message: Arc<Message>,
    /// Why it becomes a dead letter.
    rejection: Option<(Origin, Reason, String)>,
    /// No further result of its record follows.
    is_last: bool,
}

/// What the readers share during one batch of records.
pub(super) struct Turn<'a> {
    pub(super) bridge: &'a Arc<BridgeContext>,
    pub(super) ingress: &'a mut Ingress,
    pub(super) batch: WriteBatch,
    pub(super) now: Instant,
    pub(super) in_flight_bytes_max: usize,
    /// The bytes that may still be published in this turn.
    pub(super) budget: usize,
}

impl Reader {
    pub(super) fn new(group: &Arc<Group>, position: u64) -> Self {
        let now = Instant::now();
        Self {
            position,
            fetched: position,
            fetch: Fetch::StoppedUntil(now),
            waiting_bytes: 0,
            last_record: None,
            has_fetched: false,
            group: Arc::clone(group),
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            back_pressure: None,
            is_rewinding: false,
            progressed_at: now,
            error: None,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.fetch == Fetch::Closing && self.is_idle()
    }

    pub(super) fn may_start(&self, now: Instant) -> bool {
        matches!(self.fetch, Fetch::StoppedUntil(time) if time <= now)
            && self.waiting.is_empty()
            && !self.is_rewinding
    }

    pub(super) fn is_blocked_for(&self, time: Duration) -> bool {
        !self.is_idle() && self.progressed_at.elapsed() >= time
    }

    pub(super) fn oldest_ms(&self) -> Option<u64> {
        let in_flight = self.in_flight.front().map(|(extent, _)| extent.timestamp_ms);
        in_flight.or(self.waiting.front().map(|(extent, _)| extent.timestamp_ms))
    }

    pub(super) fn error(&self) -> Option<String> {
        self.error.clone().or_else(|| self.is_blocked_for(STALL).then(|| STALL_REASON.to_owned()))
    }

    /// Publishes no more records. In-flight records still move the position.
    pub(super) fn close(&mut self) {
        self.fetch = Fetch::Closing;
        self.truncate(0);
    }

    /// Stops fetching and frees the waiting records. It keeps the first one to detect the end of the back-pressure.
    pub(super) fn suspend(&mut self) {
        self.stop_for(Duration::ZERO);
        self.truncate(
            self.waiting.iter().position(|(_, waiting)| waiting.is_last).map_or(0, |last| last + 1),
        );
    }

    pub(super) fn stop_for(&mut self, delay: Duration) {
        if self.fetch != Fetch::Closing {
            self.fetch = Fetch::StoppedUntil(Instant::now() + delay);
        }
    }

    pub(super) fn fail(&mut self, reason: String) {
        self.error = Some(reason);
        self.stop_for(RETRY_DELAY);
    }

    fn truncate(&mut self, count: usize) {
        self.waiting.truncate(count);
        self.waiting.shrink_to_fit();
        self.waiting_bytes = self.waiting.iter().map(|(extent, _)| extent.bytes).sum();
        self.fetched = *self.last_offset();
    }

    /// The position after all current records have finished.
    fn last_offset(&mut self) -> &mut u64 {
        let in_flight = self.in_flight.back_mut().filter(|_| !self.is_rewinding).map(|(extent, _)| extent);
        let last = self.waiting.back_mut().map(|(extent, _)| extent).or(in_flight);
        last.map_or(&mut self.position, |extent| &mut extent.next)
    }

    pub(super) fn skip_to(&mut self, offset: u64) {
        self.fetched = offset;
        *self.last_offset() = offset;
    }

    pub(super) fn receive(
        &mut self,
        partition: u16,
        event: FetchEvent<'_>,
        definition: &Definition,
        turn: &Turn<'_>,
    ) {
        self.error = None;
        match event {
            FetchEvent::Record(record) => {
                let epoch = record.leader_epoch();
                if !self.has_fetched && self.last_record.is_some_and(|last| Some(last.epoch) < epoch) {
                    self.fetch = Fetch::OutOfRange;
                    return;
                }
                self.has_fetched = true;
                self.last_record = epoch.map(|epoch| LastRecord { offset: record.offset(), epoch });
                self.enqueue(partition, &record, definition, turn);
            }
            FetchEvent::End(offset) => self.skip_to(offset.max(self.fetched)),
            FetchEvent::OutOfRange => self.fetch = Fetch::OutOfRange,
            FetchEvent::Failed(error) => {
                let topic = definition.route().from();
                let reason = format!("cannot read Kafka topic {topic}: {error}");
                self.fail(missing_right(&reason, "Read", topic).unwrap_or(reason));
            }
        }
    }

    fn enqueue(
        &mut self,
        partition: u16,
        fetched: &FetchedRecord<'_>,
        definition: &Definition,
        turn: &Turn<'_>,
    ) {
        let (next, now_ms, timestamp_ms) =
            (fetched.offset() + 1, turn.batch.now_ms(), fetched.timestamp_ms().map(from_calendar_ms));
        let record = InboundRecord {
            key: fetched.key(),
            value: fetched.value(),
            headers: &fetched.headers(),
            timestamp_ms,
        };
        let timestamp_ms = timestamp_ms.unwrap_or(now_ms);
        let (message, rejection) = match definition.route().map(&record, now_ms) {
            Mapped::Converted(mut results) => {
                let Some(last) = results.pop() else {
                    turn.bridge.monitor.filtered.inc();
                    return self.skip_to(next);
                };
                for message in results {
                    self.push(
                        Waiting { message, rejection: None, is_last: false },
                        next - 1,
                        timestamp_ms,
                        turn,
                    );
                }
                (last, None)
            }
            // The record is fetched again. The bridge reports the error of the registry.
            Mapped::DeadLetter(_, Unmappable::SchemaUnavailable) => return self.stop_for(RETRY_DELAY / 5),
            Mapped::Publish(message) => (message, None),
            Mapped::DeadLetter(message, cause) => {
                let key =
                    record.key.and_then(|key| str::from_utf8(key).ok()).filter(|key| is_mqtt_string(key));
                let position =
                    RecordPosition { partition, offset: fetched.offset(), key: key.map(Into::into) };
                let reason = Reason::of(definition.success(), &cause);
                (message, Some((Origin::Record(Box::new(position)), reason, cause.to_string())))
            }
            Mapped::Tombstone => return self.skip_to(next),
            Mapped::Expired => {
                turn.bridge.monitor.expired.inc();
                return self.skip_to(next);
            }
        };
        if rejection.is_none() {
            definition.success().note(&message);
        }
        self.push(Waiting { message, rejection, is_last: true }, next, timestamp_ms, turn);
    }

    fn push(&mut self, waiting: Waiting, next: u64, timestamp_ms: u64, turn: &Turn<'_>) {
        if self.is_idle() {
            self.progressed_at = turn.now;
        }
        let bytes = waiting.message.held_bytes() + RECORD_OVERHEAD_BYTES;
        self.waiting.push_back((Extent { next, bytes, timestamp_ms }, waiting));
        self.waiting_bytes += bytes;
        self.fetched = next;
    }

    /// Publishes waiting records. `context` is woken when more can be done, unless the budget of `turn` is used up.
    pub(super) fn advance(&mut self, turn: &mut Turn<'_>, rate: &mut Rate, context: &mut Context<'_>) {
        loop {
            self.collect(turn.now, context);
            self.back_pressure.take_if(|back_pressure| back_pressure.poll_unpin(context).is_ready());
            let is_full =
                self.in_flight.len() >= IN_FLIGHT_MAX || self.in_flight_bytes >= turn.in_flight_bytes_max;
            if is_full || self.back_pressure.is_some() || turn.budget == 0 || self.group.has_ended() {
                return;
            }
            if rate.is_reached(context) {
                // Waiting for the rate is not a stall.
                if self.in_flight.is_empty() {
                    self.progressed_at = turn.now;
                }
                return;
            }
            let Some((extent, waiting)) = self.waiting.pop_front() else {
                return self.waiting.shrink_to(256);
            };
            turn.budget = turn.budget.saturating_sub(extent.bytes);
            match waiting.publish(turn) {
                Ok(completion) => {
                    self.waiting_bytes -= extent.bytes;
                    self.in_flight_bytes += extent.bytes;
                    self.in_flight.push_back((extent, completion));
                    // The end of the turn gives the next record to another partition.
                    if rate.count(turn.batch.now_us()) {
                        turn.budget = 0;
                    }
                }
                Err(back_pressure) => {
                    self.waiting.push_front((extent, waiting));
                    self.back_pressure = Some(back_pressure);
                }
            }
        }
    }

    /// Moves the position over the finished records.
    fn collect(&mut self, now: Instant, context: &mut Context<'_>) {
        while let Some((extent, completion)) = self.in_flight.front_mut() {
            // `try_recv` does not use the cooperative budget of the task.
            let outcome = match completion.try_recv() {
                Err(TryRecvError::Empty) => completion.poll_unpin(context).map(|outcome| outcome.is_ok()),
                outcome => Poll::Ready(outcome.is_ok()),
            };
            let Poll::Ready(has_succeeded) = outcome else { return };
            self.in_flight_bytes -= extent.bytes;
            if !has_succeeded {
                self.is_rewinding = true;
                self.truncate(0);
                self.fail("an inbound message was not stored; its record will be read again".to_owned());
            } else if !self.is_rewinding {
                (self.position, self.progressed_at) = (extent.next, now);
            }
            self.in_flight.pop_front();
        }
        self.is_rewinding = false;
    }
}

impl Waiting {
    fn publish(&self, turn: &mut Turn<'_>) -> Result<Completion, BoxFuture<'static, ()>> {
        let Self { message, rejection, .. } = self;
        if let Some((origin, reason, detail)) = rejection {
            return Ok(turn.bridge.dead_letter(message, origin.clone(), reason.clone(), detail.clone()));
        }
        if message.is_expired(turn.batch.now_ms()) {
            turn.bridge.monitor.expired.inc();
            let (done, completion) = tokio::sync::oneshot::channel();
            done.send(()).expect("the receiver exists");
            return Ok(completion);
        }
        turn.ingress.try_publish(message, &mut turn.batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inbound::group::tests::open;
    use std::task::Waker;

    #[test]
    fn after_a_failed_publish_the_reader_waits_for_the_others_and_returns_to_its_record() {
        let mut reader = Reader::new(&open().0, 0);
        let [first, second, third] = [1, 2, 3].map(|next| {
            let (done, completion) = tokio::sync::oneshot::channel();
            reader.in_flight.push_back((Extent { next, bytes: 0, timestamp_ms: 0 }, completion));
            done
        });
        reader.skip_to(5);
        let mut collect = || {
            reader.collect(Instant::now(), &mut Context::from_waker(Waker::noop()));
            let may_start = reader.may_start(Instant::now() + RETRY_DELAY);
            (reader.position, may_start.then_some(reader.fetched))
        };
        drop(second);
        assert_eq!(collect().0, 0);
        first.send(()).unwrap();
        assert_eq!(collect(), (1, None));
        third.send(()).unwrap();
        assert_eq!(collect(), (1, Some(1)));
    }
}
