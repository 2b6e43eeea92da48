//! Each quota of a tenant, with its verdict.

use crate::admin_explain::advance_clock;
use crate::admin_users::login;
use crate::client::publish;
use crate::steps::Endpoint;
use crate::tenants::{go_offline, session, user};
use crate::worlds::{World, in_both_worlds};
use tidemill_core::packet::{Connect, Packet};

in_both_worlds!(
    connections_count_on_all_brokers,
    a_resumed_session_is_not_counted_again,
    retained_bytes_are_freed_with_their_messages,
    a_queue_has_the_limits_of_its_tenant,
    a_client_of_a_tenant_is_found_without_its_prefix,
    a_rate_delays_only_its_tenant
);

/// Returns the logins of the limited tenant `a` and of the unlimited tenant `b`.
async fn start(quotas: &str) -> (World, Connect, Connect) {
    let tenants = format!(
        "[{{name: a, quotas: {{{quotas}}}, queue: {{ageSecs: 600, messages: 2}}}}, {{name: b, isolated: false}}]"
    );
    let world =
        World::start_with(&format!("auth: {{storedUsers: true, anonymous: true}}\ntenants: {tenants}")).await;
    let (a, b) = (user(&world, "a/u").await, user(&world, "b/u").await);
    (world, a, b)
}

async fn expect_verdict(world: &World, client: &str, topic: &str, verdict: &str) {
    world
        .get_until(&format!("/v1/explain?client=$t/a/{client}&topic=$t/a/{topic}"), |found| {
            found["verdict"] == verdict
        })
        .await;
}

async fn connections_count_on_all_brokers() {
    let (world, a, b) = start("connections: 3, connectionsPerUser: 2").await;
    let (second, named) =
        (user(&world, "a/v").await, |id: &str| Connect { client_id: id.into(), ..a.clone() });
    let (mut first, _replaced) = (world.enter(named("1")).await, world.enter(named("2")).await);
    assert_eq!(world.answer(named("3")).await, 0x97);
    let _others = (world.enter(second.clone()).await, world.enter(b).await);
    assert_eq!(world.answer(second).await, 0x97);
    let _takeover = world.enter(named("2")).await;
    world.get_until("/v1/tenants", |list| list["tenants"][0]["connections"] == 3).await;
    assert_eq!(world.get("/v1/clients?tenant=b").await["clients"].as_array().unwrap().len(), 1);
    advance_clock().await;
    first.put("t").await;
    expect_verdict(&world, "3", "t", "connectionQuota").await;
    first.leave().await;
    world.until_gone("$t/a/1").await;
    world.enter(named("3")).await;
    assert_eq!(
        world.counted(r#"tidemill_tenant_quota_exceeded_total{quota="connectionsPerUser",tenant="a"}"#),
        1
    );
}

async fn a_resumed_session_is_not_counted_again() {
    let (world, a, _) = start("sessions: 2").await;
    for id in ["1", "2", "1"] {
        go_offline(&world, session(id, &a), "x").await;
    }
    assert_eq!(world.answer(session("3", &a)).await, 0x97);
    advance_clock().await;
    world.enter(a.clone()).await.put("t").await;
    expect_verdict(&world, "3", "t", "sessionQuota").await;
    world.request("DELETE", "/v1/sessions/$t/a/2", None).await;
    world.enter(session("3", &a)).await;
    world.get_until("/v1/tenants", |list| list["tenants"][0]["sessions"] == 2).await;
}

async fn retained_bytes_are_freed_with_their_messages() {
    let (world, a, b) = start("retainedBytes: 3000").await;
    let (mut client, mut stored) = (world.enter(a).await, 0);
    while client.put_with(&format!("t/{stored}"), true).await != 0x97 {
        stored += 1;
        assert!(stored < 30);
    }
    expect_verdict(&world, "c", &format!("t/{stored}"), "retainedQuota").await;
    assert_eq!([client.put_with("t/0", true).await, world.enter(b).await.put_with("t", true).await], [0, 0]);
    for number in 0..stored {
        world.request("DELETE", &format!("/v1/retained/$t/a/t/{number}"), None).await;
    }
    world.get_until("/v1/tenants", |list| list["tenants"][0]["retainedBytes"] == 0).await;
}

async fn a_queue_has_the_limits_of_its_tenant() {
    let (world, a, b) = start("").await;
    go_offline(&world, session("c", &a), "t/#").await;
    world.reader(session("c", &b), "t/#").await.leave().await;
    advance_clock().await;
    for login in [&a, &b] {
        let mut publisher = world.enter(login.clone()).await;
        for topic in ["t/1", "t/2", "t/3"] {
            publisher.put(topic).await;
        }
    }
    expect_verdict(&world, "c", "t/1", "queueQuota").await;
    let explanation = world.get("/v1/explain?client=$t/a/c&topic=$t/a/t/1").await;
    assert!(!explanation["losses"].to_string().contains("sessions.queue"), "{explanation}");
    for path in ["/v1/overview", "/v1/events?client=$t/a/c"] {
        world.get_until(path, |found| found.to_string().contains("tenants[].queue.messages")).await;
    }
    for (login, first) in [(&a, "t/2"), (&b, "t/1")] {
        assert_eq!(world.enter(session("c", login)).await.next_topic().await, first);
    }
}

async fn a_client_of_a_tenant_is_found_without_its_prefix() {
    let (world, a, _) = start("").await;
    go_offline(&world, session("s1", &a), "cmd/#").await;
    world.enter(a).await.put("cmd/s1").await;
    advance_clock().await;
    for id in ["unrelated", "s1"] {
        assert_eq!(world.answer(session(id, &login("a/u", "wrong"))).await, 0x86);
    }
    expect_verdict(&world, "s1", "cmd/s1", "queued").await;

    for (query, verdict, text) in [
        ("client=s1&topic=cmd/s1", "unknown", "exists in the tenant a"),
        ("client=$t/a/s1&topic=cmd/s1", "queued", r#""s1" from 127.0.0.1 was rejected"#),
        ("client=backend&topic=cmd/s1", "nothingPublished", r#""$t/a/cmd/s1""#),
    ] {
        let found = world.get(&format!("/v1/explain?{query}")).await;
        let summary = found["summary"].as_str().unwrap();
        assert!(found["verdict"] == verdict && summary.contains(text), "{found:#}");
        assert!(!summary.contains("unrelated"), "{summary}");
    }
}

async fn a_rate_delays_only_its_tenant() {
    let (world, a, b) = start("publishesPerSecond: 10").await;
    let (mut subscriber, mut publisher) = (world.enter(a.clone()).await, world.enter(a).await);
    subscriber.ask_for("t/#").await;
    let burst = || (0..2_000).map(|number| Packet::Publish(publish(&format!("t/{number}"), b"", None)));
    publisher.send_together(burst()).await;
    let mut other = world.enter(b).await;
    other.send_together(burst()).await;
    other.put("last").await;
    expect_verdict(&world, "c", "t/1999", "rateQuota").await;
    for number in 0..15 {
        assert_eq!(subscriber.next_topic().await, format!("t/{number}"));
    }
    assert_eq!(world.counted(r#"tidemill_tenant_publishes_total{tenant="b"}"#), 2_001);
}
