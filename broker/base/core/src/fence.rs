//! Fence records, which invalidate all later records of a publish attempt or a broker.
//!
//! An append can reach the log long after its broker was declared dead, for example after a machine pause or a network
//! delay. To get a final result on whether the log contains a publish, an owner appends a fence for it and then reads
//! up to the fence.
//!
//! A fence is a QoS 0 record with the topic [`TOPIC`].
//! - Payload: version, number of attempts, their IDs (16 bytes each), number of brokers, their incarnations (8 bytes
//!   each).
//! - State value: version, the time at which it was read, the offset of the last record that it invalidated, the
//!   payload.

use crate::binary::{FormatError, Writer};
use crate::member::Incarnation;
use crate::message::Message;
use crate::partition::Offset;
use crate::record::{Origin, Record};
use crate::state::{STATE_VERSION, read_version_1};
use crate::topic::TopicName;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// No client may publish to it.
pub const TOPIC: &str = "$SYS/fence";
/// Attempts that one record names, so that it fits every log.
pub const ATTEMPTS_MAX: usize = 2_048;
/// How long a fence is obeyed.
const LIFETIME_MS: u64 = 24 * 3_600 * 1_000;
/// The maximum number of fenced attempts and brokers in one partition. Above it, the oldest fence is removed.
const TARGETS_MAX: usize = 65_536;

/// Selects the records that are invalid after the offset of the fence.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fence {
    /// Records with these ids.
    pub attempts: Vec<u128>,
    /// All records of these brokers, which are dead.
    pub brokers: Vec<Incarnation>,
}

impl Fence {
    #[must_use]
    pub fn to_record(&self, origin: Origin, now_ms: u64) -> Record {
        let filler = Record::filler(origin, now_ms);
        let message =
            Message { topic: Self::topic(), payload: self.encode(), ..Message::clone(&filler.message) };
        Record { message: Arc::new(message), ..filler }
    }

    /// The topic of the message in a fence record.
    #[must_use]
    pub fn topic() -> TopicName {
        TopicName::parse(TOPIC).expect("it has no wildcard")
    }

    /// `None` for any other record.
    #[must_use]
    pub fn of_record(record: &Record) -> Option<Self> {
        let is_fence = record.is_filler() && record.message.topic.as_str() == TOPIC;
        is_fence.then(|| Self::decode(record.message.payload.clone()).ok())?
    }

    fn encode(&self) -> Bytes {
        let mut writer = Writer::versioned(STATE_VERSION, 8 + 16 * self.targets().count());
        writer.number(self.attempts.len() as u64);
        self.attempts.iter().for_each(|id| writer.u128(*id));
        writer.number(self.brokers.len() as u64);
        self.brokers.iter().for_each(|broker| writer.u64(broker.0));
        writer.finish()
    }

    fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        let (mut reader, mut fence) = (read_version_1(bytes, "fence version")?, Self::default());
        for _ in 0..reader.number("fenced attempts")? {
            fence.attempts.push(reader.u128("fenced attempt")?);
        }
        for _ in 0..reader.number("fenced brokers")? {
            fence.brokers.push(Incarnation(reader.u64("fenced broker")?));
        }
        reader.finish().map(|()| fence)
    }

    fn targets(&self) -> impl Iterator<Item = Target> + '_ {
        self.attempts
            .iter()
            .copied()
            .map(Target::Attempt)
            .chain(self.brokers.iter().copied().map(Target::Broker))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Attempt(u128),
    Broker(Incarnation),
}

#[derive(Debug)]
struct ActiveFence {
    fence: Fence,
    since_ms: u64,
    /// The offset of the last record that this fence invalidated; 0 if none.
    stopped: Offset,
}

/// The fences of one partition.
///
/// Invariant: `first` has what the fences name, each with the offset of the only one that names it.
#[derive(Debug, Default)]
pub struct Fences {
    by_offset: BTreeMap<Offset, ActiveFence>,
    first: BTreeMap<Target, Offset>,
    changed: BTreeSet<Offset>,
}

impl Fences {
    /// Takes the next record of the partition. Returns whether it counts; a fence itself does not.
    pub fn follow(&mut self, offset: Offset, record: &Record, now_ms: u64) -> bool {
        if let Some(mut fence) = Fence::of_record(record) {
            fence.attempts.retain(|id| !self.first.contains_key(&Target::Attempt(*id)));
            fence.brokers.retain(|broker| !self.first.contains_key(&Target::Broker(*broker)));
            if fence != Fence::default() {
                self.add(offset, ActiveFence { fence, since_ms: now_ms, stopped: 0 });
                self.changed.insert(offset);
            }
            return false;
        }
        let Some(at) = self.invalidating_fence(offset, record) else { return true };
        if let Some(active) = self.by_offset.get_mut(&at) {
            active.stopped = offset;
            self.changed.insert(at);
        }
        false
    }

