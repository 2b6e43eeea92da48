//! The frames that are sent for each message: deliveries of queues, forwards to live receivers, and their
//! acknowledgements. A record travels in the format of the log.

use super::{WireError, narrow};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use tidemill_core::attach as core;
use tidemill_core::attach::{ConnectionEpoch, QueueId, ReceiverId, SessionNumber};
use tidemill_core::member::OwnerEpoch;
use tidemill_core::packet::{PacketId, QoS};
use tidemill_core::partition::{Partition, QueueKind};
use tidemill_core::record::Record;
use tidemill_core::topic::TopicFilter;

/// A message for the subscribers that the receiver serves from memory.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Forward {
    /// Counts the forwards above QoS 0 between two incarnations, from 1. It is 0 for QoS 0.
    #[prost(uint64, tag = "1")]
    pub sequence: u64,
    /// In the versioned record encoding of the message log.
    /// The sequence of its origin is the version of a retained message plus 1, or 0 for any other message.
    #[prost(bytes = "bytes", tag = "2")]
    pub record: Bytes,
    /// Shared subscriptions of which one member at the receiver gets the message.
    #[prost(string, repeated, tag = "3")]
    pub groups: Vec<String>,
}

/// The receiver has queued all forwards up to this sequence.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ForwardAck {
    #[prost(uint64, tag = "1")]
    pub up_to: u64,
}

/// The first frame on the data lane. It lets the receiver detect missed forwards.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Resume {
    /// The last numbered forward that was sent or abandoned before this link.
    #[prost(uint64, tag = "1")]
    pub last_forward_sent: u64,
}

/// A [`QueueId`] and its partition.
#[derive(Clone, PartialEq, Message)]
struct Queue {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(fixed64, tag = "3")]
    number: u64,
    #[prost(uint32, tag = "4")]
    partition: u32,
}

impl Queue {
    fn new(queue: &QueueId, partition: Partition) -> Self {
        let (kind, name) = (queue.kind as u32, queue.name.to_string());
        Self { kind, name, number: queue.number.0, partition: partition.0.into() }
    }

    fn read(self) -> Result<(QueueId, Partition), WireError> {
        let kind = QueueKind::from_number(narrow(self.kind, "queue kind")?)
            .ok_or(WireError::Value { field: "queue kind", value: self.kind.into() })?;
        let queue = QueueId { kind, name: self.name.into(), number: SessionNumber(self.number) };
        Ok((queue, Partition(narrow(self.partition, "partition")?)))
    }
}

/// A [`ReceiverId`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct Receiver {
    #[prost(string, tag = "1")]
    client_id: String,
    #[prost(uint32, tag = "2")]
    owner_epoch: u32,
    #[prost(uint32, tag = "3")]
    counter: u32,
}

impl Receiver {
    pub(super) fn new(client_id: &str, connection: ConnectionEpoch) -> Self {
        Self { client_id: client_id.to_owned(), owner_epoch: connection.owner.0, counter: connection.counter }
    }

    pub(super) fn read(self) -> ReceiverId {
        let connection = ConnectionEpoch { owner: OwnerEpoch(self.owner_epoch), counter: self.counter };
        ReceiverId { client_id: self.client_id.into(), connection }
    }
}

/// A [`core::Deliver`].
#[derive(Clone, PartialEq, Message)]
pub struct Deliver {
    #[prost(message, required, tag = "1")]
    queue: Queue,
    #[prost(message, required, tag = "2")]
    receiver: Receiver,
    #[prost(message, repeated, tag = "3")]
    deliveries: Vec<Delivery>,
    #[prost(message, repeated, tag = "4")]
    others: Vec<OtherSession>,
}

#[derive(Clone, PartialEq, Message)]
struct OtherSession {
    #[prost(message, required, tag = "1")]
    receiver: Receiver,
    #[prost(fixed64, tag = "2")]
    number: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Delivery {
    #[prost(uint64, tag = "1")]
    offset: u64,
    #[prost(uint32, tag = "2")]
    qos: u32,
    #[prost(bool, tag = "3")]
    retain: bool,
    #[prost(bool, tag = "4")]
    redelivery: bool,
    #[prost(uint32, repeated, tag = "5")]
    identifiers: Vec<u32>,
    #[prost(bytes = "bytes", tag = "6")]
    record: Bytes,
    #[prost(uint32, optional, tag = "7")]
    packet_id: Option<u32>,
}

impl From<&core::Deliver> for Deliver {
    fn from(core::Deliver { receiver, queue, partition, deliveries, others }: &core::Deliver) -> Self {
        let deliveries = deliveries.iter().map(|delivery| Delivery {
            offset: delivery.offset,
            qos: delivery.qos as u32,
            retain: delivery.retain,
            redelivery: delivery.redelivery,
            identifiers: delivery.identifiers.clone(),
            record: Record::outside_log(Arc::clone(&delivery.message)).encode(),
            packet_id: delivery.packet_id.map(|id| id.get().into()),
        });
        let encode = |id: &ReceiverId| Receiver::new(&id.client_id, id.connection);
        let others = others
            .iter()
            .map(|(id, number)| OtherSession { receiver: encode(id), number: number.0 })
            .collect();
        Self {
            queue: Queue::new(queue, *partition),
            receiver: encode(receiver),
            deliveries: deliveries.collect(),
            others,
        }
    }
}

impl TryFrom<Deliver> for core::Deliver {
    type Error = WireError;

