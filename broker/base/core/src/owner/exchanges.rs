//! The QoS 2 exchanges of persistent sessions. Each step is stored before the packet that depends on it is sent. The
//! owner assigns the packet IDs of outgoing messages, and tracks the incoming publishes in flight.
//!
//! [`ExactlyOnce`](crate::session::exactly_once::ExactlyOnce) contains the exchanges of one session. This module
//! converts its changes to state writes.

use super::sessions::Session;
use crate::attach::ConnectionEpoch;
use crate::packet::PacketId;
use crate::partition::{Offset, Partition};
use crate::session::exactly_once::{GivenId, NO_RECORD, OWNER_IDS_FROM};
use crate::session::in_flight::{InFlight, IncomingPublish, OutgoingInFlight};
use crate::session::outbound::UNSTORED_IDS_FROM;
use crate::state::key::StateKey;
use crate::state::value::SessionOut;
use bytes::Bytes;

/// Changes of the state.
pub(super) type Writes = Vec<(StateKey, Option<Bytes>)>;

impl Session {
    fn out_key(&self, packet_id: PacketId) -> StateKey {
        StateKey::SessionOut { session: self.id.clone(), packet_id }
    }

    fn in_key(&self, packet_id: PacketId) -> StateKey {
        StateKey::IncomingPublish { session: self.id.clone(), packet_id }
    }

    fn out_value(&self, partition: Partition, offset: Offset, released: bool) -> Bytes {
        SessionOut { queue: self.id.clone(), partition, offset, released }.encode()
    }

    /// What the next connection, named `connection`, continues with.
    pub(super) fn granted_in_flight(&self, connection: ConnectionEpoch) -> Option<Box<InFlight>> {
        let told = match &self.in_flight {
            Some(told) => InFlight::clone(told),
            None if self.may_have_open_ids => InFlight {
                outgoing: OutgoingInFlight { next_id: fresh_id(connection), ..OutgoingInFlight::default() },
                ..InFlight::default()
            },
            None if self.exactly_once.is_none() => return None,
            None => InFlight::default(),
        };
        Some(Box::new(match &self.exactly_once {
            Some(exactly_once) => exactly_once.complete_in_flight(told),
            None => told,
        }))
    }

    /// Discards what hosts have reported of the deliveries in flight.
    pub(super) fn forget_in_flight(&mut self) {
        (self.in_flight, self.is_restored, self.may_have_open_ids) = (None, true, true);
    }

    /// The log has lost the messages from `from` on, and others get their offsets. What hosts know of them is outdated.
    pub(super) fn lose_from(&mut self, from: Offset) {
        self.forget_in_flight();
        if let Some(exactly_once) = &mut self.exactly_once {
            exactly_once.lose_from(from);
        }
    }

    /// What to write of deliveries whose messages the log has lost.
    pub(super) fn exchanges_without_record(&self) -> Vec<(StateKey, Bytes)> {
        let packet_ids = self.exactly_once.iter().flat_map(|exactly_once| exactly_once.without_record());
        let value = || SessionOut::without_record(self.id.clone()).encode();
        packet_ids.map(|packet_id| (self.out_key(packet_id), value())).collect()
    }

    /// All keys that its exchanges have in the state.
    pub(super) fn exchange_keys(&self) -> Vec<StateKey> {
        let Some(exactly_once) = &self.exactly_once else { return Vec::new() };
        let (outgoing, incoming) = exactly_once.packet_ids();
        outgoing.map(|id| self.out_key(id)).chain(incoming.map(|id| self.in_key(id))).collect()
    }

    /// The packet id of the QoS 2 delivery at `offset`, and what to write if it is not stored yet. `None` when all ids
    /// are in use.
    pub(super) fn give_id(
        &mut self,
        partition: Partition,
        offset: Offset,
        id_shift: u16,
    ) -> Option<(GivenId, Option<(StateKey, Bytes)>)> {
        let exactly_once = self.exactly_once.get_or_insert_default();
        exactly_once.shift = if self.may_have_open_ids { id_shift } else { 0 };
        let given = exactly_once.give_id(offset)?;
        let unstored = !given.is_stored;
        let write =
            unstored.then(|| (self.out_key(given.packet_id), self.out_value(partition, offset, false)));
        Some((given, write))
    }

    /// Stores the packet IDs of deliveries from memory, without their messages. If the messages are lost with a broker, the
    /// next connection completes these exchanges with PUBREL.
    pub(super) fn store_host_ids(&mut self, packet_ids: Vec<PacketId>) -> Writes {
        let store = |packet_id| {
            self.exactly_once.get_or_insert_default().restore_outgoing(packet_id, NO_RECORD, true);
            (self.out_key(packet_id), Some(SessionOut::without_record(self.id.clone()).encode()))
        };
        packet_ids.into_iter().filter(|packet_id| packet_id.get() < OWNER_IDS_FROM).map(store).collect()
    }

