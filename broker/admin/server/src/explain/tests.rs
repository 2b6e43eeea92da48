//! Cases that need exact times or incomplete records. `tests/mqtt/admin_explain.rs` stages each verdict with clients.

use super::decide::decide;
use super::evidence::{
    Connection, DeliveryReport, DurableQueue, Event, Evidence, QueueReport, Records, Subscription,
};
use super::near_miss::{Miss, compare};
use tidemill_core::topic::TopicName;
use tidemill_diagnostics::documents::MissingBroker;
use tidemill_diagnostics::documents::events::{ClientEvent, EventKind};
use tidemill_diagnostics::documents::explain::{self, Verdict};
use tidemill_diagnostics::messages::{Delivery, Lookup, MessageId, Outcome, Publish};

const ID: MessageId = MessageId { publish_time_ms: 1_000, fingerprint: 1 };

/// Broker `a` accepted a message at 1,000 ms. Broker `b` owns the client ID.
fn published() -> Evidence {
    let publish = Publish {
        id: ID,
        is_ambiguous: false,
        publisher: "p".into(),
        qos: 1,
        retain: false,
        payload_bytes: 1,
        expiry_secs: None,
        has_receivers: true,
        is_durable: true,
        has_store_failed: false,
    };
    let brokers = vec![
        Records { broker: "a".into(), publish: Some(publish), ..Records::default() },
        Records { broker: "b".into(), is_owner: true, ..Records::default() },
    ];
    Evidence { brokers, ..Evidence::new("c".into(), TopicName::parse("it's").unwrap(), None, 9_000) }
}

fn subscriptions() -> Vec<Subscription> {
    vec![Subscription { filter: "#".into(), qos: 1, ..Subscription::default() }]
}

fn event(time_ms: u64, kind: EventKind, change: impl FnOnce(&mut ClientEvent)) -> Event {
    let mut details = ClientEvent { kind, broker: "b".into(), ..ClientEvent::default() };
    change(&mut details);
    Event { first_ms: time_ms, last_ms: time_ms, details }
}

fn subscribed_at(time_ms: u64) -> Evidence {
    let mut evidence = published();
    evidence.brokers[1].connection =
        Some(Connection { since_ms: 10, subscriptions: subscriptions(), ..Connection::default() });
    evidence.brokers[1].events = vec![
        event(10, EventKind::Connected, |event| event.session_present = Some(false)),
        event(time_ms, EventKind::Subscribed, |event| (event.topic, event.qos) = (Some("#".into()), Some(1))),
    ];
    evidence
}

fn delivery(id: Option<MessageId>, complete_since_ms: u64) -> Vec<DeliveryReport> {
    let record =
        id.map(|id| Delivery { id, time_ms: 1_001, outcome: Outcome::Acknowledged, ..Delivery::default() });
    vec![DeliveryReport {
        broker: "b".into(),
        member: None,
        lookup: Lookup { record, complete_since_ms },
        acknowledged: None,
    }]
}

#[track_caller]
fn assert_unknown(mut evidence: Evidence, change: impl FnOnce(&mut Evidence), gap: &str) {
    assert_ne!(decide(&evidence).verdict, Verdict::Unknown);
    change(&mut evidence);
    let explanation = decide(&evidence);
    assert_eq!(explanation.verdict, Verdict::Unknown);
    assert!(explanation.gaps.concat().contains(gap), "{explanation:#?}");
    assert_eq!(explanation.trace_command.unwrap(), r"tidemill trace --filter='it'\''s'");
}

#[test]
fn an_absent_connection_is_reported_only_with_complete_records() {
    let missing = MissingBroker { broker: "c".into(), reason: "is unreachable".into() };
    assert_unknown(published(), |all| all.missing.push(missing), "c is unreachable");
    assert_unknown(published(), |all| all.departure = Some(("c".into(), 1_001)), "c left");
    assert_unknown(published(), |all| all.brokers[1].started_ms = 1_001, "b started");
    assert_unknown(published(), |all| all.brokers[1].is_owner = false, "partition");
}

#[test]
fn a_later_subscription_needs_a_known_order_and_the_start_of_the_session() {
    assert_eq!(decide(&subscribed_at(1_051)).verdict, Verdict::SubscribedLater);
    assert_unknown(subscribed_at(1_051), |all| *all = subscribed_at(1_050), "ambiguous");
    assert_unknown(subscribed_at(1_051), |all| all.brokers[1].events_since_ms = 11, "eventBytes");
}

