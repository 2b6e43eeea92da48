//! `/v1/explain`: real clients stage each verdict, on one broker and on three.

use crate::client::{Client, connect, options, publish};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use crate::worlds::{World, in_both_worlds, until};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tidemill_core::packet::QoS::{AtLeastOnce, AtMostOnce};
use tidemill_core::packet::{
    AckKind, Connect, Disconnect, Packet, PublishPacket, PublishProperties, ReasonCode, RetainHandling,
    SubscribeEntry, SubscriptionOptions, Version,
};
use tidemill_runtime::clock::unix_ms;

in_both_worlds!(
    nothing_was_published,
    the_acl_rule_is_named,
    the_login_was_rejected,
    the_client_was_offline,
    the_session_was_lost,
    no_subscription_applied,
    a_delivery_is_followed_to_its_acknowledgment,
    a_retained_message_is_followed,
    a_full_queue_drops_its_oldest_message,
    other_limits_are_named,
    an_old_message_is_dropped,
    a_shared_subscription_selects_one_member,
    a_former_member_is_explained,
    evicted_records_give_no_verdict,
    earlier_losses_are_listed,
    rejections_and_similar_client_ids_are_suggested,
    a_deleted_session_is_recorded,
);

struct Stage {
    world: World,
    publisher: Client,
}

fn clean(id: &str) -> Connect {
    connect(Version::V5, id)
}

fn persistent(id: &str) -> Connect {
    Connect { clean_start: false, session_expiry_secs: Some(600), ..clean(id) }
}

/// Lets the clock advance beyond the 50 ms in which the order of events is ambiguous.
pub(crate) async fn advance_clock() {
    let start_ms = unix_ms();
    until(|| unix_ms() > start_ms + 51).await;
}

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::with_suffix(".yaml").unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

fn states(explanation: &Value) -> Vec<&str> {
    explanation["links"].as_array().unwrap().iter().map(|link| link["state"].as_str().unwrap()).collect()
}

impl Stage {
    async fn start(yaml: &str) -> Self {
        Self::on(World::start_with(yaml).await, clean("publisher")).await
    }

    async fn on(world: World, publisher: Connect) -> Self {
        Self { publisher: Client::connect_with(world.address(), publisher).await.0, world }
    }

    async fn connect(&self, connect: Connect) -> Client {
        Client::connect_with(self.world.address(), connect).await.0
    }

    async fn subscribe(&self, connect: Connect, filter: &str) -> Client {
        self.subscribe_with(connect, filter, options(AtLeastOnce)).await
    }

    async fn subscribe_with(&self, connect: Connect, filter: &str, options: SubscriptionOptions) -> Client {
        let mut client = self.connect(connect).await;
        client.subscribe_with(vec![SubscribeEntry { filter: filter.into(), options }], None).await;
        client
    }

    async fn subscribe_and_leave(&self, connect: Connect, filter: &str) {
        let id = connect.client_id.clone();
        self.leave(self.subscribe(connect, filter).await, &id).await;
    }

    async fn leave(&self, mut client: Client, id: &str) {
        client.send(Packet::Disconnect(Disconnect::new(ReasonCode::SUCCESS))).await;
        drop(client);
        until(|| self.world.all().iter().all(|one| one.data_path().registry.find(id).is_none())).await;
        let is_offline = |page: &Value| page["sessions"][0]["connected"] != true;
        self.world.get_until(&format!("/v1/sessions?prefix={id}"), is_offline).await;
    }

    async fn publish(&mut self, topic: &str) {
        self.send(publish(topic, &[b'x'; 200], Some(1))).await;
    }

    async fn send(&mut self, packet: PublishPacket) {
        advance_clock().await;
        let has_acknowledgment = packet.packet_id.is_some();
        self.publisher.send(Packet::Publish(packet)).await;
        if has_acknowledgment {
            self.publisher.receive().await;
        } else {
            self.publisher.ping_once().await;
        }
    }

