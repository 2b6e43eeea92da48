//! Subscriptions: when they are answered, and which messages they get.

use super::values::{message, options, payloads, request, subscription, windowed};
use super::world::{GROUP, World};
use futures::FutureExt;
use std::sync::atomic::Ordering;
use tidemill_cluster_api::OwnerSideExt;
use tidemill_core::attach::{AttachRequest, OwnerError, SubscribeRequest};
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, ReasonCode, SubscriptionOptions};
use tidemill_core::state::key::StateKey;
use tidemill_store::{Capabilities, Log};

#[tokio::test]
async fn a_closed_gate_is_a_failure_and_leaves_nothing() {
    let world = World::new().await;
    let client = world.attach(request("c")).await.unwrap();
    world.routes.is_closed.store(true, Ordering::SeqCst);
    let asked =
        vec![subscription("a", options(QoS::AtLeastOnce)), subscription("b", options(QoS::AtMostOnce))];

    assert_eq!(world.subscribe(&client, asked).await, Err(OwnerError::Unavailable));

    world.until(|| world.routes.filters().is_empty()).await;
    let (_world, client) = world.crash_and_resume(2, "c").await;
    assert_eq!(client.grant.subscriptions, []);
}

#[tokio::test]
async fn a_closed_gate_keeps_the_subscription_that_was_there() {
    let world = World::new().await;
    let client = world.subscriber("c", "a").await;
    world.routes.is_closed.store(true, Ordering::SeqCst);

    let reasons = world.subscribe(&client, vec![subscription("a", options(QoS::ExactlyOnce))]).await;
    assert_eq!(reasons, Err(OwnerError::Unavailable));

    let mut twice = super::values::message("a", "m");
    twice.qos = QoS::ExactlyOnce;
    world.publish(twice).await;
    assert_eq!(world.deliveries(&client, 1).await[0].qos, QoS::AtLeastOnce);
}

#[tokio::test]
async fn a_change_stays_although_nobody_receives_its_response() {
    for is_behind in [false, true] {
        let world = World::new().await;
        let window = if is_behind { 1 } else { 100 };
        let client = world.attach(AttachRequest { window, ..request("c") }).await.unwrap();
        let asked = |qos| vec![subscription("a", options(qos))];
        world.subscribe(&client, asked(QoS::AtLeastOnce)).await.unwrap();
        world.publish_numbers(0..3).await;
        world.until(|| world.metrics.records_read.get() == 3).await;

        let (client_id, connection) = (client.id.clone(), client.grant.connection);
        let request_0 = SubscribeRequest { client_id, connection, subscriptions: asked(QoS::AtMostOnce) };
        assert!(world.owner.call(GROUP, request_0).now_or_never().is_none(), "nobody waits for the answer");
        // The changes of a client run in order.
        world.unsubscribe(&client, "other").await.unwrap();

        let client = world.attach(request("c")).await.unwrap();
        assert_eq!(client.grant.subscriptions[0].options.qos, QoS::AtMostOnce, "behind: {is_behind}");
        assert_eq!(payloads(&world.deliveries(&client, 3).await), ["0", "1", "2"]);
    }
}

#[tokio::test]
async fn what_was_published_before_the_subscribe_is_not_delivered() {
    let world = World::new().await;
    let other = world.subscriber("other", "a").await;
    world.publish_text("a", "before").await;
    // The second filter must be in the same partition, so the same client subscribes to it.
    world.subscribe(&other, vec![subscription("+", options(QoS::AtLeastOnce))]).await.unwrap();
    world.publish_text("a", "after").await;

    assert_eq!(payloads(&world.deliveries(&other, 2).await), ["before", "after"], "once for each queue");
}

