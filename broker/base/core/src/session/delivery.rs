//! The values that describe one delivery to a client.

use crate::message::Message;
use crate::packet::{PacketId, QoS};
use crate::partition::Offset;
use crate::shared::ShareId;
use std::sync::Arc;

/// Where a delivery comes from. Decides who learns of its acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// From memory. A clean session loses it with the connection; a persistent one keeps it until it is acknowledged.
    Live,
    /// From the session's queue: the acknowledgement goes to the owner.
    Queue(Offset),
    /// From memory, for a shared subscription. If the connection ends too early, another member gets it: at QoS 1 before the
    /// acknowledgement, at QoS 2 before it is sent.
    Shared(ShareId),
    /// From the queue of a shared subscription, at QoS 1: the acknowledgement goes to the owner of that group.
    Group(ShareId, Offset),
    /// From a stream, which offers it again itself. The connection remembers its packet id.
    Stream,
}

/// A delivery at QoS 1 or 2 with everything that its PUBLISH needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutgoingDelivery {
    pub message: Arc<Message>,
    pub qos: QoS,
    /// Retain flag of the PUBLISH.
    pub retain: bool,
    /// 5.0: the client's subscription identifiers that matched.
    pub identifiers: Option<Arc<[u32]>>,
    /// Where it comes from, which decides who learns of the acknowledgement.
    pub source: Source,
    /// The packet id that it had on a former connection, or that the owner has assigned.
    pub sent_as: Option<PacketId>,
    /// It was sent on a former connection, so it is sent with DUP.
    pub is_repeated: bool,
}

/// The header fields of an outgoing PUBLISH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sending {
    /// QoS of the delivery. A message that is sent again keeps the QoS of the first time.
    pub qos: QoS,
    /// Present exactly when `qos` > 0.
    pub packet_id: Option<PacketId>,
    /// It was sent before with this packet id (MQTT-3.3.1-1). With another packet id it would be a new packet.
    pub dup: bool,
}

/// What to do with a new delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// Write it.
    Send(Sending),
    /// The client's receive maximum is reached. [`Outbound::poll_pending`](super::outbound::Outbound::poll_pending) returns
    /// the delivery later.
    Wait,
    /// It is in flight already: ignore it.
    InFlight,
    /// The client has acknowledged it before: report the offset again, and do not send it.
    Done,
}

/// What to do after PUBREC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    /// Answer with PUBREL. The message is never sent again.
    Release,
    /// The message came from a queue and is never sent again: report the offset to the owner. PUBREL follows when the owner
    /// has stored it, see [`Outbound::release_stored`](super::outbound::Outbound::release_stored).
    Store(Offset),
    /// The owner is storing it already: do nothing.
    Waiting,
    /// 5.0: the client refused the message, which ends the delivery. Report the offset, if there is one.
    Refused(Option<Offset>),
}

/// An acknowledgement that fits no delivery in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AckError {
    /// The packet id is not in use. All versions tolerate that (MQTT-4.3.2): count it and continue.
    #[error("packet identifier {} is not in use", .0.get())]
    Unknown(PacketId),
    /// The delivery expects another packet, for example PUBACK came for a delivery at QoS 2. Count it and close with 0x82,
    /// because the client's state for this packet id is wrong.
    #[error("unexpected acknowledgment type for packet identifier {}", .0.get())]
    OutOfStep(PacketId),
}
