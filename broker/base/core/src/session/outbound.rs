//! The outgoing QoS 1 and 2 deliveries of a session: packet ids, the client's receive maximum, deliveries that wait for it, and
//! the offsets that the client has acknowledged.

mod handover;
mod lost;
mod releases;
mod reports;

pub use lost::Lost;

use super::delivery::{AckError, Admission, OutgoingDelivery, Received, Sending, Source};
use super::exactly_once::OWNER_IDS_FROM;
use super::id_map::IdMap;
use super::offsets::Offsets;
use crate::lazy::Lazy;
use crate::message::Message;
use crate::packet::{PacketId, QoS};
use crate::partition::Offset;
use crate::shared::ShareId;
use std::collections::VecDeque;
use std::num::NonZeroU16;
use std::sync::Arc;

/// QoS 2 deliveries from memory to a persistent session get the IDs from here up to the owner's. Their messages are not stored.
/// Release 0.2.0 did not store the IDs either, so a client can still hold one. Other deliveries therefore avoid this range.
pub const UNSTORED_IDS_FROM: u16 = 0x6000;

/// The outbound half of a session.
///
/// Invariants: at most `window` deliveries are between PUBLISH and PUBACK or PUBCOMP, not counting PUBRELs of a former
/// connection; a packet id is used by one delivery at a time; pending deliveries are sent in order; an offset is either in
/// flight or done.
#[derive(Debug)]
pub struct Outbound {
    window: NonZeroU16,
    next_id: PacketId,
    /// A persistent session keeps its live deliveries, and hands them over when the connection ends.
    is_persistent: bool,
    in_use: Lazy<IdMap<Exchange>>,
    /// How many of `in_use` are [`Exchange::Reserved`].
    reserved: u16,
    /// Numbers kept deliveries and PUBRELs, to hand them over in order.
    order: u64,
    pending: Lazy<VecDeque<OutgoingDelivery>>,
    pending_bytes: usize,
    /// Present once the session got something from its queue.
    offsets: Option<Box<Offsets>>,
}

/// The state of the delivery that uses a packet id.
#[derive(Debug)]
enum Exchange {
    /// Sent on a former connection, not yet on this one.
    Reserved,
    /// QoS 1: waits for PUBACK.
    AtLeastOnce(Held),
    /// QoS 2: waits for PUBREC.
    ExactlyOnce(Held),
    /// QoS 2, from the queue: PUBREC was received, and PUBREL is sent when the owner has stored that.
    Received(Offset),
    /// PUBREL was sent: waits for PUBCOMP. The number is its place in the order of PUBRELs.
    Released(u64),
}

/// What is kept of a sent delivery.
#[derive(Debug)]
enum Held {
    Live,
    /// The whole delivery, with its place in the order: a persistent session may have to send it again.
    Kept(Box<(u64, OutgoingDelivery)>),
    /// The message of a shared subscription, which another member may get; see [`Outbound::take_lost`].
    Shared {
        order: u64,
        share: ShareId,
        message: Arc<Message>,
    },
    Queue(Offset),
    Group(ShareId, Offset),
}

impl Outbound {
    /// State for a clean session whose client accepts `window` unacknowledged deliveries.
    #[must_use]
    pub fn new(window: NonZeroU16) -> Self {
        Self {
            window,
            next_id: PacketId::MIN,
            is_persistent: false,
            in_use: Lazy::default(),
            reserved: 0,
            order: 0,
            pending: Lazy::default(),
            pending_bytes: 0,
            offsets: None,
        }
    }

    fn reserve(&mut self, packet_id: PacketId) {
        if !matches!(self.in_use.to_mut().insert(packet_id, Exchange::Reserved), Some(Exchange::Reserved)) {
            self.reserved += 1;
        }
    }

    /// Decides what to do with a new delivery. `assigned` is the packet id that the owner has chosen, if any. QoS 0 is always
    /// sent at once and may overtake pending deliveries, because order is only guaranteed within one QoS. `delivery` is called
    /// only if the delivery must be kept. The caller has checked the limits for pending deliveries.
    pub fn admit(
        &mut self,
        qos: QoS,
        assigned: Option<PacketId>,
        source: Source,
        delivery: impl FnOnce() -> OutgoingDelivery,
    ) -> Admission {
        self.admit_stamped(qos, assigned, source, 0, delivery)
    }

