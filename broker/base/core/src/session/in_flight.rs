//! The in-flight messages of a persistent session, in both directions. The host passes them to the owner when the
//! connection closes. The owner returns them on reconnect, so that the exchanges resume with the same packet IDs.

use super::delivery::OutgoingDelivery;
use crate::member::Incarnation;
use crate::packet::{PacketId, QoS};
use crate::partition::Offset;
use crate::record::halves;
use crate::retained::Position;
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The bits of a unique ID that can hold a hash of the message. The counter of a broker does not reach them.
const CONTENT_BITS: u128 = 0xFFFF << 48;

/// The hash to add to the unique ID of a stored publish. It is never 0, which means that the ID has no hash.
#[must_use]
pub fn content_bits(topic: &str, payload: &[u8]) -> u128 {
    (u128::from(xxh3_64_with_seed(payload, xxh3_64(topic.as_bytes()))) & CONTENT_BITS).max(1 << 48)
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct InFlight {
    /// Packet ids that the client published at QoS 2 and has not released, ascending. Each was routed, and nothing that
    /// its PUBREC waits for is open.
    pub received: Vec<PacketId>,
    /// What the owner has stored of QoS 2 publishes that are not released; only the owner sets it. Those that are not
    /// in `received`, too, have no known outcome.
    pub incoming: BTreeMap<PacketId, IncomingPublish>,
    pub outgoing: OutgoingInFlight,
    /// Subscriptions that have not received all retained messages, in the order in which they get them.
    pub retained: Vec<RetainedDue>,
}

/// A subscription that has not received all retained messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedDue {
    pub filter: TopicFilter,
    pub from: RetainedFrom,
}

/// How far a subscription is with the retained messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetainedFrom {
    /// It gets them all.
    Start,
    /// It gets those from here on.
    Position(Position),
    /// All were sent, but not all are acknowledged.
    Sent,
}

/// A QoS 2 publish of a persistent session that the client has not released. The owner stores it under its packet id
/// before it is appended, and deletes it before PUBCOMP leaves, so that a repeat is recognised whatever fails in
/// between.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncomingPublish {
    /// The same in every repeat. Brokers recognise by it what they have delivered from memory.
    pub unique_id: u128,
    /// What the records of the last attempt carry. In a cluster each repeat has a new one; its upper half is the
    /// incarnation of the host.
    pub attempt_id: u128,
    /// When the attempt was stored, milliseconds since the Unix epoch: its records are not older.
    pub since_ms: u64,
    pub stage: PublishStage,
    /// Where former attempts have arrived. A repeat goes to the other places.
    pub found: Found,
}

/// What is known of the last attempt of a publish. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[repr(u8)]
pub enum PublishStage {
    /// Its host may be appending it.
    UnderWay = 0,
    /// All its records are in the log.
    Settled = 1,
    /// Its connection has ended without an outcome: it is to be fenced and searched for.
    Abandoned = 2,
    /// It is fenced, and [`IncomingPublish::found`] is final.
    Searched = 3,
}

impl PublishStage {
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::UnderWay, Self::Settled, Self::Abandoned, Self::Searched].get(usize::from(number)).copied()
    }
}

/// The places that have a record of a publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Found {
    /// Partitions of the log, as bits.
    pub partitions: u64,
    /// The log of retained messages has it.
    pub is_retained: bool,
}

impl IncomingPublish {
    /// A publish that is about to be appended.
    #[must_use]
    pub fn new(unique_id: u128, since_ms: u64) -> Self {
        Self {
            unique_id,
            attempt_id: unique_id,
            since_ms,
            stage: PublishStage::UnderWay,
            found: Found::default(),
        }
    }

    /// The next attempt of the same publish.
    #[must_use]
    pub fn again(self, attempt_id: u128, since_ms: u64) -> Self {
        Self { attempt_id, since_ms, stage: PublishStage::UnderWay, ..self }
    }

    /// `None` unless the last attempt is under way.
    #[must_use]
    pub fn abandoned(self) -> Option<Self> {
        (self.stage == PublishStage::UnderWay).then_some(Self { stage: PublishStage::Abandoned, ..self })
    }

    /// With the result of the search for the last attempt.
    #[must_use]
    pub fn searched(self, more: Found) -> Self {
        let partitions = self.found.partitions | more.partitions;
        let found = Found { partitions, is_retained: self.found.is_retained || more.is_retained };
        Self { stage: PublishStage::Searched, found, ..self }
    }

    /// Whether this publish is known to have another topic or payload.
    #[must_use]
    pub fn differs_from(&self, topic: &str, payload: &[u8]) -> bool {
        ![0, content_bits(topic, payload)].contains(&(self.unique_id & CONTENT_BITS))
    }

    /// The broker that made the last attempt.
    #[must_use]
    pub fn host(&self) -> Incarnation {
        Incarnation(halves(self.attempt_id).0)
    }

    /// Whether a fence can have invalidated the id of the last attempt.
    #[must_use]
    pub fn may_be_fenced(&self) -> bool {
        matches!(self.stage, PublishStage::Abandoned | PublishStage::Searched)
    }

    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.stage == PublishStage::Settled
    }
}

/// What a client was sent, or is to be sent, and has not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutgoingInFlight {
    /// The packet id to continue with.
    pub next_id: PacketId,
    /// PUBLISH packets of the session's queue, in offset order. The owner delivers their messages again.
    pub queue: Vec<SentFromQueue>,
    /// QoS > 0 deliveries that did not come from the queue, with their messages: those that were sent, in order, then
    /// those that waited, in order.
    #[serde(with = "crate::serialization::live_deliveries")]
    pub live: Vec<OutgoingDelivery>,
    /// Packet ids that wait for PUBCOMP, in the order of their PUBRECs.
    pub released: Vec<PacketId>,
}

/// A PUBLISH that was sent from the session's queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentFromQueue {
    pub offset: Offset,
    pub packet_id: PacketId,
    /// A delivery is completed at the QoS at which it was begun.
    pub qos: QoS,
}

impl InFlight {
    /// Whether nothing is under way; then packet ids may start again from the beginning.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let OutgoingInFlight { queue, live, released, next_id: _ } = &self.outgoing;
        let incoming = self.received.is_empty() && self.incoming.is_empty();
        let outgoing = queue.is_empty() && live.is_empty() && released.is_empty();
        incoming && outgoing && self.retained.is_empty()
    }
}

impl OutgoingInFlight {
    pub(crate) fn is_live_or_released(&self, packet_id: PacketId) -> bool {
        let mut sent = self.live.iter().map_while(|delivery| delivery.sent_as);
        self.released.contains(&packet_id) || sent.any(|id| id == packet_id)
    }
}

impl Default for OutgoingInFlight {
    fn default() -> Self {
        Self { next_id: PacketId::MIN, queue: Vec::new(), live: Vec::new(), released: Vec::new() }
    }
}
