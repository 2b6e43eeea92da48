//! Permissions for a part of a stream.

use super::*;
use tidemill_core::packet::{Connect, QoS};

const RULES: &str = "rules:
  - {deny: all, users: eve, topics: $stream/chat}
  - {allow: subscribe, topics: ['$stream/chat/chat/${username}/#', $stream/chat/chat/lobby]}
  - {deny: all, users: bert, topics: '$stream/chat/chat/anna/#'}
  - {allow: subscribe, users: [bert, mailer], topics: $stream/chat}
  - {deny: all}";

async fn start_with_inboxes() -> Site {
    let folder = Folder::with(&[("users", &users(&["anna", "bert", "eve", "mailer"])), ("rules", RULES)]);
    let site = start(folder, "protocol: http", &format!("{USERS}acl: {{files: rules}}")).await;
    let batch =
        ["bert", "anna", "lobby"].map(|name| json!({"topic": format!("chat/{name}"), "payload": name}));
    let login = crate::http::authorization(site.admin).await;
    assert_eq!(Wire::to(site.admin).post("messages", &login, json!(batch)).status, 200);
    site
}

fn payloads(reply: &Reply) -> Vec<&Value> {
    reply.json["messages"].as_array().unwrap().iter().map(|one| &one["payload"]).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn http_mqtt_and_check_acl_allow_the_same_filters() {
    let site = start_with_inboxes().await;
    for (name, filter, is_allowed) in [
        ("anna", Some("chat/anna/#"), true),
        ("anna", Some("chat/bert"), false),
        ("anna", Some("chat/+"), false),
        ("anna", None, false),
        ("eve", Some("chat/eve"), false),
        ("bert", Some("chat/eve"), true),
        ("bert", Some("+/anna"), false),
        ("bert", None, false),
        ("mailer", Some("chat/anna"), true),
    ] {
        let topic = ["$stream/chat/@latest"].into_iter().chain(filter).collect::<Vec<_>>().join("/");
        let status = site.web().post("receive", &basic(name, PASSWORD), json!({"filter": filter})).status;
        let code = site.enter(user(name)).await.ask_for(&topic).await;
        let (exit, _) =
            site.folder.run(&format!("check-acl --config config {name} c read {topic}"), "").await;

        let expected = if is_allowed { (200, 1, 0) } else { (403, 0x87, 1) };
        assert_eq!((status, code, exit), expected, "{name} {topic}");
        let history = site.web().post("history", &basic(name, PASSWORD), json!({"filter": filter}));
        assert_eq!(history.status, status, "{name} {topic}");
    }
    let mut anna = site.enter(user("anna")).await;
    assert_eq!(anna.ask_for("$share/g/$stream/chat/chat/anna").await, 0x87);
    anna.ask_for("$stream/chat/@earliest/chat/anna").await;
    assert_eq!(anna.next_topic().await, "chat/anna");
    site.replace("rules", "rules: [{allow: subscribe, topics: $stream/chat/chat/lobby}]").await;
    assert_eq!(anna.disconnect_reason().await, 0x87);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_user_with_a_part_cannot_use_the_consumers_of_others() {
    let site = start_with_inboxes().await;
    let call = |name, verb, body| site.web().post(verb, &basic(name, PASSWORD), body);
    let receive = |name, filter| call(name, "receive", json!({"consumer": "c", "filter": filter}));

    let inbox = receive("anna", "chat/anna");
    let id = &inbox.json["messages"][0]["id"];
    let ack = call("anna", "ack", json!({"consumer": "c", "filter": "chat/anna", "acks": [id]}));

    assert_eq!(payloads(&inbox), ["anna"]);
    assert_eq!(ack.json, json!({"ignored": []}));
    assert_eq!(call("anna", "ack", json!({"consumer": "c", "acks": [id]})).status, 403);
    assert_eq!(payloads(&receive("anna", "chat/lobby")), ["lobby"]);
    assert_eq!(payloads(&receive("bert", "chat/lobby")), ["lobby"]);
    assert_eq!(payloads(&receive("mailer", "#")), ["bert", "anna", "lobby"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_denied_read_of_client_events_names_the_missing_permission() {
    let rules = "rules: [{allow: subscribe, users: anna, topics: $stream/chat}]";
    let listeners = "{name: m, protocol: mqtt, address: '127.0.0.1:0'}, {name: h, protocol: http, address: '127.0.0.1:0'}";
    let config = format!(
        "{USERS}acl: {{files: rules}}\nclientEvents: true\nlisteners: [{listeners}]\n\
        streams: [{{name: chat, filters: ['$events/#']}}]"
    );
    let site = Folder::with(&[("users", &users(&["anna", "eve"])), ("rules", rules)]).serve(&config).await;

    for (name, topic) in [("anna", "$events"), ("eve", "$stream/chat")] {
        let reply = site.web().post("receive", &basic(name, PASSWORD), "{}");
        assert!(reply.status == 403 && reply.json.to_string().contains(topic), "{reply:?}");
        let mut client = site.enter(Connect { request_problem_information: true, ..user(name) }).await;
        let suback = client.subscribe(&[("$stream/chat", QoS::AtLeastOnce)]).await;
        assert!(suback.body.ends_with(&[0x87]) && String::from_utf8_lossy(&suback.body).contains(topic));
    }
}

const DENIALS: &str = "rules:
  - {deny: subscribe, users: eve, topics: chat/staff}
  - {allow: all, topics: '$stream/#'}
  - {deny: receive, users: bert, topics: chat/staff}
  - {allow: publish, topics: 'chat/#'}
  - {deny: all, topics: '#'}";

async fn start_with_denials() -> Site {
    let folder = Folder::with(&[("users", &users(&["anna", "bert", "eve"])), ("rules", DENIALS)]);
    let config = format!("{USERS}acl: {{files: rules}}");
    let site = start(folder, "protocol: http", &config).await;
    let letter = json!([{"name": "dead-letter-topic", "value": "chat/staff"}]);
    let batch = json!([
        {"topic": "chat/staff", "payload": "secret"},
        {"topic": "chat/staff", "payload": "second"},
        {"topic": "chat/dead", "payload": "letter", "userProperties": letter},
        {"topic": "chat/lobby", "payload": "open"},
    ]);
    assert_eq!(site.web().post("messages", &basic("anna", PASSWORD), batch).status, 200);
    site
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_denied_topic_is_withheld_from_http_reads_and_stays_for_other_users() {
    let site = start_with_denials().await;
    let call = |name, verb, body| site.web().post(verb, &basic(name, PASSWORD), body);

    for name in ["eve", "bert"] {
        assert_eq!(payloads(&call(name, "receive", json!({}))), ["open"]);
        assert_eq!(payloads(&call(name, "history", json!({}))), ["open"]);
        let taken = call(name, "receive", json!({"consumer": "c", "filter": "chat/#"}));
        assert_eq!(payloads(&taken), ["open"]);
        let ack = call(name, "ack", json!({"consumer": "c", "acks": [taken.json["messages"][0]["id"]]}));
        assert_eq!(ack.json, json!({"ignored": []}));
        let rest = call(name, "receive", json!({"consumer": "c"}));
        assert!(payloads(&rest).is_empty() && rest.json["blocked"].is_null(), "{rest:?}");
    }
    assert_eq!(payloads(&call("anna", "history", json!({}))), ["secret", "second", "letter", "open"]);
    assert_eq!(payloads(&call("anna", "receive", json!({"consumer": "c"})))[0], "secret");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_denied_topic_is_withheld_from_subscriptions_and_stays_for_other_members() {
    let site = start_with_denials().await;
    for connect in [user("eve"), crate::listeners::site::lasting(user("bert"))] {
        let mut client = site.enter(connect).await;
        assert_eq!(client.ask_for("$share/g/$stream/chat/@earliest").await, 0x87);
        assert_eq!(client.ask_for("$stream/chat/@earliest").await, 1);
        client.hear("open").await;
        assert_eq!(client.ask_for("$share/g/$stream/chat/chat/lobby").await, 1);
    }
    for (line, status) in
        [("eve c read $stream/chat/chat/staff", 1), ("eve c subscribe $share/g/$stream/chat", 1)]
    {
        let (exit, output) = site.folder.run(&format!("check-acl --config config {line}"), "").await;
        assert!(exit == status && output.contains("denied by rules, rule 1"), "{output}");
    }

    let mut member = site.reader(user("anna"), "$share/g/$stream/chat/@earliest/chat/staff").await;
    member.hold("secret").await;
    member.hold("second").await;
    site.replace("rules", &DENIALS.replace("users: eve", "users: anna")).await;
    assert_eq!(member.disconnect_reason().await, 0x87);
    let mut successor = site.reader(user("eve"), "$share/g/$stream/chat/chat/staff").await;
    successor.hear("secret second").await;
}