    /// Waits for `verdict`. Until then, the broker may report only that the result is open.
    async fn expect(&self, client: &str, topic: &str, verdict: &str, summary: &str) -> Value {
        let is_final = |found: &Value| {
            found["verdict"] == verdict || (found["outcome"] != "pending" && found["outcome"] != "unknown")
        };
        let found =
            self.world.get_until(&format!("/v1/explain?client={client}&topic={topic}"), is_final).await;
        assert!(
            found["verdict"] == verdict && found["summary"].as_str().unwrap().contains(summary),
            "expected {verdict}, {summary}: {found:#}"
        );
        assert_eq!(found["remedy"].is_string(), verdict != "delivered");
        found
    }
}

async fn nothing_was_published() {
    let mut stage = Stage::start("").await;
    stage.publish("Sensor/1").await;
    let found = stage
        .expect("c", "sensor/1", "nothingPublished", r#""Sensor/1", which differs in letter case"#)
        .await;
    assert_eq!(states(&found), ["broken", "skipped", "skipped", "skipped", "skipped", "skipped"]);

    advance_clock().await;
    for since in ["1ms".to_owned(), tidemill_diagnostics::documents::time(unix_ms())] {
        let found = stage.expect("c", &format!("Sensor/1&since={since}"), "nothingPublished", "").await;
        assert_eq!((&found["gaps"], found.get("traceCommand")), (&json!([]), None));
    }
    let found = stage.expect("c", "other&since=1d", "unknown", "incomplete").await;
    assert!(found["gaps"].to_string().contains("started at"), "{found}");

    for (query, cause) in [
        ("client=c", "topic"),
        ("client=&topic=t", "client is empty"),
        ("client=c&topic=a/%23", "not a topic filter"),
        ("client=c&topic=t&since=yesterday", "such as 10m"),
        ("client=c&topic=t&since=9000-01-01T00:00:00Z", "future"),
    ] {
        let (status, problem) = stage.world.request("GET", &format!("/v1/explain?{query}"), None).await;
        assert!(status == 400 && problem.to_string().contains(cause), "{query}: {problem}");
    }
}

async fn the_acl_rule_is_named() {
    let rules = file(
        "rules: [{deny: publish, topics: locked}, {deny: subscribe, topics: closed}, \
                      {deny: receive, topics: plant/secret}, {allow: all, topics: '#'}]",
    );
    let mut stage =
        Stage::start(&format!("acl: {{files: [{:?}]}}\nmqtt: {{checkPayloadFormat: true}}", rules.path()))
            .await;
    let mut client = stage.subscribe(clean("c"), "plant/#").await;
    client.subscribe(&[("closed", AtLeastOnce)]).await;
    let _durable = stage.subscribe(persistent("durable"), "plant/#").await;
    for (topic, verdict, rule) in [
        ("locked", "publishDenied", "rule 1"),
        ("closed", "subscribeRejected", "rule 2"),
        ("plant/secret", "receiveDenied", "rule 3"),
    ] {
        stage.publish(topic).await;
        stage.expect("c", topic, verdict, rule).await;
    }
    stage.expect("durable", "plant/secret", "receiveDenied", "rule 3").await;

    let properties = Some(Box::new(PublishProperties { payload_is_utf8: Some(true), ..Default::default() }));
    stage.send(PublishPacket { properties, ..publish("closed", b"\xFF", Some(1)) }).await;
    stage.expect("c", "closed", "publishRejected", "Another message was accepted").await;
}

async fn the_login_was_rejected() {
    let users = file(&format!("user:{}\n", tidemill_access::hash::hash_generated(b"right", &[1; 16])));
    let login = |id, password: &str| clean(id).with_login("user", password);
    let world = World::start_with(&format!("auth: {{passwordFiles: [{:?}]}}", users.path())).await;
    let mut stage = Stage::on(world, login("publisher", "right")).await;
    stage.connect(login("c", "mistyped")).await.receive_or_end().await;
    let found = stage.expect("other", "t", "nothingPublished", "").await;
    let has_login = |part: &Value| part.to_string().contains("from 127.0.0.1 was rejected");
    assert!(has_login(&found["links"][0]) && !has_login(&found["summary"]), "{found:#}");
    stage.publish("t").await;

    let found = stage.expect("c", "t", "loginRejected", "password").await;
    assert!(!found.to_string().contains("mistyped"));
}

async fn the_client_was_offline() {
    let mut stage = Stage::start("").await;
    stage.subscribe_and_leave(clean("clean"), "t").await;
    stage.subscribe_and_leave(persistent("durable"), "+").await;
    stage.leave(stage.subscribe_with(persistent("low"), "t", options(AtMostOnce)).await, "low").await;
    stage.publish("t").await;
    stage.send(publish("zero", b"", None)).await;

    stage.expect("absent", "t", "notConnected", "").await;
    stage.expect("clean", "t", "offlineCleanSession", "").await;
    stage.expect("low", "t", "offlineQos0", "subscription had QoS 0").await;
    stage.expect("durable", "zero", "offlineQos0", "message had QoS 0").await;
    stage.expect("durable", "t", "queued", "offline").await;

    advance_clock().await;
    let _clean = stage.subscribe(clean("clean"), "t").await;
    stage.expect("clean", "t", "offlineCleanSession", "").await;
    let mut durable = stage.connect(persistent("durable")).await;
    durable.receive().await;
    stage.leave(durable, "durable").await;
    stage.expect("durable", "t", "unacknowledged", "is in the queue").await;
    let mut durable = stage.connect(persistent("durable")).await;
    durable.receive_acked().await;
    stage.expect("durable", "t", "delivered", "").await;
    stage.expect("durable", "zero", "offlineQos0", "").await;
}

async fn the_session_was_lost() {
    let mut stage = Stage::start("").await;
    let mut first = stage.subscribe(persistent("twin"), "+").await;
    advance_clock().await;
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut second = Client::over(socket.connect(stage.world.address()).await.unwrap(), Version::V5);
    second.send(Packet::Connect(Box::new(clean("twin")))).await;
    second.receive().await;
    assert_eq!(first.disconnect_reason().await, 0x8E);
    stage.subscribe_and_leave(persistent("replaced"), "+").await;
    stage.subscribe_and_leave(Connect { session_expiry_secs: Some(1), ..persistent("expired") }, "+").await;
    stage.publish("before").await;
    advance_clock().await;
    let _replaced = stage.connect(clean("replaced")).await;
    stage.expect("expired", "before", "sessionExpired", "").await;
    stage.publish("after").await;

    stage.expect("twin", "after", "takenOver", "127.0.0.2 took over the client ID from 127.0.0.1").await;
    stage.expect("expired", "after", "sessionExpired", "").await;
    stage.expect("replaced", "before", "sessionReplaced", "Clean Start").await;
    stage.expect("replaced", "after", "sessionReplaced", "no matching subscription").await;

    stage.leave(second, "twin").await;
    stage.publish("last").await;
    stage.expect("twin", "last", "takenOver", "Both connections closed").await;
}

async fn no_subscription_applied() {
    let mut stage = Stage::start("").await;
    let misses = [
        ("$app/Sensor/+", "letter case"),
        ("/$app/sensor/1", "slash"),
        ("$app/sensor/1 ", "spaces"),
        ("$app/senosr/#", "two characters"),
        ("$app/1", "one level fewer"),
        ("#", "starts with $"),
    ];
    let (topic, mut clients) = ("$app/sensor/1", Vec::new());
    for (number, (filter, _)) in misses.iter().enumerate() {
        clients.push(stage.subscribe(clean(&number.to_string()), filter).await);
    }
    // More subscriptions than the events and a report hold.
    let unrelated: Vec<_> = (0..40).map(|number| format!("$a/{number}")).collect();
    clients[0]
        .subscribe(&unrelated.iter().map(|filter| (filter.as_str(), AtMostOnce)).collect::<Vec<_>>())
        .await;
    let mut late = stage.connect(clean("late")).await;
    let mut former = stage.subscribe(persistent("former"), topic).await;
    former.unsubscribe(&[topic]).await;
    stage.publisher = stage
        .subscribe_with(clean("own"), topic, SubscriptionOptions { no_local: true, ..options(AtLeastOnce) })
        .await;
    stage.publish(topic).await;
    advance_clock().await;
    late.subscribe(&[(topic, AtLeastOnce)]).await;

    for (number, (_, difference)) in misses.iter().enumerate() {
        stage.expect(&number.to_string(), topic, "noSubscription", difference).await;
    }
    stage.expect("late", topic, "subscribedLater", "").await;
    stage.expect("former", topic, "unsubscribed", "").await;
    stage.expect("own", topic, "noLocal", "").await;
}

async fn a_delivery_is_followed_to_its_acknowledgment() {
    let mut stage = Stage::start("").await;
    for (id, connect) in [("clean", clean as fn(&str) -> Connect), ("durable", persistent)] {
        let limited = connect(id).with_receive_maximum(1).with_packet_limit(300);
        let mut client = stage.subscribe(limited, "+").await;
        stage.publish("first").await;
        stage.publish("second").await;
        let packet_id = client.receive().await.message().1.unwrap();
        stage.expect(id, "first", "unacknowledged", "").await;
        stage.expect(id, "second", "queued", "").await;

        client.puback(packet_id).await;
        let found = stage.expect(id, "first", "delivered", "").await;
        assert_eq!(states(&found), ["ok"; 6]);
        assert_eq!(
            json!([found["message"]["publisher"], found["message"]["bytes"], found["gaps"]]),
            json!(["publisher", 200, []])
        );
        let packet_id = client.receive().await.message().1.unwrap();
        client.ack_with(AckKind::PubAck, packet_id, ReasonCode(0x80)).await;
        stage.expect(id, "second", "rejectedByClient", "0x80").await;

        stage.send(publish("first", &[0; 400], Some(1))).await;
        stage.expect(id, "first", "tooLarge", "Maximum Packet Size").await;
        stage.send(publish("first", b"", None)).await;
        stage.expect(id, "first", "sent", "no acknowledgment exists").await;
    }
}

async fn a_retained_message_is_followed() {
    let mut stage = Stage::start("").await;
    stage.send(PublishPacket { retain: true, ..publish("state", b"on", Some(1)) }).await;
    advance_clock().await;
    let mut client = stage.subscribe(clean("c"), "state").await;
    client.receive_acked().await;
    let without = SubscriptionOptions { retain_handling: RetainHandling::DoNotSend, ..options(AtLeastOnce) };
    let _skips = stage.subscribe_with(clean("skips"), "state", without).await;
    let wrong = stage.subscribe(clean("wrong"), "State").await;

    stage.expect("c", "state", "delivered", "retained message").await;
    // The client does not acknowledge the replays, on its first connection or on a later one.
    client.subscribe(&[("state", AtLeastOnce)]).await;
    for _ in 0..2 {
        client.receive().await;
        stage.expect("c", "state", "delivered", "").await;
        stage.leave(client, "c").await;
        stage.expect("c", "state", "delivered", "").await;
        client = stage.subscribe(clean("c"), "state").await;
    }
    stage.expect("skips", "state", "subscribedLater", "Retain Handling 2").await;
    stage.expect("wrong", "state", "noSubscription", "letter case").await;
    stage.leave(wrong, "wrong").await;
    stage.expect("wrong", "state", "noSubscription", "letter case").await;
}

async fn a_full_queue_drops_its_oldest_message() {
    let mut stage = Stage::start("sessions: {queue: {messages: 2}}").await;
    stage.subscribe_and_leave(persistent("c"), "+").await;
    stage.subscribe_and_leave(persistent("member"), "$share/g/+").await;
    stage.world.get_until("/v1/groups", |page| page["groups"][0]["members"] == json!([])).await;
    for topic in ["a", "b", "c"] {
        stage.publish(topic).await;
    }

    for (client, queue) in [("c", "c"), ("member", "$share/g/%2B")] {
        stage.expect(client, "a", "dropped", "sessions.queue.messages").await;
        stage.expect(client, "b", "queued", "").await;
        let is_drop =
            |event: &Value| event["kind"] == "dropped" && event["cause"] == "messages" && event["count"] == 1;
        let path = format!("/v1/events?client={queue}");
        stage.world.get_until(&path, |found| found["events"].as_array().unwrap().iter().any(is_drop)).await;
    }
}

async fn other_limits_are_named() {
    let yaml = "sessions: {maxDeliveries: 1, queue: {bytes: 500, policy: dropNewest}}\nlimits: {mailboxMessages: 1, publisherDelayMs: 0, inFlight: 1}";
    let mut stage = Stage::start(yaml).await;
    stage.subscribe_and_leave(persistent("c"), "+").await;
    let _slow = stage.subscribe(connect(Version::V3_1_1, "slow"), "+").await;
    let mut failing = stage.subscribe(persistent("failing"), "a").await;
    for topic in ["a", "b", "c"] {
        stage.publish(topic).await;
    }
    failing.receive().await;
    stage.leave(failing, "failing").await;
    let _failing = stage.connect(persistent("failing")).await;

    stage.expect("c", "c", "dropped", "sessions.queue.bytes").await;
    stage.expect("c", "a", "queued", "").await;
    stage.expect("slow", "c", "dropped", "limits.mailboxMessages").await;
    stage.expect("failing", "a", "dropped", "sessions.maxDeliveries").await;
}

async fn an_old_message_is_dropped() {
    let mut stage = Stage::start("sessions: {queue: {ageSecs: 1}}").await;
    stage.subscribe_and_leave(persistent("c"), "t").await;
    stage.publish("t").await;

    let mut unlimited = Stage::start("").await;
    unlimited.subscribe_and_leave(persistent("c"), "t").await;
    let properties = Some(Box::new(PublishProperties { message_expiry_secs: Some(1), ..Default::default() }));
    unlimited.send(PublishPacket { properties, ..publish("t", b"", Some(1)) }).await;
    unlimited.expect("c", "t", "expired", "Message Expiry Interval").await;
    let _client = unlimited.connect(persistent("c")).await;
    unlimited.world.get_until("/v1/sessions/c", |session| session["dropped"]["expired"] == 1).await;
    unlimited.expect("c", "t", "expired", "").await;
    stage.expect("c", "t", "dropped", "sessions.queue.ageSecs").await;
}

async fn a_shared_subscription_selects_one_member() {
    let mut stage = Stage::start("").await;
    let mut one = stage.subscribe(clean("one"), "$share/g/t").await;
    let mut two = stage.subscribe(clean("two"), "$share/g/t").await;
    for (id, verdict) in [(Some(1), "unacknowledged"), (None, "sent")] {
        stage.send(publish("t", b"job", id)).await;
        let (selected, other) = tokio::select! {
            _ = one.receive() => ("one", "two"),
            _ = two.receive() => ("two", "one"),
        };
        stage.expect(selected, "t", verdict, "").await;
        stage.expect(other, "t", "otherMember", &format!("member {selected:?}")).await;
    }
}

async fn a_former_member_is_explained() {
    let mut stage = Stage::start("").await;
    let mut former = stage.subscribe(clean("former"), "$share/g/t").await;
    stage.publish("t").await;
    former.receive().await;
    let mut other = stage.subscribe(clean("other"), "$share/g/t").await;
    stage.leave(former, "former").await;
    other.receive_acked().await;

    let found = stage.expect("former", "t", "otherMember", "first sent to the client").await;
    assert_eq!(found["outcome"], "unknown");
    stage.expect("other", "t", "delivered", "").await;
    stage.publish("t").await;
    let found = stage.expect("other", "t", "unacknowledged", "").await;
    assert!(found["links"].to_string().contains("last acknowledged message"), "{found}");
}

async fn earlier_losses_are_listed() {
    let mut stage = Stage::start("sessions: {queue: {messages: 1}}").await;
    stage.subscribe_and_leave(persistent("c"), "t").await;
    stage.subscribe_and_leave(persistent("member"), "$share/g/t").await;
    stage.world.get_until("/v1/groups", |page| page["groups"][0]["members"] == json!([])).await;
    for _ in 0..3 {
        stage.publish("t").await;
    }
    stage.world.get_until("/v1/overview", |overview| overview["drops"][0]["count"] == 4).await;

    for id in ["c", "member"] {
        let mut client = stage.connect(persistent(id)).await;
        client.receive_acked().await;
        stage.expect(id, "t", "delivered", "Other messages were lost").await;
        let found = stage.expect(id, "t&since=10m", "earlierLoss", "").await;
        assert_eq!(states(&found), ["ok", "ok", "ok", "broken", "ok", "ok"]);
        let losses = &found["losses"];
        assert_eq!(json!([losses[0]["cause"], losses[0]["count"], losses[1]]), json!(["messages", 2, null]));
    }

    advance_clock().await;
    let later = format!("t&since={}", tidemill_diagnostics::documents::time(unix_ms()));
    assert_eq!(stage.expect("c", &later, "nothingPublished", "").await["losses"], json!([]));
}

async fn rejections_and_similar_client_ids_are_suggested() {
    let mut stage = Stage::start("limits: {maximumPacketBytes: 1024}").await;
    let _pump = stage.subscribe(clean("Pump-A"), "+").await;
    stage.send(publish("small", b"", None)).await;
    stage.expect("pump-a", "small", "notConnected", r#""Pump-A" differs only in letter case"#).await;

    for (version, id) in [(Version::V5, "new"), (Version::V3_1_1, "old")] {
        let mut camera = stage.connect(connect(version, id)).await;
        camera.publish("large", &[0; 2_000], Some(1)).await;
        camera.receive_or_end().await;
        let hint = format!("{id:?} was disconnected");
        stage.expect("Pump-A", "large", "nothingPublished", &hint).await;
        stage.expect("Pump-A", "small", "sent", &hint).await;
    }
}

async fn a_deleted_session_is_recorded() {
    let mut stage = Stage::start("").await;
    stage.subscribe_and_leave(persistent("c"), "+").await;
    stage.publish("before").await;
    advance_clock().await;
    assert_eq!(stage.world.request("DELETE", "/v1/sessions/c", None).await.0, 204);
    stage.publish("after").await;

    for topic in ["before", "after"] {
        stage.expect("c", topic, "sessionDeleted", "An administrator").await;
    }
}

async fn evicted_records_give_no_verdict() {
    let mut stage = Stage::start("diagnostics: {messageBytes: 65536}").await;
    let mut former = stage.subscribe(clean("former"), "state").await;
    stage.send(PublishPacket { retain: true, ..publish("state", b"old", None) }).await;
    former.receive().await;
    stage.leave(former, "former").await;
    stage.publish("state").await;
    stage.publish("t").await;
    advance_clock().await;
    for number in 0..2_000 {
        stage.publisher.publish(&format!("noise/{number}"), b"", None).await;
    }
    stage.publisher.ping_once().await;

    let found = stage.expect("c", "t", "unknown", "incomplete").await;
    assert!(found["gaps"].to_string().contains("diagnostics.messageBytes"), "{found}");
    assert_eq!(found["traceCommand"], "tidemill trace --filter='t'");
    stage.expect("former", "state", "unknown", "applies to the retained message").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queued_message_is_found_after_a_restart() {
    let mut stage = Stage::start("sessions: {queue: {messages: 100}}").await;
    stage.subscribe_and_leave(persistent("c"), "+").await;
    for number in 0..151 {
        stage.publisher.publish_acked(&number.to_string(), b"", 1).await;
    }
    stage.expect("c", "150", "queued", "").await;
    stage.expect("c", "50", "dropped", "sessions.queue.messages").await;
    stage.expect("c", "51", "queued", "").await;
    drop(stage.publisher);

    let stage = Stage::on(stage.world.restart().await, clean("other")).await;
    let found = stage.expect("c", "150", "queued", "").await;
    assert_eq!(found["message"]["publisher"], "publisher");
    assert!(found["gaps"].to_string().contains("started at"), "{found}");
}
