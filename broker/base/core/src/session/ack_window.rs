//! The incoming QoS 1 and 2 publishes of one connection: acknowledges them in the order of receipt, remembers packet ids at
//! QoS 2 until PUBREL, and enforces the receive maximum.

use super::in_flight::IncomingPublish;
use crate::lazy::Lazy;
use crate::packet::{AckKind, PacketId, QoS, ReasonCode, Version};
use std::collections::{BTreeMap, VecDeque};

/// Identifies a publish that waits for its acknowledgement. Counts from 0 on each connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What to do with a PUBLISH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Opened {
    /// Publish it, and complete the ticket with the outcome.
    New(Ticket),
    /// A QoS 2 PUBLISH that was received before (MQTT-4.3.3-10). Do not publish it again; PUBREC is sent anyway.
    Repeated,
    /// A QoS 2 PUBLISH that the client sent on a former connection, and whose outcome is unknown. Publish it under its stored
    /// unique id, unless the first attempt is still in progress, and complete the ticket with the outcome.
    Again(Ticket, IncomingPublish),
    /// 5.0: the packet id belongs to a QoS 2 publish that is not released. Complete the ticket with 0x91.
    InUse(Ticket),
    /// The window is full. The caller avoids this by waiting while [`AckWindow::is_full`].
    Full,
}

/// An acknowledgement to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadyAck {
    /// PUBACK or PUBREC.
    pub kind: AckKind,
    /// Packet id of the PUBLISH.
    pub packet_id: PacketId,
    /// Outcome of the publish.
    pub reason: ReasonCode,
    /// When its ticket was opened, in the caller's clock.
    pub opened_at: u64,
}

/// The incoming publishes that are not complete: QoS 1 until PUBACK, QoS 2 until PUBCOMP or a PUBREC that refuses it.
///
/// Outcomes arrive in any order, and acknowledgements are sent in the order of the publishes (MQTT-4.6.0-2, -3). Invariants:
/// a packet id at QoS 2 has at most one slot; while a slot at QoS 2 has no failure as its outcome, its packet id is in
/// `received`.
#[derive(Debug)]
pub struct AckWindow {
    is_v5: bool,
    maximum: u16,
    /// Number of the first slot's ticket.
    first: u64,
    slots: Lazy<VecDeque<Slot>>,
    /// Packet ids received at QoS 2 and not released. Allocates nothing before the first one.
    received: Lazy<BTreeMap<PacketId, Receipt>>,
}

#[derive(Debug)]
struct Slot {
    packet_id: PacketId,
    qos: QoS,
    outcome: Option<ReasonCode>,
    opened_at: u64,
}

#[derive(Debug, Clone, Copy)]
struct Receipt {
    /// A slot will send its PUBREC, for the first or a repeated PUBLISH.
    has_slot: bool,
    /// Set while the outcome is unknown, until the client repeats the PUBLISH.
    uncertain: Option<IncomingPublish>,
}

impl AckWindow {
    /// A window for `maximum` publishes, the receive maximum. A publish counts until its first acknowledgment, which
    /// never depends on later packets of the client. The connection can therefore stop reading without a deadlock.
    #[must_use]
    pub fn new(version: Version, maximum: u16) -> Self {
        Self { is_v5: version.is_v5(), maximum, first: 0, slots: Lazy::default(), received: Lazy::default() }
    }

    /// A window for a resumed session: `received` are packet ids at QoS 2 that were not released on a former connection, and
    /// `incoming` what the owner has stored of them.
    #[must_use]
    pub fn resume(
        version: Version,
        maximum: u16,
        received: &[PacketId],
        incoming: &BTreeMap<PacketId, IncomingPublish>,
    ) -> Self {
        let receipt = |uncertain| Receipt { has_slot: false, uncertain };
        let uncertain = incoming.iter().map(|(id, publish)| (*id, receipt(Some(*publish))));
        let settled = received.iter().map(|id| (*id, receipt(None)));
        let mut window = Self::new(version, maximum);
        // If a packet id is in both lists, its outcome is known.
        for (packet_id, receipt) in uncertain.chain(settled) {
            window.received.to_mut().insert(packet_id, receipt);
        }
        window
    }

