//! Decides which changes of the shared retained log a broker applies to its in-memory copy.
//!
//! The offset of a change is its version. A change arrives from the log reader, and can arrive earlier from the router.
//! A topic never returns to an older version.
//!
//! All brokers ignore these records:
//! - a duplicate that was appended after a producer was replaced;
//! - a record that a [fence](crate::fence) invalidates;
//! - a delayed change whose publisher has since changed the topic through another broker process or through its will.
//!
//! Compaction would keep such a record instead of the valid value. A broker that reads one therefore appends the valid
//! value again, with the flag `retry`. The unique ID of that record is the offset up to which the broker had read. The
//! record is valid unless the topic has changed since that offset.

use crate::fence::{Fence, Fences};
use crate::member::{Incarnation, Member};
use crate::message::Message;
use crate::partition::Offset;
use crate::record::Record;
use crate::timeouts::OVERTAKEN_MS;
use crate::topic::TopicName;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use xxhash_rust::xxh3::xxh3_64;

/// Topics that are ahead of the reader; changes of others wait for it.
const AHEAD_MAX: usize = 1 << 18;
/// The last changes that are remembered. A value that is appended again later than that does not count, and is appended anew.
const CHANGES_MAX: usize = 1 << 16;
/// Producers whose sequence is followed; beyond that the one that was silent for longest is forgotten.
const PRODUCERS_MAX: usize = 1_024;

/// The last change of a topic.
#[derive(Debug)]
struct LastChange {
    offset: Offset,
    publisher_hash: u64,
    broker: Incarnation,
    member_hash: u64,
    publish_time_ms: u64,
}

/// How far a copy is.
#[derive(Debug, Default)]
pub struct Versions {
    /// Everything below was read.
    read_to: Offset,
    /// Versions that the copy has although the reader has not brought them, those of clears too.
    ahead: BTreeMap<TopicName, Offset>,
    fences: Fences,
    /// Sequence and offset of the last record of each producer.
    producers: BTreeMap<(Incarnation, u32), (u64, Offset)>,
    /// Offset and hashed topic of the changes from `changes_from` on.
    changes: VecDeque<(Offset, u64)>,
    changes_from: Offset,
    /// By hashed topic, of those changes.
    last: BTreeMap<u64, LastChange>,
    /// The latest changes that were overtaken.
    overtaken: BTreeSet<Offset>,
    /// Topics whose last record does not count.
    hidden: BTreeSet<TopicName>,
}

impl Versions {
    #[must_use]
    pub fn read_to(&self) -> Offset {
        self.read_to
    }

    /// Whether nothing that this broker appends counts any more.
    #[must_use]
    pub fn is_fenced(&self, broker: Incarnation) -> bool {
        self.fences.names_broker(broker)
    }

    /// A change is being routed. Returns whether the copy is to take it.
    pub fn handle_routed(&mut self, topic: &TopicName, version: Offset) -> bool {
        let is_newer = version >= self.read_to
            && self.ahead.get(topic).map_or(self.ahead.len() < AHEAD_MAX, |known| *known < version);
        if is_newer {
            self.ahead.insert(topic.to_compact(), version);
        }
        is_newer
    }

    /// The next record of the log. Returns whether the copy is to take its message.
    pub fn handle_read(&mut self, offset: Offset, record: &Record, now_ms: u64) -> bool {
        self.read_to = offset + 1;
        let is_unfenced = self.fences.follow(offset, record, now_ms);
        if Fence::of_record(record).is_some() {
            self.fences.forget_old(Offset::MAX, now_ms);
            // Nothing is stored of them: the log itself is read at each start.
            self.fences.take_changed();
            return false;
        }
        let topic = &record.message.topic;
        let hash = xxh3_64(topic.as_str().as_bytes());
        let is_outdated = self.ahead.get(topic).is_some_and(|version| *version > offset);
        if !is_outdated {
            self.ahead.remove(topic);
        }
        let is_late = record.is_repair()
            && self.has_changed(hash, record.unique_id.and_then(|id| id.try_into().ok()).unwrap_or(0));
        if !self.is_first_copy(offset, record)
            || !is_unfenced
            || is_late
            || !self.is_in_turn(offset, hash, record)
        {
            self.hidden.insert(topic.to_compact());
            return false;
        }
        self.hidden.remove(topic);
        if !record.is_repair() {
            self.changes.push_back((offset, hash));
            if self.changes.len() > CHANGES_MAX
                && let Some((oldest, hash)) = self.changes.pop_front()
            {
                if self.last.get(&hash).is_some_and(|last| last.offset == oldest) {
                    self.last.remove(&hash);
                }
                self.changes_from = oldest + 1;
            }
        }
        !is_outdated
    }

