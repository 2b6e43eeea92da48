//! Lets a fenced owner keep its partition group if it has no successor.
//!
//! Kafka also fences a producer after a transaction timeout, and whenever an owner creates a new producer. Only the
//! records that were written since then show whether another owner exists.

use super::group_topic::{GroupTopic, close};
use super::marker::{self, Nonce};
use super::migrate::FORMAT_KEY;
use super::tail::Tail;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message as _};
use std::collections::{BTreeMap, HashSet};
use tidemill_core::partition::Partition;
use tidemill_core::state::key::StateKey;
use tidemill_kafka::{Stored, TransactionalProducer};
use tidemill_store::state::StateWrite;

/// The position of an owner in one partition of the state topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OwnerPosition {
    /// The offset of its first marker. Of two owners the one with the higher offset is the later one.
    since: i64,
    /// Up to here it has read or written every record.
    pub(super) known_to: i64,
}

impl OwnerPosition {
    pub(super) fn opened_at(marker: i64) -> Self {
        Self { since: marker, known_to: marker }
    }

    /// Whether a record behind `known_to` is of a later owner. Owners of other releases write no markers.
    pub(super) fn is_of_successor(self, offset: i64, key: &[u8], is_own: impl Fn() -> bool) -> bool {
        match marker::owner_since(key, offset) {
            Some(since) => since > self.since,
            None => !StateKey::is_foreign(key) && key != FORMAT_KEY && !is_own(),
        }
    }
}

/// Why an owner cannot commit.
#[derive(Debug)]
pub(super) enum Failure {
    /// Another owner has opened the group.
    Superseded,
    /// The topic has lost records that this owner knows. The group has to be opened again, with what is left.
    Lost,
    /// Trying again can help.
    Kafka(KafkaError),
}

impl From<KafkaError> for Failure {
    fn from(error: KafkaError) -> Self {
        Self::Kafka(error)
    }
}

/// Makes the next producer of an owner, unless there is a later owner. `unsettled` is what the last producer wrote without
/// learning the outcome.
pub(super) fn claim_again(
    topic: &GroupTopic,
    positions: &mut BTreeMap<Partition, OwnerPosition>,
    unsettled: &[StateWrite],
    nonce: Nonce,
) -> Result<TransactionalProducer, Failure> {
    let own = unsettled.iter().map(|write| (write.partition, &write.key[..], write.value.as_deref()));
    let own: HashSet<Written<'_>> = own.collect();
    let consumer = topic.start_reader()?;
    let scan = |(partition, position): (&Partition, &OwnerPosition)| {
        let from = rdkafka::Offset::Offset(position.known_to + 1);
        let tail =
            Tail::attach(&consumer, topic.name(), *partition, from, topic.state().limits.stall_timeout)?;
        Ok(SuccessorScan { partition: *partition, position: *position, tail, own: &own })
    };
    let scans = positions.iter().map(scan).collect::<KafkaResult<Vec<_>>>()?;
    // First without a claim, which would fence a later owner and so disturb it.
    let too_short = match scans.iter().try_for_each(|scan| scan.read_to(None).map(drop)) {
        Ok(()) => None,
        // A former leader may say so, too; only the claim shows it.
        Err(Failure::Kafka(error))
            if error.rdkafka_error_code() == Some(RDKafkaErrorCode::AutoOffsetReset) =>
        {
            Some(error)
        }
        Err(failure) => return Err(failure),
    };
    let claim = topic.claim(nonce, |partition| positions.get(&partition).map(|position| position.since))?;
    check_not_truncated(topic, positions, &claim.stored)?;
    if let Some(error) = too_short {
        return Err(error.into());
    }
    let ends = scans.iter().map(|scan| scan.read_to(claim.marker(scan.partition)));
    let ends = ends.collect::<Result<Vec<_>, _>>()?;
    for (position, end) in positions.values_mut().zip(ends) {
        position.known_to = end;
    }
    drop(scans);
    close(consumer);
    Ok(claim.producer)
}

/// Checks that the `stored` offsets are above all offsets that the owner knows. Otherwise the topic was truncated, and
/// the next owner would load the later changes as if they were the complete state.
pub(super) fn check_not_truncated(
    topic: &GroupTopic,
    positions: &BTreeMap<Partition, OwnerPosition>,
    stored: &Stored,
) -> Result<(), Failure> {
    let topic = topic.name();
    for (Partition(partition), position) in positions {
        if let Some(end) = stored.offsets(topic, (*partition).into()).map(|offsets| *offsets.start())
            && end <= position.known_to
        {
            tracing::error!(
                topic,
                partition,
                end,
                known_to = position.known_to,
                "state topic lost committed records"
            );
            return Err(Failure::Lost);
        }
    }
    Ok(())
}

/// A record of the state.
type Written<'a> = (Partition, &'a [u8], Option<&'a [u8]>);

/// Searches the records after an owner's last record for those of a later owner.
struct SuccessorScan<'a> {
    partition: Partition,
    position: OwnerPosition,
    tail: Tail,
    own: &'a HashSet<Written<'a>>,
}

impl SuccessorScan<'_> {
    /// Reads up to `marker`, or to the reported end if there is none. Returns the last known offset.
    fn read_to(&self, marker: Option<&[u8]>) -> Result<i64, Failure> {
        let mut has_successor = false;
        let visit = |record: &BorrowedMessage<'_>| {
            let key = record.key().unwrap_or_default();
            let is_own = || self.own.contains(&(self.partition, key, record.payload()));
            has_successor |= self.position.is_of_successor(record.offset(), key, is_own);
        };
        let end = match marker {
            Some(marker) => self.tail.read_to_marker(marker, visit)?,
            None => {
                self.tail.read_to_end(visit)?;
                self.position.known_to
            }
        };
        if has_successor { Err(Failure::Superseded) } else { Ok(end) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_owner_is_known_by_its_marker_or_by_any_record_of_the_state() {
        let position = OwnerPosition { since: 100, known_to: 150 };
        let of = |since, is_own| {
            let key = marker::encode(Nonce::random(), since);
            position.is_of_successor(160, &key, || is_own)
        };

        assert!(of(None, false), "somebody opened the group");
        assert!(of(Some(120), false), "a later owner has a new producer");
        assert!(!of(Some(90), false), "an earlier owner does not know yet that it is over");
        assert!(!of(Some(100), false), "an own attempt");
        assert!(position.is_of_successor(160, b"\x01key", || false));
        assert!(!position.is_of_successor(160, b"\x01key", || true));
        assert!(
            !position.is_of_successor(160, FORMAT_KEY, || false),
            "another broker repeated the migration"
        );
        assert!(!position.is_of_successor(160, b"hello", || false), "another program wrote it");
    }
}
