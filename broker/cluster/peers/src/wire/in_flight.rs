//! What a session has in flight, on the wire: sent to the owner when the connection ends, and back with the next grant.

pub use super::generated::{InFlight, LiveDelivery, RetainedDue, SentFromQueue};

use super::WireError;
use super::exactly_once::IncomingPublish;
use super::values::{packet_id, qos, retained_filter};
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::packet::PacketId;
use tidemill_core::retained::Position;
use tidemill_core::session::delivery::{OutgoingDelivery, Source};
use tidemill_core::session::in_flight as core;

/// Bytes of messages after which further deliveries from memory are left out, as if their host had died. All else is small,
/// and exactly once depends on it.
const LIVE_BYTES_MAX: usize = 16 << 20;

impl From<&core::InFlight> for InFlight {
    fn from(in_flight: &core::InFlight) -> Self {
        let outgoing = &in_flight.outgoing;
        let ids = |ids: &[PacketId]| ids.iter().map(|id| id.get().into()).collect();
        let mut bytes = 0;
        let live = outgoing.live.iter().take_while(|delivery| {
            bytes += delivery.message.bytes();
            bytes <= LIVE_BYTES_MAX
        });
        Self {
            received: ids(&in_flight.received),
            next_id: outgoing.next_id.get().into(),
            released: ids(&outgoing.released),
            queue: outgoing.queue.iter().map(Into::into).collect(),
            live: live.map(Into::into).collect(),
            incoming: in_flight
                .incoming
                .iter()
                .map(|(id, publish)| IncomingPublish::new(*id, publish))
                .collect(),
            retained: in_flight.retained.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<InFlight> for core::InFlight {
    type Error = WireError;

    fn try_from(in_flight: InFlight) -> Result<Self, WireError> {
        let ids = |ids: Vec<u32>| ids.into_iter().map(packet_id).collect::<Result<Vec<_>, _>>();
        Ok(Self {
            received: ids(in_flight.received)?,
            incoming: in_flight.incoming.into_iter().map(IncomingPublish::read).collect::<Result<_, _>>()?,
            outgoing: core::OutgoingInFlight {
                next_id: packet_id(in_flight.next_id)?,
                queue: in_flight.queue.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
                live: in_flight.live.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
                released: ids(in_flight.released)?,
            },
            retained: in_flight.retained.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        })
    }
}

impl From<&core::RetainedDue> for RetainedDue {
    fn from(due: &core::RetainedDue) -> Self {
        let (position, sent) = match &due.from {
            core::RetainedFrom::Start => (None, false),
            core::RetainedFrom::Position(position) => (Some(position.as_str().to_owned()), false),
            core::RetainedFrom::Sent => (None, true),
        };
        Self { filter: due.filter.as_str().to_owned(), position, sent }
    }
}

impl TryFrom<RetainedDue> for core::RetainedDue {
    type Error = WireError;

    fn try_from(due: RetainedDue) -> Result<Self, WireError> {
        let filter = retained_filter(due.filter)?;
        let from = match due.position {
            _ if due.sent => core::RetainedFrom::Sent,
            Some(text) => core::RetainedFrom::Position(Position::from_text(&text)),
            None => core::RetainedFrom::Start,
        };
        Ok(Self { filter, from })
    }
}

impl From<&core::SentFromQueue> for SentFromQueue {
    fn from(sent: &core::SentFromQueue) -> Self {
        Self { offset: sent.offset, packet_id: sent.packet_id.get().into(), qos: u32::from(sent.qos as u8) }
    }
}

impl TryFrom<SentFromQueue> for core::SentFromQueue {
    type Error = WireError;

    fn try_from(sent: SentFromQueue) -> Result<Self, WireError> {
        Ok(Self { offset: sent.offset, packet_id: packet_id(sent.packet_id)?, qos: qos(sent.qos)? })
    }
}

impl From<&OutgoingDelivery> for LiveDelivery {
    fn from(delivery: &OutgoingDelivery) -> Self {
        Self {
            packet_id: delivery.sent_as.map(|id| id.get().into()),
            qos: u32::from(delivery.qos as u8),
            retain: delivery.retain,
            identifiers: delivery.identifiers.as_deref().unwrap_or(&[]).to_vec(),
            message: delivery.message.encode(),
        }
    }
}

impl TryFrom<LiveDelivery> for OutgoingDelivery {
    type Error = WireError;

    fn try_from(delivery: LiveDelivery) -> Result<Self, WireError> {
        let identifiers = delivery.identifiers;
        Ok(Self {
            message: Arc::new(Message::decode(delivery.message)?),
            qos: qos(delivery.qos)?,
            retain: delivery.retain,
            identifiers: (!identifiers.is_empty()).then(|| identifiers.into()),
            source: Source::Live,
            sent_as: delivery.packet_id.map(packet_id).transpose()?,
            is_repeated: delivery.packet_id.is_some(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use tidemill_core::packet::QoS;

    #[test]
    fn however_much_is_in_flight_no_packet_id_is_left_out() {
        let id = |number| PacketId::new(number).unwrap();
        let all: Vec<_> = (1..=u16::MAX).map(id).collect();
        let sent =
            |id: &PacketId| core::SentFromQueue { offset: u64::MAX, packet_id: *id, qos: QoS::ExactlyOnce };
        for (received, released) in [(Vec::new(), Vec::new()), (all.clone(), all.clone())] {
            let queue = all.iter().map(sent).collect();
            let outgoing = core::OutgoingInFlight { next_id: id(9), queue, live: Vec::new(), released };
            let in_flight = core::InFlight { received, outgoing, ..core::InFlight::default() };

            let wire = InFlight::from(&in_flight);

            assert!(core::InFlight::try_from(wire) == Ok(in_flight));
        }
    }
}
