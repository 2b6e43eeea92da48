//! The crash harness for streams. Senders, readers and consumers use one stream that is archived and purged every second,
//! while brokers are killed. At the end the stream is read from its archive, and everything that they saw must agree with it.

mod auditor;
mod clients;

use super::plan::BROKERS;
use crate::broker::{Broker, READY_LIMIT};
use crate::processes::Processes;
use crate::random::Numbers;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use clients::{STREAM, World};
use futures::future::try_join_all;
use serde_json::json;
use std::path::Path;
use std::time::Duration;
use tidemill_contract::config::Config;
use tidemill_contract::streams::Stream;

const CLUSTER_PARTITIONS: u16 = 4;

/// Kills one broker with the embedded log `kills` times.
pub async fn on_one_broker(kills: u32) -> Result<()> {
    let archive = tempfile::tempdir()?;
    let config = Config { streams: vec![definition(archive.path(), 1)?], ..Config::default() };
    audit(&mut [Broker::standalone(config).await?], archive.path(), kills).await
}

/// Kills one of three brokers `kills` times. Every second one stays away until the others have replaced it.
pub async fn on_three_brokers(kills: u32) -> Result<()> {
    let archive = tempfile::tempdir()?;
    let stream = definition(archive.path(), CLUSTER_PARTITIONS)?;
    let define = |config: &mut Config| config.streams = vec![stream.clone()];
    let mut cluster = Processes::configured("streams", BROKERS, define).await?;
    audit(&mut cluster.brokers, archive.path(), kills).await
}

fn definition(archive: &Path, partitions: u16) -> Result<Stream> {
    Ok(serde_json::from_value(json!({
        "name": STREAM, "filters": ["crash/#"], "partitions": partitions, "maxAttempts": 10_000,
        "visibilityTimeout": "200ms", "hotFor": "100ms", "purgeEvery": "1s",
        "archive": { "url": format!("file://{}", archive.display()) },
    }))?)
}

async fn audit(brokers: &mut [Broker], archive: &Path, kills: u32) -> Result<()> {
    let world = World::new(brokers, super::seed()?);
    world.http[0].wait_until_served().await?;
    let run = async {
        tokio::try_join!(world.send(), strike(brokers, &world, archive, kills))?;
        conclude(brokers, &world, archive).await
    };
    let outcome = tokio::select! {
        outcome = run => outcome,
        failed = world.receive() => failed,
    };
    outcome.with_context(|| {
        let warnings: Vec<_> = brokers.iter().map(Broker::warnings).collect();
        format!("the last warnings of each broker, newest first:\n{}", warnings.join("\n\n"))
    })
}

async fn strike(brokers: &mut [Broker], world: &World, archive: &Path, kills: u32) -> Result<()> {
    let mut numbers = Numbers::new(world.seed);
    for round in 0..kills {
        world.wait_for_progress().await.with_context(|| format!("before kill {round}"))?;
        let status = world.http[0].wait_until_served().await?;
        let partitions = status["partitions"].as_array().context("partitions")?;
        let owner = partitions[numbers.below(partitions.len())]["owner"].as_str().context("an owner")?;
        let victim = (1..brokers.len()).find(|number| owner.ends_with(&format!("-{number}"))).unwrap_or(0);
        wait_for_moment(&mut numbers, archive).await?;
        brokers[victim].kill().await?;
        if brokers.len() > 1 {
            // What an owner has marked can get lost on its way to the broker that was asked, which then asks the next
            // owner: now, and when the partition moves back.
            world.auditor.lock().doubt_all(2 * clients::RECEIVE_MAX * usize::from(CLUSTER_PARTITIONS));
            if round % 2 == 1 {
                world.http[(victim + 1) % brokers.len()].wait_until_served().await?;
            }
        }
        brokers[victim].restart().await?;
    }
    world.wait_for_progress().await.context("after the last kill")?;
    world.stop_sending();
    Ok(())
}

/// Any moment, or one of the few milliseconds in which a segment is written, read back and committed, and the log is trimmed.
async fn wait_for_moment(numbers: &mut Numbers, archive: &Path) -> Result<()> {
    let within_ms = numbers.one_of(&[1, 10, 40, 500, 500]);
    if within_ms < 500 {
        let before = count_files(archive);
        let next_file = async {
            while count_files(archive) == before {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(READY_LIMIT, next_file).await.context("nothing is archived")?;
    }
    tokio::time::sleep(Duration::from_millis(numbers.below(within_ms).try_into()?)).await;
    Ok(())
}

fn count_files(path: &Path) -> usize {
    if path.ends_with("_writers") {
        return 0;
    }
    std::fs::read_dir(path).map_or(1, |entries| entries.flatten().map(|one| count_files(&one.path())).sum())
}

/// Reads the stream from the archive, without the memory of any broker, and lets readers and consumers come to its end.
async fn conclude(brokers: &mut [Broker], world: &World, archive: &Path) -> Result<()> {
    let client = &world.http[0];
    let acknowledged = world.auditor.lock().acknowledged();
    let before = client.read("earliest", acknowledged).await?.messages;
    client.wait_until_archived(before.len().try_into()?).await?;
    try_join_all(brokers.iter_mut().map(Broker::kill)).await?;
    try_join_all(brokers.iter_mut().map(Broker::restart)).await?;
    let stream = auditor::parse_all(&client.read("earliest", before.len()).await?.messages)?;

    until("a satisfied auditor", READY_LIMIT, || async {
        let violations = world.auditor.lock().violations(&stream);
        ensure!(
            violations.is_empty(),
            "{} violations: {:#?}",
            violations.len(),
            violations.chunks(10).next()
        );
        Ok(Some(()))
    })
    .await?;
    world.receive_what_is_left().await?;
    let (segments, files) = (client.total("segments").await?, count_files(archive));
    println!("{acknowledged} acknowledged, {} stored, {segments} segments, {files} files", stream.len());
    Ok(())
}
