//! The owner's state of the QoS 2 exchanges of a persistent session. Each step is stored before the next packet is
//! sent, so an exchange can resume after both the host and the owner fail.
//!
//! - Outgoing: the owner assigns a packet ID to a delivery, and stores both before the first PUBLISH. It stores the
//!   PUBREC before the PUBREL is sent.
//! - Incoming: the owner stores the packet ID and the unique ID of the publish before the first append. It deletes them
//!   before the PUBCOMP is sent.

use super::in_flight::PublishStage;
use super::in_flight::{InFlight, IncomingPublish, SentFromQueue};
use crate::packet::{PacketId, QoS};
use crate::partition::Offset;
use std::collections::BTreeMap;

/// Packet ids from here on are assigned by the owner, to QoS 2 deliveries of the session's queue; those below by the
/// host, to all others of a persistent session. So neither has to ask the other, and an id that a client may still
/// remember from before a crash is never taken for something else.
pub const OWNER_IDS_FROM: u16 = 0x8000;
/// Stands for the offset of a message that the log has lost. No record gets it.
pub const NO_RECORD: Offset = Offset::MAX;
/// The range of outgoing packet IDs exceeds the number of open exchanges by this much.
const SPARE_IDS: usize = 16;

/// The QoS 2 exchanges of one session.
///
/// Invariant: `by_offset` has exactly the outgoing exchanges that are not released.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExactlyOnce {
    outgoing: BTreeMap<PacketId, Outgoing>,
    by_offset: BTreeMap<Offset, PacketId>,
    /// Where to look for a free packet id, above [`OWNER_IDS_FROM`].
    next: u16,
    /// Added to `next`.
    pub(crate) shift: u16,
    /// Counts releases: PUBREL is sent again in their order.
    releases: u64,
    incoming: BTreeMap<PacketId, IncomingPublish>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Outgoing {
    offset: Offset,
    step: Step,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The id is assigned; nothing was sent.
    Given,
    /// The id is stored: PUBLISH may have been sent.
    Stored,
    /// PUBREC has arrived. The number gives the order. Restored exchanges have 0, and are ordered by offset.
    Released(u64),
}

/// The packet id of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GivenId {
    pub packet_id: PacketId,
    /// PUBLISH may leave; otherwise only after the next commit and [`ExactlyOnce::note_stored`].
    pub is_stored: bool,
}

