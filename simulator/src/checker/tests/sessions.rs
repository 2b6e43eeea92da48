//! The rules of the workload `sessions`: Clean Start, expiry, Subscription Identifiers and tenants.

use super::*;

impl Script {
    /// Reconnects client 1 with a persistent session.
    fn reconnect(&mut self, clean_start: bool, is_present: bool) -> ConnectionId {
        let id = self.connect(1, true);
        let connection = &mut self.history.connections[id];
        (connection.clean_start, connection.accepted) = (clean_start, Some((self.now, is_present)));
        id
    }

    /// Ends a connection that was in use until now, and lets time pass.
    fn stay_offline(&mut self, id: ConnectionId, ending: Ending, seconds: u64) {
        let connection = &mut self.history.connections[id];
        (connection.last_alive, connection.ended) = (self.now, Some((self.now, ending)));
        self.now += Duration::from_secs(seconds);
    }
}

#[test]
fn session_present_is_0_after_clean_start() {
    for (is_present, rule) in [(false, None), (true, Some("session"))] {
        let (mut script, _) = Script::with_subscriber(true, 1);
        script.reconnect(true, is_present);

        script.expect(rule);
    }
}

#[test]
fn only_a_failure_lets_a_persistent_session_survive_a_clean_session() {
    let (mut script, _) = Script::with_subscriber(true, 1);
    script.connect(1, false);
    let last = script.reconnect(false, false);
    script.expect(None);

    script.history.connections[last].accepted = Some((script.now, true));
    script.expect(Some("session"));

    script.history.faults.push((Fault::Crash, Time::ZERO..script.now));
    script.expect(None);
}

#[test]
fn clean_start_discards_subscriptions_and_messages() {
    let (mut script, _) = Script::with_subscriber(true, 1);
    let old = script.publish("a/1", 1);
    let subscriber = script.reconnect(true, false);
    let new = script.publish("a/1", 1);
    script.expect(None);

    script.deliver(subscriber, new, 1);
    script.expect(Some("delivery"));

    script.history.deliveries.clear();
    script.change(subscriber, "a/+", Some(1));
    script.deliver(subscriber, old, 1);
    script.expect(Some("session"));
}

#[test]
fn the_end_of_a_session_explains_only_the_loss_of_its_last_messages() {
    for (delivered, rule) in [(0, None), (1, Some("loss"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        let messages = [(); 2].map(|()| script.publish("a/1", 1));
        script.deliver(subscriber, messages[delivered], 1);
        script.reconnect(true, false);

        script.expect(rule);
    }
}

#[test]
fn an_unanswered_clean_start_has_only_one_outcome() {
    for (delivered, rule) in [(&[][..], None), (&[0, 1], None), (&[1], Some("loss"))] {
        let (mut script, _) = Script::with_subscriber(true, 1);
        let first = script.publish("a/1", 1);
        let unanswered = script.reconnect(true, false);
        script.history.connections[unanswered].accepted = None;
        let resumed = script.reconnect(false, true);
        let messages = [first, script.publish("a/1", 1)];
        delivered.iter().for_each(|index| script.deliver(resumed, messages[*index], 1));
        script.expect(rule);

        script.history.connections[unanswered].clean_start = false;
        script.expect((delivered.len() < 2).then_some("loss"));
    }
}

#[test]
fn a_session_expires_after_its_interval_offline() {
    for (seconds, is_present, rule) in [
        (5, true, None),
        (5, false, Some("session")),
        (10, true, None),
        (10, false, None),
        (20, true, Some("session")),
        (20, false, None),
    ] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        script.history.connections[subscriber].expiry = Duration::from_secs(10);
        script.now += Duration::from_mins(1);
        script.stay_offline(subscriber, Ending::Close, seconds);
        script.reconnect(false, is_present);
        script.expect(rule);

        script.history.clock_offsets_ms = vec![0, 7_000];
        script.expect(None);
    }
}

#[test]
fn a_fault_or_an_abandoned_socket_delays_the_expiry() {
    for (ending, fault, rule) in [
        (Ending::Close, None, Some("session")),
        (Ending::Close, Some(Fault::Crash), None),
        (Ending::Abandon, None, None),
    ] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        script.history.connections[subscriber].expiry = Duration::from_secs(10);
        script.history.faults.extend(fault.map(|fault| (fault, Time::ZERO..script.now)));
        script.stay_offline(subscriber, ending, 20);
        script.reconnect(false, true);

        script.expect(rule);
    }
}

#[test]
fn only_a_message_that_can_have_expired_may_be_missing() {
    for (expiry_secs, rule) in [(5, None), (20, Some("loss"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        let [first, second] = [(); 2].map(|()| script.publish("a/1", 1));
        script.history.messages[first].expiry_secs = Some(expiry_secs);
        script.stay_offline(subscriber, Ending::Close, 10);
        let resumed = script.connect(1, true);
        script.deliver(resumed, second, 1);

        script.expect(rule);
    }
}

#[test]
fn an_expired_message_arrives_only_if_it_can_have_been_in_flight() {
    for (offline_secs, expiry_secs, rule) in [(5, 20, None), (0, 5, None), (5, 5, Some("expiry"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        script.stay_offline(subscriber, Ending::Close, offline_secs);
        let message = script.publish("a/1", 1);
        script.history.messages[message].expiry_secs = Some(expiry_secs);
        script.now += Duration::from_secs(10);
        let resumed = script.connect(1, true);
        script.deliver(resumed, message, 1);

        script.expect(rule);
    }
}

#[test]
fn a_delivery_has_the_remaining_expiry_interval() {
    for (expiry_secs, rule) in [(Some(5), None), (Some(6), Some("expiry")), (None, Some("expiry"))] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        let message = script.publish("a/1", 1);
        script.history.messages[message].expiry_secs = Some(5);
        script.deliver(subscriber, message, 1);
        script.history.deliveries[0].properties = Some(Properties { expiry_secs, ..Properties::default() });

        script.expect(rule);
    }
}

#[test]
fn a_delivery_has_the_identifiers_of_the_matching_subscriptions() {
    for identifiers in [vec![3, 4], vec![3], vec![1, 3, 4], vec![2, 3, 4], vec![3, 4, 5]] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        for (filter, identifier) in [("b/1", 1), ("a/1", 2), ("a/1", 3), ("a/#", 4)] {
            script.change(subscriber, filter, Some(1)).identifier = Some(identifier);
        }
        let (message, rule) = (script.publish("a/1", 1), (identifiers != [3, 4]).then_some("identifier"));
        script.deliver(subscriber, message, 1);
        script.history.deliveries[0].properties = Some(Properties { identifiers, ..Properties::default() });

        script.expect(rule);
    }
}

#[test]
fn a_message_reaches_only_the_tenant_of_its_publisher() {
    for (tenant, is_delivered, rule) in [(0, true, None), (1, true, Some("tenant")), (1, false, None)] {
        let (mut script, subscriber) = Script::with_subscriber(true, 1);
        script.history.connections[0].tenant = Some(0);
        script.history.connections[subscriber].tenant = Some(tenant);
        let message = script.publish("a/1", 1);
        if is_delivered {
            script.deliver(subscriber, message, 1);
        }

        script.expect(rule);
    }
}
