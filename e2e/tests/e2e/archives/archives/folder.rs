//! Archives in a local folder, whose files a test can damage and age.

use super::chat::{CLUSTER, Chat};
use super::servers::{PATIENCE, tool};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use tidemill_contract::streams::StreamArchive;
use tidemill_core::stream::segment::SegmentName;
use tidemill_e2e::site::output_of;
use tidemill_e2e::wait::{until, until_true};

async fn start() -> Result<(TempDir, Chat)> {
    let folder = tempfile::tempdir()?;
    let url = format!("file://{}", folder.path().display());
    Ok((folder, Chat::start(&StreamArchive { url, ..StreamArchive::default() }).await?))
}

/// Writes segments of one message each, and returns their names.
async fn fill(chat: &mut Chat, segments: usize, bytes: usize) -> Result<Vec<String>> {
    for _ in 0..segments {
        chat.send(1, bytes).await?;
        chat.wait_until_archived().await?;
    }
    chat.files().await
}

fn path_of(folder: &TempDir, file: impl ToString) -> PathBuf {
    folder.path().join(CLUSTER).join("chat/partition=0").join(file.to_string())
}

/// Makes the file if it is not there.
fn set_age(path: &Path, hours: u64) -> Result<()> {
    let file = File::options().append(true).create(true).open(path)?;
    Ok(file.set_modified(SystemTime::now() - Duration::from_secs(hours * 3_600))?)
}

#[tokio::test]
async fn a_stream_outlasts_a_folder_that_is_unmounted() -> Result<()> {
    let (folder, mut chat) = start().await?;
    let (mounted, unmounted) = (folder.path().join(CLUSTER), folder.path().join("away"));
    chat.is_read_across_the_seam().await?;
    chat.prepare_outage().await?;

    fs::rename(&mounted, &unmounted)?;
    chat.is_full_alone().await?;
    fs::rename(&unmounted, &mounted)?;

    chat.recovers().await?;
    chat.is_deleted_with_its_files().await
}

#[tokio::test]
async fn a_damaged_segment_is_named_and_can_be_passed_over_or_restored() -> Result<()> {
    let (folder, mut chat) = start().await?;
    let files = fill(&mut chat, 4, 100).await?;
    let (rotten, lost) = (path_of(&folder, &files[1]), path_of(&folder, &files[2]));
    let backup = [(&rotten, fs::read(&rotten)?), (&lost, fs::read(&lost)?)];

    File::options().write(true).open(&rotten)?.write_all_at(b"rotten", 40)?;
    fs::remove_file(&lost)?;
    chat.restart().await?;

    let before = chat.stream.receive(json!({})).await?;
    assert_eq!(before.messages.len(), 1);
    let mut last = before.last;
    for file in &files[1..3] {
        last = chat.problem(&last, 500, file).await?["last"].as_str().context("last")?.to_owned();
    }
    chat.expect(&last, 3).await?;
    for (path, bytes) in backup {
        fs::write(path, bytes)?;
    }
    chat.expect("earliest", 0).await
}

#[tokio::test]
async fn the_sweep_takes_old_temporary_files_and_nothing_else() -> Result<()> {
    let (folder, mut chat) = start().await?;
    let name = SegmentName::parse(&fill(&mut chat, 1, 100).await?[0]).context("a segment")?;
    let other = |bits: u32| SegmentName { number: name.number ^ bits, ..name };
    let orphans = [format!("{}.tmp", other(2)), format!(".{}.tmp.1", other(3))];
    let young = format!("{}.tmp", other(4));
    let foreign = SegmentName { identity: !name.identity, ..name };
    let spared = [name.to_string(), foreign.to_string(), "notes.txt".into()];
    for file in orphans.iter().chain(&spared) {
        set_age(&path_of(&folder, file), 25)?;
    }
    set_age(&path_of(&folder, &young), 23)?;

    chat.restart().await?;

    let is_there = |file: &String| path_of(&folder, file).exists();
    until_true("the sweep", PATIENCE, async || Ok(!orphans.iter().any(is_there))).await?;
    fill(&mut chat, 1, 100).await?;
    assert!(spared.iter().all(is_there) && is_there(&young));
    chat.expect("earliest", 0).await
}

#[tokio::test]
async fn retention_by_bytes_and_by_time_holds_in_the_archive_and_readers_are_told() -> Result<()> {
    let (_folder, mut chat) = start().await?;
    let beginning = chat.stream.read("latest", 0).await?.last;
    fill(&mut chat, 4, 600_000).await?;

    // A segment goes only if the others have as many bytes as are to be kept.
    for (retention, kept) in [(json!({"bytes": 1 << 20}), 3), (json!({"time": "1s"}), 0)] {
        chat.define(json!({ "retention": retention })).await?;
        until("retention", PATIENCE, || async {
            ensure!(chat.stream.total("segments").await? == kept as u64, "{}", chat.stream.status().await?);
            Ok(Some(()))
        })
        .await?;
        assert!(chat.stream.receive(json!({ "last": beginning })).await?.missed.is_some());
        chat.expect("earliest", 4 - kept).await?;
    }

    until_true("the sweep", PATIENCE, async || Ok(chat.files().await?.is_empty())).await
}

#[tokio::test]
async fn duckdb_reads_the_segments() -> Result<()> {
    const PROGRAM: &str = "import duckdb, json, sys
database = duckdb.connect(config={'autoinstall_known_extensions': False})
print(json.dumps(database.execute(sys.argv[1]).fetchall()))";
    const QUERY: &str =
        "SELECT DISTINCT ON (timestamp) timestamp::VARCHAR, partition, topic, decode(payload), deliveries,
        content_type, retain, time = uuid_extract_timestamp(timestamp), \"offset\" - min(\"offset\") OVER ()
        FROM read_parquet('plant/chat*/*/*.parquet', filename = true) \
        WHERE split_part(parse_path(filename)[-3], '.', 1) = 'chat' ORDER BY timestamp";
    let (folder, mut chat) = start().await?;
    fill(&mut chat, 1, 100).await?;
    let message =
        json!({"topic": "chat/café", "payload": "grüezi", "deliveries": 3, "contentType": "text/plain"});
    chat.stream.send(&[message]).await?;
    chat.stream.wait_until_archived(2).await?;
    let read = chat.stream.read("earliest", 2).await?.messages;

    let mut python = tokio::process::Command::new("python3");
    python.args(["-B", "-c", PROGRAM, QUERY]).env("PYTHONPATH", tool("DUCKDB")?).current_dir(&folder);
    let output = output_of(&mut python).await?;
    let expected = json!([
        [read[0].timestamp, 0, "chat/lobby", chat.sent[0], null, null, false, true, 0],
        [read[1].timestamp, 0, "chat/café", "grüezi", "3", "text/plain", false, true, 1],
    ]);
    assert_eq!(serde_json::from_str::<Value>(&output)?, expected);
    Ok(())
}
