//! Converts the messages that the queues of a partition dispatch into deliveries. QoS 2 deliveries wait until their
//! packet IDs are stored.

use super::{Outbox, OwnedPartition};
use crate::attach::{Deliver, Delivery};
use crate::packet::{PacketId, QoS};
use crate::queue::partition::{HandOut, QueueSlot};
use crate::queue::receivers::ReceiverSlot;
use std::collections::BTreeMap;
use std::hash::BuildHasher;

/// What was handed out since the last call, for each receiver.
#[derive(Debug)]
pub(in crate::owner) struct HandedOut {
    pub(in crate::owner) at_qos_0: Vec<Deliver>,
    pub(in crate::owner) ready: Vec<Deliver>,
    /// At QoS 2, with packet ids that must be stored first.
    pub(in crate::owner) unstored: Vec<Deliver>,
}

type ByReceiver = BTreeMap<(QueueSlot, ReceiverSlot), Vec<Delivery>>;

impl<S: BuildHasher + Clone> OwnedPartition<S> {
    /// Takes what the queues hand out, and assigns packet ids to what is sent at QoS 2.
    pub(in crate::owner) fn take_handed_out(&mut self, outbox: &mut Outbox) -> HandedOut {
        let [mut at_qos_0, mut ready, mut unstored] = [const { ByReceiver::new() }; 3];
        while let Some(hand_out) = self.queues.poll_hand_out() {
            let to = (hand_out.slot, hand_out.receiver);
            if hand_out.interest.qos < QoS::ExactlyOnce {
                let list = if hand_out.interest.is_durable() { &mut ready } else { &mut at_qos_0 };
                list.entry(to).or_default().push(delivery(hand_out, None));
                continue;
            }
            let (partition, id_shift) = (self.partition, self.id_shift);
            let session = self.session_of_mut(hand_out.slot);
            let Some((given, to_store)) =
                session.and_then(|one| one.give_id(partition, hand_out.offset, id_shift))
            else {
                continue;
            };
            let delivery = delivery(hand_out, Some(given.packet_id));
            match to_store {
                None => ready.entry(to).or_default().push(delivery),
                Some((key, value)) => {
                    outbox.write(partition, key, Some(value));
                    unstored.entry(to).or_default().push(delivery);
                }
            }
        }
        HandedOut {
            at_qos_0: self.address(at_qos_0),
            ready: self.address(ready),
            unstored: self.address(unstored),
        }
    }

    fn address(&self, by_receiver: ByReceiver) -> Vec<Deliver> {
        let address = |((slot, receiver), deliveries)| {
            let receiver = self.queues.receiver(slot, receiver)?.clone();
            let queue = self.queues.id(slot)?.clone();
            Some(Deliver { receiver, queue, partition: self.partition, deliveries, others: Vec::new() })
        };
        by_receiver.into_iter().filter_map(address).collect()
    }
}

fn delivery(hand_out: HandOut, packet_id: Option<PacketId>) -> Delivery {
    let HandOut { offset, interest, redelivery, message, .. } = hand_out;
    Delivery {
        offset,
        qos: interest.qos,
        retain: interest.retain,
        redelivery,
        identifiers: interest.identifiers,
        packet_id,
        message,
    }
}
