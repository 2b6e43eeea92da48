//! Requests and messages for the tests of the owner.

use super::parts::host;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::attach::{
    AttachRequest, Delivery, QueueId, SessionLifetime, SessionNumber, StoredSubscription,
};
use tidemill_core::message::Message;
use tidemill_core::packet::{PacketId, QoS, RetainHandling, SubscriptionOptions, Version};
use tidemill_core::partition::{Offset, QueueKind};
use tidemill_core::record::{Origin, Record};
use tidemill_core::topic::{SubscriptionTarget, TopicName};

/// Limit for everything a test waits for, so that it fails instead of hanging.
const WAIT: Duration = Duration::from_secs(20);

pub(crate) fn request(client_id: &str) -> AttachRequest {
    AttachRequest {
        client_id: client_id.into(),
        host: host(1),
        version: Version::V5,
        clean_start: false,
        lifetime: SessionLifetime::Persistent { expiry_secs: 3_600 },
        window: 100,
        user: None,
        connect_time_ms: None,
        will: None,
        identity: None,
    }
}

pub(crate) fn windowed(client_id: &str, window: u16) -> AttachRequest {
    AttachRequest { window, ..request(client_id) }
}

pub(crate) fn clean(client_id: &str) -> AttachRequest {
    AttachRequest { clean_start: true, lifetime: SessionLifetime::Clean, ..request(client_id) }
}

pub(crate) fn id(number: u16) -> PacketId {
    PacketId::new(number).unwrap()
}

pub(crate) fn numbers(range: std::ops::Range<u32>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

pub(crate) fn offsets(deliveries: &[Delivery]) -> Vec<Offset> {
    deliveries.iter().map(|delivery| delivery.offset).collect()
}

pub(crate) fn options(qos: QoS) -> SubscriptionOptions {
    SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::DoNotSend,
    }
}

/// `target` as a client writes it.
pub(crate) fn subscription(target: &str, options: SubscriptionOptions) -> StoredSubscription {
    let target = SubscriptionTarget::parse(&target.into()).unwrap();
    StoredSubscription { target, options, identifier: None }
}

pub(crate) fn message(topic: &str, payload: &str) -> Message {
    let topic = TopicName::parse(topic).unwrap();
    let payload = Bytes::copy_from_slice(payload.as_bytes());
    Message::new(topic, payload, QoS::AtLeastOnce, "publisher".into(), 0)
}

pub(crate) fn payloads(deliveries: &[Delivery]) -> Vec<String> {
    let text = |delivery: &Delivery| String::from_utf8(delivery.message.payload.to_vec()).unwrap();
    deliveries.iter().map(text).collect()
}

pub(crate) fn queue(client_id: &str, number: SessionNumber) -> QueueId {
    QueueId { kind: QueueKind::Session, name: client_id.into(), number }
}

pub(crate) fn record(message: Message) -> Record {
    let origin = Origin { member: host(7), producer: 1, sequence: 0 };
    Record { mark: false, origin, unique_id: None, message: Arc::new(message) }
}

pub(crate) async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT, future).await.expect("it happens in time")
}
