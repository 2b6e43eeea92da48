//! What was appended to one partition and is not confirmed, in order.

use super::pipeline::Room;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;
use tidemill_core::partition::Offset;
use tidemill_kafka::{ExternalRecord, LINGER, SHARED_REQUEST_BYTES_MAX, UNCONFIRMED_RECORDS_MAX};
use tidemill_store::AppendDone;
use tidemill_store::retained::CompactionKey;

/// Most records and bytes of one partition that the client has at a time. It keeps copies.
const HANDED_RECORDS_MAX: usize = 4_096;
const HANDED_BYTES_MAX: usize = 2 << 20;

/// An append that Kafka has not confirmed.
pub(super) struct Append {
    pub(super) content: Content,
    pub(super) done: AppendDone,
}

pub(super) enum Content {
    /// Only records of a compacted topic have a key.
    Log {
        key: Option<Box<CompactionKey>>,
        record: Bytes,
    },
    Journal {
        key: Bytes,
        value: Bytes,
    },
    External(Arc<dyn ExternalRecord>),
}

impl Content {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Log { record, .. } => record.len(),
            Self::Journal { key, value } => key.len() + value.len(),
            Self::External(record) => record.bytes(),
        }
    }

    /// [`Self::bytes`] does not include these.
    pub(super) fn compaction_key_bytes(&self) -> usize {
        if let Self::Log { key: Some(key), .. } = self { key.topic.as_str().len() } else { 0 }
    }
}

/// The appends of one partition. Their sequence numbers have no gap.
#[derive(Default)]
pub(super) struct Queue {
    /// `None`: answered before an earlier one.
    appends: VecDeque<Option<Append>>,
    /// Sequence number of the first.
    first: u64,
    /// The client has this many, counted from the first.
    handed: usize,
    handed_bytes: usize,
    /// Until when the client adds records to the request that it prepares.
    collects_until: Option<Instant>,
    /// The lowest offset that the next one can get, as far as Kafka told.
    next_offset: Offset,
    /// See [`Self::external`].
    is_external: bool,
    /// Kafka has stored a record of the current client.
    is_probed: bool,
    /// Records below this sequence number may have been in an invalid batch. They are sent one at a time.
    suspect_below: u64,
    /// The record that the current client last sent alone.
    sent_alone: Option<u64>,
    /// A previous client may have sent the records below this sequence number.
    resent_below: u64,
}

impl Queue {
    /// A queue for the topic of a user. Its clients send their first record alone. Kafka accepts any sequence number
    /// from a producer that has stored nothing yet, so a second batch could overtake a rejected first one.
    ///
    /// Its clients also get one batch at a time, because the link can be slow. See [`UNCONFIRMED_RECORDS_MAX`].
    pub(super) fn external() -> Self {
        Self { is_external: true, ..Self::default() }
    }

    pub(super) fn end_probe(&mut self) {
        self.is_probed = true;
    }

    /// Removes a record of an invalid batch if it was the only one. Otherwise the next client sends it alone.
    pub(super) fn take_if_sent_alone(&mut self, sequence: u64) -> Option<Append> {
        self.suspect_below = self.suspect_below.max(sequence + 1);
        self.sent_alone.filter(|alone| *alone == sequence).and_then(|alone| self.take(alone))
    }

    /// The sequence number of the next append.
    pub(super) fn next(&self) -> u64 {
        self.first + self.appends.len() as u64
    }

    /// The sequence number of the oldest append that waits.
    pub(super) fn oldest(&self) -> Option<u64> {
        (!self.appends.is_empty()).then_some(self.first)
    }

    pub(super) fn push(&mut self, append: Append) {
        self.appends.push_back(Some(append));
    }

    /// Passes sequence number and record of the next ones to `send`, as long as the client may have more of them. What
    /// it could not send before Kafka has answered stays here, while it has `room`.
    ///
    /// # Errors
    ///
    /// That of `send`; the record is passed again next time.
    pub(super) fn submit<E>(
        &mut self,
        room: Room,
        now: impl FnOnce() -> Instant,
        mut send: impl FnMut(u64, &Append) -> Result<(), E>,
    ) -> Result<(), E> {
        if room == Room::Left
            && self.handed < self.appends.len()
            && let now = now()
            && self.collects_until.is_none_or(|until| now >= until)
        {
            if self.handed >= UNCONFIRMED_RECORDS_MAX {
                return Ok(());
            }
            self.collects_until = Some(now + LINGER);
        }
        let is_alone = self.first < self.suspect_below || (self.is_external && !self.is_probed);
        if is_alone && self.handed == 0 {
            self.sent_alone = self.oldest();
        }
        let records_max = if is_alone { 1 } else { HANDED_RECORDS_MAX };
        while self.handed < records_max
            && self.handed_bytes < HANDED_BYTES_MAX
            && let Some(append) = self.appends.get(self.handed)
        {
            if let Some(append) = append {
                let bytes = self.handed_bytes + append.content.bytes();
                let must_wait = self.handed >= UNCONFIRMED_RECORDS_MAX && bytes > SHARED_REQUEST_BYTES_MAX;
                if must_wait && self.is_external && room == Room::Left {
                    break;
                }
                send(self.first + self.handed as u64, append)?;
                self.handed_bytes = bytes;
            }
            self.handed += 1;
        }
        Ok(())
    }

    /// Whether the client has any of them.
    pub(super) fn is_with_client(&self) -> bool {
        self.handed_bytes > 0
    }

    /// The client is gone: the next one gets all that is not answered.
    pub(super) fn take_back(&mut self) {
        self.resent_below = self.resent_below.max(self.first + self.handed as u64);
        self.handed = 0;
        self.handed_bytes = 0;
        self.is_probed = false;
        self.sent_alone = None;
    }

