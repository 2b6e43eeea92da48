//! Each rule accepts a correct history, and rejects it after one change.

mod sessions;

use super::*;
use crate::faults::Fault;
use crate::history::{
    Change, Connection, ConnectionId, Delivery, Message, MessageId, Options, Properties, push,
};
use crate::routes::SHARED;

const WITH_FAILURES: Conditions = Conditions { has_failures: true, queue_limit: None, final_readers: 0 };

/// Each step takes a millisecond.
#[derive(Default)]
struct Script {
    history: History,
    now: Time,
}

impl Script {
    /// Returns the connection of client 1, which has subscribed to `a/+`. Client 0 publishes on connection 0.
    fn with_subscriber(is_persistent: bool, qos: u8) -> (Self, ConnectionId) {
        let mut script = Self::default();
        script.connect(0, true);
        let subscriber = script.connect(1, is_persistent);
        script.change(subscriber, "a/+", Some(qos));
        (script, subscriber)
    }

    fn tick(&mut self) -> Time {
        self.now += Duration::from_millis(1);
        self.now
    }

    /// Ends the previous connection of the client.
    fn connect(&mut self, client: usize, is_persistent: bool) -> ConnectionId {
        let opened = self.tick();
        let previous = self.history.connections.iter_mut().rfind(|connection| connection.client == client);
        let has_session =
            previous.map(|previous| previous.ended.get_or_insert((opened, Ending::Close))).is_some();
        let accepted = Some((self.tick(), has_session && is_persistent));
        let connection = Connection {
            client,
            tenant: None,
            is_persistent,
            clean_start: !is_persistent,
            expiry: Duration::from_hours(is_persistent.into()),
            keep_alive: Duration::from_mins(1),
            broker: 0,
            has_will: false,
            reports_session: true,
            opened,
            accepted,
            last_alive: opened,
            ended: None,
        };
        push(&mut self.history.connections, connection)
    }

    fn change(&mut self, connection: ConnectionId, filter: &'static str, qos: Option<u8>) -> &mut Change {
        let options = qos.map(|qos| Options { qos, no_local: false });
        let change = Change {
            connection,
            filter,
            options,
            identifier: None,
            sent: self.tick(),
            response: Some((self.tick(), qos)),
        };
        self.history.changes.push_mut(change)
    }

    fn publish(&mut self, topic: &'static str, qos: u8) -> MessageId {
        let (sent, acknowledged, retain) =
            (self.tick(), (qos > 0).then(|| self.tick()), RETAINED_TOPICS.contains(&topic));
        push(
            &mut self.history.messages,
            Message {
                connection: 0,
                topic,
                qos,
                retain,
                expiry_secs: None,
                sent,
                retries: Vec::new(),
                acknowledged,
            },
        )
    }

    fn deliver(&mut self, connection: ConnectionId, id: MessageId, qos: u8) {
        let (retain, time) = (self.history.messages[id].retain, self.tick());
        self.history.deliveries.push(Delivery {
            connection,
            content: Content::Message(id),
            qos,
            retain,
            properties: None,
            time,
        });
    }

    /// The name of the broken rule.
    fn verdict(&self, conditions: Conditions) -> Option<String> {
        let violation = check(&self.history, conditions).err()?;
        Some(violation.explain(&self.history).split(':').next()?.to_owned())
    }

    #[track_caller]
    fn expect(&self, rule: Option<&str>) {
        assert_eq!(self.verdict(Conditions::default()).as_deref(), rule);
    }
}

#[test]
fn a_persistent_session_must_receive_what_was_acknowledged_before_its_unsubscribe() {
    let (mut script, subscriber) = Script::with_subscriber(true, 1);
    let message = script.publish("a/1", 1);
    script.change(subscriber, "a/+", None);
    script.publish("a/1", 1);
    script.expect(Some("loss"));

    script.deliver(subscriber, message, 1);
    script.expect(None);
}

#[test]
fn a_message_that_overlaps_a_change_can_arrive_or_not() {
    let (mut script, subscriber) = Script::with_subscriber(true, 1);
    let message = script.publish("a/1", 1);
    script.change(subscriber, "a/+", None);
    script.history.messages[message].acknowledged = Some(script.tick());
    script.expect(None);

    script.deliver(subscriber, message, 1);
    script.expect(None);
}

#[test]
fn an_unanswered_unsubscribe_has_only_one_outcome() {
    let (mut script, subscriber) = Script::with_subscriber(true, 1);
    script.change(subscriber, "a/+", None).response = None;
    let first = script.publish("a/1", 1);
    let resumed = script.connect(1, true);
    let second = script.publish("a/1", 1);
    script.expect(None);

    script.deliver(resumed, second, 1);
    assert!(script.verdict(WITH_FAILURES).is_some());

    script.history.deliveries.clear();
    script.deliver(resumed, first, 1);
    script.deliver(resumed, second, 1);
    script.expect(None);
}