    /// Handles a PUBLISH with a `qos` above 0.
    pub fn open(&mut self, packet_id: PacketId, qos: QoS, now: u64) -> Opened {
        if qos == QoS::ExactlyOnce
            && let Some(receipt) = self.received.to_mut().get_mut(&packet_id)
        {
            if let Some(publish) = receipt.uncertain.take() {
                receipt.has_slot = true;
                return Opened::Again(self.push_slot(packet_id, qos, now), publish);
            }
            if !receipt.has_slot {
                receipt.has_slot = true;
                let outcome = Some(ReasonCode::SUCCESS);
                self.slots.to_mut().push_back(Slot { packet_id, qos, outcome, opened_at: now });
            }
            return Opened::Repeated;
        }
        if self.is_full() {
            return Opened::Full;
        }
        // MQTT 3.x has no reason code for this, so the publish is accepted.
        let is_in_use = self.is_v5 && self.received.contains_key(&packet_id);
        if qos == QoS::ExactlyOnce {
            let receipt = Receipt { has_slot: true, uncertain: None };
            self.received.to_mut().insert(packet_id, receipt);
        }
        let ticket = self.push_slot(packet_id, qos, now);
        if is_in_use { Opened::InUse(ticket) } else { Opened::New(ticket) }
    }

    fn push_slot(&mut self, packet_id: PacketId, qos: QoS, now: u64) -> Ticket {
        let ticket = Ticket(self.first + u64::try_from(self.slots.len()).unwrap_or(u64::MAX));
        self.slots.to_mut().push_back(Slot { packet_id, qos, outcome: None, opened_at: now });
        ticket
    }

    /// Sets the outcome of a publish. Only the first call for a ticket counts.
    pub fn complete(&mut self, ticket: Ticket, reason: ReasonCode) {
        let Some(index) = ticket.0.checked_sub(self.first) else { return };
        let Ok(index) = usize::try_from(index) else { return };
        if let Some(slot) = self.slots.to_mut().get_mut(index)
            && slot.outcome.is_none()
        {
            slot.outcome = Some(reason);
        }
    }

    /// The next acknowledgement in order, if its outcome is known. A PUBREC that refuses the publish frees the packet id.
    pub fn poll_ack(&mut self) -> Option<ReadyAck> {
        let reason = self.slots.front()?.outcome?;
        let Slot { packet_id, qos, opened_at, .. } = self.slots.to_mut().pop_front()?;
        self.first += 1;
        if self.slots.is_empty() && self.slots.capacity() > 64 {
            self.slots = Lazy::default();
        }
        if qos != QoS::ExactlyOnce {
            return Some(ReadyAck { kind: AckKind::PubAck, packet_id, reason, opened_at });
        }
        if reason.is_failure() {
            self.received.to_mut().remove(&packet_id);
        } else if let Some(receipt) = self.received.to_mut().get_mut(&packet_id) {
            receipt.has_slot = false;
        }
        Some(ReadyAck { kind: AckKind::PubRec, packet_id, reason, opened_at })
    }

    /// Whether PUBREL may complete this publish: it was received and PUBREC was sent, perhaps on a former connection.
    #[must_use]
    pub fn is_releasable(&self, packet_id: PacketId) -> bool {
        self.received.get(&packet_id).is_some_and(|receipt| !receipt.has_slot)
    }

    /// Handles PUBREL and frees the packet id. False if it is not in use or PUBREC was not sent yet: answer PUBCOMP with 0x92
    /// then.
    pub fn release(&mut self, packet_id: PacketId) -> bool {
        if !self.is_releasable(packet_id) {
            return false;
        }
        self.received.to_mut().remove(&packet_id);
        true
    }

    /// Whether another publish has to wait.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.slots.len() >= usize::from(self.maximum)
    }

    /// Number of publishes whose first acknowledgement was not sent.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether the first acknowledgement of every publish was sent.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether every publish is complete. A new QoS 1 publish whose outcome is known then needs no ticket.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.slots.is_empty() && self.received.is_empty()
    }

    /// Whether the outcome of a QoS 2 publish is not known yet.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        self.slots.iter().any(|slot| slot.qos == QoS::ExactlyOnce && slot.outcome.is_none())
    }

    /// At the end of the connection: takes the packet ids that were received at QoS 2 and not released. Those whose publish
    /// failed or has no outcome are left out, so that the message is published again when the client repeats it.
    pub fn take_received(&mut self) -> Vec<PacketId> {
        let mut received = self.received.take();
        received.retain(|_, receipt| receipt.uncertain.is_none());
        for slot in self.slots.iter().filter(|slot| slot.qos == QoS::ExactlyOnce) {
            if slot.outcome.is_none_or(ReasonCode::is_failure) {
                received.remove(&slot.packet_id);
            }
        }
        received.into_keys().collect()
    }
}

#[cfg(test)]
mod tests;
