//! The broker applies changed limits, session, MQTT and shared subscription settings while its clients stay connected.

use super::site::{PATIENCE, PLAIN, Site, lasting, user};
use crate::client::{Client, connect, publish};
use crate::message::Seen;
use crate::steps::{ClientSteps, Endpoint};
use tidemill_core::packet::{Connect, Packet, PublishPacket, PublishProperties, QoS, Version};
use tidemill_testkit::wait;
use tokio::time::timeout;

/// The config file of a [`Site`] with `yaml`.
fn file(yaml: &str) -> String {
    format!("{PLAIN}admin: {{address: '127.0.0.1:0'}}\nembedded: {{partitions: 1}}\n{yaml}")
}

/// Returns when the broker has read the file.
async fn change(site: &Site, yaml: &str) {
    site.replace("config", &file(yaml)).await;
}

async fn put_numbered(client: &mut Client, count: usize) {
    for number in 0..count {
        assert_eq!(client.put(&format!("t/{number}")).await, 0);
    }
}

/// Connects until CONNACK has `code`.
async fn until_answered(site: &Site, code: u8) {
    let check = || async { Ok((site.answer(user("")).await == code).then_some(())) };
    wait::expect(&format!("a CONNACK with {code:#x}"), PATIENCE, 20, check).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn connection_limits_apply_to_new_clients_and_close_no_client() {
    let site = Site::start("").await;
    let mut inside = [site.enter(user("a")).await, site.enter(user("b")).await];

    for (limit, code) in
        [("connections: 1", 0x97), ("connectionsPerSecond: 1", 0x9F), ("memoryBytes: 1048576", 0x89)]
    {
        change(&site, &format!("limits: {{{limit}}}")).await;
        until_answered(&site, code).await;
        change(&site, "").await;
        until_answered(&site, 0).await;
    }
    change(&site, "limits: {pendingConnections: 1}").await;
    let mut silent = Client::open(site.addresses[0], Version::V5).await;
    let _newer = Client::open(site.addresses[0], Version::V5).await;

    site.until_shown("/metrics", "refusals_total{reason=\"pending_limit\"}").await;
    assert_eq!(silent.receive_or_end().await, None);
    assert_eq!([inside[0].put("t").await, inside[1].put("t").await], [0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn publish_limits_apply_to_open_connections() {
    let site = Site::start("").await;
    let mut client = site.enter(user("c")).await;
    assert_eq!(client.put_with("kept", true).await, 0);
    let properties = PublishProperties { payload_is_utf8: Some(true), ..PublishProperties::default() };
    let not_utf8 = PublishPacket { properties: Some(properties.into()), ..publish("t", &[0xFF], Some(1)) };

    change(&site, "limits: {topicLevels: 2, retainedBytes: 1}\nmqtt: {checkPayloadFormat: true}").await;

    assert_eq!([client.put("a/b").await, client.put("a/b/c").await], [0, 0x90]);
    assert_eq!(client.put_with("new", true).await, 0x97);
    client.send(Packet::Publish(not_utf8)).await;
    assert_eq!(client.receive().await.body[2], 0x99);
    let mut reader = site.reader(user("reader"), "kept").await;
    assert_eq!(reader.next_topic().await, "kept", "a lower limit deletes no retained message");

    change(&site, "limits: {publishesPerSecond: 20}").await;

    assert_eq!([client.put("a/b/c").await, client.put_with("new", true).await], [0, 0]);
    for _ in 0..50 {
        client.publish("t", b"x", None).await;
    }
    site.until_shown("/metrics", "publishes_delayed_total{limit=\"rate\"}").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_subscription_limit_applies_to_open_sessions_and_removes_no_subscription() {
    let site = Site::start("limits: {subscriptions: 1}").await;
    let mut clean = site.reader(user("clean"), "a").await;
    let mut persistent = site.reader(lasting(user("persistent")), "a").await;
    assert_eq!([clean.ask_for("b").await, persistent.ask_for("b").await], [0x97, 0x97]);

    change(&site, "").await;
    assert_eq!([clean.ask_for("b").await, persistent.ask_for("b").await], [1, 1]);
    change(&site, "limits: {subscriptions: 1}").await;
    persistent.vanish().await;
    let mut persistent = site.enter(lasting(user("persistent"))).await;

    assert_eq!([clean.ask_for("c").await, persistent.ask_for("c").await], [0x97, 0x97]);
    assert_eq!(site.enter(user("writer")).await.put("b").await, 0);
    assert_eq!([clean.next_topic().await, persistent.next_topic().await], ["b", "b"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn new_connections_get_new_terms_and_open_connections_keep_theirs() {
    let site = Site::start("").await;
    let mut writer = site.enter(user("writer")).await;
    let mut earlier = site.reader(connect(Version::V3_1_1, "earlier"), "t/#").await;

    let yaml = "limits: {receiveMaximum: 1, inFlight: 1}\nsessions: {maxExpirySecs: 60}\n\
                mqtt: {maximumKeepAliveSecs: 500, responseInformation: answers}";
    change(&site, yaml).await;

    let asking = Connect { request_response_information: true, ..lasting(user("new")) };
    let (_new, connack) = Client::connect_with(site.addresses[0], asking).await;
    for property in [&[0x21, 0, 1][..], &[0x11, 0, 0, 0, 60], &[0x13, 1, 244], b"\x1A\0\x07answers"] {
        assert!(connack.body.windows(property.len()).any(|bytes| bytes == property), "{property:?}");
    }
    let mut later = site.reader(connect(Version::V3_1_1, "later"), "t/#").await;
    put_numbered(&mut writer, 3).await;
    assert_eq!([earlier.ping().await.len(), later.ping().await.len()], [3, 1]);
    // Without PUBREL, all three count against the Receive Maximum.
    for id in 1..=3 {
        let exactly_once = PublishPacket { qos: QoS::ExactlyOnce, ..publish("u", b"x", Some(id)) };
        writer.send(Packet::Publish(exactly_once)).await;
        assert_eq!(writer.receive().await.first_byte, 0x50);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_larger_mailbox_applies_to_open_connections() {
    let site =
        Site::start("limits: {inFlight: 1, mailboxMessages: 2, publisherDelayMs: 0, mailboxBytes: 1}").await;
    let mut slow = site.reader(connect(Version::V3_1_1, "slow"), "t/#").await;

    change(&site, "").await;
    put_numbered(&mut site.enter(user("writer")).await, 10).await;

    for number in 0..10 {
        assert_eq!(slow.next_topic().await, format!("t/{number}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn queue_limits_apply_to_existing_sessions() {
    let site = Site::start("").await;
    site.reader(lasting(user("offline")), "t/#").await.disconnect().await;
    let mut watcher = site.reader(user("watcher"), "lost/#").await;

    change(&site, "sessions: {queue: {messages: 2, policy: deadLetter, deadLetterTopic: 'lost/{clientId}'}}")
        .await;
    put_numbered(&mut site.enter(user("writer")).await, 5).await;

    for _ in 0..3 {
        assert_eq!(watcher.next_topic().await, "lost/offline");
    }
    let mut resumed = site.enter(lasting(user("offline"))).await;
    assert_eq!([resumed.next_topic().await, resumed.next_topic().await], ["t/3", "t/4"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_higher_replay_rate_applies_to_a_running_replay() {
    const BACKLOG: usize = 150;
    let site = Site::start("sessions: {replayPerSession: 1, replayTotal: 1}").await;
    site.reader(lasting(user("offline")), "t/#").await.vanish().await;
    put_numbered(&mut site.enter(user("writer")).await, BACKLOG).await;
    let mut resumed = site.enter(lasting(user("offline"))).await;
    assert_eq!(resumed.next_topic().await, "t/0");

    change(&site, "sessions: {replayPerSession: 10000, replayTotal: 10000}").await;

    let replay = async {
        for number in 1..BACKLOG {
            assert_eq!(resumed.next_topic().await, format!("t/{number}"));
        }
    };
    timeout(PATIENCE, replay).await.expect("the replay kept its previous rate");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_strategy_applies_to_existing_shared_subscriptions() {
    // The group of clean sessions is served from memory, and that of persistent sessions from a queue.
    for session in [std::convert::identity, lasting] {
        let site = Site::start("").await;
        let mut members = [
            site.reader(session(user("a")), "$share/g/t/#").await,
            site.reader(session(user("b")), "$share/g/t/#").await,
        ];

        change(&site, "sharedSubscriptions: {strategy: sticky}").await;
        for member in &mut members {
            member.ping().await;
        }
        site.until_shown("/v1/groups", "\"sticky\"").await;
        put_numbered(&mut site.enter(user("writer")).await, 6).await;

        let mut counts = [0, 0];
        let receiving = async {
            while counts[0] + counts[1] < 6 {
                for (member, count) in members.iter_mut().zip(&mut counts) {
                    *count += member.ping().await.len();
                }
            }
        };
        timeout(PATIENCE, receiving).await.unwrap();
        counts.sort_unstable();
        assert_eq!(counts, [0, 6]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sys_topics_are_switched_on_and_off() {
    let site = Site::start("mqtt: {sysIntervalSecs: 0}").await;
    let mut watcher = site.reader(user("watcher"), "$SYS/broker/version").await;

    change(&site, "mqtt: {sysIntervalSecs: 1}").await;
    assert_ne!(Seen::of(&watcher.receive().await, Version::V5).payload, "");
    change(&site, "mqtt: {sysIntervalSecs: 0}").await;

    assert_eq!(Seen::of(&watcher.receive().await, Version::V5).payload, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_invalid_file_changes_nothing_and_is_a_health_issue_until_it_is_corrected() {
    let site = Site::start("limits: {topicLevels: 2}").await;
    let mut client = site.enter(user("c")).await;

    for (text, cause) in [
        (file("limits: {inFligth: 5}"), "inFligth"),
        (file("limits: {inFlight: 0}"), "limits.inFlight"),
        (String::new(), "is empty"),
        ("# The write stopped here.\n---\n".to_owned(), "is empty"),
    ] {
        site.replace("config", &text).await;
        assert!(site.line_with(cause).await.contains("keeping the previous settings"), "{cause}");
        assert_eq!(client.put("a/b/c").await, 0x90, "{cause}");
    }
    site.until_counted("troubles{affected=\"config\"}", 1).await;

    // Without SIGHUP.
    site.folder.write("config", &file(""));
    site.until_counted("troubles{affected=\"config\"}", 0).await;
    assert_eq!(client.put("a/b/c").await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn keys_that_need_a_restart_are_reported_by_name_and_the_other_keys_apply() {
    let site = Site::start("").await;
    let mut client = site.enter(user("c")).await;

    change(&site, "threads: 3\nlimits: {maximumPacketBytes: 128, topicLevels: 2}").await;

    site.until_shown("/v1/status", "changed config keys: limits.maximumPacketBytes, threads").await;
    let config: serde_json::Value =
        serde_json::from_str(&site.until_shown("/v1/config", "limits").await).unwrap();
    assert_eq!(config["limits"]["topicLevels"], 2);
    assert_eq!(config["limits"]["maximumPacketBytes"], 16 << 20);
    assert_eq!([client.put("a/b/c").await, client.put(&"a".repeat(200)).await], [0x90, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_client_id_of_a_bridge_is_reserved_only_while_the_bridge_is_configured() {
    // The bridge never connects, because its CA file is missing.
    let bridges = "bridges: [{name: b, out: [{filter: b, topic: b}], \
                   kafka: {bootstrapServers: '127.0.0.1:1', tls: {caFile: missing.crt}}}]";
    let site = Site::start(bridges).await;

    for (yaml, codes) in [(bridges, [0x85, 2, 2]), ("", [0; 3]), (bridges, [0x85, 2, 2])] {
        change(&site, yaml).await;
        for (version, code) in [Version::V5, Version::V3_1_1, Version::V3_1].into_iter().zip(codes) {
            assert_eq!(site.answer(connect(version, "$bridge/b")).await, code);
            assert_eq!(site.answer(connect(version, "$bridge/b2")).await, 0);
        }
    }
}
