//! Backward reads, consumer administration and purging over HTTP, including after a kill.

use super::*;

impl Site {
    async fn status_of(&self, verb: &str, body: Value) -> u16 {
        self.status("POST", &format!("{STATUS}/{verb}"), &body.to_string()).await
    }

    async fn consumers(&self, suffix: &str) -> Value {
        request(self.admin, "GET", &format!("{STATUS}/consumers{suffix}")).await.json()
    }
}

#[tokio::test]
async fn history_reads_only_the_segments_of_its_topic_and_a_purge_deletes_all() {
    let archive = tempfile::tempdir().unwrap();
    let site = Site::start(&archived(archive.path(), "0s")).await;
    site.archive("a1", 1).await;
    site.archive("b1", 2).await;
    // This commit includes the segments.
    site.call("receive", json!({"consumer": "c", "max": 0})).await;
    let config = archived(archive.path(), "1h");
    let site = site.kill().await.serve(&config).await;
    site.say("a2 b2 a3").await;

    let newest = site.call("history", json!({"filter": "chat/a", "max": 2})).await;
    let older = site.call("history", json!({"filter": "chat/a", "before": newest["before"]})).await;

    assert_eq!([words(&newest), words(&older)], ["a2 a3", "a1"]);
    assert_eq!([&newest["more"], &older["more"]], [true, false]);
    let reads = site.until_shown("/metrics", "tidemill_stream_archive_reads_total{").await;
    assert!(reads.ends_with(" 1\n"), "{reads}");

    assert_eq!(site.order("/v1/streams/chat/purge").await, 204);
    let site = site.kill().await.serve(&config).await;
    site.say("a4").await;
    until_files(archive.path(), 0).await;
    assert_eq!(words(&site.call("history", json!({})).await), "a4");
    assert_eq!(words(&site.call("receive", json!({"last": newest["last"]})).await), "a4");
    assert!(site.call("receive", json!({"consumer": "c"})).await["missed"].is_object());
}

#[tokio::test]
async fn a_stuck_consumer_is_visible_and_its_reset_survives_a_kill() {
    let config = format!("data: {{directory: data}}\n{CHAT}");
    let site = Site::start(&config).await;
    let sent = site.say("a b c").await;
    for name in ["v", "w/2", "x"] {
        let new = site.call("receive", json!({"consumer": name, "last": "latest", "wait": "10ms"})).await;
        assert_eq!(new.get("lastIgnored"), None);
    }
    site.call("receive", json!({"consumer": "w/1", "max": 1})).await;

    let first = site.consumers("?prefix=w&limit=1").await;
    let second =
        site.consumers(&format!("?prefix=w&limit=1&after={}", first["next"].as_str().unwrap())).await;
    let stuck = site.consumers("/w%2F1").await;

    assert_eq!(first["consumers"], json!([stuck]));
    assert_eq!((&second["consumers"][0]["name"], second.get("next")), (&json!("w/2"), None));
    assert_eq!([&stuck["lag"], &stuck["unfinished"], &stuck["highestAttempt"]], [2, 1, 1]);
    assert_eq!(site.consumers("/w").await["status"], 404);
    let labels = r#"{kind="named",partition="0",stream="chat"}"#;
    for (name, value) in [
        ("consumers", 4),
        ("consumer_lag_max", 2),
        ("consumer_unfinished", 1),
        ("consumer_stalled_seconds", 1),
    ] {
        site.until_shown("/metrics", &format!("tidemill_stream_{name}{labels} {value}")).await;
    }
    let moved = json!({"consumer": "x", "last": sent["timestamps"][0]});
    assert_eq!(site.call("receive", moved.clone()).await["lastIgnored"], true);
    assert_eq!(site.status_of("reset-consumer", moved).await, 204);
    let site = site.kill().await.serve(&config).await;
    let replay = site.call("receive", json!({"consumer": "x"})).await;
    assert_eq!((words(&replay).as_str(), replay.get("lastIgnored")), ("b c", None));
}

#[tokio::test]
async fn offsets_that_the_log_skips_after_a_kill_are_not_lag() {
    let config = format!("data: {{directory: data}}\nembedded: {{durability: interval}}\n{CHAT}");
    let site = Site::start(&config).await;
    site.say("a b").await;
    let site = site.kill().await.serve(&config).await;
    site.say("c").await;

    site.call("receive", json!({"consumer": "c", "max": 0})).await;

    assert_eq!(site.consumers("/c").await["lag"], 3);
    for (word, lag) in [("a", 2), ("b", 1), ("c", 0)] {
        assert_eq!(words(&site.call("receive", json!({"consumer": "c", "max": 1})).await), word);
        assert_eq!(site.consumers("/c").await["lag"], lag);
    }
    assert_eq!(words(&site.call("history", json!({})).await), "a b c");
}

#[tokio::test]
async fn a_reset_wakes_a_subscriber() {
    let site = Site::start(CHAT).await;
    site.say("a1 b1 a2").await;
    let mut worker = site.reader(user("w"), "$share/g/$stream/chat/chat/a").await;
    let name = site.consumers("").await["consumers"][0]["name"].take();

    assert_eq!(site.status_of("reset-consumer", json!({"consumer": name, "last": 0})).await, 204);

    worker.hear("a1 a2").await;
}

#[tokio::test]
async fn invalid_requests_change_nothing_and_a_ttl_hides_its_message() {
    let site = Site::start(CHAT).await;
    let with_ttl = |ttl| json!({"topic": "chat/a", "payload": ttl, "ttl": ttl});
    site.call("messages", json!([with_ttl("1h"), with_ttl("1s")])).await;
    for (verb, body, status) in [
        ("messages", with_ttl("1500ms"), 400),
        ("history", json!({"max": 0}), 400),
        ("history", json!({"before": "yesterday"}), 400),
        ("purge", json!({"filter": "chat/b"}), 400),
        ("purge?filter=b", json!({}), 400),
        ("reset-consumer", json!({"consumer": "c"}), 400),
        ("reset-consumer", json!({"consumer": "c", "last": "latest"}), 404),
    ] {
        assert_eq!(site.status_of(verb, body.clone()).await, status, "{verb} {body}");
    }

    let check = || async { Ok((words(&site.call("history", json!({})).await) == "1h").then_some(())) };
    wait::expect("the expiry", PATIENCE, 50, check).await;
}