    /// Whether a record that was followed before stands behind a fence that names it.
    #[must_use]
    pub fn stops(&self, offset: Offset, record: &Record) -> bool {
        self.invalidating_fence(offset, record).is_some()
    }

    #[must_use]
    pub fn names_broker(&self, broker: Incarnation) -> bool {
        self.first.contains_key(&Target::Broker(broker))
    }

    fn invalidating_fence(&self, offset: Offset, record: &Record) -> Option<Offset> {
        if self.first.is_empty() {
            return None;
        }
        let names = record
            .unique_id
            .map(Target::Attempt)
            .into_iter()
            .chain([Target::Broker(record.origin.member.incarnation)]);
        names.filter_map(|name| self.first.get(&name).copied()).find(|at| *at < offset)
    }

    fn add(&mut self, offset: Offset, active: ActiveFence) {
        self.first.extend(active.fence.targets().map(|name| (name, offset)));
        self.by_offset.insert(offset, active);
    }

    /// Adds a fence as it was stored.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn restore(&mut self, offset: Offset, value: Bytes) -> Result<(), FormatError> {
        let mut reader = read_version_1(value, "fence version")?;
        let (since_ms, stopped) = (reader.number("fence since")?, reader.number("fence stopped")?);
        let fence = Fence::decode(reader.bytes("fence")?)?;
        reader.finish().map(|()| self.add(offset, ActiveFence { fence, since_ms, stopped }))
    }

    /// Forgets old fences, except those that have stopped a record at or above `floor`, which somebody may still read.
    pub fn forget_old(&mut self, floor: Offset, now_ms: u64) {
        self.by_offset.retain(|offset, active| {
            let is_old =
                active.since_ms.saturating_add(LIFETIME_MS) <= now_ms || self.first.len() > TARGETS_MAX;
            let is_kept = !is_old || active.stopped >= floor.max(1);
            if !is_kept {
                for name in active.fence.targets() {
                    self.first.remove(&name);
                }
                self.changed.insert(*offset);
            }
            is_kept
        });
    }

    /// What to write of the fences that have changed since the last call.
    pub fn take_changed(&mut self) -> Vec<(Offset, Option<Bytes>)> {
        let encode = |active: &ActiveFence| {
            let mut writer = Writer::versioned(STATE_VERSION, 64);
            writer.number(active.since_ms);
            writer.number(active.stopped);
            writer.bytes(&active.fence.encode());
            writer.finish()
        };
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|offset| (offset, self.by_offset.get(&offset).map(encode))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Member, MemberId};
    use crate::state::hex;

    fn origin(broker: u64) -> Origin {
        Origin {
            member: Member { id: MemberId::new("b"), incarnation: Incarnation(broker) },
            producer: 1,
            sequence: 0,
        }
    }

    fn attempt(id: u128, broker: u64) -> Record {
        Record { unique_id: Some(id), ..Record::filler(origin(broker), 0) }
    }

    fn fenced_at_10() -> Fences {
        let mut fences = Fences::default();
        let fence = Fence { attempts: vec![7], brokers: vec![Incarnation(2)] };
        fences.follow(10, &fence.to_record(origin(1), 0), 5);
        fences
    }

    #[test]
    fn only_what_a_fence_names_and_what_is_behind_the_first_one_is_stopped() {
        let mut fences = fenced_at_10();

        fences.follow(20, &Fence { attempts: vec![7], brokers: vec![] }.to_record(origin(1), 0), 5);

        assert!(!fences.stops(9, &attempt(7, 1)));
        assert!(fences.stops(11, &attempt(7, 1)));
        assert!(fences.stops(11, &attempt(8, 2)));
        assert!(!fences.stops(11, &attempt(8, 1)));
    }

    #[test]
    fn a_stored_fence_has_these_bytes_and_holds_for_the_next_owner() {
        let (offset, value) = fenced_at_10().take_changed().remove(0);
        let (value, mut next) = (value.unwrap(), Fences::default());

        next.restore(offset, value.clone()).unwrap();

        assert_eq!(hex(&value), "0105001b010107000000000000000000000000000000010200000000000000");
        assert!(!next.follow(11, &attempt(7, 1), 0));
    }

    #[test]
    fn an_old_fence_stays_while_the_record_that_it_stopped_can_be_read() {
        let mut fences = fenced_at_10();
        fences.follow(11, &attempt(7, 1), 5);

        fences.forget_old(11, 5 + LIFETIME_MS);
        assert!(fences.stops(11, &attempt(7, 1)));
        fences.forget_old(12, 5 + LIFETIME_MS);

        assert_eq!(fences.take_changed(), [(10, None)]);
    }
}
