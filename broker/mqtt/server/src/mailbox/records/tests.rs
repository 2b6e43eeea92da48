use super::*;
use crate::mailbox::{Flush, Kept, LiveDelivery, MailboxContext, MailboxLimits, OpenedClient, WriteBatch};
use std::num::NonZeroU16;
use std::sync::Arc;
use tidemill_codec::Encoder;
use tidemill_core::attach::DeliveriesDone;
use tidemill_core::packet::{AckKind, ReasonCode, Version};
use tidemill_core::session::timers::KeepAlive;
use tidemill_core::topic::TopicName;

/// A client with room for three messages in flight and one that waits. All its messages have the same publish time.
struct Client {
    mailbox: Arc<Mailbox>,
    metrics: Metrics,
    publish_time_ms: u64,
}

impl Client {
    fn new(version: Version) -> Self {
        let metrics = Metrics::new().unwrap();
        let limits = MailboxLimits { messages: 1, bytes: 1_000 }.into();
        let context = MailboxContext {
            limits,
            metrics: metrics.clone(),
            control: None,
            may_acknowledge: Box::new(|| true),
        };
        let mailbox = Mailbox::new(Arc::new(context), Flush::Probe(Arc::default()));
        mailbox.open(OpenedClient {
            client_id: "app".into(),
            encoder: Encoder::new(version, None),
            window: NonZeroU16::new(3).unwrap(),
            receive_maximum: 1,
            keep_alive: KeepAlive::of_connect(0, 0),
            kept: Kept::Nothing,
            topic_alias_maximum: 0,
        });
        Self { mailbox, metrics, publish_time_ms: unix_ms() - 2_000 }
    }

    fn message(&self, topic: &str, payload: u8) -> Arc<Message> {
        let empty = Message::clearing(TopicName::parse(topic).unwrap(), self.publish_time_ms);
        Arc::new(Message { payload: vec![payload].into(), ..empty })
    }

    fn deliver(&self, topic: &str, payload: u8, qos: QoS) -> MessageId {
        let (message, mut batch) = (&self.message(topic, payload), WriteBatch::begin(&self.metrics));
        self.mailbox.deliver(LiveDelivery { message, qos, retain: false, identifiers: None }, &mut batch);
        batch.finish();
        MessageId::of(message)
    }

    fn acknowledge(&self, kind: AckKind, packet_id: u16, reason: ReasonCode) {
        let (ack, mut batch) =
            (Ack::new(kind, PacketId::new(packet_id).unwrap(), reason), WriteBatch::begin(&self.metrics));
        self.mailbox.handle_ack(&ack, &mut batch, &mut DeliveriesDone::default()).unwrap();
        batch.finish();
    }

    fn last(&self, topic: &str) -> (MessageId, Outcome) {
        let delivery = self.mailbox.last_delivery(topic).record.unwrap();
        (delivery.id, delivery.outcome)
    }
}

#[test]
fn acknowledgments_in_any_order_apply_to_their_own_messages() {
    let client = Client::new(Version::V5);
    client.deliver("a", 0, QoS::AtLeastOnce);
    client.deliver("b", 0, QoS::ExactlyOnce);
    client.deliver("c", 0, QoS::AtLeastOnce);
    let outcomes = || ["a", "b", "c"].map(|topic| client.last(topic).1);

    for _ in 0..2 {
        client.acknowledge(AckKind::PubRec, 2, ReasonCode::SUCCESS);
        assert_eq!(outcomes(), [Outcome::InFlight, Outcome::Acknowledged, Outcome::InFlight]);
    }
    client.acknowledge(AckKind::PubAck, 3, ReasonCode::QUOTA_EXCEEDED);
    client.acknowledge(AckKind::PubAck, 1, ReasonCode::SUCCESS);
    assert_eq!(outcomes(), [Outcome::Acknowledged, Outcome::Acknowledged, Outcome::Rejected(0x97)]);

    let next = client.deliver("a", 1, QoS::AtLeastOnce);
    assert_eq!(client.last("a"), (next, Outcome::InFlight));
}

#[test]
fn the_backlog_does_not_hide_a_later_drop() {
    let client = Client::new(Version::V3_1_1);
    let [.., waiting] = [1, 2, 3, 4].map(|payload| client.deliver("t", payload, QoS::AtLeastOnce));
    assert_eq!(client.last("t"), (waiting, Outcome::Waiting));

    let [_, dropped] = [5, 6].map(|payload| client.deliver("t", payload, QoS::AtMostOnce));
    for packet_id in 1..=4 {
        client.acknowledge(AckKind::PubAck, packet_id, ReasonCode::SUCCESS);
        assert_eq!(client.last("t"), (dropped, Outcome::Dropped(DropReason::MailboxFull)));
    }
    let events = client.metrics.diagnostics().events.read("app").entries;
    assert_eq!(events.iter().map(|entry| entry.count).collect::<Vec<_>>(), [2]);
}

#[test]
fn outcomes_remain_after_the_connection_has_ended() {
    let client = Client::new(Version::V5);
    client.deliver("sent", 0, QoS::AtMostOnce);
    for topic in ["in flight", "in flight", "in flight", "waiting"] {
        client.deliver(topic, 0, QoS::AtLeastOnce);
    }

    client.mailbox.record_close();
    client.mailbox.end();
    client.deliver("late", 0, QoS::AtMostOnce);

    let stored =
        |topic| client.metrics.diagnostics().messages.last_delivery("app", topic).record.unwrap().outcome;
    assert_eq!(
        ["sent", "in flight", "waiting", "late"].map(stored),
        [
            Outcome::Sent,
            Outcome::ClosedInFlight,
            Outcome::ClosedWaiting,
            Outcome::Dropped(DropReason::NoConnection)
        ]
    );
}

#[test]
fn the_latency_histogram_counts_each_delivery_except_retained_messages() {
    let client = Client::new(Version::V5);
    let (message, mut batch) = (client.message("t", 0), WriteBatch::begin(&client.metrics));
    let delivery = LiveDelivery { message: &message, qos: QoS::AtMostOnce, retain: true, identifiers: None };

    assert!(client.mailbox.deliver_retained(delivery, &mut batch));
    assert!(client.mailbox.last_delivery("t").record.unwrap().is_replay);
    (0..3).for_each(|_| client.mailbox.deliver(delivery, &mut batch));
    batch.finish();

    let text = String::from_utf8(client.metrics.render().unwrap()).unwrap();
    assert!(text.contains("tidemill_delivery_seconds_count 3\n"), "{text}");
    assert!(text.contains("tidemill_delivery_seconds_bucket{le=\"1\"} 0\n"), "{text}");
    assert_eq!(Arc::strong_count(&message), 1);
}