    /// As [`Self::admit`], and keeps the [stamp](Message::stamp) of a message from the queue.
    #[inline]
    pub fn admit_stamped(
        &mut self,
        qos: QoS,
        assigned: Option<PacketId>,
        source: Source,
        stamp: u32,
        delivery: impl FnOnce() -> OutgoingDelivery,
    ) -> Admission {
        if qos == QoS::AtMostOnce {
            return Admission::Send(Sending { qos, packet_id: None, dup: false });
        }
        let mut sent = None;
        if let Source::Queue(offset) = source {
            let offsets = self.offsets.get_or_insert_default();
            if offsets.is_done(offset) {
                return Admission::Done;
            }
            if !offsets.begin(offset, stamp) {
                return Admission::InFlight;
            }
            sent = offsets.take_expected(offset);
        }
        let qos = sent.map_or(qos, |sent| sent.qos);
        let (sent_as, is_repeated) = (sent.map(|sent| sent.packet_id).or(assigned), sent.is_some());
        if !self.pending.is_empty() || !self.has_room(sent_as) {
            self.push_pending(OutgoingDelivery { qos, sent_as, is_repeated, ..delivery() });
            return Admission::Wait;
        }
        let packet_id = self.begin(qos, sent_as, source, self.keeps(source).then(delivery));
        Admission::Send(Sending { qos, packet_id: Some(packet_id), dup: is_repeated })
    }

    fn push_pending(&mut self, delivery: OutgoingDelivery) {
        self.pending_bytes += delivery.message.held_bytes();
        self.pending.to_mut().push_back(delivery);
    }

    /// The next pending delivery, if the client's receive maximum allows it, and how to send it.
    pub fn poll_pending(&mut self) -> Option<(Sending, OutgoingDelivery)> {
        let next = self.pending.front()?;
        if !self.has_room(next.sent_as) {
            return None;
        }
        let delivery = self.pending.to_mut().pop_front()?;
        if self.pending.is_empty() && self.pending.capacity() > 64 {
            self.pending = Lazy::default();
        }
        self.pending_bytes -= delivery.message.held_bytes();
        let OutgoingDelivery { qos, sent_as, source, is_repeated, .. } = delivery;
        let packet_id = self.begin(qos, sent_as, source, self.keeps(source).then(|| delivery.clone()));
        Some((Sending { qos, packet_id: Some(packet_id), dup: is_repeated }, delivery))
    }

    /// Whether the message may be needed again after it was sent.
    fn keeps(&self, source: Source) -> bool {
        match source {
            Source::Live => self.is_persistent,
            Source::Queue(_) | Source::Group(..) | Source::Stream => false,
            Source::Shared(_) => true,
        }
    }

    /// Registers a delivery that is sent now, and returns its packet id.
    fn begin(
        &mut self,
        qos: QoS,
        sent_as: Option<PacketId>,
        source: Source,
        kept: Option<OutgoingDelivery>,
    ) -> PacketId {
        let held = match (source, kept) {
            (Source::Queue(offset), _) => Held::Queue(offset),
            (Source::Group(share, offset), _) => Held::Group(share, offset),
            (Source::Live | Source::Shared(_), None) | (Source::Stream, _) => Held::Live,
            // Once a persistent session was sent a message at QoS 2, no other member may get it.
            (Source::Shared(share), Some(delivery)) if qos != QoS::ExactlyOnce || !self.is_persistent => {
                Held::Shared { order: self.next_order(), share, message: delivery.message }
            }
            (Source::Live | Source::Shared(_), Some(delivery)) => {
                let delivery = OutgoingDelivery { source: Source::Live, ..delivery };
                Held::Kept(Box::new((self.next_order(), delivery)))
            }
        };
        let is_unstored = self.is_persistent && qos == QoS::ExactlyOnce && matches!(held, Held::Kept(_));
        let exchange =
            if qos == QoS::ExactlyOnce { Exchange::ExactlyOnce(held) } else { Exchange::AtLeastOnce(held) };
        let packet_id = sent_as.unwrap_or_else(|| self.free_id(is_unstored));
        if let Some(Exchange::Reserved) = self.in_use.to_mut().insert(packet_id, exchange) {
            self.reserved -= 1;
        }
        packet_id
    }

