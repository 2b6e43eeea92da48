//! The isolation of tenants, beyond the protocol suite that runs in two of them.

use crate::admin_users::create;
use crate::client::{Client, publish, will};
use crate::message::publish_of;
use crate::steps::{ConnectOptions, Endpoint};
use crate::worlds::{World, in_both_worlds};
use serde_json::json;
use tidemill_core::packet::{Connect, Packet, PublishPacket, PublishProperties, Version};

in_both_worlds!(
    forged_prefixes_stay_in_the_tenant,
    an_outsider_needs_a_rule_that_names_the_prefix,
    rules_and_dead_letters_use_the_names_of_the_tenant,
    each_side_sees_the_response_topic_in_its_own_names,
    a_stream_exists_only_for_its_tenant
);

const CONFIG: &str = "auth: {storedUsers: true, anonymous: true}
tenants: [{name: a, queue: {ageSecs: 600}}, {name: b, listeners: b, queue: {ageSecs: 600}}]\n";

pub(crate) async fn user(world: &World, name: &str) -> Connect {
    create(world, json!({"name": name})).await
}

pub(crate) fn session(client_id: &str, login: &Connect) -> Connect {
    Connect { client_id: client_id.into(), ..login.clone() }.persistent(600)
}

/// Creates an offline session with a subscription to `filter`, in the tenant `a`.
pub(crate) async fn go_offline(world: &World, connect: Connect, filter: &str) {
    let session_id = format!("$t/a/{}", connect.client_id);
    world.reader(connect, filter).await.leave().await;
    world.until_offline(&session_id).await;
}

async fn forged_prefixes_stay_in_the_tenant() {
    let world = World::start_with(&format!("{CONFIG}mqtt: {{sysIntervalSecs: 1}}")).await;
    let (a, b) = (user(&world, "a/u").await, user(&world, "b/u").await);
    assert_eq!(world.request("GET", "/v1/clients?tenant=", None).await.0, 400);
    assert_eq!(Client::connect_with(world.all()[0].addresses()[1], a.clone()).await.1.body[1], 0x87);
    let mut victim = world.enter(session("c", &b)).await;
    victim.put_with("secret", true).await;
    victim.ask_for("in/#").await;
    world.get_until("/v1/retained?filter=$SYS/%23", |page| page["messages"][0].is_object()).await;
    let mut forger = world.enter(Connect { will: will("$t/b/in/will", 0), ..session("$t/b/c", &a) }).await;
    for filter in ["#", "$t/#", "$t/b/secret", "$ts/#", "$share/g/$t/+/secret", "$SYS/#", "../b/#"] {
        assert_eq!(forger.ask_for(filter).await, 1, "{filter}");
    }
    victim.put("secret").await;
    assert_eq!(forger.ping().await, []);
    world.enter(a).await.put("$t/b/in/x").await;
    assert_eq!(forger.next_topic().await, "$t/b/in/x");
    forger.vanish().await;
    world.until_gone("$t/a/$t/b/c").await;
    assert_eq!(victim.ping().await, []);
}

async fn an_outsider_needs_a_rule_that_names_the_prefix() {
    let world = World::start_with(&format!("{CONFIG}acl: {{otherwise: allow, mode: report}}")).await;
    world.enter(user(&world, "a/u").await).await.put_with("x", true).await;
    for outsider in [json!({"name": "plain"}), json!({"name": "all", "rules": [{"allow": "all"}]})] {
        let login = create(&world, outsider).await;
        assert_eq!(world.answer(session("$t/a/c", &login)).await, 0x85);
        assert_eq!(world.answer(Connect { will: will("$t/a/x", 0), ..login.clone() }).await, 0x87);
        let mut client = world.enter(login).await;
        for filter in ["$t/#", "$t/a/x", "$ts/+/#", "$share/g/$t/a/x"] {
            assert_eq!(client.ask_for(filter).await, 0x87, "{filter}");
        }
        assert_eq!([client.ask_for("+/+/x").await, client.put("$t/a/x").await], [1, 0x87]);
    }
    let audit =
        create(&world, json!({"name": "audit", "rules": [{"allow": "subscribe", "topics": "$t/a/#"}]})).await;
    let mut client = world.enter(audit).await;
    assert_eq!([client.ask_for("$t/b/#").await, client.ask_for("$t/a/#").await], [0x87, 1]);
    assert_eq!(client.next_topic().await, "$t/a/x");
}

async fn rules_and_dead_letters_use_the_names_of_the_tenant() {
    let world =
        World::start_with(&format!("{CONFIG}sessions: {{queue: {{messages: 1, policy: deadLetter}}}}")).await;
    let rules = json!([{"allow": "all", "topics": ["${username}/#", "$dead/#", "id/${clientid}"]}]);
    let login = create(&world, json!({"name": "a/u", "rules": rules})).await;
    go_offline(&world, session("c", &login), "u/#").await;
    let mut watchers = Vec::new();
    for login in [login.clone(), user(&world, "b/u").await, user(&world, "outsider").await] {
        watchers.push(world.enter(login).await);
        watchers.last_mut().unwrap().ask_for("$dead/#").await;
    }
    let mut publisher = world.enter(session("p", &login)).await;
    for (topic, expected) in [("id/p", 0), ("id/c", 0x87), ("u/1", 0), ("u/2", 0)] {
        assert_eq!(publisher.put(topic).await, expected, "{topic}");
    }
    let letter = watchers[0].receive().await;
    let text = String::from_utf8_lossy(&letter.body);
    assert!(letter.message().0 == "$dead/c" && text.contains("u/1") && !text.contains("$t"), "{text:?}");
    assert_eq!([watchers[1].ping().await, watchers[2].ping().await], [[], []]);
}

