//! Subscriptions and messages of the tests.

use super::*;
use crate::attach::{ConnectionEpoch, SessionNumber};
use crate::member::OwnerEpoch;
use crate::packet::{QoS, RetainHandling, SubscriptionOptions};
use crate::partition::QueueKind;
use crate::queue::IN_FLIGHT_BYTES;
use crate::queue::progress::ReceiverStart;
use crate::queue::subscription::Subscription;
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::LazyLock;

pub(super) type Queues = PartitionQueues<BuildHasherDefault<DefaultHasher>>;

pub(crate) fn id(name: &str) -> QueueId {
    QueueId { kind: QueueKind::Session, name: name.into(), number: SessionNumber(1) }
}

pub(crate) fn filter(text: &str) -> TopicFilter {
    TopicFilter::parse(text).unwrap()
}

pub(crate) fn subscription(start: Offset, end: Option<Offset>) -> Subscription {
    let options = SubscriptionOptions {
        qos: QoS::AtLeastOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    Subscription { options, identifier: None, start, end }
}

/// The `connection`-th connection of a client.
pub(super) fn connection(client_id: &'static str, connection: u32) -> ReceiverId {
    let connection = ConnectionEpoch { owner: OwnerEpoch(1), counter: connection };
    ReceiverId { client_id: ByteString::from_static(client_id), connection }
}

/// The first connection of the client `c`.
pub(super) fn c() -> &'static ReceiverId {
    static C: LazyLock<ReceiverId> = LazyLock::new(|| connection("c", 1));
    &C
}

/// `c` as a receiver.
pub(super) fn receiver(window: u16, in_flight: &[Offset]) -> ReceiverStart<'_> {
    ReceiverStart { id: c(), window, done: &[], in_flight }
}

pub(crate) fn message(topic: &str) -> Arc<Message> {
    message_of(topic, 0)
}

pub(super) fn message_of(topic: &str, payload_bytes: usize) -> Arc<Message> {
    const PAYLOAD: &[u8] = &[0; 2 * IN_FLIGHT_BYTES];
    let topic = TopicName::parse(topic).unwrap();
    let payload = Bytes::from_static(&PAYLOAD[..payload_bytes]);
    Arc::new(Message::new(topic, payload, QoS::AtLeastOnce, "p".into(), 0))
}

pub(super) fn handed_out(queues: &mut Queues) -> Vec<(QueueSlot, Offset, bool)> {
    std::iter::from_fn(|| queues.poll_hand_out())
        .map(|hand_out| (hand_out.slot, hand_out.offset, hand_out.redelivery))
        .collect()
}