    /// The stored IDs of [`Self::store_host_ids`] that a closed connection no longer uses.
    pub(super) fn unused_host_ids(&self, reported: &OutgoingInFlight) -> Vec<PacketId> {
        let stored = self.exactly_once.iter().flat_map(|exactly_once| exactly_once.without_record());
        stored.filter(|id| id.get() < OWNER_IDS_FROM && !reported.is_live_or_released(*id)).collect()
    }

    /// The packet ids of these deliveries are stored.
    pub(super) fn note_ids_stored(&mut self, offsets: impl Iterator<Item = Offset>) {
        if let Some(exactly_once) = &mut self.exactly_once {
            offsets.for_each(|offset| exactly_once.note_stored(offset));
        }
    }

    /// Advances the exchanges of outgoing messages: none is needed any more for `finished`, PUBREC has arrived for
    /// `received` and PUBCOMP for `completed`. Returns what to write, and the packet ids whose PUBRELs may leave when
    /// that is stored.
    pub(super) fn advance_outgoing(
        &mut self,
        partition: Partition,
        finished: &[Offset],
        received: &[Offset],
        completed: &[PacketId],
    ) -> (Writes, Vec<PacketId>) {
        let (mut writes, mut released) = (Vec::new(), Vec::new());
        let Some(mut exactly_once) = self.exactly_once.take() else { return (writes, released) };
        let ended = finished.iter().filter_map(|offset| exactly_once.finish(*offset));
        writes.extend(ended.map(|packet_id| (self.out_key(packet_id), None)));
        for offset in received {
            if let Some(packet_id) = exactly_once.receive(*offset) {
                writes.push((self.out_key(packet_id), Some(self.out_value(partition, *offset, true))));
                released.push(packet_id);
            }
        }
        let completed = completed.iter().filter(|packet_id| exactly_once.complete(**packet_id));
        writes.extend(completed.map(|packet_id| (self.out_key(*packet_id), None)));
        self.exactly_once = (!exactly_once.is_empty()).then_some(exactly_once);
        (writes, released)
    }

    /// Advances the client's own publishes: PUBRELs that have arrived, publishes that are in the log, and publishes
    /// that are about to be appended.
    pub(super) fn advance_incoming(
        &mut self,
        releases: Vec<PacketId>,
        settled: Vec<PacketId>,
        begin: impl IntoIterator<Item = (PacketId, IncomingPublish)>,
    ) -> Writes {
        let mut writes = Vec::new();
        let mut exactly_once = self.exactly_once.take().unwrap_or_default();
        for packet_id in releases {
            if exactly_once.release(packet_id).is_some() {
                writes.push((self.in_key(packet_id), None));
            }
        }
        for packet_id in settled {
            if let Some(settled) = exactly_once.settle(packet_id) {
                writes.push((self.in_key(packet_id), Some(settled.encode())));
            }
        }
        for (packet_id, publish) in begin {
            exactly_once.set_incoming(packet_id, publish);
            writes.push((self.in_key(packet_id), Some(publish.encode())));
        }
        self.exactly_once = (!exactly_once.is_empty()).then_some(exactly_once);
        writes
    }

    /// When its connection ends, the host reports which of the client's publishes are known to be in the log.
    pub(super) fn settle_incoming(&mut self, received: &[PacketId]) -> Writes {
        let Some(exactly_once) = &mut self.exactly_once else { return Vec::new() };
        let settled: Vec<_> =
            received.iter().filter_map(|id| Some((*id, exactly_once.settle(*id)?))).collect();
        settled.into_iter().map(|(id, one)| (self.in_key(id), Some(one.encode()))).collect()
    }

    /// Notes for each publish without a known outcome which partitions have its record: the client's repeat goes only
    /// to the others. One that none has is kept as well: a stream may have it, and knows the repeat by its unique id.
    pub(super) fn note_found(&mut self, partitions_of: impl Fn(u128) -> u64) -> Writes {
        let Some(mut exactly_once) = self.exactly_once.take() else { return Vec::new() };
        let unsettled: Vec<_> = exactly_once.unsettled().collect();
        let mut writes = Vec::new();
        for (packet_id, incoming) in unsettled {
            let found = partitions_of(incoming.attempt_id);
            let noted = exactly_once.note_found(packet_id, found);
            writes.extend(noted.map(|noted| (self.in_key(packet_id), Some(noted.encode()))));
        }
        self.exactly_once = (!exactly_once.is_empty()).then_some(exactly_once);
        writes
    }
}

/// The first packet ID of a connection whose client may hold IDs that are not stored, as after a restore.
///
/// The factors are the size of the unstored range times the fractional parts of the golden ratio and of √2. Consecutive
/// owners and consecutive connections therefore start far apart in that range.
fn fresh_id(connection: ConnectionEpoch) -> PacketId {
    let spread = connection.owner.0.wrapping_mul(5_063).wrapping_add(connection.counter.wrapping_mul(3_393));
    let number = u16::try_from(spread % u32::from(OWNER_IDS_FROM - UNSTORED_IDS_FROM)).unwrap_or(0) + 1;
    PacketId::new(number).unwrap_or(PacketId::MIN)
}
