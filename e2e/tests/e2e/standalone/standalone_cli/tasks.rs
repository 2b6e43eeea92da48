//! Stream definitions, retained subtrees and searches.

use super::{Site, exit_code, expect, line_with};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};

#[tokio::test]
async fn a_stream_is_created_edited_read_and_deleted() {
    let site = Site::start(json!({})).await;
    site.expect("streams create chat --filter chat/# --set retension.time=1d", 2, "retension").await;
    site.expect("streams create chat --filter chat/# --set retention.time=30d", 0, "Created").await;
    site.expect("streams create chat --filter other", 1, "already exists").await;
    site.expect("streams edit chat --set maxAttempts=3", 2, "maxAttempts: 20 -> 3").await;
    let edited = site.json("streams edit chat --set retention.bytes=2MiB --yes").await;
    assert_eq!(
        (&edited["retention"], &edited["maxAttempts"]),
        (&json!({"time": "30d", "bytes": 2 << 20}), &json!(20))
    );
    std::fs::write(site.directory.path().join("file"), site.json("streams show chat").await.to_string())
        .unwrap();
    site.expect("streams edit chat --file file --set archive.url=null", 0, "unchanged").await;
    site.expect("streams edit chat --set archive.url=s3://", 2, "must include a bucket").await;
    site.expect("subscribers chat/a", 0, "$stream/chat stream").await;

    for message in ["a 1", "b 2", "a 3"] {
        site.expect(&format!("pub chat/{message}"), 0, "").await;
    }
    site.until_printed("streams read chat --raw", "1\n2\n3\n").await;
    for (options, printed) in
        [("--last 2", "2\n3\n"), ("--from earliest --filter chat/a", "1\n3\n"), ("--from 1h -c1", "1\n")]
    {
        assert_eq!(
            expect(&mut site.cli(&format!("streams read chat --raw {options}")), 0, "").await,
            printed.as_bytes()
        );
    }
    let mut follower = site.cli("streams read chat --last 1 --follow --count 2").spawn().unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    line_with(&mut lines, "chat/a").await;
    site.expect("pub chat/new \u{1b}[2J", 0, "").await;
    assert!(line_with(&mut lines, "chat/new").await.ends_with("\\u001b[2J"));
    assert_eq!(exit_code(&mut follower).await, Some(0));

    for recovery in ["accept-loss", "confirm-restore"] {
        site.expect(&format!("streams {recovery} chat --yes"), 0, "Nothing was changed").await;
    }
    site.expect("streams delete chat", 2, "--yes").await;
    site.expect("streams delete chat --yes", 0, "Deleted").await;
    site.expect("streams edit chat --filter x --yes", 5, "does not exist").await;
}

#[tokio::test]
async fn a_retained_subtree_is_deleted_only_after_its_preview() {
    let site = Site::start(json!({})).await;
    let mut client = site.client("c", false).await;
    for number in 0..2_100 {
        client.publish(&format!("old/{number}"), b"x", 0, true).await.unwrap();
    }
    client.publish("kept", b"x", 1, true).await.unwrap();
    site.expect("retained delete old/# --yes", 2, "--filter").await;
    site.expect("retained delete kept --dry-run --yes", 2, "cannot be used").await;
    site.expect("retained delete --filter old/# --dry-run --yes", 0, "messages: 2100. Nothing was deleted")
        .await;
    site.expect("retained delete --filter old/#", 2, "(now 2100)").await;
    assert_eq!(site.json("retained delete --filter old/# --yes").await, json!({"deleted": 2_100}));
    assert_eq!(site.json("retained").await["messages"].as_array().unwrap().len(), 1);
    site.expect("sessions --sort backlog", 0, "c online").await;
    site.expect("listeners", 0, &format!(":{} 1 yes", site.broker.mqtt().port)).await;
}