#[test]
fn a_clean_session_misses_a_message_only_if_nothing_follows_on_its_connection() {
    let (mut script, subscriber) = Script::with_subscriber(false, 1);
    let [_, second] = [(); 2].map(|()| script.publish("a/1", 1));
    script.expect(Some("gap"));

    script.connect(1, false);
    script.expect(None);

    script.deliver(subscriber, second, 1);
    script.expect(Some("gap"));
}

#[test]
fn a_qos_0_delivery_is_required_only_without_failures() {
    let (mut script, _) = Script::with_subscriber(true, 0);
    script.publish("a/1", 1);

    script.expect(Some("gap"));
    assert_eq!(script.verdict(WITH_FAILURES), None);
}

#[test]
fn the_timeout_of_a_slow_link_explains_only_the_gaps_of_its_time() {
    let seconds = Duration::from_secs;
    for (sent, timeout, rule) in
        [(11, 12, None), (9, 12, Some("gap")), (18, 12, Some("gap")), (11, 9, Some("gap"))]
    {
        let (mut script, _) = Script::with_subscriber(false, 0);
        script.history.faults.push((Fault::SlowPeerLink, seconds(10)..seconds(20)));
        script.history.link_timeouts.push(seconds(timeout));
        script.now = seconds(sent);
        script.publish("a/1", 1);

        script.expect(rule);
    }
}

#[test]
fn a_reconnect_explains_a_duplicate_only_at_qos_1() {
    for (qos, rule) in [(0, Some("duplicate")), (1, None), (2, Some("duplicate"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 2);
        let message = script.publish("a/1", qos);
        script.deliver(subscriber, message, qos);
        let resumed = script.connect(1, true);
        script.deliver(resumed, message, qos);

        assert_eq!(script.verdict(WITH_FAILURES).as_deref(), rule);
    }
}

#[test]
fn messages_of_one_publisher_and_topic_must_be_in_order() {
    for (topic, rule) in [("a/1", Some("order")), ("a/2", None)] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        let (first, second) = (script.publish("a/1", 1), script.publish(topic, 1));
        script.deliver(subscriber, second, 1);
        script.deliver(subscriber, first, 1);

        script.expect(rule);
    }
}

