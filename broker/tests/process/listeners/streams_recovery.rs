//! Streams after a restore, a corruption or a lost segment, and what must stay the same across restarts.

mod history;

use super::site::{Folder, PATIENCE, Site, lasting, user};
use super::streams_http::CHAT;
use crate::http::{request, request_with};
use crate::steps::{Endpoint, copy_directory};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tidemill_testkit::wait;

const STATUS: &str = "/v1/streams/chat";
const LOG: &str = "data/streams/chat/00000000000000000001.segment";

fn archived(archive: &Path, hot_for: &str) -> String {
    let archive = json!({"url": format!("file://{}", archive.display())});
    let stream = json!({"name": "chat", "filters": ["chat/#"], "key": "none", "hotFor": hot_for, "purgeEvery": "1s", "archive": archive});
    format!("data: {{directory: data}}\nstreams: [{stream}]")
}

/// All files below `folder` except the marks of writers, in order.
fn files(folder: &Path) -> Vec<PathBuf> {
    if folder.ends_with("_writers") {
        return Vec::new();
    }
    let paths: BTreeSet<_> = folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.into_iter().flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

async fn until_files(folder: &Path, count: usize) {
    let check = || async {
        let files = files(folder);
        anyhow::ensure!(files.len() == count, "{files:?}");
        Ok(Some(()))
    };
    wait::expect(&format!("{count} files"), PATIENCE, 20, check).await;
}

fn words(answer: &Value) -> String {
    let messages = answer["messages"].as_array().unwrap_or_else(|| panic!("{answer}"));
    messages.iter().map(|one| one["payload"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

impl Site {
    /// Sends `word`, and waits until the archive has `count` messages.
    async fn archive(&self, word: &str, count: usize) {
        self.say(word).await;
        self.until_shown(STATUS, &format!(r#""archivedMessages":{count}"#)).await;
    }

    /// The answer or the problem.
    async fn try_receive(&self, body: Value) -> Value {
        request_with(self.admin, "POST", "/v1/streams/chat/receive", &body.to_string()).await.json()
    }

    async fn order(&self, path: &str) -> u16 {
        request(self.admin, "POST", path).await.status
    }
}

#[tokio::test]
async fn a_copy_of_the_data_deletes_no_segment_until_its_restore_is_confirmed() {
    let (archive, copy) = (tempfile::tempdir().unwrap(), Folder::with(&[]));
    let config = archived(archive.path(), "0s");
    let site = Site::start(&config).await;
    site.archive("a", 1).await;
    let live = site.stop().await;
    copy_directory(&live.path("data"), &copy.path("data"));
    let site = live.serve(&config).await;
    site.archive("b", 2).await;
    let live = site.stop().await;
    for file in files(archive.path()) {
        File::open(file).unwrap().set_modified(SystemTime::now() - Duration::from_secs(25 * 3_600)).unwrap();
    }

    let copy = copy.serve(&config).await;
    copy.until_shown(STATUS, "confirm-restore").await;

    assert_eq!(words(&live.serve(&config).await.call("receive", json!({})).await), "a b");
    assert_eq!(copy.order("/v1/streams/chat/confirm-restore").await, 503);
    fs::remove_dir_all(archive.path().join("tidemill/chat/_writers")).unwrap();
    assert_eq!(copy.order("/v1/streams/chat/confirm-restore").await, 202);
    until_files(archive.path(), 1).await;
    assert_eq!(words(&copy.call("receive", json!({})).await), "a");
}

#[tokio::test]
async fn a_copy_with_the_same_segments_cannot_purge_the_live_archive() {
    let (archive, copy) = (tempfile::tempdir().unwrap(), Folder::with(&[]));
    let config = archived(archive.path(), "0s");
    let site = Site::start(&config).await;
    site.archive("a", 1).await;
    site.archive("b", 2).await;
    let live = site.stop().await;
    copy_directory(&live.path("data"), &copy.path("data"));

    let copy = copy.serve(&config.replace("\"hotFor\"", r#""retention":{"time":"1s"},"hotFor""#)).await;
    copy.until_shown(STATUS, "another installation has used the archive").await;

    assert_eq!(words(&live.serve(&config).await.call("receive", json!({})).await), "a b");
}

#[tokio::test]
async fn a_segment_is_deleted_soon_after_retention_drops_it() {
    let archive = tempfile::tempdir().unwrap();
    let site = Site::start(&archived(archive.path(), "0s")).await;
    site.archive("a", 1).await;
    let mut definition = request(site.admin, "GET", STATUS).await.json()["definition"].take();

    definition["retention"] = json!({"time": "1s"});
    request_with(site.admin, "PUT", STATUS, &definition.to_string()).await;

    until_files(archive.path(), 0).await;
}

/// One archived message and three in the log, of which consumer `c` has had none. Also returns their timestamps.
async fn fill(archive: &Path) -> (Folder, Vec<Value>) {
    let site = Site::start(&archived(archive, "0s")).await;
    site.call("receive", json!({"consumer": "c"})).await;
    site.archive("old", 1).await;
    let site = site.stop().await.serve(&archived(archive, "1h")).await;
    for word in ["first", "second", "third"] {
        site.say(word).await;
    }
    let all = timestamps(&site.call("receive", json!({})).await);
    // This commit includes the last message.
    site.call("receive", json!({"consumer": "other", "max": 0})).await;
    (site.stop().await, all)
}

fn timestamps(answer: &Value) -> Vec<Value> {
    answer["messages"].as_array().unwrap().iter().map(|one| one["timestamp"].clone()).collect()
}

#[tokio::test]
async fn a_stream_continues_with_its_archive_and_consumers_after_its_log_is_corrupt_or_truncated() {
    for (lost, is_cut, before, left, accept) in [
        ("second", false, "old first", "old first third", "/v1/streams/chat/accept-loss"),
        ("third", false, "old first second", "old first second", "/v1/partitions/accept-loss"),
        ("third", true, "old first second", "old first second", "/v1/streams/chat/accept-loss"),
    ] {
        let archive = tempfile::tempdir().unwrap();
        let (folder, issued) = fill(archive.path()).await;
        assert_eq!(folder.run("log check --data data", "").await.0, 0);
        let mut bytes = fs::read(folder.path(LOG)).unwrap();
        let at = bytes.windows(lost.len()).position(|window| window == lost.as_bytes()).unwrap();
        bytes[at] ^= 1;
        bytes.truncate(if is_cut { at } else { bytes.len() });
        fs::write(folder.path(LOG), bytes).unwrap();

        let (code, report) = folder.run("log check --data data", "").await;
        assert!(code == 1 && report.contains("01.segment: DAMAGED"), "{report}");
        let site = folder.serve(&archived(archive.path(), "1h")).await;
        let intact = site.try_receive(json!({})).await;
        assert_eq!(words(&intact), before);
        assert_eq!(site.try_receive(json!({"last": intact["last"]})).await["status"], 500);
        site.until_shown("/v1/partitions/refused", "stream chat").await;

        assert_eq!(site.order(accept).await, 202);
        site.until_shown("/v1/partitions/refused", "[]").await;
        while site.status("POST", "/v1/streams/chat/messages", NEW).await == 503 {}

        let site = site.stop().await.serve(&archived(archive.path(), "0s")).await;
        let all = site.call("receive", json!({"consumer": "c"})).await;
        assert_eq!((words(&all), all["missed"].is_object()), (format!("{left} new"), true));
        assert!(timestamps(&all)[..3].iter().all(|one| issued.contains(one)));
        site.until_shown(STATUS, r#""archivedMessages":4"#).await;
        let site = site.stop().await.serve(&archived(archive.path(), "0s")).await;
        assert_eq!(timestamps(&site.call("receive", json!({})).await), timestamps(&all));
        assert_eq!(site.order(accept).await, 204);
    }
}

const NEW: &str = r#"{"topic": "chat/n", "payload": "new", "idempotencyKey": "n"}"#;

#[tokio::test]
async fn a_stream_whose_log_is_gone_continues_with_its_archive() {
    let archive = tempfile::tempdir().unwrap();
    let (folder, _) = fill(archive.path()).await;
    fs::remove_dir_all(folder.path("data/streams/chat")).unwrap();
    let site = folder.serve(&archived(archive.path(), "0s")).await;
    site.until_shown(STATUS, "accept-loss").await;

    assert_eq!(site.order("/v1/streams/chat/accept-loss").await, 202);

    while site.status("POST", "/v1/streams/chat/messages", NEW).await == 503 {}
    site.until_shown(STATUS, r#""archivedMessages":2"#).await;
    assert_eq!(words(&site.call("receive", json!({"consumer": "c"})).await), "old new");
}

#[tokio::test]
async fn lost_segments_are_skipped_by_one_consumer_or_given_up_for_all() {
    let archive = tempfile::tempdir().unwrap();
    let config = archived(archive.path(), "0s");
    let site = Site::start(&config).await;
    site.call("receive", json!({"consumer": "c"})).await;
    site.reader(lasting(user("phone")), "$stream/chat").await.vanish().await;
    for (count, word) in (1..).zip(["a", "b", "c"]) {
        site.archive(word, count).await;
    }
    let (folder, segments) = (site.stop().await, files(archive.path()));
    fs::remove_file(&segments[0]).unwrap();
    fs::write(&segments[1], "corrupt").unwrap();
    let site = folder.serve(&config).await;

    let mut answer = site.try_receive(json!({"consumer": "c"})).await;
    for _ in 0..2 {
        answer = site.try_receive(json!({"consumer": "c", "last": answer["last"]})).await;
    }
    assert_eq!(words(&answer), "c");

    assert_eq!(site.order("/v1/streams/chat/accept-loss").await, 202);
    let site = site.stop().await.serve(&config).await;
    for last in ["earliest", "2020-01-01T00:00:00Z"] {
        let answer = site.try_receive(json!({"last": last})).await;
        assert_eq!((&*words(&answer), answer["missed"].is_object()), ("c", true));
    }
    site.enter(lasting(user("phone"))).await.hear("c").await;
}

#[tokio::test]
async fn a_reused_idempotency_key_drops_only_the_same_message() {
    let send = |topic, payload| json!({"topic": topic, "payload": payload, "idempotencyKey": "k"});
    let site = Site::start(CHAT).await;
    let early = json!({"topic": "chat/a", "payload": "early", "idempotencyKey": "e"});
    let first = site.call("messages", early.clone()).await;
    let site = site.stop().await.serve(CHAT).await;

    assert_eq!(site.call("messages", early).await, first, "a retry after a restart");
    let sends = [send("chat/a", "1"), send("chat/b", "1"), send("chat/a", "2"), send("chat/b", "1")];
    let sent = site.call("messages", json!(sends)).await["timestamps"].take();

    let all = site.call("receive", json!({})).await;
    assert_eq!((&*words(&all), &sent[3]), ("early 1 1 2", &sent[1]));
    assert_eq!(timestamps(&all)[1..], sent.as_array().unwrap()[..3]);
}

#[tokio::test]
async fn a_config_entry_that_returns_unchanged_keeps_the_change_of_the_admin_api() {
    let site = Site::start(CHAT).await;
    request_with(site.admin, "PUT", STATUS, r#"{"filters": ["changed"]}"#).await;

    let site = site.stop().await.serve("").await.stop().await.serve(CHAT).await;

    assert_eq!(request(site.admin, "GET", STATUS).await.json()["definition"]["filters"], json!(["changed"]));
    site.stop().await.serve(&CHAT.replace("1h", "2h")).await.line_with("replaces the definition").await;
}

#[tokio::test]
async fn the_same_offset_of_two_streams_has_different_random_bits() {
    let site = Site::start("streams: [{name: chat, filters: [t]}, {name: b, filters: [t]}]").await;

    let first = site.call("messages", json!({"topic": "t", "payload": ""})).await["timestamp"].take();

    let second = request_with(site.admin, "POST", "/v1/streams/b/receive", "{}").await.json();
    // The first 13 characters are the time, which may differ by chance.
    assert_ne!(first.as_str().unwrap()[13..], timestamps(&second)[0].as_str().unwrap()[13..]);
}
