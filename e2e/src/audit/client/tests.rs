//! Passes the packets of a faulty broker to the clients.

use super::*;
use crate::audit::Plan;
use crate::audit::report::Report;
use crate::mosquitto::Endpoint;

/// The publisher and one subscriber of a load, connected and subscribed. The first message is sent.
struct Pair {
    publisher: Client,
    subscriber: Client,
    output: BytesMut,
}

impl Pair {
    fn new(subscriber: Kind, change: impl FnOnce(&mut Plan)) -> Self {
        let mut plan = Plan::every_kind(1);
        let find = |kind| plan.clients.iter().find(|client| client.kind() == kind).unwrap().clone();
        plan.clients = vec![find(Kind::Publisher), find(subscriber)];
        plan.pace = Pace::Every(Duration::ZERO);
        change(&mut plan);
        let world = Arc::new(World::new(vec![Endpoint::new("unused", 0)], plan, Stage::Running));
        let [mut publisher, mut subscriber] = [0, 1].map(|index| Client::new(Arc::clone(&world), index));
        let mut output = BytesMut::new();
        publisher.begin_connection(false, &mut output);
        subscriber.begin_connection(false, &mut output);
        subscriber.put_subscribes(0, &mut output);
        subscriber.handle_suback(1, Some(subscriber.profile.qos)).unwrap();
        publisher.put_messages(*world.phase.borrow(), &mut output);
        Self { publisher, subscriber, output }
    }

    /// Acknowledges the message with this packet ID, and drains the publisher.
    fn acknowledge(&mut self, packet_id: u16, reason: u8) {
        let kind = if self.publisher.profile.streams[0].qos == 1 { kind::PUBACK } else { kind::PUBREC };
        self.publisher.handle_acknowledgement(kind, packet_id, reason, &mut self.output);
        self.publisher
            .put_messages(Phase { round: 0, stage: Stage::Draining, frozen: None }, &mut self.output);
    }

    /// Delivers the first message after `change`.
    fn deliver(&mut self, change: impl FnOnce(&mut Arrival)) {
        let stream = self.publisher.profile.streams[0];
        let (topic, payload) = (stream.to_string(), stream::payload(0, 9)[..].into());
        let mut arrival =
            Arrival { topic, qos: stream.qos, retain: false, dup: false, packet_id: 1, payload };
        change(&mut arrival);
        self.subscriber.handle_publish(&arrival);
    }

    /// The names of the violations.
    fn violations(&self) -> Vec<String> {
        let name = |violation: Violation| format!("{violation:?}").split(' ').next().unwrap().to_owned();
        self.publisher.world.verdict().violations.into_iter().map(name).collect()
    }
}

#[test]
fn each_fault_after_a_complete_exchange_is_found() {
    let after = |fault: fn(&mut Pair)| {
        let mut pair = Pair::new(Kind::Persistent, |plan| plan.clients[1].receive_maximum = Some(1));
        pair.acknowledge(1, 0);
        pair.deliver(|_| {});
        fault(&mut pair);
        pair.violations()
    };

    assert_eq!(after(|_| {}), [""; 0]);
    assert_eq!(after(|pair| pair.deliver(|message| message.payload[15] ^= 1)), ["Damaged"]);
    assert_eq!(after(|pair| pair.deliver(|message| message.topic = "other".into())), ["Damaged"]);
    assert_eq!(after(|pair| pair.deliver(|_| {})), ["PacketIdTaken"]);
    assert_eq!(after(|pair| pair.deliver(|message| message.packet_id = 2)), ["BeyondReceiveMaximum"]);
    assert_eq!(after(|pair| pair.acknowledge(1, 0)), ["WrongAcknowledgement"]);
    assert_eq!(after(|pair| pair.subscriber.begin_connection(false, &mut pair.output)), ["SessionLost"]);
    assert_eq!(after(|pair| pair.publisher.begin_connection(true, &mut pair.output)), ["SessionFromNowhere"]);
}

#[test]
fn a_repeated_qos_2_message_needs_the_dup_flag() {
    let mut pair =
        Pair::new(Kind::Persistent, |plan| (plan.clients[0].streams[0].qos, plan.clients[1].qos) = (2, 2));
    pair.deliver(|_| {});
    pair.subscriber.begin_connection(true, &mut pair.output);

    pair.deliver(|_| {});

    assert_eq!(pair.violations(), ["NotMarkedDup", "NeverAcknowledged"]);
}

#[test]
fn a_rejected_message_is_a_violation_unless_the_load_measures_outages() {
    let mut strict = Pair::new(Kind::Persistent, |plan| plan.measures_outages = false);
    strict.acknowledge(1, 0x97);
    assert_eq!(strict.violations(), ["WrongAcknowledgement"]);

    let mut pair = Pair::new(Kind::Persistent, |_| {});
    pair.acknowledge(1, 0x97);
    assert_eq!(pair.violations(), ["NeverAcknowledged"]);
    pair.acknowledge(2, 0);
    assert_eq!(pair.violations(), ["Lost"]);
    pair.deliver(|_| {});
    assert_eq!(pair.violations(), [""; 0]);
}

#[test]
fn a_clean_subscriber_may_miss_a_message_only_if_it_is_disconnected_or_has_qos_0() {
    let [mut pair, mut at_qos_0] = [Kind::CleanQos1, Kind::CleanQos0].map(|kind| Pair::new(kind, |_| {}));
    pair.acknowledge(1, 0);
    at_qos_0.acknowledge(1, 0);

    let while_connected = Report::of(&pair.subscriber.world);
    pair.subscriber.end_connection(Some(&anyhow::anyhow!("closed")));
    let afterwards = Report::of(&pair.subscriber.world);

    assert!(while_connected.conclude("fault", "time", |_, _| true).is_err());
    assert!(afterwards.conclude("fault", "time", |_, kind| kind == Kind::CleanQos1).is_ok());
    assert!(afterwards.conclude("fault", "time", |_, _| false).is_err());
    assert_eq!(at_qos_0.violations(), [""; 0]);
}