#[tokio::test]
async fn after_unsubscribing_the_backlog_is_still_delivered_and_nothing_later() {
    let world = World::new().await;
    let client = world.attach(windowed("c", 1)).await.unwrap();
    let both = ["a", "b"].map(|filter| subscription(filter, options(QoS::AtLeastOnce)));
    world.subscribe(&client, both.to_vec()).await.unwrap();
    world.publish_texts(&["1", "2", "3"]).await;
    world.until(|| world.metrics.records_read.get() == 3).await;

    let reasons = world.unsubscribe(&client, "a").await.unwrap();
    assert_eq!(reasons, [ReasonCode::SUCCESS]);
    assert_eq!(world.unsubscribe(&client, "a").await.unwrap(), [ReasonCode::NO_SUBSCRIPTION_EXISTED]);
    assert_eq!(world.routes.filters(), ["b"]);
    world.publish_text("b", "4").await;

    for count in 1..=4 {
        let deliveries = world.deliveries(&client, count).await;
        world.ack(&client, vec![deliveries[count - 1].offset]);
    }
    assert_eq!(payloads(&world.deliveries(&client, 4).await), ["1", "2", "3", "4"]);
    world.stop().await;
    let left = world.state().await.into_iter().filter(|entry| entry.key.starts_with(&[1, 1])).count();
    assert_eq!(left, 1, "the ended subscription is gone when its backlog is");
}

#[tokio::test]
async fn a_subscribe_after_an_unsubscribe_keeps_the_backlog_and_skips_the_messages_in_between() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let world = World::new().await;
        let client = world.attach(windowed("c", 1)).await.unwrap();
        let both = ["a", "b"].map(|filter| subscription(filter, options(QoS::AtLeastOnce)));
        world.subscribe(&client, both.to_vec()).await.unwrap();
        let partition = world.publish_text("a", "1").await[0].0;
        world.publish_text("a", "2").await;
        world.until(|| world.metrics.records_read.get() == 2).await;

        world.unsubscribe(&client, "a").await.unwrap();
        world.try_append(partition, message("a", "for another session")).await.unwrap();
        world.subscribe(&client, vec![subscription("a", options(qos))]).await.unwrap();
        world.publish_text(if qos == QoS::AtMostOnce { "b" } else { "a" }, "3").await;

        for (index, expected) in ["1", "2", "3"].into_iter().enumerate() {
            let deliveries = world.deliveries(&client, index + 1).await;
            assert_eq!(payloads(&deliveries)[index], expected);
            world.ack(&client, vec![deliveries[index].offset]);
        }
    }
}

#[tokio::test]
async fn each_message_has_the_qos_of_its_offset_also_after_a_crash() {
    let world = World::new().await;
    let client = world.attach(windowed("c", 1)).await.unwrap();
    for (qos, text) in [(1, "1"), (1, "2"), (0, "now"), (2, "3"), (0, "now"), (1, "4")] {
        world
            .subscribe(&client, vec![subscription("a", options(QoS::from_number(qos).unwrap()))])
            .await
            .unwrap();
        let mut exactly_once = message("a", text);
        exactly_once.qos = QoS::ExactlyOnce;
        world.publish(exactly_once).await;
    }
    assert_eq!(payloads(&world.deliveries(&client, 3).await).iter().filter(|text| *text == "now").count(), 2);

    let (world, client) = world.crash_and_resume(2, "c").await;

    let mut backlog = world.deliveries(&client, 4).await;
    backlog.sort_by_key(|delivery| delivery.offset);
    assert_eq!(payloads(&backlog), ["1", "2", "3", "4"]);
    assert_eq!(backlog.iter().map(|delivery| delivery.qos as u8).collect::<Vec<_>>(), [1, 1, 2, 1]);
}

#[tokio::test]
async fn deliveries_at_qos_0_wait_in_the_log_while_the_link_is_congested() {
    let world = World::new().await;
    let client = world.subscriber_with(request("c"), "a", QoS::AtMostOnce).await;
    world.publish_text("a", "1").await;
    world.deliveries(&client, 1).await;
    world.hosts.is_congested.send_replace(true);

    world.publish_texts(&["2", "3"]).await;
    world.until(|| world.hosts.is_congested.receiver_count() > 0).await;
    assert_eq!(world.delivered_count(&client), 1);

    world.hosts.is_congested.send_replace(false);
    assert_eq!(payloads(&world.deliveries(&client, 3).await), ["1", "2", "3"]);
}