    /// Handles PUBACK, in any order. Returns the offset to report if the message came from a queue.
    ///
    /// # Errors
    ///
    /// [`AckError`]: nothing changed.
    pub fn handle_puback(&mut self, packet_id: PacketId) -> Result<Option<Offset>, AckError> {
        match self.in_use.get(&packet_id) {
            Some(Exchange::AtLeastOnce(_)) => Ok(self.end(packet_id)),
            // It was not sent on this connection yet, so this cannot be its acknowledgement.
            Some(Exchange::Reserved) | None => Err(AckError::Unknown(packet_id)),
            Some(Exchange::ExactlyOnce(_) | Exchange::Received(_) | Exchange::Released(_)) => {
                Err(AckError::OutOfStep(packet_id))
            }
        }
    }

    /// Handles PUBREC, which may refuse the message (5.0). A repeated PUBREC has the same answer as the first.
    ///
    /// # Errors
    ///
    /// [`AckError`]: nothing changed. Answer [`AckError::Unknown`] with PUBREL and 0x92.
    pub fn handle_pubrec(&mut self, packet_id: PacketId, is_refused: bool) -> Result<Received, AckError> {
        match self.in_use.get(&packet_id) {
            Some(Exchange::ExactlyOnce(_)) if is_refused => Ok(Received::Refused(self.end(packet_id))),
            Some(Exchange::ExactlyOnce(_)) => Ok(self.receive(packet_id)),
            Some(Exchange::Received(_)) => Ok(Received::Waiting),
            Some(Exchange::Released(_)) => Ok(Received::Release),
            Some(Exchange::Reserved) | None => Err(AckError::Unknown(packet_id)),
            Some(Exchange::AtLeastOnce(_)) => Err(AckError::OutOfStep(packet_id)),
        }
    }

    /// Handles PUBCOMP, which frees the packet id.
    ///
    /// # Errors
    ///
    /// [`AckError`]: nothing changed.
    pub fn handle_pubcomp(&mut self, packet_id: PacketId) -> Result<(), AckError> {
        match self.in_use.get(&packet_id) {
            Some(Exchange::Released(_)) => {
                self.in_use.to_mut().remove(&packet_id);
                Ok(())
            }
            Some(Exchange::Reserved) | None => Err(AckError::Unknown(packet_id)),
            Some(Exchange::AtLeastOnce(_) | Exchange::ExactlyOnce(_) | Exchange::Received(_)) => {
                Err(AckError::OutOfStep(packet_id))
            }
        }
    }

    /// Whether the owner stores the QoS 2 exchanges, and so needs a report of each PUBCOMP.
    #[must_use]
    pub fn is_persistent(&self) -> bool {
        self.is_persistent
    }

    /// Whether the host must ask the owner to store this ID of a QoS 2 delivery.
    #[must_use]
    pub fn is_host_id(&self, packet_id: PacketId) -> bool {
        self.is_persistent && packet_id.get() < OWNER_IDS_FROM
    }

    /// The PUBLISH was not written because it is larger than the client accepts. It counts as delivered and acknowledged
    /// (MQTT 5.0 section 3.1.2.11.4). If the client may know the packet id of a QoS 2 delivery from before (`dup`), the
    /// delivery is completed with PUBREL, so that the packet id can be used again.
    pub fn handle_not_written(&mut self, sending: Sending) -> Option<Received> {
        let packet_id = sending.packet_id?;
        Some(if sending.dup && sending.qos == QoS::ExactlyOnce {
            self.receive(packet_id)
        } else {
            Received::Refused(self.end(packet_id))
        })
    }

    fn end(&mut self, packet_id: PacketId) -> Option<Offset> {
        let exchange = self.in_use.to_mut().remove(&packet_id)?;
        self.finish(&exchange)
    }

