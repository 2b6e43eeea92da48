//! The `backup` commands on the embedded log. `store_backups.rs` repeats the first two tests on the other stores.

use crate::processes::processes_bans::{ban, expect_banned};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidemill_e2e::backups::{
    Devices, Installation, OpenExchanges, assert_fails, backup_command, cli, create, run,
};
use tidemill_e2e::broker::{READY_LIMIT, get};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::streams::StreamClient;
use tidemill_e2e::wait::{until, until_ok, until_true};

pub(crate) fn embedded(partitions: u16) -> Value {
    json!({"embedded": {"partitions": partitions}})
}

/// Moves the data through `stores`. Each one also gets an online backup. Every second broker is killed.
pub(crate) async fn migrate(stores: &[Value]) -> Result<()> {
    let install = |store: &Value| {
        let mut new = Installation::with_stream(store.clone())?;
        new.config.backup = serde_json::from_value(json!({"url": new.path("online")}))?;
        anyhow::Ok(new)
    };
    let mut source = install(&stores[0])?;
    let mut broker = source.start().await?;
    let (mut devices, mut token, mut timestamps) =
        (Devices::subscribe(broker.mqtt()).await?, "earliest".to_owned(), Vec::new());
    ban(broker.admin(), "banned").await;
    for (step, store) in stores[1..].iter().enumerate() {
        devices.publish(broker.mqtt(), 0).await?;
        let (more, next) = devices.audit_stream(broker.admin(), &token, timestamps.len()).await?;
        (timestamps, token) = ([timestamps, more].concat(), next);
        devices.publish(broker.mqtt(), 0).await?;
        audit_backup(&create(broker.admin()).await?.url, devices.clone()).await?;
        assert_fails(source.export().await, "stopped broker");
        if source.config.has_shared_store() {
            assert_fails(install(&stores[step])?.export().await, "a broker is running");
        }
        let exchanges = OpenExchanges::begin(broker.mqtt()).await?;
        if step % 2 == 0 {
            broker.kill().await?
        } else {
            broker.terminate().await?
        }

        let target = install(store)?;
        target.import(&source.export().await?).await.with_context(|| store.to_string())?;
        (broker, source) = (target.start().await?, target);

        exchanges.finish(broker.mqtt()).await.with_context(|| store.to_string())?;
        devices.audit_one(broker.mqtt(), step).await?;
    }
    expect_banned(broker.mqtt(), "banned").await;
    devices.audit_stream(broker.admin(), &token, timestamps.len()).await?;
    assert!(devices.audit_stream(broker.admin(), "earliest", 0).await?.0.starts_with(&timestamps));
    devices.audit(broker.mqtt()).await
}

pub(crate) async fn audit_backup(url: &str, devices: Devices) -> Result<()> {
    let target = Installation::with_stream(embedded(5))?;
    target.import(url).await?;
    audit(&target, devices).await
}

pub(crate) async fn audit(target: &Installation, mut devices: Devices) -> Result<()> {
    let broker = target.start().await?;
    devices.audit(broker.mqtt()).await?;
    devices.audit_stream(broker.admin(), "earliest", 0).await.map(drop)
}

/// An export of one round of [`Devices::publish`].
pub(crate) async fn exported(payload_bytes: usize) -> Result<(Installation, String)> {
    let source = Installation::with_stream(
        json!({"embedded": {"partitions": 2}, "sessions": {"maxExpirySecs": u32::MAX}}),
    )?;
    let mut broker = source.start().await?;
    Devices::subscribe(broker.mqtt()).await?.publish(broker.mqtt(), payload_bytes).await?;
    broker.terminate().await?;
    source.export().await.map(|url| (source, url))
}

/// Lets an import fail, and then kills it at increasing times until it finishes.
pub(crate) async fn interrupt_imports(store: Value) -> Result<()> {
    let ((_source, url), target) = (exported(100_000).await?, Installation::with_stream(store)?);
    std::os::unix::fs::symlink(target.path("missing"), target.path("archive"))?;
    assert_fails(target.import(&url).await, "cannot write a segment");
    fs::remove_file(target.path("archive"))?;
    let broker = target.spawn()?;
    assert!(!broker.wait_for_end(READY_LIMIT).await?.success());
    assert!(broker.log()?.contains("unfinished import"));
    assert_fails(target.import(&exported(0).await?.1).await, "unfinished import of the backup");

    let mut delay = Duration::from_millis(10);
    loop {
        let mut import = target.command(&["import", "--if-needed", "--from", &url])?.spawn()?;
        drop(tokio::time::timeout(delay, import.wait()).await);
        drop(import.start_kill());
        let output = import.wait_with_output().await?;
        if output.status.success() {
            return Box::pin(audit(&target, Devices::after(1))).await;
        }
        assert!(delay < READY_LIMIT, "{output:?}");
        delay = delay.mul_f64(1.15);
    }
}