#[tokio::test]
async fn no_local_does_not_apply_to_the_backlog_from_before_it() {
    let world = World::new().await;
    let client = world.subscriber_with(windowed("c", 1), "a", QoS::AtLeastOnce).await;
    let publish_own = |text| world.publish(Message { publisher: "c".into(), ..message("a", text) });
    publish_own("1").await;
    publish_own("2").await;

    let no_local = SubscriptionOptions { no_local: true, ..options(QoS::AtLeastOnce) };
    world.subscribe(&client, vec![subscription("a", no_local)]).await.unwrap();
    publish_own("own").await;
    world.publish_text("a", "3").await;

    assert_eq!(payloads(&world.receive_all(&client, 3).await), ["1", "2", "3"]);
}

#[tokio::test]
async fn a_log_that_can_report_a_stale_end_is_probed_before_a_subscription_ends() {
    let world = World::new().await;
    world.log.set_capabilities(Capabilities { reuses_offsets: true, ..Capabilities::SHARED });
    let client = world.subscriber("c", "a").await;
    let (partition, offset) = world.publish_text("a", "1").await[0];

    world.subscribe(&client, vec![subscription("a", options(QoS::AtLeastOnce))]).await.unwrap();
    assert_eq!(world.log.end_offset(partition).await.unwrap(), offset + 1, "nothing ends");

    world.unsubscribe(&client, "a").await.unwrap();
    assert!(world.log.end_offset(partition).await.unwrap() > offset + 1);
}

#[tokio::test]
async fn routes_go_with_the_last_queue_of_a_filter() {
    let world = World::new().await;
    let clients = [world.subscriber("c", "a").await, world.subscriber("d", "a").await];
    let filters = world.routes.filters().len();

    for client in &clients {
        assert!(!world.routes.filters().is_empty());
        world.unsubscribe(client, "a").await.unwrap();
    }

    assert!((1..=2).contains(&filters), "one for each partition");
    assert!(world.routes.filters().is_empty());
}

#[tokio::test]
async fn more_subscriptions_than_allowed_are_refused_one_by_one() {
    let world = World::new().await;
    let client = world.attach(request("c")).await.unwrap();
    let many: Vec<_> =
        (0..101).map(|number| subscription(&number.to_string(), options(QoS::AtLeastOnce))).collect();

    let reasons = world.subscribe(&client, many).await.unwrap();

    assert_eq!(reasons.iter().filter(|reason| **reason == ReasonCode::GRANTED_QOS_1).count(), 100);
    assert_eq!(reasons.last(), Some(&ReasonCode::QUOTA_EXCEEDED));
}

#[tokio::test]
async fn operations_of_one_client_take_effect_in_the_order_they_were_sent() {
    let world = World::new().await;
    let client = world.attach(request("c")).await.unwrap();

    for _ in 0..20 {
        let asked = vec![subscription("a", options(QoS::AtLeastOnce))];
        let (granted, ended) = tokio::join!(world.subscribe(&client, asked), world.unsubscribe(&client, "a"));
        assert_eq!(granted.unwrap(), [ReasonCode::GRANTED_QOS_1]);
        assert_eq!(ended.unwrap(), [ReasonCode::SUCCESS]);
    }

    assert!(world.routes.filters().is_empty());
}

#[tokio::test]
async fn what_makes_a_key_that_no_store_takes_is_refused_and_stops_nobody() {
    let world = World::new().await;
    let refused = world.attach(request(&"c".repeat(60_000))).await;
    let client = world.attach(request("long")).await.unwrap();

    let reasons = world
        .subscribe(
            &client,
            vec![
                subscription(&"f".repeat(60_500), options(QoS::AtLeastOnce)),
                subscription("short", options(QoS::AtLeastOnce)),
            ],
        )
        .await
        .unwrap();

    assert!(matches!(refused, Err(OwnerError::QuotaExceeded)));
    assert_eq!(reasons, [ReasonCode::QUOTA_EXCEEDED, ReasonCode::GRANTED_QOS_1]);
    let longest = world.state().await.into_iter().map(|entry| entry.key.len()).max();
    assert!(longest.is_some_and(|bytes| bytes <= tidemill_store::state::KEY_BYTES_MAX));
}