impl ExactlyOnce {
    /// Whether no exchange is under way.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.outgoing.is_empty() && self.incoming.is_empty()
    }

    /// Restores a stored outgoing exchange.
    pub fn restore_outgoing(&mut self, packet_id: PacketId, offset: Offset, is_released: bool) {
        let step = if is_released { Step::Released(0) } else { Step::Stored };
        self.outgoing.insert(packet_id, Outgoing { offset, step });
        if !is_released {
            self.by_offset.insert(offset, packet_id);
        }
    }

    /// Sets a publish that is stored or being stored; replaces one with the same packet id.
    pub fn set_incoming(&mut self, packet_id: PacketId, incoming: IncomingPublish) {
        self.incoming.insert(packet_id, incoming);
    }

    /// The packet id of the delivery at `offset`; assigns one if it has none. `None` if all are in use: the delivery
    /// then waits. The window of a receiver never lets that happen.
    pub fn give_id(&mut self, offset: Offset) -> Option<GivenId> {
        if let Some(packet_id) = self.by_offset.get(&offset).copied() {
            let step = self.outgoing.get(&packet_id).map(|outgoing| outgoing.step);
            return Some(GivenId { packet_id, is_stored: step == Some(Step::Stored) });
        }
        let packet_id = self.free_id()?;
        self.outgoing.insert(packet_id, Outgoing { offset, step: Step::Given });
        self.by_offset.insert(offset, packet_id);
        Some(GivenId { packet_id, is_stored: false })
    }

    /// Reuses a small range of IDs. After a restore, the client can hold unknown IDs, and a counter would reach each of them.
    fn free_id(&mut self) -> Option<PacketId> {
        if usize::from(self.next) > self.outgoing.len() + SPARE_IDS {
            self.next = 0;
        }
        for _ in OWNER_IDS_FROM..=u16::MAX {
            let packet_id = PacketId::new(OWNER_IDS_FROM | self.next.wrapping_add(self.shift))?;
            self.next = (self.next + 1) & !OWNER_IDS_FROM;
            if !self.outgoing.contains_key(&packet_id) {
                return Some(packet_id);
            }
        }
        None
    }

    /// The packet id of the delivery at `offset` is stored.
    pub fn note_stored(&mut self, offset: Offset) {
        if let Some(packet_id) = self.by_offset.get(&offset)
            && let Some(outgoing) = self.outgoing.get_mut(packet_id)
        {
            outgoing.step = Step::Stored;
        }
    }

    /// The client has received the delivery at `offset`: PUBREL may leave when this is stored. Returns its packet id,
    /// unless this was known already.
    pub fn receive(&mut self, offset: Offset) -> Option<PacketId> {
        let packet_id = self.by_offset.remove(&offset)?;
        let step = Step::Released(self.next_release());
        self.outgoing.insert(packet_id, Outgoing { offset, step });
        Some(packet_id)
    }

    /// The delivery at `offset` ended before the client had it, or the client refused it. Returns its packet id, to be
    /// deleted.
    pub fn finish(&mut self, offset: Offset) -> Option<PacketId> {
        let packet_id = self.by_offset.remove(&offset)?;
        self.outgoing.remove(&packet_id);
        Some(packet_id)
    }

    /// PUBCOMP has arrived. False for an exchange that is not released.
    pub fn complete(&mut self, packet_id: PacketId) -> bool {
        let is_released =
            self.outgoing.get(&packet_id).is_some_and(|one| matches!(one.step, Step::Released(_)));
        if is_released {
            self.outgoing.remove(&packet_id);
        }
        is_released
    }

    /// The log has lost the messages from `from` on, and others get their offsets. A client that has received one of them
    /// would take the next message with its packet id for a repetition. So each exchange goes on with PUBREL, which ends
    /// it at the client, before its packet id is used again.
    pub fn lose_from(&mut self, from: Offset) {
        for packet_id in self.by_offset.split_off(&from).into_values() {
            let step = Step::Released(self.next_release());
            self.outgoing.insert(packet_id, Outgoing { offset: NO_RECORD, step });
        }
        for outgoing in self.outgoing.values_mut().filter(|outgoing| outgoing.offset >= from) {
            outgoing.offset = NO_RECORD;
        }
    }

    /// The packet ids of deliveries whose messages the log has lost.
    pub fn without_record(&self) -> impl Iterator<Item = PacketId> + '_ {
        let lost = self.outgoing.iter().filter(|(_, outgoing)| outgoing.offset == NO_RECORD);
        lost.map(|(packet_id, _)| *packet_id)
    }

    /// PUBREL has arrived: the packet id is free. Returns the publish, to be deleted.
    pub fn release(&mut self, packet_id: PacketId) -> Option<IncomingPublish> {
        self.incoming.remove(&packet_id)
    }

    /// After a crash: the logs of these partitions have a record of a publish without a known outcome. Returns what to
    /// store.
    pub fn note_found(&mut self, packet_id: PacketId, found: u64) -> Option<IncomingPublish> {
        let incoming = self.incoming.get_mut(&packet_id).filter(|incoming| !incoming.is_settled())?;
        incoming.found.partitions |= found;
        Some(*incoming)
    }

    /// All appends of a publish are committed. Returns what to store, if that is new.
    pub fn settle(&mut self, packet_id: PacketId) -> Option<IncomingPublish> {
        let incoming =
            self.incoming.get_mut(&packet_id).filter(|incoming| incoming.stage == PublishStage::UnderWay)?;
        incoming.stage = PublishStage::Settled;
        Some(*incoming)
    }

    #[must_use]
    pub fn incoming(&self, packet_id: PacketId) -> Option<IncomingPublish> {
        self.incoming.get(&packet_id).copied()
    }

    /// The offset of the delivery with this packet ID, if it waits for PUBREC.
    #[must_use]
    pub fn unreceived_offset(&self, packet_id: PacketId) -> Option<Offset> {
        self.outgoing.get(&packet_id).filter(|one| one.step == Step::Stored).map(|one| one.offset)
    }

    /// Whether the delivery with this packet id waits for PUBCOMP.
    #[must_use]
    pub fn is_released(&self, packet_id: PacketId) -> bool {
        self.outgoing.get(&packet_id).is_some_and(|one| matches!(one.step, Step::Released(_)))
    }

    /// Packet ids that wait for PUBCOMP, in the order of their PUBRECs.
    #[must_use]
    pub fn released(&self) -> Vec<PacketId> {
        let order = |(packet_id, one): (&PacketId, &Outgoing)| match one.step {
            Step::Released(order) => Some(((order, one.offset, *packet_id), *packet_id)),
            Step::Given | Step::Stored => None,
        };
        self.outgoing.iter().filter_map(order).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Publishes that may or may not be in the log.
    pub fn unsettled(&self) -> impl Iterator<Item = (PacketId, IncomingPublish)> + '_ {
        self.incoming.iter().filter(|(_, incoming)| !incoming.is_settled()).map(|(id, one)| (*id, *one))
    }

    /// All packet ids in use, outgoing and incoming: what is to be deleted with the session.
    pub fn packet_ids(&self) -> (impl Iterator<Item = PacketId> + '_, impl Iterator<Item = PacketId> + '_) {
        (self.outgoing.keys().copied(), self.incoming.keys().copied())
    }

    /// What the next connection continues with: `told`, as reported by the last host, completed with what is stored
    /// here.
    #[must_use]
    pub fn complete_in_flight(&self, told: InFlight) -> InFlight {
        let InFlight { mut received, mut outgoing, retained, incoming: _ } = told;
        outgoing.queue.retain(|sent| sent.packet_id.get() < OWNER_IDS_FROM);
        outgoing.queue.extend(self.by_offset.iter().map(|(offset, packet_id)| SentFromQueue {
            offset: *offset,
            packet_id: *packet_id,
            qos: QoS::ExactlyOnce,
        }));
        outgoing.queue.sort_unstable_by_key(|sent| sent.offset);
        let is_released =
            |id: &PacketId| matches!(self.outgoing.get(id), Some(Outgoing { step: Step::Released(_), .. }));
        outgoing.released.retain(|id| id.get() < OWNER_IDS_FROM || is_released(id));
        let mut further = self.released();
        further.retain(|packet_id| !outgoing.is_live_or_released(*packet_id));
        outgoing.released.extend(further);
        for (packet_id, incoming) in &self.incoming {
            if incoming.is_settled() {
                received.push(*packet_id);
            }
        }
        received.sort_unstable();
        received.dedup();
        InFlight { received, incoming: self.incoming.clone(), outgoing, retained }
    }

    fn next_release(&mut self) -> u64 {
        self.releases += 1;
        self.releases
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::in_flight::{OutgoingInFlight, RetainedDue, RetainedFrom};
    use crate::topic::TopicFilter;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn id(number: u16) -> PacketId {
        PacketId::new(number).unwrap()
    }

    fn incoming(unique_id: u128, is_settled: bool) -> IncomingPublish {
        IncomingPublish {
            stage: if is_settled { PublishStage::Settled } else { PublishStage::UnderWay },
            ..IncomingPublish::new(unique_id, 0)
        }
    }

    #[test]
    fn a_delivery_keeps_its_packet_id_until_it_is_complete() {
        let mut kept = ExactlyOnce::default();
        let given = kept.give_id(7).unwrap();
        assert_eq!(given, GivenId { packet_id: id(0x8000), is_stored: false });
        kept.note_stored(7);
        assert_eq!(kept.give_id(7), Some(GivenId { is_stored: true, ..given }));
        assert!(!kept.complete(given.packet_id), "PUBCOMP before PUBREC completes nothing");

        assert_eq!(kept.receive(7), Some(given.packet_id));
        assert_eq!(kept.receive(7), None, "PUBREC is stored once");
        assert_eq!(kept.give_id(8).unwrap().packet_id, id(0x8001));
        assert!(kept.complete(given.packet_id));

        assert_eq!(kept.finish(8), Some(id(0x8001)));
        assert!(kept.is_empty());
    }

    #[test]
    fn the_next_connection_goes_on_with_what_is_stored_and_with_what_only_the_host_knows() {
        let mut kept = ExactlyOnce::default();
        kept.restore_outgoing(id(0x8005), 50, false);
        kept.restore_outgoing(id(0x8002), 20, true);
        kept.restore_outgoing(id(0x8001), 30, true);
        kept.set_incoming(id(9), incoming(99, true));
        kept.set_incoming(id(4), incoming(44, false));
        let qos1 = SentFromQueue { offset: 60, packet_id: id(3), qos: QoS::AtLeastOnce };
        let outdated = SentFromQueue { offset: 10, packet_id: id(0x8009), qos: QoS::ExactlyOnce };
        let told = InFlight {
            received: vec![id(5)],
            incoming: BTreeMap::new(),
            outgoing: OutgoingInFlight {
                queue: vec![outdated, qos1],
                released: vec![id(7), id(0x8001), id(0x8009)],
                ..OutgoingInFlight::default()
            },
            retained: vec![RetainedDue {
                filter: TopicFilter::parse("a/#").unwrap(),
                from: RetainedFrom::Start,
            }],
        };
        let retained = told.retained.clone();

        let merged = kept.complete_in_flight(told);

        let qos2 = SentFromQueue { offset: 50, packet_id: id(0x8005), qos: QoS::ExactlyOnce };
        assert_eq!(merged.outgoing.queue, vec![qos2, qos1]);
        assert_eq!(merged.outgoing.released, vec![id(7), id(0x8001), id(0x8002)]);
        assert_eq!(merged.received, vec![id(5), id(9)]);
        assert_eq!(merged.retained, retained);
        let incoming: Vec<_> = merged.incoming.iter().map(|(id, one)| (*id, one.unique_id)).collect();
        assert_eq!(incoming, vec![(id(4), 44), (id(9), 99)]);
    }

    #[test]
    fn a_packet_id_whose_message_is_lost_is_used_again_only_after_pubrel() {
        let mut kept = ExactlyOnce::default();
        for offset in [5, 6, 7] {
            kept.give_id(offset).unwrap();
            kept.note_stored(offset);
        }
        kept.receive(7);

        kept.lose_from(6);

        assert_eq!(kept.without_record().collect::<Vec<_>>(), [id(0x8001), id(0x8002)]);
        let outgoing = kept.complete_in_flight(InFlight::default()).outgoing;
        assert_eq!(outgoing.queue.iter().map(|sent| sent.offset).collect::<Vec<_>>(), [5]);
        assert_eq!(outgoing.released, [id(0x8002), id(0x8001)]);
        assert_eq!(kept.give_id(6).unwrap(), GivenId { packet_id: id(0x8003), is_stored: false });
        assert!(kept.complete(id(0x8001)), "PUBCOMP frees it");
    }

    #[test]
    fn a_session_that_is_never_idle_stays_in_a_small_range_of_packet_ids() {
        let mut kept = ExactlyOnce { shift: 0x1000, ..ExactlyOnce::default() };
        for offset in 0..40_000 {
            let given = kept.give_id(offset).unwrap().packet_id.get();
            assert!((0x9000..0x9040).contains(&given), "{given:#x} at offset {offset}");
            if let Some(oldest) = offset.checked_sub(20) {
                kept.finish(oldest).unwrap();
            }
        }
    }

    #[test]
    fn restored_exchanges_are_released_in_the_order_of_their_messages() {
        let mut kept = ExactlyOnce::default();
        kept.restore_outgoing(id(0x8000), 8, true);
        kept.restore_outgoing(id(0xFFFF), 7, true);

        assert_eq!(kept.released(), [id(0xFFFF), id(0x8000)]);
    }

    proptest! {
        /// Model: which offsets have an id, and which ids are taken.
        #[test]
        fn no_packet_id_is_given_twice_at_the_same_time(
            steps in proptest::collection::vec((0_u8..5, any::<proptest::sample::Index>()), 0..300),
        ) {
            let mut kept = ExactlyOnce::default();
            let mut open: BTreeMap<Offset, PacketId> = BTreeMap::new();
            let mut released: BTreeSet<PacketId> = BTreeSet::new();
            let mut next = 0;
            for (step, pick) in steps {
                let chosen = (!open.is_empty()).then(|| *open.iter().nth(pick.index(open.len())).unwrap().0);
                match (step, chosen) {
                    (0 | 1, _) => {
                        let given = kept.give_id(next).unwrap().packet_id;
                        prop_assert!(given.get() >= OWNER_IDS_FROM);
                        prop_assert!(!open.values().any(|id| *id == given) && !released.contains(&given));
                        open.insert(next, given);
                        next += 1;
                    }
                    (2, Some(offset)) => {
                        prop_assert_eq!(kept.receive(offset), open.get(&offset).copied());
                        released.extend(open.remove(&offset));
                    }
                    (3, Some(offset)) => prop_assert_eq!(kept.finish(offset), open.remove(&offset)),
                    (_, _) => {
                        if let Some(id) = released.pop_first() {
                            prop_assert!(kept.complete(id));
                            prop_assert!(!kept.complete(id));
                        }
                    }
                }
            }
            let merged = kept.complete_in_flight(InFlight::default());
            let sent: BTreeMap<_, _> =
                merged.outgoing.queue.iter().map(|sent| (sent.offset, sent.packet_id)).collect();
            prop_assert_eq!(sent, open);
            prop_assert_eq!(merged.outgoing.released.into_iter().collect::<BTreeSet<_>>(), released);
        }
    }
}