fn children(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

#[tokio::test]
async fn a_broker_changes_its_number_of_partitions() -> Result<()> {
    migrate(&[3, 64, 1, 32].map(embedded)).await
}

#[tokio::test]
async fn an_interrupted_import_blocks_brokers_and_can_be_repeated() -> Result<()> {
    Box::pin(interrupt_imports(embedded(3))).await
}

#[tokio::test]
async fn the_fixture_of_format_1_is_imported() -> Result<()> {
    let fixture = "tests/data/backup-1";
    if std::env::var_os("TIDEMILL_UPDATE_GOLDEN").is_some() && fs::create_dir(fixture).is_ok() {
        let (_source, url) = exported(0).await?;
        for file in children(&children(url)[0]) {
            fs::copy(&file, Path::new(fixture).join(file.file_name().context("a file name")?))?;
        }
    }
    audit_backup(fixture, Devices::after(1)).await
}

#[tokio::test]
async fn a_corrupt_backup_is_rejected_before_any_write() -> Result<()> {
    let ((_source, url), target) = (exported(0).await?, Installation::with_stream(embedded(1))?);
    let directory = children(&url).remove(0);
    let expect = async |text: &str| {
        assert_fails(run(backup_command(&["verify", &url])?).await, text);
        assert_fails(target.import(&url).await, text);
        anyhow::Ok(())
    };
    for file in children(&directory) {
        assert_eq!(
            (fs::metadata(&file)?.permissions().mode() | fs::metadata(&directory)?.permissions().mode())
                & 0o77,
            0
        );
        let (intact, name) = (fs::read(&file)?, file.file_name().context("a file name")?.to_string_lossy());
        let mut changed = intact.clone();
        changed[intact.len() / 2] ^= 1;
        for content in [Some(&changed[..]), Some(&intact[..intact.len() / 2]), None] {
            content.map_or_else(|| fs::remove_file(&file), |content| fs::write(&file, content))?;
            expect(&name).await?;
        }
        fs::write(&file, intact)?;
    }
    assert!(
        run(backup_command(&["verify", &url])?)
            .await?
            .contains("sessions: 8, shared subscriptions: 0, queued messages: 72")
    );
    let manifest = directory.join("manifest.json");
    fs::write(&manifest, fs::read_to_string(&manifest)?.replace("\"version\": 2", "\"version\": 3"))?;
    expect("format version 3").await?;
    assert!(!fs::exists(target.path("data"))? && !fs::exists(target.path("archive"))?);
    Ok(())
}

#[tokio::test]
async fn a_target_that_cannot_take_the_backup_is_rejected() -> Result<()> {
    let ((source, url), target) = (exported(5_000).await?, Installation::with_stream(embedded(2))?);
    for (setting, text) in [
        ("streams=[]", "lacks the stream events"),
        ("streams=[{name: events, filters: [all]}]", "needs an archive location"),
        ("streams=[{name: events, filters: [all], partitions: 2}]", "must keep"),
        ("sessions.queue.messages=8", "need 9"),
        ("limits.maximumPacketBytes=4096", "limits.maximumPacketBytes is 4096"),
    ] {
        assert_fails(
            run(target.command(&["import", "--dry-run", "--from", &url, "--set", setting])?).await,
            text,
        );
    }
    run(target.command(&["import", "--dry-run", "--from", &url])?).await?;
    assert_fails(target.export().await, "has no embedded log");
    assert!(!fs::exists(target.path("data"))?);
    assert_fails(source.import(&url).await, "the store is not empty");
    audit(&source, Devices::after(1)).await?;

    target.start().await?.terminate().await?;
    target.import(&url).await?;
    assert_fails(target.import(&url).await, "the store is not empty");
    assert_fails(Installation::new(json!(target.config))?.import(&url).await, "set another archive.url");
    Ok(())
}

#[tokio::test]
async fn a_schedule_keeps_its_newest_backups_and_their_segments() -> Result<()> {
    let ((_first, url), mut source) = (exported(0).await?, Installation::with_stream(embedded(2))?);
    source.import(&url).await?;
    source.config.backup = serde_json::from_value(json!({"url": url, "every": "1s", "keep": 2}))?;
    let mut broker = source.start().await?;
    let old = until_ok("a backup", READY_LIMIT, async || create(broker.admin()).await).await?;
    until_true("the deletion of that backup", READY_LIMIT, async || {
        Ok(!fs::exists(format!("{url}/{}", old.id))?)
    })
    .await?;
    broker.kill().await?;
    source.config.backup.as_mut().context("the section")?.every = None;
    let broker = source.start().await?;
    let listed = cli(broker.admin(), "list").await?;
    let newest = listed["backups"][0]["url"].as_str().context("a URL")?;
    assert_fails(run(backup_command(&["verify", &url])?).await, "several backups");

    let restored = Installation::with_stream(embedded(1))?;
    restored.import(newest).await?;
    let copy = restored.start().await?;
    StreamClient::new(copy.admin(), "events").call("DELETE", "", "").await?;
    let archive = restored.path(&format!("archive/{}/events/partition=0", restored.config.cluster.0));
    until_true("an empty archive", READY_LIMIT, async || Ok(fs::read_dir(&archive)?.next().is_none()))
        .await?;
    audit_backup(newest, Devices::after(1)).await?;
    assert_eq!(
        StreamClient::new(broker.admin(), "events").read("earliest", 8).await?.messages[0].payload,
        "1"
    );

    StreamClient::new(broker.admin(), "events").call("DELETE", "", "").await?;
    let segments = children(&url).into_iter().max().context("the directory of the segments")?;
    assert_eq!(children(&segments).len(), 1);
    until("the deletion of the segment", READY_LIMIT, async || {
        create(broker.admin()).await.map(|_| children(&segments).is_empty().then_some(()))
    })
    .await?;
    // The final export, two online backups, and the directory of the segments.
    until_true("four directories", READY_LIMIT, async || Ok(children(&url).len() == 4)).await
}

#[tokio::test]
async fn retention_keeps_a_renamed_backup_and_the_backups_of_a_lost_store() -> Result<()> {
    let ((_first, export), mut source) = (exported(0).await?, Installation::with_stream(embedded(2))?);
    source.import(&export).await?;
    let url = source.path("online");
    source.config.backup = serde_json::from_value(json!({"url": url, "keep": 1}))?;
    // A backup starts after the retention of the previous one has finished.
    let back_up_twice = async |source: &Installation| {
        let mut broker = source.start().await?;
        assert!(!broker.log()?.contains("stream definitions are missing"));
        create(broker.admin()).await?;
        let id = create(broker.admin()).await?.id;
        broker.terminate().await.map(|()| format!("{url}/{id}"))
    };
    let first = back_up_twice(&source).await?;
    let segment = children(children(&url).into_iter().max().context("the segments")?).remove(0);
    fs::write(&segment, vec![0; fs::read(&segment)?.len()])?;
    let last = back_up_twice(&source).await?;
    assert!(!fs::exists(first)?);
    run(backup_command(&["verify", &last])?).await.context("a corrupt segment is copied again")?;

    let saved = format!("{url}/saved");
    fs::remove_dir_all(source.path("data"))?;
    back_up_twice(&source).await?;
    fs::rename(last, &saved)?;
    for other in children(&url).into_iter().filter(|path| path.to_string_lossy().contains("Z-")) {
        fs::remove_dir_all(other)?;
    }
    back_up_twice(&source).await?;
    audit_backup(&saved, Devices::after(1)).await
}

#[tokio::test]
async fn retention_keeps_the_newest_backup_from_before_the_migration() -> Result<()> {
    let mut source = Installation::new(embedded(1))?;
    let url = source.path("online");
    source.config.backup = serde_json::from_value(json!({"url": url, "keep": 2}))?;
    let broker = source.start().await?;
    let back_up = async || create(broker.admin()).await.map(|it| format!("{url}/{}/manifest.json", it.id));
    let older = [back_up().await?, back_up().await?];
    for manifest in &older {
        let edited = format!("{url}/edited");
        fs::write(&edited, fs::read_to_string(manifest)?.replace(r#""version": 2"#, r#""version": 1"#))?;
        fs::rename(edited, manifest)?;
    }

    // A backup starts after the retention of the previous one has finished.
    for _ in 0..3 {
        back_up().await?;
    }

    assert_eq!([fs::exists(&older[0])?, fs::exists(&older[1])?], [false, true]);
    Ok(())
}

#[tokio::test]
async fn a_backup_warns_of_a_shared_subscription_at_qos_2() -> Result<()> {
    let mut source = Installation::new(embedded(2))?;
    source.config.backup = serde_json::from_value(json!({"url": source.path("online")}))?;
    let broker = source.start().await?;
    let (mut worker, _) = RawClient::connect(broker.mqtt(), 5, "worker", false).await?;
    for qos in [1, 2] {
        worker.subscribe("$share/workers/jobs", qos).await?;
        let warnings = create(broker.admin()).await?.problems.concat();
        assert_eq!(warnings.contains("the shared subscription workers"), qos == 2, "{warnings}");
    }
    Ok(())
}

#[tokio::test]
async fn the_list_can_omit_the_backups_of_other_stores() -> Result<()> {
    let location = tempfile::tempdir()?;
    let install =
        || Installation::new(json!({"embedded": {"partitions": 1}, "backup": {"url": location.path()}}));
    let (original, copy) = (install()?, install()?);
    let broker = original.start().await?;
    let ids = [create(broker.admin()).await?.id, create(copy.start().await?.admin()).await?.id];
    for (own, id) in [true, false].into_iter().zip(ids) {
        let list = get(broker.admin(), &format!("/v1/backups?limit=1&own={own}")).await?.1;
        assert!(list.contains(&id), "{list}");
    }
    Ok(())
}