/// MQTT-3.8.4-4: replacing a subscription loses no message that was published before.
#[tokio::test]
async fn lowering_a_subscription_to_qos_0_loses_nothing_that_was_published_before() {
    let world = World::new().await;
    let client = world.subscriber_with(windowed("c", 1), "a", QoS::AtLeastOnce).await;
    world.publish_texts(&["1", "2", "3"]).await;

    let lowered = vec![subscription("a", options(QoS::AtMostOnce))];
    assert_eq!(world.subscribe(&client, lowered).await.unwrap(), [ReasonCode::SUCCESS]);

    let first = world.deliveries(&client, 1).await;
    world.ack(&client, vec![first[0].offset]);
    world.deliveries(&client, 2).await;
    world.stored().await;
    let (world, client) = world.crash_and_resume(2, "c").await;
    assert_eq!(client.grant.subscriptions, [subscription("a", options(QoS::AtMostOnce))]);
    assert_eq!(payloads(&world.deliveries(&client, 2).await), ["2", "3"]);
}

#[tokio::test]
async fn a_change_is_not_applied_after_a_takeover() {
    let world = World::new().await;
    let client = world.attach(request("c")).await.unwrap();
    world.routes.is_held.send_replace(true);
    let mut subscribing =
        Box::pin(world.subscribe(&client, vec![subscription("a", options(QoS::AtLeastOnce))]));
    assert!(futures::poll!(&mut subscribing).is_pending());
    world.until(|| world.routes.filters() == ["a"]).await;

    let next = world.attach(request("c")).await.unwrap();
    world.routes.is_held.send_replace(false);

    assert_eq!(subscribing.await, Err(OwnerError::TakenOver));
    assert_eq!(next.grant.subscriptions, []);
    world.until(|| world.routes.filters().is_empty()).await;
}

#[tokio::test]
async fn a_shared_subscription_is_kept_with_the_session_and_brings_nothing_to_its_queue() {
    let world = World::new().await;
    let client = world.attach(request("c")).await.unwrap();
    let exactly_once = options(QoS::ExactlyOnce);
    let asked = vec![
        subscription("$share/g/a/#", exactly_once),
        subscription("$queue/a", options(QoS::AtLeastOnce)),
        subscription("b", options(QoS::AtLeastOnce)),
    ];

    let reasons = world.subscribe(&client, asked).await.unwrap();

    assert_eq!(reasons, [ReasonCode::GRANTED_QOS_2, ReasonCode::GRANTED_QOS_1, ReasonCode::GRANTED_QOS_1]);
    assert_eq!(world.routes.filters(), ["b"], "no durable route for a shared filter");
    // Appended for "b" and offered to the queue, whose only subscription is "b".
    world.publish_text("b", "by the queue").await;
    assert_eq!(payloads(&world.deliveries(&client, 1).await), ["by the queue"]);

    let (world, client) = world.crash_and_resume(2, "c").await;
    let kept = |client: &super::world::Client| -> Vec<(String, QoS)> {
        client.grant.subscriptions.iter().map(|one| (one.target.to_string(), one.options.qos)).collect()
    };
    let shared = |text: &str, qos| (text.to_owned(), qos);
    assert_eq!(
        kept(&client),
        [
            shared("b", QoS::AtLeastOnce),
            shared("$share/$queue/a", QoS::AtLeastOnce),
            shared("$share/g/a/#", QoS::ExactlyOnce)
        ]
    );
    assert_eq!(world.unsubscribe(&client, "$share/$queue/a").await.unwrap(), [ReasonCode::SUCCESS]);
    let not_there = [ReasonCode::NO_SUBSCRIPTION_EXISTED];
    assert_eq!(world.unsubscribe(&client, "$queue/a").await.unwrap(), not_there);
    assert_eq!(world.unsubscribe(&client, "a/#").await.unwrap(), not_there, "only the group has it");

    let (world, client) = world.crash_and_resume(3, "c").await;
    assert_eq!(kept(&client).len(), 2);
    let renewed = world.attach(AttachRequest { clean_start: true, ..request("c") }).await.unwrap();
    world.detach(&renewed).await;
    world.stop().await;
    let keys = world.keys().await;
    assert!(
        !keys.iter().any(|key| matches!(key, StateKey::Subscription { .. })),
        "they end with the session"
    );
}