#[test]
fn a_message_does_not_inherit_the_delivery_of_another_message() {
    let mut evidence = subscribed_at(20);
    for (id, verdict) in [
        (ID, Verdict::Delivered),
        (MessageId { fingerprint: 2, ..ID }, Verdict::Unknown),
        (MessageId { publish_time_ms: 999, ..ID }, Verdict::Unknown),
    ] {
        evidence.deliveries = delivery(Some(id), 0);
        assert_eq!(decide(&evidence).verdict, verdict);
    }
}

#[test]
fn a_drop_is_inferred_only_if_all_alternatives_are_excluded() {
    let dropped = || {
        let durable =
            Some(DurableQueue { is_complete: true, last_drops: vec![(1, 1_200)], ..DurableQueue::default() });
        Evidence { queues: vec![QueueReport { durable, ..QueueReport::default() }], ..subscribed_at(20) }
    };
    assert_eq!(decide(&dropped()).verdict, Verdict::Dropped);
    assert_unknown(dropped(), |all| all.deliveries = delivery(None, 1_001), "delivery records");
    assert_unknown(dropped(), |all| all.now_ms = 1_300, "in transit");
    assert_unknown(
        dropped(),
        |all| all.queues[0].durable.as_mut().unwrap().is_complete = false,
        "incomplete",
    );
    assert_unknown(
        dropped(),
        |all| all.brokers[0].publish.as_mut().unwrap().has_store_failed = true,
        "append",
    );
}

#[test]
fn a_delivery_after_a_takeover_names_both_addresses() {
    let mut evidence = Evidence { deliveries: delivery(Some(ID), 0), ..published() };
    evidence.brokers[1].events = [(1, EventKind::TakenOver), (2, EventKind::Connected)]
        .map(|(number, kind)| {
            event(number, kind, |event| {
                (event.connection, event.address) = (Some(number), Some(format!("192.0.2.{number}")))
            })
        })
        .into();
    assert!(decide(&evidence).summary.contains("192.0.2.2 took over the client ID from 192.0.2.1"));
}

#[test]
fn a_retained_message_can_have_been_delivered_before_a_restart() {
    let mut evidence = published();
    evidence.brokers[0].retained = evidence.brokers[0].publish.take();
    evidence.brokers[1].started_ms = 2_000;
    evidence.brokers[1].connection = Some(Connection { since_ms: 3_000, ..Connection::default() });
    let found = decide(&evidence);
    assert_eq!((found.verdict, found.outcome), (Verdict::NoSubscription, explain::Outcome::Unknown));
}

#[test]
fn a_message_published_during_the_request_does_not_hide_an_acknowledgment() {
    let mut evidence = Evidence { deliveries: delivery(None, 0), ..subscribed_at(20) };
    let record = |publish_time_ms, outcome| {
        Some(Delivery { id: MessageId { publish_time_ms, ..ID }, outcome, ..Delivery::default() })
    };
    evidence.deliveries[0].lookup.record = record(1_200, Outcome::InFlight);
    for (time_ms, verdict) in
        [(999, Verdict::Unacknowledged), (1_000, Verdict::Delivered), (1_100, Verdict::Delivered)]
    {
        evidence.deliveries[0].acknowledged = record(time_ms, Outcome::Acknowledged);
        assert_eq!(decide(&evidence).verdict, verdict);
    }
    evidence.departure = Some(("c".into(), 1_300));
    assert_eq!(decide(&evidence).verdict, Verdict::Unacknowledged);
}

#[test]
fn another_member_is_named_on_a_busy_topic() {
    let (mut evidence, filter) = (subscribed_at(20), "$share/g/#");
    evidence.brokers[1].events.pop();
    evidence.brokers[1].connection.as_mut().unwrap().subscriptions[0].filter = filter.into();
    evidence.queues =
        vec![QueueReport { group: Some(filter.into()), members: vec!["m".into()], ..QueueReport::default() }];
    for (publish_time_ms, verdict) in [(999, Verdict::Unknown), (1_001, Verdict::OtherMember)] {
        evidence.deliveries = delivery(Some(MessageId { publish_time_ms, ..ID }), 0);
        evidence.deliveries[0].member = Some("m".into());
        assert_eq!(decide(&evidence).verdict, verdict);
    }
}

