//! Keeps a group that Kafka has fenced although nobody else wants it: it does so when a transaction took too long, and each
//! time when an owner needs a new producer. Only what was written since tells whether another owner is there.

use super::group_topic::{GroupTopic, close};
use super::marker;
use super::tail::Tail;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message as _};
use std::collections::{BTreeMap, HashSet};
use tidemill_core::partition::Partition;
use tidemill_core::state::key::StateKey;
use tidemill_kafka::{Stored, TransactionalProducer};
use tidemill_store::state::StateWrite;

/// What an owner knows of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    /// The offset of its first marker. Of two owners the one with the higher offset is the later one.
    since: i64,
    /// Up to here it has read or written every record.
    pub(super) known_to: i64,
}

impl Place {
    pub(super) fn opened_at(marker: i64) -> Self {
        Self { since: marker, known_to: marker }
    }

    /// Whether a record behind `known_to` is of a later owner. Owners of other releases write no markers.
    fn is_of_successor(self, offset: i64, key: &[u8], is_own: impl Fn() -> bool) -> bool {
        match marker::owner_since(key, offset) {
            Some(since) => since > self.since,
            None => !StateKey::is_foreign(key) && !is_own(),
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
    places: &mut BTreeMap<Partition, Place>,
    unsettled: &[StateWrite],
) -> Result<TransactionalProducer, Failure> {
    let own = unsettled.iter().map(|write| (write.partition, &write.key[..], write.value.as_deref()));
    let own: HashSet<Written<'_>> = own.collect();
    let consumer = topic.start_reader()?;
    let watch = |(partition, place): (&Partition, &Place)| {
        let from = rdkafka::Offset::Offset(place.known_to + 1);
        let tail = Tail::attach(&consumer, topic.name(), *partition, from, topic.state().limits.standstill)?;
        Ok(Watch { partition: *partition, place: *place, tail, own: &own })
    };
    let watches = places.iter().map(watch).collect::<KafkaResult<Vec<_>>>()?;
    // First without a claim, which would fence a later owner and so disturb it.
    let too_short = match watches.iter().try_for_each(|watch| watch.look(None).map(drop)) {
        Ok(()) => None,
        // A former leader may say so, too; only the claim shows it.
        Err(Failure::Kafka(error))
            if error.rdkafka_error_code() == Some(RDKafkaErrorCode::AutoOffsetReset) =>
        {
            Some(error)
        }
        Err(failure) => return Err(failure),
    };
    let claim = topic.claim(|partition| places.get(&partition).map(|place| place.since))?;
    check_behind(topic, places, &claim.stored)?;
    if let Some(error) = too_short {
        return Err(error.into());
    }
    let ends = watches.iter().map(|watch| watch.look(claim.marker(watch.partition)));
    let ends = ends.collect::<Result<Vec<_>, _>>()?;
    for (place, end) in places.values_mut().zip(ends) {
        place.known_to = end;
    }
    drop(watches);
    close(consumer);
    Ok(claim.producer)
}

/// Checks that what was `stored` is behind all that the owner knows. Changes to a state that is gone would pass for a whole
/// one.
pub(super) fn check_behind(
    topic: &GroupTopic,
    places: &BTreeMap<Partition, Place>,
    stored: &Stored,
) -> Result<(), Failure> {
    let topic = topic.name();
    for (Partition(partition), place) in places {
        if let Some(end) = stored.offsets(topic, (*partition).into()).map(|offsets| *offsets.start())
            && end <= place.known_to
        {
            tracing::error!(
                topic,
                partition,
                end,
                known_to = place.known_to,
                "state topic lost committed records"
            );
            return Err(Failure::Lost);
        }
    }
    Ok(())
}

/// A record of the state.
type Written<'a> = (Partition, &'a [u8], Option<&'a [u8]>);

/// Reads what came behind an owner's last record.
struct Watch<'a> {
    partition: Partition,
    place: Place,
    tail: Tail,
    own: &'a HashSet<Written<'a>>,
}

impl Watch<'_> {
    /// Reads on to `marker`, or without one to where Kafka shows an end. Returns the last known offset.
    fn look(&self, marker: Option<&[u8]>) -> Result<i64, Failure> {
        let mut has_successor = false;
        let visit = |record: &BorrowedMessage<'_>| {
            let key = record.key().unwrap_or_default();
            let is_own = || self.own.contains(&(self.partition, key, record.payload()));
            has_successor |= self.place.is_of_successor(record.offset(), key, is_own);
        };
        let end = match marker {
            Some(marker) => self.tail.read_to_marker(marker, visit)?,
            None => {
                self.tail.read_to_end(visit)?;
                self.place.known_to
            }
        };
        if has_successor { Err(Failure::Superseded) } else { Ok(end) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use marker::Nonce;

    #[test]
    fn a_later_owner_is_known_by_its_marker_or_by_any_record_of_the_state() {
        let place = Place { since: 100, known_to: 150 };
        let of = |since, is_own| {
            let key = marker::encode(Nonce::random(), since);
            place.is_of_successor(160, &key, || is_own)
        };

        assert!(of(None, false), "somebody opened the group");
        assert!(of(Some(120), false), "a later owner has a new producer");
        assert!(!of(Some(90), false), "an earlier owner does not know yet that it is over");
        assert!(!of(Some(100), false), "an own attempt");
        assert!(place.is_of_successor(160, b"\x01key", || false));
        assert!(!place.is_of_successor(160, b"\x01key", || true));
        assert!(!place.is_of_successor(160, b"hello", || false), "another program wrote it");
    }
}