#[test]
fn a_delivery_needs_a_subscription_with_its_qos() {
    for (topic, qos, rule) in [("a/1", 1, None), ("a/1", 2, Some("delivery")), ("b/1", 1, Some("delivery"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        let message = script.publish(topic, 2);
        script.deliver(subscriber, message, qos);

        script.expect(rule);
    }
}

#[test]
fn only_a_disconnect_packet_explains_a_drop_at_the_queue_limit() {
    for (ending, rule) in [(Ending::Disconnect, None), (Ending::Close, Some("loss"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        let [_, second, third] = [(); 3].map(|()| script.publish("a/1", 1));
        script.history.connections[subscriber].ended = Some((script.tick(), ending));
        let resumed = script.connect(1, true);
        script.deliver(resumed, second, 1);
        script.deliver(resumed, third, 1);

        assert_eq!(script.verdict(Conditions { queue_limit: Some(2), ..WITH_FAILURES }).as_deref(), rule);
    }
}

#[test]
fn an_unanswered_connection_can_take_over_the_next_one_and_then_disconnect() {
    for (code, rule) in [(0x8E, None), (0x88, Some("loss"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        script.history.connections[subscriber].ended = Some((script.tick(), Ending::Close));
        let unanswered = script.connect(1, true);
        script.history.connections[unanswered].accepted = None;
        script.history.connections[unanswered].ended = Some((script.tick(), Ending::Disconnect));
        let next = script.connect(1, true);
        script.history.connections[next].ended = Some((script.tick(), Ending::ByBroker(Some(code))));
        let [_, second, third] = [(); 3].map(|()| script.publish("a/1", 1));
        let resumed = script.connect(1, true);
        script.deliver(resumed, second, 1);
        script.deliver(resumed, third, 1);

        assert_eq!(script.verdict(Conditions { queue_limit: Some(2), ..WITH_FAILURES }).as_deref(), rule);
    }
}

#[test]
fn a_retry_can_be_late_only_if_the_queue_can_have_dropped_the_first_attempt() {
    for (limit, rule) in [(2, None), (10, Some("order"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        let [first, second] = [(); 2].map(|()| script.publish("a/1", 1));
        script.history.connections[subscriber].ended = Some((script.tick(), Ending::Disconnect));
        let resumed = script.connect(1, true);
        let (retried, acknowledged) = (script.tick(), Some(script.tick()));
        for message in &mut script.history.messages {
            (message.retries, message.acknowledged) = (vec![(retried, 0)], acknowledged);
        }
        script.deliver(resumed, second, 1);
        script.deliver(resumed, first, 1);

        let conditions = Conditions { queue_limit: Some(limit), ..WITH_FAILURES };
        assert_eq!(script.verdict(conditions).as_deref(), rule);
    }
}

#[test]
fn a_connected_queue_drops_only_above_ten_times_its_limit() {
    for (count, rule) in [(10, Some("loss")), (11, None)] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        let burst: Vec<_> = (0..count).map(|_| script.publish("a/1", 1)).collect();
        burst[1..].iter().for_each(|id| script.deliver(subscriber, *id, 1));
        let acknowledged = Some(script.tick());
        script.history.messages.iter_mut().for_each(|message| message.acknowledged = acknowledged);

        assert_eq!(script.verdict(Conditions { queue_limit: Some(1), ..WITH_FAILURES }).as_deref(), rule);
    }
}

#[test]
fn older_messages_of_a_burst_do_not_explain_a_drop() {
    let conditions = Conditions { queue_limit: Some(3), ..WITH_FAILURES };
    for (lost, rule) in [(0, None), (3, Some("loss"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        let burst = [(); 4].map(|()| script.publish("a/1", 1));
        script.history.connections[subscriber].ended = Some((script.tick(), Ending::Disconnect));

        let acknowledged = Some(script.tick());
        script.history.messages.iter_mut().for_each(|message| message.acknowledged = acknowledged);
        let resumed = script.connect(1, true);
        burst.into_iter().filter(|id| *id != lost).for_each(|id| script.deliver(resumed, id, 1));

        assert_eq!(script.verdict(conditions).as_deref(), rule);
    }
}

#[test]
fn only_a_fault_explains_a_slow_reconnect() {
    let (mut script, _) = Script::with_subscriber(true, 1);
    let resumed = script.connect(1, true);
    script.history.connections[resumed].accepted = Some((script.now + RESUME_TIME, true));
    script.expect(Some("latency"));

    script.history.faults.push((Fault::SlowProduce, Time::ZERO..script.now));
    script.expect(None);
}

#[test]
fn a_session_must_be_present_and_know_its_subscriptions() {
    let (mut script, _) = Script::with_subscriber(true, 1);
    let resumed = script.connect(1, true);
    script.expect(None);

    let change = script.change(resumed, "a/+", None);
    change.response = Some((change.sent, Some(0x11)));
    script.expect(Some("session"));

    script.history.changes.pop();
    script.history.connections[resumed].accepted = Some((script.tick(), false));
    script.expect(Some("session"));
}

#[test]
fn brokers_may_not_read_far_more_records_than_they_deliver() {
    let (mut script, _) = Script::with_subscriber(true, 1);
    script.publish("b/1", 1);

    let verdicts = [10, 1_000_000].map(|records| check_reads(&script.history, records).is_ok());

    assert_eq!(verdicts, [true, false]);
}

#[test]
fn requests_must_end() {
    let (mut script, subscriber) = Script::with_subscriber(true, 1);
    let message = script.publish("b/1", 1);
    script.history.messages[message].acknowledged = None;
    script.expect(Some("liveness"));

    script.history.messages.clear();
    script.change(subscriber, "b/1", Some(1)).response = None;
    script.expect(Some("liveness"));
}

#[test]
fn one_member_must_receive_a_message_of_a_shared_subscription() {
    let (mut script, subscriber) = Script::with_subscriber(true, 1);
    script.change(subscriber, SHARED.filter, Some(1));
    let message = script.publish(SHARED.topic, 1);
    script.expect(Some("loss"));

    script.deliver(subscriber, message, 1);
    script.expect(None);
}

#[test]
fn a_will_follows_a_lost_connection_and_no_disconnect() {
    for (ending, is_published) in
        [Ending::Close, Ending::Disconnect].into_iter().flat_map(|ending| [(ending, false), (ending, true)])
    {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        script.change(subscriber, WILL_FILTER, Some(1));
        let (id, time) = (script.connect(2, false), script.tick());
        (script.history.connections[id].has_will, script.history.connections[id].ended) =
            (true, Some((time, ending)));
        script.now += 2 * READ_TIME;
        script.connect(2, false);
        let will = Delivery {
            connection: subscriber,
            content: Content::Will(id),
            qos: 1,
            retain: false,
            properties: None,
            time,
        };
        script.history.deliveries.extend(is_published.then_some(will));

        script.expect((is_published != (ending == Ending::Close)).then_some("will"));
    }
}

#[test]
fn the_newest_acknowledged_message_is_retained() {
    let (mut script, _) = Script::with_subscriber(true, 1);
    let [older, newer] = [(); 2].map(|()| script.publish(RETAINED_TOPICS[0], 1));
    let reader = script.connect(2, false);
    script.change(reader, RETAINED_FILTER, Some(1));
    script.deliver(reader, older, 1);
    script.expect(Some("retained"));

    script.deliver(reader, newer, 1);
    script.expect(None);
}

#[test]
fn a_retried_publish_can_replace_only_the_retained_message_of_another_publisher() {
    let mut script = Script::default();
    let [_, other, reader] = [0, 1, 2].map(|client| script.connect(client, false));
    let [older, newer] = [(); 2].map(|()| script.publish(RETAINED_TOPICS[0], 1));
    let retried = script.history.messages[older].sent;
    script.history.messages[older].retries.push((retried, 0));
    script.change(reader, RETAINED_FILTER, Some(1));
    script.deliver(reader, older, 1);
    script.expect(Some("retained"));

    script.history.messages[newer].connection = other;
    script.expect(None);
}