#[test]
fn a_wrong_filter_is_reported_after_the_events_were_evicted() {
    let mut evidence = subscribed_at(20);
    let host = &mut evidence.brokers[1];
    (host.events, host.events_since_ms, host.connections_since_ms) = (Vec::new(), 2_000, 2_000);
    host.connection.as_mut().unwrap().subscriptions[0].filter = "It's".into();
    let found = decide(&evidence);
    assert!(
        found.summary.contains("letter case") && found.gaps.concat().contains("rejected SUBSCRIBE"),
        "{found:#?}"
    );
    assert_unknown(evidence, |all| all.deliveries = delivery(None, 1_001), "eventBytes");
}

#[test]
fn a_session_that_ends_after_the_publish_explains_an_unsent_message() {
    let mut evidence = subscribed_at(20);
    evidence.brokers[1].connection = Some(Connection { since_ms: 3_000, ..Connection::default() });
    evidence.brokers[1].session = Some(Vec::new());
    evidence.brokers[1].events.extend([
        event(2_000, EventKind::Closed, |event| event.connection = Some(1)),
        event(3_000, EventKind::Connected, |event| {
            (event.session_present, event.clean_start) = (Some(false), Some(true))
        }),
    ]);
    evidence.deliveries = delivery(Some(ID), 0);
    evidence.deliveries[0].lookup.record.as_mut().unwrap().outcome = Outcome::ClosedWaiting;
    assert_eq!(decide(&evidence).verdict, Verdict::Dropped);
    evidence.deliveries.clear();
    assert_eq!(decide(&evidence).verdict, Verdict::SessionReplaced);
    assert_unknown(evidence, |all| all.deliveries = delivery(None, 1_001), "delivery records");
}

#[test]
fn the_retain_flag_is_not_suggested_for_a_message_that_had_it() {
    for (bytes, expiry_secs, cause) in
        [(0, None, "empty payload"), (1, Some(1), "expired"), (1, Some(60), "not retained")]
    {
        let mut evidence = subscribed_at(5_000);
        let publish = evidence.brokers[0].publish.as_mut().unwrap();
        (publish.retain, publish.payload_bytes, publish.expiry_secs) = (true, bytes, expiry_secs);
        let found = decide(&evidence);
        assert!(found.summary.contains(cause) && !found.remedy.unwrap().contains("RETAIN"), "{cause}");
    }
}

#[test]
fn a_deleted_session_is_not_reported_as_a_wrong_client_id() {
    let mut evidence = published();
    evidence.brokers[1].events = vec![event(20, EventKind::Closed, |event| event.persistent = Some(true))];
    assert!(decide(&evidence).remedy.unwrap().contains("deleted the session"));
}

#[test]
fn the_last_disconnect_is_reported_after_another_broker_restarts() {
    let mut evidence = published();
    evidence.brokers[0].started_ms = 500;
    evidence.brokers[1].events = vec![
        event(10, EventKind::Rejected, |_| ()),
        event(20, EventKind::Closed, |event| event.reason = "keep-alive timeout".into()),
    ];
    let found = decide(&evidence);
    assert_eq!(found.verdict, Verdict::NotConnected);
    assert!(found.summary.contains("keep-alive") && found.gaps.concat().contains("a started"), "{found:#?}");
}

#[test]
fn near_misses_are_classified() {
    for (filter, miss) in [
        ("site/+/tür", None),
        ("other/#", None),
        ("site/7/window", None),
        ("site/+/TÜR", Some(Miss::Case)),
        ("site/7/tür\u{a0}", Some(Miss::Spaces)),
        ("site//7/tür/", Some(Miss::Slashes)),
        ("/Site/#", Some(Miss::Notation)),
        ("site/*", Some(Miss::Asterisk)),
        ("stie/#", Some(Miss::Character)),
        ("site/7/tur", Some(Miss::Character)),
        ("sites/#", Some(Miss::Character)),
        ("+/tür", Some(Miss::MissingLevel)),
        ("eu/site/#", Some(Miss::ExtraLevel)),
        ("site", Some(Miss::Parent)),
    ] {
        assert_eq!(compare(filter, "site/7/tür"), miss, "{filter}");
    }
}