async fn a_stream_exists_only_for_its_tenant() {
    let streams = "streams: [{name: own, tenant: a, filters: ['#']}, {name: common, filters: ['#']}]";
    let world = World::start_with(&format!("{CONFIG}{streams}")).await;
    let mut reader = world.enter(session("c", &user(&world, "a/u").await)).await;
    assert_eq!([reader.ask_for("$stream/common").await, reader.ask_for("$stream/own/t/+").await], [0x8F, 1]);
    for (name, expected) in [("b/u", 0x8F), ("outsider", 0x87)] {
        let mut other = world.enter(user(&world, name).await).await;
        assert_eq!([other.ask_for("$stream/own").await, other.put("t/foreign").await], [expected, 0]);
    }
    let mut publisher = world.enter(session("p", &user(&world, "a/p").await)).await;
    publisher.put("unmatched").await;
    publisher.put("t/mqtt").await;
    world.request("POST", "/v1/streams/own/messages", Some(json!({"topic": "t/http", "payload": "x"}))).await;
    assert_eq!([reader.next_topic().await, reader.next_topic().await], ["t/mqtt", "t/http"]);
    let (_, page) = world.request("POST", "/v1/streams/own/receive", Some(json!({"filter": "t/#"}))).await;
    assert_eq!([&page["messages"][0]["topic"], &page["messages"][0]["publisher"]], ["t/mqtt", "p"]);
}

fn replying_to(topic: &str) -> Option<Box<PublishProperties>> {
    Some(Box::new(PublishProperties { response_topic: Some(topic.into()), ..PublishProperties::default() }))
}

/// The topic and the Response Topic of the next message.
async fn next_request(client: &mut Client) -> String {
    let packet = publish_of(&client.receive().await, Version::V5);
    if let Some(id) = packet.packet_id {
        client.puback(id.get()).await;
    }
    format!("{} {}", packet.topic, packet.properties.unwrap().response_topic.unwrap())
}

async fn each_side_sees_the_response_topic_in_its_own_names() {
    let world =
        World::start_with(&format!("{CONFIG}streams: [{{name: s, tenant: a, filters: [ask]}}]")).await;
    let rules = json!([{"allow": "all", "topics": ["$t/a/#", "$stream/s"]}]);
    let (inside, outside) =
        (user(&world, "a/u").await, create(&world, json!({"name": "b", "rules": rules})).await);
    let sides = [(&inside, ""), (&outside, "$t/a/")];
    let mut receivers = Vec::new();
    for (login, prefix) in sides {
        let filters =
            [format!("{prefix}ask"), format!("$share/g{}/{prefix}ask", prefix.len()), "$stream/s".into()];
        for (number, filter) in filters.iter().enumerate() {
            let live = Connect { client_id: format!("live-{number}").into(), ..login.clone() };
            let queued = (number == 0).then(|| session("queued", login));
            for connect in [live].into_iter().chain(queued) {
                receivers.push((world.reader(connect, filter).await, prefix));
            }
        }
    }
    let mut expect = async |response: &str| {
        for (client, prefix) in &mut receivers {
            assert_eq!(next_request(client).await, format!("{prefix}ask {prefix}{response}"));
        }
    };
    let request = |topic, response: &str| PublishPacket {
        retain: true,
        properties: replying_to(response),
        ..publish(topic, b"x", Some(1))
    };

    let mut last_will = will("ask", 0).unwrap();
    last_will.properties = replying_to("re/will");
    let mut device = world.enter(Connect { will: Some(last_will), ..inside.clone() }).await;
    device.send(Packet::Publish(request("ask", &"x".repeat(65_535)))).await;
    assert_eq!(device.receive().await.body[2], 0x90);
    device.publish_whole(request("ask", "re/device"), 1).await;
    expect("re/device").await;
    device.vanish().await;
    expect("re/will").await;
    for (login, prefix) in sides {
        let mut late = world.reader(login.clone(), &format!("{prefix}ask")).await;
        assert_eq!(next_request(&mut late).await, format!("{prefix}ask {prefix}re/device"));
    }
    world.enter(outside.clone()).await.publish_whole(request("$t/a/ask", "$t/a/re/backend"), 1).await;
    expect("re/backend").await;
    let body = json!({"topic": "$t/a/ask", "properties": {"responseTopic": "$t/a/re/admin"}});
    world.request("POST", "/v1/publish", Some(body)).await;
    expect("re/admin").await;

    let body = json!({"topic": "ask", "payload": "x", "responseTopic": "re/http"});
    world.request("POST", "/v1/streams/s/messages", Some(body)).await;
    expect("re/http").await;
    let (_, page) = world.request("POST", "/v1/streams/s/history", Some(json!({"max": 1}))).await;
    assert_eq!(page["messages"][0]["responseTopic"], "re/http");

    // Release 0.3.0 stored the Response Topic of a tenant's client in this form.
    world.enter(outside).await.publish_whole(request("$t/a/ask", "re/old"), 1).await;
    assert_eq!(next_request(&mut receivers[0].0).await, "ask re/old");
}