    fn receive(&mut self, packet_id: PacketId) -> Received {
        let order = self.next_order();
        let exchange = self.in_use.to_mut().insert(packet_id, Exchange::Released(order));
        let Some(offset) = exchange.and_then(|exchange| self.finish(&exchange)) else {
            return Received::Release;
        };
        self.in_use.to_mut().insert(packet_id, Exchange::Received(offset));
        self.offsets.get_or_insert_default().unreleased.push_back((packet_id, false));
        Received::Store(offset)
    }

    /// The client has the message. Returns the offset if it came from the queue.
    fn finish(&mut self, exchange: &Exchange) -> Option<Offset> {
        if let Exchange::AtLeastOnce(Held::Group(share, offset)) = exchange {
            self.offsets.get_or_insert_default().of_groups.push((*share, *offset));
        }
        let (Exchange::AtLeastOnce(Held::Queue(offset)) | Exchange::ExactlyOnce(Held::Queue(offset))) =
            exchange
        else {
            return None;
        };
        self.offsets.get_or_insert_default().finish(*offset);
        Some(*offset)
    }

    /// Packet ids that wait for PUBCOMP, in the order of their PUBRELs.
    #[must_use]
    pub fn released(&self) -> Vec<PacketId> {
        let mut released: Vec<_> = self
            .in_use
            .iter()
            .filter_map(|(id, exchange)| match exchange {
                Exchange::Released(order) => Some((*order, *id)),
                Exchange::Reserved
                | Exchange::AtLeastOnce(_)
                | Exchange::ExactlyOnce(_)
                | Exchange::Received(_) => None,
            })
            .collect();
        released.sort_unstable();
        released.into_iter().map(|(_, id)| id).collect()
    }

    /// The deliveries that wait for the receive maximum, oldest first.
    pub fn pending(&self) -> impl DoubleEndedIterator<Item = &OutgoingDelivery> {
        self.pending.iter()
    }

    /// Number of deliveries that wait for the receive maximum.
    #[must_use]
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Bytes of the deliveries that wait for the receive maximum.
    #[must_use]
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Number of deliveries that count against the client's receive maximum.
    #[must_use]
    pub fn in_use_count(&self) -> usize {
        self.in_use.len() - usize::from(self.reserved)
    }

    /// Whether [`Outbound::admit`] would return [`Admission::Send`] for a delivery from memory.
    #[must_use]
    pub fn takes_at_once(&self, qos: QoS) -> bool {
        qos == QoS::AtMostOnce || (self.pending.is_empty() && self.has_room(None))
    }

    /// How many more deliveries the receive maximum allows.
    #[must_use]
    pub fn room(&self) -> usize {
        usize::from(self.window.get()).saturating_sub(self.in_use_count() + self.pending.len())
    }

    fn has_room(&self, sent_as: Option<PacketId>) -> bool {
        // All packet ids may be reserved although the window has room.
        let has_id = sent_as.is_some() || self.in_use.len() < usize::from(self.ids_max());
        self.in_use_count() < usize::from(self.window.get()) && has_id
    }

    fn free_id(&mut self, is_unstored: bool) -> PacketId {
        let usual_max = if self.is_persistent { UNSTORED_IDS_FROM - 1 } else { u16::MAX };
        let next = self.next_id;
        if !is_unstored && next.get() < usual_max && !self.in_use.contains_key(&next) {
            self.next_id = PacketId(next.0.saturating_add(1));
            return next;
        }
        let (first, last) = if is_unstored { (UNSTORED_IDS_FROM, self.ids_max()) } else { (1, usual_max) };
        let start = first + (self.next_id.get() - 1) % (last - first + 1);
        let mut ids = (start..=last).chain(first..start).chain(1..=self.ids_max()).filter_map(PacketId::new);
        let id =
            ids.find(|id| !self.in_use.contains_key(id)).expect("the caller has seen that there is room");
        let used = if is_unstored { self.next_id } else { id };
        self.next_id = PacketId::new(used.get() % usual_max + 1).unwrap_or(PacketId::MIN);
        id
    }

    /// The highest packet id to use here. For persistent sessions the owner assigns the ids above it.
    fn ids_max(&self) -> u16 {
        if self.is_persistent { OWNER_IDS_FROM - 1 } else { u16::MAX }
    }

    fn next_order(&mut self) -> u64 {
        self.order += 1;
        self.order
    }
}

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod lost_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
