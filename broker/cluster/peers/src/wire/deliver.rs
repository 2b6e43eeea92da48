//! Messages on the wire: deliveries of queues, forwards to live receivers, and their acknowledgements. A record travels
//! in the format of the log.

pub use super::generated::{Acked, Deliver, Delivery, Forward, ForwardAck, Queue, Receiver, Resume};

use super::values::{packet_id, qos, retained_filter};
use super::{WireError, narrow, required};
use std::sync::Arc;
use tidemill_core::attach as core;
use tidemill_core::attach::{QueueId, ReceiverId, SessionNumber};
use tidemill_core::partition::{Partition, QueueKind};
use tidemill_core::record::Record;

impl From<&QueueId> for Queue {
    fn from(queue: &QueueId) -> Self {
        Self { kind: u32::from(queue.kind as u8), name: queue.name.to_string(), number: queue.number.0 }
    }
}

impl TryFrom<Queue> for QueueId {
    type Error = WireError;

    fn try_from(queue: Queue) -> Result<Self, WireError> {
        let kind = QueueKind::from_number(narrow::<u8>(queue.kind, "queue kind")?)
            .ok_or(WireError::Value { field: "queue kind", value: queue.kind.into() })?;
        Ok(Self { kind, name: queue.name.into(), number: SessionNumber(queue.number) })
    }
}

impl From<&ReceiverId> for Receiver {
    fn from(receiver: &ReceiverId) -> Self {
        Self { client_id: receiver.client_id.to_string(), connection: Some(receiver.connection.into()) }
    }
}

impl TryFrom<Receiver> for ReceiverId {
    type Error = WireError;

    fn try_from(receiver: Receiver) -> Result<Self, WireError> {
        let connection = required(receiver.connection, "connection")?.into();
        Ok(Self { client_id: receiver.client_id.into(), connection })
    }
}

impl From<&core::Deliver> for Deliver {
    fn from(deliver: &core::Deliver) -> Self {
        Self {
            queue: Some((&deliver.queue).into()),
            partition: deliver.partition.0.into(),
            receiver: Some((&deliver.receiver).into()),
            deliveries: deliver
                .deliveries
                .iter()
                .map(|delivery| Delivery {
                    offset: delivery.offset,
                    qos: u32::from(delivery.qos as u8),
                    retain: delivery.retain,
                    redelivery: delivery.redelivery,
                    identifiers: delivery.identifiers.clone(),
                    record: Record::outside_log(Arc::clone(&delivery.message)).encode(),
                    packet_id: delivery.packet_id.map(|id| id.get().into()),
                })
                .collect(),
        }
    }
}

impl TryFrom<Deliver> for core::Deliver {
    type Error = WireError;

    fn try_from(deliver: Deliver) -> Result<Self, WireError> {
        let deliveries = deliver.deliveries.into_iter().map(|delivery| {
            Ok(core::Delivery {
                offset: delivery.offset,
                qos: qos(delivery.qos)?,
                retain: delivery.retain,
                redelivery: delivery.redelivery,
                identifiers: delivery.identifiers,
                packet_id: delivery.packet_id.map(packet_id).transpose()?,
                message: Record::decode(delivery.record)?.message,
            })
        });
        Ok(Self {
            queue: required(deliver.queue, "queue")?.try_into()?,
            partition: Partition(narrow(deliver.partition, "partition")?),
            receiver: required(deliver.receiver, "receiver")?.try_into()?,
            deliveries: deliveries.collect::<Result<_, WireError>>()?,
        })
    }
}

impl From<&core::Acked> for Acked {
    fn from(acked: &core::Acked) -> Self {
        Self {
            queue: Some((&acked.queue).into()),
            partition: acked.partition.0.into(),
            receiver: Some((&acked.receiver).into()),
            other_load: acked.done.other_load.map(Into::into),
            finished: acked.done.finished.clone(),
            received: acked.done.received.clone(),
            completed: acked.done.completed.iter().map(|id| id.get().into()).collect(),
            retained: acked.done.retained.iter().map(|filter| filter.as_str().to_owned()).collect(),
        }
    }
}

impl TryFrom<Acked> for core::Acked {
    type Error = WireError;

    fn try_from(acked: Acked) -> Result<Self, WireError> {
        Ok(Self {
            queue: required(acked.queue, "queue")?.try_into()?,
            partition: Partition(narrow(acked.partition, "partition")?),
            receiver: required(acked.receiver, "receiver")?.try_into()?,
            done: core::DeliveriesDone {
                other_load: acked.other_load.map(|load| narrow(load, "other_load")).transpose()?,
                finished: acked.finished,
                received: acked.received,
                completed: acked.completed.into_iter().map(packet_id).collect::<Result<_, _>>()?,
                retained: acked.retained.into_iter().map(retained_filter).collect::<Result<_, _>>()?,
            },
        })
    }
}
