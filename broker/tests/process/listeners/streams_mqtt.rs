//! Subscriptions to `$stream/…`.

use super::site::{Folder, Site, lasting, user, users};
use super::streams_http::CHAT;
use crate::client::{Received, options, will};
use crate::http::{request, request_with};
use crate::message::publish_of;
use crate::steps::{ConnectOptions, Endpoint};
use serde_json::{Value, json};
use tidemill_core::packet::{Connect, QoS, SubscribeEntry, SubscriptionOptions, Version};
use tidemill_core::stream::timestamp::Timestamp;

const STREAM: &str = "$stream/chat";
const GROUP: &str = "$share/g/$stream/chat";

impl Site {
    pub(crate) async fn call(&self, verb: &str, body: Value) -> Value {
        let answer =
            request_with(self.admin, "POST", &format!("/v1/streams/chat/{verb}"), &body.to_string()).await;
        assert!(answer.status < 300, "{answer:?}");
        answer.json()
    }

    /// Each word is a message; its first letter is the last level of its topic.
    pub(crate) async fn say(&self, words: &str) -> Value {
        let message = |word: &str| json!({"topic": format!("chat/{}", &word[..1]), "payload": word});
        self.call("messages", words.split(' ').map(message).collect()).await
    }
}

fn says(packet: &Received, words: &str) -> bool {
    String::from_utf8_lossy(&packet.body).contains(words)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_subscription_begins_where_its_property_or_its_filter_says() {
    let site = Site::start(CHAT).await;
    site.say("a1 b2").await;
    let page = site.call("receive", json!({"max": 1})).await;
    let [token, stamp, time] = ["/last", "/messages/0/timestamp", "/messages/0/sentAt"]
        .map(|at| page.pointer(at).unwrap().as_str().unwrap());
    let ms = Timestamp::parse(stamp).unwrap().ms();
    let numbers = [ms * 1_000, ms, ms / 1_000, 0].map(|number| number.to_string());
    let from_first =
        numbers.iter().map(String::as_str).chain(["earliest", time]).map(|start| (start, "a1 b2 a3"));
    let old = || Connect { version: Version::V3_1_1, ..user("") };
    let mut readers = vec![
        (site.reader(old(), STREAM).await, "a3"),
        (site.reader(old(), "$stream/chat/@earliest/+/a").await, "a1 a3"),
    ];

    for (start, words) in from_first.chain([(token, "b2 a3"), (stamp, "b2 a3"), ("latest", "a3")]) {
        let mut client = site.enter(user("")).await;
        assert_eq!(client.read_from(STREAM, start).await.body.last(), Some(&1), "{start}");
        readers.extend([(client, words), (site.reader(old(), &format!("{STREAM}/@{start}")).await, words)]);
    }
    site.enter(user("p")).await.publish("chat/a", b"a3", None).await;

    for (mut client, words) in readers {
        client.hear(words).await;
    }
    site.until_shown("/v1/streams/chat", r#""consumers":0"#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_publisher_forges_what_a_delivery_says() {
    let site = Site::start(CHAT).await;
    let forged = json!({"stream-timestamp": "x", "stream-attempt": "9", "stream-id": "x", "own": "kept"});
    site.call("messages", json!({"topic": "chat/a", "payload": "", "userProperties": forged})).await;
    let pulled = site.call("receive", json!({"consumer": "c"})).await;
    let mut client = site.enter(lasting(user("c"))).await;

    client.read_from(STREAM, "earliest").await;

    let properties = publish_of(&client.receive().await, Version::V5).properties.unwrap();
    let [timestamp, id] = ["timestamp", "id"].map(|name| pulled["messages"][0][name].as_str().unwrap());
    let expected =
        [("own", "kept"), ("stream-timestamp", timestamp), ("stream-attempt", "1"), ("stream-id", id)];
    assert_eq!(properties.user_properties, expected.map(|(name, value)| (name.into(), value.into())));
    assert_eq!(properties.subscription_identifiers, [7]);
    assert_eq!(client.put(STREAM).await, 0x90);
    assert_eq!(site.answer(Connect { will: will(STREAM, 0), ..user("w") }).await, 0x90);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_backlog_far_beyond_mailbox_and_socket_arrives_whole_for_every_kind_of_subscription() {
    let site = Site::start(&format!("{CHAT}limits: {{mailboxMessages: 50, mailboxBytes: 200000}}")).await;
    let words = (0..1_000).map(|number| format!("a{number:08000}")).collect::<Vec<_>>().join(" ");
    let mut clients = Vec::new();
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let name = format!("{qos:?}");
        for (connect, filter) in [
            (user(""), STREAM),
            (lasting(user(&name)), STREAM),
            (user(""), &format!("$share/{name}/{STREAM}")),
        ] {
            let mut client = site.enter(connect).await;
            client.subscribe(&[(filter, qos)]).await;
            clients.push(client);
        }
    }

    site.say(&words).await;

    for mut client in clients {
        client.hear(&words).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_session_goes_on_with_what_is_not_acknowledged_also_after_a_restart() {
    let site = Site::start(CHAT).await;
    let phone = || lasting(user("phone")).with_receive_maximum(2);
    site.say("before").await;
    site.reader(phone(), STREAM).await.vanish().await;
    site.say("a1 a2 a3 a4").await;

    let mut first = site.enter(phone()).await;
    first.hold("a1").await;
    first.hear("a2").await;
    first.hold("a3").await;
    assert_eq!(first.ping().await, [], "its receive maximum is reached");
    let mut second = site.enter(phone()).await;
    second.hear("a1").await;
    second.hold("a3").await;
    second.hold("a4").await;
    let site = site.stop().await.serve(CHAT).await;

    let mut third = site.enter(phone()).await;
    third.hear("a3 a4").await;
    third.vanish().await;
    let mut third = site.enter(phone()).await;
    third.read_from(STREAM, "earliest").await;
    site.say("a5").await;
    third.hold("a5").await;
    site.kill().await.serve(CHAT).await.enter(phone()).await.hear("a5").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn unsubscribe_and_a_clean_start_begin_anew() {
    let site = Site::start(CHAT).await;
    let mut client = site.reader(lasting(user("c")), STREAM).await;
    assert_eq!(client.ask_for("$stream/chat/@earliest").await, 0x97);
    client.vanish().await;
    site.say("a1").await;

    let mut client = site.reader(Connect { clean_start: true, ..lasting(user("c")) }, STREAM).await;
    site.say("a2").await;
    client.hear("a2").await;
    assert_eq!(client.unsubscribe(&[STREAM]).await.body.last(), Some(&0));

    site.until_shown("/v1/streams/chat", r#""consumers":0"#).await;
    client.read_from(STREAM, "earliest").await;
    client.hear("a1 a2").await;
    let _clean = site.enter(user("c")).await;
    site.until_shown("/v1/streams/chat", r#""consumers":0"#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_group_keeps_the_order_of_a_key_and_gets_back_what_a_member_leaves() {
    let site = Site::start(CHAT).await;
    let mut first = site.reader(user("first").with_receive_maximum(1), GROUP).await;
    site.say("a1 a2 b1").await;
    first.hold("a1").await;
    let mut second = site.reader(lasting(user("second")).with_receive_maximum(1), GROUP).await;
    second.hear("b1").await;

    first.vanish().await;
    second.hold("a1").await;
    let mut second = site.enter(lasting(user("second")).with_receive_maximum(1)).await;
    second.hear("a1").await;
    second.hold("a2").await;
    second.unsubscribe(&[GROUP]).await;

    let rest = site.call("receive", json!({"consumer": "g", "wait": "50s"})).await;
    assert_eq!(rest["messages"][0]["payload"], "a2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn members_that_leave_while_they_take_hold_nothing_up() {
    let site = Site::start(CHAT).await;
    let words: Vec<_> = (0..30).map(|number| format!("a{number}")).collect();
    site.say(&words.join(" ")).await;

    for word in words {
        let mut member = site.reader(user("m").with_receive_maximum(1), &format!("{GROUP}/@earliest")).await;
        member.hear(&word).await;
        member.vanish().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn what_a_client_does_not_accept_is_passed_over() {
    let site = Site::start(CHAT).await;
    let mut client = site.enter(lasting(user("c")).with_receive_maximum(1).with_packet_limit(300)).await;
    let options = SubscriptionOptions { no_local: true, ..options(QoS::AtLeastOnce) };
    client.subscribe_with(vec![SubscribeEntry { filter: STREAM.into(), options }], None).await;

    client.put("chat/own").await;
    site.say(&format!("{} small", "x".repeat(300))).await;

    client.hear("small").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_right_to_a_stream_covers_its_messages_and_a_session_waits_while_it_is_gone() {
    let rules = "rules: [{allow: subscribe, users: anna, topics: $stream/chat}, {allow: all, users: bert, topics: '#'}]";
    let folder = Folder::with(&[("users", &users(&["anna", "bert"])), ("rules", rules)]);
    let site = folder.serve(&format!("{CHAT}auth: {{passwordFiles: users}}\nacl: {{files: rules}}")).await;
    let mut bert = site.enter(user("bert")).await;
    for filter in [STREAM, GROUP, "$stream/chat/@earliest", "$stream/unknown"] {
        assert_eq!(bert.ask_for(filter).await, 0x87);
    }
    let mut anna = site.reader(lasting(user("anna")), "$stream/chat/@earliest").await;
    site.say("a1").await;
    anna.hear("a1").await;
    anna.ping().await;

    site.replace("rules", "rules: [{deny: all}]").await;

    assert_eq!(anna.disconnect_reason().await, 0x87);
    site.say("a2").await;
    let mut anna = site.enter(lasting(user("anna"))).await;
    site.until_counted("acl_denied_total{action=\"subscribe\"}", 6).await;
    assert_eq!(anna.ping().await, []);
    site.replace("rules", rules).await;
    anna.hear("a2").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn topics_are_ordinary_until_there_is_a_stream_and_refusals_name_it() {
    let site = Site::start("").await;
    let curious = || Connect { request_problem_information: true, ..lasting(user("c")) };
    let (mut client, mut publisher) = (site.reader(curious(), STREAM).await, site.enter(user("p")).await);
    publisher.put(STREAM).await;
    assert_eq!(client.next_topic().await, STREAM);

    request_with(site.admin, "PUT", "/v1/streams/chat", r#"{"filters": ["chat/#"]}"#).await;

    assert!(says(&client.receive().await, "; reconnect"));
    let mut client = site.enter(Connect { clean_start: true, ..curious() }).await;
    for (filter, offset, words) in [
        ("$stream/chta", "latest", "chta"),
        (STREAM, "yesterday", "stream chat"),
        ("$stream/chat/", "latest", "expected"),
        ("$stream/chat/@", "latest", "expected"),
        ("$share/mqtt:c/$stream/chat", "latest", "sessions"),
    ] {
        let suback = client.read_from(filter, offset).await;
        assert!(suback.body.last() == Some(&0x8F) && says(&suback, words), "{filter}");
    }
    let mixed = ["$queue/chat", STREAM, "$stream/#", "t"].map(|filter| (filter, QoS::ExactlyOnce));
    assert!(client.subscribe(&mixed).await.body.ends_with(&[2, 1, 0x8F, 2]));
    site.say("a1").await;
    client.hear("a1").await;
    let rooms: Vec<_> = (0..33).map(|room| format!("{STREAM}/chat/{room:02}")).collect();
    let rooms: Vec<_> = rooms.iter().map(|filter| (&**filter, QoS::AtLeastOnce)).collect();
    assert!(publisher.subscribe(&rooms).await.body.ends_with(&[1, 0x97]));

    request(site.admin, "DELETE", "/v1/streams/chat").await;

    let disconnect = client.receive().await;
    assert!(disconnect.body[0] == 0x8F && says(&disconnect, "chat"), "{disconnect:?}");
    assert_eq!(site.enter(curious()).await.ping().await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_archive_that_is_away_is_waited_for_and_a_damaged_one_names_the_way_on() {
    let folder = Folder::with(&[]);
    let (archive, away) = (folder.path("archive"), folder.path("away"));
    let config = |hot_for| {
        let archive = json!({"url": format!("file://{}", archive.display())});
        let stream = json!({"name": "chat", "filters": ["chat/#"], "hotFor": hot_for, "purgeEvery": "1s", "archive": archive});
        format!("streams: [{stream}]")
    };
    let site = folder.serve(&config("0s")).await;
    site.say("a1").await;
    site.until_shown("/v1/streams/chat", r#""archivedMessages":1"#).await;
    let folder = site.stop().await;

    std::fs::rename(&archive, &away).unwrap();
    let site = folder.serve_logging(&config("1h"), "info,tidemill_server::connection=debug").await;
    let mut client = site.reader(lasting(user("c")), "$stream/chat/@earliest").await;
    site.line_with("cannot read the stream for a subscription").await;
    std::fs::rename(&away, &archive).unwrap();
    client.hear("a1").await;
    client.vanish().await;

    let within = |path: &std::path::PathBuf| {
        path.read_dir().ok()?.map(|entry| entry.unwrap().path()).find(|path| !path.ends_with("_writers"))
    };
    std::fs::write(std::iter::successors(Some(archive.clone()), within).last().unwrap(), "damaged").unwrap();
    let site = site.stop().await.serve(&config("1h")).await;
    site.say("a2").await;
    let problem = request(site.admin, "POST", "/v1/streams/chat/receive").await.json();
    let behind = problem["last"].as_str().unwrap();
    let disconnect = site.reader(user(""), "$stream/chat/@earliest").await.receive().await;
    assert!(problem["status"] == 500 && disconnect.body[0] == 0x83 && says(&disconnect, behind), "{problem}");
    site.reader(user(""), &format!("{STREAM}/@{behind}")).await.hear("a2").await;
}

#[tokio::test]
async fn a_session_that_subscribes_before_its_stream_is_made_gets_all_of_it() {
    let site = Site::start("").await;
    site.reader(lasting(user("resumed")), STREAM).await.vanish().await;
    let clients = [
        ("resumed", site.enter(lasting(user("resumed"))).await),
        ("new", site.reader(lasting(user("new")), STREAM).await),
    ];

    request_with(site.admin, "PUT", "/v1/streams/chat", r##"{"filters": ["chat/#"]}"##).await;
    site.say("a1").await;

    for (name, mut client) in clients {
        assert!(says(&client.receive().await, "; reconnect"));
        site.enter(lasting(user(name))).await.hear("a1").await;
    }
}

#[tokio::test]
async fn a_message_that_is_too_large_for_one_member_stays_with_the_group() {
    let site = Site::start(CHAT).await;
    let mut small = site.reader(user("small").with_packet_limit(500), GROUP).await;
    let large = "a".repeat(2_000);

    site.say(&format!("{large} b1")).await;
    small.hear("b1").await;
    small.vanish().await;

    site.reader(user("large"), GROUP).await.hear(&large).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn connections_that_end_use_up_no_attempts_of_messages_in_line() {
    let config = "streams: [{name: chat, filters: ['chat/#'], maxAttempts: 2, partitions: 1, key: none}]";
    for filter in [STREAM, GROUP] {
        let site = Site::start(config).await;
        site.reader(lasting(user("phone")), filter).await.vanish().await;
        let words = ["a1", "a2", "a3", "a4", "a5", "a6"];
        site.say(&words.join(" ")).await;

        for (index, word) in words.iter().enumerate() {
            let mut phone = site.enter(lasting(user("phone"))).await;
            let first = phone.hold(word).await.unwrap();
            for later in &words[index + 1..] {
                phone.hold(later).await;
            }
            phone.puback(first).await;
            phone.ping().await;
            phone.vanish().await;
        }

        site.until_counted(r#"stream_dead_letters_total{stream="chat"}"#, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_the_message_at_which_a_client_keeps_failing_becomes_a_dead_letter() {
    let site = Site::start("streams: [{name: chat, filters: ['chat/#'], maxAttempts: 2}]").await;
    site.reader(lasting(user("phone")), STREAM).await.vanish().await;
    site.say("poison a1").await;

    for _ in 0..2 {
        let mut phone = site.enter(lasting(user("phone"))).await;
        phone.hold("poison").await;
        phone.hold("a1").await;
        phone.vanish().await;
    }

    site.enter(lasting(user("phone"))).await.hear("a1").await;
    site.line_with("reached maxAttempts").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_session_learns_of_deleted_messages_and_of_its_expiry_with_the_next_message() {
    for (keys, is_over, property) in [
        (json!({"retention": {"time": "1s"}}), r#""hotMessages":0"#, "stream-missed"),
        (json!({"consumerExpiry": "1s"}), r#""consumers":0"#, "stream-repositioned"),
    ] {
        let site = Site::start(CHAT).await;
        site.reader(lasting(user("phone")), STREAM).await.vanish().await;
        site.say("a1").await;
        for mut definition in [keys, json!({})] {
            definition["filters"] = json!(["chat/#"]);
            let answer = request_with(site.admin, "PUT", "/v1/streams/chat", &definition.to_string()).await;
            assert_eq!(answer.status, 200, "{answer:?}");
            site.until_shown("/v1/streams/chat", is_over).await;
        }
        let site = site.stop().await.serve(CHAT).await;

        let mut phone = site.enter(lasting(user("phone"))).await;
        site.say("a2").await;

        assert!(says(&phone.receive().await, property), "{property}");
    }
}