    /// The log has nothing to take below `end`.
    pub fn pass_to(&mut self, end: Offset) {
        self.read_to = self.read_to.max(end);
    }

    /// The topics whose values are to be appended again, as of [`Self::read_to`].
    pub fn take_hidden(&mut self) -> Vec<TopicName> {
        let hidden = std::mem::take(&mut self.hidden).into_iter();
        hidden.filter(|topic| !self.ahead.contains_key(topic)).collect()
    }

    /// Whether the change that `broker` appended at `version` is older than a change of its publisher that was read, before
    /// or after it.
    #[must_use]
    pub fn is_overtaken(&self, version: Offset, message: &Message, broker: &Member) -> bool {
        self.overtaken.contains(&version)
            || self.has_newer(xxh3_64(message.topic.as_str().as_bytes()), message, broker)
    }

    fn has_newer(&self, topic_hash: u64, message: &Message, broker: &Member) -> bool {
        self.last.get(&topic_hash).is_some_and(|last| {
            // A restarted broker has the clock of its previous process.
            let least_ms = if last.member_hash == hash_of(broker) { 1 } else { OVERTAKEN_MS.start };
            last.publisher_hash == xxh3_64(message.publisher.as_bytes())
                && last.broker != broker.incarnation
                && (least_ms..OVERTAKEN_MS.end)
                    .contains(&last.publish_time_ms.saturating_sub(message.publish_time_ms))
        })
    }

    /// Notes a change as the last one of its topic, or as overtaken.
    fn is_in_turn(&mut self, offset: Offset, hash: u64, record: &Record) -> bool {
        if record.is_repair() {
            return true;
        }
        let Message { publisher, publish_time_ms, .. } = &*record.message;
        let new = LastChange {
            offset,
            publisher_hash: xxh3_64(publisher.as_bytes()),
            broker: record.origin.member.incarnation,
            member_hash: hash_of(&record.origin.member),
            publish_time_ms: *publish_time_ms,
        };
        let is_overtaken = self.has_newer(hash, &record.message, &record.origin.member);
        if !is_overtaken {
            self.last.insert(hash, new);
        } else if self.overtaken.insert(offset) && self.overtaken.len() > CHANGES_MAX {
            self.overtaken.pop_first();
        }
        !is_overtaken
    }

    fn has_changed(&self, hash: u64, since: Offset) -> bool {
        let mut later = self.changes.iter().rev().take_while(|(offset, _)| *offset >= since);
        since < self.changes_from || later.any(|(_, changed)| *changed == hash)
    }

    fn is_first_copy(&mut self, offset: Offset, record: &Record) -> bool {
        let (producer, sequence) =
            ((record.origin.member.incarnation, record.origin.producer), record.origin.sequence);
        // Producer 0 is somebody with Kafka's tools.
        if producer.1 > 0 && self.producers.get(&producer).is_some_and(|(last, _)| sequence <= *last) {
            return false;
        }
        self.producers.insert(producer, (sequence, offset));
        if self.producers.len() > PRODUCERS_MAX {
            let oldest =
                self.producers.iter().min_by_key(|(_, (_, offset))| *offset).map(|(producer, _)| *producer);
            oldest.map(|producer| self.producers.remove(&producer));
        }
        true
    }
}