    fn try_from(Deliver { queue, receiver, deliveries, others }: Deliver) -> Result<Self, WireError> {
        let deliveries = deliveries.into_iter().map(|delivery| {
            Ok(core::Delivery {
                offset: delivery.offset,
                qos: QoS::from_number(narrow(delivery.qos, "qos")?)
                    .ok_or(WireError::Value { field: "qos", value: delivery.qos.into() })?,
                retain: delivery.retain,
                redelivery: delivery.redelivery,
                identifiers: delivery.identifiers,
                packet_id: delivery.packet_id.map(packet_id).transpose()?,
                message: Record::decode(delivery.record)?.message,
            })
        });
        let deliveries = deliveries.collect::<Result<_, WireError>>()?;
        let (queue, partition) = queue.read()?;
        let others = others.into_iter().map(|one| (one.receiver.read(), SessionNumber(one.number))).collect();
        Ok(Self { receiver: receiver.read(), queue, partition, deliveries, others })
    }
}

/// A [`core::Acked`].
#[derive(Clone, PartialEq, Message)]
pub(super) struct Acked {
    #[prost(message, required, tag = "1")]
    queue: Queue,
    #[prost(message, required, tag = "2")]
    receiver: Receiver,
    #[prost(uint64, repeated, tag = "3")]
    finished: Vec<u64>,
    #[prost(uint64, repeated, tag = "4")]
    received: Vec<u64>,
    #[prost(uint32, repeated, tag = "5")]
    completed: Vec<u32>,
    #[prost(string, repeated, tag = "6")]
    retained: Vec<String>,
    #[prost(uint32, optional, tag = "7")]
    other_load: Option<u32>,
}

impl Acked {
    pub(super) fn new(core::Acked { receiver, queue, partition, done }: &core::Acked) -> Self {
        Self {
            queue: Queue::new(queue, *partition),
            receiver: Receiver::new(&receiver.client_id, receiver.connection),
            finished: done.finished.clone(),
            received: done.received.clone(),
            completed: numbers(&done.completed),
            retained: done.retained.iter().map(|filter| filter.as_str().to_owned()).collect(),
            other_load: done.other_load.map(Into::into),
        }
    }

    pub(super) fn read(self) -> Result<core::Acked, WireError> {
        let done = core::DeliveriesDone {
            finished: self.finished,
            received: self.received,
            completed: packet_ids(self.completed)?,
            retained: self.retained.into_iter().map(TopicFilter::parse).collect::<Result<_, _>>()?,
            other_load: self.other_load.map(|load| narrow(load, "other_load")).transpose()?,
        };
        let (queue, partition) = self.queue.read()?;
        Ok(core::Acked { receiver: self.receiver.read(), queue, partition, done })
    }
}

/// A [`core::Release`]. The data lane keeps the frame in order with the deliveries.
#[derive(Clone, PartialEq, Message)]
pub struct Release {
    #[prost(message, required, tag = "1")]
    receiver: Receiver,
    #[prost(uint32, repeated, tag = "2")]
    packet_ids: Vec<u32>,
}

impl From<&core::Release> for Release {
    fn from(core::Release { receiver, packet_ids }: &core::Release) -> Self {
        Self {
            receiver: Receiver::new(&receiver.client_id, receiver.connection),
            packet_ids: numbers(packet_ids),
        }
    }
}

impl TryFrom<Release> for core::Release {
    type Error = WireError;

    fn try_from(release: Release) -> Result<Self, WireError> {
        Ok(Self { receiver: release.receiver.read(), packet_ids: packet_ids(release.packet_ids)? })
    }
}

pub(super) fn numbers(packet_ids: &[PacketId]) -> Vec<u32> {
    packet_ids.iter().map(|id| id.get().into()).collect()
}

pub(super) fn packet_ids(numbers: Vec<u32>) -> Result<Vec<PacketId>, WireError> {
    numbers.into_iter().map(packet_id).collect()
}

pub(super) fn packet_id(number: u32) -> Result<PacketId, WireError> {
    PacketId::new(narrow(number, "packet_id")?).ok_or(WireError::Value { field: "packet_id", value: 0 })
}