    /// Whether two clients may have sent the record.
    pub(super) fn is_resent(&self, sequence: u64) -> bool {
        sequence < self.resent_below
    }

    /// Length of the record, while it waits.
    pub(super) fn bytes(&self, sequence: u64) -> Option<usize> {
        let place = usize::try_from(sequence.checked_sub(self.first)?).ok()?;
        self.appends.get(place)?.as_ref().map(|append| append.content.bytes())
    }

    /// Takes an append out to answer it. `None` if that has happened: a record can be reported by two clients.
    pub(super) fn take(&mut self, sequence: u64) -> Option<Append> {
        let place = usize::try_from(sequence.checked_sub(self.first)?).ok()?;
        let append = self.appends.get_mut(place)?.take()?;
        if place < self.handed {
            self.handed_bytes -= append.content.bytes();
        }
        while let Some(None) = self.appends.front() {
            self.appends.pop_front();
            self.first += 1;
            self.handed = self.handed.saturating_sub(1);
        }
        Some(append)
    }

    /// The offset of a record that was stored, or the lowest that it can have if Kafka tells none (a negative one).
    pub(super) fn locate(&mut self, offset: i64) -> Offset {
        let offset = Offset::try_from(offset).unwrap_or(self.next_offset);
        self.next_offset = self.next_offset.max(offset + 1);
        offset
    }

    /// Takes all of them out, for good.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Append> {
        self.first = self.next();
        self.take_back();
        std::mem::take(&mut self.appends).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    fn append() -> Append {
        Append {
            content: Content::Log { key: None, record: Bytes::from_static(b"x") },
            done: Box::new(|_| {}),
        }
    }

    fn queue(records: u64) -> Queue {
        let mut queue = Queue::default();
        for _ in 0..records {
            queue.push(append());
        }
        queue
    }

    fn handed(queue: &mut Queue) -> Vec<u64> {
        handed_at(queue, Instant::now())
    }

    fn handed_at(queue: &mut Queue, now: Instant) -> Vec<u64> {
        let mut handed = Vec::new();
        let taken: Result<(), Infallible> = queue.submit(
            Room::Left,
            || now,
            |sequence, _| {
                handed.push(sequence);
                Ok(())
            },
        );
        taken.unwrap();
        handed
    }

    #[test]
    fn the_next_client_gets_what_the_last_one_did_not_store() {
        let mut queue = queue(4);
        assert_eq!(handed(&mut queue), [0, 1, 2, 3]);
        queue.take(0).unwrap();
        queue.take(2).unwrap();

        queue.take_back();

        assert_eq!(handed(&mut queue), [1, 3]);
        assert!(queue.is_resent(3) && !queue.is_resent(4));
        assert!(queue.take(0).is_none() && queue.take(2).is_none(), "nothing is answered twice");
        assert_eq!((queue.oldest(), queue.next()), (Some(1), 4));
    }

    #[test]
    fn a_late_report_of_the_last_client_spares_the_next_one_the_record() {
        let mut queue = queue(3);
        handed(&mut queue);
        queue.take_back();

        queue.take(0).unwrap();
        queue.take(1).unwrap();

        assert_eq!(handed(&mut queue), [2]);
        queue.take(2).unwrap();
        assert!(!queue.is_with_client());
        assert_eq!((queue.oldest(), queue.next()), (None, 3));
    }

    #[test]
    fn a_record_that_the_client_did_not_take_is_offered_again() {
        let mut queue = queue(3);

        let refused = queue.submit(
            Room::Full,
            Instant::now,
            |sequence, _| if sequence == 1 { Err(()) } else { Ok(()) },
        );

        assert_eq!(refused, Err(()));
        assert_eq!(handed(&mut queue), [1, 2]);
    }

    #[test]
    fn the_client_has_a_bounded_part() {
        let mut queue = queue(HANDED_RECORDS_MAX as u64 + 2);
        let now = Instant::now();
        assert_eq!(handed_at(&mut queue, now).len(), HANDED_RECORDS_MAX);

        queue.take(0).unwrap();

        assert_eq!(handed_at(&mut queue, now), [HANDED_RECORDS_MAX as u64]);
    }

    #[test]
    fn records_that_miss_a_request_wait_here_until_the_client_can_send_again() {
        let (mut queue, now) = (queue(5), Instant::now());
        handed_at(&mut queue, now);
        queue.push(append());
        assert_eq!(handed_at(&mut queue, now + LINGER / 2), [5]);

        queue.push(append());
        queue.push(append());
        queue.take(0).unwrap();
        assert!(handed_at(&mut queue, now + LINGER).is_empty());

        queue.take(1).unwrap();
        assert_eq!(handed_at(&mut queue, now + LINGER), [6, 7]);
    }

    #[test]
    fn the_client_of_an_external_topic_gets_one_batch_at_a_time() {
        let (mut queue, now) = (Queue::external(), Instant::now());
        queue.end_probe();
        for _ in 0..30 {
            let record = vec![0; SHARED_REQUEST_BYTES_MAX / 10].into();
            queue.push(Append { content: Content::Log { key: None, record }, ..append() });
        }
        assert_eq!(handed_at(&mut queue, now), Vec::from_iter(0..10));

        let acknowledge = |sequence| {
            queue.take(sequence).unwrap();
            handed_at(&mut queue, now + LINGER)
        };
        assert_eq!((0..10).flat_map(acknowledge).collect::<Vec<_>>(), Vec::from_iter(10..20));
    }

    #[test]
    fn an_offset_that_kafka_does_not_tell_is_told_as_the_lowest_possible() {
        let mut queue = queue(0);

        assert_eq!([7, -1, 9].map(|offset| queue.locate(offset)), [7, 8, 9]);
    }
}
