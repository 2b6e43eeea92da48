//! Rights hold on every way that a message can take.

use super::site::{Folder, Site, lasting, user, users};
use crate::client::{Client, will};
use crate::steps::{ClientSteps, Endpoint};
use std::num::NonZeroU16;
use tidemill_core::packet::{AckKind, Connect, QoS, Version};

const CONFIG: &str = "auth: {passwordFiles: users}\nacl: {files: rules}";
const OPEN: &str = "rules: [{allow: all}]";
const STRICT: &str = "rules: [{deny: all, users: anna, topics: t/secret}, {allow: all}]";

/// The client may do everything.
async fn start(rules: &str, config: &str) -> (Site, Client) {
    let site =
        Folder::with(&[("users", &users(&["anna", "bert", "root"])), ("rules", rules)]).serve(config).await;
    let root = site.enter(user("root")).await;
    (site, root)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_denied_publish_reaches_nobody_and_its_client_goes_on() {
    let (site, mut root) = start(STRICT, CONFIG).await;
    root.ask_for("t/#").await;
    for (version, code) in [(Version::V5, 0x87), (Version::V3_1_1, 0)] {
        let mut anna = site.enter(Connect { version, ..lasting(user("anna")) }).await;

        anna.publish("t/secret", b"x", None).await;
        assert_eq!(anna.put_with("t/secret", true).await, code);
        anna.publish_exactly_once("t/secret", "x", 2).await;
        assert_eq!(anna.receive().await.body.get(2).copied().unwrap_or(0), code);
        anna.ack(AckKind::PubRel, 2).await;
        assert_eq!(anna.receive().await.first_byte, 0x70);

        anna.put("t/open").await;
        assert_eq!(root.next_topic().await, "t/open");
    }
    site.until_counted("acl_denied_total{action=\"publish\"}", 6).await;
    site.until_shown("/v1/retained/t/secret", "404").await;
    site.line_with(r#""topic":"t/secret","rule":"rules, rule 1""#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_wildcard_and_no_group_gets_around_a_deny() {
    let (site, _) = start(STRICT, CONFIG).await;
    let mut anna = site.enter(user("anna")).await;
    let filters =
        ["t/open", "#", "+/secret", "t/secret/#", "$share/g/t/+", "$queue/t/secret", "$share/g/t/+/x"];

    let suback = anna.subscribe(&filters.map(|filter| (filter, QoS::AtLeastOnce))).await;

    assert_eq!(suback.body[3..], [1, 0x87, 0x87, 0x87, 0x87, 0x87, 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn retained_and_live_messages_are_filtered_and_who_cannot_get_all_joins_no_group() {
    let (site, mut root) = start(&STRICT.replace("deny: all", "deny: receive"), CONFIG).await;
    root.put_with("t/secret", true).await;
    root.put_with("t/zone", true).await;
    let mut anna = site.enter(user("anna")).await;

    assert_eq!([anna.ask_for("$share/g/t/#").await, anna.ask_for("t/#").await], [0x87, 1]);
    assert_eq!(anna.next_topic().await, "t/zone");
    root.put("t/secret").await;
    root.put("t/end").await;
    assert_eq!(anna.next_topic().await, "t/end");
    site.until_counted("messages_dropped_total{reason=\"not_authorized\"}", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_change_of_the_rules_stops_what_waits_behind_the_window() {
    for connect in [user("anna"), lasting(user("anna"))] {
        let (site, mut root) = start(OPEN, CONFIG).await;
        let mut anna = site.reader(Connect { receive_maximum: NonZeroU16::new(1), ..connect }, "t/#").await;
        for topic in ["t/secret", "t/secret", "t/secret", "t/end"] {
            root.put(topic).await;
        }
        let (_, first, _) = anna.receive().await.message();

        site.replace("rules", STRICT).await;
        anna.puback(first.unwrap()).await;

        assert_eq!(anna.next_topic().await, "t/end");
        assert_eq!(anna.put("t/secret").await, 0x87);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn neither_the_backlog_of_a_session_nor_what_it_had_in_flight_passes_new_rules() {
    let (site, mut root) = start(OPEN, CONFIG).await;
    root.put_with("t/secret", true).await;
    let mut anna = site.reader(lasting(user("anna")), "t/#").await;
    root.put("t/secret").await;
    assert_eq!([anna.receive().await.message().0, anna.receive().await.message().0], ["t/secret"; 2]);
    anna.vanish().await;
    root.put("t/secret").await;
    root.put("t/end").await;

    site.replace("rules", STRICT).await;

    assert_eq!(site.enter(lasting(user("anna"))).await.next_topic().await, "t/end");
    site.until_counted("messages_dropped_total{reason=\"not_authorized\"}", 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_member_that_loses_its_right_takes_nothing_from_its_group_and_can_come_back() {
    for connect in [user("anna"), lasting(user("anna"))] {
        let (site, mut root) = start(OPEN, CONFIG).await;
        let (mut anna, mut bert) = (site.enter(connect.clone()).await, site.enter(user("bert")).await);
        assert_eq!([anna.ask_for("$share/g/t/#").await, bert.ask_for("$share/g/t/#").await], [1, 1]);
        let mut all_go_to_bert = async || {
            for _ in 0..6 {
                root.put("t/secret").await;
                assert_eq!(bert.next_topic().await, "t/secret");
            }
        };

        site.replace("rules", STRICT).await;

        all_go_to_bert().await;
        assert_eq!(anna.disconnect_reason().await, 0x87);
        let mut anna = site.enter(connect.clone()).await;
        all_go_to_bert().await;
        assert_eq!(anna.ping().await, []);
        if !connect.clean_start {
            site.replace("rules", OPEN).await;
            assert_eq!(anna.disconnect_reason().await, 0x83);
            bert.vanish().await;
            let mut anna = site.enter(connect).await;
            root.put("t/secret").await;
            assert_eq!(anna.next_topic().await, "t/secret");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_will_needs_its_right_at_connect_and_when_it_is_sent_also_after_a_restart() {
    let (site, root) = start(OPEN, CONFIG).await;
    let leaving = |name, topic| Connect { will: will(topic, 500), ..lasting(user(name)) };
    site.enter(leaving("anna", "t/secret")).await.vanish().await;
    site.enter(leaving("bert", "t/end")).await.vanish().await;
    site.folder.write("rules", STRICT);
    drop(root);
    let site = site.stop().await.serve(CONFIG).await;
    let mut root = site.reader(user("root"), "t/#").await;

    // A clean start ends the session, and with it the delay.
    site.enter(user("anna")).await;
    site.enter(user("bert")).await;

    assert_eq!(root.next_topic().await, "t/end");
    site.until_counted("acl_denied_total{action=\"publish\"}", 1).await;
    assert_eq!(site.answer(leaving("anna", "t/secret")).await, 0x87);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rules_that_break_their_own_test_are_not_taken_and_the_status_says_so_until_they_are_repaired() {
    let tested = |rules| format!("{rules}\nexpect: anna may not read t/secret");
    let (site, _) = start(&tested(STRICT), CONFIG).await;

    site.replace("rules", &tested(OPEN)).await;

    assert_eq!(site.enter(user("anna")).await.ask_for("t/secret").await, 0x87);
    site.until_shown(
        "/v1/status",
        "the test 'anna may not read t/secret' failed: it is allowed by rules, rule 1",
    )
    .await;
    site.replace("rules", OPEN).await;
    site.until_counted("troubles{affected=\"access\"}", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn in_report_mode_everything_passes_and_is_counted_and_named() {
    let (site, mut root) = start(STRICT, &CONFIG.replace("files: rules", "files: rules, mode: report")).await;
    let mut anna = site.enter(user("anna")).await;

    assert_eq!(
        [anna.put("t/secret").await, anna.put("t/secret").await, anna.ask_for("t/#").await],
        [0, 0, 1]
    );
    root.put("t/secret").await;

    assert_eq!(anna.next_topic().await, "t/secret");
    for (action, count) in [("publish", 2), ("subscribe", 1), ("receive", 1)] {
        site.until_counted(&format!("acl_would_deny_total{{action=\"{action}\"}}"), count).await;
    }
    assert!(site.line_with("would be denied").await.contains("rule 1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_denied_message_does_not_come_back_as_a_dead_letter() {
    let config = format!("{CONFIG}\nsessions: {{queue: {{messages: 1, policy: deadLetter}}}}");
    let (site, mut root) = start(&STRICT.replace("deny: all", "deny: receive"), &config).await;
    site.reader(lasting(user("bert")), "t/#").await.disconnect().await;
    let mut spy = site.reader(Connect { client_id: "spy".into(), ..user("anna") }, "$dead/bert").await;

    for topic in ["t/secret", "t/secret", "t/open", "t/open"] {
        root.put(topic).await;
    }

    assert!(String::from_utf8_lossy(&spy.receive().await.body).contains("t/open"));
    site.line_with(r#""client_id":"spy","user":"anna","address":"127.0.0.1","action":"receive""#).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_user_that_is_removed_leaves_no_will() {
    let (site, mut root) = start(OPEN, CONFIG).await;
    root.ask_for("t/#").await;
    let mut anna = site.enter(Connect { will: will("t/secret", 0), ..user("anna") }).await;

    site.replace("users", &users(&["bert", "root"])).await;

    assert_eq!(anna.disconnect_reason().await, 0x87);
    site.enter(Connect { will: will("t/end", 0), ..user("bert") }).await.vanish().await;
    assert_eq!(root.next_topic().await, "t/end");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_file_of_mosquitto_that_was_emptied_is_not_taken() {
    let (site, mut root) =
        start("pattern #", "auth: {mosquitto: {passwordFile: users, aclFile: rules}}").await;
    for (text, code) in [("", 0), ("# nobody", 0x87)] {
        site.replace("rules", text).await;
        assert_eq!(root.put("t").await, code);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn check_config_fails_a_false_may_not_test_and_warns_about_a_deny_without_effect() {
    let secret = "rules: [{allow: all, topics: other}, {allow: all, topics: $stream/all}]";
    let folder = Folder::with(&[("config", "acl: {files: rules}\nstreams: [{name: all, filters: ['#']}]")]);
    for (rules, is_valid, told) in [
        (
            "rules: [{allow: all, topics: 'b/#'}]\nexpect: anna may not subscribe $share/g/b/c",
            false,
            "rule 1",
        ),
        (
            "rules: [{allow: all, addresses: 10.0.0.0/8}]\nexpect: anna may not publish b",
            false,
            "from 10.0.0.0",
        ),
        (&format!("{secret}\nexpect: eve may not read sec/x"), false, "rule 2 through $stream/all"),
        ("rules: [{deny: publish, users: 'anna, bob'}, {allow: all}]", true, "looks like a list"),
    ] {
        folder.write("rules", rules);

        let (status, output) = folder.run("check-config config", "").await;

        assert!((status == 0) == is_valid && output.contains(told), "{rules}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stream_that_is_created_later_and_exposes_a_denied_topic_is_logged() {
    let rules = "rules: [{allow: all, topics: '$stream/#'}]\nexpect: anna may not read t/secret";
    let (site, _root) = start(rules, CONFIG).await;

    let created =
        crate::http::request_with(site.admin, "PUT", "/v1/streams/late", r#"{"filters": ["t/#"]}"#).await;

    assert_eq!(created.status, 201);
    site.line_with("rule 1 through $stream/late").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn check_config_warns_about_typographic_quotes_and_globs() {
    let config = format!("{CONFIG}\nstreams: [{{name: s, filters: [a/+, a/*, “b”]}}]");
    let folder = Folder::with(&[("config", &config), ("users", &users(&["“bob”"])), ("rules", OPEN)]);

    let (status, output) = folder.run("check-config config", "").await;

    assert_eq!((status, output.matches("suspicious config value").count()), (0, 3), "{output}");
    assert!(output.contains("streams[0].filters[1] looks like a glob"), "{output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_offline_queue_follows_the_rules_of_its_user_after_a_restart_and_a_reload() {
    let config = format!("{CONFIG}\nsessions: {{queue: {{messages: 2}}}}");
    let (site, _) = start(&STRICT.replace("deny: all", "deny: receive"), &config).await;
    let mut anna = site.enter(lasting(user("anna"))).await;
    anna.ask_for("t/#").await;
    anna.disconnect().await;
    let site = site.stop().await.serve(&config).await;
    let mut root = site.enter(user("root")).await;
    for topic in ["t/open", "t/secret", "t/secret"] {
        root.put(topic).await;
    }
    site.until_counted("messages_dropped_total{reason=\"not_authorized\"}", 2).await;

    site.replace("rules", OPEN).await;
    root.put("t/secret").await;

    let mut anna = site.enter(lasting(user("anna"))).await;
    assert_eq!([anna.next_topic().await, anna.next_topic().await], ["t/open", "t/secret"]);
}