fn hash_of(member: &Member) -> u64 {
    xxh3_64(member.id.as_str().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::MemberId;
    use crate::record::Origin;
    use proptest::prelude::*;

    /// All have the same topic.
    fn change(broker: u64, sequence: u64) -> Record {
        let member = Member { id: MemberId::new(&broker.to_string()), incarnation: Incarnation(broker) };
        Record::filler(Origin { member, producer: 1, sequence }, 0)
    }

    fn again(broker: u64, read_to: u128) -> Record {
        Record { mark: true, unique_id: Some(read_to), ..change(broker, 0) }
    }

    /// Which records are taken, and whether the topic is hidden at the end.
    fn read(log: &[Record]) -> (Vec<bool>, bool) {
        let mut versions = Versions::default();
        let taken = (0..).zip(log).map(|(offset, record)| versions.handle_read(offset, record, 0)).collect();
        (taken, !versions.take_hidden().is_empty())
    }

    #[test]
    fn a_late_record_of_a_dead_broker_or_a_replaced_producer_does_not_count() {
        let fence =
            Fence { attempts: vec![], brokers: vec![Incarnation(1)] }.to_record(change(2, 0).origin, 0);

        assert_eq!(read(&[fence, change(2, 1), change(1, 0)]), (vec![false, true, false], true));
        assert_eq!(read(&[change(1, 0), change(1, 1), change(1, 0)]), (vec![true, true, false], true));
    }

    #[test]
    fn a_change_does_not_count_behind_a_clearly_later_one_of_its_publisher_at_another_broker() {
        let at = |broker, sequence, now_ms| Record::filler(change(broker, sequence).origin, now_ms);

        assert_eq!(read(&[at(1, 0, 4_000), at(2, 0, 0)]), (vec![true, false], true));
        assert_eq!(read(&[at(1, 0, 2_000), at(2, 0, 0)]), (vec![true, true], false));
        assert_eq!(read(&[at(1, 0, 4_000), at(1, 1, 0)]), (vec![true, true], false));
    }

    #[test]
    fn a_change_does_not_count_behind_any_later_one_of_its_publisher_at_the_restarted_broker() {
        let at = |incarnation, now_ms| {
            let mut origin = change(1, 0).origin;
            origin.member.incarnation = Incarnation(incarnation);
            Record::filler(origin, now_ms)
        };

        assert_eq!(read(&[at(2, 500), at(1, 0)]), (vec![true, false], true));
        assert_eq!(read(&[at(1, 0), at(2, 500)]), (vec![true, true], false));
    }

    #[test]
    fn a_change_is_not_routed_after_a_clearly_later_one_that_follows_it_in_the_log() {
        let at = |broker, now_ms| Record::filler(change(broker, 0).origin, now_ms);
        for (later_ms, is_overtaken) in [(2_000, false), (4_000, true)] {
            let (mut versions, held) = (Versions::default(), at(1, 0));
            versions.handle_read(0, &held, 0);
            versions.handle_read(1, &at(2, later_ms), 0);

            assert_eq!(versions.is_overtaken(0, &held.message, &held.origin.member), is_overtaken);
        }
    }

    #[test]
    fn a_value_that_is_appended_again_never_replaces_a_newer_one() {
        assert_eq!(
            read(&[change(1, 0), change(1, 0), again(2, 2), again(3, 2)]),
            (vec![true, false, true, true], false)
        );
        assert_eq!(
            read(&[change(1, 0), change(1, 0), change(1, 1), again(2, 2)]),
            (vec![true, false, true, false], true)
        );
    }

    proptest! {
        #[test]
        fn in_any_order_of_forwards_and_reads_the_copy_has_the_newest_version_that_came(
            steps in prop::collection::vec(prop::option::of(0_u64..12), 0..40),
        ) {
            let (mut versions, mut copy, mut newest) = (Versions::default(), None, None);
            for routed in steps {
                let version = routed.unwrap_or(versions.read_to());
                let record = change(1, version);
                let is_taken = match routed {
                    Some(_) => versions.handle_routed(&record.message.topic, version),
                    None => versions.handle_read(version, &record, 0),
                };

                copy = if is_taken { Some(version) } else { copy };
                newest = newest.max(Some(version));
                prop_assert_eq!(copy, newest);
            }
        }
    }
}
